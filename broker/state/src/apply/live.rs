//! The working state to which the next frame is applied. It includes the changes of the current,
//! unfinished batch of applied entries.
//!
//! Other threads read the in-memory tables, which show the state after the last *finished* batch of
//! applied entries. The working state is one batch ahead, and collects the [`Effect`]s that will
//! bring the tables up to date.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use ledgermq_protocol::link::Stage;

use super::offsets::ChangedOffsets;
use super::timers::LiveTimers;
use crate::command::{
    Booking, Command, Genesis, GroupSettings, LockQueues, PutSubscriptionGroup, PutTopic, QueueOfTopic, SetAccess,
    SetGrpc, UnlockQueues,
};
use crate::stamp::incarnation_of;
use crate::tables::{
    Accounts, Catalogue, DedupWindow, Effect, FirstKeptFrame, FormerPositions, GroupMode, GroupQueue, GroupTopic,
    History, Locks, Pops, QueueLock, Tables, Topic, TopicKey,
};

/// Number of extra expired locks that each lock command removes, so that the locks of departed
/// clients do not pile up.
const EXPIRED_LOCKS_DROPPED: usize = 64;

/// The state as of the last applied frame, visible only to the apply thread.
#[derive(Default)]
pub(super) struct LiveState {
    pub(super) topics: HashMap<Arc<str>, LiveTopic>,
    pub(super) groups: HashMap<Arc<str>, Arc<GroupSettings>>,
    /// The consumer groups that are marked as unused.
    pub(super) marked: HashSet<Arc<str>>,
    pub(super) locks: Locks,
    /// Pending offset resets, which no consumer has picked up yet.
    pub(super) resets: BTreeMap<GroupQueue, u64>,
    pub(super) former_positions: FormerPositions,
    /// Popped messages that are not yet acknowledged.
    pub(super) pops: Pops,
    pub(super) modes: BTreeMap<GroupTopic, GroupMode>,
    /// When each consumer group has started in each topic, in ms since 1970.
    pub(super) starts: BTreeMap<GroupTopic, u64>,
    /// The consumer groups and topics for which the filters of the members are stored.
    pub(super) with_member_filters: BTreeSet<GroupTopic>,
    pub(super) closed_letters: BTreeMap<(TopicKey, u32), Arc<crate::command::CloseLetters>>,
    pub(super) genesis: Option<Arc<Genesis>>,
    /// The Raft group's data format level; `None` at level 1.
    pub(super) raised_level: Option<u32>,
    /// The newest access control table (users and policies) applied so far.
    pub(super) access: Option<Arc<SetAccess>>,
    /// The members' gRPC addresses, and the key that signs receipt handles, transaction ids and
    /// recall handles.
    pub(super) grpc: Option<Arc<SetGrpc>>,
    pub(super) catalogue: Catalogue,
    /// `None` until the Raft group has had a link.
    pub(super) link_stage: Option<Stage>,
    /// Start of the retained part of the log.
    pub(super) kept: FirstKeptFrame,
    pub(super) timers: LiveTimers,
    pub(super) last_store_ms: u64,
    /// The time to which the log was last set back, or 0.
    pub(super) set_back_ms: u64,
    pub(super) topics_version: u64,
    pub(super) groups_version: u64,
    pub(super) accounts: Accounts,
    /// The cause and the times of the command that is being applied, if it deletes or skips.
    pub(super) booking: Booking,
    /// Raft index of the command that is being applied.
    pub(super) command_index: u64,
    pub(super) changed_offsets: ChangedOffsets,
    /// The books that the current batch of applied entries has changed or deleted.
    pub(super) changed_books: BTreeSet<GroupTopic>,
    /// The topics whose deletions the current batch of applied entries has changed.
    pub(super) changed_deletions: BTreeSet<TopicKey>,
    /// State changes made by the current batch of applied entries, not yet visible to readers.
    pub(super) effects: Vec<Effect>,
}

