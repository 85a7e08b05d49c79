//! The byte layout of the store's keys and values (docs/internals/formats.md). Integers in keys are
//! big-endian, so that keys sort numerically. Names never contain a zero byte, which therefore
//! terminates them.
//!
//! ```text
//! meta     a name, see `meta`                                     protobuf, or a number
//! topics   topic                                                  protobuf TopicRow
//! groups   group                                                  protobuf GroupSettings
//! offsets  group 0 topic 0 u64 incarnation u32 queue              u64 offset, its highest bit set by a reset
//! locks    group 0 topic 0 u64 incarnation u32 queue              u64 end of the lease, ms | client id
//! pops     group 0 topic 0 u64 incarnation u32 queue u64 offset   u64 visible ms | u64 popped ms | u32 times |
//!                                                                 u64 entry | u64 attempt
//! modes    group 0 topic 0 u64 incarnation                        u8 1 pops, 0 pulls | u32 shared by
//! queues   topic 0 u64 incarnation u32 queue                      u64 first offset | u64 next offset
//! dedup    u64 index of the entry that turned it on |             16 bytes id | u32 queue | u64 queue offset |
//!          u64 physical offset                                    u64 store ms
//! timers   u64 due ms | u64 first position                        u64 position | u32 size
//! halves   u64 first position                                     u64 position | u32 size | u64 queue offset |
//!                                                                 u32 checks | u64 next check ms, 0 when parked |
//!                                                                 producer group
//! half_checks   producer group 0 u64 due ms u64 first position    nothing
//! timer_places  u64 position                                      u64 due ms, 0 for a half message |
//!                                                                 u64 first position | u32 size
//! index    u64 start of the run | u64 hash | u64 store ms | u64 physical offset      nothing
//! ```

use bytes::Bytes;
use ledgermq_dledger::{AppliedState, FramePos, LogPos, MemberInfo, Membership};
use prost::Message;
use uuid::Uuid;

use crate::command::{TimerRef, TopicSettings};
use crate::tables::{
    CopyId, FirstCopy, FormerQueue, GroupMode, GroupQueue, GroupTopic, Half, HandedOutMessage, LostRange, QueueLock,
    TimerPlace, TopicKey, WaitingCounts,
};

/// Size in bytes of the fixed fields in a half message's row, which precede the producer group's
/// name.
const HALF_FIXED_LEN: usize = 32;

/// Keys of the store's `Meta` column family.
pub(crate) mod meta {
    /// Key of the [`super::AppliedRow`], which holds the position of the last applied entry.
    pub(crate) const APPLIED: &[u8] = b"applied";
    /// Key of the [`super::MembershipRow`]; absent until the first membership change.
    pub(crate) const MEMBERSHIP: &[u8] = b"membership";
    /// Key under which the command that initialized the Raft group is stored.
    pub(crate) const GENESIS: &[u8] = b"genesis";
    /// Key of the `u64` Raft index up to which the ConsumeQueue files are durable.
    pub(crate) const QUEUES_SYNCED: &[u8] = b"cq_synced";
    /// Key of the [`super::IndexSyncedRow`], which says up to where in the log the key index is
    /// durable.
    pub(crate) const INDEX_SYNCED: &[u8] = b"index_synced";
    /// Key of the [`super::KeepRow`], which holds the start of the retained log; absent until
    /// retention first deletes something.
    pub(crate) const KEEP: &[u8] = b"keep";
    /// Key of the state's data format level, a `u32`; absent at level 1.
    pub(crate) const LEVEL: &[u8] = b"level";
    /// Key of the access control table, stored as the newest applied `SetAccess` command without
    /// its header; absent until the first such command.
    pub(crate) const ACCESS: &[u8] = b"access";
    /// Key of the row that holds the Raft group's first signing key and its members' latest gRPC
    /// addresses, as a `SetGrpc` command. The row is absent until the first such command.
    pub(crate) const GRPC: &[u8] = b"grpc";
    /// Key prefix, followed by a consumer group's name. The value is the `u64` time since which the
    /// group is unused, ms since 1970. Exists from data format level 2 on.
    pub(crate) const UNUSED_PREFIX: &[u8] = b"unused\0";
    /// Key prefix, followed by a consumer group and a topic as in the family `modes`. The value is
    /// a `SetMemberFilters` command without its header. Exists from data format level 3 on.
    pub(crate) const MEMBER_FILTERS_PREFIX: &[u8] = b"filters\0";
    /// Key prefix, followed by a topic's `u64` incarnation, a `u32` queue and the topic's name. The
    /// value is a `CloseLetters` command without its header. Exists from data format level 4 on.
    pub(crate) const CLOSED_LETTERS_PREFIX: &[u8] = b"letters\0";
    /// Key prefix, followed by a `u32` queue, a consumer group, a zero byte and a topic's name. The
    /// value is a `FormerPosition`. Exists from data format level 4 on.
    pub(crate) const FORMER_PREFIX: &[u8] = b"former\0";
    /// Key of the link's state, a `LinkRow`; absent until the group has had a link.
    pub(crate) const LINK: &[u8] = b"link";
    /// Key of the catalogue's head; absent until the group has a catalogue.
    pub(crate) const CATALOGUE: &[u8] = b"catalogue";
    /// Key prefix, followed by the key of a row of the catalogue. The value is a `StoredRow`.
    pub(crate) const ROW_PREFIX: &[u8] = b"row\0";
    /// Key prefix, followed by the key of an item of the catalogue. The value is an `ItemNote`.
    pub(crate) const NOTE_PREFIX: &[u8] = b"note\0";
    /// Key prefix, followed by a consumer group and a topic as in the family `modes`. The value is
    /// the `u64` time of the group's start, ms since 1970. Exists from data format level 3 on.
    pub(crate) const START_PREFIX: &[u8] = b"start\0";
    /// Key prefix, followed by a topic's name. The value is its `History`. Exists from data format
    /// level 3 on.
    pub(crate) const HISTORY_PREFIX: &[u8] = b"history\0";
    /// Key prefix of the rows that list the packs of the history. Exists from data format level 3
    /// on.
    pub(crate) const PACKS_PREFIX: &[u8] = b"packs\0";
    /// Key prefix of the rows of the consumers' trail. Exists from data format level 4 on.
    pub(crate) const TRAIL_PREFIX: &[u8] = b"trail\0";
    /// Key of the `u64` time of the upgrade that began the accounts, ms since 1970.
    pub(crate) const ACCOUNTS_SINCE: &[u8] = b"accounts_since";
    /// Key of the row with the latest restores and recoveries.
    pub(crate) const RESTORES: &[u8] = b"restores";
    /// Key prefix, followed by a consumer group and a topic as in the family `modes`. The value is
    /// a `Book`. Exists from data format level 4 on.
    pub(crate) const BOOK_PREFIX: &[u8] = b"book\0";
    /// Key prefix, followed by a topic's name. The value is its `Deletions`. Exists from data
    /// format level 4 on.
    pub(crate) const DELETIONS_PREFIX: &[u8] = b"deletions\0";
    /// Key prefix, followed by the `u64` log position at which a run (sorted batch) of the key
    /// index starts. The value is a [`super::RunRow`].
    pub(crate) const RUN_PREFIX: &[u8] = b"run\0";
}

