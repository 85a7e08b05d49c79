//! Committed consumer offsets in memory: by group, then topic key, then queue.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use super::TopicKey;

/// Flag bit in a stored offset that marks a pending reset. Queue offsets use only 63 bits.
const RESET_BIT: u64 = 1 << 63;

/// A consumer group's committed offset in a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CommittedOffset {
    /// Next queue offset to consume, below 2^63.
    pub offset: u64,
    /// Whether the offset comes from a reset that no consumer has picked up yet. Until then commits
    /// do not change it.
    pub is_reset: bool,
}

impl CommittedOffset {
    /// Encodes the offset and the reset flag as one number.
    pub(crate) fn bits(self) -> u64 {
        self.offset | if self.is_reset { RESET_BIT } else { 0 }
    }

    /// Decodes the result of [`Self::bits`].
    pub(crate) fn from_bits(bits: u64) -> Self {
        CommittedOffset { offset: bits & !RESET_BIT, is_reset: bits & RESET_BIT != 0 }
    }
}

/// One entry in the list of a group's committed offsets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupOffset {
    /// The topic's name and the Raft index that created it.
    pub topic: TopicKey,
    /// Id of the queue to which the consumer offset belongs.
    pub queue: u32,
    /// Next queue offset to consume.
    pub offset: u64,
    /// Whether the offset comes from a reset that no consumer has picked up yet.
    pub is_reset: bool,
}

/// All committed offsets.
#[derive(Debug, Default)]
pub struct Offsets {
    /// Offsets by group, topic and queue, encoded by [`CommittedOffset::bits`].
    groups: HashMap<Arc<str>, BTreeMap<TopicKey, BTreeMap<u32, u64>>>,
    /// Index of the topic-group pairs in `groups`, so that deleting a topic need not scan all
    /// groups.
    by_topic: BTreeSet<(TopicKey, Arc<str>)>,
    len: usize,
    /// Number of offsets that come from a reset which no consumer has picked up yet.
    resets: usize,
}

impl Offsets {
    pub(crate) fn get(&self, group: &str, topic: &TopicKey, queue: u32) -> Option<CommittedOffset> {
        self.groups.get(group)?.get(topic)?.get(&queue).copied().map(CommittedOffset::from_bits)
    }

    /// Returns the queues of `topic` in which `group` has an offset, in ascending order.
    pub fn queues<'a>(&'a self, group: &str, topic: &TopicKey) -> impl Iterator<Item = u32> + use<'a> {
        self.groups.get(group).and_then(|topics| topics.get(topic)).into_iter().flat_map(BTreeMap::keys).copied()
    }

    /// Returns a group's offset in each of the first `queues` queues of a topic.
    pub(crate) fn in_topic(&self, group: &str, topic: &TopicKey, queues: u32) -> Vec<Option<u64>> {
        let stored = self.groups.get(group).and_then(|topics| topics.get(topic));
        (0..queues).map(|queue| Some(CommittedOffset::from_bits(*stored?.get(&queue)?).offset)).collect()
    }

    /// Returns the lowest offset of any group in each of the first `queues` queues of a topic. A
    /// missing offset counts as 0. Returns `None` if no group has an offset in the topic.
    pub(crate) fn lowest(&self, topic: &TopicKey, queues: u32) -> Option<Vec<u64>> {
        let mut lowest = None;
        for stored in self.groups_of(topic).map(|group| &self.groups[group][topic]) {
            for (queue, offset) in (0..).zip(lowest.get_or_insert_with(|| vec![u64::MAX; queues as usize])) {
                *offset = stored.get(&queue).map_or(0, |bits| CommittedOffset::from_bits(*bits).offset).min(*offset);
            }
        }
        lowest
    }

    /// Returns the topics in which a group has offsets.
    pub(crate) fn topics_of(&self, group: &str) -> BTreeSet<TopicKey> {
        self.groups.get(group).into_iter().flat_map(BTreeMap::keys).cloned().collect()
    }

    pub(crate) fn set(&mut self, group: &Arc<str>, topic: &TopicKey, queue: u32, committed: CommittedOffset) {
        if !self.groups.contains_key(group) {
            self.groups.insert(group.clone(), BTreeMap::new());
        }
        let topics = self.groups.get_mut(group).expect("it was put in above");
        let queues = match topics.get_mut(topic) {
            Some(queues) => queues,
            None => {
                self.by_topic.insert((topic.clone(), group.clone()));
                topics.entry(topic.clone()).or_default()
            }
        };
        self.resets += usize::from(committed.is_reset);
        match queues.insert(queue, committed.bits()) {
            None => self.len += 1,
            Some(old) => self.resets -= count_reset(old),
        }
    }

    pub(crate) fn remove_topic(&mut self, topic: &TopicKey) {
        for group in self.groups_of(topic).cloned().collect::<Vec<_>>() {
            self.remove(&group, topic);
        }
    }

    pub(crate) fn remove(&mut self, group: &Arc<str>, topic: &TopicKey) {
        let Some(topics) = self.groups.get_mut(group) else { return };
        let Some(queues) = topics.remove(topic) else { return };
        self.len -= queues.len();
        self.resets -= count_resets(&queues);
        if topics.is_empty() {
            self.groups.remove(group);
        }
        self.by_topic.remove(&(topic.clone(), Arc::clone(group)));
    }

    pub(crate) fn remove_group(&mut self, group: &str) {
        if let Some((group, topics)) = self.groups.remove_entry(group) {
            for topic in topics.keys() {
                self.by_topic.remove(&(topic.clone(), group.clone()));
            }
            self.len -= topics.values().map(BTreeMap::len).sum::<usize>();
            self.resets -= topics.values().map(count_resets).sum::<usize>();
        }
    }

    pub(crate) fn of_group(&self, group: &str) -> Vec<GroupOffset> {
        let topics = self.groups.get(group).into_iter().flatten();
        topics
            .flat_map(|(topic, queues)| {
                queues.iter().map(|(&queue, &bits)| {
                    let CommittedOffset { offset, is_reset } = CommittedOffset::from_bits(bits);
                    GroupOffset { topic: topic.clone(), queue, offset, is_reset }
                })
            })
            .collect()
    }

    /// Returns the groups and queues with an offset in `topic`.
    pub(crate) fn of_topic<'a>(&'a self, topic: &'a TopicKey) -> impl Iterator<Item = (&'a Arc<str>, u32)> {
        self.groups_of(topic).flat_map(move |group| self.groups[group][topic].keys().map(move |&queue| (group, queue)))
    }

    /// Returns the groups with an offset in `topic`, sorted.
    pub(crate) fn groups_of<'a>(&'a self, topic: &'a TopicKey) -> impl Iterator<Item = &'a Arc<str>> {
        let from_first = self.by_topic.range((topic.clone(), Arc::from(""))..);
        from_first.take_while(move |(of, _)| of == topic).map(|(_, group)| group)
    }

    /// Returns the sorted names of the groups with offsets.
    pub(crate) fn group_names(&self) -> Vec<Arc<str>> {
        let mut names: Vec<_> = self.groups.keys().cloned().collect();
        names.sort();
        names
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Returns the number of offset resets that no consumer has picked up yet.
    pub(crate) fn resets(&self) -> usize {
        self.resets
    }
}

fn count_reset(bits: u64) -> usize {
    usize::from(CommittedOffset::from_bits(bits).is_reset)
}

fn count_resets(queues: &BTreeMap<u32, u64>) -> usize {
    queues.values().copied().map(count_reset).sum()
}
