//! Old messages are given up: by age, by the size of the log, and before the disk is full.
//!
//! Only the leader looks, four times a second, and proposes a new beginning of the log on a segment's border; apply decides it for
//! every replica, and each then removes its own files. What is proposed is checked once more at its turn ([`crate::stamp`]):
//! never beyond what every member has on its disk. Delayed messages that wait in front of the new begin are carried forward first.

mod age;
mod goal;
mod shrinkage;

use std::sync::Arc;
use std::time::{Duration, Instant};

use ledgermq_dledger::Outcome;
use ledgermq_dledger::log::FirstFrame;

use self::age::{Ages, SteadyClock};
use self::goal::{Goal, Look, Why};
use self::shrinkage::Shrinkage;
use crate::command::{Command, TruncatePrefix};
use crate::config::Retention;
use crate::delay::moves::{Before, Waiting};
use crate::replica::Replica;
use crate::stamp::{Answer, Item};
use crate::store::KvError;

/// How often a leader looks.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);

/// Entries with carried messages per look, each of some 1,000 messages or a MiB: other work goes on between two looks.
const CARRIED_PER_LOOK: usize = 16;

/// A count of the waiting bytes reads a row for each message. The next count waits so many times as long as the last one took.
const COUNT_REST_TIMES: u32 = 30;

/// Longest pause between two counts: the log grows meanwhile.
const COUNT_REST_MAX: Duration = Duration::from_secs(10);

/// Pause between two warnings that no room can be made.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Looks at one group, of so many on this node, until the task is aborted.
pub(super) async fn retain(replica: Arc<Replica>, groups: usize) {
    let mut looks = tokio::time::interval(LOOK_INTERVAL);
    looks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let (mut planner, mut clock) = (Planner::default(), SteadyClock::default());
    loop {
        looks.tick().await;
        // Not the leader's own clock: a new leader may have a wrong one, and what it gives up is gone on every replica.
        let reached_ms = replica.sending.clock.reached_ms();
        let now_ms = reached_ms.and_then(|reached_ms| clock.read(Instant::now(), reached_ms as i64));
        if !replica.serves() {
            planner.pursued = None;
            continue;
        }
        // One step at a time: the files of the last one must be gone before the disk tells whether more is needed.
        if replica.tables().kept().pos > replica.handle.reader().first().1.0 {
            continue;
        }
        let retention = replica.config().rules().retention;
        let missing_bytes = missing_bytes(&replica, retention).div_ceil(groups as u64);
        let Some(look) = planner.look(&replica, retention, now_ms, missing_bytes).await else { return };
        let Some(goal) = planner.goal(&replica, &look, retention).await else { continue };
        let Some(clear) = carry(&replica, goal.first).await else { continue };
        // Each segment goes as soon as nothing waits in it: the next copies may need its room.
        if let Some(first) = look.starts[1..].iter().rfind(|start| start.pos.0 <= clear) {
            give_up(&replica, *first, goal.why).await;
        }
    }
}

/// Chooses where the log is to begin.
#[derive(Default)]
struct Planner {
    ages: Ages,
    shrinkage: Shrinkage,
    /// The goal, and the settings that it was chosen by. It stays until it is reached: the log grows while messages are carried.
    pursued: Option<(Goal, Retention)>,
    next_count: Option<Instant>,
    /// A disk that fills up waits only after a count that could not help it.
    next_count_for_disk: Option<Instant>,
    warned: Option<Instant>,
}

impl Planner {
    /// `now_ms` is `None` while the clock is in doubt. Returns `None` when the node stops.
    async fn look(
        &mut self,
        replica: &Replica,
        retention: Retention,
        now_ms: Option<i64>,
        missing_bytes: u64,
    ) -> Option<Look> {
        let (log, end) = (replica.handle.reader().clone(), replica.tables().applied().end().0);
        let freed_bytes = self.shrinkage.note(Instant::now(), end.saturating_sub(log.first().1.0));
        let missing_bytes = missing_bytes.saturating_sub(freed_bytes);
        let kept_ms = i64::try_from(retention.ms).unwrap_or(i64::MAX);
        let young_ms = now_ms.filter(|_| kept_ms > 0).map(|now_ms| now_ms.saturating_sub(kept_ms));
        let mut ages = std::mem::take(&mut self.ages);
        let looking = tokio::task::spawn_blocking(move || {
            let (mut starts, spared) = (log.segment_starts(), log.spared());
            starts.retain(|start| start.index <= spared && start.pos.0 <= end);
            let old_segments = young_ms.map_or(0, |young_ms| ages.count_old(&log, &starts, young_ms));
            (Look { starts, old_segments, end, bytes_max: retention.bytes, missing_bytes }, ages)
        });
        let (look, ages) = looking.await.ok()?;
        self.ages = ages;
        Some(look)
    }

