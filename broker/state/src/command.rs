//! The commands in the log: every state change that is not a message.
//!
//! A handler builds a command, the leader checks it against the state including uncommitted entries
//! and proposes it, and every replica applies it. Commands are written to the log, so their
//! encoding must stay readable permanently (docs/internals/formats.md):
//!
//! ```text
//! u16 kind | u16 version | protobuf body          both little-endian
//! ```
//! A command's kind and version precede its body because protobuf skips unknown fields: a replica
//! that applied only the known part of a command would silently diverge.
//!
//! Adding a field or changing a meaning therefore needs a new version of that kind, at which an
//! older program stops with [`ApplyError::UnknownCommand`]. A new kind or version also needs a new
//! data format level ([`Command::level`]), so that no older member ever receives it.

mod access;
mod account;
mod booked;
mod catalogue;
mod dedup;
mod error;
mod group_use;
mod grpc;
mod halves;
mod history;
mod letters;
mod level;
mod link;
mod locks;
mod member_filters;
mod pop;
mod restore;
mod set_back;
mod settings;
mod start;
mod timers;
mod trail;
mod trim;
mod truncate;

#[cfg(test)]
mod tests;

use bytes::{BufMut, Bytes, BytesMut};
use ledgermq_dledger::ApplyError;
use ledgermq_protocol::names;
use prost::Message;

pub use access::{ACCESS_LEVEL, QUOTA_LEVEL, SetAccess};
pub(crate) use account::BOOKING_LEN_MAX;
pub use account::{ACCOUNT_LEVEL, AccountName, Booked, Booking, InheritBooks, InheritedBook};
pub use catalogue::{
    BORDER_PREFIX, CATALOGUE_LEVEL, CatalogueHead, ItemNote, LEASED, NotedChange, NumberedRow, ORDER_LEVEL,
    ROW_KEY_LEN_MAX, ROW_VALUE_LEN_MAX, SetCatalogue,
};
pub use dedup::{DEDUP, DEDUP_ID_BYTES, DEDUP_WINDOW_BYTES, DEDUP_WINDOW_MS, DedupLimits};
pub use error::CommandError;
use error::{at_most, well_formed};
pub use group_use::{GROUP_USE_LEVEL, GROUPS_PER_COMMAND_MAX, MarkGroups, PruneGroups};
pub use grpc::{GRPC_KEY_BYTES, GRPC_LEVEL, GrpcMember, SetGrpc};
pub use halves::{CHECKS_PER_COMMAND_MAX, CheckHalves, HalfCheck};
pub use history::{
    AddPack, ChangeHistory, HISTORY_LEVEL, HistoryStep, Pack, PackContents, PackId, PackedTopic, Section,
};
pub use letters::{CloseLetters, ClosedSpan, LETTERS_LEVEL};
pub use level::{FIRST_LEVEL, RaiseLevel};
pub use link::{LINK_LEVEL, LinkRow, QueueStart, SOURCE_PLACE_LEVEL, SetLink, SourceRun};
pub use locks::{LEASE_MS_MAX, LOCK_CLIENT_LEN_MAX, LOCKS_PER_COMMAND_MAX, LockQueues, QueueOfTopic, UnlockQueues};
pub use member_filters::{MEMBER_FILTERS_LEVEL, MemberFilter, SetMemberFilters};
pub use pop::{
    ACKS_PER_COMMAND_MAX, AckMessages, ChangeInvisibleTime, HandOut, INVISIBLE_MS_MAX, POPPED_MESSAGES_MAX,
    POPPED_QUEUES_MAX, PopMessages, PoppedQueue, RenewPops, SetRequestMode,
};
pub(crate) use restore::TopicEnds;
pub use restore::{Fork, NoteRestore, Restores};
pub use set_back::{SET_BACK_LEVEL, SetTimeBack};
pub use settings::{
    ATTRIBUTE_NAME_LEN_MAX, ATTRIBUTE_VALUE_LEN_MAX, ATTRIBUTES_MAX, GroupSettings, MESSAGE_TYPE, QUEUES_PER_TOPIC_MAX,
    RETRY_POLICY_LEN_MAX, SettingsError, TopicSettings, perm,
};
pub use start::{START_LEVEL, SetStart};
pub use timers::{MoveTimers, TIMERS_PER_COMMAND_MAX, TimerRef};
pub use trail::{ExtendTrail, SetbackId, TRAIL_LEVEL, TRAIL_SLOTS, TrailPoint};
pub use trim::{TRIM_LEVEL, TrimQueues};
pub use truncate::TruncatePrefix;

