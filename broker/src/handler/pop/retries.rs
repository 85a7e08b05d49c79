//! Lets gRPC consumers pop the messages in `%RETRY%group`: replayed dead letters, resent messages,
//! and the retries of Remoting consumers that have left.
//!
//! ```text
//! %RETRY%group --> intake: a pop for nobody, visible again at once --> index by first topic
//! a receive for the topic T --> the indexed messages of T, before the messages of T itself
//! ```
//! All topics of a consumer group share the retry queue and its offset. The intake moves that
//! offset past every message, so a topic that nobody receives does not hold up the other topics.
//! The messages then wait as unacknowledged pops, which survive a change of leader.

use std::sync::Arc;

use ledgermq_broker_clients::group::Lookup;
use ledgermq_broker_clients::retry_index::Covered;
use ledgermq_dledger::Outcome;
use ledgermq_protocol::message::properties::{self, name};
use ledgermq_protocol::message::record::RecordRef;
use ledgermq_protocol::names;
use ledgermq_state::command::{Command, PopMessages, PoppedQueue};
use ledgermq_state::stamp::{Answer, Refusal};
use ledgermq_state::tables::{GroupQueue, Topic};

use super::look::PopQuery;
use crate::reading::lane::Lane;
use crate::reading::queue::record_at_offset;
use crate::replica::Replica;

/// Maximum number of messages that one update of an index reads.
const READS_MAX: usize = 1_024;

/// Whether a queue belongs to the retry topic of the consumer group that pops from it.
pub(crate) fn is_own_retry_queue(key: &GroupQueue) -> bool {
    names::retry_topic_group(&key.topic.name) == Some(&key.group)
}

/// Returns the query for the retry messages of the topic that `asked` names. Returns `None` unless
/// a message can be delivered, or [`prepare`] has work to do.
///
/// The query applies no filter, like the retry subscription of a Remoting consumer.
pub(crate) fn pending(replica: &Replica, asked: &PopQuery) -> Option<PopQuery> {
    let topic = replica.tables().topic(&names::retry_topic(&asked.group))?;
    let has_messages = |queue| topic.min_offset(queue) < topic.next_offset(queue);
    if !(0..topic.queue_count()).any(has_messages) || !topic.settings().readable() || topic.key() == asked.topic.key() {
        return None;
    }
    let retried_topic = Some(Arc::clone(asked.topic.name()));
    let query = PopQuery { topic, retried_topic, queue: None, only_again: true, ..asked.clone() };
    let has_work = |queue| query.has_message(replica, queue) || is_unprepared(replica, &query, queue);
    query.queues(0).any(has_work).then_some(query)
}

/// Takes the new messages of the retry queues in, and updates their indexes. A queue that another
/// pop has locked is skipped.
///
/// # Errors
/// Fails if the intake is not committed, or a message cannot be read.
pub(crate) async fn prepare(replica: &Arc<Replica>, query: &PopQuery) -> Result<(), Outcome<Answer>> {
    for queue in query.queues(0).filter(|queue| is_unprepared(replica, query, *queue)) {
        let key = query.key(queue);
        let Some(_turn) = replica.clients.turns.try_take(&key) else { continue };
        if let Some(unread) = unread(replica, query, queue) {
            take_in(replica, query, unread).await?;
        }
        let indexed = index(replica, &query.topic, &key).await;
        // The index may now list messages for the waiting pops of other topics.
        replica.clients.alarms.ring_by(&key, replica.log.clock_ms());
        indexed.map_err(|refusal| Outcome::Answered(Answer::Refused(refusal)))?;
    }
    Ok(())
}

fn is_unprepared(replica: &Replica, query: &PopQuery, queue: u32) -> bool {
    unread(replica, query, queue).is_some() || !is_indexed(replica, &query.key(queue))
}

/// Whether the index of a retry queue lists all popped messages of the queue.
pub(crate) fn is_indexed(replica: &Replica, key: &GroupQueue) -> bool {
    unindexed(replica, key, 1).is_none()
}

/// Returns the indexed part of a retry queue, and the first `max` offsets that the index lacks.
/// Returns `None` if the index lacks nothing.
fn unindexed(replica: &Replica, key: &GroupQueue, max: usize) -> Option<(Covered, Vec<u64>)> {
    let (indexes, term) = (&replica.clients.retries, replica.role().term);
    let missing = replica.tables().with_pops(|pops| Some(indexes.missing(key, pops.queue(key)?, term, max)));
    missing.filter(|(_, offsets)| !offsets.is_empty())
}

/// Returns the next messages to take in. While a Remoting member pulls the retry topic, they are
/// left to that member, or the consumer group would get them twice.
fn unread(replica: &Replica, query: &PopQuery, queue: u32) -> Option<PoppedQueue> {
    let (unread, consumers) = (query.unread(replica, queue)?, &replica.clients.consumers);
    let is_pulled = matches!(consumers.subscription(&query.group, query.topic.name()), Lookup::Found(_))
        && consumers.has_remoting_member(&query.group);
    (!is_pulled).then_some(unread)
}

async fn take_in(replica: &Replica, query: &PopQuery, unread: PoppedQueue) -> Result<(), Outcome<Answer>> {
    let intake = PopMessages {
        group: query.group.to_string(),
        topic: query.topic.name().to_string(),
        incarnation: query.topic.incarnation(),
        queues: vec![unread],
        ..PopMessages::default()
    };
    match replica.log.call(Command::PopMessages(intake)).await {
        Outcome::Answered(Answer::Done { index }) => replica.applied.reach(index).await,
        failure => return Err(failure),
    }
    Ok(())
}

/// Reads the first topics of at most [`READS_MAX`] popped messages that the index of a retry queue
/// lacks, and adds these messages to the index.
async fn index(replica: &Arc<Replica>, topic: &Arc<Topic>, key: &GroupQueue) -> Result<(), Refusal> {
    let Some((covered, missing)) = unindexed(replica, key, READS_MAX) else { return Ok(()) };
    let lane = Lane::of_offset(topic, key.queue, missing[0]);
    let (reader, topic, queue) = (Arc::clone(replica), Arc::clone(topic), key.queue);
    let reading = move || {
        let named = |offset| first_topic(&reader, &topic, queue, offset).map(|name| (offset, name));
        missing.into_iter().map(named).collect::<Result<Vec<_>, Refusal>>()
    };
    let added = lane.read("a read of retry messages", reading).await??;
    replica.tables().with_pops(|pops| {
        if let Some(held) = pops.queue(key) {
            replica.clients.retries.extend(key, held, covered, added);
        }
    });
    Ok(())
}

/// Returns the topic to which a retry message was first sent. A message that names no valid topic
/// belongs to the retry topic itself.
fn first_topic(replica: &Replica, topic: &Topic, queue: u32, offset: u64) -> Result<Arc<str>, Refusal> {
    let bytes = record_at_offset(replica, topic, queue, offset)?;
    let record = bytes.as_deref().and_then(|bytes| RecordRef::decode(bytes).ok());
    let first = record.and_then(|record| properties::get(record.properties(), name::RETRY_TOPIC));
    Ok(first.filter(|first| names::check_topic(first).is_ok()).map_or_else(|| Arc::clone(topic.name()), Arc::from))
}
