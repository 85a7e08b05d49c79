//! Finds the gaps in a restored log. A gap is a run of no-op frames with a filler among them.

use std::ops::{Range, RangeInclusive};

use ledgermq_dledger::{Frame, FrameKind, FramePos};

/// Entries that the backup lacks.
#[derive(Debug, Clone)]
pub(super) struct Gap {
    pub(super) indexes: Range<u64>,
    pub(super) positions: Range<u64>,
}

impl Gap {
    /// Whether this gap covers at least one log position in `positions`.
    pub(super) fn overlaps(&self, positions: &RangeInclusive<u64>) -> bool {
        *positions.start() < self.positions.end && self.positions.start <= *positions.end()
    }
}

/// The gaps up to the last noted frame, in log order.
#[derive(Debug, Default)]
pub(super) struct Gaps {
    all: Vec<Gap>,
    /// The first index and position of the run of no-op frames with which the noted frames end.
    run_start: Option<(u64, u64)>,
}

impl Gaps {
    /// Notes the frame that follows `prev`.
    pub(super) fn note(&mut self, prev: &FramePos, frame: &Frame) {
        if frame.kind != FrameKind::Noop {
            self.run_start = None;
            return;
        }
        let (index, pos) = *self.run_start.get_or_insert((frame.at.index, prev.end().0));
        let run = Gap { indexes: index..frame.at.index + 1, positions: pos..frame.at.end().0 };
        match self.all.last_mut() {
            Some(gap) if gap.indexes.start == index => *gap = run,
            _ if frame.is_filler() => self.all.push(run),
            _ => {}
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Gap> {
        self.all.iter()
    }

    pub(super) fn last(&self) -> Option<&Gap> {
        self.all.last()
    }

    /// Returns the latest position that a lost message can have had. With an earlier one, retention
    /// could delete a lost offset before the restore has named it.
    pub(super) fn last_pos(&self) -> u64 {
        self.last().map_or(0, |gap| gap.positions.end - 1)
    }

    /// Whether an entry after the one with this index is lost.
    pub(super) fn reach_beyond(&self, index: u64) -> bool {
        self.last().is_some_and(|gap| gap.indexes.end > index + 1)
    }

    /// Whether the entry with this index is lost.
    pub(super) fn contain(&self, index: u64) -> bool {
        self.all.iter().any(|gap| gap.indexes.contains(&index))
    }

    /// Whether one of these log positions is lost.
    pub(super) fn overlap(&self, positions: &RangeInclusive<u64>) -> bool {
        self.all.iter().any(|gap| gap.overlaps(positions))
    }

    /// Returns the number of bytes in all gaps.
    pub(super) fn bytes(&self) -> u64 {
        self.all.iter().map(|gap| gap.positions.end - gap.positions.start).sum()
    }
}
