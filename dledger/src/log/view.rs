//! The read side of a group's log, usable from any thread: apply, the broker, peer transfers and
//! tools.
//!
//! Reads end at the *published* position, which the writer raises after each sync and lowers before
//! a truncation changes a byte. Frames are copied and their checksums verified, while
//! [`LogView::read`] and excerpts return mapped bytes. The internal lock guards the segment list
//! and the sparse index. It is held for lookups only, never during a disk read.

mod cold;
mod excerpt;
mod repair;
mod sparse;

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};

use self::cold::ColdCache;
pub use self::excerpt::Excerpt;
use self::sparse::Demand;
use super::costs::Reader;
use super::frame::{HEADER_LEN, Header, Layout};
use super::index::SparseIndex;
use super::meta::{FirstFrame, Meta};
use super::recovery::RecoveredLog;
use super::run::Run;
use super::scan::{Check, FrameMismatch, HOP_CHUNK, ScanError, Scanner, SegmentSource};
use super::segment::{Segment, Spares, segment_path};
use crate::fs::File;
use crate::types::{Frame, FramePos, LogPos};

/// Size in bytes of the newest part of the readable log, which is assumed to be in the page cache
/// and is read through the memory mapping. [`LogView::read`] copies older bytes with a read call.
/// Through the mapping, a page fault would block the reader's thread, and a disk error would raise
/// a signal instead of returning an error.
pub const WARM_WINDOW: u64 = 64 * 1024 * 1024;

/// Maximum read size when frames are loaded. The kernel's read-ahead is disabled
/// ([`File::read_nothing_ahead`]).
const FRAMES_CHUNK: usize = 256 * 1024;

/// Maximum number of frames that one [`LogView::frames`] call returns, however small they are.
pub const FRAMES_MAX: usize = 16 * 1024;

/// Why a read failed.
#[derive(Debug, thiserror::Error)]
pub enum ViewError {
    /// The requested data lies before the first kept frame and was deliberately removed.
    #[error("{wanted} was removed from the log, which now begins with entry {first} at position {pos}")]
    Gone {
        /// The requested index or position.
        wanted: ReadTarget,
        /// Raft index of the first frame kept.
        first: u64,
        /// Log position of the first frame that is kept.
        pos: LogPos,
    },
    /// The range lies beyond the readable end of the log, or crosses a segment's end.
    #[error("the {len} bytes at log position {pos} are outside of the readable range {first}..{end}")]
    OutOfRange {
        /// Log position at which the read was to start.
        pos: LogPos,
        /// Number of bytes that were to be read.
        len: u64,
        /// First log position that is still kept.
        first: LogPos,
        /// End of the log's readable range.
        end: LogPos,
    },
    /// The bytes at the position are not a valid frame.
    #[error("{path} is damaged at byte {at} (log position {pos}): {reason}", path = .path.display())]
    Corrupt {
        /// Path of the damaged segment file.
        path: PathBuf,
        /// Byte offset of the damage in the segment file.
        at: u64,
        /// Log position of the damage.
        pos: LogPos,
        /// The check that the damaged frame failed.
        reason: FrameMismatch,
    },
    /// Reading a segment file failed.
    #[error("cannot read {path} at byte {at}: {source}", path = .path.display())]
    Io {
        /// Path of the segment file that cannot be read.
        path: PathBuf,
        /// Byte offset in the segment file at which the read failed.
        at: u64,
        /// The operating system's error.
        source: io::Error,
    },
}

/// The index or position of a read whose data was already removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadTarget {
    /// The read asked for the entry with this Raft index.
    Index(u64),
    /// The read asked for the data at this log position.
    Pos(LogPos),
}

impl fmt::Display for ReadTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ReadTarget::Index(index) => write!(f, "entry {index}"),
            ReadTarget::Pos(pos) => write!(f, "log position {pos}"),
        }
    }
}

struct Inner {
    first: FirstFrame,
    segments: BTreeMap<LogPos, Arc<Segment>>,
    index: SparseIndex,
}

