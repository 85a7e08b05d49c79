//! Lists the packs of the history after a gap, so that they bring the gap's messages back.
//!
//! A gap can hide the step that has listed a pack, and no later pack would continue its history.
//! The store still has that pack. Each pack holds only committed messages, so it is safe to list.
//! The marks stay, because the gap hides what they rest on. The next leader moves them.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::ops::ControlFlow;

use ledgermq_dledger::ApplyError;

use super::super::machine::{BrokerMachine, queue_failed};
use super::super::pack_rows::{self, PackRows};
use super::{RebuildError, Rebuilder};
use crate::command::{HISTORY_LEVEL, Pack, PackContents, PackId, PackedTopic, QUEUES_PER_TOPIC_MAX, Section};
use crate::tables::{LostOffsets, TopicKey};

/// A pack's term and number, which grow with each upload.
pub type Upload = (u64, u64);

/// Why the store has not answered.
pub type StoreFailure = Box<dyn Error + Send + Sync>;

/// The packs that the store has under the id whose log is restored.
pub trait StoredPacks {
    /// Returns all packs, in any order.
    fn list(&self) -> Result<Vec<Upload>, StoreFailure>;

    /// Reads a whole pack. A damaged pack gives `None`.
    fn describe(&self, upload: Upload) -> Result<Option<FoundPack>, StoreFailure>;
}

/// What the object of a pack tells without the step that has listed it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundPack {
    /// The pack's row.
    pub pack: Pack,
    /// The pack's topics, without their marks.
    pub topics: Vec<PackedTopic>,
    /// By the id of each topic's history: the log position of its first record in the pack.
    pub first_positions: BTreeMap<u64, u64>,
}

