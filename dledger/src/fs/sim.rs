//! A simulated file system that keeps durable and volatile bytes apart, per file and per folder
//! entry.
//!
//! The log's guarantees depend on which bytes survive a failure, and here the test decides that. A
//! *crash* kills the process: the page cache survives, and open handles fail. A *power cut* keeps
//! synced data. A seeded generator decides for each unsynced sector and name whether it ends up
//! old, new, in an intermediate version or torn. Directory entries are durable only after their
//! directory is synced, which is stricter than most real file systems. The disk is deterministic:
//! it has no clock, no thread and no randomness of its own.

mod content;
mod names;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use rand::{Rng, RngExt};

use crate::fs::{File, Fs, Mapping, OpenMode};
use content::Content;
use names::{Names, Node};

pub use content::SECTOR;

/// Free space in bytes that the simulated disk reports when no capacity was set.
const ENDLESS: u64 = 1 << 50;

/// Counters of disk calls, faults and the effects of power cuts. Never reset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SimCounters {
    /// Calls of `write_at`.
    pub writes: u64,
    /// Bytes passed to `write_at`.
    pub written_bytes: u64,
    /// Calls of `sync_data` that succeeded.
    pub syncs: u64,
    /// Calls of `sync_dir` and `sync_fs` that succeeded.
    pub dir_syncs: u64,
    /// Number of read calls.
    pub reads: u64,
    /// Bytes returned by read calls.
    pub read_bytes: u64,
    /// Calls that failed because of an injected fault.
    pub faults: u64,
    /// Number of simulated process crashes.
    pub crashes: u64,
    /// Number of simulated power cuts.
    pub power_cuts: u64,
    /// Unsynced sectors that a power cut kept.
    pub kept_sectors: u64,
    /// Unsynced sectors that a power cut lost, wholly or to an older version.
    pub lost_sectors: u64,
    /// Number of unsynced sectors that a power cut left partly written.
    pub torn_sectors: u64,
    /// Unsynced folder entries that a power cut undid.
    pub lost_names: u64,
}

/// A piece of unsynced state that a power cut may keep or lose.
#[derive(Clone, Copy, Debug)]
pub enum Unsynced<'a> {
    /// A file sector that was written but not synced, so a power cut may keep or lose it.
    Sector {
        /// Path of the file that holds the unsynced sector, unless the file was removed.
        path: Option<&'a Path>,
        /// Number of the unsynced sector within its file.
        sector: u64,
        /// Number of versions of the sector between the last synced one and the newest one.
        versions: usize,
    },
    /// An unsynced change of a file's length.
    Length {
        /// Path of the file whose length changed, unless the file was removed.
        path: Option<&'a Path>,
    },
    /// A folder entry that was created, renamed or removed but not synced, so a power cut may undo
    /// the change.
    Name {
        /// Path of the folder entry that was created, renamed or removed.
        path: &'a Path,
    },
}

/// The effect of a power cut on one piece of unsynced state. For file lengths and folder entries,
/// every value except `Lost` means `Kept`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// The unsynced change survives the power cut: the newest state is on disk.
    Kept,
    /// The power cut loses the unsynced change: the last synced state is on disk.
    Lost,
    /// The power cut leaves an intermediate version of the sector on disk. The number counts the
    /// versions written since the last sync, oldest first.
    Older(usize),
    /// The power cut leaves the sector partly written: this many leading bytes are new, and the
    /// rest is as last synced.
    Torn(usize),
}

#[derive(Default)]
struct Faults {
    /// Number of syncs left until one is made to fail. Only files whose path contains the string
    /// are affected.
    sync: Option<(u64, String)>,
    /// An injected read failure: the number of reads until it occurs, and a substring of the paths
    /// of the files that it applies to.
    read: Option<(u64, String)>,
    /// Maximum total size of all files, in bytes.
    capacity: Option<u64>,
    /// Number of modifying calls that still succeed before the power goes off.
    changes_left: Option<u64>,
}

struct FileState {
    content: Content,
    /// The file's most recent path, for messages and fault filters.
    path: PathBuf,
    /// Cloned into each handle, so the reference count shows whether the file is open.
    token: Arc<()>,
}

