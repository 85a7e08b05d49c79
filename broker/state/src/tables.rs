//! Applied state in memory, shared with the handlers: topics, subscription groups, queue ends,
//! consumer offsets, queue locks, and messages that are handed out.
//!
//! Only the apply thread writes these tables, once per batch of applied entries, after any write to
//! the store for that batch. Handlers and the leader's proposal checks read them. A pull costs one
//! look-up of the topic here and then loads of atomics. Nothing here blocks for longer than a map
//! operation.
//!
//! Without a read barrier these tables may be stale. A handler that must not return stale data
//! (offsets, MAX_OFFSET) waits for a barrier first.

mod account;
mod catalogue;
mod dedup;
mod former_positions;
mod group_use;
mod history;
mod lease;
mod letters;
mod link;
mod locks;
mod lost;
mod member_filters;
mod offsets;
mod pops;
mod request_mode;
mod resets;
mod starts;
mod store_times;
mod tenants;
mod timer;
mod topic;
mod topic_changes;

use std::collections::{BTreeMap, HashMap};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};

use ledgermq_dledger::FramePos;
use ledgermq_protocol::link::PromotionMark;
use ledgermq_protocol::names;
use ledgermq_protocol::retention::topic_retention_ms;
use parking_lot::RwLock;
use tokio::sync::watch;

pub use account::{AccountEffect, Accounts, QueueBacklog, Statement};
pub use catalogue::{Catalogue, CatalogueChange, CatalogueRow, RowVersion, TOMBSTONES_MAX};
pub use dedup::{CopyId, DedupWindow, FirstCopy};
pub use former_positions::{FormerPosition, FormerQueue};
pub use history::History;
pub use lease::Lease;
pub use locks::{GroupQueue, QueueLock};
pub use lost::{LostOffsets, LostRange};
pub use offsets::{CommittedOffset, GroupOffset};
pub use pops::HandedOutMessage;
pub use request_mode::{GroupMode, GroupTopic};
pub use store_times::StoreTimes;
pub use tenants::{Owned, Owner, Tenants};
pub use timer::{Half, TimerPlace, WaitingCounts};
pub use topic::{Topic, TopicKey};

pub(crate) use account::{has_own_letters, is_owed};
pub(crate) use former_positions::FormerPositions;
pub(crate) use history::lowest_mark;
pub(crate) use letters::letters_key;
pub(crate) use locks::Locks;
pub(crate) use offsets::Offsets;
pub use pops::{PopChange, Pops, QueuePops};
pub use resets::reset_keeps_pops;
pub(crate) use tenants::Holdings;

use crate::command::{
    CatalogueHead, CloseLetters, FIRST_LEVEL, Genesis, GroupSettings, ItemNote, LinkRow, SetAccess, SetGrpc,
    SetMemberFilters,
};
use crate::plant::{self, Bug};

