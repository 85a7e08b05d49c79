//! Recovery: finds the last valid frame in a replica's files (docs/internals/formats.md).
//!
//! Below the durable frame that the meta file names, recovery checks headers and their chain (full
//! segments through their `.idx`). Any fault there is damage and is never truncated. After the
//! durable frame, it checks every frame completely, reading from the disk and not the page cache.
//! The first invalid frame ends the log. The bytes after it show whether a write was merely
//! interrupted, or acknowledged entries may be lost.
//!
//! Recovery only reads. It lists the needed repairs (zeroing a torn tail, completing a half-written
//! blank) in [`RecoveredLog::tail_repair`], and [`super::LogWriter::open`] carries them out. If
//! recovery fails, no byte has changed.

mod cache;
mod judge;
mod walk;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::frame::{Blank, Layout};
use super::index::SparseIndex;
use super::meta::Meta;
use super::run::Run;
use super::scan::{Check, READ_CHUNK, ScanError, Scanner, SegmentFiles};
use super::segment::{LOG_DIR, parse_segment_name, segment_path};
use crate::fs::{File, Fs, OpenMode};
use crate::plant::{self, Bug};
use crate::types::{FramePos, LogPos};

pub use judge::{EVIDENCE_WINDOW, TORN_JOB_SPAN};

/// The state of the bytes after the last valid frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TailState {
    /// Only zeros follow the log's last valid frame: the log ends where a write job ended.
    Clean,
    /// The log's last valid frame is followed by part of a write job whose end did not reach the
    /// disk.
    TornTail,
    /// The log's last valid frame is followed by invalid bytes and then more frames, all within the
    /// span of one write job. A power cut with out-of-order writeback explains this, but so does
    /// corruption, so acknowledged entries may be lost ([`super::Doubts`]).
    TornJob,
    /// The log has invalid bytes, followed by valid frames that lie further away than one write job
    /// can reach. No power cut explains this, so acknowledged frames are damaged. The log is cut at
    /// the damage, because it is unknown which later frames were acknowledged. The replica does not
    /// vote until it has those entries again.
    Hole,
}

/// The repairs that the writer must make after a recovery, before it appends.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TailRepair {
    /// Range after the tail to fill with zeros: position and length.
    pub zero: Option<(LogPos, u64)>,
    /// Blanks (segment-end fillers) that precede valid frames but were only partly written.
    pub blanks: Vec<Blank>,
}

/// A recovered log.
pub struct RecoveredLog {
    /// The last frame, or [`super::FirstFrame::before`] if the log is empty.
    pub tail: FramePos,
    /// First index and term of each sequence of frames with the same term, ascending.
    pub term_runs: Vec<(u64, u64)>,
    /// Sparse index with one frame per 64 KiB of log.
    pub index: SparseIndex,
    /// State of the bytes after the tail.
    pub tail_state: TailState,
    /// Whether the page cache showed frames after the tail that the disk lacks, which means that a
    /// sync failed before the restart.
    pub cache_was_ahead: bool,
    /// Damaged ranges before the last frame known to be durable, which can be repaired from another
    /// member.
    pub damage: Vec<Run>,
    /// Segment files by start position, with none missing in between.
    pub segments: BTreeMap<LogPos, Arc<dyn File>>,
    /// The repairs that the writer must make first.
    pub tail_repair: TailRepair,
    /// Bytes of segments that recovery read.
    pub read_bytes: u64,
}

