//! Chooses which parked pops to wake when messages become available.
//!
//! One message wakes the oldest pop of each consumer group. If that pop does not take the message,
//! it wakes the next one.

use std::collections::BTreeSet;
use std::sync::Arc;

use ledgermq_protocol::remoting::headers::pop::ANY_QUEUE;
use ledgermq_state::apply::QueueAdvance;
use ledgermq_state::tables::{GroupQueue, TopicKey};

use super::long_poll::{ParkedRequests, QueueKey};
use super::parked::ParkedPop;

/// Returns the two keys under which pops wait for a queue: the queue's own, and the one for any
/// queue of the topic.
fn keys_of(topic: &TopicKey, queue: u32) -> [QueueKey; 2] {
    [queue as i32, ANY_QUEUE].map(|queue_id| QueueKey { incarnation: topic.incarnation, queue_id })
}

impl ParkedRequests<ParkedPop> {
    /// Wakes pops of all groups for newly appended messages.
    pub(crate) fn wake_for_new(&self, advance: &QueueAdvance) {
        let (topic, queue) = (advance.topic.key(), advance.queue);
        let wanted = |parked: &ParkedPop| parked.wants(advance.units());
        self.wake_notifications(topic, queue, wanted);
        let groups: BTreeSet<_> = keys_of(topic, queue).into_iter().flat_map(|key| self.rival_groups(key)).collect();
        for group in groups {
            self.wake_takers(&GroupQueue { group, topic: topic.clone(), queue }, advance.messages(), wanted);
        }
    }

    /// Wakes pops of one group, because `messages` messages of a queue have become available.
    pub fn wake_group(&self, key: &GroupQueue, messages: usize) {
        self.wake_notifications(&key.topic, key.queue, |parked| *parked.group() == *key.group);
        self.wake_takers(key, messages, |_| true);
    }

    /// Wakes the next waiting pop of the consumer group. Called when a pop that was woken for a
    /// queue has taken nothing from that queue.
    pub(crate) fn pass_on(&self, woken_for: Option<GroupQueue>) {
        if let Some(key) = woken_for {
            self.wake_takers(&key, 1, |_| true);
        }
    }

    /// Wakes one pop of a gRPC consumer, which then takes in the new messages of its consumer
    /// group's retry topic.
    pub(crate) fn wake_retry_reader(&self, group: &Arc<str>) {
        self.wake_one_rival(group, |parked| parked.options.reads_retries);
    }

    fn wake_notifications(&self, topic: &TopicKey, queue: u32, wanted: impl Fn(&ParkedPop) -> bool) {
        for key in keys_of(topic, queue) {
            self.wake(key, &wanted);
        }
    }

    fn wake_takers(&self, key: &GroupQueue, mut messages: usize, wanted: impl Fn(&ParkedPop) -> bool) {
        for queue in keys_of(&key.topic, key.queue) {
            let mark = |parked: &mut ParkedPop| parked.woken_for = Some(key.clone());
            messages -= self.wake_rivals(queue, &key.group, messages, &wanted, mark);
        }
    }
}