/// The kinds of [`Command::CommitOffsets`], [`Command::PopMessages`] and [`Command::AckMessages`].
const CONSUMPTION_KINDS: [u16; 3] = [6, 18, 19];

/// Maximum number of offsets in one [`CommitOffsets`]. Bounds the work of one log entry; larger
/// sets of buffered commits are split.
pub const OFFSETS_PER_COMMAND_MAX: usize = 4096;
/// Maximum number of members of a newly created Raft group.
pub const MEMBERS_MAX: usize = 9;
/// Maximum number of system topics, and of system subscription groups, in a Raft group's first
/// command (genesis).
pub const GENESIS_NAMES_MAX: usize = 64;
/// Longest address of a member in bytes: a host name (253) and a port.
pub const ADDRESS_LEN_MAX: usize = 260;
/// Maximum size of a command in bytes, including the header. Fits 4096 offsets with the longest
/// names.
pub const COMMAND_LEN_MAX: usize = 2 << 20;

const HEADER_LEN: usize = 4;
/// The first encoding version of every kind of command, and the only one of most kinds.
const VERSION: u16 = 1;
/// Encoding version of a `PutTopic` that turns on deduplication ([`DEDUP`]). Releases without
/// deduplication do not know this version, so they stop instead of applying the command.
const PUT_DEDUP_TOPIC_VERSION: u16 = 2;

/// One state change. The log stores its variant as the number that [`Command::kind`] returns.
#[derive(Debug, Clone, PartialEq)]
pub enum Command {
    /// Sets the permanent constants of a Raft group. It is the group's first command and occurs
    /// only once.
    Genesis(Genesis),
    /// Creates a topic or changes its settings.
    PutTopic(PutTopic),
    /// Deletes a topic with its queues and committed offsets.
    DeleteTopic(DeleteTopic),
    /// Creates a subscription group or changes its settings.
    PutSubscriptionGroup(PutSubscriptionGroup),
    /// Deletes a subscription group.
    DeleteSubscriptionGroup(DeleteSubscriptionGroup),
    /// Sets consumer offsets.
    CommitOffsets(CommitOffsets),
    /// Locks queues for an orderly consumer, for the duration of a lease.
    LockQueues(LockQueues),
    /// Releases queue locks.
    UnlockQueues(UnlockQueues),
    /// Deletes old messages (retention).
    TruncatePrefix(TruncatePrefix),
    /// Delivers or drops pending delayed and half messages, or copies them to the log's end.
    MoveTimers(MoveTimers),
    /// Creates the topic that holds half messages. It is a separate kind of command, so that a
    /// release without transactions stops at it instead of treating half messages as ordinary ones.
    PutHalfTopic(PutTopic),
    /// Records transaction checks of half messages.
    CheckHalves(CheckHalves),
    /// Resets consumer offsets. [`Command::CommitOffsets`] cannot change them until a consumer has
    /// picked up the reset.
    ResetOffsets(CommitOffsets),
    /// Records that a consumer has resumed from a reset offset. Has no effect if the pending reset
    /// names another offset.
    TakeUpResets(CommitOffsets),
    /// Hands messages out to a POP consumer and hides them for the invisible time.
    PopMessages(PopMessages),
    /// Acknowledges popped messages.
    AckMessages(AckMessages),
    /// Changes when a popped message becomes visible again.
    ChangeInvisibleTime(ChangeInvisibleTime),
    /// Changes when popped messages become visible again, and keeps their receipts valid.
    RenewPops(RenewPops),
    /// Sets whether a consumer group pulls or pops a topic.
    SetRequestMode(SetRequestMode),
    /// Records when a consumer group has started in a topic.
    SetStart(SetStart),
    /// Brings the log's time back to the leader's clock.
    SetTimeBack(SetTimeBack),
    /// Records the different filters with which the members of a consumer group read a topic.
    SetMemberFilters(SetMemberFilters),
    /// Raises the Raft group's data format level. Only the log layer proposes it, never a request
    /// handler.
    RaiseLevel(RaiseLevel),
    /// Records, for each listed consumer group, since when it has been unused.
    MarkGroups(MarkGroups),
    /// Deletes unused consumer groups.
    PruneGroups(PruneGroups),
    /// Replaces the Raft group's copy of the access control table with a newer one.
    SetAccess(SetAccess),
    /// Records the members' gRPC addresses, and the key that signs receipt handles, transaction ids
    /// and recall handles.
    SetGrpc(SetGrpc),
    /// Stores rows in the Raft group's copy of the catalogue.
    SetCatalogue(Box<SetCatalogue>),
    /// Changes an item of the catalogue in this Raft group, and notes why.
    NotedChange(NotedChange),
    /// Makes one step of the link that copies a broker name of RocketMQ.
    SetLink(Box<SetLink>),
    /// Deletes the first messages of a topic's queues.
    TrimQueues(TrimQueues),
    /// Makes one step in the books of the topics' history.
    ChangeHistory(Box<ChangeHistory>),
    /// Deletes or skips messages, and tells the account why and when.
    Booked(Booked),
    /// Records that an operator has seen the losses in an account.
    NoteLosses(AccountName),
    /// Removes a consumer group's offsets in one topic, with its account there.
    RemoveOffsets(AccountName),
    /// Stores the accounts of a Raft group that is about to be retired.
    InheritBooks(InheritBooks),
    /// Records a restore or a recovery in the account.
    NoteRestore(NoteRestore),
    /// Records how far the consumers have come, so that they can go back to this time.
    ExtendTrail(ExtendTrail),
    /// Records that dead letters are delivered again or discarded.
    CloseLetters(CloseLetters),
}

