//! Keeps a consumer from using a deleted topic's offsets in a new topic of the same name.
//!
//! ```text
//! DeleteTopic --> a former position for each consumer group and queue
//! the group's first pull in the new queue --> TakeUpResets with the pulled offset
//!   the offset lies within the former position --> a pending reset to offset 0
//!   any other offset                           --> the former position is forgotten
//! ```
//! A group that never returns gets no offset in the new topic.

use std::collections::BTreeSet;
use std::sync::Arc;

use ledgermq_protocol::names;

use super::live::LiveState;
use crate::tables::{CommittedOffset, Effect, FormerPosition, FormerQueue, GroupQueue, GroupTopic, Tables, TopicKey};

/// The format level from which the state has former positions.
pub(super) const FORMER_POSITIONS_LEVEL: u32 = 4;

/// Maximum number of former positions. Most topics never return, so the oldest positions go.
pub(super) const FORMER_POSITIONS_MAX: usize = 65_536;

impl LiveState {
    /// Stores the positions of a topic's consumer groups. Call it before the topic is removed.
    pub(super) fn keep_former_positions(&mut self, index: u64, topic: &TopicKey, tables: &Tables) {
        if self.level() < FORMER_POSITIONS_LEVEL {
            return;
        }
        let mut groups = tables.with_offsets(|offsets| BTreeSet::from_iter(offsets.groups_of(topic).cloned()));
        groups.extend(self.changed_groups(topic).cloned());
        groups.retain(|group| {
            let of = GroupTopic { group: Arc::clone(group), topic: topic.clone() };
            !names::is_system_group(group) && self.has_offsets(&of, tables)
        });
        let ends = self.topics[&topic.name].next.clone();
        for group in groups {
            for (queue, end) in (0..).zip(&ends).filter(|(_, end)| **end > 0) {
                let key = GroupQueue { group: Arc::clone(&group), topic: topic.clone(), queue };
                // A consumer that has not followed a reset yet may be anywhere.
                let committed = self.committed(&key, tables).filter(|committed| !committed.is_reset);
                let lowest = committed.map_or(1, |committed| committed.offset.max(1));
                let mut position = FormerPosition { lowest, highest: *end, deleted_index: index };
                // The consumer may still have its offset from an even earlier topic.
                if let Some(earlier) = self.former_position(&key) {
                    position.lowest = position.lowest.min(earlier.lowest);
                    position.highest = position.highest.max(earlier.highest);
                }
                self.set_former_position(former_queue(&key), Some(position));
            }
            self.bound_former_positions();
        }
    }

    /// Applies the offset of a consumer's first pull. Returns a reset if that offset may come from
    /// a deleted topic.
    pub(super) fn judge_first_pull(
        &mut self,
        key: &GroupQueue,
        offset: u64,
        tables: &Tables,
    ) -> Option<CommittedOffset> {
        let former = self.former_position(key)?;
        self.forget_former_position(key);
        former.includes(offset).then(|| self.reset(key, 0, false, tables))
    }

    /// Forgets a former position if a stored offset shows that the group has left it behind. A
    /// commit of offset 0 shows nothing: its consumer may have pulled further in the deleted topic.
    pub(super) fn outdate_former_position(&mut self, key: &GroupQueue, stored: CommittedOffset) {
        let Some(former) = self.former_position(key) else { return };
        if stored.is_reset || (stored.offset > 0 && !former.includes(stored.offset)) {
            self.forget_former_position(key);
        }
    }

    pub(super) fn forget_former_position(&mut self, key: &GroupQueue) {
        if self.former_position(key).is_some() {
            self.set_former_position(former_queue(key), None);
        }
    }

    /// Forgets the positions whose consumer group and topic `goes` selects.
    pub(super) fn forget_former_positions(&mut self, goes: impl Fn(&str, &str) -> bool) {
        for (key, _) in self.former_positions.selected(goes) {
            self.set_former_position(key, None);
        }
    }

    fn former_position(&self, key: &GroupQueue) -> Option<FormerPosition> {
        self.former_positions.get(&key.group, &key.topic.name, key.queue)
    }

    /// Makes room for many positions at once, so that most deletions need no sorting.
    fn bound_former_positions(&mut self) {
        if self.former_positions.len() <= FORMER_POSITIONS_MAX {
            return;
        }
        let mut oldest = self.former_positions.selected(|_, _| true);
        oldest.sort_by_key(|(_, position)| position.deleted_index);
        oldest.truncate(oldest.len() - FORMER_POSITIONS_MAX * 3 / 4);
        oldest.into_iter().for_each(|(key, _)| self.set_former_position(key, None));
    }

    fn set_former_position(&mut self, key: FormerQueue, position: Option<FormerPosition>) {
        self.former_positions.set(&key, position);
        self.effects.push(Effect::FormerPositionSet { key, position });
    }
}

fn former_queue(key: &GroupQueue) -> FormerQueue {
    FormerQueue { topic: Arc::clone(&key.topic.name), group: Arc::clone(&key.group), queue: key.queue }
}
