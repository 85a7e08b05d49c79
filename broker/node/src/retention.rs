//! The task that runs a group's retention [`Planner`] and proposes the deletions and copies that it
//! plans.

use std::ops::{Range, RangeInclusive};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use ledgermq_broker::reading::time::{first_store_ms, next_store_ms};
use ledgermq_broker::replica::Replica;
use ledgermq_dledger::Outcome;
use ledgermq_net::beat;
use ledgermq_state::command::CATALOGUE_LEVEL;
use ledgermq_state::retention::{AgeTime, Backlog, Conditions, LOOK_INTERVAL, Planner, Retention, Step};
use ledgermq_state::stamp::Answer;
use ledgermq_state::store::KvError;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::restored::Restored;
use super::{history, topic_retention};

/// Minimum time between two warnings that retention cannot free space.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Runs retention for one group until the task is aborted. `group_dir` is the replica's folder.
pub(super) async fn retain(replica: Arc<Replica>, group_dir: PathBuf) {
    // A search in the topics may wait for the disk, and must not delay the deletion of segments.
    let (age_clock, told) = watch::channel(None);
    let gate = history::Gate::new(Arc::clone(&replica));
    tokio::join!(
        delete_segments(Arc::clone(&replica), group_dir, &gate, age_clock),
        topic_retention::expire(&replica, told),
        gate.run(),
    );
}

/// Runs the retention passes. Each sets the [`topic_retention::AgeClock`].
async fn delete_segments(
    replica: Arc<Replica>,
    group_dir: PathBuf,
    gate: &history::Gate,
    age_clock: watch::Sender<Option<AgeTime>>,
) {
    let mut looks = beat::every(LOOK_INTERVAL);
    let planner = Arc::new(Mutex::new(Planner::new(replica.applied.waiting.clone())));
    let mut warned: Option<Instant> = None;
    let mut restored = Restored::find(&group_dir, replica.tables().last_store_ms());
    let mut histories = history::Choice::default();
    loop {
        looks.tick().await;
        if let Some(restore) = &restored
            && restore.settle(&replica).await
        {
            restored = None;
        }
        replica.disk.awaits_pause.store(restored.is_some(), Ordering::Release);
        let (conditions, own_ms, is_paused) = conditions(&replica);
        // A mirror deletes nothing, so that it can be compared with its source.
        if !replica.serves() || replica.tables().is_mirror() {
            planner.lock().follow(&conditions);
            age_clock.send_replace(None);
            histories = history::Choice::default();
            continue;
        }
        if !histories.settle(&replica, own_ms).await {
            continue;
        }
        let first_step = move |planner: &mut Planner| planner.look(&conditions).and_then(|()| planner.step());
        let mut next = plan(&replica, &planner, first_step).await;
        age_clock.send_replace(planner.lock().age_time().filter(|_| !is_paused));
        while let Some(step) = next {
            // A topic may have got a longer retention since the start of the pass.
            if !histories.settle(&replica, own_ms).await {
                break;
            }
            let step = match step {
                Step::Carry(_) => step,
                Step::GiveUp(wanted, why) => match gate.allowed_start(wanted).await {
                    Some(first) => Step::GiveUp(first, why),
                    None => break,
                },
            };
            let early = planner.lock().early_part(&step);
            let committed = propose(&replica, step, early).await;
            planner.lock().ended(committed);
            next = plan(&replica, &planner, Planner::step).await;
        }
        if planner.lock().is_stuck() && warned.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            warned = Some(Instant::now());
            let broker_name = &replica.identity().broker_name;
            tracing::warn!(%broker_name, "retention cannot free space: the oldest segments hold mostly pending \
                delayed or half messages, which would have to be copied forward");
        }
    }
}