struct Shared {
    dir: PathBuf,
    layout: Layout,
    /// End of the readable range. It is lowered before bytes inside the range change, and raised
    /// after new bytes are written.
    published: AtomicU64,
    /// Raft index up to which every member has the log on disk ([`LogView::spared`]).
    spared: AtomicU64,
    /// Whether disk space is so low that the log must shrink ([`LogView::set_short_of_room`]).
    is_short_of_room: AtomicBool,
    /// The group's data format level, as stored on disk ([`LogView::level`]).
    level: AtomicU32,
    spares: Arc<Spares>,
    inner: RwLock<Inner>,
    cold: Mutex<ColdCache>,
    demand: Mutex<Demand>,
    read_bytes: [AtomicU64; Reader::COUNT],
}

impl SegmentSource for Shared {
    fn file(&self, base: LogPos) -> Option<Arc<dyn File>> {
        self.inner.read().segments.get(&base).map(|segment| segment.file.clone())
    }
}

/// A handle for reading a group's log. Cheap to clone.
#[derive(Clone)]
pub struct LogView {
    shared: Arc<Shared>,
    /// The kind of reader (startup, scrub or repair) under which reads through this handle are
    /// counted, if any.
    reader: Option<Reader>,
}

/// Construction, and the updates that the log writer makes.
impl LogView {
    pub(super) fn new(
        dir: &Path,
        meta: &Meta,
        segments: BTreeMap<LogPos, Arc<Segment>>,
        index: SparseIndex,
        published: LogPos,
        spares: Arc<Spares>,
    ) -> LogView {
        let inner = RwLock::new(Inner { first: meta.first, segments, index });
        LogView {
            shared: Arc::new(Shared {
                dir: dir.to_owned(),
                layout: meta.format.layout(),
                level: AtomicU32::new(meta.format.level),
                published: AtomicU64::new(published.0),
                spared: AtomicU64::new(0),
                is_short_of_room: AtomicBool::new(false),
                spares,
                inner,
                cold: Mutex::default(),
                demand: Mutex::default(),
                read_bytes: Default::default(),
            }),
            reader: None,
        }
    }

    /// Creates a view of a log that has no writer, for the offline tools.
    pub fn offline(dir: &Path, meta: &Meta, recovered: RecoveredLog) -> io::Result<LogView> {
        let layout = meta.format.layout();
        let segments = recovered
            .segments
            .into_iter()
            .map(|(base, file)| Ok((base, Arc::new(Segment::new(dir, base, &layout, file)?))))
            .collect::<io::Result<_>>()?;
        let end = recovered.tail.end();
        Ok(LogView::new(dir, meta, segments, recovered.index, end, Arc::default()))
    }

    /// Returns the group's data format level that both copies in the meta file hold on disk. The
    /// applied state never has a higher level.
    pub fn level(&self) -> u32 {
        self.shared.level.load(Ordering::Acquire)
    }

    pub(super) fn publish_level(&self, level: u32) {
        self.shared.level.store(level, Ordering::Release);
    }

    pub(super) fn publish(&self, end: LogPos) {
        self.shared.published.store(end.0, Ordering::Release);
    }

    pub(super) fn add_segment(&self, segment: Arc<Segment>) {
        self.shared.inner.write().segments.insert(segment.base, segment);
    }

    /// Adds frames that follow `prev` to the index.
    pub(super) fn add_frames(&self, mut prev: FramePos, frames: impl Iterator<Item = FramePos>) {
        let mut inner = self.shared.inner.write();
        for at in frames {
            inner.index.push(&self.shared.layout, &prev, at);
            prev = at;
        }
    }

    /// Makes everything after `cut` unreadable.
    pub(super) fn truncate(&self, cut: &FramePos) {
        self.shared.published.fetch_min(cut.end().0, Ordering::AcqRel);
        self.shared.inner.write().index.truncate(cut);
    }

    /// Makes everything before `first` unreadable. Bytes that were already read stay valid.
    pub(super) fn remove_before(&self, first: FirstFrame) {
        let mut inner = self.shared.inner.write();
        inner.first = first;
        inner.index.remove_before(first.pos);
        inner.segments = inner.segments.split_off(&first.pos);
    }

