//! Maps a time to the last entry that a group had committed by then.

use ledgermq_state::plant::{self, Bug};
use serde::{Deserialize, Serialize};

use super::error::RestoreError;
use super::reader::Reader;
use crate::backup::inventory::describe_gap;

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
    /// [`RestoreError::Unreachable`] at a gap, or a failure of the store.
    pub async fn cut(&mut self, time_ms: Option<u64>) -> Result<Cut, RestoreError> {
        loop {
            match self.find_cut(time_ms.unwrap_or(u64::MAX)).await {
                Ok(cut) => {
                    return self
                        .inventory
                        .base_for(cut.index)
                        .map(|_| cut)
                        .map_err(|lack| self.unreachable(cut.index, lack));
                }
                Err(error) => self.work_around(error)?,
            }
        }
    }

    async fn find_cut(&self, time_ms: u64) -> Result<Cut, RestoreError> {
        let (inventory, last) = (&self.inventory, self.inventory.last_index());
        let (index, reached_ms) = inventory.marks().filter(|(_, ms)| *ms <= time_ms).max().unwrap_or_default();
        if index >= last {
            let until_ms = inventory.window(u64::MAX).map_or(reached_ms, |window| window.until_ms);
            if plant::on(Bug::RestoreEndsEarly) {
                let earlier = inventory.marks().filter(|(_, ms)| ms + 10_000 <= until_ms).max();
                return Ok(Cut { index: earlier.map_or(last, |(index, _)| index), reached_ms: until_ms });
            }
            return Ok(Cut { index: last, reached_ms: until_ms.min(time_ms) });
        }
        let mut cut = Cut { index, reached_ms };
        let Some(piece) = inventory.run_from(index + 1).next() else {
            return match inventory.first_gap(index + 1, last).filter(|_| index > 0 && reached_ms < time_ms) {
                Some(gap) => Err(self.unreachable(index, describe_gap(&gap))),
                None => Ok(cut),
            };
        };
        for tick in self.piece(piece).await?.1.into_iter().filter(|tick| tick.index > index) {
            if tick.by_ms > time_ms {
                cut.reached_ms = cut.reached_ms.max(tick.after_ms.min(time_ms));
                break;
            }
            cut = Cut { index: tick.index, reached_ms: tick.by_ms };
        }
        Ok(cut)
    }
}