/// A replica's applied state in memory, shared with request handlers through an `Arc`.
#[derive(Debug, Default)]
pub struct Tables {
    topics: RwLock<HashMap<Arc<str>, Arc<Topic>>>,
    /// Number of retry and dead-letter topics.
    group_topics: AtomicUsize,
    /// The latest changes of topics, for the reports to name servers.
    pub topic_changes: RwLock<topic_changes::TopicChanges>,
    groups: RwLock<BTreeMap<Arc<str>, Arc<GroupSettings>>>,
    marks: RwLock<group_use::GroupMarks>,
    offsets: RwLock<Offsets>,
    /// Locked before `offsets` and `pops`.
    accounts: RwLock<Accounts>,
    last_deletion: watch::Sender<u64>,
    locks: RwLock<Locks>,
    pops: RwLock<Pops>,
    modes: RwLock<BTreeMap<GroupTopic, GroupMode>>,
    starts: RwLock<BTreeMap<GroupTopic, u64>>,
    former_positions: RwLock<FormerPositions>,
    member_filters: RwLock<BTreeMap<GroupTopic, Arc<SetMemberFilters>>>,
    closed_letters: RwLock<BTreeMap<(TopicKey, u32), Arc<CloseLetters>>>,
    /// Tells whose a topic or consumer group is. The node sets it, and it is not replicated.
    pub tenants: std::sync::OnceLock<Box<dyn Tenants>>,
    genesis: RwLock<Option<Arc<Genesis>>>,
    /// The Raft group's data format level; 0 means level 1.
    raised_level: AtomicU32,
    access: watch::Sender<Option<Arc<SetAccess>>>,
    grpc: watch::Sender<Option<Arc<SetGrpc>>>,
    catalogue: RwLock<Catalogue>,
    catalogue_head: watch::Sender<Option<Arc<CatalogueHead>>>,
    notes: RwLock<BTreeMap<Arc<str>, ItemNote>>,
    /// The leader's lease from the ordering group. The task that follows the catalogue writes it.
    pub lease: Lease,
    link: RwLock<Option<Arc<LinkRow>>>,
    /// Follows from `link`, and spares each pull that lock.
    is_mirror: AtomicBool,
    /// Follows from `link`, and spares retention the parsing of its JSON.
    promoted: RwLock<Option<PromotionMark>>,
    histories: RwLock<BTreeMap<TopicKey, Arc<History>>>,
    kept: RwLock<FirstKeptFrame>,
    applied: RwLock<FramePos>,
    applied_index: AtomicU64,
    topics_version: AtomicU64,
    groups_version: AtomicU64,
    last_store_ms: AtomicU64,
    set_back_ms: AtomicU64,
    /// Number of offset resets that no consumer has picked up yet. Duplicated here so that every
    /// pull can read it without the lock on the offsets; it is nearly always 0.
    resets: AtomicUsize,
    waiting: RwLock<WaitingCounts>,
}