/// Why recovery failed. It has not changed the log's files.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// Reading a file of the log failed during recovery.
    #[error("cannot read {path} at byte {at}: {source}; check the disk, and if the data is lost, remove this \
        replica from the group and rejoin under a new raft id", path = .path.display())]
    Io {
        /// The file that cannot be read.
        path: PathBuf,
        /// Byte offset in the file at which the read failed.
        at: u64,
        /// The operating system's error.
        source: io::Error,
    },
    /// A segment between the first and the last is missing.
    #[error("{path} is missing although the log continues after it; put the file back, or remove this replica from \
        the group and rejoin under a new raft id", path = .0.display())]
    MissingSegment(PathBuf),
    /// A segment file has the wrong length, or its name is not a position at which a segment can
    /// start.
    #[error("{path} is not a segment of this group: it has {len} bytes, but a segment has {segment_size} bytes and \
        starts at a log position that is a multiple of that size; put the right file back, or remove this replica \
        from the group and rejoin under a new raft id", path = .path.display())]
    NotASegment {
        /// Path of the invalid segment file.
        path: PathBuf,
        /// Actual length of the segment file, in bytes.
        len: u64,
        /// The group's segment size.
        segment_size: u64,
    },
    /// The log is damaged in a part that was already synced to disk, and perhaps acknowledged.
    #[error("{path} is damaged at byte {at} (log position {pos}, entry {index}), although the log was synced to \
        disk up to entry {durable}: {reason}; nothing was cut off the log: check the disk, then remove this replica \
        from the group and rejoin under a new raft id", path = .path.display())]
    Damaged {
        /// Path of the damaged segment file.
        path: PathBuf,
        /// Byte offset of the damage in the segment file.
        at: u64,
        /// Log position of the damage.
        pos: LogPos,
        /// Raft index of the frame that should be there.
        index: u64,
        /// Raft index of the last frame that the meta file records as durable.
        durable: u64,
        /// Description of the check that the damaged frame failed.
        reason: String,
    },
    /// After a failed sync, the page cache holds bytes of this file that the disk lacks, and they
    /// cannot be dropped from the cache.
    #[error("the page cache holds bytes of {path} that a failed sync did not write to disk; stop the program that \
        has this file memory-mapped, or unmount and mount its file system, then start the node again", path = .0.display())]
    StaleCache(PathBuf),
    /// The meta file contradicts itself.
    #[error("the meta file in {dir} is damaged: it says that the log is synced up to entry {durable}, but also that \
        the log starts at entry {first}; remove this replica from the group and rejoin under a new raft id", dir = .dir.display())]
    Meta {
        /// The group's folder.
        dir: PathBuf,
        /// Index of the last frame that the meta file records as durable.
        durable: u64,
        /// Raft index at which the log starts, according to the meta file.
        first: u64,
    },
}

/// Finds the last valid frame in the group folder `dir`. First syncs the segments beyond the
/// durable frame, because a killed process may have left frames only in the page cache.
pub fn recover(fs: &Arc<dyn Fs>, dir: &Path, meta: &Meta) -> Result<RecoveredLog, RecoveryError> {
    recover_with(fs, dir, meta, Purpose::Start)
}

/// Like [`recover`], for downloaded segments that should end with `expected`. Reads intact segments
/// only once, and leaves half of the disk's time to the node's running logs.
pub(crate) fn recover_download(
    fs: &Arc<dyn Fs>,
    dir: &Path,
    meta: &Meta,
    expected: FramePos,
) -> Result<RecoveredLog, RecoveryError> {
    recover_with(fs, dir, meta, Purpose::Download { expected })
}

/// Like [`recover`], but opens the files read-only and syncs nothing. Used by the offline tools.
pub fn recover_offline(fs: &Arc<dyn Fs>, dir: &Path, meta: &Meta) -> Result<RecoveredLog, RecoveryError> {
    recover_with(fs, dir, meta, Purpose::Offline)
}

/// Why a log is recovered.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Start,
    Download { expected: FramePos },
    Offline,
}

fn recover_with(fs: &Arc<dyn Fs>, dir: &Path, meta: &Meta, purpose: Purpose) -> Result<RecoveredLog, RecoveryError> {
    let layout = meta.format.layout();
    if meta.durable.index + 1 < meta.first.index {
        return Err(RecoveryError::Meta { dir: dir.to_owned(), durable: meta.durable.index, first: meta.first.index });
    }
    let place = Place { dir, layout, purpose, read_bytes: AtomicU64::new(0) };
    let mode = if purpose == Purpose::Offline { OpenMode::Read } else { OpenMode::ReadWrite };
    let files = open_segments(fs, &place, meta, mode)?;
    if mode == OpenMode::ReadWrite {
        sync_unproven(fs, &place, &files, meta)?;
    }
    let mut index = SparseIndex::default();
    let mut damage = Vec::new();
    let durable = walk::to_durable(fs, &place, &files, meta, &mut index, &mut damage)?;

    let from_disk = !plant::on(Bug::CacheTakenForDisk);
    let in_cache = match purpose {
        Purpose::Start if from_disk => Some(cache::tail(&place, &files, durable)?),
        Purpose::Download { expected } if from_disk => Some(expected),
        _ => None,
    };
    if let Some(in_cache) = in_cache.filter(|in_cache| !meta.clean_shutdown || *in_cache != durable) {
        cache::give_up(&place, &files, durable, in_cache)?;
    }
    let mut scanner = place.scanner(&files, from_disk, READ_CHUNK);
    let mut tail_repair = TailRepair::default();
    let mut tail = durable;
    let reason = loop {
        match scanner.next(&tail, Check::Payload).map_err(|error| place.io_error(error))? {
            Ok((header, blank)) => {
                if let Some(blank) = blank
                    && !scanner.blank_is_whole(blank).map_err(|error| place.io_error(error))?
                {
                    tail_repair.blanks.push(blank);
                }
                let at = header.at();
                index.push(&layout, &tail, at);
                tail = at;
            }
            Err(reason) => break reason,
        }
    };
    if in_cache.is_some_and(|in_cache| in_cache != tail) && cache::tail(&place, &files, durable)? != tail {
        return Err(RecoveryError::StaleCache(place.path(tail.pos)));
    }
    let closed = meta.clean_shutdown && tail == durable && meta.stale_until <= tail.end();
    let tail_state = if closed {
        TailState::Clean
    } else {
        tracing::debug!(dir = %dir.display(), ?tail, %reason, "the log ends");
        let verdict = judge::judge(&place, &files, &tail, meta.stale_until)?;
        tail_repair.zero = verdict.zero;
        verdict.state
    };
    let cache_was_ahead = in_cache.is_some_and(|in_cache| in_cache.index > tail.index);
    Ok(RecoveredLog {
        tail,
        term_runs: index.term_runs(),
        index,
        tail_state,
        cache_was_ahead,
        damage,
        segments: files,
        tail_repair,
        read_bytes: place.read_bytes.load(Ordering::Relaxed),
    })
}

