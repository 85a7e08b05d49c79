//! Shields the tests from a busy machine: a stall causes no election and does not count towards
//! timeouts.

use std::sync::{Arc, Weak};
use std::time::Duration;

use ledgermq_broker::replica::Replica;
use ledgermq_dledger::group::GroupTuning;
use parking_lot::Mutex;
use tokio::sync::mpsc;

/// Amount by which the tests advance tokio's paused clock at a time.
const STEP: Duration = Duration::from_millis(5);

/// Returns the Raft timing for a group with this number of members. With this timing, a leader
/// survives a stall of up to four seconds.
pub(crate) fn tuning(members: usize, usual: GroupTuning) -> GroupTuning {
    GroupTuning {
        election_ticks: 80,
        campaign_ticks: 82..90,
        // A Raft group with one member can elect its leader at once.
        first_campaign_ticks: Some(if members == 1 { 2..3 } else { usual.campaign_ticks }),
        read_timeout: Duration::from_secs(20),
        unknown_after: Duration::from_secs(4),
        transfer_drain: Duration::from_secs(4),
        disk_hang: Duration::MAX,
        commit_stall_ticks: u32::MAX,
        // Allow any clock difference between members, because tests shift their clocks one after
        // the other.
        clock_off_max: Duration::MAX,
        ..usual
    }
}

/// The replicas whose progress sets the speed of the tests' clock.
#[derive(Clone, Default)]
pub(super) struct Pace(Arc<Mutex<Vec<Weak<Replica>>>>);

impl Pace {
    /// Sets the replicas whose progress decides the speed of the tests' clock. Call it again after
    /// a node restarts: that creates a new replica, and the clock stays slow while none of the
    /// replicas set here serves.
    pub(super) fn follow<'a>(&self, replicas: impl Iterator<Item = &'a Arc<Replica>>) {
        *self.0.lock() = replicas.map(Arc::downgrade).collect();
    }
}

/// Pauses tokio's clock and advances it in steps, so that a stall of this thread does not trigger a
/// handler's timeout.
///
/// Handlers also wait up to a second for other threads, for example for entries to be applied or
/// for a leadership hand-over. While such work is pending, the test clock runs at a tenth of real
/// time.
pub(super) fn take_clock_over(pace: Pace) {
    tokio::time::pause();
    let (step, mut steps) = mpsc::channel(1);
    // This loop sleeps in real time. While it runs as a blocking task, tokio's paused clock also
    // does not jump ahead to the next timer.
    tokio::task::spawn_blocking(move || {
        while step.blocking_send(()).is_ok() {
            std::thread::sleep(STEP);
        }
    });
    tokio::spawn(async move {
        while steps.recv().await.is_some() {
            let step = if is_settled(&pace.0.lock()) { STEP } else { STEP / 10 };
            tokio::time::advance(step).await;
        }
    });
}

/// Whether the cluster is idle: one replica serves as leader, and all replicas know a leader and
/// have applied all committed entries.
fn is_settled(replicas: &[Weak<Replica>]) -> bool {
    let running = || replicas.iter().filter_map(Weak::upgrade);
    let keeps_up = |replica: Arc<Replica>| {
        replica.role().leader.is_some() && replica.tables().applied_index() >= replica.log.handle.commit_index()
    };
    running().any(|replica| replica.takes_requests()) && running().all(keeps_up)
}
