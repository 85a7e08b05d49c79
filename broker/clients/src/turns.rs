//! Locks that let one member of a consumer group at a time pop from a queue.
//!
//! A pop holds the queue's lock from selecting messages until its log entry hands them out.
//! Otherwise concurrent pops would select the same messages and write entries that hand out
//! nothing. The lock only saves work: the log decides which pop gets a message.

use std::collections::HashMap;
use std::sync::Arc;

use ledgermq_state::tables::GroupQueue;
use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};

/// Unused per-queue pop locks are removed only when their table has at least this many entries.
const SWEEP_AT: usize = 1_024;

/// Locks that let one pop at a time select messages. There is one lock for each consumer group and
/// queue. Unused locks are removed from time to time.
#[derive(Debug, Default)]
pub struct QueueTurns {
    queues: Mutex<Queues>,
}

#[derive(Debug, Default)]
struct Queues {
    locks: HashMap<GroupQueue, Arc<AsyncMutex<()>>>,
    /// Number of pop locks that remained after unused ones were last removed.
    left: usize,
}

/// Guard for the pop lock of one group and queue. Dropping it releases the lock.
#[derive(Debug)]
pub struct QueueTurn(#[allow(dead_code, reason = "held for its drop")] OwnedMutexGuard<()>);

impl QueueTurns {
    /// Takes the pop lock of a queue if it is free.
    pub fn try_take(&self, key: &GroupQueue) -> Option<QueueTurn> {
        self.lock_of(key).try_lock_owned().ok().map(QueueTurn)
    }

    /// Waits for the pop lock of a queue. Waiters get it in order of arrival.
    pub async fn take(&self, key: &GroupQueue) -> QueueTurn {
        QueueTurn(self.lock_of(key).lock_owned().await)
    }

    fn lock_of(&self, key: &GroupQueue) -> Arc<AsyncMutex<()>> {
        let mut queues = self.queues.lock();
        if let Some(lock) = queues.locks.get(key) {
            return Arc::clone(lock);
        }
        if queues.locks.len() >= SWEEP_AT.max(2 * queues.left) {
            queues.locks.retain(|_, lock| Arc::strong_count(lock) > 1);
            queues.left = queues.locks.len();
        }
        Arc::clone(queues.locks.entry(key.clone()).or_default())
    }
}

#[cfg(test)]
mod tests {
    use ledgermq_state::tables::TopicKey;

    use super::*;

    fn key(queue: u32) -> GroupQueue {
        GroupQueue { group: "g".into(), topic: TopicKey { name: "T".into(), incarnation: 7 }, queue }
    }

    /// Pop locks of deleted topics and consumer groups must not accumulate, and their cleanup must
    /// keep the locks that are held.
    #[tokio::test]
    async fn one_at_a_time_and_nothing_left_behind() {
        let turns = QueueTurns::default();
        let mine = turns.try_take(&key(0)).unwrap();
        for queue in 1..5_000 {
            assert!(turns.try_take(&key(queue)).is_some());
        }
        assert!(turns.queues.lock().locks.len() <= SWEEP_AT);
        assert!(turns.try_take(&key(0)).is_none());
        drop(mine);
        turns.take(&key(0)).await;
    }
}
