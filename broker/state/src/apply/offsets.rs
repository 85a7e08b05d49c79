//! Applies commits, resets and removals of consumer offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::live::LiveState;
use crate::command::{AccountName, CommitOffsets, OffsetCommit};
use crate::plant::{self, Bug};
use crate::tables::{CommittedOffset, Effect, GroupQueue, GroupTopic, Offsets, Tables, TopicKey, reset_keeps_pops};

/// The offsets that the current batch of applied entries has changed, by topic, group and queue.
/// `None` stands for a removed offset.
pub(super) type ChangedOffsets = BTreeMap<(TopicKey, Arc<str>, u32), Option<CommittedOffset>>;

impl LiveState {
    /// Returns a consumer group's offset in a queue, including changes of the current batch of
    /// applied entries.
    pub(super) fn committed(&self, key: &GroupQueue, tables: &Tables) -> Option<CommittedOffset> {
        let changed = self.changed_offsets.get(&(key.topic.clone(), Arc::clone(&key.group), key.queue));
        changed.copied().unwrap_or_else(|| tables.committed(key))
    }

    /// Returns the queues of a topic in which a consumer group has an offset.
    pub(super) fn queues_with_offset(&self, of: &GroupTopic, tables: &Tables) -> BTreeSet<u32> {
        let mut queues = tables.with_offsets(|offsets| BTreeSet::from_iter(offsets.queues(&of.group, &of.topic)));
        for (queue, committed) in self.changed_in(of) {
            match committed {
                Some(_) => queues.insert(queue),
                None => queues.remove(&queue),
            };
        }
        queues
    }

    /// Like [`Self::queues_with_offset`], but stops at the first queue.
    pub(super) fn has_offsets(&self, of: &GroupTopic, tables: &Tables) -> bool {
        let is_kept = |queue| !self.changed_offsets.contains_key(&(of.topic.clone(), Arc::clone(&of.group), queue));
        self.changed_in(of).any(|(_, committed)| committed.is_some())
            || tables.with_offsets(|offsets| offsets.queues(&of.group, &of.topic).any(is_kept))
    }

    /// Whether any consumer group has an offset in a topic. An offset that the current batch has
    /// removed must not count, because each replica cuts its batches differently.
    pub(super) fn has_any_offset(&self, topic: &TopicKey, tables: &Tables) -> bool {
        let is_kept =
            |group: &Arc<str>, queue| !self.changed_offsets.contains_key(&(topic.clone(), group.clone(), queue));
        let has_kept_offset = |offsets: &Offsets| {
            offsets.groups_of(topic).any(|group| offsets.queues(group, topic).any(|queue| is_kept(group, queue)))
        };
        self.changed_groups(topic).next().is_some() || tables.with_offsets(has_kept_offset)
    }

    fn changed_in(&self, of: &GroupTopic) -> impl Iterator<Item = (u32, Option<CommittedOffset>)> {
        let key = |queue| (of.topic.clone(), Arc::clone(&of.group), queue);
        self.changed_offsets.range(key(0)..=key(u32::MAX)).map(|((.., queue), committed)| (*queue, *committed))
    }

    /// Returns the consumer groups that have got an offset in a topic during the current batch.
    pub(super) fn changed_groups(&self, topic: &TopicKey) -> impl Iterator<Item = &Arc<str>> {
        let from_first = self.changed_offsets.range((topic.clone(), Arc::from(""), 0)..);
        let changes = from_first.take_while(move |((of, ..), _)| of == topic);
        changes.filter(|(_, committed)| committed.is_some()).map(|((_, group, _), _)| group)
    }

    /// Stores an offset. Every change of an offset comes through here, so the account sees it.
    /// `start` is the offset from which the consumer has read, if the command names it.
    pub(super) fn store_offset(
        &mut self,
        key: GroupQueue,
        start: Option<u64>,
        committed: CommittedOffset,
        tables: &Tables,
    ) {
        self.outdate_former_position(&key, committed.offset);
        self.book_move(&key, committed.offset, tables);
        // A reset has booked all offsets that it passes as skipped.
        if !committed.is_reset {
            self.book_lost(&key, start, committed.offset, tables);
        }
        let GroupQueue { group, topic, queue } = key;
        self.changed_offsets.insert((topic.clone(), Arc::clone(&group), queue), Some(committed));
        self.effects.push(Effect::OffsetSet { group, topic, queue, committed });
    }

    /// Applies each valid consumer offset in a command. `set` returns the value to store, or `None`
    /// to ignore the offset.
    pub(super) fn set_offsets(
        &mut self,
        command: CommitOffsets,
        tables: &Tables,
        set: impl Fn(&mut Self, &GroupQueue, u64) -> Option<CommittedOffset>,
    ) {
        for commit in command.offsets {
            let Some((group, _)) = self.groups.get_key_value(commit.group.as_str()) else { continue };
            let Some(live) = self.topics.get(commit.topic.as_str()) else { continue };
            let alive = live.topic.incarnation() == commit.incarnation || plant::on(Bug::IncarnationIgnored);
            let reached = live.next.get(commit.queue as usize).is_some_and(|next| commit.offset <= *next);
            if !alive || !reached {
                continue;
            }
            let key = GroupQueue { group: group.clone(), topic: live.topic.key().clone(), queue: commit.queue };
            if let Some(committed) = set(self, &key, commit.offset) {
                self.store_offset(key, None, committed, tables);
            }
        }
    }