    /// Switches to the log of an installed snapshot. Bytes that were already read stay valid.
    pub(super) fn replace(
        &self,
        first: FirstFrame,
        segments: BTreeMap<LogPos, Arc<Segment>>,
        index: SparseIndex,
        published: LogPos,
    ) {
        let mut inner = self.shared.inner.write();
        *inner = Inner { first, segments, index };
        // The cached frame ranges and recorded damage belong to the old segments.
        *self.shared.cold.lock() = ColdCache::default();
        self.shared.published.store(published.0, Ordering::Release);
    }

    /// Encodes the index file of a full segment. Returns `None` if some of its frames are unknown.
    pub(super) fn encode_idx(&self, base: LogPos) -> Option<Vec<u8>> {
        self.shared.inner.read().index.segment_without_gaps(base).map(|segment| segment.encode(&self.shared.layout))
    }
}

impl LogView {
    /// Returns a handle whose reads are counted for `reader`.
    pub(crate) fn counted_for(&self, reader: Reader) -> LogView {
        LogView { shared: Arc::clone(&self.shared), reader: Some(reader) }
    }

    /// Returns the segment bytes that `reader` has read since the replica was opened, from the disk
    /// or the page cache.
    pub fn read_bytes(&self, reader: Reader) -> u64 {
        self.shared.read_bytes[reader as usize].load(Ordering::Relaxed)
    }

    fn counter(&self) -> Option<&AtomicU64> {
        self.reader.map(|reader| &self.shared.read_bytes[reader as usize])
    }

    /// Counts bytes that were read from segment files without a `Scanner`, which would count them
    /// itself.
    pub(crate) fn count_read(&self, bytes: u64) {
        if let Some(counter) = self.counter() {
            counter.fetch_add(bytes, Ordering::Relaxed);
        }
    }

    /// Returns the index and position of the first kept frame.
    pub fn first(&self) -> (u64, LogPos) {
        let first = self.shared.inner.read().first;
        (first.index, first.pos)
    }

    /// Returns the position before which the disk has got the log's space back. It follows
    /// [`LogView::first`] with a delay.
    pub fn freed_until(&self) -> LogPos {
        LogPos(self.first().1.0.saturating_sub(self.shared.spares.unfreed.bytes()))
    }

    pub(crate) fn first_frame(&self) -> FirstFrame {
        self.shared.inner.read().first
    }

    /// Returns the first frame of the segment that starts at `base`, with its predecessor's term
    /// and checksum, if known. Does not read the disk.
    pub fn segment_start(&self, base: LogPos) -> Option<FirstFrame> {
        let inner = self.shared.inner.read();
        if base == inner.first.pos {
            return Some(inner.first);
        }
        let prev = inner.index.segment(base).filter(|segment| segment.knows_its_start())?.prev;
        Some(FirstFrame { index: prev.index + 1, pos: base, prev_term: prev.term, prev_chain: prev.chain })
    }

    /// Returns [`LogView::segment_start`] for every segment, ascending.
    pub fn segment_starts(&self) -> Vec<FirstFrame> {
        let bases: Vec<LogPos> = self.shared.inner.read().index.segments().map(|segment| segment.base).collect();
        bases.into_iter().filter_map(|base| self.segment_start(base)).collect()
    }

    /// Returns the Raft index up to which every member has the log on its own disk. Only the leader
    /// knows it, and other replicas return 0. The log's prefix may be deleted up to here without
    /// cutting a member off.
    pub fn spared(&self) -> u64 {
        self.shared.spared.load(Ordering::Acquire)
    }

    /// Tells the group whether disk space is so low that the log must shrink to avoid rejecting
    /// sends. If so, lagging members hold back the deletion of old segments only briefly.
    pub fn set_short_of_room(&self, is_short: bool) {
        self.shared.is_short_of_room.store(is_short, Ordering::Relaxed);
    }

    pub(crate) fn is_short_of_room(&self) -> bool {
        self.shared.is_short_of_room.load(Ordering::Relaxed)
    }

