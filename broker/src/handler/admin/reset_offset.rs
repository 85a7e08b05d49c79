//! INVOKE_BROKER_TO_RESET_OFFSET: resets the offsets of an online or offline consumer group, and
//! notifies its consumers.
//!
//! ```text
//! reset: find the new offsets --> ResetOffsets in the log --> the queues' parked pulls run again
//! pull while the reset is pending:
//!   client not notified yet --> PULL_OFFSET_MOVED; it drops its buffer and pulls the new offset
//!   notified, and pulls at the new offset --> TakeUpResets in the log --> served normally
//! ```
//! While a reset is pending, the consumers' commits are ignored, because commits for messages
//! pulled earlier would undo it. The reset and its completion are both in the log, so a leader
//! change neither loses nor repeats a reset.
//!
//! The members of a broadcasting group store their own offsets, so they are notified directly with
//! RESET_CONSUMER_CLIENT_OFFSET.

use std::collections::BTreeSet;
use std::sync::Arc;

use ledgermq_protocol::account::Cause;
use ledgermq_protocol::json::Body;
use ledgermq_protocol::json::object_map::MessageQueue;
use ledgermq_protocol::remoting::command::{Language, RemotingCommand};
use ledgermq_protocol::remoting::headers::admin::ResetOffset;
use ledgermq_protocol::remoting::headers::offset::Boundary;
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::stats::ResetOffsetBody;
use ledgermq_state::command::{Booking, Command, CommitOffsets, OFFSETS_PER_COMMAND_MAX, OffsetCommit};
use ledgermq_state::stamp::Refusal;
use ledgermq_state::tables::{GroupQueue, Tables, Topic};

use crate::connection::responder::Responder;
use crate::connection::{Connection, Outgoing};
use crate::handler::answer::{Handled, committed, confirm_leader, success};
use crate::handler::parse::header;
use crate::handler::pull::offset::flush_group_offsets;
use crate::handler::pull::queue_ends::offset_at;
use crate::reading::checks::topic_named;
use crate::reading::from_disk;
use crate::replica::Replica;
use crate::replica::log::outcome;

/// `mqadmin` reads its clock for `now` before it connects. A time this recent therefore means
/// `now`.
const NOW_MS: u64 = 10_000;

/// Resets a group's offsets in one topic, and responds with the new offsets.
pub async fn reset_offset(replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    let asked: ResetOffset = header(&request)?;
    // Apply the group's earlier offset commits first: they stay in effect for queues that the reset
    // does not change.
    flush_group_offsets(&replica, &asked.group).await?;
    let (for_targets, target_of) = (Arc::clone(&replica), asked.clone());
    let mut targets = from_disk("a reset of offsets", move || targets(&for_targets, &target_of)).await??;
    // Without `force`, a reset by time must skip nothing.
    let is_now = asked.timestamp_ms >= replica.log.time_ms().saturating_sub(NOW_MS).cast_signed();
    if is_now && asked.force != Some(false) {
        targets.skip_at_ends(replica.tables(), &asked.group);
    }
    carry_out(&replica, &asked, &targets).await?;
    Ok(success().with_body(table(&replica, &targets).to_json()))
}

/// Resets a group's offsets to `targets`.
pub(crate) async fn carry_out(replica: &Arc<Replica>, asked: &ResetOffset, targets: &Targets) -> Result<(), Refusal> {
    if replica.clients.consumers.consumption(&asked.group).is_some_and(|consumption| consumption.broadcasting) {
        tell_members(replica, asked, &table(replica, targets));
        return Ok(());
    }
    let Targets { topic, moved, skipping, .. } = targets;
    let (skips, others): (Vec<Target>, Vec<Target>) = moved.iter().partition(|(queue, _)| skipping.contains(queue));
    let mut result = put(replica, &asked.group, topic, &others, Popped::KeptByReplay).await;
    if result.is_ok() {
        result = put(replica, &asked.group, topic, &skips, Popped::Skipped).await;
    }
    tracing::info!(group = asked.group, topic = asked.topic, ?moved, done = result.is_ok(), "offsets reset");
    result
}

/// A queue id and an offset in that queue.
pub(crate) type Target = (u32, u64);

