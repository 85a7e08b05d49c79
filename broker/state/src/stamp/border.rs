//! Writes a border before the first use of a topic or a consumer group without a lease. A late
//! deletion spares what follows the border (docs/internals/catalogue.md#generations).

use std::collections::{BTreeSet, HashMap};

use ledgermq_protocol::remoting::response_code::ResponseCode;

use super::refusal::Refusal;
use crate::command::{BORDER_PREFIX, Command, ItemNote, LEASED, NotedChange};
use crate::tables::Tables;

/// The prefixes of the catalogue's keys.
pub(super) const TOPIC: &str = "topic/";
const CONSUMER_GROUP: &str = "consumers/";

/// The borders in the projected state, each with its Raft index.
#[derive(Debug, Default)]
pub(super) struct Borders {
    /// Whether the group has the note [`LEASED`].
    are_written: bool,
    topics: HashMap<Box<str>, u64>,
    groups: HashMap<Box<str>, u64>,
}

impl Borders {
    pub(super) fn of(tables: &Tables) -> Self {
        let mut borders = Self::default();
        tables.with_notes(|notes| notes.iter().for_each(|(key, note)| borders.set(key, Some(note.asked_index))));
        borders
    }

    /// Stores or deletes the note with this key, if it concerns the borders.
    fn set(&mut self, key: &str, index: Option<u64>) {
        if key == LEASED {
            self.are_written = index.is_some();
        }
        let Some(item) = key.strip_prefix(BORDER_PREFIX) else { return };
        let (known, name) = match (item.strip_prefix(TOPIC), item.strip_prefix(CONSUMER_GROUP)) {
            (Some(topic), _) => (&mut self.topics, topic),
            (_, Some(group)) => (&mut self.groups, group),
            (None, None) => return,
        };
        match index {
            Some(index) => known.insert(name.into(), index),
            None => known.remove(name),
        };
    }

    /// Takes the notes of an accepted command.
    pub(super) fn follow(&mut self, noted: &NotedChange, index: u64) {
        noted.items.iter().for_each(|key| self.set(key, noted.note.map(|_| index)));
    }

    /// Refuses a step of the catalogue that a use without a lease has overtaken.
    pub(super) fn check(&self, tables: &Tables, noted: &NotedChange, change: Option<&Command>) -> Result<(), Refusal> {
        let border = match change {
            Some(Command::DeleteTopic(delete)) => self.topics.get(delete.topic.as_str()),
            Some(Command::DeleteSubscriptionGroup(delete)) => self.groups.get(delete.group.as_str()),
            _ => None,
        };
        // These notes say that all uses so far are old, which only a lease can know.
        let needs_lease = |key: &String| match noted.note {
            Some(_) => key == LEASED,
            None => key.starts_with(BORDER_PREFIX),
        };
        if border.copied() > noted.planned_index || (noted.items.iter().any(needs_lease) && !tables.lease.is_held()) {
            return Err(Refusal::new(ResponseCode::SYSTEM_BUSY, "the leader's lease has ended meanwhile"));
        }
        Ok(())
    }

    /// Whether a use needs a border now. With a lease, that costs one read of the clock.
    pub(super) fn are_needed(&self, tables: &Tables) -> bool {
        self.are_written && !tables.lease.is_held()
    }

    /// Returns the key of a topic's border, unless the border exists.
    pub(super) fn missing_for_topic(&self, topic: &str) -> Option<String> {
        (!self.topics.contains_key(topic)).then(|| format!("{BORDER_PREFIX}{TOPIC}{topic}"))
    }

    /// Returns the key of a consumer group's border, unless the border exists.
    pub(super) fn missing_for_group(&self, group: &str) -> Option<String> {
        (!self.groups.contains_key(group)).then(|| format!("{BORDER_PREFIX}{CONSUMER_GROUP}{group}"))
    }

    /// Returns the command that writes the first of these borders, in at most about `bytes_max`.
    pub(super) fn write(&mut self, keys: BTreeSet<String>, bytes_max: usize, index: u64) -> Command {
        let (mut items, mut bytes) = (Vec::new(), 0);
        for key in keys.into_iter().take(NotedChange::ITEMS_MAX) {
            if bytes >= bytes_max {
                break;
            }
            bytes += key.len();
            items.push(key);
        }
        let note = Some(ItemNote { asked_index: index, ..ItemNote::default() });
        let noted = NotedChange { items, note, ..NotedChange::default() };
        self.follow(&noted, index);
        Command::NotedChange(noted)
    }
}
