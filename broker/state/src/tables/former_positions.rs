//! Where consumer groups stood in deleted topics.
//!
//! A running consumer keeps its offset when its topic is deleted. In a new topic of the same name,
//! that offset would skip the first messages.

use std::collections::BTreeMap;
use std::sync::Arc;

use prost::Message;

use super::Tables;

/// A consumer group's queue in any topic of one name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FormerQueue {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The consumer group.
    pub group: Arc<str>,
    /// The queue's id.
    pub queue: u32,
}

/// The offsets that a group's consumer may remember from a deleted queue.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct FormerPosition {
    /// The group's committed offset. It is at least 1, because the offset 0 skips nothing.
    #[prost(uint64, tag = "1")]
    pub(crate) lowest: u64,
    /// The end of the deleted queue.
    #[prost(uint64, tag = "2")]
    pub(crate) highest: u64,
    /// Raft index of the deletion.
    #[prost(uint64, tag = "3")]
    pub(crate) deleted_index: u64,
}

impl FormerPosition {
    /// Whether `offset` may come from the deleted queue.
    pub fn includes(&self, offset: u64) -> bool {
        (self.lowest..=self.highest).contains(&offset)
    }
}

type PositionsInTopic = BTreeMap<(Arc<str>, u32), FormerPosition>;

/// All former positions. They are grouped by topic, so that a pull of any other topic allocates
/// nothing.
#[derive(Debug, Default)]
pub(crate) struct FormerPositions {
    topics: BTreeMap<Arc<str>, PositionsInTopic>,
    len: usize,
}

impl FormerPositions {
    pub(crate) fn get(&self, group: &str, topic: &str, queue: u32) -> Option<FormerPosition> {
        self.topics.get(topic)?.get(&(group.into(), queue)).copied()
    }

    /// Stores a position; `None` deletes it.
    pub(crate) fn set(&mut self, key: &FormerQueue, position: Option<FormerPosition>) {
        let in_topic = self.topics.entry(Arc::clone(&key.topic)).or_default();
        self.len -= in_topic.len();
        match position {
            Some(position) => in_topic.insert((Arc::clone(&key.group), key.queue), position),
            None => in_topic.remove(&(Arc::clone(&key.group), key.queue)),
        };
        self.len += in_topic.len();
        if in_topic.is_empty() {
            self.topics.remove(&key.topic);
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Returns the positions whose consumer group and topic are wanted, sorted by topic.
    pub(crate) fn selected(&self, is_wanted: impl Fn(&str, &str) -> bool) -> Vec<(FormerQueue, FormerPosition)> {
        let mut all = Vec::new();
        for (topic, in_topic) in &self.topics {
            for ((group, queue), position) in in_topic.iter().filter(|((group, _), _)| is_wanted(group, topic)) {
                all.push((
                    FormerQueue { topic: Arc::clone(topic), group: Arc::clone(group), queue: *queue },
                    *position,
                ));
            }
        }
        all
    }
}

impl Tables {
    /// Returns where a consumer group stood in a deleted topic of this name, until the group has
    /// passed that place in the new topic.
    pub fn former_position(&self, group: &str, topic: &str, queue: u32) -> Option<FormerPosition> {
        self.former_positions.read().get(group, topic, queue)
    }

    pub(crate) fn all_former_positions(&self) -> Vec<(FormerQueue, FormerPosition)> {
        self.former_positions.read().selected(|_, _| true)
    }
}