/// A topic and the offset ranges of its queues.
pub(super) struct LiveTopic {
    pub(super) topic: Arc<Topic>,
    pub(super) next: Vec<u64>,
    /// Offset of each queue's first message in the log.
    pub(super) local: Vec<u64>,
    pub(super) history: Option<Arc<History>>,
    /// For each queue, a log position that none of its local messages precedes; 0 if unknown.
    /// Saves one read per queue each time retention deletes old messages.
    pub(super) local_pos: Vec<u64>,
    /// Log position of each queue's last message; `u64::MAX` until a message arrives after startup.
    /// With it, retention can tell without a disk read that a queue loses all its messages.
    pub(super) last_pos: Vec<u64>,
    /// Index of each queue in the list of queues changed by the current batch of applied entries;
    /// [`UNTOUCHED`] if it has no new message.
    pub(super) touched: Vec<usize>,
}

/// Value in [`LiveTopic::touched`] for a queue that has no new message in the current batch of
/// applied entries.
pub(super) const UNTOUCHED: usize = usize::MAX;

impl LiveTopic {
    pub(super) fn new(topic: Arc<Topic>) -> Self {
        let next: Vec<u64> = (0..topic.queue_count()).map(|queue| topic.next_offset(queue)).collect();
        let local: Vec<u64> = (0..topic.queue_count()).map(|queue| topic.local_offsets(queue).start).collect();
        let (local_pos, touched) = (vec![0; next.len()], vec![UNTOUCHED; next.len()]);
        let last_pos = vec![u64::MAX; next.len()];
        LiveTopic { topic, next, local, history: None, local_pos, last_pos, touched }
    }
}

impl LiveState {
    /// Applies the command of log entry `index`. `tables` show the state before the current batch
    /// of applied entries.
    ///
    /// Parts that cannot be carried out are skipped silently, in the same way on every replica. A
    /// client that waits for an invalid command has already got its error from the leader.
    pub(super) fn command(&mut self, index: u64, command: Command, tables: &Tables) {
        self.clear_marks(&command);
        match command {
            Command::Genesis(genesis) => self.genesis(index, genesis, tables),
            Command::PutTopic(put) | Command::PutHalfTopic(put) => {
                self.book_read_queues(&put, tables);
                self.put_topic(index, put);
            }
            Command::DeleteTopic(delete) => self.delete_topics(index, [delete.topic], tables),
            Command::PutSubscriptionGroup(put) => self.put_group(index, put, tables),
            Command::DeleteSubscriptionGroup(delete) => {
                self.delete_groups(index, [delete.group], delete.clean_offsets, tables);
            }
            Command::CommitOffsets(commit) => {
                self.set_offsets(commit, tables, |live, key, offset| live.commit(key, offset, tables));
            }
            Command::ResetOffsets(reset) => self.reset_offsets(reset, tables),
            Command::TakeUpResets(taken) => self.set_offsets(taken, tables, Self::take_up),
            Command::NoteLosses(name) => self.note_losses(&name, tables),
            Command::InheritBooks(inherit) => self.inherit_books(inherit),
            Command::NoteRestore(note) => self.note_restore(note),
            Command::RemoveOffsets(name) => self.remove_offsets(&name, tables),
            Command::LockQueues(lock) => self.lock_queues(&lock),
            Command::UnlockQueues(unlock) => self.unlock_queues(&unlock),
            Command::PopMessages(pop) => self.pop(index, &pop, tables),
            Command::AckMessages(ack) => self.ack(&ack),
            Command::ChangeInvisibleTime(change) => self.change_invisible_time(index, &change),
            Command::RenewPops(renewal) => self.renew(&renewal),
            Command::SetRequestMode(set) => self.set_request_mode(&set),
            Command::SetStart(set) => self.set_start(&set),
            Command::SetMemberFilters(set) => self.set_member_filters(set),
            Command::CloseLetters(close) => self.close_letters(close),
            Command::RaiseLevel(step) => self.raise_level(step.level, step.at_ms),
            Command::MarkGroups(mark) => self.mark_groups(&mark),
            Command::PruneGroups(prune) => self.prune_groups(index, prune, tables),
            Command::SetAccess(set) => self.set_access(set),
            Command::SetGrpc(set) => self.set_grpc(set),
            Command::SetCatalogue(set) => self.effects.extend(self.catalogue.apply(*set).map(Effect::CatalogueChanged)),
            Command::NotedChange(noted) => {
                // The notes come first, so that no reader sees an operator's change without them.
                self.effects.extend(noted.items.iter().map(|key| Effect::Noted(key.as_str().into(), noted.note)));
                if let Some(change) = noted.change() {
                    self.command(index, change, tables);
                }
            }
            Command::Booked(_)
            | Command::TruncatePrefix(_)
            | Command::TrimQueues(_)
            | Command::ChangeHistory(_)
            | Command::MoveTimers(_)
            | Command::CheckHalves(_)
            | Command::SetTimeBack(_)
            | Command::ExtendTrail(_)
            | Command::SetLink(_) => {
                unreachable!("BrokerMachine applies this command itself, because it needs files or the state database")
            }
        }
    }

