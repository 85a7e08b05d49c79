//! Stores where a consumer group starts in a topic, if its consumers ask for the topic's end.
//!
//! The start is stored for all queues at once: when the group subscribes, or at its first pop at
//! the latest. A start that waited for each queue's first pop would skip the messages that arrive
//! before that pop. A queue that is added later starts at its first message.

use std::sync::Arc;

use ledgermq_dledger::Outcome;
use ledgermq_protocol::heartbeat::{ConsumeFromWhere, ConsumerData, MessageModel};
use ledgermq_state::command::{Command, POPPED_QUEUES_MAX, PopMessages, PoppedQueue};
use ledgermq_state::stamp::Answer;
use ledgermq_state::tables::{GroupTopic, Topic};

use crate::reading::checks::is_young;
use crate::replica::log::outcome;
use crate::replica::{Replica, commits};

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
pub(super) async fn start(replica: &Arc<Replica>, group: &str, topic: &Topic) -> Result<(), Outcome<Answer>> {
    // Read the ends before any wait, or the group would skip the messages that arrive meanwhile.
    let end_of = |queue| if is_young(topic, queue) { 0 } else { topic.next_offset(queue) };
    let ends: Vec<u64> = (0..topic.settings().read_queues).map(end_of).collect();
    settle(replica, group).await;
    let stored: Vec<u32> = replica.tables().with_offsets(|offsets| offsets.queues(group, topic.key()).collect());
    let start_in = |(queue, end)| {
        let offset = if stored.is_empty() { end } else { topic.min_offset(queue) };
        PoppedQueue { queue, from: offset, to: offset, ..PoppedQueue::default() }
    };
    let queues: Vec<_> =
        (0..).zip(ends).filter(|(queue, _)| stored.binary_search(queue).is_err()).map(start_in).collect();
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
pub(super) fn start_subscribed(replica: &Arc<Replica>, consumer: &ConsumerData) {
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
pub(super) async fn settle(replica: &Arc<Replica>, group: &str) {
    // Ignore a failure: a lost offset commit only causes messages to be redelivered.
    let _ = commits::settle(replica, group).await;
    if replica.tables().group(group).is_none() {
        replica.wait_for_group(group).await;
    }
}
