//! Finds where in the log the messages lie that consumers are not done with.
//!
//! A message is consumed once no account of its topic waits for it. A topic without accounts is
//! unconsumed. Pending delayed and half messages do not count, because retention copies them
//! forward. Neither do topics with a history.

use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;

use ledgermq_protocol::names;

use crate::apply::{ConsumeQueues, QueueError};
use crate::tables::{Tables, Topic, TopicKey};

/// The unconsumed messages of one Raft group at one moment. Its methods block on the disk.
pub struct Backlog {
    files: ConsumeQueues,
    queues: Vec<Unconsumed>,
}

/// The offsets of one queue from its first unconsumed message on.
struct Unconsumed {
    topic: Arc<Topic>,
    queue: u32,
    offsets: Range<u64>,
}

impl Backlog {
    /// Reads the consumers' progress from the accounts.
    pub fn of(tables: &Tables, files: &ConsumeQueues) -> Backlog {
        Backlog::for_groups(tables, files, |topic| tables.readers(topic))
    }

    /// Like [`Self::of`], but takes every message for unconsumed.
    pub fn with_consumed(tables: &Tables, files: &ConsumeQueues) -> Backlog {
        Backlog::for_groups(tables, files, |_| Vec::new())
    }

    /// Leaves the messages of these topics out.
    pub fn without(mut self, topics: &[String]) -> Backlog {
        let topics = HashSet::<&str>::from_iter(topics.iter().map(String::as_str));
        self.queues.retain(|queue| !topics.contains(&**queue.topic.name()));
        self
    }

    fn for_groups(tables: &Tables, files: &ConsumeQueues, groups_of: impl Fn(&TopicKey) -> Vec<Arc<str>>) -> Backlog {
        let mut queues = Vec::new();
        let goes_with_log =
            |topic: &Arc<Topic>| !names::is_waiting_topic(topic.name()) && tables.history(topic.key()).is_none();
        for topic in tables.topics().into_iter().filter(goes_with_log) {
            let queue_ids = 0..topic.queue_count();
            let groups = groups_of(topic.key());
            let start = |queue| if groups.is_empty() { topic.min_offset(queue) } else { topic.next_offset(queue) };
            let mut firsts = Vec::from_iter(queue_ids.clone().map(start));
            for backlog in groups.iter().flat_map(|group| tables.statement(group, &topic, 0).backlog) {
                if let Some(first) = firsts.get_mut(backlog.queue as usize) {
                    *first = backlog.first().min(*first);
                }
            }
            for (queue, first) in queue_ids.zip(firsts) {
                let offsets = first.max(topic.min_offset(queue))..topic.next_offset(queue);
                if !offsets.is_empty() {
                    queues.push(Unconsumed { topic: Arc::clone(&topic), queue, offsets });
                }
            }
        }
        Backlog { files: files.clone(), queues }
    }

    /// Returns, for each range between two of the ascending log positions `borders`, whether all
    /// its messages are consumed. No range counts as consumed if a queue cannot be read.
    pub fn consumed_between(&self, borders: &[u64]) -> Vec<bool> {
        let mut consumed = vec![true; borders.len().saturating_sub(1)];
        for queue in &self.queues {
            let mut from = 0;
            // Only the ranges that still count as consumed cost reads.
            while let Some(at) = (from..consumed.len()).find(|at| consumed[*at]) {
                let Ok((_, pos)) = self.first_from(queue, borders[at]) else { return vec![false; consumed.len()] };
                from = borders.partition_point(|border| *border <= pos);
                if let Some(range) = consumed.get_mut(from - 1) {
                    *range = false;
                }
            }
        }
        consumed
    }

    /// Counts the unconsumed messages at these log positions. A queue that cannot be read counts
    /// with all its unconsumed messages.
    pub fn count(&self, positions: &Range<u64>) -> u64 {
        let count = |queue: &Unconsumed| {
            let offset = |pos| self.first_from(queue, pos).map(|(offset, _)| offset);
            let (from, to) = (offset(positions.start), offset(positions.end));
            to.unwrap_or(queue.offsets.end).saturating_sub(from.unwrap_or(queue.offsets.start))
        };
        self.queues.iter().map(count).sum()
    }

    /// Returns each topic with the offsets, by queue id, before which its unconsumed messages lie
    /// before the log position `pos`. A queue that cannot be read counts with all of them.
    pub fn ends_before(&self, pos: u64) -> Vec<(Arc<Topic>, Vec<u64>)> {
        let of_topic = |queues: &[Unconsumed]| {
            let topic = Arc::clone(&queues[0].topic);
            let mut ends = vec![0; topic.queue_count() as usize];
            for queue in queues {
                if let Some(end) = ends.get_mut(queue.queue as usize) {
                    *end = self.first_from(queue, pos).map_or(queue.offsets.end, |(offset, _)| offset);
                }
            }
            (topic, ends)
        };
        self.queues.chunk_by(|a, b| a.topic.key() == b.topic.key()).map(of_topic).collect()
    }

    /// Returns the offset and the position of a queue's first unconsumed message at or after `pos`.
    /// If there is none, returns the queue's end and `u64::MAX`.
    fn first_from(&self, of: &Unconsumed, pos: u64) -> Result<(u64, u64), QueueError> {
        let (Range { start: mut low, end: mut high }, mut found) = (of.offsets.clone(), u64::MAX);
        // Most backlogs begin after `pos`, and the first read shows that.
        let mut middle = low;
        while low < high {
            match self.files.read(&of.topic, of.queue, middle, 1)?.first() {
                Some(unit) if unit.physical_offset >= pos => (high, found) = (middle, unit.physical_offset),
                _ => low = middle + 1,
            }
            middle = low + (high - low) / 2;
        }
        Ok((low, found))
    }
}
