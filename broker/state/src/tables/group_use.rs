//! Tracks since when consumer groups are unused, and which of them may be deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ledgermq_protocol::names;

use super::{GroupTopic, Tables, TopicKey};
use crate::command::GroupSettings;

/// The consumer groups, split by whether they are marked as unused. Each group is in exactly one
/// collection.
#[derive(Debug, Default)]
pub(super) struct GroupMarks {
    unused_since_ms: BTreeMap<Arc<str>, u64>,
    /// Consumer groups that are not marked as unused. The leader's check, which runs every second,
    /// covers only these, so abandoned groups cost no time.
    unmarked: BTreeSet<Arc<str>>,
}

impl GroupMarks {
    pub(super) fn set(&mut self, group: &Arc<str>, since_ms: Option<u64>) {
        self.remove(group);
        if let Some(since_ms) = since_ms {
            self.unused_since_ms.insert(Arc::clone(group), since_ms);
        } else {
            self.unmarked.insert(Arc::clone(group));
        }
    }

    pub(super) fn remove(&mut self, group: &str) {
        self.unused_since_ms.remove(group);
        self.unmarked.remove(group);
    }
}

impl Tables {
    /// Returns the time since which a consumer group is marked as unused, ms since 1970.
    pub fn unused_since_ms(&self, group: &str) -> Option<u64> {
        self.marks.read().unused_since_ms.get(group).copied()
    }

    /// Returns all consumer groups that are marked as unused, each with the time since which it is
    /// unused, ms since 1970.
    pub fn group_marks(&self) -> BTreeMap<Arc<str>, u64> {
        self.marks.read().unused_since_ms.clone()
    }

    /// Returns the consumer groups that are not marked as unused, sorted by name.
    pub fn unmarked_groups(&self) -> Vec<Arc<str>> {
        self.marks.read().unmarked.iter().cloned().collect()
    }

    /// Whether a consumer group may be deleted as unused: it has been unused since `cutoff_ms` or
    /// earlier, and has no custom settings or pending messages.
    pub fn is_prunable(&self, group: &str, cutoff_ms: u64) -> bool {
        self.unused_since_ms(group).is_some_and(|since_ms| since_ms <= cutoff_ms)
            && !names::is_system_group(group)
            && !self.has_own_settings(group)
            && !self.has_own_messages(group)
            && !self.has_other_readers(group)
    }

    /// Whether another group has offsets in this group's retry or dead-letter topic, which would be
    /// deleted with the group.
    fn has_other_readers(&self, group: &str) -> bool {
        let topics =
            [names::retry_topic(group), names::dlq_topic(group)].into_iter().filter_map(|name| self.topic(&name));
        topics
            .flat_map(|topic| self.groups_of_topic(topic.key()))
            .any(|reader| *reader != *group && !names::is_system_group(&reader))
    }

    fn has_own_settings(&self, group: &str) -> bool {
        let first = GroupTopic { group: group.into(), topic: TopicKey { name: "".into(), incarnation: 0 } };
        let has_mode = self.modes.read().range(first..).next().is_some_and(|(of, _)| *of.group == *group);
        has_mode || self.group(group).is_some_and(|settings| *settings != GroupSettings::standard())
    }

    fn has_own_messages(&self, group: &str) -> bool {
        let has_retries = self.topic(&names::retry_topic(group)).is_some_and(|topic| {
            let done = |queue| self.offset(group, topic.key(), queue).unwrap_or(0).max(topic.min_offset(queue));
            (0..topic.queue_count()).any(|queue| done(queue) < topic.next_offset(queue))
        });
        let has_dead_letters = self.topic(&names::dlq_topic(group)).is_some_and(|topic| {
            (0..topic.queue_count()).any(|queue| topic.min_offset(queue) < topic.next_offset(queue))
        });
        has_retries || has_dead_letters || !self.pops.read().of_group(&group.into()).is_empty()
    }
}