/// The store's applied position, with the counters that are updated together with it.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct AppliedRow {
    #[prost(uint64, tag = "1")]
    pub(crate) index: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) term: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) pos: u64,
    #[prost(uint32, tag = "4")]
    pub(crate) len: u32,
    #[prost(fixed32, tag = "5")]
    pub(crate) chain: u32,
    /// Largest store timestamp of an applied message.
    #[prost(uint64, tag = "6")]
    pub(crate) last_store_ms: u64,
    /// Raft index of the last change of a topic.
    #[prost(uint64, tag = "7")]
    pub(crate) topics_version: u64,
    /// Raft index of the last change of a subscription group.
    #[prost(uint64, tag = "8")]
    pub(crate) groups_version: u64,
    /// Number of pending delayed messages.
    #[prost(uint64, tag = "9")]
    pub(crate) waiting_timers: u64,
    /// Number of pending half messages, including those that are parked (no longer checked).
    #[prost(uint64, tag = "10")]
    pub(crate) waiting_halves: u64,
    /// Number of half messages that are parked: kept, but no longer checked with their producer.
    #[prost(uint64, tag = "11")]
    pub(crate) parked_halves: u64,
    /// The time to which the log was last set back, or 0.
    #[prost(uint64, tag = "20")]
    pub(crate) set_back_ms: u64,
}

impl AppliedRow {
    /// Creates a row for this position, with all counters at 0.
    pub(crate) fn new(at: FramePos) -> Self {
        let FramePos { index, term, pos, len, chain } = at;
        AppliedRow { index, term, pos: pos.0, len, chain, ..AppliedRow::default() }
    }

    /// Returns the row with these counts of pending messages.
    pub(crate) fn with_waiting(self, waiting: WaitingCounts) -> Self {
        let WaitingCounts { timers: waiting_timers, halves: waiting_halves, parked: parked_halves } = waiting;
        AppliedRow { waiting_timers, waiting_halves, parked_halves, ..self }
    }

    pub(crate) fn waiting(&self) -> WaitingCounts {
        WaitingCounts { timers: self.waiting_timers, halves: self.waiting_halves, parked: self.parked_halves }
    }

    pub(crate) fn at(&self) -> FramePos {
        FramePos { index: self.index, term: self.term, pos: LogPos(self.pos), len: self.len, chain: self.chain }
    }
}

/// The stored form of a [`Membership`].
#[derive(Clone, PartialEq, Message)]
pub(crate) struct MembershipRow {
    #[prost(uint64, repeated, tag = "1")]
    voters: Vec<u64>,
    #[prost(uint64, repeated, tag = "2")]
    learners: Vec<u64>,
    #[prost(uint64, repeated, tag = "3")]
    voters_outgoing: Vec<u64>,
    #[prost(uint64, repeated, tag = "4")]
    learners_next: Vec<u64>,
    #[prost(bool, tag = "5")]
    auto_leave: bool,
    #[prost(message, repeated, tag = "6")]
    members: Vec<MemberRow>,
    #[prost(uint64, tag = "7")]
    highest: u64,
}

/// The stored form of one member of a Raft group.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct MemberRow {
    #[prost(uint64, tag = "1")]
    raft_id: u64,
    #[prost(bytes = "vec", tag = "2")]
    replica: Vec<u8>,
    #[prost(string, tag = "3")]
    peer: String,
    #[prost(string, tag = "4")]
    client: String,
}

