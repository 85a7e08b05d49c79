//! The stored filters of consumer groups whose members filter a topic differently.

use std::sync::Arc;

use super::{GroupTopic, Tables, TopicKey};
use crate::command::SetMemberFilters;

impl GroupTopic {
    /// Returns the consumer group and the topic that the filters belong to.
    pub fn of_filters(set: &SetMemberFilters) -> Self {
        let topic = TopicKey { name: set.topic.as_str().into(), incarnation: set.incarnation };
        GroupTopic { group: set.group.as_str().into(), topic }
    }
}

impl Tables {
    /// Returns the stored filters of a consumer group's members for a topic.
    pub fn member_filters(&self, group: &str, topic: &TopicKey) -> Option<Arc<SetMemberFilters>> {
        let all = self.member_filters.read();
        // Every pop calls this function, and nearly always the table is empty.
        if all.is_empty() {
            return None;
        }
        all.get(&GroupTopic { group: group.into(), topic: topic.clone() }).cloned()
    }

    /// Returns the stored filters of all consumer groups, sorted by group and topic.
    pub fn all_member_filters(&self) -> Vec<(GroupTopic, Arc<SetMemberFilters>)> {
        self.member_filters.read().iter().map(|(key, set)| (key.clone(), Arc::clone(set))).collect()
    }

    /// Whether `set` would add a pair of consumer group and topic beyond the first `max`.
    pub fn lacks_room_for_filters(&self, set: &SetMemberFilters, max: usize) -> bool {
        let all = self.member_filters.read();
        all.len() >= max && !all.contains_key(&GroupTopic::of_filters(set))
    }

    pub(super) fn set_member_filters(&self, key: &GroupTopic, set: Option<&Arc<SetMemberFilters>>) {
        let mut all = self.member_filters.write();
        match set {
            Some(set) => all.insert(key.clone(), Arc::clone(set)),
            None => all.remove(key),
        };
    }
}
