//! A replica's meta file: its identity, its term and vote, and the position where recovery starts.
//!
//! The file has two slots of one page each. Each write overwrites the older slot and syncs it, so
//! one valid slot always remains. Of two valid slots, the one with the higher sequence number is
//! current. A new term or vote is synced to both slots before any message that depends on it is
//! sent, so corruption of one slot cannot bring back an older vote. A failed sync must never be
//! retried.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use uuid::Uuid;

use super::doubts::Doubts;
use super::frame::{Layout, payload_crc};
use crate::fs::{File, Fs, OpenMode};
use crate::plant::{self, Bug};
use crate::types::{FramePos, GroupId, LogPos, RaftId};

/// Bytes of one slot. The meta file holds two slots, each a complete copy of its content.
pub const SLOT_LEN: usize = 4096;

/// First four bytes of each slot (copy) in the meta file: three letters and the format version.
pub const MAGIC: [u8; 4] = *b"LMM\x01";

/// The highest data format level that this release supports. It reads and writes every level from 1
/// to this one (docs/upgrading.md).
pub const LEVEL: u32 = 4;

/// Offset of the data format level in a slot of the meta file. Magic, checksum and this field never
/// move, so that every release recognises a newer one's file.
const LEVEL_AT: usize = 80;

/// Maximum number of members with which a group is created. Later members are added through the
/// log.
pub const BIRTH_MEMBERS_MAX: usize = 16;

/// The Raft id of an imported replica. No member has an id this high.
pub const IMPORTED_ID: RaftId = 1 << 48;

/// Name of the meta file in a group's folder.
pub const FILE_NAME: &str = "meta";

/// Temporary name of the meta file while it is being created.
const NEW_NAME: &str = "meta.new";

/// Byte offset of the list of founding members in each of the meta file's two copies (slots).
const MEMBERS_AT: usize = 224;
const MEMBER_LEN: usize = 24;
const _: () = assert!(MEMBERS_AT + MEMBER_LEN * BIRTH_MEMBERS_MAX <= SLOT_LEN);

const FLAG_CLEAN: u8 = 1;
const FLAG_ASYNC: u8 = 2;
const FLAG_JOINING: u8 = 8;
const FLAG_INSTALLING: u8 = 128;

/// Offset of the run number (count of process starts) in a slot of the meta file.
const RUN_AT: usize = MEMBERS_AT + MEMBER_LEN * BIRTH_MEMBERS_MAX;

/// The identity of a replica. It stays the same for the life of its folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    /// ID of the cluster.
    pub cluster_id: Uuid,
    /// ID of the Raft group.
    pub group: GroupId,
    /// UUID of the replica, generated for each new folder. A wiped disk therefore becomes a
    /// different replica.
    pub replica: Uuid,
    /// The replica's number (Raft ID) in the group.
    pub raft_id: RaftId,
}

/// The format parameters that all replicas of a group share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupFormat {
    /// Size of a log segment, in bytes. Fixed when the group is created.
    pub segment_size: u64,
    /// The data format level that a release must support to open these files, at most [`LEVEL`]. It
    /// never decreases.
    pub level: u32,
}

impl GroupFormat {
    /// Returns the geometry of the log.
    pub fn layout(&self) -> Layout {
        Layout { segment_size: self.segment_size }
    }

    fn check(&self, path: &Path) -> Result<(), MetaError> {
        let GroupFormat { segment_size, level } = *self;
        check_level(level, path)?;
        if level == 0 || !self.layout().is_valid() {
            return Err(MetaError::Unsupported { path: path.to_owned(), level, segment_size });
        }
        Ok(())
    }
}

/// A founding member of the group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Member {
    /// Raft ID of the founding member.
    pub raft_id: RaftId,
    /// Replica UUID of the founding member.
    pub replica: Uuid,
}

/// The start of the log, with the term and checksum of the frame before it, on which the first
/// frame's checksum depends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FirstFrame {
    /// Raft index of the first frame that is kept.
    pub index: u64,
    /// Position of the first kept frame, which is always the start of a segment.
    pub pos: LogPos,
    /// Term of the frame just before the log's first remaining frame; 0 if nothing was removed from
    /// the log.
    pub prev_term: u64,
    /// Chained checksum of the frame before the first kept one; 0 if nothing was removed from the
    /// log.
    pub prev_chain: u32,
}

