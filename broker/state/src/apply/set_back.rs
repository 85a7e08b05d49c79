//! Applies the command that brings the log's time back, and moves what runs by that time.

use super::live::LiveState;
use crate::command::LEASE_MS_MAX;
use crate::store::{Family, WriteBatch, rows};
use crate::tables::{Effect, HandedOutMessage, QueueLock};

impl LiveState {
    /// Sets the last timestamp to `to_ms`. Invisible times and leases keep their remaining time.
    pub(super) fn set_time_back(&mut self, to_ms: u64, batch: &mut WriteBatch) {
        if to_ms >= self.last_store_ms {
            return;
        }
        let by_ms = self.last_store_ms - to_ms;
        (self.last_store_ms, self.set_back_ms) = (to_ms, to_ms);
        self.set_pops_back(by_ms);
        self.set_locks_back(by_ms);
        for window in self.topics.values().filter_map(|live| live.topic.dedup()) {
            window.set_back(to_ms, |id, copy| {
                let key = rows::dedup_key(window.since(), copy.physical_offset);
                batch.put(Family::Dedup, &key, &rows::dedup_value(id, copy));
            });
        }
    }

    /// Leaves `popped_ms` as it is, because the consumers' receipts name it.
    fn set_pops_back(&mut self, by_ms: u64) {
        let moved = |(offset, held): (u64, &HandedOutMessage)| {
            (offset, Some(HandedOutMessage { visible_ms: held.visible_ms.saturating_sub(by_ms), ..*held }))
        };
        let queues: Vec<_> =
            self.pops.iter().map(|(key, held)| (key.clone(), held.iter().map(moved).collect())).collect();
        for (key, changes) in queues {
            self.change_pops(key, changes);
        }
    }

    fn set_locks_back(&mut self, by_ms: u64) {
        // A lock does not raise the last timestamp, so its lease may have begun even further ahead.
        let latest_ms = self.last_store_ms.saturating_add(LEASE_MS_MAX);
        let locks: Vec<_> = self.locks.iter().map(|(key, lock)| (key.clone(), lock.clone())).collect();
        for (key, lock) in locks {
            let lock = QueueLock { expires_ms: lock.expires_ms.saturating_sub(by_ms).min(latest_ms), ..lock };
            self.locks.set(key.clone(), lock.clone());
            self.effects.push(Effect::LockSet { key, lock });
        }
    }
}
