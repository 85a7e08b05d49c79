//! Lists the packs of the history after a gap, so that they bring the gap's messages back.
//!
//! A gap can hide the step that has listed a pack, and no later pack would continue its history.
//! The store still has that pack. Each pack holds only committed messages, so it is safe to list.
//! The marks stay, because the gap hides what they rest on. The next leader moves them.

use std::collections::BTreeMap;

use ledgermq_dledger::ApplyError;

use super::super::live::LiveTopic;
use super::super::machine::queue_failed;
use super::super::pack_rows;
use super::refused::RefusedPack;
use super::unknown::{FoundPack, Upload, known_uploads, read_unknown_packs, upload_of};
use super::{RebuildError, Rebuilder};
use crate::command::{Pack, PackedTopic, QUEUES_PER_TOPIC_MAX, Section};
use crate::tables::{History, LostOffsets, TopicKey};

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

    fn begins_too_late(&self, part: &PackedTopic) -> bool {
        let Some((_, history)) = self.history_of(part) else { return false };
        part.sections.iter().any(|section| section.first > history.packed(section.queue))
    }

    /// Lists the store's unknown packs that were uploaded before `end`.
    fn list_unlisted(&mut self, end: Upload) -> Result<(), RebuildError> {
        let earlier = Vec::from_iter(self.found_packs()?.extract_if(..end, |_, _| true));
        if earlier.is_empty() {
            return Ok(());
        }
        self.end_round()?;
        let known = known_uploads(&self.machine)?;
        for (_, found) in earlier.into_iter().filter(|(upload, _)| !known.contains(upload)) {
            let mut topics = Vec::new();
            for part in found.topics {
                if self.would_hide_messages(&found.pack, &part)? {
                    self.refused_packs.push(RefusedPack { pack: found.pack.clone(), parts: vec![part] });
                } else {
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
            None => {
                self.end_round()?;
                self.refuse_unfit(read_unknown_packs(self.stored_packs, &self.machine, self.limit)?)
            }
        };
        Ok(self.found_packs.insert(found))
    }

    /// Lists the pack under each topic whose history the pack continues.
    fn list_pack(&mut self, mut pack: Pack, topics: Vec<PackedTopic>) -> Result<(), ApplyError> {
        let (mut listed, mut refused) = (Vec::new(), Vec::new());
        for mut part in topics {
            if self.is_packed_already(&part) {
                continue;
            }
            let Some(topic) = self.continued_by(&part) else {
                refused.push(part);
                continue;
            };
            for section in &part.sections {
                self.add_section(&topic, section)?;
            }
            part.mark = part.mark.max(topic.incarnation);
            listed.push(part);
        }
        if !refused.is_empty() {
            self.refused_packs.push(RefusedPack { pack: pack.clone(), parts: refused });
        }
        if !listed.is_empty() {
            pack.histories = listed.iter().map(|part| part.history).collect();
            pack_rows::add(&mut self.machine.batch, pack, listed);
        }
        Ok(())
    }

    /// Whether another upload has brought the same messages, as after a change of leader.
    fn is_packed_already(&self, part: &PackedTopic) -> bool {
        let Some((_, history)) = self.history_of(part) else { return false };
        part.sections.iter().all(|section| section.end <= history.packed(section.queue))
    }

    /// Returns the topic of `part`, and its history, if that is the history of `part`.
    fn history_of(&self, part: &PackedTopic) -> Option<(&LiveTopic, &History)> {
        let live = self.machine.live.topics.get(part.topic.as_str())?;
        Some((live, live.history.as_deref().filter(|history| history.id == part.history)?))
    }

    /// Returns the topic whose history `part` continues without skipping messages of the log.
    fn continued_by(&self, part: &PackedTopic) -> Option<TopicKey> {
        let (live, history) = self.history_of(part)?;
        let holes = self.holes_of(live.topic.key());
        let fits = |it: &Section| {
            // The offsets from the queue's end on are lost, although they have no hole yet.
            let next = live.next.get(it.queue as usize).copied().unwrap_or(0);
            it.queue < QUEUES_PER_TOPIC_MAX && it.first.min(next) <= holes.skip(it.queue, history.packed(it.queue))
        };
        part.sections.iter().all(fits).then(|| live.topic.key().clone())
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
