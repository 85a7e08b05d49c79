//! Finds where in the log the messages lie that consumers are not done with.
//!
//! A message is consumed once every consumer group with an offset in its topic has passed it, and
//! none holds it popped without an acknowledgement. A topic without stored offsets is unconsumed.
//! Retry and dead-letter topics follow the same rule. Pending delayed and half messages do not
//! count, because retention copies them forward. Neither do topics with a history.

use std::collections::{HashMap, HashSet};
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
    /// Reads the consumers' progress from the applied state.
    pub fn of(tables: &Tables, files: &ConsumeQueues) -> Backlog {
        let mut first_popped = HashMap::new();
        tables.with_pops(|pops| {
            for (key, popped) in pops.iter() {
                let first = first_popped.entry((key.topic.clone(), key.queue)).or_insert(u64::MAX);
                *first = popped.iter().next().map_or(*first, |(offset, _)| offset.min(*first));
            }
        });
        Backlog::for_groups(tables, files, &first_popped, |topic| tables.groups_of_topic(topic))
    }

    /// Like [`Self::of`], but takes every message for unconsumed.
    pub fn with_consumed(tables: &Tables, files: &ConsumeQueues) -> Backlog {
        Backlog::for_groups(tables, files, &HashMap::new(), |_| Vec::new())
    }

    /// Leaves the messages of these topics out.
    pub fn without(mut self, topics: &[String]) -> Backlog {
        let topics = HashSet::<&str>::from_iter(topics.iter().map(String::as_str));
        self.queues.retain(|queue| !topics.contains(&**queue.topic.name()));
        self
    }

    fn for_groups(
        tables: &Tables,
        files: &ConsumeQueues,
        first_popped: &HashMap<(TopicKey, u32), u64>,
        groups_of: impl Fn(&TopicKey) -> Vec<Arc<str>>,
    ) -> Backlog {
        let mut queues = Vec::new();
        let goes_with_log =
            |topic: &Arc<Topic>| !names::is_waiting_topic(topic.name()) && tables.history(topic.key()).is_none();
        for topic in tables.topics().into_iter().filter(goes_with_log) {
            let groups = groups_of(topic.key());
            for queue in 0..topic.queue_count() {
                let passed = groups.iter().map(|group| tables.offset(group, topic.key(), queue).unwrap_or(0)).min();
                let popped = first_popped.get(&(topic.key().clone(), queue)).copied().unwrap_or(u64::MAX);
                let offsets = passed.unwrap_or(0).min(popped).max(topic.min_offset(queue))..topic.next_offset(queue);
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
