//! The leader's work for the history of topics: it chooses the topics, uploads packs, and deletes
//! the packs that neither a topic nor a backup needs.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ledgermq_archive::backup::oldest_restorable_index;
use ledgermq_archive::history::{
    HistoryError, PackBuffers, PackLimits, Packer, Reader, RivalWatch, Sweeper, beginnings, endings, group_of,
    mark_replaced,
};
use ledgermq_archive::store::Store;
use ledgermq_broker::replica::Replica;
use ledgermq_dledger::{GroupId, Outcome};
use ledgermq_net::{beat, blocking};
use ledgermq_state::apply::DeadPack;
use ledgermq_state::command::{HISTORY_LEVEL, HistoryStep};
use ledgermq_state::retention::LOOK_INTERVAL;
use ledgermq_state::stamp::Answer;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

/// Pause after a failed upload or proposal.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Time for which the buffers of a pack wait for the next pack. A load of 2 MiB/s fills a default
/// segment within this time, so only a lighter load pays for fresh pages with each pack.
const BUFFERS_LIFETIME: Duration = Duration::from_secs(35);

/// Longest pause between two searches for packs to delete.
const SWEEP_INTERVAL_MAX: Duration = Duration::from_secs(60);

/// Limits the packs that the process holds in memory.
static UPLOADS: Semaphore = Semaphore::const_new(2);

/// The buffers of the process's last pack, and the time at which they are freed. All groups share
/// them, so the memory does not grow with the number of groups.
static BUFFERS: Mutex<Option<(PackBuffers, Instant)>> = Mutex::new(None);

/// Begins and ends the histories, before each retention pass.
#[derive(Default)]
pub(super) struct Choice {
    /// The version of the topics and the `retention_ms` for which no history is lacking.
    complete: Option<(u64, u64)>,
}

impl Choice {
    /// Returns false while a topic lacks the history that a log of `log_ms` calls for. The log must
    /// lose nothing meanwhile.
    pub(super) async fn settle(&mut self, replica: &Replica, log_ms: u64) -> bool {
        let tables = replica.tables();
        let now = Some((tables.topics_version(), log_ms));
        let mut steps = endings(tables, log_ms);
        if self.complete != now && replica.store.is_some() && tables.level() >= HISTORY_LEVEL {
            steps.extend(beginnings(tables, log_ms));
        }
        // The next call checks what the steps have achieved.
        self.complete = now.filter(|_| steps.is_empty());
        for step in steps {
            if !propose(replica, step).await {
                break;
            }
        }
        self.complete.is_some()
    }
}

/// Uploads and deletes packs whenever the replica leads. Runs until the task is aborted.
pub(super) async fn keep(replica: Arc<Replica>) {
    let (Some(store), Ok(reader)) = (&replica.store, replica.history.reader()) else { return };
    let mut roles = replica.log.handle.watch_role();
    while let Ok(term) = roles.wait_for(|role| role.serves()).await.map(|role| role.term) {
        tokio::select! {
            () = upload(&replica, reader, term) => {}
            () = sweep(&replica, reader, store, term) => {}
            // The packer lives for its whole term, so that it uses no name twice.
            _ = roles.wait_for(|role| role.term != term) => {}
        }
        *replica.history.failure.lock() = None;
        *replica.history.deletion_obstacle.lock() = None;
    }
}

/// Whether the leader may change the packs. A rehearsal makes no backup, so it never touches the
/// packs of the living cluster either.
fn may_write(replica: &Replica, term: u64) -> bool {
    replica.serves() && replica.backup.continues_in(term)
}

async fn upload(replica: &Replica, reader: &Reader, term: u64) {
    let (tables, log) = (Arc::clone(&replica.applied.tables), replica.log.handle.reader().clone());
    let packer = Packer::new(Arc::clone(&reader.bucket), (reader.group, term), tables, log, PackLimits::default());
    let packer = Arc::new(Mutex::new(packer));
    loop {
        let end_index = packer.lock().end_index();
        if replica.tables().lowest_mark() >= end_index || !replica.serves() {
            *replica.history.failure.lock() = None;
            beat::pause(LOOK_INTERVAL).await;
            continue;
        }
        if let Some(step) = upload_pack(replica, &packer, term, end_index).await {
            // A second upload would leave an orphan, so the step is repeated until the term ends.
            while !propose(replica, step.clone()).await {
                beat::pause(RETRY_PAUSE).await;
            }
            continue;
        }
        // The next upload reports a log that cannot be read.
        if let Ok(Some(step)) = on_thread(&packer, move |packer| packer.pass_deleted(end_index)).await {
            propose(replica, step).await;
        }
        beat::pause(RETRY_PAUSE).await;
    }
}

/// Uploads the next pack, and returns the step that lists it. A failure goes to `admin health`.
async fn upload_pack(replica: &Replica, packer: &Arc<Mutex<Packer>>, term: u64, end_index: u64) -> Option<HistoryStep> {
    if !may_write(replica, term) {
        return None;
    }
    let turn = UPLOADS.acquire().await;
    let packed = on_thread(packer, move |packer| {
        let _turn = turn;
        with_buffers(|buffers| packer.pack(end_index, buffers))
    })
    .await;
    let failure = packed.as_ref().err().map(ToString::to_string);
    let earlier = std::mem::replace(&mut *replica.history.failure.lock(), failure);
    if let (Err(error), None) = (&packed, earlier) {
        let broker_name = &replica.identity().broker_name;
        tracing::warn!(%broker_name, %error, "the history cannot be uploaded: the log keeps its messages");
    }
    packed.ok()?
}