/// One change of applied state. The effects of a batch of applied entries are collected in log
/// order.
#[derive(Debug, Clone)]
pub enum Effect {
    /// Sets the group's constants.
    Genesis(Arc<Genesis>),
    /// Raises the data format level.
    LevelRaised(u32),
    /// Replaces the table of users and rights.
    AccessSet(Arc<SetAccess>),
    /// Replaces the group's gRPC settings.
    GrpcSet(Arc<SetGrpc>),
    /// Replaces the state of the link.
    LinkSet(Arc<LinkRow>),
    /// Changes the copy of the catalogue.
    CatalogueChanged(CatalogueChange),
    /// Stores the note about an item of the catalogue; `None` deletes the note.
    Noted(Arc<str>, Option<ItemNote>),
    /// Creates or changes a topic.
    TopicPut(Arc<Topic>),
    /// Deletes a topic.
    TopicDropped(Arc<Topic>),
    /// Replaces the state of a topic's history; `None` ends the history.
    HistorySet(TopicKey, Option<Arc<History>>),
    /// Creates or changes a consumer group.
    GroupPut {
        /// The consumer group.
        group: Arc<str>,
        /// Its new settings.
        settings: Arc<GroupSettings>,
    },
    /// Deletes a consumer group.
    GroupDropped {
        /// The consumer group.
        group: Arc<str>,
        /// Whether its offsets are deleted too.
        clean_offsets: bool,
    },
    /// Records since when a consumer group has been unused; `None` clears that record.
    GroupMarked {
        /// The consumer group.
        group: Arc<str>,
        /// The start of the disuse, in ms since 1970.
        unused_since_ms: Option<u64>,
    },
    /// Stores a consumer group's offset in one queue.
    OffsetSet {
        /// The consumer group.
        group: Arc<str>,
        /// The topic.
        topic: TopicKey,
        /// The queue's id.
        queue: u32,
        /// The new offset.
        committed: CommittedOffset,
    },
    /// Deletes a consumer group's offsets in one topic.
    OffsetsRemoved {
        /// The consumer group and the topic.
        key: GroupTopic,
        /// The queues that have an offset.
        queues: Vec<u32>,
    },
    /// Changes the stored parts of the accounts.
    Account(AccountEffect),
    /// Grants or renews the lock of a queue.
    LockSet {
        /// The consumer group and the queue.
        key: GroupQueue,
        /// The holder and its lease.
        lock: QueueLock,
    },
    /// Releases the lock of a queue.
    LockDropped(GroupQueue),
    /// Deletes the stored message ids of a topic that no longer deduplicates. The number is the
    /// Raft index at which the topic's deduplication was turned on.
    DedupEnded(u64),
    /// Changes a consumer group's popped, unacknowledged messages in one queue.
    PopsChanged {
        /// The consumer group and the queue.
        key: GroupQueue,
        /// The changes, in log order.
        changes: Vec<PopChange>,
    },
    /// Stores when a consumer group has started in a topic; `None` deletes the start.
    StartSet {
        /// The consumer group and the topic.
        key: GroupTopic,
        /// The start, in ms since 1970.
        start_ms: Option<u64>,
    },
    /// Sets whether a consumer group pulls or pops a topic; `None` removes the setting.
    ModeSet {
        /// The consumer group and the topic.
        key: GroupTopic,
        /// The new mode.
        mode: Option<GroupMode>,
    },
    /// Stores the filters of a consumer group's members for a topic; `None` deletes the filters.
    MemberFiltersSet {
        /// The consumer group and the topic.
        key: GroupTopic,
        /// The new filters.
        set: Option<Arc<SetMemberFilters>>,
    },
    /// Stores where a consumer group stood in a deleted queue; `None` forgets that.
    FormerPositionSet {
        /// The consumer group and the queue.
        key: FormerQueue,
        /// The new position.
        position: Option<FormerPosition>,
    },
    /// Stores the closed dead letters of a queue; `None` deletes its row.
    LettersClosed {
        /// The topic and the queue's id.
        key: (TopicKey, u32),
        /// The new row.
        row: Option<Arc<CloseLetters>>,
    },
    /// Deletes the messages before this frame. The state machine sets the queues' minimum offsets
    /// separately.
    Truncated(FirstKeptFrame),
}

/// The first log frame whose messages retention has not deleted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct FirstKeptFrame {
    /// Raft index of the first retained frame; 0 until retention first deletes something.
    pub index: u64,
    /// Log position of the first retained frame, which is a segment's first byte.
    pub pos: u64,
}

impl Tables {
    /// Returns the topic with this name.
    pub fn topic(&self, name: &str) -> Option<Arc<Topic>> {
        self.topics.read().get(name).cloned()
    }

    /// Returns all topics, sorted by name.
    pub fn topics(&self) -> Vec<Arc<Topic>> {
        let mut all = self.topics_unsorted();
        all.sort_unstable_by(|a, b| a.name().cmp(b.name()));
        all
    }

    /// Returns all topics in no fixed order. Sorting 10,000 topics takes several milliseconds.
    pub fn topics_unsorted(&self) -> Vec<Arc<Topic>> {
        self.topics.read().values().cloned().collect()
    }

    /// Returns the topics with a retention of their own, sorted by name, each with that time in ms.
    pub fn topics_with_retention(&self) -> Vec<(Arc<Topic>, u64)> {
        let with_ms = |topic: &Arc<Topic>| {
            topic_retention_ms(&topic.settings().attributes).map(|retention_ms| (Arc::clone(topic), retention_ms))
        };
        let mut all: Vec<_> = self.topics.read().values().filter_map(with_ms).collect();
        all.sort_unstable_by(|(a, _), (b, _)| a.name().cmp(b.name()));
        all
    }

    /// Returns the topics with deduplication, sorted by name.
    pub fn dedup_topics(&self) -> Vec<Arc<Topic>> {
        let mut all: Vec<_> = self.topics.read().values().filter(|topic| topic.dedup().is_some()).cloned().collect();
        all.sort_by(|a, b| a.name().cmp(b.name()));
        all
    }

