//! Maps a time to the last entry that a group had committed by then.

use std::ops::RangeInclusive;

use ledgermq_state::plant::{self, Bug};
use serde::{Deserialize, Serialize};

use super::error::RestoreError;
use super::reader::{Reader, read_piece};
use crate::backup::inventory::describe_gap;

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
            match self.find_cut(time_ms).await {
                Ok(cut) => return Ok(cut.index),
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

    /// Like [`Self::find_cut`], but the log ends with an intact piece or checkpoint.
    async fn held_cut(&self, time_ms: u64) -> Result<Cut, RestoreError> {
        let (inventory, cut) = (&self.inventory, self.find_cut(time_ms).await?);
        let mut index = self.last_held(cut.index);
        // The time of the cut decides about all groups, so its piece must not fail later.
        if let Some(piece) = inventory.run_from(index).next() {
            read_piece(&self.store, inventory.group, piece).await?;
        }
        if self.base(index, index).is_err() {
            index = self.base(cut.index, 0)?.index;
        }
        if index == cut.index {
            return Ok(cut);
        }
        let reached_ms = inventory.marks().filter(|mark| mark.0 <= index).max().map_or(0, |(_, ms)| ms);
        Ok(Cut { index, reached_ms: reached_ms.min(cut.reached_ms) })
    }

    async fn find_cut(&self, time_ms: u64) -> Result<Cut, RestoreError> {
        let inventory = &self.inventory;
        let (index, reached_ms) = inventory.marks().filter(|(_, ms)| *ms <= time_ms).max().unwrap_or_default();
        if plant::on(Bug::RestoreEndsEarly) && time_ms == u64::MAX {
            let earlier = inventory.marks().filter(|(_, ms)| ms + 10_000 <= reached_ms).max();
            return Ok(Cut { index: earlier.map_or(index, |(index, _)| index), reached_ms });
        }
        let mut cut = Cut { index, reached_ms };
        let Some(piece) = inventory.run_from(index + 1).next() else {
            // A head says that the group had acknowledged nothing more at its time.
            let silent_ms = inventory.heads.iter().filter(|head| head.index <= index).map(|head| head.ms).max();
            return Ok(Cut { index, reached_ms: reached_ms.max(silent_ms.unwrap_or(0).min(time_ms)) });
        };
        let (_, ticks) = read_piece(&self.store, inventory.group, piece).await?;
        for tick in ticks.into_iter().filter(|tick| tick.index > index) {
            if tick.by_ms > time_ms {
                cut.reached_ms = cut.reached_ms.max(tick.after_ms.min(time_ms));
                break;
            }
            cut = Cut { index: tick.index, reached_ms: tick.by_ms };
        }
        Ok(cut)
    }
}
