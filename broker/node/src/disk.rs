//! The task that measures the node's disk, and runs its [`DiskPlanner`] over all Raft groups.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use ledgermq_broker::replica::Replica;
use ledgermq_broker::replica::room::Room;
use ledgermq_state::retention::{DiskPlanner, DiskWish, LOOK_INTERVAL, LogOnDisk, Offer, Stock};

/// A plan reads every queue with a backlog, so the pause after it is this many times its duration.
const REST_PER_PLAN: u32 = 4;

/// Longest pause between two plans. The disk keeps filling meanwhile.
const REST_MAX: Duration = Duration::from_secs(2);

/// Keeps each replica's wish up to date. Runs until the task is aborted.
pub(super) async fn plan(room: Arc<Room>, replicas: Vec<Arc<Replica>>) {
    let stock = |replica: &Arc<Replica>| Stock::new(replica.applied.waiting.clone(), replica.applied.queues.clone());
    let stocks = replicas.iter().map(stock).collect();
    let mut disk = SharedDisk { planner: DiskPlanner::new(room.keep_bytes()), room, replicas, stocks };
    loop {
        let began = Instant::now();
        let Ok(planned) = tokio::task::spawn_blocking(move || disk.plan()).await else { return };
        disk = planned;
        tokio::time::sleep((began.elapsed() * REST_PER_PLAN).clamp(LOOK_INTERVAL, REST_MAX)).await;
    }
}

struct SharedDisk {
    room: Arc<Room>,
    planner: DiskPlanner,
    replicas: Vec<Arc<Replica>>,
    stocks: Vec<Stock>,
}

impl SharedDisk {
    /// Makes one plan. Blocks on the disk.
    fn plan(mut self) -> SharedDisk {
        // The free space is measured before the logs, and both at once. An older measurement would
        // lack the space of the segments that have gone since.
        let free_bytes = self.room.measure();
        let on_disk = |replica: &Arc<Replica>| {
            let log = replica.log.handle.reader();
            LogOnDisk {
                removed: log.first().1.0,
                kept: replica.tables().kept().pos,
                end: log.published().0,
                is_forced: replica.config().rules().retention.forced,
                called_at: *replica.disk.called_at.lock(),
                is_calling: replica.disk.is_calling.load(Ordering::Relaxed),
            }
        };
        let logs: Vec<LogOnDisk> = self.replicas.iter().map(on_disk).collect();
        // All ages count from one time, so that the groups' segments can be compared.
        let now_ms = self.replicas[0].log.time_ms();
        let offer = |at: usize, bytes| {
            let replica = &self.replicas[at];
            // Read the flag first: once it is cleared, the rules hold the pause.
            let (awaits_pause, rules) = (replica.disk.awaits_pause.load(Ordering::Acquire), replica.config().rules());
            let candidates = self.stocks[at].candidates(logs[at].kept, bytes, now_ms).unwrap_or_else(|error| {
                tracing::error!(%error, "delayed messages cannot be read");
                replica.end_if_damaged(&error);
                Vec::new()
            });
            let is_paused = awaits_pause || now_ms < rules.paused_until_ms;
            Offer { retention_ms: rules.retention.ms, is_paused, candidates }
        };
        let starts = self.planner.plan(Instant::now(), free_bytes, &logs, offer);
        for (at, replica) in self.replicas.iter().enumerate() {
            *replica.disk.wish.lock() = starts.as_ref().map_or(DiskWish::Nothing, |starts| DiskWish::Start(starts[at]));
        }
        self
    }
}