/// The location and layout of the segments, and the count of bytes read from them.
struct Place<'a> {
    dir: &'a Path,
    layout: Layout,
    purpose: Purpose,
    read_bytes: AtomicU64,
}

impl Place<'_> {
    fn scanner<'s>(&'s self, files: &'s SegmentFiles, uncached: bool, chunk_len: usize) -> Scanner<'s> {
        let scanner = Scanner::new(self.layout, files, uncached, chunk_len);
        let scanner = if matches!(self.purpose, Purpose::Download { .. }) { scanner.paced() } else { scanner };
        scanner.settled_until(LogPos(u64::MAX)).counted_in(Some(&self.read_bytes))
    }

    fn path(&self, pos: LogPos) -> PathBuf {
        segment_path(self.dir, self.layout.base_of(pos))
    }

    fn offset(&self, pos: LogPos) -> u64 {
        pos.0 % self.layout.segment_size
    }

    fn io_error(&self, error: ScanError) -> RecoveryError {
        RecoveryError::Io { path: segment_path(self.dir, error.base), at: error.at, source: error.source }
    }
}

/// Opens all segments, starting with the first frame's, and checks that they have full length and
/// that none is missing.
fn open_segments(
    fs: &Arc<dyn Fs>,
    place: &Place<'_>,
    meta: &Meta,
    mode: OpenMode,
) -> Result<SegmentFiles, RecoveryError> {
    let log_dir = place.dir.join(LOG_DIR);
    let io_error = |path: &Path, source| RecoveryError::Io { path: path.to_owned(), at: 0, source };
    let names = match fs.list(&log_dir) {
        Ok(names) => names,
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        Err(error) => return Err(io_error(&log_dir, error)),
    };
    let segment_size = place.layout.segment_size;
    let first_base = place.layout.base_of(meta.first.pos);
    let mut files = SegmentFiles::new();
    let mut expected = first_base;
    for base in names.iter().filter_map(|name| parse_segment_name(name)).filter(|&base| base >= first_base) {
        let path = segment_path(place.dir, base);
        let file = fs.open(&path, mode).map_err(|source| io_error(&path, source))?;
        let len = file.len().map_err(|source| io_error(&path, source))?;
        let fits = base.0.is_multiple_of(segment_size) && base.0.checked_add(segment_size).is_some();
        if !fits || len != segment_size {
            return Err(RecoveryError::NotASegment { path, len, segment_size });
        }
        if base != expected {
            return Err(RecoveryError::MissingSegment(segment_path(place.dir, expected)));
        }
        expected = base + segment_size;
        files.insert(base, file);
    }
    let durable_base = place.layout.base_of(meta.durable.pos);
    if meta.durable.index >= meta.first.index && !files.contains_key(&durable_base) {
        return Err(RecoveryError::MissingSegment(segment_path(place.dir, expected)));
    }
    Ok(files)
}

/// Syncs what a killed process may have left only in the page cache: the file names, and the
/// content from the durable frame on.
fn sync_unproven(fs: &Arc<dyn Fs>, place: &Place<'_>, files: &SegmentFiles, meta: &Meta) -> Result<(), RecoveryError> {
    let first_unproven = place.layout.base_of(meta.durable.end());
    for (base, file) in files.range(first_unproven..) {
        file.sync_data().map_err(|source| RecoveryError::Io { path: segment_path(place.dir, *base), at: 0, source })?;
    }
    if !files.is_empty() {
        let log_dir = place.dir.join(LOG_DIR);
        fs.sync_dir(&log_dir).map_err(|source| RecoveryError::Io { path: log_dir, at: 0, source })?;
    }
    Ok(())
}