    fn genesis(&mut self, index: u64, genesis: Genesis, tables: &Tables) {
        if self.genesis.is_some() {
            return;
        }
        self.raise_level(genesis.log_format, 0);
        let genesis = Arc::new(genesis);
        self.effects.push(Effect::Genesis(genesis.clone()));
        genesis.topics.iter().for_each(|put| self.put_topic(index, put.clone()));
        genesis.groups.iter().for_each(|put| self.put_group(index, put.clone(), tables));
        self.genesis = Some(genesis);
    }

    /// Stores an access control table unless the stored one is as new or newer. A late proposal
    /// must not restore a revoked right.
    fn set_access(&mut self, mut set: SetAccess) {
        if self.access.as_ref().is_none_or(|stored| set.is_newer_than(stored)) {
            // Copy the table: a slice of the frame would keep the log's whole read buffer in
            // memory.
            set.table = Bytes::copy_from_slice(&set.table);
            let set = Arc::new(set);
            self.effects.push(Effect::AccessSet(Arc::clone(&set)));
            self.access = Some(set);
        }
    }

    /// Stores the members' new gRPC addresses, but keeps the Raft group's first signing key. A new
    /// key would invalidate the receipt handles that clients hold.
    fn set_grpc(&mut self, mut set: SetGrpc) {
        if let Some(stored) = &self.grpc {
            set.key.clone_from(&stored.key);
        }
        let set = Arc::new(set);
        self.effects.push(Effect::GrpcSet(Arc::clone(&set)));
        self.grpc = Some(set);
    }

    fn put_topic(&mut self, index: u64, put: PutTopic) {
        let topic = match self.topics.get_mut(put.topic.as_str()) {
            Some(_) if !put.replace => return,
            Some(live) => {
                let former = live.topic.dedup().map(DedupWindow::since);
                live.topic = Arc::new(live.topic.with_settings(put.settings, index));
                if live.topic.dedup().is_none() {
                    self.effects.extend(former.map(Effect::DedupEnded));
                }
                let queues = live.topic.queue_count() as usize;
                live.next.resize(queues, 0);
                live.local.resize(queues, 0);
                live.local_pos.resize(queues, 0);
                live.last_pos.resize(queues, u64::MAX);
                live.touched.resize(queues, UNTOUCHED);
                live.topic.clone()
            }
            None => {
                let key = TopicKey { name: put.topic.into(), incarnation: incarnation_of(index) };
                let topic = Arc::new(Topic::new(key, put.settings));
                self.topics.insert(topic.name().clone(), LiveTopic::new(topic.clone()));
                topic
            }
        };
        self.topics_version = index;
        self.effects.push(Effect::TopicPut(topic));
    }

    /// Deletes topics with their queue locks, pending offset resets and POP state. Scans each table
    /// once for all topics.
    pub(super) fn delete_topics(&mut self, index: u64, names: impl IntoIterator<Item = String>, tables: &Tables) {
        let mut topics = Vec::new();
        for name in names {
            let Some(key) = self.topics.get(name.as_str()).map(|live| live.topic.key().clone()) else { continue };
            self.keep_former_positions(index, &key, tables);
            self.close_books(&key, tables);
            topics.extend(self.topics.remove(&key.name));
        }
        if topics.is_empty() {
            return;
        }
        self.topics_version = index;
        let keys: BTreeSet<&TopicKey> = topics.iter().map(|live| live.topic.key()).collect();
        let goes = |topic: &TopicKey| keys.contains(topic);
        self.drop_locks(self.locks.of_topics(goes));
        self.resets.retain(|key, _| !goes(&key.topic));
        self.forget_pops(self.pops.of_topics(goes), |of| goes(&of.topic));
        self.forget_member_filters(|of| goes(&of.topic));
        self.forget_closed_letters(goes);
        self.forget_starts(|of| goes(&of.topic));
        self.drop_idle_books(&keys);
        for live in topics {
            self.effects.extend(live.topic.dedup().map(|window| Effect::DedupEnded(window.since())));
            self.effects.extend(live.history.map(|_| Effect::HistorySet(live.topic.key().clone(), None)));
            self.effects.push(Effect::TopicDropped(live.topic));
        }
    }

