//! The leader's index of the popped messages in retry queues, by the topic to which each message
//! was first sent.
//!
//! All topics of a consumer group share its retry topic, but a gRPC consumer asks for one topic at
//! a time. The index saves each poll from reading the messages of the other topics. It is derived
//! from the log, so a new leader builds its own.
//!
//! An index grows at its end, and drops an acknowledged message when a search meets that message.
//! Only a reset that repeats messages makes the leader build the index anew.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use ledgermq_state::tables::{GroupQueue, HandedOutMessage, QueuePops};
use parking_lot::Mutex;

/// The indexes of all retry queues that have popped, unacknowledged messages. The lock is taken
/// after that of the popped messages.
#[derive(Debug, Default)]
pub struct RetryIndexes(Mutex<HashMap<GroupQueue, RetryIndex>>);

/// The part of a retry queue that an index covers: all popped messages before the offset `next`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Covered {
    /// The Raft term in which the index was begun.
    term: u64,
    /// The queue's [`QueuePops::ascending_since`] when the index was begun.
    since: u64,
    next: u64,
}

/// The index of one retry queue. It may still list messages that have been acknowledged.
#[derive(Debug)]
struct RetryIndex {
    covered: Covered,
    /// The queue offsets of each topic's messages.
    by_topic: HashMap<Arc<str>, BTreeSet<u64>>,
}

impl RetryIndexes {
    /// Returns the part of a queue that is indexed, and the first `max` offsets beyond that part.
    pub fn missing(&self, key: &GroupQueue, held: &QueuePops, term: u64, max: usize) -> (Covered, Vec<u64>) {
        let nothing = Covered { term, since: held.ascending_since(), next: 0 };
        let covered = self.0.lock().get(key).map(|index| index.covered);
        let covered = covered.filter(|covered| Covered { next: 0, ..*covered } == nothing).unwrap_or(nothing);
        (covered, held.offsets_from(covered.next).take(max).collect())
    }

    /// Adds the messages that [`Self::missing`] has returned with `covered`, each with its topic.
    /// `held` has the queue's popped messages of now.
    pub fn extend(&self, key: &GroupQueue, held: &QueuePops, covered: Covered, added: Vec<(u64, Arc<str>)>) {
        let mut all = self.0.lock();
        if covered.next == 0 {
            all.insert(key.clone(), RetryIndex { covered, by_topic: HashMap::new() });
        }
        let Some(index) = all.get_mut(key).filter(|index| index.covered == covered) else { return };
        // No search meets the messages of a topic without receives, so they are dropped here.
        if index.by_topic.values().map(BTreeSet::len).sum::<usize>() > 2 * held.len() {
            index.by_topic.values_mut().for_each(|offsets| offsets.retain(|offset| held.get(*offset).is_some()));
            index.by_topic.retain(|_, offsets| !offsets.is_empty());
        }
        for (offset, topic) in added {
            index.by_topic.entry(topic).or_default().insert(offset);
            index.covered.next = offset + 1;
        }
    }

    /// Calls `search` with one topic's popped messages in a retry queue, sorted by offset.
    pub fn search<'a, R>(
        &self,
        (key, topic): (&GroupQueue, &str),
        held: &'a QueuePops,
        search: impl FnOnce(&mut dyn Iterator<Item = (u64, &'a HandedOutMessage)>) -> R,
    ) -> R {
        let mut all = self.0.lock();
        let Some(offsets) = all.get_mut(key).and_then(|index| index.by_topic.get_mut(topic)) else {
            return search(&mut std::iter::empty());
        };
        let mut gone = Vec::new();
        let found = search(&mut offsets.iter().filter_map(|offset| {
            let message = held.get(*offset);
            gone.extend(message.is_none().then_some(*offset));
            Some((*offset, message?))
        }));
        for offset in gone {
            offsets.remove(&offset);
        }
        found
    }

    /// Returns the topics that the index of a retry queue lists.
    pub fn topics(&self, key: &GroupQueue) -> Vec<Arc<str>> {
        self.0.lock().get(key).map_or_else(Vec::new, |index| index.by_topic.keys().cloned().collect())
    }

    /// Drops the index of a retry queue.
    pub fn remove(&self, key: &GroupQueue) {
        self.0.lock().remove(key);
    }

    /// Drops all indexes.
    pub fn clear(&self) {
        *self.0.lock() = HashMap::new();
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use ledgermq_state::tables::{Pops, TopicKey};

    use super::*;

    /// A retry queue whose even offsets belong to the topic T, and whose odd ones belong to U.
    struct Queue {
        key: GroupQueue,
        pops: Pops,
        indexes: RetryIndexes,
    }

    impl Queue {
        fn with(offsets: Range<u64>) -> Self {
            let topic = TopicKey { name: "%RETRY%g".into(), incarnation: 7 };
            let key = GroupQueue { group: "g".into(), topic, queue: 0 };
            let mut queue = Self { key, pops: Pops::default(), indexes: RetryIndexes::default() };
            queue.set(offsets, Some(1));
            queue
        }

        /// Pops messages with the log entry `by`, or acknowledges them.
        fn set(&mut self, offsets: Range<u64>, by: Option<u64>) {
            let message = by.map(|by| HandedOutMessage { by, popped_ms: 1, visible_ms: 2, times: 1, attempt: 0 });
            self.pops.change(&self.key, &offsets.map(|offset| (offset, message)).collect::<Vec<_>>());
        }

        /// Completes the index, and returns the number of messages that it has had to read.
        fn update(&self, term: u64) -> usize {
            let held = self.pops.queue(&self.key).unwrap();
            let (covered, missing) = self.indexes.missing(&self.key, held, term, usize::MAX);
            let added = missing.iter().map(|offset| (*offset, ["T", "U"][*offset as usize % 2].into()));
            self.indexes.extend(&self.key, held, covered, added.collect());
            missing.len()
        }

        fn first_of_t(&self, count: usize) -> Vec<u64> {
            let held = self.pops.queue(&self.key).unwrap();
            self.indexes.search((&self.key, "T"), held, |all| all.take(count).map(|(offset, _)| offset).collect())
        }

        fn listed(&self, topic: &str) -> usize {
            self.indexes.0.lock()[&self.key].by_topic.get(topic).map_or(0, BTreeSet::len)
        }
    }

    /// An acknowledgement must cause no read, and a new message only one. No search may meet an
    /// acknowledged message twice.
    #[test]
    fn an_index_changes_in_place() {
        let mut queue = Queue::with(0..1_000);
        assert_eq!(queue.update(1), 1_000);
        for acked in 1..100 {
            queue.set(2 * acked - 2..2 * acked - 1, None);
            assert_eq!((queue.update(1), queue.first_of_t(1)), (0, vec![2 * acked]));
            assert_eq!(queue.listed("T"), 500 - acked as usize);
        }
        queue.set(1_000..1_001, Some(2));
        assert_eq!(queue.update(1), 1);
        queue.set(0..1_000, None);
        assert_eq!((queue.update(1), queue.listed("T"), queue.listed("U")), (0, 1, 0));
    }

    /// The messages that a reset repeats must return to the index, or no receive would get them.
    #[test]
    fn a_reset_or_a_new_term_begins_a_new_index() {
        let mut queue = Queue::with(0..6);
        queue.update(1);
        queue.set(1..6, None);
        assert_eq!(queue.first_of_t(9), [0]);
        queue.set(1..6, Some(2));
        assert_eq!((queue.update(1), queue.first_of_t(9)), (6, vec![0, 2, 4]));
        assert_eq!((queue.update(1), queue.update(2)), (0, 6));
    }
}