impl From<HistoryStep> for Command {
    fn from(step: HistoryStep) -> Command {
        Command::ChangeHistory(Box::new(ChangeHistory { step: Some(step) }))
    }
}

/// The first command of a replica group: its permanent constants, and its initial topics and
/// subscription groups.
#[derive(Clone, PartialEq, Message)]
pub struct Genesis {
    /// UUID of the Raft group, 16 bytes.
    #[prost(bytes = "bytes", tag = "1")]
    pub group_id: Bytes,
    /// Name of the RocketMQ cluster.
    #[prost(string, tag = "2")]
    pub cluster: String,
    /// RocketMQ broker name under which clients see this Raft group.
    #[prost(string, tag = "3")]
    pub broker_name: String,
    /// Size of a log segment in bytes.
    #[prost(uint64, tag = "4")]
    pub segment_size: u64,
    /// The data format level at which the Raft group was created.
    #[prost(uint32, tag = "5")]
    pub log_format: u32,
    /// The initial members of the Raft group.
    #[prost(message, repeated, tag = "6")]
    pub members: Vec<Member>,
    /// Topics that exist from the group's creation.
    #[prost(message, repeated, tag = "7")]
    pub topics: Vec<PutTopic>,
    /// Subscription groups that exist from the Raft group's creation.
    #[prost(message, repeated, tag = "8")]
    pub groups: Vec<PutSubscriptionGroup>,
}

/// An initial member of a replica group.
#[derive(Clone, PartialEq, Message)]
pub struct Member {
    /// The member's Raft id, 1 or higher.
    #[prost(uint64, tag = "1")]
    pub raft_id: u64,
    /// UUID of the member's replica, 16 bytes.
    #[prost(bytes = "bytes", tag = "2")]
    pub replica_id: Bytes,
    /// `host:port` of the member's Raft listener.
    #[prost(string, tag = "3")]
    pub raft_address: String,
    /// `host:port` that is advertised to clients.
    #[prost(string, tag = "4")]
    pub broker_address: String,
}

/// Creates a topic, or changes it when `replace` is set.
#[derive(Clone, PartialEq, Message)]
pub struct PutTopic {
    /// Name of the topic to create or change.
    #[prost(string, tag = "1")]
    pub topic: String,
    /// The topic's settings.
    #[prost(message, required, tag = "2")]
    pub settings: TopicSettings,
    /// Whether to overwrite the settings of an existing topic. False for automatic creation, which
    /// must not undo an operator's settings.
    #[prost(bool, tag = "3")]
    pub replace: bool,
}

/// Deletes a topic. A missing topic is not an error.
#[derive(Clone, PartialEq, Message)]
pub struct DeleteTopic {
    /// Name of the topic to delete.
    #[prost(string, tag = "1")]
    pub topic: String,
}

