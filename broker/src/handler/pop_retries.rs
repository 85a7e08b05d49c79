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

use std::collections::HashMap;
use std::sync::Arc;

use ledgermq_dledger::Outcome;
use ledgermq_protocol::message::properties::{self, name};
use ledgermq_protocol::message::record::RecordRef;
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::headers::pop::{ANY_QUEUE, MESSAGES_MAX};
use ledgermq_state::command::{Command, PopMessages, PoppedQueue};
use ledgermq_state::stamp::{Answer, Refusal};
use ledgermq_state::tables::{GroupQueue, QueuePops, Topic};

use super::pop_look::PopQuery;
use crate::consumer::group::Lookup;
use crate::consumer::long_poll::QueueKey;
use crate::consumer::parked::ParkedPop;
use crate::consumer::retry_index::RetryIndex;
use crate::reading::lane::Lane;
use crate::reading::queue::record_at_offset;
use crate::replica::Replica;

/// Maximum number of messages that one update of an index reads.
const READS_MAX: usize = 1_024;

/// Whether a queue belongs to the retry topic of the consumer group that pops from it.
pub(super) fn is_own_retry_queue(key: &GroupQueue) -> bool {
    names::retry_topic_group(&key.topic.name) == Some(&key.group)
}

/// Returns the query for the retry messages of the topic that `asked` names. Returns `None` unless
/// a message can be delivered, or [`prepare`] has work to do.
///
/// The query applies no filter, like the retry subscription of a Remoting consumer.
pub(super) fn pending(replica: &Replica, asked: &PopQuery) -> Option<PopQuery> {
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
pub(super) async fn prepare(replica: &Arc<Replica>, query: &PopQuery) -> Result<(), Outcome<Answer>> {
    for queue in query.queues(0).filter(|queue| is_unprepared(replica, query, *queue)) {
        let key = query.key(queue);
        let Some(_turn) = replica.clients.turns.try_take(&key) else { continue };
        let (term, former) = (replica.role().term, replica.clients.retries.get(&key));
        let updating = async {
            if let Some(unread) = unread(replica, query, queue) {
                take_in(replica, query, unread).await?;
            }
            let indexed = index(replica, &query.topic, &key, former.as_deref()).await;
            indexed.map_err(|refusal| Outcome::Answered(Answer::Refused(refusal)))
        };
        // The former index must not outlive a failure: it could pass for a complete one.
        let by_topic = updating.await.inspect_err(|_| replica.clients.retries.remove(&key))?;
        replica.clients.retries.put(&key, RetryIndex { term, by_topic });
    }
    Ok(())
}

/// Wakes the gRPC consumers that can get a message from a retry queue. Does nothing for any other
/// queue.
pub fn wake(replica: &Replica, key: &GroupQueue) {
    if !is_own_retry_queue(key) {
        return;
    }
    let (pops, now_ms) = (&replica.clients.pops, replica.log.clock_ms());
    if !is_indexed(replica, key) {
        pops.wake_retry_reader(&key.group);
    }
    let Some(index) = replica.clients.retries.get(key) else { return };
    for (name, offsets) in &index.by_topic {
        let Some(topic) = replica.tables().topic(name) else { continue };
        let count = replica.tables().with_pops(|all| {
            let is_visible = |offset: &&u64| all.get(key, **offset).is_some_and(|held| held.visible_ms <= now_ms);
            offsets.iter().filter(is_visible).take(MESSAGES_MAX as usize).count()
        });
        let queue = QueueKey { incarnation: topic.incarnation(), queue_id: ANY_QUEUE };
        pops.wake_rivals(queue, &key.group, count, |parked: &ParkedPop| parked.options.reads_retries, |_| {});
    }
}

/// Drops the indexes of the retry queues that have no popped messages any more. Called
/// periodically.
pub fn drop_unused_indexes(replica: &Replica) {
    for key in replica.clients.retries.queues() {
        if !replica.serves() || held_count(replica, &key) == 0 {
            replica.clients.retries.remove(&key);
        }
    }
}

fn is_unprepared(replica: &Replica, query: &PopQuery, queue: u32) -> bool {
    unread(replica, query, queue).is_some() || !is_indexed(replica, &query.key(queue))
}

/// Whether the index of a retry queue lists exactly the queue's popped messages. Within a term,
/// only [`prepare`] adds such messages, so comparing the numbers is enough.
fn is_indexed(replica: &Replica, key: &GroupQueue) -> bool {
    let index = replica.clients.retries.get(key).filter(|index| index.term == replica.role().term);
    index.map_or(0, |index| index.len()) == held_count(replica, key)
}

fn held_count(replica: &Replica, key: &GroupQueue) -> usize {
    replica.tables().with_pops(|pops| pops.queue(key).map_or(0, QueuePops::len))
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

/// Sorts the popped messages of a retry queue by their first topic. Only the messages that `former`
/// lacks are read, and at most [`READS_MAX`] of them.
async fn index(
    replica: &Arc<Replica>,
    topic: &Arc<Topic>,
    key: &GroupQueue,
    former: Option<&RetryIndex>,
) -> Result<HashMap<Arc<str>, Vec<u64>>, Refusal> {
    let mut known: HashMap<u64, Arc<str>> = HashMap::new();
    for (name, offsets) in former.iter().flat_map(|former| &former.by_topic) {
        known.extend(offsets.iter().map(|offset| (*offset, Arc::clone(name))));
    }
    let held: Vec<u64> = replica
        .tables()
        .with_pops(|pops| pops.queue(key).into_iter().flat_map(QueuePops::iter).map(|(offset, _)| offset).collect());
    let unknown: Vec<u64> = held.iter().copied().filter(|offset| !known.contains_key(offset)).take(READS_MAX).collect();
    if !unknown.is_empty() {
        let (replica, topic, queue) = (Arc::clone(replica), Arc::clone(topic), key.queue);
        let reading = move || {
            let named = |offset| first_topic(&replica, &topic, queue, offset).map(|name| (offset, name));
            unknown.into_iter().map(named).collect::<Result<Vec<_>, Refusal>>()
        };
        known.extend(Lane::LookUp.read("a read of retry messages", reading).await??);
    }
    let mut by_topic: HashMap<Arc<str>, Vec<u64>> = HashMap::new();
    for offset in held {
        if let Some(name) = known.remove(&offset) {
            by_topic.entry(name).or_default().push(offset);
        }
    }
    Ok(by_topic)
}

/// Returns the topic to which a retry message was first sent. A message that names no valid topic
/// belongs to the retry topic itself.
fn first_topic(replica: &Replica, topic: &Topic, queue: u32, offset: u64) -> Result<Arc<str>, Refusal> {
    let bytes = record_at_offset(replica, topic, queue, offset)?;
    let record = bytes.as_deref().and_then(|bytes| RecordRef::decode(bytes).ok());
    let first = record.and_then(|record| properties::get(record.properties(), name::RETRY_TOPIC));
    Ok(first.filter(|first| names::check_topic(first).is_ok()).map_or_else(|| Arc::clone(topic.name()), Arc::from))
}
