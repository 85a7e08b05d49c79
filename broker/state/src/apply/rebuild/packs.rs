//! Lists the packs of the history after a gap, so that they bring the gap's messages back.
//!
//! A gap can hide the step that has listed a pack, and no later pack would continue its history.
//! The store still has that pack. Each pack holds only committed messages, so it is safe to list.
//! The marks stay, because the gap hides what they rest on. The next leader moves them.

use std::collections::BTreeSet;
use std::error::Error;
use std::ops::ControlFlow;

use ledgermq_dledger::ApplyError;

use super::super::pack_rows::{self, PackRows};
use super::{RebuildError, Rebuilder};
use crate::command::{Pack, PackId, PackedTopic, QUEUES_PER_TOPIC_MAX, Section};
use crate::tables::{LostOffsets, TopicKey};

/// A pack's term and number, which grow with each upload.
pub type Upload = (u64, u64);

/// Why the store has not answered.
pub type StoreFailure = Box<dyn Error + Send + Sync>;

/// The packs that the store has under the id whose log is restored.
pub trait StoredPacks {
    /// Returns all packs, in any order.
    fn list(&self) -> Result<Vec<Upload>, StoreFailure>;

    /// Returns a pack's row and its topics, without their marks. A damaged pack gives `None`.
    fn describe(&self, upload: Upload) -> Result<Option<(Pack, Vec<PackedTopic>)>, StoreFailure>;
}

impl Rebuilder<'_> {
    /// Applies an intact step that adds a pack.
    pub(super) fn add_pack(&mut self, pack: Pack, topics: Vec<PackedTopic>) -> Result<(), RebuildError> {
        self.begin_hidden_histories(&topics);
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

    /// Begins each history that a pack names, if a gap has hidden its beginning.
    fn begin_hidden_histories(&mut self, topics: &[PackedTopic]) {
        for part in topics {
            let state = &mut self.machine.live;
            let is_hidden = part.history > self.checkpoint_index && self.gaps.contain(part.history);
            // A history that is older than the topic belongs to a deleted topic of the same name.
            let topic = state.topics.get(part.topic.as_str());
            if is_hidden && topic.is_some_and(|live| live.topic.incarnation() < part.history) {
                state.begin_history(part.history, &part.topic);
            }
        }
    }

    fn begins_too_late(&self, part: &PackedTopic) -> bool {
        let history = self.machine.live.topics.get(part.topic.as_str()).and_then(|live| live.history.as_ref());
        let Some(history) = history.filter(|history| history.id == part.history) else { return false };
        part.sections.iter().any(|section| section.first > history.packed(section.queue))
    }

    /// Lists the store's unknown packs that were uploaded before `end`. Each is read only once.
    fn list_unlisted(&mut self, end: Upload) -> Result<(), RebuildError> {
        if self.unlisted.is_none() {
            self.unlisted = Some(BTreeSet::from_iter(self.stored_packs.list().map_err(RebuildError::Packs)?));
        }
        let mut uploads = self.unlisted.take().unwrap_or_default();
        self.unlisted = Some(uploads.split_off(&end));
        self.drop_known(&mut uploads)?;
        for upload in uploads {
            let described = self.stored_packs.describe(upload).map_err(RebuildError::Packs)?;
            let Some((pack, topics)) = described else { continue };
            // This pack and all later ones were uploaded after the end of the restored log.
            if pack.last_pos >= self.at.end().0 {
                break;
            }
            self.begin_hidden_histories(&topics);
            self.list_pack(pack, topics)?;
        }
        Ok(())
    }

    /// Removes the packs that have a row.
    fn drop_known(&mut self, uploads: &mut BTreeSet<Upload>) -> Result<(), ApplyError> {
        self.end_round()?;
        let mut drop_id = |id: &PackId| {
            uploads.remove(&upload_of(id));
            ControlFlow::Continue(())
        };
        let rows = PackRows(self.machine.timers.clone());
        let living = rows.each_pack(u64::MAX, |pack| drop_id(&pack.id));
        let all = living.and_then(|()| rows.each_dead(|dead| drop_id(&dead.id)));
        all.map_err(|error| self.machine.store_failed(self.at.index, &error))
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
        }
        Ok(())
    }

    /// Returns the topic whose history gains by `part`, unless that would skip messages of the log.
    fn continued_by(&self, part: &PackedTopic) -> Option<TopicKey> {
        let live = self.machine.live.topics.get(part.topic.as_str())?;
        let history = live.history.as_ref().filter(|history| history.id == part.history)?;
        let holes = self.holes_of(live.topic.key());
        let fits = |it: &Section| {
            it.queue < QUEUES_PER_TOPIC_MAX && it.first <= holes.skip(it.queue, history.packed(it.queue))
        };
        let gains = part.sections.iter().any(|section| section.end > history.packed(section.queue));
        (gains && part.sections.iter().all(fits)).then(|| live.topic.key().clone())
    }

    fn add_section(
        &mut self,
        topic: &TopicKey,
        &Section { queue, first, end, .. }: &Section,
    ) -> Result<(), ApplyError> {
        // The pack may be the only witness of the queue's last messages.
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