    fn put_group(&mut self, index: u64, put: PutSubscriptionGroup, tables: &Tables) {
        if self.groups.contains_key(put.group.as_str()) && !put.replace {
            return;
        }
        let group: Arc<str> = put.group.into();
        let settings = Arc::new(put.settings);
        if self.groups.insert(group.clone(), settings.clone()).is_none() {
            self.open_own_books(&group, tables);
        }
        self.groups_version = index;
        self.effects.push(Effect::GroupPut { group, settings });
    }

    /// Deletes consumer groups with their locks and, optionally, their offsets. Scans each table
    /// once for all groups.
    pub(super) fn delete_groups(
        &mut self,
        index: u64,
        names: impl IntoIterator<Item = String>,
        clean_offsets: bool,
        tables: &Tables,
    ) {
        let groups: BTreeSet<Arc<str>> = names.into_iter().map(Arc::from).collect();
        for group in &groups {
            self.settle_own_books(group, tables);
            if self.groups.remove(group).is_some() {
                self.groups_version = index;
            }
            self.drop_locks(self.locks.of_group(group));
        }
        self.forget_member_filters(|of| groups.contains(&of.group));
        // Clean up even for a consumer group that no longer exists: an earlier deletion may have
        // left its offsets and POP state.
        if clean_offsets {
            self.forget_offsets(&groups, tables);
            self.forget_former_positions(|group, _| groups.contains(group));
            groups.iter().for_each(|group| self.drop_books(group, |_| true));
            self.resets.retain(|key, _| !groups.contains(&key.group));
            let queues = groups.iter().flat_map(|group| self.pops.of_group(group)).collect();
            self.forget_pops(queues, |of| groups.contains(&of.group));
            self.forget_starts(|of| groups.contains(&of.group));
        }
        self.effects.extend(groups.into_iter().map(|group| Effect::GroupDropped { group, clean_offsets }));
    }

    /// Grants each lock that is free, expired or held by the same client, and leaves the others
    /// unchanged. Uses the time in the command, never the replica's clock.
    fn lock_queues(&mut self, lock: &LockQueues) {
        self.drop_locks(self.locks.expired(lock.at_ms, EXPIRED_LOCKS_DROPPED + lock.queues.len()));
        let (group, client_id): (Arc<str>, Arc<str>) = (lock.group.as_str().into(), lock.client_id.as_str().into());
        for queue in &lock.queues {
            let Some(key) = self.lock_key(&group, queue) else { continue };
            let holder = self.locks.get(&key);
            if holder.is_some_and(|holder| holder.client_id != client_id && holder.expires_ms > lock.at_ms) {
                continue;
            }
            let lock = QueueLock { client_id: client_id.clone(), expires_ms: lock.at_ms.saturating_add(lock.lease_ms) };
            self.locks.set(key.clone(), lock.clone());
            self.effects.push(Effect::LockSet { key, lock });
        }
    }

    fn unlock_queues(&mut self, unlock: &UnlockQueues) {
        let group: Arc<str> = unlock.group.as_str().into();
        let is_held = |key: &GroupQueue| {
            let holder = self.locks.get(key);
            holder.is_some_and(|holder| *holder.client_id == *unlock.client_id)
        };
        let asked = unlock.queues.iter().filter_map(|queue| self.lock_key(&group, queue));
        let held: Vec<GroupQueue> = asked.filter(is_held).collect();
        self.drop_locks(held);
    }

    /// Returns the lock key for a queue, or `None` if the queue does not exist.
    fn lock_key(&self, group: &Arc<str>, queue: &QueueOfTopic) -> Option<GroupQueue> {
        let topic = &self.topics.get(queue.topic.as_str())?.topic;
        let there = topic.incarnation() == queue.incarnation && queue.queue < topic.queue_count();
        there.then(|| GroupQueue { group: group.clone(), topic: topic.key().clone(), queue: queue.queue })
    }

    fn drop_locks(&mut self, keys: Vec<GroupQueue>) {
        for key in keys {
            if self.locks.remove(&key).is_some() {
                self.effects.push(Effect::LockDropped(key));
            }
        }
    }
}