    /// Number of all topics.
    pub fn topic_count(&self) -> usize {
        self.topics.read().len()
    }

    /// Number of retry and dead-letter topics.
    pub fn group_topic_count(&self) -> usize {
        self.group_topics.load(Ordering::Relaxed)
    }

    /// Number of subscription groups.
    pub fn group_count(&self) -> usize {
        self.groups.read().len()
    }

    /// Returns the settings of the subscription group with this name.
    pub fn group(&self, name: &str) -> Option<Arc<GroupSettings>> {
        self.groups.read().get(name).cloned()
    }

    /// Returns all subscription groups, sorted by name.
    pub fn groups(&self) -> Vec<(Arc<str>, Arc<GroupSettings>)> {
        self.groups_after("", usize::MAX)
    }

    /// Returns the first `max` subscription groups whose names sort after `name`.
    pub fn groups_after(&self, name: &str, max: usize) -> Vec<(Arc<str>, Arc<GroupSettings>)> {
        self.groups_among(name, max, |_| true)
    }

    /// Like [`Self::groups_after`], for the groups that `is_wanted` selects.
    pub fn groups_among(
        &self,
        after: &str,
        max: usize,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Vec<(Arc<str>, Arc<GroupSettings>)> {
        let groups = self.groups.read();
        let behind = groups.range::<str, _>((Bound::Excluded(after), Bound::Unbounded));
        behind
            .filter(|(name, _)| is_wanted(name))
            .take(max)
            .map(|(name, group)| (name.clone(), group.clone()))
            .collect()
    }

    /// Returns the committed offset of `group` in a queue of a topic. Offsets in a deleted topic of
    /// the same name do not count.
    pub fn offset(&self, group: &str, topic: &TopicKey, queue: u32) -> Option<u64> {
        self.offsets.read().get(group, topic, queue).map(|committed| committed.offset)
    }

    /// Returns the offset of the group's pending reset in a queue: a reset that no consumer has
    /// picked up yet.
    pub fn reset(&self, group: &str, topic: &TopicKey, queue: u32) -> Option<u64> {
        if !self.has_resets() {
            return None;
        }
        let committed = self.offsets.read().get(group, topic, queue)?;
        committed.is_reset.then_some(committed.offset)
    }

    /// Whether any offset reset is pending. Costs one atomic load.
    pub fn has_resets(&self) -> bool {
        self.resets.load(Ordering::Acquire) > 0
    }

    /// Returns all committed offsets of `group`, sorted by topic key and queue.
    pub fn group_offsets(&self, group: &str) -> Vec<GroupOffset> {
        self.offsets.read().of_group(group)
    }

    /// Returns the sorted names of the groups with committed offsets, including groups that were
    /// deleted without their offsets.
    pub fn groups_with_offsets(&self) -> Vec<Arc<str>> {
        self.offsets.read().group_names()
    }

    /// Returns the sorted names of the groups with a committed offset in a topic. Offsets in a
    /// deleted topic of the same name do not count.
    pub fn groups_of_topic(&self, topic: &TopicKey) -> Vec<Arc<str>> {
        self.offsets.read().groups_of(topic).cloned().collect()
    }

    /// Number of committed offsets.
    pub fn offset_count(&self) -> usize {
        self.offsets.read().len()
    }

    /// Returns the lock on a queue, even if its lease has run out: only apply decides expiry.
    pub fn lock(&self, key: &GroupQueue) -> Option<QueueLock> {
        self.locks.read().get(key).cloned()
    }

    /// Whether a member of `group` holds a queue lock at `at_ms` (ms since 1970), which shows that
    /// the group consumes in order.
    pub fn consumes_in_order(&self, group: &str, at_ms: u64) -> bool {
        self.locks.read().any_of(&group.into(), at_ms)
    }

    /// Returns all queue locks, sorted by group, topic and queue.
    pub fn locks(&self) -> Vec<(GroupQueue, QueueLock)> {
        self.locks.read().iter().map(|(key, lock)| (key.clone(), lock.clone())).collect()
    }

    /// Returns the number of queue locks.
    pub fn lock_count(&self) -> usize {
        self.locks.read().len()
    }

    /// Returns a consumer group's offset in a queue, and whether it comes from a reset that no
    /// consumer has picked up yet.
    pub fn committed(&self, key: &GroupQueue) -> Option<CommittedOffset> {
        self.offsets.read().get(&key.group, &key.topic, key.queue)
    }

    /// Returns the state of a message that was handed out to a group and is not acknowledged.
    pub fn handed_out(&self, key: &GroupQueue, offset: u64) -> Option<HandedOutMessage> {
        self.pops.read().get(key, offset).copied()
    }

    /// Returns all popped, unacknowledged messages, sorted by consumer group, topic, queue and
    /// offset.
    pub fn all_handed_out(&self) -> Vec<(GroupQueue, u64, HandedOutMessage)> {
        let pops = self.pops.read();
        let of_queue = |(key, queue): (&GroupQueue, &QueuePops)| {
            queue.iter().map(|(offset, handed)| (key.clone(), offset, *handed)).collect::<Vec<_>>()
        };
        pops.iter().flat_map(of_queue).collect()
    }

    /// Returns the number of popped, unacknowledged messages.
    pub fn handed_out_count(&self) -> usize {
        self.pops.read().len()
    }

    /// Calls `visit` with the popped, unacknowledged messages. The apply thread cannot change them
    /// during the call.
    pub fn with_pops<R>(&self, visit: impl FnOnce(&Pops) -> R) -> R {
        visit(&self.pops.read())
    }

    /// Returns a group's request mode (pull or POP) for a topic, if one was set.
    pub fn mode(&self, key: &GroupTopic) -> Option<GroupMode> {
        self.modes.read().get(key).copied()
    }

    /// Returns all request modes that were set, sorted by group and topic.
    pub fn modes(&self) -> Vec<(GroupTopic, GroupMode)> {
        self.modes.read().iter().map(|(key, mode)| (key.clone(), *mode)).collect()
    }

    /// Returns the topics for which a consumer group's request mode was set.
    pub fn topics_with_mode(&self, group: &str) -> Vec<Arc<str>> {
        let first = GroupTopic { group: group.into(), topic: TopicKey { name: "".into(), incarnation: 0 } };
        let modes = self.modes.read();
        modes
            .range(first..)
            .take_while(|(of, _)| *of.group == *group)
            .map(|(of, _)| Arc::clone(&of.topic.name))
            .collect()
    }

    /// Returns the consumer groups and topics whose request mode was set to PULL.
    pub fn set_to_pull(&self) -> Vec<GroupTopic> {
        self.modes.read().iter().filter(|(_, mode)| !mode.pops).map(|(key, _)| key.clone()).collect()
    }

    /// Returns the number of entries in [`Self::modes`], without copying them.
    pub fn mode_count(&self) -> usize {
        self.modes.read().len()
    }

    /// Returns the Raft group's constants; `None` until its first command (genesis) is applied.
    pub fn genesis(&self) -> Option<Arc<Genesis>> {
        self.genesis.read().clone()
    }

    /// Returns the data format level of applied state: the initial level, or the highest that it
    /// was raised to.
    pub fn level(&self) -> u32 {
        self.raised_level.load(Ordering::Acquire).max(FIRST_LEVEL)
    }

    /// Returns this Raft group's copy of the access control table. Rights are never checked against
    /// this copy, because it is outdated while the log is replayed. The node keeps the table in
    /// force separately.
    pub fn access(&self) -> Option<Arc<SetAccess>> {
        self.access.borrow().clone()
    }

    /// Returns a receiver that is notified when the Raft group's copy of the access control table
    /// ([`Self::access`]) changes.
    pub fn watch_access(&self) -> watch::Receiver<Option<Arc<SetAccess>>> {
        self.access.subscribe()
    }

    /// Returns the members' gRPC addresses, and the key that signs receipt handles, transaction ids
    /// and recall handles.
    pub fn grpc(&self) -> Option<Arc<SetGrpc>> {
        self.grpc.borrow().clone()
    }

    /// Returns a watch on [`Self::grpc`].
    pub fn watch_grpc(&self) -> watch::Receiver<Option<Arc<SetGrpc>>> {
        self.grpc.subscribe()
    }

    /// Returns a row of this Raft group's copy of the catalogue.
    pub fn catalogue_row(&self, key: &str) -> Option<CatalogueRow> {
        self.catalogue.read().row(key)
    }

    /// Returns how far the Raft group has copied the catalogue; `None` if it has none yet.
    pub fn catalogue_head(&self) -> Option<Arc<CatalogueHead>> {
        self.catalogue_head.borrow().clone()
    }

    /// Returns a watch on [`Self::catalogue_head`], which changes with every row.
    pub fn watch_catalogue(&self) -> watch::Receiver<Option<Arc<CatalogueHead>>> {
        self.catalogue_head.subscribe()
    }

    /// Visits the copy of the catalogue. The apply thread cannot change it during the call.
    pub fn with_catalogue<R>(&self, visit: impl FnOnce(&Catalogue) -> R) -> R {
        visit(&self.catalogue.read())
    }

    /// Whether the key of any note begins with `prefix`.
    pub fn has_note_under(&self, prefix: &str) -> bool {
        let from_prefix = (Bound::Included(prefix), Bound::Unbounded);
        self.notes.read().range::<str, _>(from_prefix).next().is_some_and(|(key, _)| key.starts_with(prefix))
    }

    /// Visits the notes about the catalogue's items, by the items' keys.
    pub fn with_notes<R>(&self, visit: impl FnOnce(&BTreeMap<Arc<str>, ItemNote>) -> R) -> R {
        visit(&self.notes.read())
    }

    /// Returns the start of the retained part of the log.
    pub fn kept(&self) -> FirstKeptFrame {
        *self.kept.read()
    }

    /// Returns the position of the last applied frame.
    pub fn applied(&self) -> FramePos {
        *self.applied.read()
    }

    /// Returns the Raft index of the last applied frame. All effects up to it are visible here.
    pub fn applied_index(&self) -> u64 {
        self.applied_index.load(Ordering::Acquire)
    }

    /// Returns the Raft index of the last creation, change or deletion of a topic. Name servers use
    /// it as the data version. Equal values mean equal topics on every replica.
    pub fn topics_version(&self) -> u64 {
        self.topics_version.load(Ordering::Acquire)
    }

    /// Returns the Raft index of the last creation, change or deletion of a subscription group.
    pub fn groups_version(&self) -> u64 {
        self.groups_version.load(Ordering::Acquire)
    }

    /// Returns the latest timestamp of an applied message or pop, ms since 1970; 0 if there is
    /// none.
    pub fn last_store_ms(&self) -> u64 {
        self.last_store_ms.load(Ordering::Acquire)
    }

    /// Returns the numbers of pending delayed and half messages.
    pub fn waiting(&self) -> WaitingCounts {
        *self.waiting.read()
    }

    /// Publishes the effects of a batch of applied entries, and then its applied position. The
    /// caller has already updated the queue offsets.
    pub fn publish(&self, effects: &[Effect], at: AppliedMarks) {
        // A reader must not see a moved offset without the losses that were settled for it.
        let changes_accounts = effects.iter().any(|effect| matches!(effect, Effect::Account(_)));
        let mut accounts = changes_accounts.then(|| self.accounts.write());
        // A pull must not see a recreated topic without the former positions in the deleted one.
        let mut former_positions = None;
        for effect in effects {
            match effect {
                Effect::Account(change) => accounts.iter_mut().for_each(|accounts| accounts.take(change)),
                Effect::OffsetsRemoved { key, .. } => self.offsets.write().remove(&key.group, &key.topic),
                Effect::Genesis(genesis) => *self.genesis.write() = Some(genesis.clone()),
                Effect::LevelRaised(level) => self.raised_level.store(*level, Ordering::Release),
                Effect::AccessSet(set) => drop(self.access.send_replace(Some(Arc::clone(set)))),
                Effect::GrpcSet(set) => drop(self.grpc.send_replace(Some(Arc::clone(set)))),
                Effect::LinkSet(link) => self.set_link(Some(Arc::clone(link))),
                Effect::CatalogueChanged(change) => {
                    self.catalogue.write().take(change);
                    self.catalogue_head.send_replace(Some(Arc::clone(&change.head)));
                }
                Effect::Noted(key, Some(note)) => _ = self.notes.write().insert(Arc::clone(key), *note),
                Effect::Noted(key, None) => _ = self.notes.write().remove(key),
                Effect::TopicPut(topic) => {
                    let is_new = self.topics.write().insert(topic.name().clone(), topic.clone()).is_none();
                    if is_new && names::is_group_topic(topic.name()) {
                        self.group_topics.fetch_add(1, Ordering::Relaxed);
                    }
                    self.topic_changes.write().note(topic.name());
                }
                Effect::TopicDropped(topic) => {
                    self.topics.write().remove(topic.name());
                    if names::is_group_topic(topic.name()) {
                        self.group_topics.fetch_sub(1, Ordering::Relaxed);
                    }
                    self.topic_changes.write().note(topic.name());
                    if !plant::on(Bug::IncarnationIgnored) {
                        self.offsets.write().remove_topic(topic.key());
                    }
                }
                Effect::GroupPut { group, settings } => {
                    self.groups.write().insert(group.clone(), settings.clone());
                    self.marks.write().set(group, None);
                }
                Effect::GroupDropped { group, clean_offsets } => {
                    self.groups.write().remove(group);
                    self.marks.write().remove(group);
                    if *clean_offsets {
                        self.offsets.write().remove_group(group);
                    }
                }
                Effect::GroupMarked { group, unused_since_ms } => self.marks.write().set(group, *unused_since_ms),
                Effect::OffsetSet { group, topic, queue, committed } => {
                    self.offsets.write().set(group, topic, *queue, *committed);
                }
                Effect::LockSet { key, lock } => self.locks.write().set(key.clone(), lock.clone()),
                Effect::LockDropped(key) => {
                    self.locks.write().remove(key);
                }
                Effect::PopsChanged { key, changes } => self.pops.write().change(key, changes),
                Effect::StartSet { key, start_ms } => self.set_start(key, *start_ms),
                Effect::ModeSet { key, mode: Some(mode) } => {
                    self.modes.write().insert(key.clone(), *mode);
                }
                Effect::ModeSet { key, mode: None } => {
                    self.modes.write().remove(key);
                }
                Effect::MemberFiltersSet { key, set } => self.set_member_filters(key, set.as_ref()),
                Effect::FormerPositionSet { key, position } => {
                    former_positions.get_or_insert_with(|| self.former_positions.write()).set(key, *position);
                }
                Effect::LettersClosed { key, row } => self.set_closed_letters(key, row.as_ref()),
                Effect::HistorySet(topic, history) => self.set_history(topic, history.as_ref()),
                Effect::Truncated(kept) => *self.kept.write() = *kept,
                // The in-memory deduplication window was already dropped with the topic or its old
                // settings.
                Effect::DedupEnded(_) => {}
            }
        }
        drop(accounts);
        if effects.iter().any(|effect| matches!(effect, Effect::Account(change) if change.is_deletion())) {
            self.last_deletion.send_replace(at.frame.index);
        }
        if !effects.is_empty() {
            self.resets.store(self.offsets.read().resets(), Ordering::Release);
        }
        drop(former_positions);
        self.topics_version.store(at.topics_version, Ordering::Release);
        self.groups_version.store(at.groups_version, Ordering::Release);
        self.set_back_ms.store(at.set_back_ms, Ordering::Release);
        self.last_store_ms.store(at.last_store_ms, Ordering::Release);
        *self.waiting.write() = at.waiting;
        *self.applied.write() = at.frame;
        self.applied_index.store(at.frame.index, Ordering::Release);
    }

    /// Replaces the content with that of `other`, a snapshot's state, and leaves `other` empty.
    pub fn take_over(&self, other: &Tables) {
        // A pull that finds a new topic must wait for its former positions and resets.
        let mut former_positions = self.former_positions.write();
        *former_positions = std::mem::take(&mut *other.former_positions.write());
        *self.topics.write() = std::mem::take(&mut *other.topics.write());
        self.group_topics.store(other.group_topic_count(), Ordering::Relaxed);
        self.topic_changes.write().note_all();
        *self.groups.write() = std::mem::take(&mut *other.groups.write());
        *self.marks.write() = std::mem::take(&mut *other.marks.write());
        let mut accounts = self.accounts.write();
        *accounts = std::mem::take(&mut *other.accounts.write());
        *self.offsets.write() = std::mem::take(&mut *other.offsets.write());
        self.resets.store(self.offsets.read().resets(), Ordering::Release);
        *self.locks.write() = std::mem::take(&mut *other.locks.write());
        *self.pops.write() = std::mem::take(&mut *other.pops.write());
        drop((accounts, former_positions));
        *self.starts.write() = std::mem::take(&mut *other.starts.write());
        *self.modes.write() = std::mem::take(&mut *other.modes.write());
        *self.member_filters.write() = std::mem::take(&mut *other.member_filters.write());
        *self.closed_letters.write() = std::mem::take(&mut *other.closed_letters.write());
        *self.genesis.write() = other.genesis.write().take();
        self.raised_level.store(other.raised_level.load(Ordering::Acquire), Ordering::Release);
        self.access.send_replace(other.access.send_replace(None));
        self.grpc.send_replace(other.grpc.send_replace(None));
        *self.notes.write() = std::mem::take(&mut *other.notes.write());
        *self.catalogue.write() = std::mem::take(&mut *other.catalogue.write());
        self.catalogue_head.send_replace(other.catalogue_head.send_replace(None));
        self.set_link(other.link());
        *self.histories.write() = std::mem::take(&mut *other.histories.write());
        *self.kept.write() = other.kept();
        self.topics_version.store(other.topics_version(), Ordering::Release);
        self.groups_version.store(other.groups_version(), Ordering::Release);
        self.set_back_ms.store(other.set_back_ms.load(Ordering::Acquire), Ordering::Release);
        self.last_store_ms.store(other.last_store_ms(), Ordering::Release);
        *self.waiting.write() = other.waiting();
        *self.applied.write() = other.applied();
        self.applied_index.store(other.applied_index(), Ordering::Release);
    }

    /// Returns a watch that changes when a topic with consumer groups loses messages. Its value is
    /// the applied index at that time.
    pub fn watch_deletions(&self) -> watch::Receiver<u64> {
        self.last_deletion.subscribe()
    }

    /// Visits the committed offsets, for apply and the digest.
    pub fn with_offsets<R>(&self, visit: impl FnOnce(&Offsets) -> R) -> R {
        visit(&self.offsets.read())
    }
}

/// The tables' applied position, with the counters that are published together with it.
#[derive(Debug, Clone, Copy, Default)]
pub struct AppliedMarks {
    pub(crate) frame: FramePos,
    pub(crate) topics_version: u64,
    pub(crate) groups_version: u64,
    pub(crate) last_store_ms: u64,
    pub(crate) set_back_ms: u64,
    pub(crate) waiting: WaitingCounts,
}
