//! The leader's index of the popped messages in retry queues, by the topic to which each message
//! was first sent.
//!
//! All topics of a consumer group share its retry topic, but a gRPC consumer asks for one topic at
//! a time. The index saves each poll from reading the messages of the other topics. It is derived
//! from the log, so a new leader builds its own.

use std::collections::HashMap;
use std::sync::Arc;

use ledgermq_state::tables::GroupQueue;
use parking_lot::Mutex;

/// The indexes of all retry queues that have popped, unacknowledged messages.
#[derive(Debug, Default)]
pub(crate) struct RetryIndexes(Mutex<HashMap<GroupQueue, Arc<RetryIndex>>>);

/// The index of one retry queue. It may still list messages that have been acknowledged.
#[derive(Debug, Default)]
pub(crate) struct RetryIndex {
    /// The Raft term in which the index was built.
    pub(crate) term: u64,
    /// The queue offsets of each topic's messages, in ascending order.
    pub(crate) by_topic: HashMap<Arc<str>, Vec<u64>>,
}

impl RetryIndex {
    /// Returns the number of indexed messages.
    pub(crate) fn len(&self) -> usize {
        self.by_topic.values().map(Vec::len).sum()
    }

    /// Returns the queue offsets of one topic's messages.
    pub(crate) fn offsets(&self, topic: &str) -> impl Iterator<Item = u64> + use<'_> {
        self.by_topic.get(topic).into_iter().flatten().copied()
    }
}

impl RetryIndexes {
    /// Returns the index of a retry queue, if the queue has one.
    pub(crate) fn get(&self, key: &GroupQueue) -> Option<Arc<RetryIndex>> {
        self.0.lock().get(key).cloned()
    }

    /// Replaces the index of a retry queue.
    pub(crate) fn put(&self, key: &GroupQueue, index: RetryIndex) {
        self.0.lock().insert(key.clone(), Arc::new(index));
    }

    /// Drops the index of a retry queue.
    pub(crate) fn remove(&self, key: &GroupQueue) {
        self.0.lock().remove(key);
    }

    /// Returns the queues that have an index.
    pub(crate) fn queues(&self) -> Vec<GroupQueue> {
        self.0.lock().keys().cloned().collect()
    }
}
