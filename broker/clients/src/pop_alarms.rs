//! The leader's alarms: for each consumer group and queue, the next time at which a waiting pop may
//! get a popped message. `handler/pop/review` sets them and acts on them.
//!
//! The alarms are sorted by time, so a timer's tick costs nothing for the queues that are not due.

use std::collections::{BTreeSet, HashMap, HashSet};

use ledgermq_state::tables::GroupQueue;
use parking_lot::Mutex;

/// The alarms of one replica, at most one for each consumer group and queue. All times are in ms
/// since 1970, on the log's clock.
#[derive(Debug, Default)]
pub struct PopAlarms {
    /// This lock is taken after that of the popped messages.
    table: Mutex<Table>,
}

#[derive(Debug, Default)]
struct Table {
    by_queue: HashMap<GroupQueue, u64>,
    by_time: BTreeSet<(u64, GroupQueue)>,
    /// The queues that may have expired pops of a consumer group which pulls.
    maybe_pulled: HashSet<GroupQueue>,
    /// Whether the alarms cover all queues with popped messages.
    is_complete: bool,
    /// The latest time at which a queue was reviewed.
    reviewed_ms: u64,
    reviews: u64,
}

impl PopAlarms {
    /// Records a review of a queue at `now_ms`, and replaces the queue's alarm.
    pub fn reviewed(&self, key: &GroupQueue, now_ms: u64, due_ms: Option<u64>) {
        let mut table = self.table.lock();
        (table.reviewed_ms, table.reviews) = (table.reviewed_ms.max(now_ms), table.reviews + 1);
        table.set(key, due_ms);
    }

    /// Makes sure that a queue is reviewed at `due_ms` at the latest.
    pub fn ring_by(&self, key: &GroupQueue, due_ms: u64) {
        let mut table = self.table.lock();
        if table.by_queue.get(key).is_none_or(|set_ms| due_ms < *set_ms) {
            table.set(key, Some(due_ms));
        }
    }

    /// Removes at most `max` alarms that are due, and returns their queues.
    pub fn take_due(&self, now_ms: u64, max: usize) -> Vec<GroupQueue> {
        let mut table = self.table.lock();
        let due = table.by_time.iter().take_while(|(due_ms, _)| *due_ms <= now_ms).take(max);
        let due: Vec<GroupQueue> = due.map(|(_, key)| key.clone()).collect();
        due.iter().for_each(|key| table.set(key, None));
        due
    }

    /// Returns whether the alarms were incomplete. The caller must then set one for each queue with
    /// popped messages.
    pub fn begin_completion(&self) -> bool {
        !std::mem::replace(&mut self.table.lock().is_complete, true)
    }

    /// Drops all alarms, and marks them as incomplete.
    pub fn clear(&self) {
        let mut table = self.table.lock();
        *table = Table { reviews: table.reviews, ..Table::default() };
    }

    /// Returns the latest time at which a queue was reviewed.
    pub fn reviewed_ms(&self) -> u64 {
        self.table.lock().reviewed_ms
    }

    /// Returns the number of reviews since the replica's start.
    pub fn review_count(&self) -> u64 {
        self.table.lock().reviews
    }

    /// Returns the number of alarms.
    pub fn alarm_count(&self) -> usize {
        self.table.lock().by_queue.len()
    }

    /// Notes a queue for the next search for expired pops whose consumer group pulls.
    pub fn note_maybe_pulled(&self, key: &GroupQueue) {
        self.table.lock().maybe_pulled.insert(key.clone());
    }

    /// Takes the queues that [`Self::note_maybe_pulled`] has noted.
    pub fn take_maybe_pulled(&self) -> HashSet<GroupQueue> {
        std::mem::take(&mut self.table.lock().maybe_pulled)
    }
}

impl Table {
    fn set(&mut self, key: &GroupQueue, due_ms: Option<u64>) {
        if self.by_queue.get(key).copied() == due_ms {
            return;
        }
        if let Some((key, former_ms)) = self.by_queue.remove_entry(key) {
            self.by_time.remove(&(former_ms, key));
        }
        if let Some(due_ms) = due_ms {
            self.by_queue.insert(key.clone(), due_ms);
            self.by_time.insert((due_ms, key.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use ledgermq_state::tables::TopicKey;

    use super::*;

    /// Only a review may postpone or remove an alarm, and each alarm must ring once.
    #[test]
    fn alarms_ring_once_and_in_order() {
        let key = |queue| GroupQueue { group: "g".into(), topic: TopicKey { name: "T".into(), incarnation: 7 }, queue };
        let alarms = PopAlarms::default();
        for (queue, due_ms) in [(0, 30), (0, 20), (0, 40), (1, 10), (2, 5), (3, 5)] {
            alarms.ring_by(&key(queue), due_ms);
        }
        alarms.reviewed(&key(2), 1, Some(21));
        alarms.reviewed(&key(3), 1, None);
        assert_eq!([9, 20, 20, 20].map(|now_ms| alarms.take_due(now_ms, 1)), [&[][..], &[key(1)], &[key(0)], &[]]);
        assert_eq!((alarms.take_due(u64::MAX, 9), alarms.alarm_count()), (vec![key(2)], 0));
    }
}
