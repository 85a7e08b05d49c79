//! The commands that keep a Raft group's copy of the catalogue, and its notes about the catalogue's
//! items (docs/internals/catalogue.md).

use std::cmp::{Ordering, Reverse};

use bytes::Bytes;
use prost::Message;

/// The data format level that introduced the catalogue.
pub const CATALOGUE_LEVEL: u32 = 3;

/// The data format level that introduced borders, and the ids of orders in notes.
pub const ORDER_LEVEL: u32 = 4;

/// Prefix of a border's note. The key of the item follows it.
pub const BORDER_PREFIX: &str = "border/";

/// Key of the note that says that the Raft group writes borders. It has had a lease in the
/// catalogue's present history.
pub const LEASED: &str = "leased";

/// Longest key of a row in bytes. It fits the names of a topic and a consumer group.
pub const ROW_KEY_LEN_MAX: usize = 1_024;

/// Longest value of a row in bytes. One row must fit into a command.
pub const ROW_VALUE_LEN_MAX: usize = 1 << 20;

/// Says which catalogue a Raft group has copied, and how far.
///
/// The first four fields name a history: the changes that one ordering group has numbered. Numbers
/// of different histories cannot be compared.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CatalogueHead {
    /// Rises when an operator chooses another ordering group. The table of users shares it.
    #[prost(uint64, tag = "1")]
    pub epoch: u64,
    /// When the first catalogue was made, in ms since 1970. Within an epoch the older history wins,
    /// so a new group that wrongly founds a catalogue replaces nothing.
    #[prost(uint64, tag = "2")]
    pub born_ms: u64,
    /// Broker name of the Raft group that numbers the changes.
    #[prost(string, tag = "3")]
    pub ordering_group: String,
    /// UUID of that group. `unsafe-recover` changes it, because that group may have lost changes.
    #[prost(bytes = "vec", tag = "4")]
    pub ordering_group_id: Vec<u8>,
    /// Number of the last change that the copy has.
    #[prost(uint64, tag = "5")]
    pub number: u64,
    /// The copy does not remember the deletions up to this number.
    #[prost(uint64, tag = "6")]
    pub forgotten: u64,
    /// Whether the copy is the catalogue as it was at `number`. False between the pages of a copy.
    #[prost(bool, tag = "7")]
    pub is_whole: bool,
    /// Counts how often this group has begun to copy all rows. Rows of an earlier round are deleted
    /// once the copy is whole.
    #[prost(uint64, tag = "8")]
    pub round: u64,
}

impl CatalogueHead {
    /// Compares the histories of two copies. The greater history replaces the other.
    pub fn cmp_history(&self, other: &Self) -> Ordering {
        self.history().cmp(&other.history())
    }

    /// Compares two copies by their histories, and then by their changes. The newer one is greater.
    pub fn cmp_progress(&self, other: &Self) -> Ordering {
        self.cmp_history(other).then(self.number.cmp(&other.number))
    }

    fn history(&self) -> impl Ord {
        (self.epoch, Reverse(self.born_ms), &self.ordering_group, &self.ordering_group_id)
    }

    /// Whether a group with the copy `other` should fetch rows from this copy.
    pub fn is_ahead_of(&self, other: Option<&Self>) -> bool {
        self.is_whole
            && other.is_none_or(|other| match self.cmp_history(other) {
                // A copy below `other.forgotten` may have rows whose deletion `other` would miss.
                Ordering::Equal => self.number > other.number && self.number >= other.forgotten,
                order => order.is_gt(),
            })
    }
}

/// The last change of one row of the catalogue.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct NumberedRow {
    /// The row's key.
    #[prost(string, tag = "1")]
    pub key: String,
    /// The number that the ordering group has given to the change.
    #[prost(uint64, tag = "2")]
    pub number: u64,
    /// The row's value. `None` is a tombstone, which tells other groups of the row's deletion.
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub value: Option<Bytes>,
}

/// Stores rows in the group's copy of the catalogue. Applying the command never decodes a value.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SetCatalogue {
    /// The head for which the command was made. With any other head the command has no effect, so a
    /// late proposal cannot give one number to two changes.
    #[prost(message, optional, tag = "1")]
    pub before: Option<CatalogueHead>,
    /// The new head.
    #[prost(message, required, tag = "2")]
    pub head: CatalogueHead,
    /// The changed rows.
    #[prost(message, repeated, tag = "3")]
    pub rows: Vec<NumberedRow>,
}

/// What a Raft group remembers about one item until the catalogue has heard of it.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ItemNote {
    /// Raft index at which an operator has changed the item in this group, or 0.
    #[prost(uint64, tag = "1")]
    pub asked_index: u64,
    /// Time of that change in ms since 1970 if it was meant for all groups, or else 0.
    #[prost(uint64, tag = "2")]
    pub for_all_ms: u64,
    /// The catalogue's deletion that this group has carried out, or 0.
    #[prost(uint64, tag = "3")]
    pub deletion: u64,
    /// Time of the operator's change in ms since 1970. It is later than each order that this group
    /// knew of, whatever the clocks say.
    #[prost(uint64, tag = "4")]
    pub asked_ms: u64,
    /// The id of the order that has made the change, or 0. It needs [`ORDER_LEVEL`].
    #[prost(uint64, tag = "5")]
    pub order_id: u64,
    /// The number of the newest catalogue that the change has known. It needs [`ORDER_LEVEL`].
    #[prost(uint64, optional, tag = "6")]
    pub known_number: Option<u64>,
}

/// Changes a topic, a consumer group or a request mode, and the notes about it in the same entry.
#[derive(Clone, PartialEq, Message)]
pub struct NotedChange {
    /// The encoded command that makes the change, of kind 2, 3, 4, 5 or 21. It may be empty.
    #[prost(bytes = "bytes", tag = "1")]
    pub command: Bytes,
    /// The keys of the items whose notes are replaced.
    #[prost(string, repeated, tag = "2")]
    pub items: Vec<String>,
    /// The items' new note. `None` deletes their notes.
    #[prost(message, optional, tag = "3")]
    pub note: Option<ItemNote>,
    /// The applied index at which the change was planned. The leader refuses it after any later
    /// change by an operator. A request of RocketMQ has none.
    #[prost(uint64, optional, tag = "4")]
    pub planned_index: Option<u64>,
    /// Whether the leader refuses the deletion of a topic that has got a message since the plan.
    #[prost(bool, tag = "5")]
    pub spares_messages: bool,
}

impl NotedChange {
    /// Whether an operator has asked for the change. The leader then fills in
    /// [`ItemNote::asked_index`].
    pub(crate) fn is_asked(&self) -> bool {
        self.planned_index.is_none() || self.note.is_some_and(|note| note.asked_ms > 0)
    }

    pub(super) fn level(&self) -> u32 {
        let names_order = self.note.is_some_and(|note| note.order_id != 0 || note.known_number.is_some());
        if names_order { ORDER_LEVEL } else { CATALOGUE_LEVEL }
    }
}
