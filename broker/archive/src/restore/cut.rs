//! Maps a time to the last entry that a group had committed by then.

use std::ops::RangeInclusive;

use ledgermq_state::plant::{self, Bug};
use serde::{Deserialize, Serialize};

use super::error::RestoreError;
use super::reader::Reader;
use crate::backup::inventory::describe_gap;
use crate::backup::reach::complete_until_ms;
use crate::backup::timeline::read_piece;

/// Number of entries that are taken for lost at the end of a backup whose heads are lost.
const UNDECLARED_ENTRIES: u64 = 1 << 20;

/// The end of a restored log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cut {
    /// The last entry.
    pub index: u64,
    /// The time up to which the log is complete, in ms since 1970.
    pub reached_ms: u64,
}

impl Reader {
    /// Returns the cut at `time_ms`, or at the backup's end. It has no entry that was committed
    /// after that time.
    ///
    /// # Errors
    /// [`RestoreError::Unreachable`] without an earlier checkpoint, or a failure of the store.
    pub async fn cut(&mut self, time_ms: Option<u64>) -> Result<Cut, RestoreError> {
        let time_ms = time_ms.unwrap_or(u64::MAX);
        loop {
            match self.held_cut(time_ms).await {
                Ok(cut) => return Ok(cut),
                Err(error) => self.work_around(error)?,
            }
        }
    }

    /// Returns the last entry that was surely committed by `time_ms`.
    ///
    /// # Errors
    /// The store has failed.
    pub async fn index_at(&mut self, time_ms: u64) -> Result<u64, RestoreError> {
        loop {
            match self.find_index(time_ms).await {
                Ok(index) => return Ok(index),
                Err(error) => self.work_around(error)?,
            }
        }
    }

    /// Says what a restore up to `cut` does without: lost objects, and the entries at its end.
    pub fn shortfalls(&self, cut: Cut, time_ms: Option<u64>) -> Vec<String> {
        let declared = self.inventory.declared_index();
        let lost_end = (time_ms.is_none() && cut.index < declared).then(|| describe_gap(&(cut.index + 1..=declared)));
        self.losses.iter().cloned().chain(lost_end).collect()
    }

    /// Names the lost entries that follow `cut`. Their times are lost with them.
    pub fn gap_after(&self, cut: Cut) -> Option<String> {
        self.gap_from(cut.index + 1, self.inventory.declared_index()).map(|gap| describe_gap(&gap))
    }

    /// Returns the last one of the entries after `cut` that may be lost, whether or not a head has
    /// declared them.
    pub fn last_lost_index(&self, cut: Cut) -> Option<u64> {
        let inventory = &self.inventory;
        let of_heads = inventory.heads.last().map_or(cut.index + UNDECLARED_ENTRIES, |head| head.index);
        let last = inventory.damaged.iter().map(|piece| piece.last).fold(of_heads, u64::max);
        self.gap_from(cut.index + 1, last).map(|gap| *gap.end())
    }

    fn gap_from(&self, first: u64, last: u64) -> Option<RangeInclusive<u64>> {
        self.inventory.first_gap(first, last).filter(|gap| gap.contains(&first))
    }

    /// Says what the log up to `cut` lacks, as far as the names of the objects show that.
    pub fn lack(&self, cut: Cut) -> Option<String> {
        self.inventory.base_for(cut.index).err()
    }

    /// Returns the cut at [`Self::find_index`], or at the intact piece or checkpoint before that.
    async fn held_cut(&self, time_ms: u64) -> Result<Cut, RestoreError> {
        let (inventory, wanted) = (&self.inventory, self.find_index(time_ms).await?);
        let mut index = self.last_held(wanted);
        // The time of the cut decides about all groups, so its piece must not fail later.
        if let Some(piece) = inventory.run_from(index).next() {
            read_piece(&self.store, inventory.group, piece).await?;
        }
        if self.base(index, index).is_err() {
            index = self.base(wanted, 0)?.index;
        }
        let reached_ms = complete_until_ms(&self.store, inventory, index).await?.min(time_ms);
        if plant::on(Bug::RestoreEndsEarly) && time_ms == u64::MAX {
            let (_, last_ms) = inventory.marks().max().unwrap_or_default();
            let earlier = inventory.marks().filter(|(_, ms)| ms + 10_000 <= last_ms).max();
            index = earlier.map_or(index, |(index, _)| index);
        }
        Ok(Cut { index, reached_ms })
    }

    /// Returns the last entry that was surely committed by `time_ms`.
    async fn find_index(&self, time_ms: u64) -> Result<u64, RestoreError> {
        let inventory = &self.inventory;
        let (marked, _) = inventory.marks().filter(|(_, ms)| *ms <= time_ms).max().unwrap_or_default();
        let Some(piece) = inventory.run_from(marked + 1).next() else { return Ok(marked) };
        let (_, ticks) = read_piece(&self.store, inventory.group, piece).await?;
        let later = ticks.into_iter().filter(|tick| tick.index > marked);
        Ok(later.take_while(|tick| tick.by_ms <= time_ms).last().map_or(marked, |tick| tick.index))
    }
}
