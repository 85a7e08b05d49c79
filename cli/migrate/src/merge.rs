//! Reads many queues, and returns their messages in the order of the source's log. The store times
//! of a Raft group never fall, so a copy queue by queue could not keep them.

use std::collections::VecDeque;

use futures_util::future::try_join_all;

use crate::error::{LinkError, Result, START_ANEW};
use crate::record::{Queue, Record};
use crate::side::REQUESTS_AT_ONCE;

/// Size of the messages that may wait for earlier ones of other queues. Further ones are read
/// again.
pub(crate) const BUFFERED_BYTES_MAX: usize = 64 << 20;

/// A queue is read ahead while fewer than this many of its messages wait.
const READ_AHEAD_MAX: usize = 64;

/// How far a queue is copied.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Cursor {
    pub(crate) next: u64,
    /// The fingerprint of the message before `next`, if both sides have it.
    pub(crate) last: Option<u64>,
}

impl Cursor {
    fn after(record: &Record) -> Cursor {
        Cursor { next: record.offset + 1, last: Some(record.fingerprint()) }
    }

    /// Reads on. Each read begins with the last copied message, because a recreated topic or a new
    /// master may have put other messages at the same offsets.
    pub(crate) async fn read(self, queue: &Queue, end: u64, read: &impl Read) -> Result<Vec<Record>> {
        if let Some(last) = self.last {
            let mut records = read(queue, self.next - 1).await?;
            if records.remove(0).fingerprint() != last {
                return Err(reused(queue, self.next - 1));
            }
            if !records.is_empty() || self.next == end {
                return Ok(records);
            }
        }
        read(queue, self.next).await
    }
}

/// Returns the error for a queue whose copied message at `offset` is not the source's any more.
pub(crate) fn reused(queue: &Queue, offset: u64) -> LinkError {
    let problem = format!(
        "the source has dropped the copied message at offset {offset} of {queue}, as it does for a deleted topic or \
         after a change of master"
    );
    LinkError::stopped(problem, START_ANEW)
}

/// Returns consecutive records of a queue from an offset on, and at least one.
pub(crate) trait Read: AsyncFn(&Queue, u64) -> Result<Vec<Record>> {}
impl<F: AsyncFn(&Queue, u64) -> Result<Vec<Record>>> Read for F {}

/// One queue during a merge.
#[derive(Debug)]
pub(crate) struct Lane {
    pub(crate) queue: Queue,
    /// The end of the messages that the merge has passed on.
    pub(crate) taken: Cursor,
    end: u64,
    buffer: VecDeque<Record>,
    /// No message after the buffer lies before this log position.
    unread_from: u64,
}

impl Lane {
    pub(crate) fn new(queue: Queue, taken: Cursor, end: u64) -> Lane {
        Lane { queue, taken, end, buffer: VecDeque::new(), unread_from: 0 }
    }

    fn has_unread(&self) -> bool {
        self.taken.next + (self.buffer.len() as u64) < self.end
    }
}

/// Merges the messages before one log position.
#[derive(Debug)]
pub(crate) struct Merge {
    pub(crate) lanes: Vec<Lane>,
    cut: u64,
    /// The next messages in log order.
    ready: VecDeque<Record>,
    buffered_bytes: usize,
    buffered_bytes_max: usize,
}

impl Merge {
    pub(crate) fn new(lanes: Vec<Lane>, cut: u64, buffered_bytes_max: usize) -> Merge {
        Merge { lanes, cut, ready: VecDeque::new(), buffered_bytes: 0, buffered_bytes_max }
    }

