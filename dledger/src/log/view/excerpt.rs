//! Reads a range of frames as the bytes that the segment holds, for a backup.

use bytes::Bytes;

use super::super::scan::{FrameMismatch, intact_prefix};
use super::{HEADER_LEN, LogView, ViewError, WARM_WINDOW};
use crate::fs::pace::with_rest;
use crate::types::FramePos;

/// Consecutive, verified frames of one segment.
#[derive(Debug, Clone)]
pub struct Excerpt {
    /// The frames, with their headers and padding.
    pub bytes: Bytes,
    /// The last of the frames.
    pub last: FramePos,
}

impl LogView {
    /// Reads the committed frame `from`, and further frames up to `to` that fit into its segment
    /// and into `bytes_max`. Frames near the end of the log are mapped, not copied.
    ///
    /// # Errors
    /// [`ViewError`] if the frame `from` is removed or damaged, or `to` is not readable yet.
    pub fn excerpt(&self, from: u64, to: u64, bytes_max: u64) -> Result<Excerpt, ViewError> {
        assert!((1..=to).contains(&from), "an excerpt from {from} to {to} has no frame");
        let find = |index| self.find(index)?.ok_or_else(|| self.out_of_range(self.published(), 1));
        let (start, layout) = (self.first_frame(), self.layout());
        let first = find(from)?;
        let prev = if from == start.index { start.before() } else { find(from - 1)? };
        let wanted = find(to)?.end().0 - first.pos.0;
        let len = wanted.min(layout.room(first.pos)).min(bytes_max.max(first.len.into())) as usize;
        // The margin keeps the range warm while the log grows during this call.
        let is_warm = self.published() <= first.pos + WARM_WINDOW / 2;
        let bytes = if is_warm { self.read(first.pos, len) } else { with_rest(|| self.read_copied(first.pos, len)) }?;
        match intact_prefix(&layout, prev, &bytes, to) {
            (0, _) => {
                // This read reports the damage, so that another member repairs it.
                self.read_verified(first.pos, HEADER_LEN)?;
                Err(self.corrupt(first.pos, HEADER_LEN, FrameMismatch::Damaged))
            }
            (len, last) => Ok(Excerpt { bytes: bytes.slice(..len), last }),
        }
    }
}
