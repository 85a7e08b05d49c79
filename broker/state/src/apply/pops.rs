//! Applies POP commands: tracks which messages are handed out to consumers, and until when they are
//! invisible.
//!
//! ```text
//! group offset: all earlier messages were handed out once
//! one row per unacknowledged message: invisible until, delivery count
//!
//! PopMessages --> expired rows first, then new messages from the offset, which advances
//! AckMessages --> rows deleted
//! ```
//! If two pops want the same message, the first in log order gets it. Apply decides this only from
//! the applied state and the time that the leader wrote into the command. So the leader need not
//! track uncommitted pops: the losing pop gets nothing and tries again.

use std::sync::Arc;

use super::live::LiveState;
use crate::command::{AckMessages, ChangeInvisibleTime, HandOut, PopMessages, PoppedQueue, RenewPops, SetRequestMode};
use crate::plant::{self, Bug};
use crate::tables::{
    CommittedOffset, Effect, GroupMode, GroupQueue, GroupTopic, HandedOutMessage, PopChange, QueuePops, Tables,
    TopicKey,
};

impl LiveState {
    /// Applies a pop: hands out those of the requested messages that no other consumer currently
    /// holds.
    pub(super) fn pop(&mut self, index: u64, pop: &PopMessages, tables: &Tables) {
        self.last_store_ms = self.last_store_ms.max(pop.at_ms);
        let Some((group, _)) = self.groups.get_key_value(pop.group.as_str()) else { return };
        let group = group.clone();
        for of in &pop.queues {
            let Some(key) = self.queue_of(&group, &pop.topic, pop.incarnation, of.queue) else { continue };
            let held = self.pops.queue(&key);
            if pop.ordered && held.is_some_and(|held| is_blocked(held, pop)) {
                continue;
            }
            let committed = self.committed(&key, tables);
            let next = self.topics[&key.topic.name].next[of.queue as usize];
            let goes_on = of.to <= next && committed.is_none_or(|committed| committed.offset == of.from);
            let changes = self.granted(index, pop, of, &key, goes_on);
            self.change_pops(key.clone(), changes);
            let now = CommittedOffset { offset: of.to, is_reset: false };
            if goes_on && committed != Some(now) {
                self.resets.remove(&key);
                self.store_offset(key, Some(of.from), now, tables);
            }
        }
    }

    /// Returns the messages of one queue that a pop gets, with their new state.
    fn granted(
        &self,
        index: u64,
        pop: &PopMessages,
        of: &PoppedQueue,
        key: &GroupQueue,
        goes_on: bool,
    ) -> Vec<PopChange> {
        let first = self.topics[&key.topic.name].first(of.queue);
        let held = self.pops.queue(key);
        let fresh = of.fresh.iter().filter(|_| goes_on).map(|offset| (*offset, true));
        let wanted = of.again.iter().map(|offset| (*offset, false)).chain(fresh);
        let granted = wanted.filter(|(offset, _)| *offset >= first).filter_map(|(offset, is_new)| {
            let times = match held.and_then(|held| held.get(offset)) {
                None if is_new => 1,
                // Skip this message: it was acknowledged after the pop's request handler selected
                // it.
                None => return None,
                Some(held) if held.visible_ms <= pop.at_ms || plant::on(Bug::InvisibleIgnored) => {
                    held.times.saturating_add(1)
                }
                Some(held) if is_same_attempt(held, pop) => held.times,
                Some(_) => return None,
            };
            let handed = HandedOutMessage {
                by: index,
                popped_ms: pop.at_ms,
                visible_ms: visible_ms(pop.at_ms, pop.invisible_ms),
                times,
                attempt: pop.attempt,
            };
            Some((offset, Some(handed)))
        });
        granted.collect()
    }

    /// Applies a POP acknowledgement: forgets the acknowledged messages, except those that have
    /// been popped again since.
    pub(super) fn ack(&mut self, ack: &AckMessages) {
        for hand_out in &ack.acks {
            if let Some((key, _)) = self.present(hand_out) {
                self.change_pops(key, vec![(hand_out.offset, None)]);
            }
        }
    }

    /// Changes a popped message's invisible time, which also gives it a new receipt handle.
    pub(super) fn change_invisible_time(&mut self, index: u64, change: &ChangeInvisibleTime) {
        self.last_store_ms = self.last_store_ms.max(change.at_ms);
        let Some((key, held)) = self.present(&change.hand_out) else { return };
        let now = HandedOutMessage {
            by: index,
            popped_ms: change.at_ms,
            visible_ms: visible_ms(change.at_ms, change.invisible_ms),
            times: held.times,
            attempt: 0,
        };
        self.change_pops(key, vec![(change.hand_out.offset, Some(now))]);
    }

    /// Changes the invisible time of popped messages, unless they have been handed out again since.
    pub(super) fn renew(&mut self, renewal: &RenewPops) {
        self.last_store_ms = self.last_store_ms.max(renewal.at_ms);
        let visible_ms = visible_ms(renewal.at_ms, renewal.invisible_ms);
        for hand_out in &renewal.hand_outs {
            if let Some((key, held)) = self.present(hand_out) {
                self.change_pops(key, vec![(hand_out.offset, Some(HandedOutMessage { visible_ms, ..held }))]);
            }
        }
    }