/// Lends [`BUFFERS`] to `pack`, and keeps the buffers that `pack` leaves for a while.
fn with_buffers<T>(pack: impl FnOnce(&mut PackBuffers) -> T) -> T {
    let mut buffers = BUFFERS.lock().take().map(|(buffers, _)| buffers).unwrap_or_default();
    let packed = pack(&mut buffers);
    let until = Instant::now() + BUFFERS_LIFETIME;
    *BUFFERS.lock() = Some((buffers, until));
    tokio::spawn(async move {
        tokio::time::sleep_until(until.into()).await;
        BUFFERS.lock().take_if(|(_, last_until)| *last_until <= until);
    });
    packed
}

async fn sweep(replica: &Replica, reader: &Reader, store: &Store, term: u64) {
    let sweeper = Sweeper::new(Arc::clone(&reader.bucket), Arc::clone(&replica.applied.tables), reader.rows.clone());
    let sweeper = Arc::new(Mutex::new(sweeper));
    // Dead packs become free as checkpoints expire.
    let interval_ms = replica.config().now().store.map_or(u64::MAX, |store| store.checkpoint_interval_ms);
    let mut watch = RivalWatch::new(reader.group, crate::backup::card(replica));
    let mut is_first = true;
    loop {
        beat::pause(SWEEP_INTERVAL_MAX.min(Duration::from_millis(interval_ms))).await;
        if !may_write(replica, term) {
            continue;
        }
        match sweep_once(replica, &sweeper, &mut watch, store, is_first).await {
            Ok(()) => is_first = false,
            Err(error) => {
                tracing::warn!(broker_name = replica.identity().broker_name, %error, "unused packs stay for now");
            }
        }
    }
}

/// Deletes unused packs. `is_first` holds until a sweep of this term has succeeded.
async fn sweep_once(
    replica: &Replica,
    sweeper: &Arc<Mutex<Sweeper>>,
    watch: &mut RivalWatch,
    store: &Store,
    is_first: bool,
) -> Result<(), HistoryError> {
    let group = replica.log.handle.group();
    // A forced recovery runs without the store. A full store must still get the deletions.
    let marked = if is_first { mark_replaced(store, &earlier_ids(replica)).await } else { Ok(()) };
    let checked = watch.check(store).await;
    // A failed request says nothing about other groups, so the last finding stands.
    if !matches!(checked, Err(HistoryError::Store(_))) {
        *replica.history.deletion_obstacle.lock() = checked.as_ref().err().map(ToString::to_string);
    }
    checked?;
    delete_dead(replica, sweeper, store).await?;
    if is_first {
        on_thread(sweeper, move |sweeper| sweeper.delete_orphans(group)).await?;
    }
    Ok(marked?)
}

/// Returns the ids that the group had before restores and forced recoveries.
fn earlier_ids(replica: &Replica) -> Vec<GroupId> {
    replica.log.handle.lineage().origin().iter().flat_map(|origin| &origin.replaces).copied().collect()
}

/// Retires the packs without messages, and deletes the dead packs that no backup lists.
async fn delete_dead(replica: &Replica, sweeper: &Arc<Mutex<Sweeper>>, store: &Store) -> Result<(), HistoryError> {
    for step in on_thread(sweeper, Sweeper::retirements).await? {
        propose(replica, step).await;
    }
    let mut groups = on_thread(sweeper, |sweeper| sweeper.groups_with_dead()).await?;
    if groups.is_empty() {
        return Ok(());
    }
    let own = replica.log.handle.group();
    // The first checkpoint may be on its way, and may list any pack.
    let Some(oldest_index) = oldest_restorable_index(store, own).await? else { return Ok(()) };
    // A backup under an earlier id of the group can list every pack from before the recovery.
    groups.extend(earlier_ids(replica));
    groups.remove(&own);
    let mut has_earlier_backup = false;
    for earlier in groups {
        has_earlier_backup |= oldest_restorable_index(store, earlier).await?.is_some();
    }
    let may_go =
        move |dead: &DeadPack| dead.since_index <= oldest_index && (group_of(&dead.id) == own || !has_earlier_backup);
    for step in on_thread(sweeper, move |sweeper| sweeper.delete_dead(may_go)).await? {
        propose(replica, step).await;
    }
    Ok(())
}

/// Proposes a step, and returns whether this replica has applied it.
async fn propose(replica: &Replica, step: HistoryStep) -> bool {
    let Outcome::Answered(Answer::Done { index }) = replica.log.call(step.into()).await else { return false };
    replica.applied.reach(index).await;
    replica.tables().applied_index() >= index
}

/// Calls the packer or the sweeper on a thread that may block.
async fn on_thread<W: Send + 'static, T: Send + 'static>(
    worker: &Arc<Mutex<W>>,
    call: impl FnOnce(&mut W) -> T + Send + 'static,
) -> T {
    let worker = Arc::clone(worker);
    blocking::run(move || call(&mut worker.lock())).await
}
