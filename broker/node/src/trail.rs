//! The leader's task that writes the [trail](ledgermq_state::trail), and takes the consumers back
//! when another Raft group has lost messages.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ledgermq_broker::reading::time::{Precision, first_offset_since};
use ledgermq_broker::replica::Replica;
use ledgermq_broker_control::balancer::StoredLayout;
use ledgermq_dledger::Outcome;
use ledgermq_net::{beat, blocking};
use ledgermq_placement::{GroupState, Setback};
use ledgermq_state::command::{Command, OffsetCommit, SetbackId, TRAIL_LEVEL};
use ledgermq_state::resume::Positions;
use ledgermq_state::stamp::Answer;
use ledgermq_state::tables::{GroupQueue, TopicKey};
use ledgermq_state::trail::{Rewind, Trail};
use parking_lot::Mutex;

use super::history::on_thread;

/// Interval at which a leader looks for another group's setback.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// Time between two points while the log grows.
const POINT_INTERVAL: Duration = Duration::from_secs(10);

/// Time between two commands of an idle group. Without them, a recovery could not tell an idle
/// group from one that has lost days, and would take the other groups' consumers back that far.
const IDLE_INTERVAL: Duration = Duration::from_secs(300);

/// Why the task starts over with the stored trail.
#[derive(Debug, thiserror::Error)]
enum TrailError {
    #[error(transparent)]
    Store(#[from] ledgermq_state::store::KvError),
    #[error("no majority confirms this leader")]
    Unconfirmed,
    #[error("the log has not taken a command: {0:?}")]
    Untaken(Outcome<Answer>),
}

/// Keeps the trail whenever the replica leads. Runs until the task is aborted.
pub(super) async fn keep(replica: Arc<Replica>) {
    let mut roles = replica.log.handle.watch_role();
    while let Ok(term) = roles.wait_for(|role| role.serves()).await.map(|role| role.term) {
        let error = tokio::select! {
            Err(error) = lead(&replica) => error,
            _ = roles.wait_for(|role| !role.serves() || role.term != term) => continue,
        };
        tracing::info!(broker_name = replica.identity().broker_name, %error, "the consumers' trail must wait");
        beat::pause(LOOK_INTERVAL).await;
    }
}

async fn lead(replica: &Arc<Replica>) -> Result<Infallible, TrailError> {
    let mut others = Others::default();
    // One log has its own order, so a cluster of one group needs no trail.
    while replica.tables().level() < TRAIL_LEVEL || others.setbacks(replica).is_empty() {
        beat::pause(LOOK_INTERVAL).await;
    }
    confirm(replica).await?;
    let rows = replica.applied.waiting.rows.clone();
    let trail = Arc::new(Mutex::new(blocking::run(move || rows.trail()).await?));
    extend(replica, &trail).await?;
    // The index 0 asks for a second time in an idle log too. That time follows the others' first
    // points.
    let (mut extended_at, mut own_index) = (Instant::now(), 0);
    loop {
        let order = due_rewind(&trail.lock(), others.setbacks(replica));
        if let Some(order) = order {
            rewind(replica, &trail, order).await?;
        }
        let read_index = replica.tables().applied_index();
        if extended_at.elapsed() >= if read_index > own_index { POINT_INTERVAL } else { IDLE_INTERVAL } {
            own_index = read_index + extend(replica, &trail).await?;
            extended_at = Instant::now();
        }
        beat::pause(LOOK_INTERVAL).await;
    }
}

/// Adds the present positions. Returns the number of entries that this has taken.
async fn extend(replica: &Arc<Replica>, trail: &Arc<Mutex<Trail>>) -> Result<u64, TrailError> {
    let leader = Arc::clone(replica);
    let extended = on_thread(trail, move |trail| {
        let positions = Positions::of(leader.tables());
        trail.extend(&positions, leader.log.time_ms())
    });
    let commands = extended.await;
    propose(replica, &commands).await.map(|()| commands.len() as u64)
}

/// Returns the rewind for those of `setbacks` that the trail does not know.
fn due_rewind(trail: &Trail, setbacks: &Setbacks) -> Option<Rewind> {
    let (mut to_ms, mut unhandled) = (u64::MAX, Vec::new());
    for (name, of_group) in setbacks {
        for setback in of_group {
            let id = SetbackId { broker_name: name.clone(), at_ms: setback.at_ms };
            if !trail.has_rewound(&id) {
                to_ms = to_ms.min(setback.to_ms);
                unhandled.push(id);
            }
        }
    }
    (!unhandled.is_empty()).then_some(Rewind { to_ms, setbacks: unhandled })
}

async fn rewind(replica: &Arc<Replica>, trail: &Arc<Mutex<Trail>>, order: Rewind) -> Result<(), TrailError> {
    let broker_name = &replica.identity().broker_name;
    // A new group meets the setbacks from before its birth.
    if replica.tables().offset_count() > 0 {
        tracing::warn!(broker_name, ?order, "the consumers go back, because another Raft group may lack their results");
    }
    let leader = Arc::clone(replica);
    let planned = on_thread(trail, move |trail| {
        trail.rewind(leader.tables(), order, leader.log.time_ms(), |key| start_of(&leader, key))
    });
    let commands = planned.await;
    propose(replica, &commands).await?;
    // Apply wakes only the parked pulls.
    for command in commands {
        let Command::ResetOffsets(resets) = command else { continue };
        for OffsetCommit { group, topic, incarnation, queue, .. } in resets.offsets {
            let topic = TopicKey { name: topic.into(), incarnation };
            replica.clients.pops.wake_group(&GroupQueue { group: group.into(), topic, queue }, usize::MAX);
        }
    }
    Ok(())
}

/// Returns the offset at which a consumer group has begun in a queue, or an earlier one.
fn start_of(replica: &Replica, key: &GroupQueue) -> u64 {
    let tables = replica.tables();
    let start_ms = tables.start_ms(&key.group, &key.topic).filter(|start_ms| *start_ms > 0);
    let Some((topic, start_ms)) = tables.topic(&key.topic.name).zip(start_ms) else { return 0 };
    first_offset_since(replica, (&topic, key.queue), start_ms, Precision::ExactOrEarlier).unwrap_or(0)
}

async fn confirm(replica: &Replica) -> Result<(), TrailError> {
    replica.log.read_barrier().await.map_err(|_| TrailError::Unconfirmed)
}

async fn propose(replica: &Replica, commands: &[Command]) -> Result<(), TrailError> {
    // A deposed leader must not claim that its log is complete up to the commands' time.
    confirm(replica).await?;
    for command in commands {
        match replica.log.call(command.clone()).await {
            Outcome::Answered(Answer::Done { index }) => replica.applied.reach(index).await,
            other => return Err(TrailError::Untaken(other)),
        }
    }
    Ok(())
}

/// The setbacks of each other Raft group, by broker name.
type Setbacks = BTreeMap<String, Vec<Setback>>;

/// What the layout says of the other Raft groups. The layout is decoded only when it has changed.
#[derive(Default)]
struct Others {
    stored: StoredLayout,
    setbacks: Setbacks,
}

impl Others {
    fn setbacks(&mut self, replica: &Replica) -> &Setbacks {
        let stored = StoredLayout::of(replica.tables());
        if stored != self.stored {
            let mut groups = stored.decode().ok().flatten().unwrap_or_default().groups;
            groups.retain(|name, group| *name != replica.identity().broker_name && group.state != GroupState::Retired);
            self.setbacks = groups.into_iter().map(|(name, group)| (name, group.setbacks)).collect();
            self.stored = stored;
        }
        &self.setbacks
    }
}