#[derive(Default)]
struct State {
    /// Incremented by each crash and power cut. File handles opened before the last increment fail.
    incarnation: u64,
    files: BTreeMap<u64, FileState>,
    next_file: u64,
    names: Names,
    faults: Faults,
    lacks_direct_reads: bool,
    cache_pinned: bool,
    off: bool,
    counters: SimCounters,
}

/// The simulated file system. Clones share the disk.
#[derive(Clone, Default)]
pub struct SimFs {
    state: Arc<Mutex<State>>,
}

/// Fault injection and inspection, for the simulator and tests.
impl SimFs {
    /// An empty disk.
    pub fn new() -> SimFs {
        SimFs::default()
    }

    /// Simulates a process crash: the page cache survives, all open handles fail, and pending
    /// injected faults are cleared.
    pub fn crash(&self) {
        let mut state = self.state.lock();
        state.counters.crashes += 1;
        state.restart();
    }

    /// Simulates a power cut: synced state survives, and `rng` decides whether each unsynced change
    /// does. The share that survives varies between cuts from nothing to everything. Open handles
    /// fail, and pending injected faults are cleared.
    pub fn power_cut(&self, rng: &mut dyn Rng) {
        let kept_percent = [0, 10, 50, 90, 100][rng.random_range(0..5)];
        let torn_percent = [0, 0, 20][rng.random_range(0..3)];
        self.power_cut_with(&mut |unsynced| {
            if let Unsynced::Sector { versions, .. } = unsynced {
                if rng.random_range(0..100) < torn_percent {
                    return Fate::Torn(rng.random_range(1..SECTOR));
                }
                if versions > 0 && rng.random_range(0..100) < 20 {
                    return Fate::Older(rng.random_range(0..versions));
                }
            }
            if rng.random_range(0..100) < kept_percent { Fate::Kept } else { Fate::Lost }
        });
    }

    /// Simulates a power cut in which `decide` chooses the fate of each unsynced piece. `decide` is
    /// called first for the sectors, sorted by file and sector number, and then for the file names,
    /// in the order in which they changed.
    pub fn power_cut_with(&self, decide: &mut dyn FnMut(Unsynced<'_>) -> Fate) {
        let mut state = self.state.lock();
        let State { files, names, counters, .. } = &mut *state;
        counters.power_cuts += 1;
        for file in files.values_mut() {
            file.content.power_cut(Some(&file.path), decide, counters);
        }
        counters.lost_names += names.power_cut(decide);
        state.restart();
    }

    /// Number of unsynced sectors of all files.
    pub fn unsynced_sectors(&self) -> usize {
        self.state.lock().files.values().map(|file| file.content.unsynced()).sum()
    }

    /// Lets `changes` more calls that change the disk (writes, syncs, folder changes) succeed. Then
    /// the power is off, and every call fails until the test calls [`SimFs::crash`] or simulates a
    /// power cut.
    pub fn power_off_after(&self, changes: u64) {
        self.state.lock().faults.changes_left = Some(changes);
    }

    /// Whether the power is off because the limit of [`SimFs::power_off_after`] was exceeded.
    pub fn is_off(&self) -> bool {
        self.state.lock().off
    }

    /// Makes the `nth` (1 = next) `sync_data` of a file whose path contains `path_part` fail with
    /// EIO. As on Linux, the unsynced data then stays visible in the cache but never reaches the
    /// disk, even if a second sync succeeds.
    pub fn fail_sync(&self, nth: u64, path_part: &str) {
        self.state.lock().faults.sync = Some((nth, path_part.to_owned()));
    }

    /// Makes this a file system without `O_DIRECT`: every read goes through the page cache.
    pub fn lack_direct_reads(&self) {
        self.state.lock().lacks_direct_reads = true;
    }

    /// While the cache is pinned, [`File::drop_cache`] drops nothing, as if another process mapped
    /// all files.
    pub fn pin_cache(&self, pinned: bool) {
        self.state.lock().cache_pinned = pinned;
    }

    /// Evicts all clean pages, including those of a failed sync, as the kernel does under memory
    /// pressure.
    pub fn evict_cache(&self) {
        self.state.lock().files.values_mut().for_each(|file| file.content.drop_cache());
    }

    /// Makes the `nth` (1 = next) read of a file whose path contains `path_part` fail with EIO.
    pub fn fail_read(&self, nth: u64, path_part: &str) {
        self.state.lock().faults.read = Some((nth, path_part.to_owned()));
    }

    /// Limits the total size of all files. Writes beyond the limit fail with ENOSPC.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.state.lock().faults.capacity = bytes;
    }

