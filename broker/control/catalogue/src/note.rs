//! What a Raft group remembers in its own log, until the catalogue has heard of it.

use crate::entry::Entry;
use crate::item::Item;

/// A Raft group's note about one item.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Note {
    /// The Raft index at which an operator has changed the item in this group, or 0.
    pub asked_index: u64,
    /// The stamp of that change.
    pub asked_ms: u64,
    /// The same stamp if the change was meant for all groups, or else 0.
    pub for_all_ms: u64,
    /// The id of the order that has made the change, or 0.
    pub order_id: u64,
    /// The number of the newest catalogue that the change has known. Level 3 records none.
    pub known_number: Option<u64>,
    /// The catalogue's deletion that this group has carried out, or 0.
    pub deletion: u64,
}

impl Note {
    /// Returns the stamp of a change in one group, which was planned at `time_ms`. The stamp is
    /// later than all that the group knows of the item, whatever the clocks say.
    pub fn stamp_ms(time_ms: u64, entry: &Entry, earlier: Option<&Note>) -> u64 {
        let known_ms = entry.last_stamp_ms().max(earlier.map_or(0, |note| note.asked_ms));
        time_ms.max(known_ms.saturating_add(1))
    }
}

/// A fact about an item that has a note of its own, beside the item's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SideNote {
    /// A send has created the topic, at the note's [`Note::asked_index`].
    Created,
    /// The group has carried out the note's [`Note::deletion`]. The item's own note says so too,
    /// for release 0.3.0, but an operator's next change replaces that one.
    Deleted,
    /// The group has kept the topic in spite of a deletion.
    Kept,
}

impl SideNote {
    fn prefix(self) -> &'static str {
        match self {
            SideNote::Created => "created/",
            SideNote::Deleted => "deleted/",
            SideNote::Kept => "kept/",
        }
    }

    /// Returns the key of this note about an item.
    pub fn key(self, item: &Item) -> String {
        format!("{}{}", self.prefix(), item.key())
    }

    /// Returns the item of the note with this key, or `None` for any other kind of note.
    pub(crate) fn item_of(self, key: &str) -> Option<Item> {
        Item::of_key(key.strip_prefix(self.prefix())?)
    }
}
