//! Tracks popped messages that could not be moved out of their queue, such as dead letters that the
//! dead-letter topic rejects, and redeliveries that the store does not supply.
//!
//! Pops skip such an unmovable message for a while, so that it blocks no others, and then retry the
//! move. Only the leader that made the attempt knows about it.

use std::collections::{HashMap, HashSet};

use ledgermq_state::tables::GroupQueue;
use parking_lot::Mutex;

/// How long pops skip a message that could not be moved out of its queue (for example to the
/// dead-letter topic), in ms.
const PAUSE_MS: u64 = 30_000;

/// The popped, unacknowledged messages that one replica could not move out of their queues.
#[derive(Debug, Default)]
pub struct StuckMessages {
    /// For each queue, the offsets of messages that pops skip, each with the time in ms until which
    /// it is skipped.
    queues: Mutex<HashMap<GroupQueue, HashMap<u64, u64>>>,
}

impl StuckMessages {
    /// Makes pops skip the messages at these offsets of a queue for a while. Also forgets the
    /// messages whose skip period has ended.
    pub fn put(&self, key: &GroupQueue, offsets: Vec<u64>, now_ms: u64) {
        let mut queues = self.queues.lock();
        queues.retain(|_, stuck| {
            stuck.retain(|_, until_ms| *until_ms > now_ms);
            !stuck.is_empty()
        });
        let until_ms = now_ms + PAUSE_MS;
        queues.entry(key.clone()).or_default().extend(offsets.into_iter().map(|offset| (offset, until_ms)));
    }

    /// Ends all skip periods. After the clock was set back, they would last far too long.
    pub fn clear(&self) {
        self.queues.lock().clear();
    }

    /// Returns the first time after `now_ms` at which pops stop skipping a message of a queue.
    pub fn next_end_ms(&self, key: &GroupQueue, now_ms: u64) -> Option<u64> {
        self.queues.lock().get(key)?.values().copied().filter(|until_ms| *until_ms > now_ms).min()
    }

    /// Returns the offsets of the messages in a queue that pops currently skip.
    pub fn of(&self, key: &GroupQueue, now_ms: u64) -> HashSet<u64> {
        let queues = self.queues.lock();
        let stuck = queues.get(key).into_iter().flatten();
        stuck.filter(|(_, until_ms)| **until_ms > now_ms).map(|(offset, _)| *offset).collect()
    }
}

#[cfg(test)]
mod tests {
    use ledgermq_state::tables::TopicKey;

    use super::*;

    /// A message that pops skip must be retried later, or its consumer group would lose it. The
    /// record of the skip must then be removed, or memory would leak.
    #[test]
    fn all_are_tried_again_and_forgotten() {
        let key = |queue| GroupQueue { group: "g".into(), topic: TopicKey { name: "T".into(), incarnation: 7 }, queue };
        let stuck = StuckMessages::default();
        stuck.put(&key(0), vec![3, 5], 1_000);
        stuck.put(&key(0), vec![5], 2_000);
        let of = |queue, now_ms| stuck.of(&key(queue), now_ms);
        assert_eq!((of(0, 2_000), of(1, 2_000)), (HashSet::from([3, 5]), HashSet::new()));
        let ends = [0, 1_000, 2_000].map(|ms| stuck.next_end_ms(&key(0), ms + PAUSE_MS));
        assert_eq!(ends, [Some(1_000 + PAUSE_MS), Some(2_000 + PAUSE_MS), None]);
        assert_eq!(of(0, 1_000 + PAUSE_MS), HashSet::from([5]));
        assert_eq!(of(0, 2_000 + PAUSE_MS), HashSet::new());
        stuck.put(&key(1), vec![1], 2_000 + PAUSE_MS);
        assert_eq!(stuck.queues.lock().len(), 1);
    }
}