impl Rebuilder<'_> {
    /// Applies an intact step that adds a pack.
    pub(super) fn add_pack(&mut self, pack: Pack, topics: Vec<PackedTopic>) -> Result<(), RebuildError> {
        if topics.iter().any(|part| self.begins_too_late(part)) {
            self.list_unlisted(upload_of(&pack.id))?;
        }
        Ok(self.list_pack(pack, topics)?)
    }

    /// Lists the packs that no later step has asked for, if a history may lack messages.
    pub(super) fn list_last_packs(&mut self) -> Result<(), RebuildError> {
        let may_hide_steps = self.gaps.reach_beyond(self.checkpoint_index);
        let lacks_messages = self.machine.live.topics.values().any(|live| {
            let Some(history) = &live.history else { return false };
            let mut holes = self.holes.get(live.topic.key()).into_iter().flatten();
            holes.any(|hole| hole.end > history.packed(hole.queue))
        });
        if may_hide_steps || lacks_messages { self.list_unlisted((u64::MAX, u64::MAX)) } else { Ok(()) }
    }

    /// Lists the packs that no history has taken as dead ones. An extraction then finds a gap's
    /// messages in them. Call it last, because the sweeper deletes a pack that has such a row.
    pub(super) fn retire_refused_packs(&mut self) -> Result<(), ApplyError> {
        let refused = std::mem::take(&mut self.refused_packs);
        if refused.is_empty() {
            return Ok(());
        }
        let known = self.known_uploads()?;
        let BrokerMachine { live, batch, .. } = &mut self.machine;
        live.raise_level(HISTORY_LEVEL, live.last_store_ms);
        for id in refused.into_iter().filter(|id| !known.contains(&upload_of(id))) {
            pack_rows::retire(batch, PackContents { id, topics: Vec::new() }, self.at.index);
        }
        Ok(())
    }

    fn begins_too_late(&self, part: &PackedTopic) -> bool {
        let history = self.machine.live.topics.get(part.topic.as_str()).and_then(|live| live.history.as_ref());
        let Some(history) = history.filter(|history| history.id == part.history) else { return false };
        part.sections.iter().any(|section| section.first > history.packed(section.queue))
    }

    /// Lists the store's unknown packs that were uploaded before `end`.
    fn list_unlisted(&mut self, end: Upload) -> Result<(), RebuildError> {
        let earlier = Vec::from_iter(self.found_packs()?.extract_if(..end, |_, _| true));
        let known = self.known_uploads()?;
        for (_, found) in earlier.into_iter().filter(|(upload, _)| !known.contains(upload)) {
            let mut topics = Vec::new();
            for part in found.topics {
                if !self.would_hide_messages(&found.pack, &part)? {
                    topics.push(part);
                }
            }
            self.list_pack(found.pack, topics)?;
        }
        Ok(())
    }

    /// Whether the log has newer messages at the offsets of `part`. The pack then belongs to a
    /// topic of the same name, whose deletion a gap hides.
    fn would_hide_messages(&self, pack: &Pack, part: &PackedTopic) -> Result<bool, ApplyError> {
        let Some(live) = self.machine.live.topics.get(part.topic.as_str()) else { return Ok(false) };
        let holes = self.holes_of(live.topic.key());
        for section in part.sections.iter().filter(|section| section.queue < live.topic.queue_count()) {
            let queue = section.queue as usize;
            let offset = holes.skip(section.queue, section.first.max(live.local[queue]));
            if offset < section.end.min(live.next[queue]) {
                let unit = self.machine.unit_of(live.topic.key(), section.queue, offset);
                if unit.map_err(|error| queue_failed(self.at.index, &error))?.physical_offset > pack.last_pos {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Returns the packs that may still be listed. The first call reads all that have no row.
    pub(super) fn found_packs(&mut self) -> Result<&mut BTreeMap<Upload, FoundPack>, RebuildError> {
        let found = match self.found_packs.take() {
            Some(found) => found,
            None => self.read_unknown_packs()?,
        };
        Ok(self.found_packs.insert(found))
    }

    fn read_unknown_packs(&mut self) -> Result<BTreeMap<Upload, FoundPack>, RebuildError> {
        let stored = BTreeSet::from_iter(self.stored_packs.list().map_err(RebuildError::Packs)?);
        let end_pos = self.log.last().end().0;
        let mut packs = BTreeMap::new();
        for upload in stored.difference(&self.known_uploads()?) {
            let Some(found) = self.stored_packs.describe(*upload).map_err(RebuildError::Packs)? else { continue };
            // The uploads have passed the end of the restored log.
            if found.pack.id.first_pos >= end_pos {
                break;
            }
            // The restored group will give the offsets of later messages to others.
            if found.pack.last_pos < end_pos {
                packs.insert(*upload, found);
            }
        }
        Ok(packs)
    }

    /// Returns the packs that have a row.
    fn known_uploads(&mut self) -> Result<BTreeSet<Upload>, ApplyError> {
        self.end_round()?;
        let mut known = BTreeSet::new();
        let mut note = |id: &PackId| {
            known.insert(upload_of(id));
            ControlFlow::Continue(())
        };
        let rows = PackRows(self.machine.timers.clone());
        let living = rows.each_pack(u64::MAX, |pack| note(&pack.id));
        let all = living.and_then(|()| rows.each_dead(|dead| note(&dead.id)));
        all.map_err(|error| self.machine.store_failed(self.at.index, &error))?;
        Ok(known)
    }

    /// Lists the pack under each topic whose history the pack continues.
    fn list_pack(&mut self, mut pack: Pack, topics: Vec<PackedTopic>) -> Result<(), ApplyError> {
        let mut listed = Vec::new();
        for mut part in topics {
            let Some(topic) = self.continued_by(&part) else { continue };
            for section in &part.sections {
                self.add_section(&topic, section)?;
            }
            part.mark = part.mark.max(topic.incarnation);
            listed.push(part);
        }
        if !listed.is_empty() {
            pack.histories = listed.iter().map(|part| part.history).collect();
            pack_rows::add(&mut self.machine.batch, pack, listed);
        } else if self.gaps.overlap(pack.id.first_pos..=pack.last_pos) {
            self.refused_packs.insert(pack.id);
        }
        Ok(())
    }

    /// Returns the topic whose history gains by `part`, unless that would skip messages of the log.
    fn continued_by(&self, part: &PackedTopic) -> Option<TopicKey> {
        let live = self.machine.live.topics.get(part.topic.as_str())?;
        let history = live.history.as_ref().filter(|history| history.id == part.history)?;
        let holes = self.holes_of(live.topic.key());
        let fits = |it: &Section| {
            // The offsets from the queue's end on are lost, although they have no hole yet.
            let next = live.next.get(it.queue as usize).copied().unwrap_or(0);
            it.queue < QUEUES_PER_TOPIC_MAX && it.first.min(next) <= holes.skip(it.queue, history.packed(it.queue))
        };
        let gains = part.sections.iter().any(|section| section.end > history.packed(section.queue));
        (gains && part.sections.iter().all(fits)).then(|| live.topic.key().clone())
    }

    fn add_section(
        &mut self,
        topic: &TopicKey,
        &Section { queue, first, end, .. }: &Section,
    ) -> Result<(), ApplyError> {
        // The pack may be the only witness of a link's first offset, and of the last messages.
        self.extend_queue(&topic.name, queue, first)?;
        self.extend_queue(&topic.name, queue, end)?;
        let holes = self.holes_of(topic);
        let state = &mut self.machine.live;
        let live = state.topics.get_mut(&topic.name).expect("the caller has looked the topic up");
        let packed = live.history.as_ref().map_or(first, |history| history.packed(queue));
        self.skipped_holes.entry(topic.clone()).or_default().extend(holes.within(queue, packed..first));
        state.effects.extend(live.change_history(|history| history.raise_packed(queue, end)));
        Ok(())
    }

    fn holes_of(&self, topic: &TopicKey) -> LostOffsets {
        LostOffsets::new(self.holes.get(topic).cloned().unwrap_or_default())
    }
}

fn upload_of(id: &PackId) -> Upload {
    (id.term, id.number)
}