/// Creates a subscription group, or changes it when `replace` is set.
#[derive(Clone, PartialEq, Message)]
pub struct PutSubscriptionGroup {
    /// Name of the subscription group to create or change.
    #[prost(string, tag = "1")]
    pub group: String,
    /// The subscription group's settings.
    #[prost(message, required, tag = "2")]
    pub settings: GroupSettings,
    /// Whether to overwrite the settings if the subscription group already exists.
    #[prost(bool, tag = "3")]
    pub replace: bool,
}

/// Deletes a subscription group. A missing group is not an error.
#[derive(Clone, PartialEq, Message)]
pub struct DeleteSubscriptionGroup {
    /// Name of the subscription group to delete.
    #[prost(string, tag = "1")]
    pub group: String,
    /// Whether to delete the group's committed offsets too, even if the group itself was deleted
    /// earlier.
    #[prost(bool, tag = "2")]
    pub clean_offsets: bool,
}

/// A list of consumer offsets. Of two entries for the same group and queue, the later one wins.
#[derive(Clone, PartialEq, Message)]
pub struct CommitOffsets {
    /// The consumer offsets to set, at most [`OFFSETS_PER_COMMAND_MAX`].
    #[prost(message, repeated, tag = "1")]
    pub offsets: Vec<OffsetCommit>,
}

/// The next queue offset that a subscription group wants to consume.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct OffsetCommit {
    /// The consumer group whose offset is set.
    #[prost(string, tag = "1")]
    pub group: String,
    /// Name of the topic to which the consumer offset belongs.
    #[prost(string, tag = "2")]
    pub topic: String,
    /// Raft index that created the topic, as looked up when the consumer committed. It keeps the
    /// commit from applying to a recreated topic of the same name.
    #[prost(uint64, tag = "3")]
    pub incarnation: u64,
    /// Id of the queue to which the consumer offset belongs.
    #[prost(uint32, tag = "4")]
    pub queue: u32,
    /// Queue offset of the next message to consume, at most the end of the queue.
    #[prost(uint64, tag = "5")]
    pub offset: u64,
}

impl Command {
    /// Returns the number that identifies this kind of command in the log.
    pub fn kind(&self) -> u16 {
        match self {
            Command::Genesis(_) => 1,
            Command::PutTopic(_) => 2,
            Command::DeleteTopic(_) => 3,
            Command::PutSubscriptionGroup(_) => 4,
            Command::DeleteSubscriptionGroup(_) => 5,
            Command::CommitOffsets(_) => 6,
            Command::LockQueues(_) => 7,
            Command::UnlockQueues(_) => 8,
            Command::TruncatePrefix(_) => 9,
            Command::MoveTimers(_) => 10,
            Command::PutHalfTopic(_) => 11,
            Command::CheckHalves(_) => 12,
            // Kinds 13 to 15 are unused.
            Command::ResetOffsets(_) => 16,
            Command::TakeUpResets(_) => 17,
            Command::PopMessages(_) => 18,
            Command::AckMessages(_) => 19,
            Command::ChangeInvisibleTime(_) => 20,
            Command::SetRequestMode(_) => 21,
            Command::SetStart(_) => 42,
            Command::SetTimeBack(_) => 50,
            Command::RaiseLevel(_) => level::RAISE_LEVEL_KIND,
            Command::MarkGroups(_) => 23,
            Command::PruneGroups(_) => 24,
            Command::SetAccess(_) => 25,
            Command::SetGrpc(_) => 26,
            Command::RenewPops(_) => 30,
            Command::SetMemberFilters(_) => 37,
            Command::SetCatalogue(_) => 38,
            Command::NotedChange(_) => 39,
            Command::SetLink(_) => link::SET_LINK_KIND,
            Command::TrimQueues(_) => 44,
            Command::ChangeHistory(_) => 45,
            Command::Booked(_) => 46,
            Command::NoteLosses(_) => 47,
            Command::RemoveOffsets(_) => 48,
            Command::InheritBooks(_) => 49,
            Command::NoteRestore(_) => 51,
            Command::ExtendTrail(_) => 52,
            Command::CloseLetters(_) => 53,
        }
    }

    fn version(&self) -> u16 {
        match self {
            Command::PutTopic(put) if put.settings.dedup().is_ok_and(|limits| limits.is_some()) => {
                PUT_DEDUP_TOPIC_VERSION
            }
            _ => VERSION,
        }
    }

