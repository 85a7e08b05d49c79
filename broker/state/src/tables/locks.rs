//! Locks of queues that are consumed in order, in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::TopicKey;

/// A queue together with the consumer group that reads it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GroupQueue {
    /// The consumer group that reads the queue.
    pub group: Arc<str>,
    /// The topic's name and the Raft index that created it.
    pub topic: TopicKey,
    /// Id of the queue within its topic.
    pub queue: u32,
}

/// A lock on a queue: its holder and the end of its lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueueLock {
    /// Id of the client that holds the queue lock.
    pub client_id: Arc<str>,
    /// End of the lease by the leader's clock, ms since 1970. From then on another client can take
    /// the lock.
    pub expires_ms: u64,
}

/// All queue locks of a replica group, sorted so that iteration is the same on all replicas.
#[derive(Debug, Default)]
pub(crate) struct Locks {
    by_queue: BTreeMap<GroupQueue, QueueLock>,
    /// Index of the queue locks, sorted by the end of their leases.
    by_expiry: BTreeSet<(u64, GroupQueue)>,
}

impl Locks {
    pub(crate) fn get(&self, key: &GroupQueue) -> Option<&QueueLock> {
        self.by_queue.get(key)
    }

    pub(crate) fn set(&mut self, key: GroupQueue, lock: QueueLock) {
        self.by_expiry.insert((lock.expires_ms, key.clone()));
        let expires_ms = lock.expires_ms;
        if let Some(old) = self.by_queue.insert(key.clone(), lock)
            && old.expires_ms != expires_ms
        {
            self.by_expiry.remove(&(old.expires_ms, key));
        }
    }

    pub(crate) fn remove(&mut self, key: &GroupQueue) -> Option<QueueLock> {
        let lock = self.by_queue.remove(key)?;
        self.by_expiry.remove(&(lock.expires_ms, key.clone()));
        Some(lock)
    }

    /// Returns up to `max` locks that have expired at `at_ms`, earliest first.
    pub(crate) fn expired(&self, at_ms: u64, max: usize) -> Vec<GroupQueue> {
        let over = self.by_expiry.iter().take_while(|(expires_ms, _)| *expires_ms <= at_ms);
        over.take(max).map(|(_, key)| key.clone()).collect()
    }

    /// Returns the locks on topics that satisfy `is_wanted`.
    pub(crate) fn of_topics(&self, is_wanted: impl Fn(&TopicKey) -> bool) -> Vec<GroupQueue> {
        self.by_queue.keys().filter(|key| is_wanted(&key.topic)).cloned().collect()
    }

    /// Returns the locks of a consumer group.
    pub(crate) fn of_group(&self, group: &Arc<str>) -> Vec<GroupQueue> {
        self.held_by(group).map(|(key, _)| key.clone()).collect()
    }

    /// Whether any member of a consumer group holds a queue lock at `at_ms`.
    pub(crate) fn any_of(&self, group: &Arc<str>, at_ms: u64) -> bool {
        self.held_by(group).any(|(_, lock)| lock.expires_ms > at_ms)
    }

    fn held_by(&self, group: &Arc<str>) -> impl Iterator<Item = (&GroupQueue, &QueueLock)> {
        let topic = TopicKey { name: "".into(), incarnation: 0 };
        let first = GroupQueue { group: group.clone(), topic, queue: 0 };
        self.by_queue.range(first..).take_while(move |(key, _)| key.group == *group)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&GroupQueue, &QueueLock)> {
        self.by_queue.iter()
    }

    pub(crate) fn len(&self) -> usize {
        self.by_queue.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(group: &str, topic: &str, queue: u32) -> GroupQueue {
        GroupQueue { group: group.into(), topic: TopicKey { name: topic.into(), incarnation: 7 }, queue }
    }

    /// The queue locks and their index by expiry must agree after any grant, renewal or removal.
    #[test]
    fn both_orders_agree() {
        let mut locks = Locks::default();
        let lock = |expires_ms| QueueLock { client_id: "c".into(), expires_ms };
        locks.set(key("g", "T", 0), lock(10));
        locks.set(key("g", "T", 1), lock(20));
        locks.set(key("h", "T", 0), lock(20));
        locks.set(key("ga", "U", 0), lock(30));
        locks.set(key("g", "T", 0), lock(40));
        locks.set(key("g", "T", 0), lock(40));
        assert_eq!(locks.expired(20, 9), [key("g", "T", 1), key("h", "T", 0)]);
        assert_eq!(locks.expired(99, 1).len(), 1);
        assert_eq!(locks.of_group(&"g".into()), [key("g", "T", 0), key("g", "T", 1)]);
        assert!(locks.any_of(&"ga".into(), 29) && !locks.any_of(&"ga".into(), 30) && !locks.any_of(&"f".into(), 0));
        assert_eq!(locks.of_topics(|topic| *topic == key("", "T", 0).topic).len(), 3);
        assert_eq!(locks.remove(&key("g", "T", 1)), Some(lock(20)));
        assert_eq!(locks.remove(&key("g", "T", 1)), None);
        assert_eq!((locks.len(), locks.by_expiry.len(), locks.iter().count()), (3, 3, 3));
    }
}
