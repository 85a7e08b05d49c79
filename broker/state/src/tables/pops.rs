//! Popped messages that are not yet acknowledged, indexed in memory by queue offset and by the end
//! of their invisible time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{GroupQueue, TopicKey};

/// The state of a popped, unacknowledged message. Its invisible time may already have ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HandedOutMessage {
    /// Raft index of the entry that last handed the message out or changed its invisible time. A
    /// pop uses it to find the messages that it got.
    pub by: u64,
    /// Timestamp of the entry that last handed the message out or changed its invisible time, ms
    /// since 1970. It rises with each delivery, so it tells to which delivery a receipt handle
    /// belongs.
    pub popped_ms: u64,
    /// Time from which the popped message can be delivered again, ms since 1970. It is compared
    /// with the timestamps of log entries.
    pub visible_ms: u64,
    /// Number of times that the message was handed out.
    pub times: u32,
    /// Attempt id of the ordered pop that holds the message; 0 for none.
    pub attempt: u64,
}

/// A popped message's queue offset and new state; `None` means that the message is no longer
/// tracked.
pub type PopChange = (u64, Option<HandedOutMessage>);

/// The popped, unacknowledged messages of all consumer groups, sorted so that iteration is the same
/// on all replicas.
#[derive(Debug, Default)]
pub struct Pops {
    queues: BTreeMap<GroupQueue, QueuePops>,
    len: usize,
}

/// The popped, unacknowledged messages of one consumer group in one queue.
#[derive(Debug, Default)]
pub struct QueuePops {
    by_offset: BTreeMap<u64, HandedOutMessage>,
    /// Index of the queue's popped messages, by the time at which they become visible again and
    /// then by offset.
    by_time: BTreeSet<(u64, u64)>,
    /// See [`Self::ascending_since`].
    ascending_since: u64,
    /// Lowest offset at which a new message continues the ascending order; `None` in a new queue.
    ascends_from: Option<u64>,
}

impl Pops {
    /// Returns a consumer group's unacknowledged messages in one queue.
    pub fn queue(&self, key: &GroupQueue) -> Option<&QueuePops> {
        self.queues.get(key)
    }

    /// Returns the unacknowledged message at a queue offset.
    pub fn get(&self, key: &GroupQueue, offset: u64) -> Option<&HandedOutMessage> {
        self.queues.get(key)?.by_offset.get(&offset)
    }

    /// Adds, replaces or removes popped messages of one queue.
    pub fn change(&mut self, key: &GroupQueue, changes: &[PopChange]) {
        if !self.queues.contains_key(key) {
            self.queues.insert(key.clone(), QueuePops::default());
        }
        let queue = self.queues.get_mut(key).expect("it was put in above");
        self.len -= queue.by_offset.len();
        for (offset, now) in changes {
            let before = match now {
                Some(now) => queue.by_offset.insert(*offset, *now),
                None => queue.by_offset.remove(offset),
            };
            if let Some(before) = before {
                queue.by_time.remove(&(before.visible_ms, *offset));
            }
            if let Some(now) = now {
                queue.by_time.insert((now.visible_ms, *offset));
                if before.is_none() {
                    queue.note_added(*offset, now.by);
                }
            }
        }
        self.len += queue.by_offset.len();
        if queue.by_offset.is_empty() {
            self.queues.remove(key);
        }
    }

    /// Returns the queues that have popped, unacknowledged messages, in topics that satisfy
    /// `is_wanted`.
    pub(crate) fn of_topics(&self, is_wanted: impl Fn(&TopicKey) -> bool) -> Vec<GroupQueue> {
        self.queues.keys().filter(|key| is_wanted(&key.topic)).cloned().collect()
    }

    /// Returns the queues in which a consumer group has popped, unacknowledged messages.
    pub fn of_group(&self, group: &Arc<str>) -> Vec<GroupQueue> {
        let topic = TopicKey { name: "".into(), incarnation: 0 };
        let first = GroupQueue { group: group.clone(), topic, queue: 0 };
        self.queues.range(first..).map(|(key, _)| key).take_while(|key| key.group == *group).cloned().collect()
    }

    /// Iterates over the queues of one topic in which a consumer group has unacknowledged messages.
    pub fn in_topic(&self, group: &Arc<str>, topic: &TopicKey) -> impl Iterator<Item = (&GroupQueue, &QueuePops)> {
        let key = |queue| GroupQueue { group: group.clone(), topic: topic.clone(), queue };
        self.queues.range(key(0)..=key(u32::MAX))
    }

    /// Iterates over the queues that have unacknowledged messages.
    pub fn iter(&self) -> impl Iterator<Item = (&GroupQueue, &QueuePops)> {
        self.queues.iter()
    }

    /// Returns the number of unacknowledged messages in all queues.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether every popped message is acknowledged.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }
}

impl QueuePops {
    /// Returns the unacknowledged message at a queue offset.
    pub fn get(&self, offset: u64) -> Option<&HandedOutMessage> {
        self.by_offset.get(&offset)
    }