    /// Whether an encoded command only commits offsets, pops messages or acknowledges them.
    pub(crate) fn is_consumption(encoded: &[u8]) -> bool {
        encoded.first_chunk().is_some_and(|kind| CONSUMPTION_KINDS.contains(&u16::from_le_bytes(*kind)))
    }

    /// Encodes the command for the log. The result has at most [`COMMAND_LEN_MAX`] bytes if
    /// [`Command::check`] passes.
    pub fn encode(&self) -> Bytes {
        match self {
            Command::Genesis(body) => self.encode_body(body),
            Command::PutTopic(body) | Command::PutHalfTopic(body) => self.encode_body(body),
            Command::DeleteTopic(body) => self.encode_body(body),
            Command::PutSubscriptionGroup(body) => self.encode_body(body),
            Command::DeleteSubscriptionGroup(body) => self.encode_body(body),
            Command::CommitOffsets(body) | Command::ResetOffsets(body) | Command::TakeUpResets(body) => {
                self.encode_body(body)
            }
            Command::LockQueues(body) => self.encode_body(body),
            Command::UnlockQueues(body) => self.encode_body(body),
            Command::TruncatePrefix(body) => self.encode_body(body),
            Command::MoveTimers(body) => self.encode_body(body),
            Command::CheckHalves(body) => self.encode_body(body),
            Command::PopMessages(body) => self.encode_body(body),
            Command::AckMessages(body) => self.encode_body(body),
            Command::ChangeInvisibleTime(body) => self.encode_body(body),
            Command::RenewPops(body) => self.encode_body(body),
            Command::SetRequestMode(body) => self.encode_body(body),
            Command::SetStart(body) => self.encode_body(body),
            Command::SetTimeBack(body) => self.encode_body(body),
            Command::SetMemberFilters(body) => self.encode_body(body),
            Command::CloseLetters(body) => self.encode_body(body),
            Command::RaiseLevel(body) => self.encode_body(body),
            Command::MarkGroups(body) => self.encode_body(body),
            Command::PruneGroups(body) => self.encode_body(body),
            Command::SetAccess(body) => self.encode_body(body),
            Command::SetGrpc(body) => self.encode_body(body),
            Command::SetCatalogue(body) => self.encode_body(body),
            Command::NotedChange(body) => self.encode_body(body),
            Command::SetLink(body) => self.encode_body(body),
            Command::TrimQueues(body) => self.encode_body(body),
            Command::ChangeHistory(body) => self.encode_body(body),
            Command::Booked(body) => self.encode_body(body),
            Command::InheritBooks(body) => self.encode_body(body),
            Command::NoteRestore(body) => self.encode_body(body),
            Command::ExtendTrail(body) => self.encode_body(body),
            Command::NoteLosses(body) | Command::RemoveOffsets(body) => self.encode_body(body),
        }
    }

    /// Returns the length of the output of [`Command::encode`].
    pub fn encoded_len(&self) -> usize {
        HEADER_LEN
            + match self {
                Command::Genesis(body) => body.encoded_len(),
                Command::PutTopic(body) | Command::PutHalfTopic(body) => body.encoded_len(),
                Command::DeleteTopic(body) => body.encoded_len(),
                Command::PutSubscriptionGroup(body) => body.encoded_len(),
                Command::DeleteSubscriptionGroup(body) => body.encoded_len(),
                Command::CommitOffsets(body) | Command::ResetOffsets(body) | Command::TakeUpResets(body) => {
                    body.encoded_len()
                }
                Command::LockQueues(body) => body.encoded_len(),
                Command::UnlockQueues(body) => body.encoded_len(),
                Command::TruncatePrefix(body) => body.encoded_len(),
                Command::MoveTimers(body) => body.encoded_len(),
                Command::CheckHalves(body) => body.encoded_len(),
                Command::PopMessages(body) => body.encoded_len(),
                Command::AckMessages(body) => body.encoded_len(),
                Command::ChangeInvisibleTime(body) => body.encoded_len(),
                Command::RenewPops(body) => body.encoded_len(),
                Command::SetRequestMode(body) => body.encoded_len(),
                Command::SetStart(body) => body.encoded_len(),
                Command::SetTimeBack(body) => body.encoded_len(),
                Command::SetMemberFilters(body) => body.encoded_len(),
                Command::CloseLetters(body) => body.encoded_len(),
                Command::RaiseLevel(body) => body.encoded_len(),
                Command::MarkGroups(body) => body.encoded_len(),
                Command::PruneGroups(body) => body.encoded_len(),
                Command::SetAccess(body) => body.encoded_len(),
                Command::SetGrpc(body) => body.encoded_len(),
                Command::SetCatalogue(body) => body.encoded_len(),
                Command::NotedChange(body) => body.encoded_len(),
                Command::SetLink(body) => body.encoded_len(),
                Command::TrimQueues(body) => body.encoded_len(),
                Command::ChangeHistory(body) => body.encoded_len(),
                Command::Booked(body) => body.encoded_len(),
                Command::InheritBooks(body) => body.encoded_len(),
                Command::NoteRestore(body) => body.encoded_len(),
                Command::ExtendTrail(body) => body.encoded_len(),
                Command::NoteLosses(body) | Command::RemoveOffsets(body) => body.encoded_len(),
            }
    }

