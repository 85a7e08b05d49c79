//! Applies the command that stores the filters of a consumer group's members.

use std::sync::Arc;

use super::live::LiveState;
use crate::command::SetMemberFilters;
use crate::tables::{Effect, GroupTopic};

impl LiveState {
    /// Stores or deletes the filters. Does nothing if their consumer group or topic is gone.
    pub(super) fn set_member_filters(&mut self, set: SetMemberFilters) {
        let key = GroupTopic::of_filters(&set);
        let has_topic = self.topics.get(&key.topic.name).is_some_and(|live| *live.topic.key() == key.topic);
        if set.filters.is_empty() {
            self.forget_member_filters(|of| *of == key);
        } else if has_topic && self.groups.contains_key(&key.group) {
            self.with_member_filters.insert(key.clone());
            self.effects.push(Effect::MemberFiltersSet { key, set: Some(Arc::new(set)) });
        }
    }

    /// Deletes the stored filters of the consumer groups and topics that `goes` selects.
    pub(super) fn forget_member_filters(&mut self, goes: impl Fn(&GroupTopic) -> bool) {
        let gone = self.with_member_filters.extract_if(.., goes);
        self.effects.extend(gone.map(|key| Effect::MemberFiltersSet { key, set: None }));
    }
}