impl From<&Membership> for MembershipRow {
    fn from(membership: &Membership) -> Self {
        let Membership { voters, learners, voters_outgoing, learners_next, auto_leave, members, highest } =
            membership.clone();
        let row = |(raft_id, info): (u64, MemberInfo)| MemberRow {
            raft_id,
            replica: info.replica.as_bytes().to_vec(),
            peer: info.peer,
            client: info.client,
        };
        let members = members.into_iter().map(row).collect();
        MembershipRow { voters, learners, voters_outgoing, learners_next, auto_leave, members, highest }
    }
}

impl From<MembershipRow> for Membership {
    fn from(row: MembershipRow) -> Self {
        let MembershipRow { voters, learners, voters_outgoing, learners_next, auto_leave, members, highest } = row;
        let member = |row: MemberRow| {
            // Parsing the replica's UUID cannot fail: only 16-byte ids are ever written, and the
            // store has its own checksums.
            let replica = Uuid::from_slice(&row.replica).unwrap_or_default();
            (row.raft_id, MemberInfo { replica, peer: row.peer, client: row.client })
        };
        let members = members.into_iter().map(member).collect();
        Membership { voters, learners, voters_outgoing, learners_next, auto_leave, members, highest }
    }
}

/// Builds the applied state from the rows read at startup.
pub(crate) fn applied_state(row: &AppliedRow, membership: Option<MembershipRow>) -> AppliedState {
    AppliedState { at: row.at(), membership: membership.map(Membership::from) }
}

/// The stored form of a topic.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct TopicRow {
    #[prost(uint64, tag = "1")]
    pub(crate) incarnation: u64,
    #[prost(message, required, tag = "2")]
    pub(crate) settings: TopicSettings,
    /// Highest number of queues that the topic has ever had; at least the number in its settings.
    #[prost(uint32, tag = "3")]
    pub(crate) queue_count: u32,
    /// Raft index of the entry that turned deduplication on; 0 if it is off.
    #[prost(uint64, tag = "4")]
    pub(crate) dedup_since: u64,
    /// The offsets whose messages a restore did not find. Exists from data format level 4 on.
    #[prost(message, repeated, tag = "5")]
    pub(crate) lost: Vec<LostRange>,
}

/// The stored start of the retained log: the first frame whose messages are kept.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct KeepRow {
    /// Raft index of the first retained frame.
    #[prost(uint64, tag = "1")]
    pub(crate) index: u64,
    /// Log position of the first retained frame.
    #[prost(uint64, tag = "2")]
    pub(crate) pos: u64,
}

/// The end of the last run (sorted batch) of the key index that is recorded in the store.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct IndexSyncedRow {
    /// Raft index of the last frame whose message keys are in the stored key index.
    #[prost(uint64, tag = "1")]
    pub(crate) index: u64,
    /// Log position after the last frame whose message keys are in the stored key index.
    #[prost(uint64, tag = "2")]
    pub(crate) pos: u64,
}

/// One run of the key index: a sorted batch of the keys from one stretch of the log.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct RunRow {
    /// Smallest store timestamp of the messages in this run (sorted batch of keys) of the key
    /// index.
    #[prost(uint64, tag = "1")]
    pub(crate) first_ms: u64,
    /// Largest store timestamp of the messages in this run (sorted batch of keys) of the key index.
    #[prost(uint64, tag = "2")]
    pub(crate) last_ms: u64,
}

/// Encodes the key of a queue's offset range.
pub(crate) fn queue_key(topic: &TopicKey, queue: u32) -> Vec<u8> {
    let mut key = Vec::with_capacity(topic.name.len() + 13);
    push_queue(&mut key, topic, queue);
    key
}

/// Encodes the key of a consumer offset.
pub(crate) fn offset_key(group: &str, topic: &TopicKey, queue: u32) -> Vec<u8> {
    let mut key = Vec::with_capacity(group.len() + topic.name.len() + 14);
    key.extend_from_slice(group.as_bytes());
    key.push(0);
    push_queue(&mut key, topic, queue);
    key
}

fn push_queue(key: &mut Vec<u8>, topic: &TopicKey, queue: u32) {
    key.extend_from_slice(topic.name.as_bytes());
    key.push(0);
    key.extend_from_slice(&topic.incarnation.to_be_bytes());
    key.extend_from_slice(&queue.to_be_bytes());
}

/// Reads what [`queue_key`] wrote.
pub(crate) fn parse_queue_key(key: &[u8]) -> Option<(TopicKey, u32)> {
    let name_len = key.iter().position(|byte| *byte == 0)?;
    let (name, rest) = (&key[..name_len], &key[name_len + 1..]);
    let (incarnation, rest) = rest.split_first_chunk::<8>()?;
    let queue: [u8; 4] = rest.try_into().ok()?;
    let name = std::str::from_utf8(name).ok()?.into();
    Some((TopicKey { name, incarnation: u64::from_be_bytes(*incarnation) }, u32::from_be_bytes(queue)))
}