impl FirstFrame {
    /// The first frame of a log from which nothing was removed.
    pub const ORIGIN: FirstFrame = FirstFrame { index: 1, pos: LogPos(0), prev_term: 0, prev_chain: 0 };

    /// Returns the frame before the first one, from which the first one's position and checksum are
    /// computed. Its bytes are no longer in the log.
    pub fn before(&self) -> FramePos {
        FramePos { index: self.index - 1, term: self.prev_term, pos: self.pos, len: 0, chain: self.prev_chain }
    }
}

/// The content of the meta file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Meta {
    /// Identity of this replica.
    pub identity: Identity,
    /// Format parameters of the group.
    pub format: GroupFormat,
    /// Members with which the group was created, at most [`BIRTH_MEMBERS_MAX`].
    pub birth_members: Vec<Member>,
    /// ID of the machine's boot, which only releases 0.1.0 and 0.2.0 use. A start stores nil, so
    /// that they too assume a lost page cache after an unclean end.
    pub boot_id: Uuid,
    /// Whether the process last shut down cleanly, with everything synced.
    pub clean_shutdown: bool,
    /// Whether the process that wrote this file acknowledged entries before syncing them.
    pub async_flush: bool,
    /// Raft term.
    pub term: u64,
    /// Raft ID that this replica voted for in `term`, or 0 for none.
    pub vote: RaftId,
    /// An index known to be committed. It may lag, and is never above `durable.index` (invariant
    /// R3).
    pub commit_hint: u64,
    /// Last frame known to be on disk, from which recovery scans. Only the log writer sets it, and
    /// ignores values from callers.
    pub durable: FramePos,
    /// Start of the log. Only the log writer sets it.
    pub first: FirstFrame,
    /// Log position up to which leftover frames from a truncation may lie beyond the log's end, or
    /// zero. Recovery must not mistake them for a sign of lost entries. Only the log writer sets
    /// it.
    pub stale_until: LogPos,
    /// Reasons why this replica may have lost acknowledged entries, and so abstains from elections.
    /// Without any, it votes.
    pub doubts: Doubts,
    /// Number of times that this replica has started, from 1. Peers use it to recognise messages
    /// sent before a restart.
    pub run: u64,
    /// Number of the `gen-<n>` folder that holds the state machine's files.
    pub generation: u64,
    /// Whether the replica was created to join an existing group. It does not vote until it has
    /// applied a membership that includes it.
    pub joining: bool,
    /// Whether a snapshot install is decided but unfinished. `first`, `durable` and `generation`
    /// then describe the snapshot, whose files a start moves out of `snap/take`. Only the log
    /// writer sets it.
    pub installing: bool,
}

impl Meta {
    /// Returns the meta of a new replica: term 0 and an empty log.
    pub fn new(identity: Identity, format: GroupFormat, birth_members: Vec<Member>) -> Meta {
        Meta {
            identity,
            format,
            birth_members,
            boot_id: Uuid::nil(),
            clean_shutdown: false,
            async_flush: false,
            term: 0,
            vote: 0,
            commit_hint: 0,
            durable: FramePos::ORIGIN,
            first: FirstFrame::ORIGIN,
            stale_until: LogPos(0),
            doubts: Doubts::NONE,
            run: 0,
            generation: 0,
            joining: false,
            installing: false,
        }
    }

    /// Returns the term, vote and commit index to start Raft with, given the recovered log's last
    /// frame (invariants R3, R9). If the log has a newer term than the file, the replica has taken
    /// part in that term, so its vote counts as cast.
    pub fn hard_state(&self, last: &FramePos) -> (u64, RaftId, u64) {
        let commit = self.commit_hint.min(last.index);
        if last.term > self.term { (last.term, self.identity.raft_id, commit) } else { (self.term, self.vote, commit) }
    }

