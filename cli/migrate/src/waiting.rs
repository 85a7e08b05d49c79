//! The delayed and half messages that this process has stored at the target, and which of them have
//! ceased to wait at the source.

use std::collections::{HashMap, HashSet};

use ledgermq_protocol::link::{LinkStatus, WaitingRef};
use ledgermq_protocol::message::properties::name;

use crate::record::{Arrival, Record, hash};

/// One message that waits at both sides.
#[derive(Debug)]
struct Entry {
    at_target: WaitingRef,
    /// The due time at the source, or 0 for a half message.
    due_ms: u64,
    tries: i32,
    /// Hashes of the two keys by which a recall may name the message.
    recall_keys: [u64; 2],
}

/// The target's waiting messages. Only the link stores any in a mirror, so it knows their offsets.
#[derive(Debug, Default)]
pub(crate) struct Waiting {
    /// A send waits more than once if its producer has repeated it, or if it has several retries.
    by_send: HashMap<u128, Vec<Entry>>,
    next_timer_offset: u64,
    next_half_offset: u64,
    ended: Vec<WaitingRef>,
    pub(crate) delayed: u64,
    pub(crate) transactions: u64,
}

impl Waiting {
    /// Begins with a target at which nothing waits.
    pub(crate) fn new(&LinkStatus { next_timer_offset, next_half_offset, .. }: &LinkStatus) -> Waiting {
        Waiting { next_timer_offset, next_half_offset, ..Waiting::default() }
    }

    /// Notes the next record of the target's timer topic.
    pub(crate) fn add_delayed(&mut self, record: &Record, due_ms: u64, target_due_ms: u64) {
        self.add(record, due_ms, WaitingRef { due_ms: target_due_ms, offset: self.next_timer_offset });
        self.next_timer_offset += 1;
        self.delayed += 1;
    }

    /// Notes the next record of the target's half topic.
    pub(crate) fn add_half(&mut self, record: &Record) {
        self.add(record, 0, WaitingRef { due_ms: 0, offset: self.next_half_offset });
        self.next_half_offset += 1;
        self.transactions += 1;
    }

    fn add(&mut self, record: &Record, due_ms: u64, at_target: WaitingRef) {
        let [topic, key] = [name::REAL_TOPIC, name::UNIQ_KEY].map(|name| record.property(name).unwrap_or_default());
        let recall_keys = [hash(&key), hash(&format!("{topic}+{key}"))];
        let entry = Entry { at_target, due_ms, tries: record.view().reconsume_times(), recall_keys };
        self.by_send.entry(record.send_id()).or_insert_with(|| Vec::with_capacity(1)).push(entry);
    }

    /// Ends the message of which this is the delivery, if there is one.
    pub(crate) fn arrived(&mut self, Arrival { send_id, tries, store_ms }: Arrival) {
        // All retries of a message stem from one send. A half message loses its tries at a check.
        self.end_one(send_id, |entry| entry.at_target.due_ms == 0 || entry.tries == tries && entry.due_ms <= store_ms);
    }

    /// Ends a transaction.
    pub(crate) fn decided(&mut self, send_id: u128) {
        self.end_one(send_id, |entry| entry.at_target.due_ms == 0);
    }

    /// Ends the timers that these recalls name, each by the hash of a key and the due time.
    pub(crate) fn recalled(&mut self, recalls: &HashSet<(u64, u64)>) {
        if recalls.is_empty() {
            return;
        }
        let is_named = |entry: &Entry| entry.recall_keys.iter().any(|key| recalls.contains(&(*key, entry.due_ms)));
        let named = self.by_send.iter().flat_map(|(id, all)| all.iter().filter(|it| is_named(it)).map(|_| *id));
        Vec::from_iter(named).into_iter().for_each(|send_id| self.end_one(send_id, is_named));
    }

    fn end_one(&mut self, send_id: u128, fits: impl Fn(&Entry) -> bool) {
        let Some(entries) = self.by_send.get_mut(&send_id) else { return };
        let Some(at) = entries.iter().position(fits) else { return };
        let ended = entries.remove(at).at_target;
        *(if ended.due_ms == 0 { &mut self.transactions } else { &mut self.delayed }) -= 1;
        self.ended.push(ended);
        if entries.is_empty() {
            self.by_send.remove(&send_id);
        }
    }

    /// Returns the messages that the target must delete.
    pub(crate) fn take_ended(&mut self) -> Vec<WaitingRef> {
        std::mem::take(&mut self.ended)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::example;

    /// Only the delivery of this very try may end a retry. Any other match would lose it.
    #[test]
    fn a_message_ends_only_by_its_own_delivery_recall_or_decision() {
        let waits = |key: &str, tries| {
            let properties = format!("UNIQ_KEY\u{1}{key}\u{2}REAL_TOPIC\u{1}T\u{2}REAL_QID\u{1}0\u{2}");
            example(|message| (message.properties, message.reconsume_times) = (&properties, tries), 0, 0)
        };
        let mut waiting = Waiting::new(&LinkStatus { next_timer_offset: 10, ..LinkStatus::default() });
        for record in [waits("retried", 2), waits("twice", 0), waits("twice", 0), waits("recalled", 0)] {
            waiting.add_delayed(&record, 100, 101);
        }
        waiting.add_half(&waits("half", 0));
        let arrival = |key, tries, store_ms| Arrival { store_ms, ..waits(key, tries).arrival() };
        [arrival("retried", 1, 100), arrival("retried", 2, 99), arrival("other", 0, 100)]
            .into_iter()
            .for_each(|arrival| waiting.arrived(arrival));
        waiting.recalled(&[(hash(&"recalled"), 99), (hash(&"U+recalled"), 100)].into());
        waiting.decided(waits("twice", 0).send_id());
        assert_eq!(waiting.take_ended(), []);

        [arrival("retried", 2, 100), arrival("twice", 0, 100)].into_iter().for_each(|it| waiting.arrived(it));
        waiting.recalled(&[(hash(&"T+recalled"), 100)].into());
        waiting.decided(waits("half", 0).send_id());
        let ended = Vec::from_iter(waiting.take_ended().iter().map(|it| (it.due_ms, it.offset)));
        assert_eq!(
            (ended, waiting.delayed, waiting.transactions),
            (vec![(101, 10), (101, 11), (101, 13), (0, 0)], 1, 0)
        );
    }
}