/// Decodes a store key that [`offset_key`] encoded.
pub(crate) fn parse_offset_key(key: &[u8]) -> Option<(&str, TopicKey, u32)> {
    let group_len = key.iter().position(|byte| *byte == 0)?;
    let (topic, queue) = parse_queue_key(&key[group_len + 1..])?;
    Some((std::str::from_utf8(&key[..group_len]).ok()?, topic, queue))
}

/// Encodes the key of a queue lock.
pub(crate) fn lock_key(key: &GroupQueue) -> Vec<u8> {
    offset_key(&key.group, &key.topic, key.queue)
}

/// Encodes the value of a queue lock.
pub(crate) fn lock_value(lock: &QueueLock) -> Vec<u8> {
    [&lock.expires_ms.to_be_bytes(), lock.client_id.as_bytes()].concat()
}

/// Reads what [`lock_key`] and [`lock_value`] wrote.
pub(crate) fn parse_lock(key: &[u8], value: &[u8]) -> Option<(GroupQueue, QueueLock)> {
    let (group, topic, queue) = parse_offset_key(key)?;
    let (expires, client_id) = value.split_first_chunk::<8>()?;
    let client_id = std::str::from_utf8(client_id).ok()?.into();
    let lock = QueueLock { client_id, expires_ms: u64::from_be_bytes(*expires) };
    Some((GroupQueue { group: group.into(), topic, queue }, lock))
}

/// Encodes the store key of a popped, unacknowledged message.
pub(crate) fn pop_key(key: &GroupQueue, offset: u64) -> Vec<u8> {
    let mut row = offset_key(&key.group, &key.topic, key.queue);
    row.extend_from_slice(&offset.to_be_bytes());
    row
}

/// Encodes the stored state of a popped, unacknowledged message.
pub(crate) fn pop_value(handed: &HandedOutMessage) -> Vec<u8> {
    let HandedOutMessage { by, popped_ms, visible_ms, times, attempt } = handed;
    let mut value = Vec::with_capacity(36);
    value.extend_from_slice(&visible_ms.to_be_bytes());
    value.extend_from_slice(&popped_ms.to_be_bytes());
    value.extend_from_slice(&times.to_be_bytes());
    value.extend_from_slice(&by.to_be_bytes());
    value.extend_from_slice(&attempt.to_be_bytes());
    value
}

/// Reads what [`pop_key`] and [`pop_value`] wrote.
pub(crate) fn parse_pop(key: &[u8], value: &[u8]) -> Option<(GroupQueue, u64, HandedOutMessage)> {
    let (queue, offset) = key.split_last_chunk::<8>()?;
    let (group, topic, queue) = parse_offset_key(queue)?;
    let (visible_ms, value) = value.split_first_chunk::<8>()?;
    let (popped_ms, value) = value.split_first_chunk::<8>()?;
    let (times, value) = value.split_first_chunk::<4>()?;
    let (by, attempt) = value.split_first_chunk::<8>()?;
    let handed = HandedOutMessage {
        by: u64::from_be_bytes(*by),
        popped_ms: u64::from_be_bytes(*popped_ms),
        visible_ms: u64::from_be_bytes(*visible_ms),
        times: u32::from_be_bytes(*times),
        attempt: parse_u64(attempt)?,
    };
    Some((GroupQueue { group: group.into(), topic, queue }, u64::from_be_bytes(*offset), handed))
}

/// Encodes the key of a group's request mode for a topic.
pub(crate) fn mode_key(key: &GroupTopic) -> Vec<u8> {
    [key.group.as_bytes(), &[0], key.topic.name.as_bytes(), &[0], &key.topic.incarnation.to_be_bytes()].concat()
}

/// Encodes the stored value of a consumer group's request mode (pull or pop).
pub(crate) fn mode_value(mode: GroupMode) -> [u8; 5] {
    let [a, b, c, d] = mode.shared_by.to_be_bytes();
    [u8::from(mode.pops), a, b, c, d]
}

/// Reads what [`mode_key`] and [`mode_value`] wrote.
pub(crate) fn parse_mode(key: &[u8], value: &[u8]) -> Option<(GroupTopic, GroupMode)> {
    let (pops, shared_by) = value.split_first()?;
    let pops = [false, true].into_iter().find(|known| u8::from(*known) == *pops)?;
    let shared_by = u32::from_be_bytes(shared_by.try_into().ok()?);
    Some((parse_mode_key(key)?, GroupMode { pops, shared_by }))
}

fn parse_mode_key(key: &[u8]) -> Option<GroupTopic> {
    let (names, incarnation) = key.split_last_chunk::<8>()?;
    let (group, topic) = std::str::from_utf8(names).ok()?.strip_suffix('\0')?.split_once('\0')?;
    let topic = TopicKey { name: topic.into(), incarnation: u64::from_be_bytes(*incarnation) };
    Some(GroupTopic { group: group.into(), topic })
}

/// Encodes the key of a consumer group's start in the meta family.
pub(crate) fn start_key(key: &GroupTopic) -> Vec<u8> {
    [meta::START_PREFIX, &mode_key(key)].concat()
}

/// Decodes a store key that [`start_key`] encoded.
pub(crate) fn parse_start_key(key: &[u8]) -> Option<GroupTopic> {
    parse_mode_key(key.strip_prefix(meta::START_PREFIX)?)
}

/// Encodes the key of a book in the meta family.
pub(crate) fn book_key(key: &GroupTopic) -> Vec<u8> {
    [meta::BOOK_PREFIX, &mode_key(key)].concat()
}