    /// Simulates bit rot: flips one bit of a file, on disk and in the cache.
    ///
    /// # Panics
    /// Panics if the file has no byte at `offset`.
    pub fn flip_bit(&self, path: &Path, offset: u64, bit: u8) {
        let mut state = self.state.lock();
        let id = state.names.file(path).expect("the file to damage exists");
        state.files.get_mut(&id).expect("named files have content").content.flip_bit(offset, bit);
    }

    /// Sets a byte in the page cache only, not on the disk.
    ///
    /// # Panics
    /// Panics if the file has no byte at `offset`.
    pub fn set_cached(&self, path: &Path, offset: u64, byte: u8) {
        let mut state = self.state.lock();
        let id = state.names.file(path).expect("the file to change exists");
        state.files.get_mut(&id).expect("named files have content").content.set_cached(offset, byte);
    }

    /// Replaces the byte `bad` at `offset` with `good` on disk, in the cache and in versions that a
    /// power cut could restore. Does nothing if the file does not exist.
    pub fn heal_byte(&self, path: &Path, offset: u64, bad: u8, good: u8) {
        let state = &mut *self.state.lock();
        let file = state.names.file(path).ok().and_then(|id| state.files.get_mut(&id));
        file.into_iter().for_each(|file| file.content.heal_byte(offset, bad, good));
    }

    /// Returns a file's contents as a reader sees them, or `None` if it does not exist.
    pub fn contents(&self, path: &Path) -> Option<Vec<u8>> {
        let state = self.state.lock();
        let id = state.names.file(path).ok()?;
        Some(state.files[&id].content.cached().to_vec())
    }

    /// Returns a range of a file as a reader sees it, or `None` if the file or part of the range is
    /// missing.
    pub fn cached(&self, path: &Path, offset: u64, len: usize) -> Option<Vec<u8>> {
        let state = self.state.lock();
        let content = &state.files[&state.names.file(path).ok()?].content;
        let start = usize::try_from(offset).ok()?;
        content.cached().get(start..start.checked_add(len)?).map(<[u8]>::to_vec)
    }

    /// Returns a range of a file as it would be after a power cut that loses all unsynced writes.
    /// `None` if the file or part of the range would be missing.
    pub fn durable(&self, path: &Path, offset: u64, len: usize) -> Option<Vec<u8>> {
        let state = self.state.lock();
        let content = &state.files.get(&state.names.durable_file(path)?)?.content;
        let start = usize::try_from(offset).ok()?;
        content.durable().get(start..start.checked_add(len)?).map(<[u8]>::to_vec)
    }

    /// Returns the number of unallocated bytes (holes) in a file, or 0 if the file does not exist.
    pub fn hole_bytes(&self, path: &Path) -> u64 {
        let state = self.state.lock();
        state.names.file(path).map_or(0, |id| state.files[&id].content.hole_bytes())
    }

    /// Cancels injected faults that have not fired yet.
    pub fn forget_faults(&self) {
        let mut state = self.state.lock();
        state.faults = Faults { capacity: state.faults.capacity, ..Faults::default() };
    }

    /// All paths of files, sorted.
    pub fn paths(&self) -> Vec<PathBuf> {
        self.state.lock().names.files().map(|(path, _)| path.clone()).collect()
    }

    /// Returns the current counters.
    pub fn counters(&self) -> SimCounters {
        self.state.lock().counters
    }
}

impl State {
    fn restart(&mut self) {
        self.incarnation += 1;
        self.off = false;
        self.faults = Faults { capacity: self.faults.capacity, ..Faults::default() };
        self.forget_unnamed(true);
    }

    /// Drops files that have neither a name (durable or not) nor an open handle.
    fn forget_unnamed(&mut self, handles_died: bool) {
        let named = self.names.referenced();
        self.files.retain(|id, file| named.contains(id) || (!handles_died && Arc::strong_count(&file.token) > 1));
    }

