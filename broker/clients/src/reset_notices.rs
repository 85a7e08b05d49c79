//! Tracks which connections this replica has notified of a pending offset reset.
//!
//! A consumer may pull at the reset offset by chance, while it still holds older messages whose
//! commits would undo the reset. So the consumer is notified first: by the response to its initial
//! offset query, or by PULL_OFFSET_MOVED, which makes it drop its buffered messages. Its next pull
//! completes the reset (`handler/admin/reset_offset`). The table is in memory only, so a new leader
//! notifies the consumer again.

use std::collections::BTreeMap;

use ledgermq_state::tables::GroupQueue;
use parking_lot::Mutex;

/// Maximum number of queues for which a replica remembers which consumers it has notified of an
/// offset reset. Beyond it all are forgotten, and the consumers are notified again.
const QUEUES_MAX: usize = 100_000;

/// Maximum number of connections remembered as notified of one offset reset. Beyond it the oldest
/// are forgotten.
const CONNECTIONS_MAX: usize = 64;

/// The connections that have been notified of each pending offset reset.
#[derive(Debug, Default)]
pub struct ResetNotices {
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    /// Raft term in which the consumers were notified of the offset reset. A notice from an earlier
    /// term may refer to an earlier reset.
    term: u64,
    queues: BTreeMap<GroupQueue, Notice>,
}

#[derive(Debug)]
struct Notice {
    offset: u64,
    connections: Vec<u64>,
}

impl ResetNotices {
    /// Records that the leader of `term` notifies a connection of a reset to `offset`. Returns
    /// whether the connection had already been notified.
    pub fn tell(&self, term: u64, queue: &GroupQueue, offset: u64, connection: u64) -> bool {
        let mut inner = self.inner.lock();
        if inner.term != term || (inner.queues.len() >= QUEUES_MAX && !inner.queues.contains_key(queue)) {
            *inner = Inner { term, ..Inner::default() };
        }
        let new = || Notice { offset, connections: Vec::new() };
        let told = inner.queues.entry(queue.clone()).or_insert_with(new);
        if told.offset != offset {
            *told = new();
        }
        if told.connections.contains(&connection) {
            return true;
        }
        if told.connections.len() >= CONNECTIONS_MAX {
            told.connections.remove(0);
        }
        told.connections.push(connection);
        false
    }

    /// Forgets which connections were notified of an offset reset in a queue. Called when a reset
    /// starts or completes, so that old notices do not count for the next one.
    pub fn forget(&self, queue: &GroupQueue) {
        self.inner.lock().queues.remove(queue);
    }
}

#[cfg(test)]
mod tests {
    use ledgermq_state::tables::TopicKey;

    use super::*;

    fn queue(queue: u32) -> GroupQueue {
        GroupQueue { group: "g".into(), topic: TopicKey { name: "T".into(), incarnation: 7 }, queue }
    }

    /// A consumer counts as notified of an offset reset only if the notice was about that exact
    /// reset. Otherwise it would keep the messages that it buffered before the reset.
    #[test]
    fn only_who_was_told_of_this_reset_knows() {
        let told = ResetNotices::default();
        assert!(!told.tell(1, &queue(0), 5, 10), "first notice");
        assert!(told.tell(1, &queue(0), 5, 10));
        assert!(!told.tell(1, &queue(0), 5, 11), "another connection");
        assert!(!told.tell(1, &queue(1), 5, 10), "another queue");
        assert!(!told.tell(1, &queue(0), 6, 10), "another offset");
        assert!(told.tell(1, &queue(0), 6, 10));
        assert!(!told.tell(2, &queue(0), 6, 10), "another term");
        told.forget(&queue(0));
        assert!(!told.tell(2, &queue(0), 6, 10), "another reset to the same offset");
    }

    /// Tracking which consumers were notified of offset resets must use bounded memory, however
    /// many resets and connections there are.
    #[test]
    fn it_is_bounded() {
        let told = ResetNotices::default();
        for connection in 0..2 * CONNECTIONS_MAX as u64 {
            told.tell(1, &queue(0), 5, connection);
        }
        assert_eq!(told.inner.lock().queues[&queue(0)].connections.len(), CONNECTIONS_MAX);
        for n in 0..QUEUES_MAX as u32 + 10 {
            told.tell(1, &queue(n), 5, 1);
        }
        assert!(told.inner.lock().queues.len() <= QUEUES_MAX);
    }
}