    /// Sets the index up to which every member has the log on disk. Called by the group, which
    /// knows its members' progress.
    pub(crate) fn spare(&self, index: u64) {
        self.shared.spared.store(index, Ordering::Release);
    }

    /// Returns a frame that the in-memory index lists at or before Raft index `index`. It is at
    /// most 64 KiB of log away. Does not read the disk.
    pub(crate) fn near(&self, index: u64) -> Option<FramePos> {
        self.shared.inner.read().index.floor(index)
    }

    /// Whether there is disk space for a frame at `pos`: in an existing segment, in a spare file,
    /// or in a segment that can still be created. Writing a frame for which there is no space
    /// terminates the process.
    pub fn has_place(&self, pos: LogPos) -> bool {
        let Some(spares) = self.shared.spares.left() else { return true };
        let (inner, segment_size) = (self.shared.inner.read(), self.shared.layout.segment_size);
        let end = inner.segments.last_key_value().map_or(inner.first.pos, |(base, _)| *base + segment_size);
        pos < end + spares * segment_size
    }

    /// Returns the end of the readable range. Everything below it is written locally, but not
    /// necessarily committed.
    pub fn published(&self) -> LogPos {
        LogPos(self.shared.published.load(Ordering::Acquire))
    }

    /// Marks the disk as too full for another segment. The simulator needs this because it lacks
    /// the thread that prepares segment files, which normally detects a full disk.
    pub fn simulate_full_disk(&self) {
        self.shared.spares.simulate_full_disk();
    }

    /// Returns the geometry of the log.
    pub fn layout(&self) -> Layout {
        self.shared.layout
    }

    /// Reads `len` bytes at `pos`, within one segment. Bytes near the end of the log are mapped,
    /// not copied. Older ones are read and verified against their frames' checksums, so that a disk
    /// failure is an error and not a signal. Use it for committed ranges only, because uncommitted
    /// bytes may change.
    pub fn read(&self, pos: LogPos, len: usize) -> Result<Bytes, ViewError> {
        self.check_range(pos, len as u64)?;
        if self.is_cold(pos) {
            return self.read_cold(pos, len);
        }
        let base = self.shared.layout.base_of(pos);
        let segment = self.shared.inner.read().segments.get(&base).cloned();
        let Some(segment) = segment else { return Err(self.out_of_range(pos, len as u64)) };
        let at = pos.0 - base.0;
        segment.mapping.clone().slice(at, len).map_err(|source| ViewError::Io {
            path: segment.path.clone(),
            at,
            source,
        })
    }

    /// Whether the bytes at `pos` lie before the [`WARM_WINDOW`].
    fn is_cold(&self, pos: LogPos) -> bool {
        self.published().0.saturating_sub(pos.0) > WARM_WINDOW
    }

    /// Like [`LogView::read`], but always copies and verifies checksums, even near the end of the
    /// log. Use it for bytes that are copied into a new entry, where damage would get a fresh
    /// checksum and spread to every replica.
    ///
    /// # Errors
    /// Fails with [`ViewError::Corrupt`] if the bytes are damaged, until they are repaired from
    /// another member.
    pub fn read_verified(&self, pos: LogPos, len: usize) -> Result<Bytes, ViewError> {
        self.check_range(pos, len as u64)?;
        self.read_cold(pos, len)
    }

    /// Reads the frame at `pos` and verifies its payload checksum. The header checksum needs the
    /// previous frame, so only [`LogView::frame_after`] verifies it.
    pub fn frame_at(&self, pos: LogPos) -> Result<Frame, ViewError> {
        self.check_range(pos, HEADER_LEN as u64)?;
        let mut scanner = self.scanner();
        let bytes = scanner.bytes(pos, HEADER_LEN).map_err(|error| self.io_error(error))?;
        let header = match bytes.map(Header::decode) {
            Some(Ok(header)) if header.index > 0 && header.pos == pos => header,
            Some(Ok(header)) => return Err(self.corrupt(pos, HEADER_LEN, FrameMismatch::Position(header.pos))),
            Some(Err(error)) => return Err(self.corrupt(pos, HEADER_LEN, error.into())),
            None => return Err(self.out_of_range(pos, HEADER_LEN as u64)),
        };
        self.check_range(pos, u64::from(header.frame_len))?;
        self.load(&mut scanner, &header)
    }

