//! Moves popped messages out of their queue: to the dead-letter topic, or to the retry topic when
//! their group has switched back to pulling.
//!
//! A message is moved by storing a copy and then acknowledging the original. If the leader dies in
//! between, the message is copied twice but never lost.

use std::sync::Arc;

use bytes::Bytes;
use ledgermq_broker_clients::long_poll::QueueKey;
use ledgermq_dledger::Outcome;
use ledgermq_protocol::message::record::RecordRef;
use ledgermq_protocol::message::tags::TagFilter;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::command::HandOut;
use ledgermq_state::filter::Filter;
use ledgermq_state::stamp::{Answer, Item, Refusal, unreadable};
use ledgermq_state::tables::{GroupQueue, GroupTopic, HandedOutMessage, Topic};

use super::look::{PopQuery, look};
use super::retries::is_own_retry_queue;
use super::review::review;
use crate::handler::pull::send_back::{copy_to, retry_target};
use crate::handler::send::target::Target;
use crate::replica::Replica;

/// Maximum number of messages that are moved from one queue to the retry or dead-letter topic at a
/// time.
const MOVED_MAX: usize = 32;

/// The topic to which a message is moved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Destination {
    /// The message is moved to the dead-letter topic `%DLQ%group`, for operators to inspect.
    DeadLetters,
    /// The message is moved to the retry topic `%RETRY%group`, which the group's consumers pull.
    Retry,
}

/// Moves messages that were delivered too often to the group's dead-letter topic. The caller holds
/// the queue's pop lock. Messages that cannot be moved now are retried later.
pub(crate) async fn move_to_dead_letters(
    replica: &Arc<Replica>,
    key: &GroupQueue,
    dead: Vec<(u64, Bytes, HandedOutMessage)>,
) -> Result<(), Outcome<Answer>> {
    tracing::info!(group = %key.group, topic = %key.topic.name, queue = key.queue, count = dead.len(), "moving messages to the dead-letter topic");
    move_all(replica, key, dead, Destination::DeadLetters).await
}

async fn move_all(
    replica: &Arc<Replica>,
    key: &GroupQueue,
    messages: Vec<(u64, Bytes, HandedOutMessage)>,
    to: Destination,
) -> Result<(), Outcome<Answer>> {
    let (mut moved, mut stuck, mut failure) = (Vec::new(), Vec::new(), None);
    for (offset, record, held) in messages {
        // If only the previous message was rejected, continue with this one. If the Raft log itself
        // failed, copy no more, because the remaining messages would fail too.
        if !matches!(failure, None | Some(Outcome::Answered(_))) {
            stuck.push(offset);
            continue;
        }
        // The intake of a retry message is a pop, but no delivery.
        let times = held.times.saturating_sub(is_own_retry_queue(key).into());
        match copy(replica, key, &record, times, to).await {
            Ok(()) => moved.push(HandOut {
                group: key.group.to_string(),
                topic: key.topic.name.to_string(),
                incarnation: key.topic.incarnation,
                queue: key.queue,
                offset,
                popped_ms: held.popped_ms,
            }),
            Err(outcome) => {
                stuck.push(offset);
                failure = Some(outcome);
            }
        }
    }
    if let Some(outcome) = &failure {
        tracing::warn!(group = %key.group, topic = %key.topic.name, queue = key.queue, offsets = ?stuck, ?to, ?outcome, "could not move popped messages out of their queue; will retry later");
        replica.clients.stuck.put(key, stuck, replica.log.clock_ms());
        // The review sets the alarm for the end of the pause.
        review(replica, key);
    }
    if !moved.is_empty() {
        match replica.acknowledge(moved).await {
            Outcome::Answered(Answer::Done { index }) => replica.applied.reach(index).await,
            outcome => return Err(outcome),
        }
    }
    failure.map_or(Ok(()), Err)
}

async fn copy(
    replica: &Arc<Replica>,
    key: &GroupQueue,
    record: &Bytes,
    times: u32,
    to: Destination,
) -> Result<(), Outcome<Answer>> {
    let refused = |refusal: Refusal| Outcome::Answered(Answer::Refused(refusal));
    let target = match to {
        Destination::DeadLetters => Target::dead_letters(&key.group),
        Destination::Retry => match replica.tables().group(&key.group) {
            Some(group) if group.retry_queues > 0 => retry_target(replica, &key.group, &group),
            // A group without retry queues has disabled retries.
            Some(_) => return Ok(()),
            // The consumer group was just deleted. Keep the popped message, because the group may
            // have been deleted without its offsets.
            None => {
                let remark = format!("subscription group {} does not exist", key.group);
                return Err(refused(Refusal::new(ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST, remark)));
            }
        },
    };
    let record = RecordRef::decode(record).map_err(|error| refused(unreadable(&error)))?;
    let times = record.reconsume_times().max(0).saturating_add_unsigned(times);
    let item = copy_to(replica, target, &record, times, None).map_err(refused)?;
    match replica.log.call_item(Item::Send(item)).await {
        Outcome::Answered(Answer::Sent(_)) => Ok(()),
        failure => Err(failure),
    }
}