    /// Returns the queue's popped, unacknowledged messages, sorted by offset.
    pub fn iter(&self) -> impl Iterator<Item = (u64, &HandedOutMessage)> {
        self.by_offset.iter().map(|(offset, handed)| (*offset, handed))
    }

    /// Returns the offsets of the unacknowledged messages from `first` on, in ascending order.
    pub fn offsets_from(&self, first: u64) -> impl Iterator<Item = u64> {
        self.by_offset.range(first..).map(|(offset, _)| *offset)
    }

    /// Returns the Raft index since which each added message has had a higher offset than all
    /// earlier ones. An index of the messages need only be extended while this value stays the
    /// same. The value is not replicated.
    pub fn ascending_since(&self) -> u64 {
        self.ascending_since
    }

    fn note_added(&mut self, offset: u64, index: u64) {
        if self.ascends_from.is_none_or(|lowest| offset < lowest) {
            self.ascending_since = index;
        }
        self.ascends_from = self.by_offset.last_key_value().map(|(last, _)| last + 1);
    }

    /// Returns the messages whose invisible time has ended at `at_ms`, earliest first.
    pub fn visible(&self, at_ms: u64) -> impl Iterator<Item = (u64, &HandedOutMessage)> {
        self.by_time.range(..=(at_ms, u64::MAX)).map(|(_, offset)| (*offset, &self.by_offset[offset]))
    }

    /// Returns the messages that are still invisible at `at_ms`.
    pub fn in_hand(&self, at_ms: u64) -> impl Iterator<Item = &HandedOutMessage> {
        self.by_time.range((at_ms.saturating_add(1), 0)..).map(|(_, offset)| &self.by_offset[offset])
    }

    /// Returns the attempt id of the message that becomes visible first after `at_ms`.
    pub fn next_attempt(&self, at_ms: u64) -> Option<u64> {
        self.in_hand(at_ms).next().map(|held| held.attempt)
    }

    /// Returns the first time after `at_ms` at which a message becomes visible, in ms since 1970.
    pub fn next_visible_ms(&self, at_ms: u64) -> Option<u64> {
        self.by_time.range((at_ms.saturating_add(1), 0)..).next().map(|(visible_ms, _)| *visible_ms)
    }

    /// Returns the number of unacknowledged messages.
    pub fn len(&self) -> usize {
        self.by_offset.len()
    }

    /// Whether every popped message is acknowledged.
    pub fn is_empty(&self) -> bool {
        self.by_offset.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(group: &str, topic: &str, queue: u32) -> GroupQueue {
        GroupQueue { group: group.into(), topic: TopicKey { name: topic.into(), incarnation: 7 }, queue }
    }

    fn until(visible_ms: u64) -> Option<HandedOutMessage> {
        Some(HandedOutMessage { by: 1, popped_ms: 1, visible_ms, times: 1, attempt: 0 })
    }

    /// A message that is popped again after a reset must not pass for one that an index has seen.
    #[test]
    fn a_message_out_of_order_begins_a_new_ascent() {
        let (mut pops, key) = (Pops::default(), key("g", "T", 0));
        let mut since = |offset, by: Option<u64>| {
            pops.change(&key, &[(offset, by.map(|by| HandedOutMessage { by, ..until(9).unwrap() }))]);
            pops.queue(&key).map(QueuePops::ascending_since)
        };
        assert_eq!([since(5, Some(1)), since(6, Some(2)), since(5, Some(3)), since(6, None)], [Some(1); 4]);
        assert_eq!([since(6, Some(4)), since(7, Some(5)), since(7, None), since(6, None)], [Some(4); 4]);
        assert_eq!([since(5, None), since(8, Some(6))], [None, Some(6)]);
    }

    /// The indexes of popped messages by offset and by time must agree, and a queue without such
    /// messages must leave no entry.
    #[test]
    fn both_orders_agree() {
        let mut pops = Pops::default();
        pops.change(&key("g", "T", 0), &[(5, until(30)), (6, until(10)), (7, until(20))]);
        pops.change(&key("g", "T", 0), &[(5, until(5)), (7, until(20)), (9, None)]);
        pops.change(&key("ga", "T", 1), &[(1, until(1))]);
        let queue = pops.queue(&key("g", "T", 0)).unwrap();
        let offsets = |at_ms| queue.visible(at_ms).map(|(offset, _)| offset).collect::<Vec<_>>();
        assert_eq!((offsets(4), offsets(10), offsets(20)), (vec![], vec![5, 6], vec![5, 6, 7]));
        assert_eq!((queue.in_hand(10).count(), queue.in_hand(20).count(), queue.by_time.len()), (1, 0, 3));
        assert_eq!(pops.of_group(&"g".into()), [key("g", "T", 0)]);
        assert_eq!((pops.of_topics(|topic| *topic == key("", "T", 0).topic).len(), pops.len()), (2, 4));
        pops.change(&key("g", "T", 0), &[(5, None), (6, None), (7, None)]);
        assert!(pops.queue(&key("g", "T", 0)).is_none() && pops.get(&key("g", "T", 0), 5).is_none());
        assert_eq!((pops.len(), pops.iter().count()), (1, 1));
    }
}
