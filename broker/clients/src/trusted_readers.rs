//! Remembers the consumers that have started properly in a recreated topic.
//!
//! Such a consumer walks through the offsets that its group had in the deleted topic. It must not
//! be mistaken there for a consumer that still has an old offset (`handler/pull/former_position`).

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::net::SocketAddr;

use parking_lot::Mutex;

/// Maximum number of remembered readers. Beyond it all are forgotten, and their next pulls are
/// judged again.
const READERS_MAX: usize = 100_000;

/// One client's consumer of one queue.
#[derive(Debug, Clone, Copy, Hash)]
pub struct QueueReader<'a> {
    /// The client's address. It changes with each new connection.
    pub client: SocketAddr,
    /// The consumer group.
    pub group: &'a str,
    /// The topic's incarnation.
    pub incarnation: u64,
    /// The queue's id.
    pub queue: u32,
}

/// The readers whose offsets belong to the topic's current incarnation.
#[derive(Debug, Default)]
pub struct TrustedReaders {
    /// The highest offset that each reader has reached. The key is the reader's hash, so that long
    /// names cost no memory.
    reached: Mutex<HashMap<u64, u64>>,
}

impl TrustedReaders {
    /// Remembers that a reader has reached `offset`.
    pub fn note(&self, reader: QueueReader<'_>, offset: u64) {
        let mut reached = self.reached.lock();
        let hash = reached.hasher().hash_one(reader);
        if reached.len() == READERS_MAX && !reached.contains_key(&hash) {
            reached.clear();
        }
        let highest = reached.entry(hash).or_default();
        *highest = offset.max(*highest);
    }

    /// Returns the highest offset that a reader has reached, or `None` if it is not trusted.
    pub fn reached(&self, reader: QueueReader<'_>) -> Option<u64> {
        let reached = self.reached.lock();
        reached.get(&reached.hasher().hash_one(reader)).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reader(queue: u32) -> QueueReader<'static> {
        QueueReader { client: ([127, 0, 0, 1], 1).into(), group: "g", incarnation: 7, queue }
    }

    #[test]
    fn a_full_table_makes_room_only_for_a_new_reader() {
        let readers = TrustedReaders::default();
        (0..READERS_MAX as u32).for_each(|queue| readers.note(reader(queue), 5));
        readers.note(reader(0), 4);
        assert_eq!(readers.reached(reader(0)), Some(5));
        readers.note(reader(u32::MAX), 6);
        assert_eq!([0, u32::MAX].map(|queue| readers.reached(reader(queue))), [None, Some(6)]);
    }
}
