//! Reads frames sequentially from segment files, checking each against its predecessor.
//!
//! Used by recovery, index rebuilding and the offline tools. Reads are buffered, so that small
//! frames do not cost a system call each. Payloads are never interpreted.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::frame::{Blank, FrameError, HEADER_LEN, Header, Layout, blank_header};
use crate::fs::File;
use crate::fs::pace::{PIECE_BYTES, with_rest};
use crate::types::{FrameKind, FramePos, LogPos};

/// Segment files by start position.
pub(super) type SegmentFiles = BTreeMap<LogPos, Arc<dyn File>>;

/// A source of segment files for a scanner.
pub(super) trait SegmentSource {
    /// Returns the file of the segment that starts at `base`.
    fn file(&self, base: LogPos) -> Option<Arc<dyn File>>;
}

impl SegmentSource for SegmentFiles {
    fn file(&self, base: LogPos) -> Option<Arc<dyn File>> {
        self.get(&base).cloned()
    }
}

/// Read size when only headers are checked: enough for many small frames, with little waste on
/// large ones.
pub(super) const HOP_CHUNK: usize = 16 * 1024;

/// Read size when payloads are checked too.
pub(super) const READ_CHUNK: usize = 1024 * 1024;

/// Why the bytes at a position are not the expected next frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameMismatch {
    /// No segment file covers the position.
    #[error("there is no segment file for this log position")]
    NoSegment,
    /// The header is invalid, or a checksum does not match.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// The position recorded in the frame header is not where the frame is stored.
    #[error("the frame header says position {0}, but the frame is stored at another log position")]
    Position(LogPos),
    /// The frame header has an unexpected Raft index.
    #[error("the frame header says index {found}, expected {expected}")]
    Index {
        /// Index in the header.
        found: u64,
        /// The Raft index that the frame should have: the previous frame's plus one.
        expected: u64,
    },
    /// The term is lower than the previous frame's.
    #[error("the frame header says term {found}, which is lower than the previous frame's term {before}")]
    Term {
        /// Term in the header.
        found: u64,
        /// Term of the previous frame.
        before: u64,
    },
    /// A frame near the position is damaged.
    #[error("a frame near this log position is damaged")]
    Damaged,
    /// The frame's length does not match its position: the log would have placed a frame of this
    /// length elsewhere.
    #[error(
        "a frame of {0} bytes is misplaced: the log writer would have put a frame of that size at another log \
        position"
    )]
    Placement(u32),
}

/// How thoroughly a frame is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Check {
    /// Checks only the frame's header, including its checksum, which is chained to the previous
    /// frame's.
    Header,
    /// Checks the whole frame: the header with its chained checksum, the payload and the padding.
    Payload,
}

/// A failed read and its location.
#[derive(Debug)]
pub(super) struct ScanError {
    pub(super) base: LogPos,
    pub(super) at: u64,
    pub(super) source: io::Error,
}

/// The next frame, with the segment-end filler before it if any, or the reason why there is none.
pub(super) type Step = Result<(Header, Option<Blank>), FrameMismatch>;

/// A reader over segment files.
pub(super) struct Scanner<'a> {
    layout: Layout,
    files: &'a dyn SegmentSource,
    uncached: bool,
    is_paced: bool,
    chunk_len: usize,
    chunk: Vec<u8>,
    /// Log position of the first byte in the read buffer.
    chunk_at: LogPos,
    /// Log position up to which the bytes no longer change ([`Scanner::settled_until`]).
    settled_until: Option<LogPos>,
    read_bytes: Option<&'a AtomicU64>,
}