    fn encode_body(&self, body: &impl Message) -> Bytes {
        let mut bytes = BytesMut::with_capacity(HEADER_LEN + body.encoded_len());
        bytes.put_u16_le(self.kind());
        bytes.put_u16_le(self.version());
        body.encode(&mut bytes).expect("a BytesMut grows");
        bytes.freeze()
    }

    /// Reads the command of the entry `index`, and checks it.
    ///
    /// # Errors
    /// [`ApplyError::UnknownCommand`] if only a newer release knows the command's kind or version,
    /// [`ApplyError::Malformed`] if the command is invalid.
    pub fn decode(index: u64, bytes: Bytes) -> Result<Self, ApplyError> {
        let malformed = |reason: String| ApplyError::Malformed { index, reason };
        let Some(header) = bytes.first_chunk::<HEADER_LEN>() else {
            return Err(malformed(format!("a command of {} bytes", bytes.len())));
        };
        if bytes.len() > COMMAND_LEN_MAX {
            return Err(malformed(format!("a command of {} bytes, the limit is {COMMAND_LEN_MAX}", bytes.len())));
        }
        let kind = u16::from_le_bytes([header[0], header[1]]);
        let version = u16::from_le_bytes([header[2], header[3]]);
        let unknown = ApplyError::UnknownCommand { index, kind: u32::from(version) << 16 | u32::from(kind) };
        let is_known = version == VERSION || (kind, version) == (2, PUT_DEDUP_TOPIC_VERSION);
        if !is_known {
            return Err(unknown);
        }
        let body = bytes.slice(HEADER_LEN..);
        let command = match kind {
            1 => Genesis::decode(body).map(Command::Genesis),
            2 => PutTopic::decode(body).map(Command::PutTopic),
            3 => DeleteTopic::decode(body).map(Command::DeleteTopic),
            4 => PutSubscriptionGroup::decode(body).map(Command::PutSubscriptionGroup),
            5 => DeleteSubscriptionGroup::decode(body).map(Command::DeleteSubscriptionGroup),
            6 => CommitOffsets::decode(body).map(Command::CommitOffsets),
            7 => LockQueues::decode(body).map(Command::LockQueues),
            8 => UnlockQueues::decode(body).map(Command::UnlockQueues),
            9 => TruncatePrefix::decode(body).map(Command::TruncatePrefix),
            10 => MoveTimers::decode(body).map(Command::MoveTimers),
            11 => PutTopic::decode(body).map(Command::PutHalfTopic),
            12 => CheckHalves::decode(body).map(Command::CheckHalves),
            16 => CommitOffsets::decode(body).map(Command::ResetOffsets),
            17 => CommitOffsets::decode(body).map(Command::TakeUpResets),
            18 => PopMessages::decode(body).map(Command::PopMessages),
            19 => AckMessages::decode(body).map(Command::AckMessages),
            20 => ChangeInvisibleTime::decode(body).map(Command::ChangeInvisibleTime),
            21 => SetRequestMode::decode(body).map(Command::SetRequestMode),
            42 => SetStart::decode(body).map(Command::SetStart),
            50 => SetTimeBack::decode(body).map(Command::SetTimeBack),
            level::RAISE_LEVEL_KIND => RaiseLevel::decode(body).map(Command::RaiseLevel),
            23 => MarkGroups::decode(body).map(Command::MarkGroups),
            24 => PruneGroups::decode(body).map(Command::PruneGroups),
            25 => SetAccess::decode(body).map(Command::SetAccess),
            26 => SetGrpc::decode(body).map(Command::SetGrpc),
            30 => RenewPops::decode(body).map(Command::RenewPops),
            37 => SetMemberFilters::decode(body).map(Command::SetMemberFilters),
            38 => Message::decode(body).map(Command::SetCatalogue),
            39 => NotedChange::decode(body).map(Command::NotedChange),
            link::SET_LINK_KIND => Message::decode(body).map(Command::SetLink),
            44 => TrimQueues::decode(body).map(Command::TrimQueues),
            45 => Message::decode(body).map(Command::ChangeHistory),
            46 => Booked::decode(body).map(Command::Booked),
            47 => AccountName::decode(body).map(Command::NoteLosses),
            48 => AccountName::decode(body).map(Command::RemoveOffsets),
            49 => InheritBooks::decode(body).map(Command::InheritBooks),
            51 => NoteRestore::decode(body).map(Command::NoteRestore),
            52 => ExtendTrail::decode(body).map(Command::ExtendTrail),
            53 => CloseLetters::decode(body).map(Command::CloseLetters),
            _ => return Err(unknown),
        };
        let command = command.map_err(|error| malformed(format!("command of kind {kind}: {error}")))?;
        command.check().map_err(|error| malformed(format!("command of kind {kind}: {error}")))?;
        Ok(command)
    }