    /// Returns the next messages: at most `bytes_max`, or a single larger one, or none at the end.
    pub(crate) async fn next(&mut self, bytes_max: usize, read: &impl Read) -> Result<Vec<Record>> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        loop {
            while let Some(record) = self.ready.front() {
                bytes += record.bytes().len();
                if bytes > bytes_max && !batch.is_empty() {
                    return Ok(batch);
                }
                batch.extend(self.ready.pop_front());
            }
            let Some(horizon) = self.horizon() else { return Ok(batch) };
            self.fill(horizon, read).await?;
            self.release();
            self.shed();
        }
    }

    /// Returns the log position before which no message is unread, or `None` if all are read.
    fn horizon(&self) -> Option<u64> {
        self.lanes.iter().filter(|lane| lane.has_unread()).map(|lane| lane.unread_from).min()
    }

    /// Reads the queues that hold the others back.
    async fn fill(&mut self, horizon: u64, read: &impl Read) -> Result<()> {
        let has_room = self.buffered_bytes < self.buffered_bytes_max / 2;
        let is_wanted = |lane: &&mut Lane| {
            lane.has_unread() && (lane.unread_from == horizon || has_room && lane.buffer.len() < READ_AHEAD_MAX)
        };
        let mut wanted = Vec::from_iter(self.lanes.iter_mut().filter(is_wanted));
        if wanted.len() > REQUESTS_AT_ONCE {
            wanted.select_nth_unstable_by_key(REQUESTS_AT_ONCE, |lane| lane.unread_from);
            wanted.truncate(REQUESTS_AT_ONCE);
        }
        let cursor = |lane: &Lane| lane.buffer.back().map_or(lane.taken, Cursor::after);
        let reads = try_join_all(wanted.iter().map(|lane| cursor(lane).read(&lane.queue, lane.end, read))).await?;
        for (lane, records) in wanted.into_iter().zip(reads) {
            for record in records {
                if record.position >= self.cut || record.offset >= lane.end {
                    lane.end = record.offset;
                    break;
                }
                lane.unread_from = record.position + 1;
                self.buffered_bytes += record.bytes().len();
                lane.buffer.push_back(record);
            }
        }
        Ok(())
    }

    /// Passes on the messages that no unread one precedes.
    fn release(&mut self) {
        let horizon = self.horizon().unwrap_or(u64::MAX);
        for lane in &mut self.lanes {
            let count = lane.buffer.iter().take_while(|record| record.position < horizon).count();
            if let Some(last) = count.checked_sub(1) {
                lane.taken = Cursor::after(&lane.buffer[last]);
                self.ready.extend(lane.buffer.drain(..count));
            }
        }
        self.buffered_bytes -= self.ready.iter().map(|record| record.bytes().len()).sum::<usize>();
        self.ready.make_contiguous().sort_by_key(|record| record.position);
    }

    /// Forgets the messages that are needed last, while too many wait.
    fn shed(&mut self) {
        while self.buffered_bytes > self.buffered_bytes_max {
            let waiting = self.lanes.iter_mut().filter_map(|lane| Some((lane.buffer.front()?.position, lane)));
            let (position, lane) = waiting.max_by_key(|(position, _)| *position).expect("some messages wait");
            self.buffered_bytes -= lane.buffer.drain(..).map(|record| record.bytes().len()).sum::<usize>();
            lane.unread_from = position;
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::record::example;

    fn record(queue_id: usize, offset: usize, position: u64, body: &[u8]) -> Record {
        example(|message| (message.queue_id, message.body) = (queue_id as i32, body), offset, position)
    }

    /// Each message before the cut must come once and in log order, however small the buffer is. A
    /// later merge must go on from there.
    #[tokio::test]
    async fn any_queues_merge_into_log_order() {
        for seed in 0..40 {
            let mut rng = StdRng::seed_from_u64(seed);
            let mut queues = vec![Vec::new(); rng.random_range(1..50)];
            for position in 0..600 {
                let busy = rng.random_range(0..queues.len());
                let id = rng.random_range(0..=busy);
                let next = record(id, queues[id].len(), position, &vec![0; rng.random_range(0..400)]);
                queues[id].push(next);
            }
            let (pull_max, buffered_max) = (rng.random_range(1..33), [0, 3_000, 1 << 20][seed as usize % 3]);
            let read = async |queue: &Queue, offset: u64| {
                Ok(queues[queue.id as usize][offset as usize..].iter().take(pull_max).cloned().collect())
            };
            let (mut cursors, mut positions) = (vec![Cursor::default(); queues.len()], Vec::new());
            for cut in [rng.random_range(0..600), 600] {
                let lane = |id: usize| Lane::new(Queue::new("T", id as u32), cursors[id], queues[id].len() as u64);
                let mut merge = Merge::new((0..queues.len()).map(lane).collect(), cut, buffered_max);
                while let batch @ [_, ..] = &merge.next(2_000, &read).await.unwrap()[..] {
                    assert!(batch.iter().map(|record| record.bytes().len()).sum::<usize>() <= 2_000);
                    assert!(merge.buffered_bytes <= buffered_max);
                    positions.extend(batch.iter().map(|record| record.position));
                }
                assert!(positions.iter().copied().eq(0..cut), "seed {seed}");
                cursors = merge.lanes.iter().map(|lane| lane.taken).collect();
            }
        }
    }

    /// A new master without the old one's last messages reuses their offsets. Going on would mix
    /// two histories.
    #[tokio::test]
    async fn another_message_at_a_copied_offset_stops_the_merge() {
        let read = async |_: &Queue, _| Ok(vec![record(0, 4, 10, b"new"), record(0, 5, 11, b"next")]);
        let lane = Lane::new(Queue::new("T", 0), Cursor::after(&record(0, 4, 10, b"old")), 6);
        let error = Merge::new(vec![lane], 100, 0).next(1, &read).await.unwrap_err().to_string();
        assert!(error.contains("offset 4 of queue 0 of topic \"T\""), "{error}");
    }
}