impl<'a> Scanner<'a> {
    /// Creates a scanner. With `uncached` it bypasses the page cache. `chunk_len` is `HOP_CHUNK` or
    /// `READ_CHUNK`.
    pub(super) fn new(layout: Layout, files: &'a dyn SegmentSource, uncached: bool, chunk_len: usize) -> Scanner<'a> {
        Scanner {
            layout,
            files,
            uncached,
            is_paced: false,
            chunk_len,
            chunk: Vec::new(),
            chunk_at: LogPos(0),
            settled_until: None,
            read_bytes: None,
        }
    }

    /// Declares that the bytes up to `end` no longer change. A forward scan then reads no byte
    /// twice, and reads ahead only up to `end`.
    pub(super) fn settled_until(self, end: LogPos) -> Scanner<'a> {
        Scanner { settled_until: Some(end), ..self }
    }

    /// Reads in small pieces with rests between them, so that running logs can use the disk.
    pub(super) fn paced(self) -> Scanner<'a> {
        Scanner { is_paced: true, chunk_len: self.chunk_len.min(PIECE_BYTES), ..self }
    }

    /// Adds the bytes of each read to a counter.
    pub(super) fn counted_in(self, read_bytes: Option<&'a AtomicU64>) -> Scanner<'a> {
        Scanner { read_bytes, ..self }
    }

    /// Returns `len` bytes at `pos`, which must lie inside one segment. Returns `None` if no file
    /// covers them.
    pub(super) fn bytes(&mut self, pos: LogPos, len: usize) -> Result<Option<&[u8]>, ScanError> {
        let held = pos >= self.chunk_at && pos.0 + len as u64 <= self.chunk_at.0 + self.chunk.len() as u64;
        if !held && !self.load(pos, len)? {
            return Ok(None);
        }
        let start = (pos.0 - self.chunk_at.0) as usize;
        Ok(Some(&self.chunk[start..start + len]))
    }

    /// Returns the read size, in bytes.
    pub(super) fn chunk_len(&self) -> usize {
        self.chunk_len
    }

    /// Returns the buffer of the last read, if it starts at `pos`.
    pub(super) fn into_chunk(self, pos: LogPos) -> Option<Vec<u8>> {
        (self.chunk_at == pos).then_some(self.chunk)
    }

    fn load(&mut self, pos: LogPos, len: usize) -> Result<bool, ScanError> {
        let base = self.layout.base_of(pos);
        let room = self.layout.room(pos);
        let Some(file) = self.files.file(base) else { return Ok(false) };
        if len as u64 > room {
            return Ok(false);
        }
        let ahead = self.settled_until.map_or(room, |end| end.0.saturating_sub(pos.0).min(room));
        let want = len.max(ahead.min(self.chunk_len as u64) as usize);
        let kept = match self.settled_until {
            Some(_) if pos >= self.chunk_at => {
                (self.chunk_at.0 + self.chunk.len() as u64).saturating_sub(pos.0) as usize
            }
            _ => 0,
        };
        let held = self.chunk.len();
        self.chunk.copy_within(held - kept.., 0);
        self.chunk.resize(want, 0);
        self.chunk_at = pos;
        let (rest, at) = (&mut self.chunk[kept..], pos.0 - base.0 + kept as u64);
        let mut read = || if self.uncached { file.read_uncached_at(rest, at) } else { file.read_at(rest, at) };
        let read = if self.is_paced { with_rest(read) } else { read() };
        let read = read.map_err(|source| {
            self.chunk = Vec::new();
            ScanError { base, at, source }
        })?;
        if let Some(read_bytes) = self.read_bytes {
            read_bytes.fetch_add(read as u64, Ordering::Relaxed);
        }
        self.chunk.truncate(kept + read);
        Ok(kept + read >= len)
    }

    /// Returns the frame after `prev`, looking first at `prev`'s end and then at the start of the
    /// next segment. The filler in between is not checked. If neither place holds the frame,
    /// returns why the first place does not.
    pub(super) fn next(&mut self, prev: &FramePos, check: Check) -> Result<Step, ScanError> {
        let end = prev.end();
        let room = self.layout.room(end);
        let here =
            if room >= HEADER_LEN as u64 { self.frame_at(end, prev, check)? } else { Err(FrameMismatch::NoSegment) };
        let reason = match here {
            Ok(header) => return Ok(Ok((header, None))),
            Err(reason) => reason,
        };
        if room == self.layout.segment_size {
            return Ok(Err(reason));
        }
        match self.frame_at(end + room, prev, check)? {
            Ok(header) => Ok(Ok((header, Some((end, room))))),
            Err(at_base) => Ok(Err(if room >= HEADER_LEN as u64 { reason } else { at_base })),
        }
    }

    /// Checks that the bytes at `pos` are the frame that follows `prev`.
    fn frame_at(
        &mut self,
        pos: LogPos,
        prev: &FramePos,
        check: Check,
    ) -> Result<Result<Header, FrameMismatch>, ScanError> {
        let Some(bytes) = self.bytes(pos, HEADER_LEN)? else { return Ok(Err(FrameMismatch::NoSegment)) };
        let header = match Header::decode(bytes) {
            Ok(header) => header,
            Err(error) => return Ok(Err(error.into())),
        };
        if let Err(reason) = follows(&self.layout, &header, pos, prev) {
            return Ok(Err(reason));
        }
        if check == Check::Payload {
            let rest = header.frame_len as usize - HEADER_LEN;
            let Some(rest) = self.bytes(pos + HEADER_LEN as u64, rest)? else {
                return Ok(Err(FrameMismatch::NoSegment));
            };
            if let Err(error) = header.check_payload(rest) {
                return Ok(Err(error.into()));
            }
        }
        Ok(Ok(header))
    }

    /// Whether every byte of a blank (segment-end filler) is correct.
    pub(super) fn blank_is_whole(&mut self, blank: Blank) -> Result<bool, ScanError> {
        let (pos, len) = blank;
        let Some(bytes) = self.bytes(pos, len as usize)? else { return Ok(false) };
        let head = blank_header(blank);
        let head = head.as_ref().map_or(&[][..], |head| &head[..]);
        Ok(bytes.starts_with(head) && bytes[head.len()..].iter().all(|&byte| byte == 0))
    }
}