    /// Reads the frame after `prev` and verifies both checksums. Returns `None` at the readable end
    /// of the log.
    pub fn frame_after(&self, prev: &FramePos) -> Result<Option<Frame>, ViewError> {
        let mut scanner = self.scanner();
        match self.next_header(&mut scanner, prev)? {
            Some(header) => self.load(&mut scanner, &header).map(Some),
            None => Ok(None),
        }
    }

    /// Locates the frame with this Raft index. Returns `None` if it is beyond the readable range.
    ///
    /// # Errors
    /// [`ViewError::Gone`] if the frame was removed. Other errors mean damage or a failed read.
    pub fn find(&self, index: u64) -> Result<Option<FramePos>, ViewError> {
        self.find_with(&mut self.scanner(), index)
    }

    /// Reads frames from `from_index` on until their payloads reach `max_bytes`: at least one, and
    /// at most [`FRAMES_MAX`]. Returns none if the first is beyond the readable range.
    ///
    /// # Errors
    /// [`ViewError::Gone`] if the first frame was removed. Other errors mean damage or a failed
    /// read.
    pub fn frames(&self, from_index: u64, max_bytes: u64) -> Result<Vec<Frame>, ViewError> {
        let mut frames = Vec::new();
        match self.load_run(FramesFrom::Index(from_index), max_bytes, &mut frames) {
            Err(error) if frames.is_empty() => Err(error),
            _ => Ok(frames),
        }
    }

    /// Iterates over all frames from `from_index` to the readable end of the log.
    pub fn iter(&self, from_index: u64) -> Frames {
        Frames {
            view: self.clone(),
            from: Some(FramesFrom::Index(from_index)),
            loaded: Vec::new().into_iter(),
            end: None,
        }
    }

    /// Loads frames through one buffer, within the limits of [`LogView::frames`]. After an error,
    /// `frames` holds the frames before the damage.
    fn load_run(&self, from: FramesFrom, max_bytes: u64, frames: &mut Vec<Frame>) -> Result<(), ViewError> {
        let chunk_len = usize::try_from(max_bytes).unwrap_or(usize::MAX).clamp(HOP_CHUNK, FRAMES_CHUNK);
        let mut scanner = self.scanner_with(false, chunk_len);
        let mut bytes = 0;
        let mut prev = match from {
            FramesFrom::Index(index) => {
                let Some(first) = self.find_with(&mut scanner, index)? else { return Ok(()) };
                let frame = self.load_at(&mut scanner, &first)?;
                bytes += frame.payload.len() as u64;
                frames.push(frame);
                first
            }
            FramesFrom::Behind(prev) => prev,
        };
        while frames.len() < FRAMES_MAX {
            let Some(header) = self.next_header(&mut scanner, &prev)? else { break };
            bytes += u64::from(header.payload_len);
            if bytes > max_bytes && !frames.is_empty() {
                break;
            }
            frames.push(self.load(&mut scanner, &header)?);
            prev = header.at();
        }
        Ok(())
    }

    /// Locates the frame that holds the byte at `pos`. Returns `None` inside a segment-end filler
    /// and beyond the readable end of the log.
    pub fn frame_around(&self, pos: LogPos) -> Result<Option<FramePos>, ViewError> {
        let Some(mut at) = self.shared.inner.read().index.floor_pos(pos) else { return Ok(None) };
        let mut scanner = self.scanner();
        while at.end() <= pos {
            match self.next_header(&mut scanner, &at)? {
                Some(header) => at = header.at(),
                None => return Ok(None),
            }
        }
        Ok((at.pos <= pos).then_some(at))
    }

