//! Reads the store's packs, to learn which topics and histories a gap hides.
//!
//! No later entry needs to name a topic that was created within the gap. Its packs are then the
//! only witnesses.

use std::collections::BTreeMap;

use ledgermq_protocol::retention::RETENTION_MS;

use super::gaps::Gap;
use super::outlook::Sighting;
use super::{FoundPack, RebuildError, Rebuilder};
use crate::command::{HISTORY_LEVEL, PackedTopic};

/// A summary of one history's packs, and of their place relative to one gap.
#[derive(Default)]
pub(super) struct PackedHistory {
    /// The Raft index that began the history.
    pub(super) id: u64,
    topic: String,
    /// By queue id: the first offset that a pack has.
    pub(super) first_offsets: BTreeMap<u32, u64>,
    /// By queue id: an offset that the queue has reached before the gap's end.
    reached: BTreeMap<u32, u64>,
    /// Whether the history or one of its messages is older than the gap.
    pub(super) precedes_gap: bool,
    /// Whether the gap hides the history's beginning, or may hide one of its packed messages.
    touches_gap: bool,
}

impl PackedHistory {
    fn note(&mut self, found: &FoundPack, part: &PackedTopic, gap: &Gap) {
        let (first_pos, last_pos) = (found.first_positions[&part.history], found.pack.last_pos);
        self.id = part.history;
        self.topic.clone_from(&part.topic);
        self.precedes_gap |= self.id < gap.indexes.start || first_pos < gap.positions.start;
        self.touches_gap |= gap.indexes.contains(&self.id) || gap.overlaps(&(first_pos..=last_pos));
        for section in &part.sections {
            let first = self.first_offsets.entry(section.queue).or_insert(section.first);
            *first = section.first.min(*first);
            if last_pos < gap.positions.end {
                let reached = self.reached.entry(section.queue).or_default();
                *reached = section.end.max(*reached);
            }
        }
    }

    /// Whether the entries after the gap speak of a newer topic with the same name.
    pub(super) fn is_of_deleted_topic(&self, seen: &Sighting) -> bool {
        let is_created_later = seen.incarnation.is_some_and(|incarnation| incarnation > self.id);
        let goes_back = |(queue, reached): (&u32, &u64)| seen.first_offsets.get(queue).is_some_and(|it| it < reached);
        is_created_later || self.reached.iter().any(goes_back)
    }

    /// Whether the history belongs to a newer topic than the one with these next offsets.
    pub(super) fn goes_back_from(&self, next_offsets: &[u64]) -> bool {
        !self.precedes_gap && offsets_go_back(&self.first_offsets, next_offsets)
    }
}

/// Whether a queue goes on before its next offset. Both arguments are by queue id.
pub(super) fn offsets_go_back(first_offsets: &BTreeMap<u32, u64>, next_offsets: &[u64]) -> bool {
    first_offsets.iter().any(|(queue, first)| next_offsets.get(*queue as usize).is_some_and(|next| first < next))
}

impl Rebuilder<'_> {
    /// Returns the newest history that touches `gap`, by the name of its topic.
    pub(super) fn histories_in(&mut self, gap: &Gap) -> Result<BTreeMap<String, PackedHistory>, RebuildError> {
        let last_index = self.log.last().index;
        let mut by_id = BTreeMap::<u64, PackedHistory>::new();
        for found in self.found_packs()?.values() {
            // The restored group will use the later indexes for other entries.
            for part in found.topics.iter().filter(|part| part.history <= last_index) {
                by_id.entry(part.history).or_default().note(found, part, gap);
            }
        }
        let touching = by_id.into_values().filter(|history| history.touches_gap);
        Ok(touching.map(|history| (history.topic.clone(), history)).collect())
    }

    /// Gives the existing topic `name` the history `id`, unless it has that one or a newer one.
    pub(super) fn begin_hidden_history(&mut self, name: &str, id: u64) {
        let state = &mut self.machine.live;
        if state.topics[name].history.as_ref().is_some_and(|history| history.id >= id) {
            return;
        }
        state.raise_level(HISTORY_LEVEL, state.last_store_ms);
        // A topic has one history at a time, so an earlier one has ended.
        state.end_history(name);
        state.begin_history(id, name);

        // A longer retention has caused the history. The gap may hide it, and a guess that is too
        // short would delete messages.
        let topic = &state.topics[name].topic;
        let mut settings = topic.settings().clone();
        settings.attributes.insert(RETENTION_MS.to_owned(), "-1".to_owned());
        self.guessed_topics.insert(topic.key().clone());
        self.put_topic(name, settings, self.at.index);
    }
}