    fn check_on(&self) -> io::Result<()> {
        if self.off { Err(io::Error::other("the simulated power is off")) } else { Ok(()) }
    }

    /// Counts a modifying call towards the `power_off_after` limit. Fails if the power is off.
    fn change(&mut self) -> io::Result<()> {
        self.check_on()?;
        match &mut self.faults.changes_left {
            Some(0) => {
                self.off = true;
                self.check_on()
            }
            Some(left) => {
                *left -= 1;
                Ok(())
            }
            None => Ok(()),
        }
    }

    fn used(&self) -> u64 {
        self.files.values().map(|file| file.content.cached().len() as u64 - file.content.hole_bytes()).sum()
    }
}

/// Counts down an injected fault and returns whether it fires now.
fn strikes(fault: &mut Option<(u64, String)>, path: &Path) -> bool {
    let Some((left, part)) = fault else { return false };
    if !path.to_string_lossy().contains(part.as_str()) {
        return false;
    }
    *left = left.saturating_sub(1);
    let now = *left == 0;
    if now {
        *fault = None;
    }
    now
}

/// Returns EIO, Linux's error for a failed disk read or write.
fn eio() -> io::Error {
    io::Error::from_raw_os_error(5)
}

impl Fs for SimFs {
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        state.change()?;
        state.names.create_dir_all(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        let state = self.state.lock();
        state.check_on()?;
        state.names.list(path)
    }