    /// The goal that is pursued, or a new one.
    async fn goal(&mut self, replica: &Replica, look: &Look, retention: Retention) -> Option<Goal> {
        let pursued = self.pursued.take();
        let uncounted = look.uncounted()?;
        let next_count = if look.missing_bytes > 0 { self.next_count_for_disk } else { self.next_count };
        let goal = match pursued {
            Some((goal, chosen_by)) if chosen_by == retention && look.still_wants(goal) => goal,
            _ if uncounted.why == Why::Age || next_count > Some(Instant::now()) => look.by_age()?,
            _ => self.count_and_choose(replica, look).await?,
        };
        self.pursued = Some((goal, retention));
        Some(goal)
    }

    async fn count_and_choose(&mut self, replica: &Replica, look: &Look) -> Option<Goal> {
        let borders = look.borders();
        let count = move |waiting: &Waiting| {
            let began = Instant::now();
            Ok((waiting.bytes_before(&borders)?, began.elapsed()))
        };
        let (waiting, took) = read(replica, count).await?;
        self.next_count = Some(Instant::now() + COUNT_REST_MAX.min(took * COUNT_REST_TIMES));
        let goal = look.choose(&waiting);
        self.next_count_for_disk = self.next_count.filter(|_| goal.is_none() && look.missing_bytes > 0);
        let may_warn = self.warned.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL);
        if goal.is_none() && look.needs_room(&waiting) && may_warn {
            self.warned = Some(Instant::now());
            let broker_name = &replica.identity().broker_name;
            tracing::warn!(%broker_name, "old messages stay: it is mostly delayed ones that wait there, and would be written anew");
        }
        goal
    }
}

/// Carries a bounded part of the messages that wait in front of `first`. Returns the position up to which nothing waits any more.
async fn carry(replica: &Arc<Replica>, first: FirstFrame) -> Option<u64> {
    for _ in 0..CARRIED_PER_LOOK {
        let item = match read(replica, move |waiting| waiting.before(first.index, first.pos.0)).await? {
            Before::Nothing => return Some(first.pos.0),
            Before::Messages(item) => item,
            Before::Unknown => break,
        };
        let count = item.moves().len();
        let Outcome::Answered(Answer::Done { index }) = replica.call_item(Item::Timers(item)).await else { break };
        replica.applied(index).await;
        tracing::debug!(count, index, "delayed messages are carried forward");
    }
    read(replica, move |waiting| waiting.clear_until(first.pos.0)).await
}

/// Proposes that the log begin with `first`.
async fn give_up(replica: &Arc<Replica>, first: FirstFrame, why: Why) {
    let why = why.text();
    let truncate = TruncatePrefix { index: first.index, pos: first.pos.0 };
    match replica.call(Command::TruncatePrefix(truncate)).await {
        Outcome::Answered(Answer::Done { index }) => {
            let broker_name = &replica.identity().broker_name;
            tracing::info!(%broker_name, index = first.index, pos = first.pos.0, why, "old messages are given up");
            replica.applied(index).await;
        }
        // Somebody may still need them, or the leadership has ended: the next look sees.
        outcome => tracing::debug!(?outcome, why, "old messages stay for now"),
    }
}

/// Reads the rows of waiting messages on a thread that may block. Returns `None` when the store fails.
async fn read<T: Send + 'static>(
    replica: &Replica,
    read: impl FnOnce(&Waiting) -> Result<T, KvError> + Send + 'static,
) -> Option<T> {
    let waiting = replica.waiting.clone();
    let found = tokio::task::spawn_blocking(move || read(&waiting)).await.ok()?;
    let failed = |error: &KvError| {
        tracing::error!(%error, "delayed messages cannot be read");
        replica.end_if_damaged(error);
    };
    found.inspect_err(failed).ok()
}

/// Bytes that must go so that sends need not be refused: on this disk, or on those of a majority.
fn missing_bytes(replica: &Replica, retention: Retention) -> u64 {
    if retention.forced { replica.room.missing_bytes().max(replica.majority_room.missing_bytes()) } else { 0 }
}