    /// Encodes one slot: one of the two copies in the meta file (docs/internals/formats.md).
    ///
    /// # Panics
    /// Panics if there are more than [`BIRTH_MEMBERS_MAX`] founding members.
    pub fn encode(&self, seq: u64) -> [u8; SLOT_LEN] {
        assert!(
            self.birth_members.len() <= BIRTH_MEMBERS_MAX,
            "too many founding members: {}",
            self.birth_members.len()
        );
        let mut slot = [0u8; SLOT_LEN];
        let mut put = |at: usize, bytes: &[u8]| slot[at..at + bytes.len()].copy_from_slice(bytes);
        put(0, &MAGIC);
        put(8, &seq.to_le_bytes());
        put(16, self.identity.cluster_id.as_bytes());
        put(32, self.identity.group.0.as_bytes());
        put(48, self.identity.replica.as_bytes());
        put(64, &self.identity.raft_id.to_le_bytes());
        put(72, &self.format.segment_size.to_le_bytes());
        put(LEVEL_AT, &self.format.level.to_le_bytes());
        let flag = |on: bool, bit: u8| if on { bit } else { 0 };
        put(
            84,
            &[flag(self.clean_shutdown, FLAG_CLEAN)
                | flag(self.async_flush, FLAG_ASYNC)
                | flag(self.joining, FLAG_JOINING)
                | flag(self.installing, FLAG_INSTALLING)],
        );
        put(88, self.boot_id.as_bytes());
        put(104, &self.term.to_le_bytes());
        put(112, &self.vote.to_le_bytes());
        put(120, &self.commit_hint.to_le_bytes());
        put(128, &encode_frame_pos(&self.durable));
        put(160, &self.first.index.to_le_bytes());
        put(168, &self.first.pos.0.to_le_bytes());
        put(176, &self.first.prev_term.to_le_bytes());
        put(184, &self.first.prev_chain.to_le_bytes());
        put(192, &self.stale_until.0.to_le_bytes());
        put(200, &self.doubts.bits().to_le_bytes());
        put(208, &self.generation.to_le_bytes());
        put(216, &(self.birth_members.len() as u16).to_le_bytes());
        for (n, member) in self.birth_members.iter().enumerate() {
            put(MEMBERS_AT + n * MEMBER_LEN, &member.raft_id.to_le_bytes());
            put(MEMBERS_AT + n * MEMBER_LEN + 8, member.replica.as_bytes());
        }
        put(RUN_AT, &self.run.to_le_bytes());
        let crc = payload_crc(&slot[8..]);
        slot[4..8].copy_from_slice(&crc.to_le_bytes());
        slot
    }

    /// Decodes one slot (copy) of the meta file into its sequence number and content. Returns
    /// `None` if it is torn, corrupt or not a slot.
    pub fn decode(slot: &[u8]) -> Option<(u64, Meta)> {
        let slot: &[u8; SLOT_LEN] = slot.first_chunk()?;
        let u64_at = |at: usize| u64::from_le_bytes(slot[at..at + 8].try_into().expect("eight bytes"));
        let u32_at = |at: usize| u32::from_le_bytes(slot[at..at + 4].try_into().expect("four bytes"));
        let uuid_at = |at: usize| Uuid::from_bytes(slot[at..at + 16].try_into().expect("sixteen bytes"));
        let level = level_of(slot)?;
        let members = usize::from(u16::from_le_bytes([slot[216], slot[217]]));
        if members > BIRTH_MEMBERS_MAX {
            return None;
        }
        let first = FirstFrame {
            index: u64_at(160),
            pos: LogPos(u64_at(168)),
            prev_term: u64_at(176),
            prev_chain: u32_at(184),
        };
        if first.index == 0 || first.index >= COUNTER_END || first.pos.0 >= COUNTER_END {
            return None;
        }
        let first = if level == 1 && plant::on(Bug::OldSlotMisread) { FirstFrame::ORIGIN } else { first };
        let flags = slot[84];
        let meta = Meta {
            identity: Identity {
                cluster_id: uuid_at(16),
                group: GroupId(uuid_at(32)),
                replica: uuid_at(48),
                raft_id: u64_at(64),
            },
            format: GroupFormat { segment_size: u64_at(72), level },
            birth_members: (0..members)
                .map(|n| MEMBERS_AT + n * MEMBER_LEN)
                .map(|at| Member { raft_id: u64_at(at), replica: uuid_at(at + 8) })
                .collect(),
            boot_id: uuid_at(88),
            clean_shutdown: flags & FLAG_CLEAN != 0,
            async_flush: flags & FLAG_ASYNC != 0,
            term: u64_at(104),
            vote: u64_at(112),
            commit_hint: u64_at(120),
            durable: decode_frame_pos(&slot[128..160])?,
            first,
            stale_until: LogPos(u64_at(192)),
            doubts: Doubts::from_bits(u64_at(200)),
            run: u64_at(RUN_AT),
            generation: u64_at(208),
            joining: flags & FLAG_JOINING != 0,
            installing: flags & FLAG_INSTALLING != 0,
        };
        Some((u64_at(8), meta))
    }
}

