//! Adds notes to an operator's command. They make it the Raft group's own change, which the
//! catalogue must take over and must not undo.

use ledgermq_catalogue::{Item, Note, Planned, RetentionNote, Rows};
use ledgermq_protocol::retention::RETENTION_MS;
use ledgermq_state::command::{BORDER_PREFIX, CATALOGUE_LEVEL, Command, ItemNote, NotedChange, ORDER_LEVEL, PutTopic};

use super::Replica;
use super::catalogue::StoredRows;

/// Where an operator's change comes from. The default is a request of RocketMQ for this group.
#[derive(Debug, Clone, Copy, Default)]
pub struct Origin<'a> {
    /// Whether the change is meant for all Raft groups.
    pub is_for_all: bool,
    /// Whether the operator has chosen a topic's retention for all Raft groups.
    pub sets_all_retentions: bool,
    /// Whether a new `retention_ms` leaves the pause after a restore in force.
    pub keeps_pause: bool,
    /// The order, and the applied index at which it was found fresh.
    pub order: Option<(&'a Planned, u64)>,
}

/// Converts a stored note for the catalogue's decisions.
pub fn note_of(note: &ItemNote) -> Note {
    let ItemNote { asked_index, for_all_ms, deletion, asked_ms, order_id, known_number } = *note;
    Note { asked_index, asked_ms, for_all_ms, order_id, known_number, deletion }
}

/// Returns the key of an item's border.
pub fn border_key(item: &Item) -> String {
    format!("{BORDER_PREFIX}{}", item.key())
}

impl Replica {
    /// Returns the group's note about an item.
    pub fn note_on(&self, item: &Item) -> Option<Note> {
        self.tables().with_notes(|notes| notes.get(item.key().as_str()).map(note_of))
    }

    /// Adds the notes to an operator's command. Any other command is returned as it is.
    pub fn noted(&self, command: Command, origin: Origin<'_>) -> Command {
        let topic = |name: &String| Vec::from_iter(self.is_catalogued(name).then(|| Item::Topic(name.clone())));
        let mode = |topic: &str, group: &str| Item::Mode { topic: topic.to_owned(), group: group.to_owned() };
        let items = match &command {
            Command::PutTopic(put) if put.replace => topic(&put.topic),
            Command::DeleteTopic(delete) => topic(&delete.topic),
            Command::PutSubscriptionGroup(put) if put.replace => vec![Item::ConsumerGroup(put.group.clone())],
            Command::DeleteSubscriptionGroup(delete) => {
                let modes = self.tables().topics_with_mode(&delete.group).into_iter().filter(|_| delete.clean_offsets);
                let modes = modes.map(|topic| mode(&topic, &delete.group));
                // One key is left for the border.
                [Item::ConsumerGroup(delete.group.clone())]
                    .into_iter()
                    .chain(modes)
                    .take(NotedChange::ITEMS_MAX - 1)
                    .collect()
            }
            Command::SetRequestMode(set) if self.is_catalogued(&set.topic) => vec![mode(&set.topic, &set.group)],
            _ => Vec::new(),
        };
        self.noted_as(command, &items, origin)
    }

    /// Like [`Self::noted`], for these items.
    pub(crate) fn noted_as(&self, command: Command, items: &[Item], origin: Origin<'_>) -> Command {
        let level = self.tables().level();
        // An invalid command stays bare, so that its sender learns what is wrong with it.
        if items.is_empty() || level < CATALOGUE_LEVEL || command.check().is_err() {
            return command;
        }
        let mut keys = Vec::from_iter(items.iter().map(Item::key));
        match (&command, &items[0]) {
            (Command::PutTopic(put), Item::Topic(_)) => keys.extend(self.retention_keys(put, origin)),
            // The catalogue may hear of this deletion twice, and must then spare the next
            // generation.
            (Command::DeleteTopic(_) | Command::DeleteSubscriptionGroup(_), item) if level >= ORDER_LEVEL => {
                keys.push(border_key(item));
            }
            _ => {}
        }
        let (note, planned_index) = (Some(self.new_note(items, origin)), origin.order.map(|(_, index)| index));
        Command::NotedChange(NotedChange {
            command: command.encode(),
            items: keys,
            note,
            planned_index,
            ..Default::default()
        })
    }

    fn new_note(&self, items: &[Item], origin: Origin<'_>) -> ItemNote {
        let (rows, planned) = (StoredRows(self.tables()), origin.order.map(|(planned, _)| planned));
        let time_ms = planned.map_or_else(|| self.log.time_ms(), |planned| planned.basis.time_ms);
        let stamp_ms = |item| Note::stamp_ms(time_ms, &rows.entry(item), self.note_on(item).as_ref());
        let asked_ms = items.iter().map(stamp_ms).fold(time_ms, u64::max);
        let mut note =
            ItemNote { asked_ms, for_all_ms: if origin.is_for_all { asked_ms } else { 0 }, ..ItemNote::default() };
        if self.tables().level() >= ORDER_LEVEL {
            note.order_id = planned.map_or(0, |planned| planned.id);
            note.known_number = Some(rows.version().number.max(planned.map_or(0, |it| it.basis.version.number)));
        }
        note
    }

    /// Returns the keys of the notes on the retention that a command gives to a topic.
    fn retention_keys(&self, put: &PutTopic, origin: Origin<'_>) -> impl Iterator<Item = String> {
        let (topic, value) = (put.topic.as_str(), put.settings.attributes.get(RETENTION_MS));
        let is_changed =
            self.tables().topic(topic).is_none_or(|it| it.settings().attributes.get(RETENTION_MS) != value);
        let own = is_changed.then_some(RetentionNote::Own { topic });
        let for_all =
            origin.sets_all_retentions.then_some(RetentionNote::ForAll { topic, value: value.map(String::as_str) });
        own.into_iter().chain(for_all).map(RetentionNote::key)
    }
}
