//! Stores where consumer groups stood in a deleted topic. The handlers of pulls and commits then
//! recognise an old offset in a new topic of the same name.
//!
//! ```text
//! DeleteTopic --> a former position for each consumer group and queue
//! the group's offset in the new queue reaches the old queue's end --> the position is forgotten
//! ```
//! A group that never returns gets no offset in the new topic.

use std::collections::BTreeSet;
use std::sync::Arc;

use ledgermq_protocol::names;

use super::live::LiveState;
use crate::tables::{Effect, FormerPosition, FormerQueue, GroupQueue, GroupTopic, Tables, TopicKey};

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

    /// Forgets a former position once the group's offset has passed it. No old offset can then skip
    /// a message. An earlier commit or reset proves nothing about the group's other members.
    pub(super) fn outdate_former_position(&mut self, key: &GroupQueue, offset: u64) {
        if self.former_position(key).is_some_and(|former| offset >= former.highest) {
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