fn check_level(level: u32, path: &Path) -> Result<(), MetaError> {
    if level <= LEVEL { Ok(()) } else { Err(MetaError::Newer { path: path.to_owned(), level }) }
}

/// Returns the data format level in a meta file slot written by any release, or `None` if the slot
/// is damaged.
pub fn level_of(slot: &[u8]) -> Option<u32> {
    let slot: &[u8; SLOT_LEN] = slot.first_chunk()?;
    let is_whole = slot[0..4] == MAGIC && slot[4..8] == payload_crc(&slot[8..]).to_le_bytes();
    slot[LEVEL_AT..].first_chunk().filter(|_| is_whole).map(|level| u32::from_le_bytes(*level))
}

/// Encodes a [`FramePos`] in 32 bytes: index, term, pos, len, chain. `.idx` files use the same
/// record.
pub(crate) fn encode_frame_pos(at: &FramePos) -> [u8; 32] {
    let mut out = [0u8; 32];
    out[0..8].copy_from_slice(&at.index.to_le_bytes());
    out[8..16].copy_from_slice(&at.term.to_le_bytes());
    out[16..24].copy_from_slice(&at.pos.0.to_le_bytes());
    out[24..28].copy_from_slice(&at.len.to_le_bytes());
    out[28..32].copy_from_slice(&at.chain.to_le_bytes());
    out
}

/// Exclusive upper limit of the log positions and Raft indexes that files may contain, so that
/// their sums cannot overflow. A log growing at 100 GB/s would take a year to reach it.
const COUNTER_END: u64 = 1 << 62;

/// Decodes the output of [`encode_frame_pos`]. Returns `None` if the bytes are too few, or the
/// position or index is out of range.
pub(crate) fn decode_frame_pos(bytes: &[u8]) -> Option<FramePos> {
    let bytes: &[u8; 32] = bytes.first_chunk()?;
    let u64_at = |at: usize| u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"));
    let u32_at = |at: usize| u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"));
    let at =
        FramePos { index: u64_at(0), term: u64_at(8), pos: LogPos(u64_at(16)), len: u32_at(24), chain: u32_at(28) };
    (at.pos.0 < COUNTER_END && at.index < COUNTER_END).then_some(at)
}

/// Why a meta file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum MetaError {
    /// The meta file does not exist: the replica was never created here, or its disk was wiped.
    #[error("{path} is missing: if this replica was never created, create the group here; if this disk was wiped, \
        remove the old replica from the group and rejoin under a new raft id", path = .0.display())]
    Missing(PathBuf),
    /// The meta file to be created already exists, so the folder already holds a replica.
    #[error("{path} exists already: this folder holds a replica; choose another folder", path = .0.display())]
    Exists(PathBuf),
    /// Neither of the two copies (slots) in the meta file is valid.
    #[error("{path} has no valid slot (both copies of its contents are damaged): term and vote are lost, so remove \
        this replica from the group and rejoin under a new raft id", path = .0.display())]
    Unreadable(PathBuf),
    /// The group's data format level needs a newer release.
    #[error("{path} needs level {level} of the data format, but this program works at levels 1 to {LEVEL}: install \
        the newer release; a group cannot return to a lower level", path = .path.display())]
    Newer {
        /// Path of the meta file.
        path: PathBuf,
        /// Data format level in the file.
        level: u32,
    },
    /// The data format level or the segment size in the meta file is invalid.
    #[error("{path} has level {level} and segment size {segment_size}, but this version does not know that data \
        format level or segment size: install the version that wrote it", path = .path.display())]
    Unsupported {
        /// Path of the meta file.
        path: PathBuf,
        /// Data format level in the file.
        level: u32,
        /// Segment size recorded in the meta file, in bytes.
        segment_size: u64,
    },
    /// The two copies (slots) in the meta file name different replicas.
    #[error("the two slots (copies of the contents) of {path} belong to different replicas: the file was copied or \
        damaged; remove this replica from the group and rejoin under a new raft id", path = .0.display())]
    Mixed(PathBuf),
    /// A disk operation on the meta file failed.
    #[error("{path}: {source}", path = .path.display())]
    Io {
        /// Path of the meta file.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
}

