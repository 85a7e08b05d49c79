//! Keeps the packs that no history can take, so that an extraction gets a gap's messages from them.

use std::collections::BTreeMap;
use std::ops::Range;

use ledgermq_dledger::ApplyError;

use super::super::machine::BrokerMachine;
use super::super::pack_rows::{self, DeadPack};
use super::Rebuilder;
use super::unknown::{FoundPack, Upload, known_uploads, upload_of};
use crate::command::{ACCOUNT_LEVEL, HISTORY_LEVEL, Pack, PackedTopic, Section};

/// A pack, and those of its parts that no history has taken.
pub(super) struct RefusedPack {
    pub(super) pack: Pack,
    pub(super) parts: Vec<PackedTopic>,
}

/// Messages that a restored topic lacks, and that only an extraction gets from the packs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Extraction {
    /// The sorted offsets, by queue id. The last ones may be from after the wanted time.
    pub offsets: BTreeMap<u32, Vec<Range<u64>>>,
    /// The latest store time, in ms since 1970. Later messages may get the same offsets.
    pub to_ms: u64,
}

impl Rebuilder<'_> {
    /// Returns the packs that a history may take. The others are damaged, or go beyond the limit.
    /// The restored group will give the offsets beyond the limit to new messages.
    pub(super) fn refuse_unfit(&mut self, mut packs: BTreeMap<Upload, FoundPack>) -> BTreeMap<Upload, FoundPack> {
        let limit = self.limit;
        let is_unfit = |found: &FoundPack| found.is_damaged || !limit.admits(found.pack.last_pos, found.pack.last_ms);
        for (_, FoundPack { pack, topics: mut parts, first_positions, .. }) in
            packs.extract_if(.., |_, it| is_unfit(it))
        {
            for part in &mut parts {
                part.sections.retain(|section| limit.admits(first_positions[&part.history], section.first_ms));
            }
            self.refused_packs.push(RefusedPack { pack, parts });
        }
        packs
    }

    /// Forgets the refused packs outside the gaps, and lists the others as dead. No pack may be
    /// listed afterwards, because the sweeper deletes dead packs.
    pub(super) fn retire_refused_packs(&mut self) -> Result<(), ApplyError> {
        self.refused_packs.retain(|it| self.gaps.overlap(&(it.pack.id.first_pos..=it.pack.last_pos)));
        if self.refused_packs.is_empty() {
            return Ok(());
        }
        self.end_round()?;
        let known = known_uploads(&self.machine)?;
        let BrokerMachine { live, batch, .. } = &mut self.machine;
        live.raise_level(HISTORY_LEVEL, live.last_store_ms);
        // A refused pack stays alive if another topic's history has listed the same pack.
        for id in self.refused_packs.iter().map(|it| &it.pack.id).filter(|id| !known.contains(&upload_of(id))) {
            pack_rows::add_dead(
                batch,
                &DeadPack { id: id.clone(), since_index: self.at.index, limit: Some(self.limit) },
            );
        }
        Ok(())
    }

    /// Protects the refused packs that add messages from the sweeper. Returns what they add, by
    /// topic. The topics must know their lost offsets.
    pub(super) fn keep_for_extractions(&mut self) -> BTreeMap<String, Extraction> {
        let mut by_topic = BTreeMap::<String, Extraction>::new();
        for RefusedPack { pack, parts } in &self.refused_packs {
            let sections =
                parts.iter().flat_map(|part| part.sections.iter().map(move |section| (&part.topic, section)));
            for (topic, section) in sections {
                for offsets in self.missing_offsets(topic, section) {
                    pack_rows::keep(&mut self.machine.batch, pack);
                    let extraction = by_topic.entry(topic.clone()).or_default();
                    extraction.to_ms = extraction.to_ms.max(section.last_ms.min(self.limit.last_ms));
                    extraction.offsets.entry(section.queue).or_default().push(offsets);
                }
            }
        }
        // The sweeper of an earlier release would delete a kept pack.
        if !by_topic.is_empty() {
            self.machine.live.raise_level(ACCOUNT_LEVEL, self.machine.live.last_store_ms);
        }
        by_topic.values_mut().flat_map(|extraction| extraction.offsets.values_mut()).for_each(sort_and_join);
        by_topic
    }

    /// Returns the offsets of `section` that are lost, or that follow the end of their queue.
    fn missing_offsets(&self, topic: &str, &Section { queue, first, end, .. }: &Section) -> Vec<Range<u64>> {
        let live = self.machine.live.topics.get(topic);
        let next = live.and_then(|live| live.next.get(queue as usize)).copied().unwrap_or(0);
        let lost = live.into_iter().flat_map(|live| live.topic.lost().within(queue, first..end));
        let mut missing = Vec::from_iter(lost.map(|lost| lost.first..lost.end));
        // A section that goes on in the intact log has no further message of a gap.
        let is_quiet = live.is_none_or(|live| self.is_quiet(live.last_pos.get(queue as usize).copied()));
        missing.extend((is_quiet && next < end).then(|| next.max(first)..end));
        missing
    }
}

fn sort_and_join(ranges: &mut Vec<Range<u64>>) {
    ranges.sort_unstable_by_key(|range| range.start);
    ranges.dedup_by(|later, earlier| {
        let touches = later.start <= earlier.end;
        if touches {
            earlier.end = earlier.end.max(later.end);
        }
        touches
    });
}
