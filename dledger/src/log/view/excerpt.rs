//! Reads a range of frames as the bytes that the segment holds, for the backup and the history.

use std::ops::Range;
use std::sync::Arc;

use bytes::{Buf, Bytes};

use super::super::scan::{FrameMismatch, SegmentSource, intact_prefix};
use super::{HEADER_LEN, Header, ITER_BYTES, LogView, ViewError};
use crate::fs::File;
use crate::fs::pace::with_rest;
use crate::types::{Frame, FramePos, LogPos};

/// Consecutive, verified frames of one segment.
#[derive(Debug, Clone)]
pub struct Excerpt {
    /// The frames, with their headers and padding.
    pub bytes: Bytes,
    /// The last of the frames.
    pub last: FramePos,
}

/// The mapping of one excerpt. The segment's mapping would keep the page tables until the segment
/// is deleted, which is 2 MiB for each GiB of log.
struct OwnMapping {
    bytes: Bytes,
    /// A segment is not recycled while a reader has its file.
    _file: Arc<dyn File>,
}

impl AsRef<[u8]> for OwnMapping {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl LogView {
    /// Reads the committed frame `from`, and further frames up to `to` that fit into its segment
    /// and into `bytes_max`. The frames are mapped, not copied.
    ///
    /// # Errors
    /// [`ViewError`] if the frame `from` is removed or damaged, or a frame is not readable yet.
    pub fn excerpt(&self, from: u64, to: u64, bytes_max: u64) -> Result<Excerpt, ViewError> {
        assert!((1..=to).contains(&from), "an excerpt from {from} to {to} has no frame");
        // Only frames near the excerpt are located, so damage elsewhere stops no reader.
        let (first, layout) = (self.locate(from)?, self.layout());
        let prev = match self.segment_start(first.pos) {
            Some(start) => start.before(),
            None => self.locate(from - 1)?,
        };
        let mut len = layout.room(first.pos).min(bytes_max.max(first.len.into()));
        if self.near(to).is_none_or(|near| near.pos < first.pos + len) {
            len = len.min(self.locate(to)?.end().0 - first.pos.0);
        }
        let len = len as usize;
        let bytes = with_rest(|| self.mapped(first.pos, len).map_or_else(|| self.read_copied(first.pos, len), Ok))?;
        match intact_prefix(&layout, prev, &bytes, to) {
            (0, _) => {
                // This read reports the damage, so that another member repairs it.
                self.read_verified(first.pos, HEADER_LEN)?;
                Err(self.corrupt(first.pos, HEADER_LEN, FrameMismatch::Damaged))
            }
            (len, last) => Ok(Excerpt { bytes: bytes.slice(..len), last }),
        }
    }

    /// Iterates over the committed frames with these indexes, and ends after the first error. The
    /// payloads are slices of [excerpts](Self::excerpt), so keep them only briefly.
    pub fn committed_frames(&self, mut indexes: Range<u64>) -> impl Iterator<Item = Result<Frame, ViewError>> {
        let mut unread = Bytes::new();
        std::iter::from_fn(move || {
            let index = indexes.next()?;
            if unread.is_empty() {
                match self.excerpt(index, indexes.end - 1, ITER_BYTES) {
                    Ok(excerpt) => unread = excerpt.bytes,
                    Err(error) => {
                        indexes = 0..0;
                        return Some(Err(error));
                    }
                }
            }
            Some(Ok(take_frame(&mut unread)))
        })
    }

    /// Like [`Self::find`], for a frame that must exist. Reports a damaged header for repair.
    fn locate(&self, index: u64) -> Result<FramePos, ViewError> {
        let found = self.find(index);
        if let Err(ViewError::Corrupt { pos, .. }) = found {
            self.read_verified(pos, 1)?;
        }
        found?.ok_or_else(|| self.out_of_range(self.published(), 1))
    }

    /// Loads and maps a range of one segment. After `None`, a read call copies the range or names
    /// the error.
    fn mapped(&self, pos: LogPos, len: usize) -> Option<Bytes> {
        let base = self.layout().base_of(pos);
        let (file, at) = (self.shared.file(base)?, pos.0 - base.0);
        let mapping = file.map(at + len as u64).ok()?;
        let bytes = mapping.load(at, len).and_then(|()| mapping.slice(at, len)).ok()?;
        Some(Bytes::from_owner(OwnMapping { bytes, _file: file }))
    }
}

/// Takes the first frame off an excerpt's bytes.
fn take_frame(frames: &mut Bytes) -> Frame {
    let header = Header::decode(frames).expect("an excerpt has only verified frames");
    let payload = frames.slice(HEADER_LEN..HEADER_LEN + header.payload_len as usize);
    frames.advance(header.frame_len as usize);
    Frame { at: header.at(), kind: header.kind, records: header.records, payload }
}