/// Checks that a header found at `pos` belongs to the frame that follows `prev`. Does not check the
/// payload.
pub(super) fn follows(layout: &Layout, header: &Header, pos: LogPos, prev: &FramePos) -> Result<(), FrameMismatch> {
    if header.kind == FrameKind::Blank {
        return Err(FrameMismatch::Frame(FrameError::Fields(FrameKind::Blank)));
    }
    if header.pos != pos {
        return Err(FrameMismatch::Position(header.pos));
    }
    if header.index != prev.index + 1 {
        return Err(FrameMismatch::Index { found: header.index, expected: prev.index + 1 });
    }
    if header.term < prev.term {
        return Err(FrameMismatch::Term { found: header.term, before: prev.term });
    }
    if header.frame_len > layout.max_frame_len() || layout.place(prev.end(), header.frame_len).at != pos {
        return Err(FrameMismatch::Placement(header.frame_len));
    }
    header.check_chain(prev.chain)?;
    Ok(())
}

/// Verifies the frames at the start of `bytes` that follow `prev` within one segment, up to the
/// index `to`. Returns their length in bytes and the last of them, or 0 and `prev`.
pub fn intact_prefix(layout: &Layout, mut prev: FramePos, bytes: &[u8], to: u64) -> (usize, FramePos) {
    let mut len = 0;
    while prev.index < to
        && let Ok(header) = Header::decode(&bytes[len..])
        && follows(layout, &header, header.pos, &prev).is_ok()
        && (len == 0 || layout.base_of(header.pos) == layout.base_of(prev.pos))
        && let Some(rest) = bytes[len..].get(HEADER_LEN..header.frame_len as usize)
        && header.check_payload(rest).is_ok()
    {
        (len, prev) = (len + header.frame_len as usize, header.at());
    }
    (len, prev)
}