    pub(super) fn set_request_mode(&mut self, set: &SetRequestMode) {
        let Some((group, _)) = self.groups.get_key_value(set.group.as_str()) else { return };
        let Some(live) = self.topics.get(set.topic.as_str()) else { return };
        if live.topic.incarnation() != set.incarnation {
            return;
        }
        let key = GroupTopic { group: group.clone(), topic: live.topic.key().clone() };
        let mode = GroupMode { pops: set.pops, shared_by: set.shared_by };
        self.modes.insert(key.clone(), mode);
        self.effects.push(Effect::ModeSet { key, mode: Some(mode) });
    }

    /// Whether the group is set to POP mode for this topic.
    pub(super) fn pops_topic(&self, key: &GroupQueue) -> bool {
        let of = || GroupTopic { group: key.group.clone(), topic: key.topic.clone() };
        !self.modes.is_empty() && self.modes.get(&of()).is_some_and(|mode| mode.pops)
    }

    /// Forgets the popped, unacknowledged messages of `queues`, and removes the pull-or-POP mode
    /// settings that `modes_of` selects.
    pub(super) fn forget_pops(&mut self, queues: Vec<GroupQueue>, modes_of: impl Fn(&GroupTopic) -> bool) {
        for key in queues {
            self.forget_pops_from(key, 0);
        }
        let modes: Vec<GroupTopic> = self.modes.keys().filter(|of| modes_of(of)).cloned().collect();
        for key in modes {
            self.modes.remove(&key);
            self.effects.push(Effect::ModeSet { key, mode: None });
        }
    }

    /// Forgets the popped, unacknowledged messages of one queue from the offset `first` on.
    pub(super) fn forget_pops_from(&mut self, key: GroupQueue, first: u64) {
        let held = self.pops.queue(&key).into_iter().flat_map(QueuePops::iter);
        let changes = held.filter(|(offset, _)| *offset >= first).map(|(offset, _)| (offset, None)).collect();
        self.change_pops(key, changes);
    }

    /// Forgets the popped, unacknowledged messages that the selected topics have lost, since they
    /// cannot be delivered again.
    pub(super) fn forget_deleted_pops(&mut self, is_selected: impl Fn(&TopicKey) -> bool, tables: &Tables) {
        let mut gone = Vec::new();
        for (key, held) in self.pops.iter().filter(|(key, _)| is_selected(&key.topic)) {
            let first = self.topics[&key.topic.name].first(key.queue);
            let before: Vec<PopChange> =
                held.iter().take_while(|(offset, _)| *offset < first).map(|(offset, _)| (offset, None)).collect();
            if !before.is_empty() {
                gone.push((key.clone(), first, before));
            }
        }
        for (key, first, changes) in gone {
            self.book_popped(&key, first, tables);
            self.change_pops(key, changes);
        }
    }

    pub(super) fn change_pops(&mut self, key: GroupQueue, changes: Vec<PopChange>) {
        if !changes.is_empty() {
            self.pops.change(&key, &changes);
            self.effects.push(Effect::PopsChanged { key, changes });
        }
    }

    /// Returns the popped message that the receipt `hand_out` names, unless it has since been
    /// acknowledged or popped again.
    fn present(&self, hand_out: &HandOut) -> Option<(GroupQueue, HandedOutMessage)> {
        let HandOut { group, topic, incarnation, queue, offset, popped_ms } = hand_out;
        let key = self.queue_of(&group.as_str().into(), topic, *incarnation, *queue)?;
        let held = *self.pops.get(&key, *offset)?;
        (held.popped_ms == *popped_ms || plant::on(Bug::StaleAckTaken)).then_some((key, held))
    }

    /// Returns the map key for a consumer group's state in a queue, or `None` if the queue does not
    /// exist.
    fn queue_of(&self, group: &Arc<str>, topic: &str, incarnation: u64, queue: u32) -> Option<GroupQueue> {
        let topic = &self.topics.get(topic)?.topic;
        let key: &TopicKey = topic.key();
        let is_there = key.incarnation == incarnation && queue < topic.queue_count();
        is_there.then(|| GroupQueue { group: group.clone(), topic: key.clone(), queue })
    }
}

/// Returns when a popped message becomes visible again. That is at least 1 ms after the pop, so
/// that two deliveries of a message never have the same time.
fn visible_ms(at_ms: u64, invisible_ms: u64) -> u64 {
    at_ms.saturating_add(invisible_ms.max(1))
}

/// Whether another pop attempt still holds a message of this queue, which blocks an ordered pop.
fn is_blocked(held: &QueuePops, pop: &PopMessages) -> bool {
    held.in_hand(pop.at_ms).any(|held| !is_same_attempt(held, pop))
}

fn is_same_attempt(held: &HandedOutMessage, pop: &PopMessages) -> bool {
    pop.ordered && pop.attempt != 0 && held.attempt == pop.attempt
}
