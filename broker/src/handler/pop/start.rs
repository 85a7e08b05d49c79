//! Stores where a consumer group starts in a topic, if its consumers ask for the topic's end.
//!
//! The start is stored for all queues at once: when the group subscribes, or at its first pop at
//! the latest. A start that waited for each queue's first pop would skip the messages that arrive
//! before that pop. A queue that is added later starts at its first message.
//!
//! The time of the start is stored too. A Raft group that was down at that time, or gets the topic
//! later, asks the topic's other Raft groups for the time. So all have one start.
//!
//! A consumer that asks for a time searches for its offsets itself. Its group's start only tells a
//! new group from one that already consumes the topic.

use std::sync::Arc;

use ledgermq_dledger::Outcome;
use ledgermq_protocol::heartbeat::{ConsumeFromWhere, ConsumeType, ConsumerData, MessageModel};
use ledgermq_protocol::names;
use ledgermq_state::command::{Command, POPPED_QUEUES_MAX, PopMessages, PoppedQueue, START_LEVEL, SetStart};
use ledgermq_state::stamp::{Answer, Refusal};
use ledgermq_state::tables::{GroupTopic, Topic};

use crate::handler::answer::carry_out;
use crate::reading::checks::{is_young, topic_named};
use crate::reading::from_disk;
use crate::reading::time::{Precision, first_offset_since};
use crate::replica::log::outcome;
use crate::replica::starts::StartsQuestion;
use crate::replica::{Replica, commits};

/// Time after its start for which a consumer group counts as new in a topic. Its members share out
/// the queues within 20 s.
const NEW_GROUP_MS: u64 = 60_000;

/// Whether a consumer group has an offset in each read queue of a topic.
pub fn is_started(replica: &Replica, group: &str, topic: &Topic) -> bool {
    let count = topic.settings().read_queues;
    let stored = replica
        .tables()
        .with_offsets(|offsets| offsets.queues(group, topic.key()).take_while(|queue| *queue < count).count());
    stored == count as usize
}

/// Gives a consumer group an offset in each read queue in which it has none.
///
/// # Errors
/// Fails if the offsets are not committed.
pub(crate) async fn start(replica: &Arc<Replica>, group: &str, topic: &Topic) -> Result<(), Outcome<Answer>> {
    let arrival = Arrival::now(replica, topic);
    let start_ms = find_start(replica, group, topic, &arrival).await;
    store_offsets(replica, group, topic, &arrival, start_ms).await
}

/// Like [`start`], for a consumer group that has started at `start_ms`.
pub(crate) async fn start_at(
    replica: &Arc<Replica>,
    group: &str,
    topic: &Topic,
    start_ms: u64,
) -> Result<(), Outcome<Answer>> {
    let arrival = Arrival::now(replica, topic);
    settle(replica, group).await;
    store_start(replica, group, topic, start_ms).await;
    store_offsets(replica, group, topic, &arrival, start_ms).await
}

/// Returns where a pulling consumer starts in a queue in which its group has no offset. Returns
/// `None` if that is for the client to decide.
///
/// A young queue is read from its first message. Otherwise CONSUME_FROM_LAST_OFFSET would skip the
/// first messages of a new topic.
pub(crate) async fn of_pulling(replica: &Arc<Replica>, group: &str, topic: &Topic, queue: u32) -> Option<u64> {
    let consumers = &replica.clients.consumers;
    let first_if_young = is_young(topic, queue).then_some(0);
    // Clients read a retry topic from its first message.
    let is_subscribed = !consumers.has_unsubscribed(group, topic.name()) && !names::is_retry_topic(topic.name());
    let Some(consumption) = consumers.consumption(group) else { return first_if_young };
    if consumption.broadcasting || !is_subscribed || replica.tables().level() < START_LEVEL {
        return first_if_young;
    }
    match consumption.from_where {
        // The heartbeat of Java's pull consumers names the last offset, whatever their settings.
        ConsumeFromWhere::LastOffset if consumption.consume_type == ConsumeType::Passively => {
            let arrival = Arrival::now(replica, topic);
            let start_ms = find_start(replica, group, topic, &arrival).await;
            let offsets = arrival.offsets(replica, topic, vec![queue], start_ms).await;
            offsets.ok().and_then(|mut offsets| offsets.pop()).or(first_if_young)
        }
        ConsumeFromWhere::Timestamp if may_search_by_time(replica, group, topic, queue).await => None,
        _ => first_if_young,
    }
}

