//! The gate for deletions: says from the accounts what a topic would lose. Each preview, refusal
//! and wait of a deleting command rests on [`before`]. All calls may block.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ledgermq_protocol::loss::Loss;
use ledgermq_protocol::message::properties::{self, name};
use ledgermq_protocol::message::record::RecordRef;
use ledgermq_protocol::names;
use ledgermq_protocol::retention::topic_retention_ms;
use ledgermq_state::tables::{GroupQueue, QueuePops, Topic};

use super::connected::ConnectedReaders;
use crate::reading::queue::record_at_offset;
use crate::replica::Replica;

/// Maximum number of retries that one request reads to learn their topic. The others count as
/// retries of any topic of their group.
const RETRIES_READ_MAX: usize = 1_024;

/// The readers that this Raft group's accounts do not know.
#[derive(Debug, Default)]
pub struct OtherReaders {
    /// The readers that keep their own offsets.
    pub connected: ConnectedReaders,
    /// The consumer groups with offsets in the topic's other Raft groups.
    pub elsewhere: Vec<String>,
}

/// Returns what would be lost with a topic's messages before `ends`, which has an offset for each
/// queue id.
pub fn before(replica: &Replica, topic: &Topic, ends: &[u64], others: &OtherReaders) -> Loss {
    let (tables, mut loss) = (replica.tables(), Loss::new(topic.name()));
    loss.messages = messages_before(topic, ends);
    if loss.messages == 0 {
        return loss;
    }
    if has_history(replica, topic) {
        loss.history = loss.messages;
    }
    let mut groups = BTreeSet::from_iter(tables.readers(topic.key()));
    groups.extend(others.elsewhere.iter().filter(|group| !names::is_system_group(group)).map(|it| it.as_str().into()));
    let unread = groups.iter().map(|group| (group.to_string(), tables.unconsumed_before(group, topic, ends)));
    loss.unread = unread.filter(|(_, count)| *count > 0).collect();
    loss.unpulled = others.connected.unpulled(topic, ends, |group| groups.contains(group));
    if groups.is_empty() && !others.connected.has_broadcaster(topic) {
        // The replayed dead letters of a deleted group are no loss.
        let of_owner = |owner: &str| tables.unconsumed_before(&owner.into(), topic, ends);
        loss.without_reader = names::topic_group(topic.name()).map_or(loss.messages, of_owner);
    }
    loss
}

/// Like [`before`], for all retained messages.
pub fn of_all(replica: &Replica, topic: &Topic, others: &OtherReaders) -> Loss {
    let ends = Vec::from_iter((0..topic.queue_count()).map(|queue| topic.next_offset(queue)));
    before(replica, topic, &ends, others)
}

/// Returns the number of a topic's retained messages before `ends`.
pub(crate) fn messages_before(topic: &Topic, ends: &[u64]) -> u64 {
    (0..).zip(ends).map(|(queue, end)| end.saturating_sub(topic.min_offset(queue))).sum()
}

/// Whether the topic has a history, or gets one before the log deletes its first message.
pub fn has_history(replica: &Replica, topic: &Topic) -> bool {
    let of_log = replica.config().rules().retention;
    let outlasts_log = topic_retention_ms(&topic.settings().attributes).is_some_and(|ms| of_log.deletes_before(ms));
    replica.tables().history(topic.key()).is_some() || (outlasts_log && replica.store.is_some())
}

/// Returns the consumer groups that wait for retries of a topic's messages, each with their number.
pub(crate) fn retries(replica: &Replica, topic: &Topic) -> BTreeMap<String, u64> {
    let (mut retries, mut reads_left) = (BTreeMap::new(), RETRIES_READ_MAX);
    if names::is_group_topic(topic.name()) {
        return retries;
    }
    for group in replica.tables().readers(topic.key()) {
        // The delayed retries come first, or one that becomes due meanwhile is missed.
        let delayed = replica.tables().statement(&group, topic, 0).account.delayed_retries;
        let count = delayed + due_retries(replica, &group, topic, &mut reads_left);
        retries.extend((count > 0).then(|| (group.to_string(), count)));
    }
    retries
}

/// Counts the unconsumed messages in a group's retry topic, except those of other topics.
fn due_retries(replica: &Replica, group: &Arc<str>, topic: &Topic, reads_left: &mut usize) -> u64 {
    let tables = replica.tables();
    let Some(retry_topic) = tables.topic(&names::retry_topic(group)) else { return 0 };
    let is_of_other_topic = |queue, offset| {
        let Ok(Some(record)) = record_at_offset(replica, &retry_topic, queue, offset) else { return false };
        let origin = RecordRef::decode(&record).ok().and_then(|it| properties::get(it.properties(), name::RETRY_TOPIC));
        origin.is_some_and(|origin| origin != &**topic.name())
    };
    let mut count = 0;
    for backlog in tables.statement(group, &retry_topic, 0).backlog {
        let key = GroupQueue { group: Arc::clone(group), topic: retry_topic.key().clone(), queue: backlog.queue };
        let waiting = backlog.first_waiting.unwrap_or(backlog.end)..backlog.end;
        let popped: Vec<u64> = tables.with_pops(|pops| {
            let offsets = pops.queue(&key).into_iter().flat_map(QueuePops::iter).map(|(offset, _)| offset);
            offsets.take_while(|offset| *offset < waiting.start).take(*reads_left).collect()
        });
        let read = Vec::from_iter(popped.into_iter().chain(waiting).take(*reads_left));
        *reads_left -= read.len();
        let of_others = read.into_iter().filter(|offset| is_of_other_topic(backlog.queue, *offset)).count();
        count += backlog.messages.saturating_sub(of_others as u64);
    }
    count
}
