//! Applies the steps in the books of the history. No step reads a row or an object, so the work of
//! apply does not grow with the history.

use std::sync::Arc;

use ledgermq_dledger::FramePos;

use super::live::{LiveState, LiveTopic};
use super::pack_rows;
use crate::command::{AddPack, HistoryStep, PackContents, PackedTopic};
use crate::store::WriteBatch;
use crate::tables::{Effect, History};

impl LiveState {
    /// Applies the step in the entry `at`.
    pub(super) fn change_history(&mut self, at: &FramePos, step: HistoryStep, batch: &mut WriteBatch) {
        match step {
            HistoryStep::Begin(topic) => self.begin_history(at.index, &topic),
            HistoryStep::End(topic) => self.end_history(&topic),
            // A leader between the two terms may have deleted the pack as an orphan (H2).
            HistoryStep::Add(add) if add.pack.as_ref().is_some_and(|pack| pack.id.term != at.term) => {}
            HistoryStep::Add(add) => self.add_pack(add, batch),
            HistoryStep::Retire(contents) if self.needs_pack(&contents) => {}
            HistoryStep::Retire(contents) => pack_rows::retire(batch, contents, at.index),
            HistoryStep::Forget(id) => pack_rows::forget(batch, &id),
            HistoryStep::StopKeeping(id) => pack_rows::stop_keeping(batch, &id),
        }
    }

    pub(super) fn begin_history(&mut self, index: u64, topic: &str) {
        let Some(live) = self.topics.get_mut(topic).filter(|live| live.history.is_none()) else { return };
        let mark = self.kept.index.max(live.topic.incarnation());
        live.history = Some(Arc::new(History::new(index, mark, &live.local)));
        self.effects.extend(live.change_history(|_| {}));
    }

    pub(super) fn end_history(&mut self, topic: &str) {
        let Some(live) = self.topics.get_mut(topic) else { return };
        if (0..).zip(&live.local).all(|(queue, local)| live.first(queue) == *local) {
            live.history = None;
            self.effects.push(Effect::HistorySet(live.topic.key().clone(), None));
        }
    }

    fn add_pack(&mut self, AddPack { pack, end_index, mut topics }: AddPack, batch: &mut WriteBatch) {
        topics.retain(|part| {
            let live = self.topics.get_mut(part.topic.as_str());
            let Some(live) = live.filter(|live| live.is_continued_by(part)) else { return false };
            self.effects.extend(live.change_history(|history| {
                history.mark = Some(end_index);
                part.sections.iter().for_each(|section| history.raise_packed(section.queue, section.end));
            }));
            !part.sections.is_empty()
        });
        if let Some(mut pack) = pack.filter(|_| !topics.is_empty()) {
            // Another pack has the messages of a skipped topic, and a query must find them once.
            pack.histories = topics.iter().map(|part| part.history).collect();
            pack_rows::add(batch, pack, topics);
        }
    }

    fn needs_pack(&self, contents: &PackContents) -> bool {
        let history = |part: &PackedTopic| self.topics.get(part.topic.as_str())?.history.as_ref();
        contents.topics.iter().any(|part| history(part).is_some_and(|history| history.needs(part)))
    }
}

impl LiveTopic {
    /// Returns the offset of a queue's first message, in the history or in the log.
    pub(super) fn first(&self, queue: u32) -> u64 {
        self.history.as_ref().map_or(self.local[queue as usize], |history| history.first(queue))
    }

    /// Changes the topic's history, if it has one. The mark goes once all messages are packed, so
    /// an idle topic never holds the log back.
    pub(super) fn change_history(&mut self, change: impl FnOnce(&mut History)) -> Option<Effect> {
        let history = Arc::make_mut(self.history.as_mut()?);
        change(history);
        // No pack will ever hold a lost offset.
        for lost in self.topic.lost().ranges() {
            if (lost.first..lost.end).contains(&history.packed(lost.queue)) {
                history.raise_packed(lost.queue, lost.end);
            }
        }
        if (0..).zip(&self.next).all(|(queue, next)| history.packed(queue) == *next) {
            history.mark = None;
        }
        Some(Effect::HistorySet(self.topic.key().clone(), self.history.clone()))
    }

    /// Whether a pack begins at this topic's mark, and leaves no gap in a queue.
    fn is_continued_by(&self, part: &PackedTopic) -> bool {
        let Some(history) = &self.history else { return false };
        let next = |queue: u32| self.next.get(queue as usize).copied().unwrap_or(0);
        (history.id, history.mark) == (part.history, Some(part.mark))
            && part.sections.iter().all(|it| it.first <= history.packed(it.queue) && it.end <= next(it.queue))
    }
}