/// Returns the inputs of a retention pass, the `retention_ms` from which they follow, and whether
/// deletion by age is paused.
fn conditions(replica: &Replica) -> (Conditions, u64, bool) {
    // Read before the settings, which a leader's first pass may change.
    let (awaits_catalogue, may_delete) = (replica.awaits_catalogue(), replica.catalogue.may_delete());
    let (verdict, rules) = (replica.disk.majority_room.verdict(), replica.config().rules());
    // The verdict may be a second old. An operator's change must not wait for the next one.
    let mut retention = verdict.retention.map_or(Retention::OFF, |agreed| agreed.relaxed_to(rules.retention));
    let reached_ms = replica.log.clock.reached_ms();
    let awaits_pause = replica.disk.awaits_pause.load(Ordering::Acquire);
    let is_restored = awaits_pause || reached_ms < Some(rules.paused_until_ms);
    // A learner's copy holds expired segments back. A nearly full member would delete younger
    // messages of its other groups instead.
    let copy_fills_disk = !verdict.nearly_full.is_empty() && !replica.log.handle.membership().learners.is_empty();
    // The group may have missed a longer retention while it was down.
    let is_uninformed = !may_delete && replica.serves() && replica.tables().level() >= CATALOGUE_LEVEL;
    if awaits_catalogue {
        retention = Retention::OFF;
    } else if is_uninformed || awaits_pause || rules.awaits_choice() {
        (retention.ms, retention.bytes) = (0, 0);
    } else if is_restored {
        retention.ms = 0;
    }
    let conditions = Conditions {
        retention,
        now: Instant::now(),
        reached_ms,
        lacks_room: verdict.lacks_room
            || copy_fills_disk
            || !verdict.stalled.is_empty()
            || replica.disk.room.missing_bytes() > 0,
        disk_start: verdict.disk_start,
    };
    (conditions, rules.retention.ms, awaits_catalogue || !may_delete || is_restored)
}

/// Calls the retention planner on a blocking thread. A store error ends the current retention pass.
async fn plan(
    replica: &Replica,
    planner: &Arc<Mutex<Planner>>,
    ask: impl FnOnce(&mut Planner) -> Result<Option<Step>, KvError> + Send + 'static,
) -> Option<Step> {
    let planner = Arc::clone(planner);
    let step = tokio::task::spawn_blocking(move || ask(&mut planner.lock())).await.ok()?;
    step.unwrap_or_else(|error| {
        tracing::error!(%error, "delayed messages cannot be read");
        replica.end_if_damaged(&error);
        None
    })
}

/// Proposes one step of retention, and returns the index of its entry once that is applied; `None`
/// if the proposal failed. `early` has the log positions that the step deletes before their time.
async fn propose(replica: &Arc<Replica>, step: Step, early: Option<Range<u64>>) -> Option<u64> {
    let (carried_bytes, given_up) = match &step {
        Step::Carry(item) => (item.size() as u64, None),
        Step::GiveUp(first, why) => (0, Some((*first, why.text()))),
    };
    let loss = match early {
        Some(positions) => Some(announce(replica, positions).await?),
        None => None,
    };
    let stored_ms = match given_up {
        Some((first, _)) => store_times_before(replica, first.index).await?,
        None => 0..=0,
    };
    let outcome = replica.log.call_item(step.into_item(stored_ms)).await;
    // The next leader may still commit a proposal whose outcome is unknown.
    if let (Some((bytes, unconsumed)), Outcome::Answered(Answer::Done { .. }) | Outcome::Unknown) = (loss, &outcome) {
        replica.disk.early_deletions.add(Instant::now(), bytes, unconsumed);
    }
    let Outcome::Answered(Answer::Done { index }) = outcome else {
        // The proposal to delete old segments failed: a member may still need them, or the
        // leadership has ended. The next retention pass tries again.
        tracing::debug!(?outcome, "deletion of old messages is postponed");
        return None;
    };
    replica.timer.carried_bytes.fetch_add(carried_bytes, Ordering::Relaxed);
    if let Some((first, why)) = given_up {
        let broker_name = &replica.identity().broker_name;
        tracing::info!(%broker_name, index = first.index, pos = first.pos.0, why, "retention deleted old messages");
    }
    replica.applied.reach(index).await;
    Some(index)
}

/// Returns bounds for the store times of the log's messages before the entry `index`. A bound of 0
/// is unknown.
async fn store_times_before(replica: &Arc<Replica>, index: u64) -> Option<RangeInclusive<u64>> {
    let replica = Arc::clone(replica);
    let known = |ms: Option<i64>| ms.map_or(0, i64::unsigned_abs);
    let read = move || known(first_store_ms(&replica))..=known(next_store_ms(&replica, index));
    tokio::task::spawn_blocking(read).await.ok()
}

/// Warns of an early deletion before it is proposed, so that no crash can leave it unreported.
/// Returns its bytes and its unconsumed messages.
async fn announce(replica: &Arc<Replica>, positions: Range<u64>) -> Option<(u64, u64)> {
    let (reader, bytes) = (Arc::clone(replica), positions.end - positions.start);
    let count = move || Backlog::of(reader.tables(), &reader.applied.queues).count(&positions);
    let unconsumed_messages = tokio::task::spawn_blocking(count).await.ok()?;
    let broker_name = &replica.identity().broker_name;
    tracing::warn!(%broker_name, bytes, unconsumed_messages, "deleting messages early, because the disks of a \
        majority are nearly full: free some space, or set retention_forced = false to refuse sends instead");
    Some((bytes, unconsumed_messages))
}
