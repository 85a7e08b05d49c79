//! The command that keeps the books of the topics' history (docs/internals/history.md).
//!
//! Every step names the state that it expects, and changes nothing in another state. A leader may
//! therefore repeat a step whose outcome is unknown.

use ledgermq_protocol::names;
use prost::{Message, Oneof};

use super::error::{CommandError, well_formed};

/// The format level that introduced [`ChangeHistory`].
pub const HISTORY_LEVEL: u32 = 3;

/// Makes one step in the books of the history.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ChangeHistory {
    /// A command without a step is malformed.
    #[prost(oneof = "HistoryStep", tags = "1, 2, 3, 4, 5, 6")]
    pub step: Option<HistoryStep>,
}

/// The steps of [`ChangeHistory`].
#[derive(Clone, PartialEq, Eq, Oneof)]
pub enum HistoryStep {
    /// Gives the topic of this name a history, which begins with its present messages.
    #[prost(string, tag = "1")]
    Begin(String),
    /// Ends the history of this topic, unless the log lacks one of the topic's messages.
    #[prost(string, tag = "2")]
    End(String),
    /// Lists an uploaded pack, and moves the marks of its topics.
    #[prost(message, tag = "3")]
    Add(AddPack),
    /// Declares a pack dead, unless a topic still has one of its messages.
    #[prost(message, tag = "4")]
    Retire(PackContents),
    /// Forgets a dead pack, whose object is deleted.
    #[prost(message, tag = "5")]
    Forget(PackId),
    /// Stops keeping a pack for an extraction, so that the sweeper may delete it once it is dead.
    #[prost(message, tag = "6")]
    StopKeeping(PackId),
}

/// Identifies a pack. A term has one leader, which uses each number once.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct PackId {
    /// The 16 bytes of the id that the Raft group had at the upload. A restore changes that id.
    #[prost(bytes = "vec", tag = "1")]
    pub group: Vec<u8>,
    /// The term of the leader that has uploaded the pack.
    #[prost(uint64, tag = "2")]
    pub term: u64,
    /// The pack's number within that term.
    #[prost(uint64, tag = "3")]
    pub number: u64,
    /// Log position of the pack's first record.
    #[prost(uint64, tag = "4")]
    pub first_pos: u64,
}

/// An object with the messages that some topics have in one range of the log.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Pack {
    /// The id, from which the object's name follows.
    #[prost(message, required, tag = "1")]
    pub id: PackId,
    /// Log position of the last record.
    #[prost(uint64, tag = "2")]
    pub last_pos: u64,
    /// The earliest store time, in ms since 1970.
    #[prost(uint64, tag = "3")]
    pub first_ms: u64,
    /// The latest store time, in ms since 1970.
    #[prost(uint64, tag = "4")]
    pub last_ms: u64,
    /// Size of the object.
    #[prost(uint64, tag = "5")]
    pub bytes: u64,
    /// Offset of the footer, which reaches to the object's end.
    #[prost(uint64, tag = "6")]
    pub footer_at: u64,
    /// CRC-32C of the footer. The footer has the checksums of all other parts.
    #[prost(fixed32, tag = "7")]
    pub footer_crc: u32,
    /// The ids of the histories with messages in the pack.
    #[prost(uint64, repeated, tag = "8")]
    pub histories: Vec<u64>,
}

/// The consecutive messages that one queue has in one pack.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Section {
    /// The queue's id.
    #[prost(uint32, tag = "1")]
    pub queue: u32,
    /// Queue offset of the first message.
    #[prost(uint64, tag = "2")]
    pub first: u64,
    /// Queue offset after the last message.
    #[prost(uint64, tag = "3")]
    pub end: u64,
    /// Store time of the first message, in ms since 1970.
    #[prost(uint64, tag = "4")]
    pub first_ms: u64,
    /// Store time of the last message, in ms since 1970.
    #[prost(uint64, tag = "5")]
    pub last_ms: u64,
}

/// One topic's part of a pack.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PackedTopic {
    /// Name of the topic.
    #[prost(string, tag = "1")]
    pub topic: String,
    /// The id of the topic's history.
    #[prost(uint64, tag = "2")]
    pub history: u64,
    /// The mark from which the leader has read the log.
    #[prost(uint64, tag = "3")]
    pub mark: u64,
    /// The sections, by ascending queue id.
    #[prost(message, repeated, tag = "4")]
    pub sections: Vec<Section>,
}

/// States that a pack has all messages of some topics between their marks and `end_index`.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AddPack {
    /// `None` if the topics have no message in that range.
    #[prost(message, optional, tag = "1")]
    pub pack: Option<Pack>,
    /// Raft index of the first entry that the leader has not read.
    #[prost(uint64, tag = "2")]
    pub end_index: u64,
    /// The topics whose marks move.
    #[prost(message, repeated, tag = "3")]
    pub topics: Vec<PackedTopic>,
}

/// The listed sections of a pack.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PackContents {
    /// The pack.
    #[prost(message, required, tag = "1")]
    pub id: PackId,
    /// Each section has only its queue and its end.
    #[prost(message, repeated, tag = "2")]
    pub topics: Vec<PackedTopic>,
}

impl ChangeHistory {
    pub(super) fn level(&self) -> u32 {
        if matches!(self.step, Some(HistoryStep::StopKeeping(_))) { super::ACCOUNT_LEVEL } else { HISTORY_LEVEL }
    }

    pub(super) fn check(&self) -> Result<(), CommandError> {
        match &self.step {
            None => well_formed("the step of the history", false),
            Some(HistoryStep::Begin(topic) | HistoryStep::End(topic)) => {
                names::check_topic(topic)?;
                well_formed("the topic (it holds waiting messages)", !names::is_waiting_topic(topic))
            }
            Some(HistoryStep::Add(add)) => add.check(),
            Some(
                HistoryStep::Retire(PackContents { id, .. }) | HistoryStep::Forget(id) | HistoryStep::StopKeeping(id),
            ) => id.check(),
        }
    }
}

impl PackId {
    fn check(&self) -> Result<(), CommandError> {
        well_formed("the group id of a pack", self.group.len() == 16)
    }
}

impl AddPack {
    fn check(&self) -> Result<(), CommandError> {
        if let Some(pack) = &self.pack {
            pack.id.check()?;
            well_formed("the footer of a pack", pack.footer_at < pack.bytes)?;
        }
        self.topics.iter().try_for_each(|PackedTopic { mark, sections, .. }| {
            well_formed("the mark of a packed topic", *mark < self.end_index)?;
            well_formed("the order of sections", sections.is_sorted_by(|a, b| a.queue < b.queue))?;
            well_formed("a section", sections.iter().all(|section| self.pack.is_some() && section.first < section.end))
        })
    }
}