/// Whether an existing consumer group pulls from a queue instead of popping: its mode was set to
/// PULL, or it has a pull waiting there. The latter detects clients without pop support, which pull
/// regardless of the mode.
///
/// If so, expired pops are moved to `%RETRY%group`. Members that still pop miss nothing, because
/// they pull that topic too.
///
/// gRPC consumers always pop, so the mode PULL counts only while the group has a Remoting member.
/// A move to the retry topic would give a message all its attempts again.
fn is_pulled(replica: &Replica, key: &GroupQueue) -> bool {
    let of = GroupTopic { group: key.group.clone(), topic: key.topic.clone() };
    let queue = QueueKey { incarnation: key.topic.incarnation, queue_id: key.queue as i32 };
    replica.tables().group(&key.group).is_some()
        && ((replica.tables().mode(&of).is_some_and(|mode| !mode.pops)
            && replica.clients.consumers.has_remoting_member(&key.group))
            || replica.clients.pulls.count(queue, |pull| *pull.group() == *key.group) > 0)
}

/// Notes that a consumer group has a pull waiting in a queue, in case it has popped messages there.
pub(crate) fn note_pull(replica: &Replica, group: &str, topic: &Topic, queue: u32) {
    if replica.tables().handed_out_count() > 0 && replica.serves() {
        let key = GroupQueue { group: group.into(), topic: topic.key().clone(), queue };
        if replica.tables().with_pops(|pops| pops.queue(&key).is_some()) {
            replica.clients.alarms.note_maybe_pulled(&key);
        }
    }
}

/// Returns the queues with expired pops whose consumer group pulls. The search covers the queues
/// with an expiry or a pull since the last search, and the subscriptions in the mode PULL.
fn pulled_with_expired_pops(replica: &Replica) -> Vec<GroupQueue> {
    let (tables, now_ms) = (replica.tables(), replica.log.clock_ms());
    let mut keys = replica.clients.alarms.take_maybe_pulled();
    for of in tables.set_to_pull().iter().filter(|of| replica.clients.consumers.has_remoting_member(&of.group)) {
        tables.with_pops(|pops| keys.extend(pops.in_topic(&of.group, &of.topic).map(|(key, _)| key.clone())));
    }
    let has_expired = |key: &GroupQueue| {
        tables.with_pops(|pops| pops.queue(key).is_some_and(|held| held.visible(now_ms).next().is_some()))
    };
    keys.into_iter().filter(|key| has_expired(key) && is_pulled(replica, key)).collect()
}

/// Moves expired, unacknowledged pops to the retry topic for groups that have switched back to
/// pulling. Otherwise these messages would never be redelivered. Called periodically.
pub async fn move_expired_to_retry_topic(replica: &Arc<Replica>) {
    for key in pulled_with_expired_pops(replica) {
        // This move may fail, or leave messages behind.
        replica.clients.alarms.note_maybe_pulled(&key);
        let Some(topic) = replica.tables().topic(&key.topic.name).filter(|topic| *topic.key() == key.topic) else {
            continue;
        };
        let Some(_turn) = replica.clients.turns.try_take(&key) else { continue };
        let asked = Arc::new(PopQuery {
            group: key.group.clone(),
            topic,
            queue: Some(key.queue),
            filter: Arc::new(Filter::Tags(TagFilter::All)),
            exact_tags: None,
            member_filters: Vec::new(),
            messages_max: MOVED_MAX,
            ordered: false,
            attempt: 0,
            // Allow no further delivery attempts, so that every expired pop is selected for the
            // move to the retry topic.
            tries_max: 0,
            only_again: true,
            retried_topic: None,
            account: None,
        });
        match look(replica, &asked, key.queue, MOVED_MAX).await {
            // Ignore a failure to move the messages to the retry topic: a later attempt moves them.
            Ok(found) => drop(move_all(replica, &key, found.dead, Destination::Retry).await),
            Err(refusal) => {
                tracing::warn!(group = %key.group, topic = %key.topic.name, %refusal, "cannot read unacknowledged popped messages to move them to the retry topic");
            }
        }
    }
}
