//! Applies commands that mark consumer groups as unused, and that delete (prune) them.

use ledgermq_protocol::message::properties::{self, name};
use ledgermq_protocol::message::record::RecordRef;
use ledgermq_protocol::names;

use super::live::LiveState;
use crate::command::{Command, MarkGroups, PruneGroups};
use crate::tables::{Effect, Tables};

impl LiveState {
    /// Clears the "unused" mark of each consumer group that `command` uses. The same log entry both
    /// uses the group and clears the mark, so a crash cannot separate the two. At data format level
    /// 1 no group is ever marked.
    pub(super) fn clear_marks(&mut self, command: &Command) {
        command.each_touched_group(|group| self.clear_mark(group));
    }

    /// Clears a consumer group's "unused" mark when a delayed or half message targets its retry or
    /// dead-letter topic. Otherwise deleting the unused group would drop the message with the
    /// topic.
    pub(super) fn clear_mark_for(&mut self, waiting: &RecordRef<'_>) {
        if !self.marked.is_empty()
            && let Some(group) = properties::get(waiting.properties(), name::REAL_TOPIC).and_then(names::topic_group)
        {
            self.clear_mark(group);
        }
    }

    pub(super) fn clear_mark(&mut self, group: &str) {
        if let Some(group) = self.marked.take(group) {
            self.effects.push(Effect::GroupMarked { group, unused_since_ms: None });
        }
    }

    /// Marks the named consumer groups as unused. Runs after [`Self::clear_marks`], which has
    /// removed their old marks.
    pub(super) fn mark_groups(&mut self, mark: &MarkGroups) {
        if mark.unused_since_ms.is_none() {
            return;
        }
        for (group, _) in mark.groups.iter().filter_map(|group| self.groups.get_key_value(group.as_str())) {
            self.marked.insert(group.clone());
            self.effects.push(Effect::GroupMarked { group: group.clone(), unused_since_ms: mark.unused_since_ms });
        }
    }

    pub(super) fn prune_groups(&mut self, index: u64, prune: PruneGroups, tables: &Tables) {
        self.delete_topics(
            index,
            prune.groups.iter().flat_map(|group| [names::retry_topic(group), names::dlq_topic(group)]),
            tables,
        );
        self.delete_groups(index, prune.groups, true, tables);
    }
}