/// Decodes a store key that [`book_key`] encoded.
pub(crate) fn parse_book_key(key: &[u8]) -> Option<GroupTopic> {
    parse_mode_key(key.strip_prefix(meta::BOOK_PREFIX)?)
}

/// Encodes a queue's minimum and next offset.
pub(crate) fn queue_ends(min: u64, next: u64) -> [u8; 16] {
    let mut value = [0; 16];
    value[..8].copy_from_slice(&min.to_be_bytes());
    value[8..].copy_from_slice(&next.to_be_bytes());
    value
}

/// Reads what [`queue_ends`] wrote: first and next offset.
pub(crate) fn parse_queue_ends(value: &[u8]) -> Option<(u64, u64)> {
    let (min, next) = value.split_first_chunk::<8>()?;
    Some((u64::from_be_bytes(*min), u64::from_be_bytes(next.try_into().ok()?)))
}

/// Encodes the key of a pending delayed message.
pub(crate) fn timer_key(timer: TimerRef) -> [u8; 16] {
    let mut key = [0; 16];
    key[..8].copy_from_slice(&timer.due_ms.to_be_bytes());
    key[8..].copy_from_slice(&timer.first_pos.to_be_bytes());
    key
}

/// Encodes the value of a pending delayed message: its log position and size.
pub(crate) fn timer_value(place: TimerPlace) -> [u8; 12] {
    let mut value = [0; 12];
    value[..8].copy_from_slice(&place.pos.to_be_bytes());
    value[8..].copy_from_slice(&place.size.to_be_bytes());
    value
}

/// Reads what [`timer_key`] wrote.
pub(crate) fn parse_timer_key(key: &[u8]) -> Option<TimerRef> {
    let (due_ms, first_pos) = key.split_first_chunk::<8>()?;
    Some(TimerRef { due_ms: u64::from_be_bytes(*due_ms), first_pos: parse_u64(first_pos)? })
}

/// Reads what [`timer_value`] wrote.
pub(crate) fn parse_timer_value(value: &[u8]) -> Option<TimerPlace> {
    let (pos, size) = value.split_first_chunk::<8>()?;
    Some(TimerPlace { pos: u64::from_be_bytes(*pos), size: u32::from_be_bytes(size.try_into().ok()?) })
}

/// Encodes the stored value of a half message. The row's key is the log position at which the
/// message was first stored.
pub(crate) fn half_value(place: TimerPlace, half: &Half) -> Vec<u8> {
    let mut value = Vec::with_capacity(HALF_FIXED_LEN + half.group.len());
    value.extend_from_slice(&timer_value(place));
    value.extend_from_slice(&half.queue_offset.to_be_bytes());
    value.extend_from_slice(&half.checks.to_be_bytes());
    value.extend_from_slice(&half.next_check_ms.to_be_bytes());
    value.extend_from_slice(half.group.as_bytes());
    value
}

/// Decodes a store value that [`half_value`] encoded.
pub(crate) fn parse_half_value(value: &[u8]) -> Option<(TimerPlace, Half)> {
    let (place, rest) = value.split_first_chunk::<12>()?;
    let (queue_offset, rest) = rest.split_first_chunk()?;
    let (checks, rest) = rest.split_first_chunk()?;
    let (next_check_ms, group) = rest.split_first_chunk()?;
    let half = Half {
        queue_offset: u64::from_be_bytes(*queue_offset),
        checks: u32::from_be_bytes(*checks),
        next_check_ms: u64::from_be_bytes(*next_check_ms),
        group: std::str::from_utf8(group).ok()?.into(),
    };
    Some((parse_timer_value(place)?, half))
}

/// Encodes the key of a half message's next check.
pub(crate) fn half_check_key(group: &str, due_ms: u64, first_pos: u64) -> Vec<u8> {
    let mut key = Vec::with_capacity(group.len() + 17);
    key.extend_from_slice(group.as_bytes());
    key.push(0);
    key.extend_from_slice(&due_ms.to_be_bytes());
    key.extend_from_slice(&first_pos.to_be_bytes());
    key
}

/// Reads what [`half_check_key`] wrote: group, due time, first position.
pub(crate) fn parse_half_check_key(key: &[u8]) -> Option<(&str, u64, u64)> {
    let group_len = key.iter().position(|byte| *byte == 0)?;
    let TimerRef { due_ms, first_pos } = parse_timer_key(&key[group_len + 1..])?;
    Some((std::str::from_utf8(&key[..group_len]).ok()?, due_ms, first_pos))
}

/// Returns a store key that sorts after all transaction checks of the producer group `group` and
/// before those of any later group.
pub(crate) fn key_after_half_checks(group: &str) -> Vec<u8> {
    [group.as_bytes(), &[1]].concat()
}

/// Encodes the value of a row that indexes a delayed or half message by its log position.
pub(crate) fn timer_place_value(timer: TimerRef, size: u32) -> [u8; 20] {
    let mut value = [0; 20];
    value[..16].copy_from_slice(&timer_key(timer));
    value[16..].copy_from_slice(&size.to_be_bytes());
    value
}