    fn scanner(&self) -> Scanner<'_> {
        self.scanner_with(false, HOP_CHUNK)
    }

    pub(super) fn scanner_with(&self, uncached: bool, chunk_len: usize) -> Scanner<'_> {
        Scanner::new(self.shared.layout, &*self.shared, uncached, chunk_len).counted_in(self.counter())
    }

    fn find_with(&self, scanner: &mut Scanner<'_>, index: u64) -> Result<Option<FramePos>, ViewError> {
        let floor = {
            let inner = self.shared.inner.read();
            // Index 0 never existed, so it does not count as removed.
            if (1..inner.first.index).contains(&index) {
                return Err(gone(ReadTarget::Index(index), &inner.first));
            }
            inner.index.floor(index)
        };
        let Some(mut at) = floor else { return Ok(None) };
        if at.end() > self.published() {
            return Ok(None);
        }
        while at.index < index {
            match self.next_header(scanner, &at)? {
                Some(header) => at = header.at(),
                None => return Ok(None),
            }
        }
        Ok((at.index == index).then_some(at))
    }

    /// Returns the header of the frame after `prev`, if that frame is in the readable range.
    fn next_header(&self, scanner: &mut Scanner<'_>, prev: &FramePos) -> Result<Option<Header>, ViewError> {
        let end = self.published();
        if prev.end() >= end {
            return Ok(None);
        }
        match scanner.next(prev, Check::Header).map_err(|error| self.io_error(error))? {
            Ok((header, _)) => Ok((header.at().end() <= end).then_some(header)),
            // The readable range always ends with a whole frame, so a frame must follow here,
            // unless this part of the log was just removed.
            Err(reason) => self.still_there(prev.end(), 1).and_then(|()| Err(self.corrupt(prev.end(), 1, reason))),
        }
    }

    /// Loads the frame at `at` and checks that its header matches `at`.
    fn load_at(&self, scanner: &mut Scanner<'_>, at: &FramePos) -> Result<Frame, ViewError> {
        let bytes = scanner.bytes(at.pos, HEADER_LEN).map_err(|error| self.io_error(error))?;
        match bytes.map(Header::decode) {
            Some(Ok(header)) if header.at() == *at => self.load(scanner, &header),
            Some(Ok(header)) => Err(self.corrupt(at.pos, HEADER_LEN, FrameMismatch::Position(header.pos))),
            Some(Err(error)) => Err(self.corrupt(at.pos, HEADER_LEN, error.into())),
            None => Err(self.out_of_range(at.pos, HEADER_LEN as u64)),
        }
    }

    /// Reads and verifies the payload of a frame whose header is already verified.
    fn load(&self, scanner: &mut Scanner<'_>, header: &Header) -> Result<Frame, ViewError> {
        let body = header.pos + HEADER_LEN as u64;
        let len = header.frame_len as usize - HEADER_LEN;
        let rest: Bytes = if len <= scanner.chunk_len() {
            match scanner.bytes(body, len).map_err(|error| self.io_error(error))? {
                Some(bytes) => Bytes::copy_from_slice(bytes),
                None => return Err(self.out_of_range(body, len as u64)),
            }
        } else {
            self.read_copied(body, len)?
        };
        if let Err(error) = header.check_payload(&rest) {
            return Err(self.corrupt(header.pos, header.frame_len as usize, error.into()));
        }
        let payload = rest.slice(..header.payload_len as usize);
        Ok(Frame { at: header.at(), kind: header.kind, records: header.records, payload })
    }

    /// Like [`LogView::read`], but always copies, verifies no checksum and is not limited to the
    /// log's readable range.
    pub(crate) fn read_copied(&self, pos: LogPos, len: usize) -> Result<Bytes, ViewError> {
        let base = self.shared.layout.base_of(pos);
        let at = pos.0 - base.0;
        let Some(file) = self.shared.file(base) else { return Err(self.out_of_range(pos, len as u64)) };
        let mut bytes = vec![0; len];
        self.count_read(len as u64);
        match file.read_at(&mut bytes, at) {
            Ok(read) if read == len => Ok(bytes.into()),
            Ok(_) => Err(self.io_error(ScanError { base, at, source: io::ErrorKind::UnexpectedEof.into() })),
            Err(source) => Err(self.io_error(ScanError { base, at, source })),
        }
    }

    /// Checks that a range is readable, and returns the readable end of the log.
    fn check_range(&self, pos: LogPos, len: u64) -> Result<LogPos, ViewError> {
        let end = self.published();
        let first = self.shared.inner.read().first;
        let fits = pos >= first.pos
            && pos.0.checked_add(len).is_some_and(|range_end| range_end <= end.0)
            && len <= self.shared.layout.room(pos);
        if fits { Ok(end) } else { Err(self.out_of_range(pos, len)) }
    }

    fn still_there(&self, pos: LogPos, len: u64) -> Result<(), ViewError> {
        let first = self.shared.inner.read().first.pos;
        let there = pos >= first && pos.0 + len <= self.published().0;
        if there { Ok(()) } else { Err(self.out_of_range(pos, len)) }
    }

    fn out_of_range(&self, pos: LogPos, len: u64) -> ViewError {
        let first = self.shared.inner.read().first;
        if pos < first.pos {
            return gone(ReadTarget::Pos(pos), &first);
        }
        ViewError::OutOfRange { pos, len, first: first.pos, end: self.published() }
    }

    /// Returns a corruption error, unless the range was truncated or removed from the log during
    /// the read.
    fn corrupt(&self, pos: LogPos, len: usize, reason: FrameMismatch) -> ViewError {
        if let Err(error) = self.still_there(pos, len as u64) {
            return error;
        }
        let base = self.shared.layout.base_of(pos);
        ViewError::Corrupt { path: segment_path(&self.shared.dir, base), at: pos.0 - base.0, pos, reason }
    }

    /// Returns the range of frames around `pos`, between two indexed frames (see [`super::scrub`]).
    pub(super) fn known_run(&self, pos: LogPos) -> Option<Run> {
        let inner = self.shared.inner.read();
        let (prev, begin, end) = inner.index.run_around(pos)?;
        let room = self.shared.layout.room(end.end());
        // The unused rest of a segment counts as a filler frame only once a later segment has
        // frames.
        let next_base = end.end() + room;
        let is_last = inner.index.segment(self.shared.layout.base_of(end.pos)).is_some_and(|it| it.last == end);
        let is_full = is_last && room < self.shared.layout.segment_size && inner.index.segment(next_base).is_some();
        Some(Run { prev, begin, end, blank: is_full.then_some((end.end(), room)) })
    }

    pub(super) fn io_error(&self, error: ScanError) -> ViewError {
        ViewError::Io { path: segment_path(&self.shared.dir, error.base), at: error.at, source: error.source }
    }
}