/// The offsets at which a group resumes after a reset.
pub(crate) struct Targets {
    pub(crate) topic: Arc<Topic>,
    /// The resulting offset of every requested queue.
    pub(crate) all: Vec<Target>,
    /// The queues whose offsets the reset really changes, with their new offsets. Without `force`,
    /// a queue whose offset would move forward is left out.
    pub(crate) moved: Vec<Target>,
    /// The queues in which the reset skips popped messages, because it cannot mean a replay.
    pub(crate) skipping: BTreeSet<u32>,
}

impl Targets {
    /// Treats the reset as one to `now`, in the queues in which it passes the group's offset or
    /// stays there.
    fn skip_at_ends(&mut self, tables: &Tables, group: &str) {
        for &(queue, to) in &self.moved {
            let key = queue_of(group, &self.topic, queue);
            let repeats_nothing = tables.committed(&key).is_some_and(|from| from.offset <= to);
            self.skipping.extend((repeats_nothing && is_skip(tables, &key, to, Aim::End)).then_some(queue));
        }
    }
}

/// What a reset does to the popped, unacknowledged messages before its target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Popped {
    /// They stay, unless the offset moves forward.
    KeptByReplay,
    /// They never come again.
    Skipped,
}

/// How the operator has named the target of a reset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Aim {
    End,
    Offset,
    Time,
}

/// Whether a reset to `to` passes popped messages, and can only mean to skip them.
fn is_skip(tables: &Tables, key: &GroupQueue, to: u64, aim: Aim) -> bool {
    let from = tables.committed(key).map_or(0, |committed| committed.offset);
    let popped_before = tables.unacknowledged_before(key, to);
    // The messages from `to` on come again. A replay is a reset that repeats an acknowledged one.
    let repeated = from.saturating_sub(to);
    let repeats_acknowledged = tables.unacknowledged_before(key, from.max(to)) < popped_before + repeated;
    popped_before > 0 && (aim == Aim::End || (aim == Aim::Offset && !repeats_acknowledged))
}

/// Determines the new offset of each requested queue. Reads the log, so it may block.
pub(crate) fn targets(replica: &Replica, asked: &ResetOffset) -> Result<Targets, Refusal> {
    let topic = topic_named(replica, &asked.topic)?;
    if replica.tables().group(&asked.group).is_none() {
        let remark = format!("subscription group {} does not exist", asked.group);
        return Err(Refusal::new(ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST, remark));
    }
    let queues = topic.settings().read_queues;
    let only = asked.queue_id.and_then(|queue| u32::try_from(queue).ok());
    if let Some(only) = only.filter(|queue| *queue >= queues) {
        let remark = format!("queue id {only} is illegal, topic {} has {queues} read queues", asked.topic);
        return Err(Refusal::new(ResponseCode::INVALID_PARAMETER, remark));
    }
    let offset = asked.offset.filter(|offset| *offset != -1 && only.is_some());
    let (mut all, mut moved, mut skipping) = (Vec::new(), Vec::new(), BTreeSet::new());
    for queue in only.map_or(0..queues, |only| only..only + 1) {
        let (min, next) = (topic.min_offset(queue), topic.next_offset(queue));
        let target = match offset {
            Some(offset) => {
                u64::try_from(offset).ok().filter(|offset| (min..=next).contains(offset)).ok_or_else(|| {
                    let remark =
                        format!("offset {offset} of queue {queue} of {} is not in {min} to {next}", asked.topic);
                    Refusal::new(ResponseCode::SYSTEM_ERROR, remark)
                })?
            }
            None if asked.timestamp_ms < 0 => next,
            None => offset_at(replica, &topic, queue, asked.timestamp_ms, Boundary::Lower)?,
        };
        match replica.tables().offset(&asked.group, topic.key(), queue) {
            Some(committed) if asked.force == Some(false) && target > committed => all.push((queue, committed)),
            _ => {
                all.push((queue, target));
                moved.push((queue, target));
                let aim = match offset {
                    Some(_) => Aim::Offset,
                    None if asked.timestamp_ms < 0 => Aim::End,
                    None => Aim::Time,
                };
                let key = queue_of(&asked.group, &topic, queue);
                skipping.extend(is_skip(replica.tables(), &key, target, aim).then_some(queue));
            }
        }
    }
    Ok(Targets { topic, all, moved, skipping })
}

/// Converts the new offsets to the format that clients read.
fn table(replica: &Replica, Targets { topic, all, .. }: &Targets) -> ResetOffsetBody {
    let queue = |queue: u32| MessageQueue {
        broker_name: replica.identity().broker_name.clone(),
        queue_id: queue as i32,
        topic: topic.name().to_string(),
    };
    ResetOffsetBody { offset_table: all.iter().map(|(id, offset)| (queue(*id), *offset as i64)).collect() }
}