/// The open meta file. The log writer is its only owner.
pub struct MetaFile {
    file: Arc<dyn File>,
    /// Sequence number of the newer of the meta file's two copies (slots).
    seq: u64,
    /// Which of the meta file's two copies (slots) is written next, 0 or 1: the older one.
    older: u64,
}

impl MetaFile {
    /// Durably creates the file, with `meta` in both slots, in the group folder `dir`. Creates the
    /// folder if it is missing.
    pub fn create(fs: &Arc<dyn Fs>, dir: &Path, meta: &Meta) -> Result<MetaFile, MetaError> {
        let path = dir.join(FILE_NAME);
        meta.format.check(&path)?;
        let io_error = |source| MetaError::Io { path: path.clone(), source };
        let missing: Vec<&Path> = dir
            .ancestors()
            .filter(|folder| !folder.as_os_str().is_empty())
            .map(|folder| fs.try_exists(folder).map(|exists| (folder, exists)))
            .take_while(|found| !matches!(found, Ok((_, true))))
            .map(|found| found.map(|(folder, _)| folder))
            .collect::<io::Result<_>>()
            .map_err(io_error)?;
        fs.create_dir_all(dir).map_err(io_error)?;
        if fs.try_exists(&path).map_err(io_error)? {
            return Err(MetaError::Exists(path));
        }
        let file = (|| {
            let file = write_whole(fs, dir, meta)?;
            for parent in missing.iter().filter_map(|folder| folder.parent()) {
                fs.sync_dir(if parent.as_os_str().is_empty() { Path::new(".") } else { parent })?;
            }
            Ok(file)
        })()
        .map_err(io_error)?;
        Ok(MetaFile { file, seq: 2, older: 0 })
    }

    /// Atomically replaces the file, which must not be open, with one that has `meta` in both
    /// slots. An identity must be changed this way: a crash between two slot writes would leave
    /// slots of different replicas.
    pub fn replace(fs: &Arc<dyn Fs>, dir: &Path, meta: &Meta) -> Result<(), MetaError> {
        let replaced = write_whole(fs, dir, meta).map(drop);
        replaced.map_err(|source| MetaError::Io { path: dir.join(FILE_NAME), source })
    }

    /// Reads the file without changing it, for the offline tools.
    pub fn peek(fs: &Arc<dyn Fs>, dir: &Path) -> Result<Meta, MetaError> {
        let path = dir.join(FILE_NAME);
        let file = open_existing(fs, &path, OpenMode::Read)?;
        Ok(read_slots(&*file, &path)?.newest)
    }

    /// Opens the meta file and reads the newer valid one of its two copies (slots). Rewrites and
    /// syncs the other copy if it is invalid or differs in term, vote or data format level.
    pub fn open(fs: &Arc<dyn Fs>, dir: &Path) -> Result<(MetaFile, Meta), MetaError> {
        let path = dir.join(FILE_NAME);
        let file = open_existing(fs, &path, OpenMode::ReadWrite)?;
        // A killed process may have left its last write of the meta file only in the page cache.
        // Sync the file before relying on it.
        file.sync_data().map_err(|source| MetaError::Io { path: path.clone(), source })?;
        let Slots { newest, seq, slot, other_agrees } = read_slots(&*file, &path)?;
        let mut meta_file = MetaFile { file, seq, older: 1 - slot };
        if !other_agrees {
            meta_file.store(&newest).map_err(|source| MetaError::Io { path, source })?;
        }
        Ok((meta_file, newest))
    }