    /// Checks names, counts and ranges: everything that can be validated without state.
    ///
    /// # Errors
    /// The first invalid name, count or value in the command.
    pub fn check(&self) -> Result<(), CommandError> {
        match self {
            Command::Genesis(genesis) => genesis.check(),
            Command::PutTopic(put) | Command::PutHalfTopic(put) => put.check(),
            Command::DeleteTopic(delete) => Ok(names::check_topic(&delete.topic)?),
            Command::PutSubscriptionGroup(put) => put.check(),
            Command::DeleteSubscriptionGroup(delete) => Ok(names::check_group(&delete.group)?),
            Command::CommitOffsets(commit) | Command::ResetOffsets(commit) | Command::TakeUpResets(commit) => {
                commit.check()
            }
            Command::LockQueues(lock) => lock.check(),
            Command::UnlockQueues(unlock) => unlock.check(),
            Command::TruncatePrefix(truncate) => truncate.check(),
            Command::MoveTimers(timers) => timers.check(),
            Command::CheckHalves(checks) => checks.check(),
            Command::PopMessages(pop) => pop.check(),
            Command::AckMessages(ack) => ack.check(),
            Command::ChangeInvisibleTime(change) => change.check(),
            Command::RenewPops(renewal) => renewal.check(),
            Command::SetRequestMode(set) => set.check(),
            Command::SetStart(set) => set.check(),
            Command::SetTimeBack(set) => well_formed("the time", set.to_ms > 0),
            Command::SetMemberFilters(set) => set.check(),
            Command::CloseLetters(close) => close.check(),
            Command::RaiseLevel(step) => step.check(),
            Command::MarkGroups(mark) => group_use::check_groups(&mark.groups),
            Command::PruneGroups(prune) => group_use::check_groups(&prune.groups),
            Command::SetAccess(set) => set.check(),
            Command::SetGrpc(set) => set.check(),
            Command::SetCatalogue(set) => set.check(),
            Command::NotedChange(noted) => noted.check(),
            Command::SetLink(set) => set.check(),
            Command::TrimQueues(trim) => trim.check(),
            Command::ChangeHistory(change) => change.check(),
            Command::Booked(booked) => well_formed("the booked command", booked::inner_command(booked).is_some()),
            Command::NoteLosses(name) | Command::RemoveOffsets(name) => name.check(),
            Command::InheritBooks(inherit) => inherit.check(),
            Command::NoteRestore(_) => Ok(()),
            Command::ExtendTrail(extend) => extend.check(),
        }
    }

    /// Removes malformed items from a command that combines requests of many clients, so that one
    /// bad item does not fail the others. A command with only one item is left unchanged, so that
    /// its sender gets the error.
    pub(crate) fn drop_malformed(&mut self) {
        match self {
            Command::CommitOffsets(commit) if commit.offsets.len() > 1 => {
                commit.offsets.retain(|commit| commit.check().is_ok());
            }
            Command::AckMessages(ack) if ack.acks.len() > 1 => ack.acks.retain(|ack| ack.check().is_ok()),
            _ => {}
        }
    }
}