/// Writes an offset reset to the log and wakes the group's parked pops. (Each replica wakes its
/// parked pulls when it applies the reset.)
pub(crate) async fn put(
    replica: &Arc<Replica>,
    group: &str,
    topic: &Topic,
    targets: &[Target],
    popped: Popped,
) -> Result<(), Refusal> {
    let booking = Booking { skips_popped: popped == Popped::Skipped, ..Booking::of(Cause::Reset) };
    for some in targets.chunks(OFFSETS_PER_COMMAND_MAX) {
        let offsets = some.iter().map(|target| commit_of(group, topic, *target)).collect();
        let waiting = {
            let mut buffered = replica.log.offsets.lock();
            for (queue, _) in some {
                buffered.forget(group, topic.key(), *queue);
                replica.clients.reset_notices.forget(&queue_of(group, topic, *queue));
            }
            replica.log.propose(Command::ResetOffsets(CommitOffsets { offsets }).booked(booking))
        };
        let index = committed(replica, outcome(waiting).await)?;
        replica.applied.reach(index).await;
        for (queue, _) in some {
            replica.clients.pops.wake_group(&queue_of(group, topic, *queue), usize::MAX);
        }
    }
    Ok(())
}

fn commit_of(group: &str, topic: &Topic, (queue, offset): Target) -> OffsetCommit {
    OffsetCommit {
        group: group.to_owned(),
        topic: topic.name().to_string(),
        incarnation: topic.incarnation(),
        queue,
        offset,
    }
}

fn queue_of(group: &str, topic: &Topic, queue: u32) -> GroupQueue {
    GroupQueue { group: group.into(), topic: topic.key().clone(), queue }
}

/// Sends RESET_CONSUMER_CLIENT_OFFSET to all members of a group.
fn tell_members(replica: &Replica, asked: &ResetOffset, body: &ResetOffsetBody) {
    let header = ResetOffset { queue_id: None, offset: None, force: Some(true), ..asked.clone() };
    let notice = RemotingCommand::oneway(RequestCode::RESET_CONSUMER_CLIENT_OFFSET, 0).with_header(&header);
    let (as_map, as_list) = (body.to_json(), body.to_json_list());
    let members = replica.clients.consumers.members(&asked.group, &replica.guard);
    for (client, connection) in members.iter().filter(|(it, _)| !it.is_grpc) {
        let body = if client.language == Language::Cpp { &as_list } else { &as_map };
        connection.send(Outgoing::Command(notice.clone().with_body(body.clone())));
    }
}

/// Handles a pull on a queue with a pending offset reset: notifies the client, or completes the
/// reset if it was notified before.
///
/// Returns the offset at which the client must resume, or `None` if the reset is complete and the
/// pull is served normally.
pub(crate) async fn check_reset(
    replica: &Replica,
    (group, topic, queue): (&str, &Topic, u32),
    pulled: i64,
    connection: &Connection,
) -> Result<Option<u64>, Refusal> {
    // Catch up with the leader first: a lagging replica may still show an offset reset that was
    // completed long ago.
    confirm_leader(replica).await?;
    let Some(offset) = replica.tables().reset(group, topic.key(), queue) else { return Ok(None) };
    let key = queue_of(group, topic, queue);
    let knew = replica.clients.reset_notices.tell(replica.role().term, &key, offset, connection.socket_id);
    if !knew || pulled != offset as i64 {
        return Ok(Some(offset));
    }
    let waiting = {
        let mut buffered = replica.log.offsets.lock();
        // Drop any buffered offset commit for this queue: it dates from before the client learned
        // of the reset.
        buffered.forget(group, topic.key(), queue);
        let offsets = vec![commit_of(group, topic, (queue, offset))];
        replica.log.propose(Command::TakeUpResets(CommitOffsets { offsets }))
    };
    let index = committed(replica, outcome(waiting).await)?;
    replica.applied.reach(index).await;
    match replica.tables().reset(group, topic.key(), queue) {
        // Another offset reset has arrived meanwhile, so direct the client to that reset's offset.
        Some(offset) => Ok(Some(offset)),
        None => {
            replica.clients.reset_notices.forget(&key);
            Ok(None)
        }
    }
}