/// Decodes a row that indexes a delayed or half message by its log position. Returns the message's
/// location and id.
pub(crate) fn parse_timer_place(key: &[u8], value: &[u8]) -> Option<(TimerPlace, TimerRef)> {
    let (timer, size) = value.split_first_chunk::<16>()?;
    let size = u32::from_be_bytes(size.try_into().ok()?);
    Some((TimerPlace { pos: parse_u64(key)?, size }, parse_timer_key(timer)?))
}

/// Encodes the store key of a message that a topic remembers for deduplication. `since` is the Raft
/// index at which the topic turned deduplication on.
pub(crate) fn dedup_key(since: u64, physical_offset: u64) -> [u8; 16] {
    let mut key = [0; 16];
    key[..8].copy_from_slice(&since.to_be_bytes());
    key[8..].copy_from_slice(&physical_offset.to_be_bytes());
    key
}

/// Encodes the stored value of a message that a topic remembers for deduplication.
pub(crate) fn dedup_value(id: CopyId, copy: &FirstCopy) -> [u8; 36] {
    let mut value = [0; 36];
    value[..16].copy_from_slice(&id.0);
    value[16..20].copy_from_slice(&copy.queue.to_be_bytes());
    value[20..28].copy_from_slice(&copy.queue_offset.to_be_bytes());
    value[28..].copy_from_slice(&copy.store_ms.to_be_bytes());
    value
}

/// Decodes the output of [`dedup_key`] and [`dedup_value`]: the Raft index at which deduplication
/// was turned on, the message id and the message's location.
pub(crate) fn parse_dedup(key: &[u8], value: &[u8]) -> Option<(u64, CopyId, FirstCopy)> {
    let (since, physical_offset) = key.split_first_chunk::<8>()?;
    let (id, rest) = value.split_first_chunk::<16>()?;
    let (queue, rest) = rest.split_first_chunk::<4>()?;
    let (queue_offset, store_ms) = rest.split_first_chunk::<8>()?;
    let copy = FirstCopy {
        queue: u32::from_be_bytes(*queue),
        queue_offset: u64::from_be_bytes(*queue_offset),
        physical_offset: parse_u64(physical_offset)?,
        store_ms: parse_u64(store_ms)?,
    };
    Some((u64::from_be_bytes(*since), CopyId(*id), copy))
}

/// Reads a big-endian number that is the whole value.
pub(crate) fn parse_u64(value: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(value.try_into().ok()?))
}

/// Encodes the store key that records a run (sorted batch of keys) of the key index. The run begins
/// at log position `start`.
pub(crate) fn run_key(start: u64) -> Vec<u8> {
    [meta::RUN_PREFIX, &start.to_be_bytes()].concat()
}

/// Reads the value of [`meta::LEVEL`].
pub(crate) fn parse_level(value: &[u8]) -> Option<u32> {
    Some(u32::from_be_bytes(value.try_into().ok()?))
}

/// Encodes the key of a consumer group's "unused" mark in the meta family.
pub(crate) fn unused_key(group: &str) -> Vec<u8> {
    [meta::UNUSED_PREFIX, group.as_bytes()].concat()
}

/// Decodes a store key that [`unused_key`] encoded.
pub(crate) fn parse_unused_key(key: &[u8]) -> Option<&str> {
    std::str::from_utf8(key.strip_prefix(meta::UNUSED_PREFIX)?).ok()
}

/// Encodes the key of a queue's closed dead letters in the meta family.
pub(crate) fn closed_letters_key((topic, queue): &(TopicKey, u32)) -> Vec<u8> {
    [meta::CLOSED_LETTERS_PREFIX, &topic.incarnation.to_be_bytes(), &queue.to_be_bytes(), topic.name.as_bytes()]
        .concat()
}

/// Encodes the key of the filters of a consumer group's members in the meta family.
pub(crate) fn member_filters_key(key: &GroupTopic) -> Vec<u8> {
    [meta::MEMBER_FILTERS_PREFIX, &mode_key(key)].concat()
}

/// Encodes the key of a consumer group's position in a deleted queue.
pub(crate) fn former_key(key: &FormerQueue) -> Vec<u8> {
    [meta::FORMER_PREFIX, &key.queue.to_be_bytes(), key.group.as_bytes(), &[0], key.topic.as_bytes()].concat()
}

/// Decodes a store key that [`former_key`] encoded.
pub(crate) fn parse_former_key(key: &[u8]) -> Option<FormerQueue> {
    let (queue, names) = key.strip_prefix(meta::FORMER_PREFIX)?.split_first_chunk()?;
    let (group, topic) = std::str::from_utf8(names).ok()?.split_once('\0')?;
    Some(FormerQueue { topic: topic.into(), group: group.into(), queue: u32::from_be_bytes(*queue) })
}

/// Decodes a row.
pub(crate) fn decode<M: Message + Default>(value: Vec<u8>) -> Option<M> {
    M::decode(Bytes::from(value)).ok()
}

#[cfg(test)]
mod law;

#[cfg(test)]
mod tests {
    use super::*;