/// Whether a consumer with CONSUME_FROM_TIMESTAMP may skip the messages before its time.
///
/// A client's time often moves with each restart: Java's default is half an hour before its start.
/// So only a new consumer group may skip, and only in a queue with messages from before the group's
/// start. Any other group would lose messages in an added queue, or in a Raft group that was down.
async fn may_search_by_time(replica: &Arc<Replica>, group: &str, topic: &Topic, queue: u32) -> bool {
    let now_ms = replica.log.time_ms();
    let Some(start_ms) = find_certain_start(replica, group, topic, now_ms).await else { return false };
    if now_ms.saturating_sub(start_ms) > NEW_GROUP_MS {
        return false;
    }
    let (Ok(topic), replica) = (topic_named(replica, topic.name()), Arc::clone(replica)) else { return false };
    let search = move || first_offset_since(&replica, (&topic, queue), start_ms, Precision::ExactOrEarlier);
    matches!(from_disk("the start of a consumer group", search).await, Ok(Ok(1..)))
}

/// Like [`find_start`], but returns `None` if a silent Raft group may be the only one that knows
/// the consumer group.
async fn find_certain_start(replica: &Arc<Replica>, group: &str, topic: &Topic, now_ms: u64) -> Option<u64> {
    settle(replica, group).await;
    if let Some(start_ms) = replica.tables().start_ms(group, topic.key()) {
        return Some(start_ms);
    }
    let question = StartsQuestion { topic: topic.name().to_string(), group: Some(group.to_owned()) };
    let elsewhere = replica.starts_elsewhere(question).await;
    if elsewhere.is_partial && elsewhere.starts_ms.is_empty() {
        return None;
    }
    let start_ms = elsewhere.starts_ms.into_values().fold(now_ms, u64::min);
    store_start(replica, group, topic, start_ms).await;
    Some(start_ms)
}

/// A topic's queues when a request has arrived. They are read before any wait, or a consumer group
/// would skip the messages that are stored meanwhile.
struct Arrival {
    at_ms: u64,
    /// For each read queue, the offset of a consumer group that starts at this moment.
    ends: Vec<u64>,
}

impl Arrival {
    fn now(replica: &Replica, topic: &Topic) -> Self {
        let end_of = |queue| if is_young(topic, queue) { 0 } else { topic.next_offset(queue) };
        Self { at_ms: replica.log.time_ms(), ends: (0..topic.settings().read_queues).map(end_of).collect() }
    }

    /// Returns the offsets in `queues` of a consumer group that has started at `start_ms`.
    async fn offsets(
        &self,
        replica: &Arc<Replica>,
        topic: &Topic,
        queues: Vec<u32>,
        start_ms: u64,
    ) -> Result<Vec<u64>, Refusal> {
        let end_of = |queue: &u32| (*queue, self.ends.get(*queue as usize).copied().unwrap_or(0));
        let ends: Vec<(u32, u64)> = queues.iter().map(end_of).collect();
        if start_ms >= self.at_ms || ends.iter().all(|(_, end)| *end == 0) {
            return Ok(ends.into_iter().map(|(_, end)| end).collect());
        }
        let (topic, replica) = (topic_named(replica, topic.name())?, Arc::clone(replica));
        let search = move |(queue, end): (u32, u64)| {
            // After an error, a push consumer would start at the queue's end.
            Ok(first_offset_since(&replica, (&topic, queue), start_ms, Precision::ExactOrEarlier)?.min(end))
        };
        from_disk("the start of a consumer group", move || ends.into_iter().map(search).collect()).await?
    }
}

/// Returns when a consumer group has started in a topic. Stores the start if it is new here.
async fn find_start(replica: &Arc<Replica>, group: &str, topic: &Topic, arrival: &Arrival) -> u64 {
    settle(replica, group).await;
    let stored = || replica.tables().start_ms(group, topic.key());
    if let Some(start_ms) = stored() {
        return start_ms;
    }
    let mut start_ms = arrival.at_ms;
    // Queues that are read from their first message need no question to the other Raft groups.
    if replica.tables().level() >= START_LEVEL && arrival.ends.iter().any(|end| *end > 0) {
        let question = StartsQuestion { topic: topic.name().to_string(), group: Some(group.to_owned()) };
        start_ms = replica.starts_elsewhere(question).await.starts_ms.into_values().fold(start_ms, u64::min);
    }
    store_start(replica, group, topic, start_ms).await;
    start_ms
}