fn gone(wanted: ReadTarget, first: &FirstFrame) -> ViewError {
    ViewError::Gone { wanted, first: first.index, pos: first.pos }
}

/// The starting point for loading frames.
enum FramesFrom {
    Index(u64),
    Behind(FramePos),
}

/// Payload bytes that the iterator holds at a time.
const ITER_BYTES: u64 = 1024 * 1024;

/// Iterator of [`LogView::iter`]. Ends after the first error.
pub struct Frames {
    view: LogView,
    /// Start of the next batch of frames to read, or `None` if no frames follow those already
    /// loaded.
    from: Option<FramesFrom>,
    loaded: std::vec::IntoIter<Frame>,
    /// The error to return after the loaded frames, if any.
    end: Option<ViewError>,
}

impl Iterator for Frames {
    type Item = Result<Frame, ViewError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.loaded.len() == 0
            && let Some(from) = self.from.take()
        {
            let mut frames = Vec::new();
            self.end = self.view.load_run(from, ITER_BYTES, &mut frames).err();
            if self.end.is_none() {
                self.from = frames.last().map(|frame| FramesFrom::Behind(frame.at));
            }
            self.loaded = frames.into_iter();
        }
        match self.loaded.next() {
            Some(frame) => Some(Ok(frame)),
            None => self.end.take().map(Err),
        }
    }
}