    /// The layout of the store's rows must not change, because the next release must find the rows
    /// that this one wrote.
    #[test]
    fn golden_keys_and_values() {
        let topic = TopicKey { name: "T".into(), incarnation: 258 };
        assert_eq!(queue_key(&topic, 3), b"T\0\0\0\0\0\0\0\x01\x02\0\0\0\x03");
        assert_eq!(offset_key("g", &topic, 3), b"g\0T\0\0\0\0\0\0\0\x01\x02\0\0\0\x03");
        assert_eq!(queue_ends(1, 2), [0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 2]);
        assert_eq!(unused_key("g"), b"unused\0g");
        assert_eq!(run_key(64 << 20), b"run\0\0\0\0\0\x04\0\0\0");
        let at = FramePos { index: 3, term: 2, pos: LogPos(300), len: 64, chain: 0xAABB_CCDD };
        let row = AppliedRow {
            last_store_ms: 1,
            topics_version: 2,
            groups_version: 3,
            waiting_timers: 4,
            ..AppliedRow::new(at)
        };
        assert_eq!(
            row.encode_to_vec(),
            b"\x08\x03\x10\x02\x18\xac\x02\x20\x40\x2d\xdd\xcc\xbb\xaa\x30\x01\x38\x02\x40\x03\x48\x04"
        );
        assert_eq!(decode::<AppliedRow>(row.encode_to_vec()).unwrap().at(), at);
        assert_eq!(IndexSyncedRow { index: 1, pos: 2 }.encode_to_vec(), b"\x08\x01\x10\x02");
        assert_eq!(KeepRow { index: 1, pos: 2 }.encode_to_vec(), b"\x08\x01\x10\x02");
        assert_eq!(RunRow { first_ms: 1, last_ms: 2 }.encode_to_vec(), b"\x08\x01\x10\x02");
        let topic_row =
            TopicRow { incarnation: 5, settings: TopicSettings::plain(1), queue_count: 2, ..TopicRow::default() };
        assert_eq!(topic_row.encode_to_vec(), b"\x08\x05\x12\x06\x08\x01\x10\x01\x18\x06\x18\x02");
        let topic_row = TopicRow { dedup_since: 7, ..topic_row };
        assert!(topic_row.encode_to_vec().ends_with(b"\x18\x02\x20\x07"));
    }

    /// Keys and values decode to what was encoded, and malformed bytes are rejected.
    #[test]
    fn keys_parse() {
        let topic = TopicKey { name: "%RETRY%g".into(), incarnation: u64::MAX };
        assert_eq!(parse_queue_key(&queue_key(&topic, 7)), Some((topic.clone(), 7)));
        assert_eq!(parse_offset_key(&offset_key("group", &topic, 7)), Some(("group", topic.clone(), 7)));
        for bad in [&b""[..], b"T", b"T\0\0\0\0\0\0\0\0\x01\0\0\0", b"T\0\0\0\0\0\0\0\0\x01\0\0\0\x01\x01"] {
            assert_eq!(parse_queue_key(bad), None);
        }
        assert_eq!(parse_queue_ends(&[0; 15]), None);
        let key = GroupQueue { group: "g".into(), topic, queue: 3 };
        let lock = QueueLock { client_id: "10.0.0.1@7#8".into(), expires_ms: 258 };
        assert_eq!(lock_value(&lock), b"\0\0\0\0\0\0\x01\x0210.0.0.1@7#8");
        assert_eq!(parse_lock(&lock_key(&key), &lock_value(&lock)), Some((key.clone(), lock)));
        assert_eq!(parse_lock(b"", &[0; 8]), None);
        let handed = HandedOutMessage { by: 3, popped_ms: 2, visible_ms: 258, times: 4, attempt: 5 };
        let value = pop_value(&handed);
        assert_eq!(pop_key(&key, 259), [&offset_key("g", &key.topic, 3)[..], b"\0\0\0\0\0\0\x01\x03"].concat());
        let expected = b"\0\0\0\0\0\0\x01\x02\0\0\0\0\0\0\0\x02\0\0\0\x04\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0\x05";
        assert_eq!(value, expected);
        assert_eq!(parse_pop(&pop_key(&key, 259), &value), Some((key.clone(), 259, handed)));
        assert_eq!((parse_pop(&pop_key(&key, 1), &value[1..]), parse_pop(b"g", &value)), (None, None));
        let (of, mode) = (GroupTopic { group: "g".into(), topic: key.topic }, GroupMode { pops: true, shared_by: 258 });
        assert_eq!(mode_key(&of), b"g\0%RETRY%g\0\xff\xff\xff\xff\xff\xff\xff\xff");
        assert_eq!(mode_value(mode), *b"\x01\0\0\x01\x02");
        assert_eq!(parse_mode(&mode_key(&of), &mode_value(mode)), Some((of.clone(), mode)));
        assert_eq!((parse_mode(&mode_key(&of), &[2, 0, 0, 0, 0]), parse_mode(b"g\0", &[0; 5])), (None, None));
        let (timer, place) = (TimerRef { due_ms: 258, first_pos: 3 }, TimerPlace { pos: 4, size: 5 });
        assert_eq!(timer_key(timer), *b"\0\0\0\0\0\0\x01\x02\0\0\0\0\0\0\0\x03");
        assert_eq!(timer_value(place), *b"\0\0\0\0\0\0\0\x04\0\0\0\x05");
        assert_eq!(parse_timer_key(&timer_key(timer)), Some(timer));
        assert_eq!(parse_timer_value(&timer_value(place)), Some(place));
        let by_place = timer_place_value(timer, place.size);
        assert_eq!(by_place, *b"\0\0\0\0\0\0\x01\x02\0\0\0\0\0\0\0\x03\0\0\0\x05");
        assert_eq!(parse_timer_place(&4u64.to_be_bytes(), &by_place), Some((place, timer)));
        assert_eq!(parse_timer_place(&[0; 7], &by_place), None);
        assert_eq!((parse_timer_key(&[0; 15]), parse_timer_value(&[0; 13])), (None, None));
        let copy = FirstCopy { queue: 3, queue_offset: 4, physical_offset: 258, store_ms: 5 };
        let (key, value) = (dedup_key(7, 258), dedup_value(CopyId([9; 16]), &copy));
        assert_eq!(key, *b"\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\x01\x02");
        assert_eq!(
            (&value[..16], &value[16..]),
            (&[9; 16][..], &b"\0\0\0\x03\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0\x05"[..])
        );
        assert_eq!(parse_dedup(&key, &value), Some((7, CopyId([9; 16]), copy)));
        assert_eq!((parse_dedup(&key[1..], &value), parse_dedup(&key, &value[1..])), (None, None));
        let value = half_value(place, &half());
        assert_eq!(value, b"\0\0\0\0\0\0\0\x04\0\0\0\x05\0\0\0\0\0\0\0\x06\0\0\0\x07\0\0\0\0\0\0\x01\x02g");
        assert_eq!(parse_half_value(&value), Some((place, half())));
        assert_eq!(parse_half_value(&value[..31]), None);
        let key = half_check_key("g", 258, 3);
        assert_eq!(key, b"g\0\0\0\0\0\0\0\x01\x02\0\0\0\0\0\0\0\x03");
        assert_eq!(parse_half_check_key(&key), Some(("g", 258, 3)));
        assert!(half_check_key("g", u64::MAX, u64::MAX) < key_after_half_checks("g"));
        assert!(key_after_half_checks("g") < half_check_key("g%", 0, 0), "the first character that a name may have");
    }