async fn store_start(replica: &Replica, group: &str, topic: &Topic, start_ms: u64) {
    let is_stored = replica.tables().start_ms(group, topic.key()).is_some_and(|stored_ms| stored_ms <= start_ms);
    if !is_stored && replica.tables().level() >= START_LEVEL {
        let (group, incarnation) = (group.to_owned(), topic.incarnation());
        let set = SetStart { group, topic: topic.name().to_string(), incarnation, start_ms };
        // Ignore a failure: offsets without a start count as a start at the first message.
        let _ = carry_out(replica, Command::SetStart(set)).await;
    }
}

async fn store_offsets(
    replica: &Arc<Replica>,
    group: &str,
    topic: &Topic,
    arrival: &Arrival,
    start_ms: u64,
) -> Result<(), Outcome<Answer>> {
    let stored: Vec<u32> = replica.tables().with_offsets(|offsets| offsets.queues(group, topic.key()).collect());
    let lacking: Vec<u32> = (0..topic.settings().read_queues).filter(|it| stored.binary_search(it).is_err()).collect();
    let offsets = arrival.offsets(replica, topic, lacking.clone(), start_ms).await;
    let offsets = offsets.map_err(|refusal| Outcome::Answered(Answer::Refused(refusal)))?;
    let start_in = |(queue, offset)| PoppedQueue { queue, from: offset, to: offset, ..PoppedQueue::default() };
    let queues: Vec<_> = lacking.into_iter().zip(offsets).map(start_in).collect();
    // A pop without messages stores an offset only where there is none, so the first start wins.
    let propose = |queues: &[PoppedQueue]| {
        replica.log.propose(Command::PopMessages(PopMessages {
            group: group.to_owned(),
            topic: topic.name().to_string(),
            incarnation: topic.incarnation(),
            queues: queues.to_vec(),
            ..PopMessages::default()
        }))
    };
    // Propose all parts before the first is applied. A concurrent start would otherwise take the
    // remaining queues for added ones.
    let proposed: Vec<_> = queues.chunks(POPPED_QUEUES_MAX).map(propose).collect();
    for waiting in proposed {
        match outcome(waiting).await {
            Outcome::Answered(Answer::Done { index }) => replica.applied.reach(index).await,
            failure => return Err(failure),
        }
    }
    Ok(())
}

/// Starts the topics of a heartbeat that the consumer's group pops. The client's first pop comes
/// only after its next rebalance.
pub(crate) fn start_subscribed(replica: &Arc<Replica>, consumer: &ConsumerData) {
    let starts_last = consumer.consume_from_where == ConsumeFromWhere::LastOffset
        && consumer.message_model != MessageModel::Broadcasting;
    if !starts_last || replica.tables().mode_count() == 0 || !replica.serves() {
        return;
    }
    let group: Arc<str> = consumer.group_name.as_str().into();
    for topic in consumer.subscription_data_set.iter().filter_map(|data| replica.tables().topic(&data.topic)) {
        let mode = replica.tables().mode(&GroupTopic { group: Arc::clone(&group), topic: topic.key().clone() });
        if mode.is_some_and(|mode| mode.pops) && !is_started(replica, &group, &topic) {
            let (replica, group) = (Arc::clone(replica), Arc::clone(&group));
            // Ignore a failure: the next heartbeat or the first pop tries again.
            tokio::spawn(async move { start(&replica, &group, &topic).await.is_ok() });
        }
    }
}

/// Waits until a consumer group's one-way offset commits from earlier pulls are applied, and until
/// a new group has been created.
pub(crate) async fn settle(replica: &Arc<Replica>, group: &str) {
    // Ignore a failure: a lost offset commit only causes messages to be redelivered.
    let _ = commits::settle(replica, group).await;
    if replica.tables().group(group).is_none() {
        replica.wait_for_group(group).await;
    }
}