    /// Applies a consumer's offset commit. It is ignored while an offset reset is pending, because
    /// the consumer may not know of the reset.
    ///
    /// In POP mode, a commit that would move the offset back is ignored too. It comes from a former
    /// pull consumer, and the later messages have already been popped.
    pub(super) fn commit(&mut self, key: &GroupQueue, offset: u64, tables: &Tables) -> Option<CommittedOffset> {
        if let Some(end) = self.restored_end_before(key, offset, tables) {
            self.resets.insert(key.clone(), end);
            return Some(CommittedOffset { offset: end, is_reset: true });
        }
        let is_behind = self.pops_topic(key) && self.committed(key, tables).is_some_and(|at| at.offset > offset);
        (!self.resets.contains_key(key) && !is_behind).then_some(CommittedOffset { offset, is_reset: false })
    }

    /// Applies a reset. A group without an account starts at the targets, and skips nothing.
    pub(super) fn reset_offsets(&mut self, reset: CommitOffsets, tables: &Tables) {
        let account = |it: &OffsetCommit| {
            let topic = self.topics.get(it.topic.as_str())?.topic.key().clone();
            Some(GroupTopic { group: it.group.as_str().into(), topic })
        };
        let mut accounts = BTreeSet::from_iter(reset.offsets.iter().filter_map(account));
        accounts.retain(|of| self.has_account(of, tables));
        self.set_offsets(reset, tables, |live, key, offset| {
            let has_account = accounts.contains(&GroupTopic { group: key.group.clone(), topic: key.topic.clone() });
            Some(live.reset(key, offset, has_account, tables))
        });
    }

    /// Resets a group's offset, and forgets the unacknowledged popped messages that the reset
    /// repeats or skips.
    fn reset(&mut self, key: &GroupQueue, offset: u64, has_account: bool, tables: &Tables) -> CommittedOffset {
        let from = self.committed(key, tables).map(|committed| committed.offset);
        let keeps_pops = reset_keeps_pops(self.level(), from, offset, self.booking.skips_popped);
        if has_account {
            self.book_skip(key, offset, !keeps_pops, tables);
        }
        self.forget_pops_from(key.clone(), if keeps_pops { offset } else { 0 });
        self.resets.insert(key.clone(), offset);
        CommittedOffset { offset, is_reset: true }
    }

    /// Ends a pending offset reset because a consumer has resumed from `offset`. Does nothing if a
    /// later reset has set another offset.
    pub(super) fn take_up(&mut self, key: &GroupQueue, offset: u64) -> Option<CommittedOffset> {
        (self.resets.get(key) == Some(&offset)).then(|| {
            self.resets.remove(key);
            CommittedOffset { offset, is_reset: false }
        })
    }

    /// Removes a consumer group's offsets in a topic, with its popped messages, start and account.
    pub(super) fn remove_offsets(&mut self, name: &AccountName, tables: &Tables) {
        let topic = self.topics.get(name.topic.as_str()).map(|live| live.topic.key().clone());
        topic.iter().for_each(|topic| self.settle_letters(topic, tables));
        self.drop_books(&name.group, |topic| *topic.name == name.topic);
        self.forget_former_positions(|group, topic| group == name.group && topic == name.topic);
        let Some(topic) = topic else { return };
        let of = GroupTopic { group: name.group.as_str().into(), topic };
        let queues = Vec::from_iter(self.queues_with_offset(&of, tables));
        for &queue in &queues {
            let key = GroupQueue { group: Arc::clone(&of.group), topic: of.topic.clone(), queue };
            self.resets.remove(&key);
            self.forget_pops_from(key, 0);
            self.changed_offsets.insert((of.topic.clone(), Arc::clone(&of.group), queue), None);
        }
        self.forget_starts(|other| *other == of);
        // A group's account in its own topics needs no offset, so it begins anew.
        if self.has_account(&of, tables) {
            self.open_book(&of);
        }
        self.effects.push(Effect::OffsetsRemoved { key: of, queues });
    }

    /// Returns the topics in which any of these consumer groups has an offset.
    fn topics_with_offsets(&self, groups: &BTreeSet<Arc<str>>, tables: &Tables) -> BTreeSet<TopicKey> {
        let changed = self.changed_offsets.keys().filter(|(_, group, _)| groups.contains(group));
        let mut all = BTreeSet::from_iter(changed.map(|(topic, group, _)| (group.clone(), topic.clone())));
        for group in groups {
            let stored = tables.with_offsets(|offsets| offsets.topics_of(group));
            all.extend(stored.into_iter().map(|topic| (group.clone(), topic)));
        }
        let all = all.into_iter().map(|(group, topic)| GroupTopic { group, topic });
        all.filter(|of| self.has_offsets(of, tables)).map(|of| of.topic).collect()
    }

    /// Hides all offsets of these deleted consumer groups from the rest of the current batch.
    pub(super) fn forget_offsets(&mut self, groups: &BTreeSet<Arc<str>>, tables: &Tables) {
        for topic in self.topics_with_offsets(groups, tables) {
            self.settle_letters(&topic, tables);
        }
        let changed = self.changed_offsets.iter_mut().filter(|((_, group, _), _)| groups.contains(group));
        changed.for_each(|(_, committed)| *committed = None);
        for group in groups {
            let stored = tables.group_offsets(group).into_iter();
            self.changed_offsets.extend(stored.map(|it| ((it.topic, Arc::clone(group), it.queue), None)));
        }
    }
}
