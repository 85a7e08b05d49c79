//! Reads a range of frames as the bytes that the segment holds, for the backup and the history.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use crc_fast::{CrcAlgorithm, Digest};

use super::super::scan::{FrameMismatch, SegmentSource, intact_prefix};
use super::{HEADER_LEN, Header, Layout, LogView, ViewError};
use crate::fs::File;
use crate::fs::pace::with_rest;
use crate::types::{Frame, FramePos, LogPos};

/// Bytes that [`LogView::committed_frames`] maps at a time. Each unmapping interrupts the node's
/// other threads, so few large mappings cost less than many small ones.
const WINDOW_BYTES: u64 = 8 << 20;

/// Bytes of a mapping that are loaded between two rests of the disk.
const LOAD_BYTES: usize = 1 << 20;

/// Consecutive, verified frames of one segment.
#[derive(Debug, Clone)]
pub struct Excerpt {
    /// The frames, with their headers and padding.
    pub bytes: Bytes,
    /// The last of the frames.
    pub last: FramePos,
    /// The CRC-32C that `bytes` had when the frames were verified.
    pub crc: u32,
}

/// A window holds a range of one segment. The window verifies each frame just before the caller
/// uses it, so that frame is still in the processor's cache.
struct Window {
    layout: Layout,
    bytes: Bytes,
    /// Size of the verified frames at the start of `bytes`.
    verified_len: usize,
    /// The last verified frame, or the frame before the window.
    last: FramePos,
}

impl Window {
    /// Verifies the next frame, and returns its range in `bytes`. Returns `None` if that frame is
    /// damaged, or does not end within the window.
    fn next_frame(&mut self) -> Option<Range<usize>> {
        let start = self.verified_len;
        let (frame_len, frame) = intact_prefix(&self.layout, self.last, &self.bytes[start..], self.last.index + 1);
        (self.verified_len, self.last) = (start + frame_len, frame);
        (frame_len > 0).then_some(start..self.verified_len)
    }

    fn frame_at(&self, start: usize) -> Frame {
        let header = Header::decode(&self.bytes[start..]).expect("the frame is verified");
        let payload = self.bytes.slice(start + HEADER_LEN..start + HEADER_LEN + header.payload_len as usize);
        Frame { at: header.at(), kind: header.kind, records: header.records, payload }
    }
}

/// The mapping of one window. The segment's mapping would keep the page tables until the segment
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
        let (mut window, first) = self.window(from, to, bytes_max)?;
        let mut digest = Digest::new(CrcAlgorithm::Crc32Iscsi);
        digest.update(&window.bytes[first]);
        while window.last.index < to
            && let Some(frame) = window.next_frame()
        {
            digest.update(&window.bytes[frame]);
        }
        let Window { bytes, verified_len, last, .. } = window;
        Ok(Excerpt { bytes: bytes.slice(..verified_len), last, crc: digest.finalize() as u32 })
    }

    /// Iterates over the committed frames with these indexes, and ends after the first error. The
    /// payloads are mapped like those of an [excerpt](Self::excerpt), so keep them only briefly.
    pub fn committed_frames(&self, mut indexes: Range<u64>) -> impl Iterator<Item = Result<Frame, ViewError>> {
        let mut open: Option<Window> = None;
        std::iter::from_fn(move || {
            let index = indexes.next()?;
            if let Some(window) = &mut open
                && let Some(frame) = window.next_frame()
            {
                return Some(Ok(window.frame_at(frame.start)));
            }
            open = None;
            let opened = self.window(index, indexes.end - 1, WINDOW_BYTES).inspect_err(|_| indexes = 0..0);
            Some(opened.map(|(window, first)| open.insert(window).frame_at(first.start)))
        })
    }

    /// Opens a window at the frame `from`. Returns the window, and that frame's verified range.
    fn window(&self, from: u64, to: u64, bytes_max: u64) -> Result<(Window, Range<usize>), ViewError> {
        assert!((1..=to).contains(&from), "an excerpt from {from} to {to} has no frame");
        // Only frames near the window are located, so damage elsewhere stops no reader.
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
        let bytes = self.mapped(first.pos, len).map_or_else(|| with_rest(|| self.read_copied(first.pos, len)), Ok)?;
        let mut window = Window { layout, bytes, verified_len: 0, last: prev };
        let Some(frame) = window.next_frame() else {
            // This read reports the damage, so that another member repairs it.
            self.read_verified(first.pos, HEADER_LEN)?;
            return Err(self.corrupt(first.pos, HEADER_LEN, FrameMismatch::Damaged));
        };
        Ok((window, frame))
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
        for done in (0..len).step_by(LOAD_BYTES) {
            with_rest(|| mapping.load(at + done as u64, LOAD_BYTES.min(len - done))).ok()?;
        }
        let bytes = mapping.slice(at, len).ok()?;
        Some(Bytes::from_owner(OwnMapping { bytes, _file: file }))
    }
}