    /// Overwrites the older of the meta file's two copies (slots) and syncs it.
    pub fn store(&mut self, meta: &Meta) -> io::Result<()> {
        self.write_older(meta)?;
        if plant::on(Bug::VoteNotSynced) { Ok(()) } else { self.file.sync_data() }
    }

    /// Writes both copies (slots) in the meta file, syncing the first before touching the second.
    /// Used for a new term or vote.
    pub fn store_both(&mut self, meta: &Meta) -> io::Result<()> {
        self.store(meta)?;
        self.store(meta)
    }

    /// Whether this replica's file system supports reads that bypass the page cache
    /// ([`File::can_bypass_cache`]).
    pub fn can_bypass_cache(&self) -> io::Result<bool> {
        self.file.can_bypass_cache()
    }

    fn write_older(&mut self, meta: &Meta) -> io::Result<()> {
        let seq = self.seq + 1;
        self.file.write_at(&[&meta.encode(seq)], self.older * SLOT_LEN as u64)?;
        self.seq = seq;
        self.older = 1 - self.older;
        Ok(())
    }
}

/// Writes and syncs a new meta file under a temporary name, then renames it over any existing one.
fn write_whole(fs: &Arc<dyn Fs>, dir: &Path, meta: &Meta) -> io::Result<Arc<dyn File>> {
    let new = dir.join(NEW_NAME);
    if fs.try_exists(&new)? {
        fs.remove_file(&new)?;
    }
    let file = fs.open(&new, OpenMode::CreateNew)?;
    file.write_at(&[&meta.encode(1), &meta.encode(2)], 0)?;
    file.sync_data()?;
    fs.rename(&new, &dir.join(FILE_NAME))?;
    fs.sync_dir(dir)?;
    Ok(file)
}

struct Slots {
    newest: Meta,
    seq: u64,
    /// Which of the meta file's two copies (slots) holds `newest`, 0 or 1.
    slot: u64,
    /// Whether the meta file's other copy (slot) is valid and holds the same term, vote and data
    /// format level.
    other_agrees: bool,
}

fn open_existing(fs: &Arc<dyn Fs>, path: &Path, mode: OpenMode) -> Result<Arc<dyn File>, MetaError> {
    fs.open(path, mode).map_err(|source| match source.kind() {
        io::ErrorKind::NotFound => MetaError::Missing(path.to_owned()),
        _ => MetaError::Io { path: path.to_owned(), source },
    })
}

fn read_slots(file: &dyn File, path: &Path) -> Result<Slots, MetaError> {
    let mut bytes = vec![0u8; 2 * SLOT_LEN];
    // Bypass the cache: after a failed sync it can show a vote that the disk does not have.
    file.read_uncached_at(&mut bytes, 0).map_err(|source| MetaError::Io { path: path.to_owned(), source })?;
    // After a crash while the data format level is raised, the file's two slots may have different
    // levels. The higher one counts, even if this release cannot decode its slot.
    let level = bytes.chunks(SLOT_LEN).filter_map(level_of).max().unwrap_or_default();
    check_level(level, path)?;
    let a = Meta::decode(&bytes[..SLOT_LEN]);
    let b = Meta::decode(&bytes[SLOT_LEN..]);
    if let (Some((_, a)), Some((_, b))) = (&a, &b)
        && (a.identity != b.identity || a.format.segment_size != b.format.segment_size)
    {
        return Err(MetaError::Mixed(path.to_owned()));
    }
    let other_agrees =
        matches!((&a, &b), (Some((_, a)), Some((_, b))) if (a.term, a.vote, a.format) == (b.term, b.vote, b.format));
    let (slot, (seq, mut newest)) = match (a, b) {
        (Some(a), Some(b)) if b.0 > a.0 => (1, b),
        (Some(a), _) => (0, a),
        (None, Some(b)) => (1, b),
        (None, None) => return Err(MetaError::Unreadable(path.to_owned())),
    };
    newest.format.level = level;
    newest.format.check(path)?;
    Ok(Slots { newest, seq, slot, other_agrees })
}

#[cfg(test)]
mod tests;