    fn half() -> Half {
        Half { queue_offset: 6, checks: 7, next_check_ms: 258, group: "g".into() }
    }

    /// With any byte changed, a key or value is either rejected or decoded faithfully, and never
    /// causes a panic.
    #[test]
    fn damaged_keys_and_values_obey_the_law() {
        let topic = TopicKey { name: "T".into(), incarnation: 258 };
        let key = GroupQueue { group: "g".into(), topic: topic.clone(), queue: 3 };
        let lock = QueueLock { client_id: "10.0.0.1@7#8".into(), expires_ms: 258 };
        let at = FramePos { index: 3, term: 2, pos: LogPos(300), len: 64, chain: 0xAABB_CCDD };
        let membership = Membership { voters: vec![1, 2, 3], auto_leave: true, ..Membership::default() };
        let lock_key = lock_key(&key);
        let handed = HandedOutMessage { by: 3, popped_ms: 2, visible_ms: 258, times: 4, attempt: 5 };
        let mode = GroupMode { pops: true, shared_by: 2 };
        let (pop_key, mode_key) =
            (pop_key(&key, 259), mode_key(&GroupTopic { group: "g".into(), topic: topic.clone() }));
        let (timer, place) = (TimerRef { due_ms: 258, first_pos: 3 }, TimerPlace { pos: 4, size: 5 });
        let copy = FirstCopy { queue: 3, queue_offset: 4, physical_offset: 258, store_ms: 5 };
        let all = [
            queue_key(&topic, 3),
            offset_key("g", &topic, 3),
            queue_ends(1, 2).to_vec(),
            [&[lock_key.len() as u8], &lock_key[..], &lock_value(&lock)].concat(),
            AppliedRow { last_store_ms: 1, topics_version: 2, groups_version: 3, ..AppliedRow::new(at) }
                .encode_to_vec(),
            MembershipRow::from(&membership).encode_to_vec(),
            TopicRow { incarnation: 5, settings: TopicSettings::plain(1), queue_count: 2, ..TopicRow::default() }
                .encode_to_vec(),
            RunRow { first_ms: 1, last_ms: 2 }.encode_to_vec(),
            timer_key(timer).to_vec(),
            timer_value(place).to_vec(),
            [&place.pos.to_be_bytes()[..], &timer_place_value(timer, place.size)].concat(),
            [&dedup_key(7, 258)[..], &dedup_value(CopyId([9; 16]), &copy)].concat(),
            half_value(place, &half()),
            half_check_key("g", 258, 3),
            [&[pop_key.len() as u8], &pop_key[..], &pop_value(&handed)].concat(),
            [&[mode_key.len() as u8], &mode_key[..], &mode_value(mode)].concat(),
        ];
        let seeds = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz/seeds/store_row");
        for (n, bytes) in all.iter().enumerate() {
            let seed = seeds.join(format!("row_{n}.bin"));
            if std::env::var_os("LEDGERMQ_WRITE_SEEDS").is_some() {
                std::fs::write(&seed, bytes).unwrap();
            }
            assert_eq!(std::fs::read(&seed).unwrap(), *bytes, "{} holds another row now", seed.display());
            for at in 0..bytes.len() {
                law::check(&bytes[..at]);
                for value in 0..=u8::MAX {
                    let mut mutated = bytes.clone();
                    mutated[at] = value;
                    law::check(&mutated);
                }
            }
        }
    }
}