impl Genesis {
    fn check(&self) -> Result<(), CommandError> {
        at_most("members", self.members.len(), MEMBERS_MAX)?;
        at_most("topics", self.topics.len(), GENESIS_NAMES_MAX)?;
        at_most("subscription groups", self.groups.len(), GENESIS_NAMES_MAX)?;
        well_formed("the group's uuid", self.group_id.len() == 16)?;
        well_formed("the cluster's name", names::check_topic(&self.cluster).is_ok())?;
        // A broker name may have the form `room@name`, for allocation by machine room.
        well_formed("the broker's name", names::check_topic(&self.broker_name.replace('@', "-")).is_ok())?;
        well_formed("the list of members", !self.members.is_empty())?;
        for (n, member) in self.members.iter().enumerate() {
            well_formed("a member's number", member.raft_id != 0)?;
            well_formed("a member's uuid", member.replica_id.len() == 16)?;
            well_formed("a member's Raft address", (1..=ADDRESS_LEN_MAX).contains(&member.raft_address.len()))?;
            well_formed("a member's broker address", (1..=ADDRESS_LEN_MAX).contains(&member.broker_address.len()))?;
            let twice = self.members[..n].iter().any(|other| other.raft_id == member.raft_id);
            well_formed("the list of members (it has a duplicate)", !twice)?;
        }
        self.topics.iter().try_for_each(PutTopic::check)?;
        self.groups.iter().try_for_each(PutSubscriptionGroup::check)
    }
}

impl PutTopic {
    fn check(&self) -> Result<(), CommandError> {
        names::check_topic(&self.topic)?;
        Ok(self.settings.check()?)
    }
}

impl PutSubscriptionGroup {
    fn check(&self) -> Result<(), CommandError> {
        names::check_group(&self.group)?;
        Ok(self.settings.check()?)
    }
}

impl SetStart {
    fn check(&self) -> Result<(), CommandError> {
        names::check_group(&self.group)?;
        Ok(names::check_topic(&self.topic)?)
    }
}

impl SetMemberFilters {
    /// Checks the names and the size of the filters.
    pub fn check(&self) -> Result<(), CommandError> {
        names::check_group(&self.group)?;
        names::check_topic(&self.topic)?;
        at_most("bytes of filters", self.encoded_len(), member_filters::BYTES_MAX)
    }
}

impl SetCatalogue {
    fn check(&self) -> Result<(), CommandError> {
        at_most("bytes of rows", self.encoded_len(), COMMAND_LEN_MAX - HEADER_LEN)?;
        let goes_on = |before: &CatalogueHead| self.head.cmp_history(before).is_ge() && self.head.round >= before.round;
        well_formed("the catalogue's head", self.before.as_ref().is_none_or(goes_on))?;
        self.rows.iter().try_for_each(|row| {
            at_most("bytes of a key", row.key.len(), ROW_KEY_LEN_MAX)?;
            at_most("bytes of a row", row.value.as_ref().map_or(0, Bytes::len), ROW_VALUE_LEN_MAX)?;
            well_formed("a row's number", (1..=self.head.number).contains(&row.number))
        })
    }
}

impl NotedChange {
    /// Maximum number of items in one command.
    pub const ITEMS_MAX: usize = 1_024;

    /// Returns the command that makes the change, if there is a valid one.
    pub fn change(&self) -> Option<Command> {
        // The kind is checked first, so that nested commands cannot exhaust the stack.
        let is_allowed = matches!(*self.command, [2..=5 | 21, 0, ..]);
        is_allowed.then(|| Command::decode(0, self.command.clone()).ok()).flatten()
    }

    fn check(&self) -> Result<(), CommandError> {
        at_most("items", self.items.len(), Self::ITEMS_MAX)?;
        self.items.iter().try_for_each(|key| at_most("bytes of a key", key.len(), ROW_KEY_LEN_MAX))?;
        well_formed("the noted command", self.command.is_empty() || self.change().is_some())
    }
}

impl CommitOffsets {
    fn check(&self) -> Result<(), CommandError> {
        at_most("offsets", self.offsets.len(), OFFSETS_PER_COMMAND_MAX)?;
        self.offsets.iter().try_for_each(OffsetCommit::check)
    }
}

impl OffsetCommit {
    fn check(&self) -> Result<(), CommandError> {
        names::check_group(&self.group)?;
        names::check_topic(&self.topic)?;
        well_formed("an offset", i64::try_from(self.offset).is_ok())
    }
}
