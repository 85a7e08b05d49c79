//! Searches the packs of the history for the messages of a gap in the log. The largest gap is the
//! time before the oldest piece.

use std::mem::take;
use std::ops::ControlFlow::{Break, Continue};

use bytes::Bytes;
use futures_util::future::try_join_all;
use ledgermq_protocol::extract::{Detour, Gap};
use ledgermq_protocol::message::record::RecordRef;

use super::packs::KnownPack;
use super::page::{End, FULL_BYTES, PARALLEL_MAX, Reading, Step};
use super::scan::Stored;
use crate::history::Block;
use crate::history::bare::{BarePack, BlockPlace};
use crate::store::StoreError;

/// Number of a history's blocks that are tried in one pack to learn its topic, if some are damaged.
const TRIES_MAX: usize = 4;

impl Reading<'_> {
    /// Goes on with the cursor's detour, if it has one. The detour's end reports its gap.
    pub(super) async fn read_packs(&mut self) -> Step {
        let Some(mut detour) = self.cursor.detour.take() else { return Ok(Continue(())) };
        let ahead = Vec::from_iter(self.listing.packs.iter().filter(|pack| self.may_fill(pack, &detour)));
        for batch in ahead.chunks(PARALLEL_MAX) {
            let footers = Vec::from_iter(batch.iter().map(|it| BarePack::open(self.store, &it.name, it.bytes)));
            for (known, pack) in batch.iter().zip(try_join_all(footers).await?) {
                if detour.pack != known.order {
                    (detour.pack, detour.block) = (known.order, 0);
                }
                let step = match pack {
                    Some(pack) => self.read_pack(known, &pack, &mut detour).await?,
                    None => {
                        self.report_damage(known, &detour);
                        Continue(())
                    }
                };
                if step.is_continue() {
                    self.cursor.pos = self.cursor.pos.max(detour.pack_pos);
                    (detour.pack, detour.block) = ((known.order.0, known.order.1 + 1), 0);
                }
                if step.is_break() || self.is_full() {
                    self.cursor.detour = Some(detour);
                    return Ok(Break(End::OfPage));
                }
            }
        }
        if detour.gap.to_ms > self.query.from_ms || detour.gap.damage.is_some() {
            self.page.report.gaps.push(detour.gap);
        }
        Ok(Continue(()))
    }

    /// Whether a pack is still to be read, as far as its row tells.
    fn may_fill(&self, pack: &KnownPack, detour: &Detour) -> bool {
        let is_in_gap = *pack.positions.start() < detour.end_pos && *pack.positions.end() >= self.cursor.pos;
        let is_in_time = *pack.times_ms.start() <= self.query.to_ms && *pack.times_ms.end() >= self.query.from_ms;
        pack.order >= detour.pack && is_in_gap && is_in_time
    }

    async fn read_pack(&mut self, known: &KnownPack, pack: &BarePack, detour: &mut Detour) -> Step {
        let Some(history) = self.history_in(known, pack, detour).await? else { return Ok(Continue(())) };
        let earlier_history = std::mem::replace(&mut detour.history, history);
        if earlier_history != 0 && earlier_history != history {
            self.page.report.ends_topic = true;
            return Ok(Break(End::OfPage));
        }
        if earlier_history == 0 && detour.gap.damage.is_none() && !known.is_kept {
            detour.gap.to_ms = detour.gap.to_ms.min(self.complete_from_ms(known, pack, history).await?);
        }
        let is_wanted = |it: &&BlockPlace| {
            it.history == history
                && it.number >= detour.block
                && it.last_ms >= self.query.from_ms
                && it.after_ms <= self.query.to_ms
                && self.query.wants(it.queue, it.offsets.clone())
        };
        let wanted = Vec::from_iter(pack.blocks.iter().filter(is_wanted).cloned());
        for run in runs(wanted) {
            if !self.has_room_for(run.iter().map(|it| it.records_bytes).sum()) {
                return Ok(Break(End::OfPage));
            }
            let blocks = pack.read(self.store, &run).await?;
            if blocks.iter().any(Option::is_none) {
                self.report_damage(known, detour);
            }
            blocks.iter().flatten().for_each(|block| self.take_block(known, block, detour));
            detour.block = run.last().map_or(detour.block, |it| it.number + 1);
            if self.is_full() {
                return Ok(Break(End::OfPage));
            }
        }
        Ok(Continue(()))
    }

    fn take_block(&mut self, known: &KnownPack, block: &Block, detour: &mut Detour) {
        let topic = self.topic;
        for record in records(block).filter(|record| record.topic() == topic) {
            let (pos, store_ms) = (record.physical_offset() as u64, record.store_timestamp_ms() as u64);
            // The pieces have the records outside the gap, and two packs can have the same ones.
            if (self.cursor.pos..detour.end_pos).contains(&pos) && known.limit.admits(pos, store_ms) {
                let message = Stored::new(&record, Bytes::copy_from_slice(record.bytes()));
                detour.pack_pos = detour.pack_pos.max(message.pos + 1);
                self.offer(&message);
            }
        }
    }

    /// Returns the id of the topic's history in a pack. A pack has at most one for each name.
    async fn history_in(
        &mut self,
        known: &KnownPack,
        pack: &BarePack,
        detour: &Detour,
    ) -> Result<Option<u64>, StoreError> {
        let mut is_doubtful = false;
        for blocks in pack.blocks.chunk_by(|a, b| a.history == b.history) {
            match self.topic_of(pack, blocks).await? {
                Some(topic) if topic == self.topic => return Ok(Some(blocks[0].history)),
                Some(_) => {}
                None => is_doubtful = true,
            }
        }
        if is_doubtful {
            self.report_damage(known, detour);
        }
        Ok(None)
    }

    /// Returns the topic of one history's `blocks`, unless they are damaged.
    async fn topic_of(&self, pack: &BarePack, blocks: &[BlockPlace]) -> Result<Option<String>, StoreError> {
        let history = blocks[0].history;
        if let Some(topic) = self.listing.topics.lock().get(&history) {
            return Ok(Some(topic.clone()));
        }
        for place in blocks.chunks(1).take(TRIES_MAX) {
            let read = pack.read(self.store, place).await?;
            if let Some(record) = read.iter().flatten().flat_map(records).next() {
                self.listing.topics.lock().insert(history, record.topic().to_owned());
                return Ok(Some(record.topic().to_owned()));
            }
        }
        Ok(None)
    }

    /// Returns the time from which a history has all messages. `pack` is its first in the range.
    async fn complete_from_ms(&self, known: &KnownPack, pack: &BarePack, history: u64) -> Result<u64, StoreError> {
        let mut earlier = self.listing.packs.iter().take_while(|it| it.order < known.order);
        let own = Vec::from_iter(pack.blocks.iter().filter(|it| it.history == history).cloned());
        if earlier.any(|it| it.histories.contains(&history)) || own.iter().any(|it| it.last_ms < self.query.from_ms) {
            return Ok(0);
        }
        // Store times grow along the log, so no queue lacks a later message than the pack's first.
        let (mut first_ms, mut lacks_start) = (u64::MAX, false);
        for queue in own.chunk_by(|a, b| a.queue == b.queue) {
            for block in pack.read(self.store, &queue[..1]).await?.iter().flatten() {
                lacks_start |= block.offsets().start > 0;
                first_ms = records(block).take(1).fold(first_ms, |ms, it| ms.min(it.store_timestamp_ms() as u64));
            }
        }
        Ok(if lacks_start { first_ms } else { 0 })
    }

    fn report_damage(&mut self, pack: &KnownPack, detour: &Detour) {
        let to_ms = if pack.histories.is_empty() { self.listing.until_ms } else { *pack.times_ms.end() };
        let gap = Gap {
            from_ms: detour.gap.from_ms.max(*pack.times_ms.start()),
            to_ms,
            damage: Some(format!("the object {} is damaged or gone", pack.name)),
        };
        if self.page.report.gaps.last() != Some(&gap) {
            self.page.report.gaps.push(gap);
        }
    }
}

fn records(block: &Block) -> impl Iterator<Item = RecordRef<'_>> {
    block.records_from(0).filter_map(|(_, bytes)| RecordRef::decode(bytes).ok())
}

/// Groups blocks into runs of neighbours. One request reads a run, which fills at most a page.
fn runs(blocks: Vec<BlockPlace>) -> Vec<Vec<BlockPlace>> {
    let (mut runs, mut run, mut run_bytes) = (Vec::new(), Vec::<BlockPlace>::new(), 0);
    for block in blocks {
        let is_apart = run.last().is_some_and(|last| last.number + 1 != block.number);
        if is_apart || (!run.is_empty() && run_bytes + block.records_bytes > FULL_BYTES) {
            runs.push(take(&mut run));
            run_bytes = 0;
        }
        run_bytes += block.records_bytes;
        run.push(block);
    }
    runs.extend((!run.is_empty()).then_some(run));
    runs
}