    fn try_exists(&self, path: &Path) -> io::Result<bool> {
        let state = self.state.lock();
        state.check_on()?;
        Ok(state.names.node(path).is_some())
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        let mut state = self.state.lock();
        let id = if mode == OpenMode::CreateNew {
            state.change()?;
            let id = state.next_file;
            state.names.create(path, Node::File(id))?;
            state.next_file += 1;
            let file = FileState { content: Content::default(), path: path.to_owned(), token: Arc::new(()) };
            state.files.insert(id, file);
            id
        } else {
            state.check_on()?;
            state.names.file(path)?
        };
        let token = state.files[&id].token.clone();
        let writable = mode != OpenMode::Read;
        Ok(Arc::new(SimFile { state: self.state.clone(), incarnation: state.incarnation, id, writable, _token: token }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        state.change()?;
        state.names.rename(from, to)?;
        if let Ok(id) = state.names.file(to) {
            state.files.get_mut(&id).expect("named files have content").path = to.to_owned();
        }
        Ok(())
    }

    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        state.change()?;
        let id = state.names.file(from)?;
        state.names.create(to, Node::File(id))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        state.change()?;
        state.names.remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        state.change()?;
        state.names.remove_dir_all(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        state.change()?;
        state.names.sync_dir(path)?;
        state.counters.dir_syncs += 1;
        state.forget_unnamed(false);
        Ok(())
    }

    fn sync_fs(&self, _path: &Path) -> io::Result<()> {
        let mut state = self.state.lock();
        state.change()?;
        for file in state.files.values_mut() {
            file.content.sync();
        }
        state.names.sync_all();
        state.counters.dir_syncs += 1;
        state.forget_unnamed(false);
        Ok(())
    }

    fn free_bytes(&self, _path: &Path) -> io::Result<u64> {
        let state = self.state.lock();
        state.check_on()?;
        Ok(state.faults.capacity.map_or(ENDLESS, |capacity| capacity.saturating_sub(state.used())))
    }
}

struct SimFile {
    state: Arc<Mutex<State>>,
    incarnation: u64,
    id: u64,
    writable: bool,
    _token: Arc<()>,
}

impl SimFile {
    /// Runs `work` on the file, unless a crash or power cut has invalidated the handle.
    fn with<T>(&self, work: impl FnOnce(&mut State, u64) -> io::Result<T>) -> io::Result<T> {
        let mut state = self.state.lock();
        if state.incarnation != self.incarnation {
            return Err(io::Error::other("this handle belongs to a process that has died"));
        }
        state.check_on()?;
        work(&mut state, self.id)
    }

    fn changing<T>(&self, work: impl FnOnce(&mut State, u64) -> io::Result<T>) -> io::Result<T> {
        if !self.writable {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        self.with(|state, id| {
            state.change()?;
            work(state, id)
        })
    }

    fn read(&self, buf: &mut [u8], offset: u64, uncached: bool) -> io::Result<usize> {
        self.with(|state, id| {
            state.counters.reads += 1;
            let file = state.files.get_mut(&id).expect("open files have content");
            if strikes(&mut state.faults.read, &file.path) {
                state.counters.faults += 1;
                return Err(eio());
            }
            let direct = uncached && !state.lacks_direct_reads;
            let read = if direct { file.content.read_direct(buf, offset) } else { file.content.read(buf, offset) };
            state.counters.read_bytes += read as u64;
            Ok(read)
        })
    }
}

impl File for SimFile {
    fn write_at(&self, bufs: &[&[u8]], offset: u64) -> io::Result<()> {
        self.changing(|state, id| {
            let len: u64 = bufs.iter().map(|buf| buf.len() as u64).sum();
            let growth = state.files[&id].content.growth(offset, len);
            if growth > 0 && state.faults.capacity.is_some_and(|capacity| state.used() + growth > capacity) {
                state.counters.faults += 1;
                return Err(io::ErrorKind::StorageFull.into());
            }
            state.counters.writes += 1;
            state.counters.written_bytes += len;
            let file = state.files.get_mut(&id).expect("open files have content");
            let mut at = offset;
            for buf in bufs {
                file.content.write(buf, at);
                at += buf.len() as u64;
            }
            Ok(())
        })
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.read(buf, offset, false)
    }

    fn read_uncached_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.read(buf, offset, true)
    }

    fn can_bypass_cache(&self) -> io::Result<bool> {
        self.with(|state, _| Ok(!state.lacks_direct_reads))
    }

    fn drop_cache(&self) -> io::Result<()> {
        self.with(|state, id| {
            if !state.cache_pinned {
                state.files.get_mut(&id).expect("open files have content").content.drop_cache();
            }
            Ok(())
        })
    }

    fn read_nothing_ahead(&self) -> io::Result<()> {
        Ok(())
    }

    fn fetch(&self, _offset: u64, _len: u64) -> io::Result<()> {
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        self.with(|state, id| {
            state.change()?;
            let file = state.files.get_mut(&id).expect("open files have content");
            if strikes(&mut state.faults.sync, &file.path) {
                file.content.fail_sync();
                state.counters.faults += 1;
                return Err(eio());
            }
            file.content.sync();
            state.counters.syncs += 1;
            Ok(())
        })
    }

    fn len(&self) -> io::Result<u64> {
        self.with(|state, id| Ok(state.files[&id].content.cached().len() as u64))
    }

    fn links(&self) -> io::Result<u64> {
        self.with(|state, id| Ok(state.names.files().filter(|(_, of)| *of == id).count() as u64))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.changing(|state, id| {
            state.files.get_mut(&id).expect("open files have content").content.set_len(len);
            Ok(())
        })
    }

    fn punch_hole(&self, offset: u64, len: u64) -> io::Result<()> {
        self.changing(|state, id| {
            state.files.get_mut(&id).expect("open files have content").content.punch_hole(offset, len);
            Ok(())
        })
    }

    fn map(&self, len: u64) -> io::Result<Arc<dyn Mapping>> {
        if self.len()? < len {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let SimFile { state, incarnation, id, writable, _token } = self;
        let file = SimFile {
            state: state.clone(),
            incarnation: *incarnation,
            id: *id,
            writable: *writable,
            _token: _token.clone(),
        };
        Ok(Arc::new(SimMapping { file, len }))
    }
}

/// A simulated memory mapping of a file. Each slice is a copy of what the simulated page cache
/// holds when the slice is taken.
struct SimMapping {
    file: SimFile,
    len: u64,
}

impl Mapping for SimMapping {
    fn slice(self: Arc<Self>, offset: u64, len: usize) -> io::Result<Bytes> {
        if offset.checked_add(len as u64).is_none_or(|end| end > self.len) {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let mut bytes = vec![0; len];
        self.file.with(|state, id| {
            state.files[&id].content.read(&mut bytes, offset);
            Ok(())
        })?;
        Ok(bytes.into())
    }

    fn load(&self, offset: u64, len: usize) -> io::Result<()> {
        self.file.read_at(&mut vec![0; len], offset).map(drop)
    }
}

#[cfg(test)]
mod tests;
