//! The newest ConsumeQueue entries, which wait in memory so that many share one write.
//!
//! A crash loses nothing here: the next start replays the log from the last flush, and each flush
//! writes these entries first. Pulls at the end of a queue find their entries without a system
//! call.

use std::collections::BTreeMap;

use super::consume_queue::UNIT_LEN;
use crate::tables::TopicKey;

/// The encoded entries of one queue from the offset `first` on.
pub(super) struct Tail {
    pub(super) first: u64,
    pub(super) units: Vec<u8>,
}

impl Tail {
    fn next(&self) -> u64 {
        self.first + (self.units.len() / UNIT_LEN) as u64
    }
}

/// The tails of a Raft group's queues.
pub(super) struct Tails {
    by_queue: BTreeMap<(u64, u32, TopicKey), Tail>,
    queues_max: usize,
    bytes_max: usize,
}

/// Returns a queue's key. It starts with numbers, which compare faster than names.
fn key_of(topic: &TopicKey, queue: u32) -> (u64, u32, TopicKey) {
    (topic.incarnation, queue, topic.clone())
}

impl Tails {
    /// Creates room for `queues_max` tails of `units_max` entries each.
    pub(super) fn new(queues_max: usize, units_max: usize) -> Self {
        Tails { by_queue: BTreeMap::new(), queues_max, bytes_max: units_max * UNIT_LEN }
    }

    /// Adds entries to the end of a queue. Returns `false`, and adds nothing, if there is no room.
    pub(super) fn append(&mut self, topic: &TopicKey, queue: u32, first: u64, units: &[u8]) -> bool {
        let (key, count) = (key_of(topic, queue), self.by_queue.len());
        match self.by_queue.get_mut(&key) {
            Some(tail) if tail.units.len() + units.len() > self.bytes_max => return false,
            Some(tail) => {
                assert_eq!(tail.next(), first, "the entries of {topic:?}/{queue} must be contiguous");
                tail.units.extend_from_slice(units);
            }
            None if count >= self.queues_max || units.len() > self.bytes_max => return false,
            None => drop(self.by_queue.insert(key, Tail { first, units: units.to_vec() })),
        }
        true
    }

    pub(super) fn get(&self, topic: &TopicKey, queue: u32) -> Option<&Tail> {
        self.by_queue.get(&key_of(topic, queue))
    }

    pub(super) fn remove(&mut self, topic: &TopicKey, queue: u32) {
        self.by_queue.remove(&key_of(topic, queue));
    }

    pub(super) fn clear(&mut self) {
        self.by_queue.clear();
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&TopicKey, u32, &Tail)> {
        self.by_queue.iter().map(|((_, queue, topic), tail)| (topic, *queue, tail))
    }

    /// Fills the end of `bytes`, which are for a queue's entries from offset `from` on, as far as
    /// the tail has them. Returns the front that must come from the file.
    pub(super) fn read<'a>(&self, topic: &TopicKey, queue: u32, from: u64, bytes: &'a mut [u8]) -> &'a mut [u8] {
        let end = from + (bytes.len() / UNIT_LEN) as u64;
        let Some(tail) = self.get(topic, queue).filter(|tail| tail.first < end && end <= tail.next()) else {
            return bytes;
        };
        let (front, back) = bytes.split_at_mut(tail.first.saturating_sub(from) as usize * UNIT_LEN);
        back.copy_from_slice(&tail.units[from.saturating_sub(tail.first) as usize * UNIT_LEN..][..back.len()]);
        front
    }
}
