//! Describes a replica's oldest segments for the plan of its node's disk. Followers do this too.

use ledgermq_dledger::log::FirstFrame;

use super::age::Ages;
use super::backlog::Backlog;
use super::order::Candidate;
use crate::apply::ConsumeQueues;
use crate::delay::moves::WaitingMessages;
use crate::store::KvError;

/// Reads the candidates for early deletion from one replica. It blocks on the disk.
pub struct Stock {
    waiting: WaitingMessages,
    queues: ConsumeQueues,
    ages: Ages,
}

impl Stock {
    /// Creates the reader of the replica with this applied state.
    pub fn new(waiting: WaitingMessages, queues: ConsumeQueues) -> Stock {
        Stock { waiting, queues, ages: Ages::default() }
    }

    /// Returns as many segments from the position `kept` on as free `bytes`, or all that can go.
    /// `now_ms` is the time since 1970 from which their ages count.
    ///
    /// # Errors
    /// [`KvError`] when the store fails.
    pub fn candidates(&mut self, kept: u64, bytes: u64, now_ms: u64) -> Result<Vec<Candidate>, KvError> {
        let WaitingMessages { log, tables, .. } = &self.waiting;
        let applied = kept..=tables.applied().end().0;
        let mut starts: Vec<FirstFrame> = log.segment_starts();
        let mark = tables.lowest_mark();
        starts.retain(|start| applied.contains(&start.pos.0) && start.index <= mark);
        let mut borders: Vec<u64> = starts.iter().map(|start| start.pos.0).collect();
        let blocks = blocks(&borders, &self.waiting.bytes_before(&borders)?, bytes);
        // Segments may have gone since the caller measured the disk, and their space counts.
        let gone = |end: &u64| Candidate { end: *end, freed_bytes: end - kept, age_ms: u64::MAX, is_consumed: true };
        let gone = borders.first().filter(|first| **first > kept).map(gone);
        let Some((last, _)) = blocks.last() else { return Ok(Vec::from_iter(gone)) };
        borders.truncate(last + 1);
        let consumed = Backlog::of(tables, &self.queues).consumed_between(&borders);
        let ages_ms = self.ages.ages_ms(log, &starts[..=*last], tables.store_times(now_ms), now_ms);
        let mut from = 0;
        let candidate = |(to, freed_bytes): (usize, u64)| {
            let segments = std::mem::replace(&mut from, to)..to;
            let age_ms = ages_ms[segments.clone()].iter().copied().min().unwrap_or(0);
            Candidate { end: borders[to], freed_bytes, age_ms, is_consumed: !consumed[segments].contains(&false) }
        };
        Ok(gone.into_iter().chain(blocks.into_iter().map(candidate)).collect())
    }
}

/// Cuts the log into the shortest blocks that a leader would delete, until they free `bytes`. At
/// most half of a block's bytes are pending messages, which `waiting` counts before each of the
/// `borders`. Returns each block's end as an index into `borders`, with the bytes that it frees.
fn blocks(borders: &[u64], waiting: &[u64], bytes: u64) -> Vec<(usize, u64)> {
    let (mut blocks, mut from, mut freed_bytes) = (Vec::new(), 0, 0);
    for to in 1..borders.len() {
        let (size, copied) = (borders[to] - borders[from], waiting[to] - waiting[from]);
        if freed_bytes < bytes && copied <= size / 2 {
            blocks.push((to, size - copied));
            (from, freed_bytes) = (to, freed_bytes + size - copied);
        }
    }
    blocks
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A plan must not count on space that the copies of pending messages take again.
    #[test]
    fn pending_messages_free_nothing() {
        let (borders, waiting) = ([0, 100, 200, 300, 400, 500], [0, 10, 110, 110, 110, 200]);
        assert_eq!(blocks(&borders, &waiting, 1_000), [(1, 90), (3, 100), (4, 100)]);
        assert_eq!(blocks(&borders, &waiting, 91), [(1, 90), (3, 100)]);
    }
}
