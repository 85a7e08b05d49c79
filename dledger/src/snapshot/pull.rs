//! The receiver side of snapshots, without networking: tracks the missing bytes, writes them to
//! their files, and verifies the result.
//!
//! ```text
//! Pull::begin -> (next -> a peer -> take)* -> finish -> StagedSnapshot
//! ```
//! The manifest is downloaded first. Files grow from front to back, so a download can resume where
//! an earlier one ended, even after a restart. Nothing is trusted until [`Pull::finish`] has
//! verified it: files by their checksums, segments by their frame chain. Bad files are removed and
//! downloaded again. Segments that the local log has are hard-linked instead of downloaded.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::source::crc_of;
use super::{FileRange, MANIFEST_FILE, REQUEST_BYTES_MAX, REQUEST_RANGES_MAX};
use crate::fs::pace::{PIECE_BYTES, with_rest};
use crate::fs::{File, Fs, OpenMode, make_provable};
use crate::log::manifest::{MANIFEST_LEN_MAX, MANIFEST_NAME, Manifest, SnapshotId};
use crate::log::meta::Meta;
use crate::log::recovery::{RecoveryError, TailState, recover_download};
use crate::log::segment::{LOG_DIR, fill_with_zeros, parse_segment_name, segment_path};
use crate::log::staged::{SNAP_DIR, STATE_DIR, StagedSnapshot, TAKE_DIR, left_over, read_manifest};
use crate::plant::{self, Bug};
use crate::types::LogPos;

/// Disk space that must remain free after the whole snapshot is downloaded.
pub(super) const FREE_BYTES_MIN: u64 = 64 << 20;

/// Why a snapshot download cannot continue.
#[derive(Debug, thiserror::Error)]
pub enum PullError {
    /// A disk operation failed.
    #[error("{path}: {source}", path = .path.display())]
    Io {
        /// The file or folder on which the operation failed.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// A downloaded file does not match the manifest. It was removed, and the download can continue
    /// and fetch it again.
    #[error("{path} does not match the snapshot's manifest and will be downloaded again", path = .0.display())]
    Damaged(PathBuf),
    /// The snapshot does not fit on the disk.
    #[error("the snapshot needs {needed} bytes in {path}, but only {free} are free: free some disk space if this \
        repeats", path = .path.display())]
    NoRoom {
        /// The folder into which the snapshot is downloaded.
        path: PathBuf,
        /// Disk space needed, in bytes: the rest of the snapshot, plus the space that must remain
        /// free.
        needed: u64,
        /// Free disk space, in bytes.
        free: u64,
    },
    /// The downloaded manifest of the snapshot is invalid, or not the one that the sender
    /// announced.
    #[error("the downloaded manifest of the snapshot is invalid, or not the one that the sender announced")]
    Manifest,
    /// A response with snapshot data does not have the requested length.
    #[error("the response to a request for snapshot data has {got} bytes instead of {wanted}")]
    Answer {
        /// Number of bytes of snapshot data in the response.
        got: usize,
        /// Number of bytes of snapshot data that were requested.
        wanted: u64,
    },
}

/// Why a snapshot download failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PullFailure {
    /// The snapshot does not fit on the disk.
    NoRoom,
    Other,
}

impl From<&PullError> for PullFailure {
    fn from(error: &PullError) -> PullFailure {
        if matches!(error, PullError::NoRoom { .. }) { PullFailure::NoRoom } else { PullFailure::Other }
    }
}

/// One file to download.
struct Item {
    /// The file's number in requests ([`FileRange::file`]).
    number: u32,
    path: PathBuf,
    /// Offset of the first byte to download.
    from: u64,
    size: u64,
    /// Expected checksum of the file. `None` for a log segment, whose frames have their own
    /// checksums.
    crc: Option<u32>,
}

/// A snapshot download in progress.
pub struct Pull {
    fs: Arc<dyn Fs>,
    /// The group's folder.
    group_dir: PathBuf,
    meta: Meta,
    announced: Manifest,
    id: SnapshotId,
    /// The bytes of the snapshot's manifest that have been received so far.
    manifest: Vec<u8>,
    manifest_len: usize,
    /// The download of the files, once the manifest is complete.
    files: Option<Files>,
}

/// The download state of the files and segments that a manifest lists.
struct Files {
    fs: Arc<dyn Fs>,
    /// The group's folder.
    group_dir: PathBuf,
    dir: PathBuf,
    meta: Meta,
    manifest: Manifest,
    items: Vec<Item>,
    /// Position, in the list of files to download, of the file that is being downloaded.
    at: usize,
    offset: u64,
    open: Option<Arc<dyn File>>,
    total: u64,
    missing: u64,
}

impl Pull {
    /// Starts a download, or resumes one of the same or a similar snapshot. Segments and identical
    /// files that are already present are not fetched again. `dir` is the group's folder, `meta` is
    /// this replica's, and `announced` comes from [`Manifest::announced`].
    ///
    /// # Errors
    /// [`PullError::Manifest`] if the announced manifest is invalid, [`PullError::Io`] if the disk
    /// fails, and [`PullError::NoRoom`] if the snapshot does not fit.
    pub fn begin(fs: &Arc<dyn Fs>, dir: &Path, meta: &Meta, announced: Manifest) -> Result<Pull, PullError> {
        let manifest_len = match &announced.files[..] {
            [itself] if itself.size <= MANIFEST_LEN_MAX as u64 => itself.size as usize,
            _ => return Err(PullError::Manifest),
        };
        let known = left_over(fs, dir).filter(|known| known.announced() == announced);
        let files = known.map(|manifest| Files::begin(fs, dir, meta, manifest)).transpose()?;
        Ok(Pull {
            fs: fs.clone(),
            group_dir: dir.to_owned(),
            meta: meta.clone(),
            id: announced.id(),
            announced,
            manifest: Vec::new(),
            manifest_len,
            files,
        })
    }

    /// Returns the snapshot's ID.
    pub fn id(&self) -> SnapshotId {
        self.id
    }

    /// Returns the total bytes and the missing bytes. The state files are included only once the
    /// manifest has arrived.
    pub fn progress(&self) -> (u64, u64) {
        let total = self.announced.bytes();
        self.files.as_ref().map_or((total, total - self.manifest.len() as u64), |files| (files.total, files.missing))
    }

    /// Returns the ranges to request next, at most `bytes_max` and [`REQUEST_BYTES_MAX`] bytes.
    /// Returns `None` when nothing is missing.
    pub fn next(&self, bytes_max: u64) -> Option<Vec<FileRange>> {
        let bytes_max = bytes_max.clamp(1, REQUEST_BYTES_MAX);
        if let Some(files) = &self.files {
            return files.next(bytes_max);
        }
        let here = self.manifest.len();
        let len = bytes_max.min((self.manifest_len - here) as u64) as u32;
        Some(vec![FileRange { file: MANIFEST_FILE, offset: here as u64, len }])
    }

    /// Stores the bytes received for the ranges from [`Pull::next`].
    ///
    /// # Errors
    /// [`PullError::Answer`] if the length is wrong, and the errors of [`Pull::begin`].
    pub fn take(&mut self, ranges: &[FileRange], bytes: &[u8]) -> Result<(), PullError> {
        let wanted: u64 = ranges.iter().map(|range| u64::from(range.len)).sum();
        if wanted != bytes.len() as u64 {
            return Err(PullError::Answer { got: bytes.len(), wanted });
        }
        if let Some(files) = &mut self.files {
            return files.take(ranges, bytes);
        }
        self.manifest.extend_from_slice(bytes);
        if self.manifest.len() >= self.manifest_len {
            let manifest = Manifest::decode(&std::mem::take(&mut self.manifest)).ok();
            let manifest = manifest.filter(|manifest| manifest.announced() == self.announced);
            let manifest = manifest.ok_or(PullError::Manifest)?;
            self.files = Some(Files::begin(&self.fs, &self.group_dir, &self.meta, manifest)?);
        }
        Ok(())
    }

    /// Verifies all downloaded files of the snapshot and syncs them.
    ///
    /// # Errors
    /// [`PullError::Damaged`] if a file failed verification. The caller must then continue the
    /// download, and [`Pull::next`] returns the ranges to fetch again.
    /// After any error other than `PullError::Damaged`, the download cannot continue.
    pub fn finish(&mut self) -> Result<StagedSnapshot, PullError> {
        self.files.as_mut().expect("finish is called only when nothing is missing").finish()
    }
}

impl Files {
    fn begin(fs: &Arc<dyn Fs>, dir: &Path, meta: &Meta, manifest: Manifest) -> Result<Files, PullError> {
        let take = dir.join(SNAP_DIR).join(TAKE_DIR);
        keep_useful(fs, &take, &manifest)?;
        let state = take.join(STATE_DIR);
        let mut items = Vec::new();
        for file in &manifest.files {
            let path = state.join(&file.name);
            items.push(Item {
                number: items.len() as u32,
                path,
                from: file.from,
                size: file.size,
                crc: Some(file.crc),
            });
        }
        for base in manifest.segments() {
            let path = segment_path(&take, base);
            items.push(Item { number: items.len() as u32, path, from: 0, size: manifest.segment_len(base), crc: None });
        }
        // The segments come first, because a sender that is short of room deletes the oldest ones.
        items.rotate_left(manifest.files.len());
        let folders: BTreeSet<&Path> = items.iter().filter_map(|item| item.path.parent()).collect();
        for folder in folders.into_iter().chain([state.as_path()]) {
            fs.create_dir_all(folder).map_err(io_error(folder))?;
        }
        store_manifest(fs, &take, &manifest)?;
        link_own_segments(fs, dir, &take, &manifest)?;
        let total = manifest.bytes();
        let mut files = Files {
            fs: fs.clone(),
            group_dir: dir.to_owned(),
            dir: take,
            meta: meta.clone(),
            manifest,
            items,
            at: 0,
            offset: 0,
            open: None,
            total,
            missing: 0,
        };
        files.look()?;
        Ok(files)
    }

    fn check_room(&self) -> Result<(), PullError> {
        let free = self.fs.free_bytes(&self.dir).map_err(io_error(&self.dir))?;
        let needed = self.missing + self.missing_zeros()? + FREE_BYTES_MIN;
        if free < needed { Err(PullError::NoRoom { path: self.dir.clone(), needed, free }) } else { Ok(()) }
    }

    fn next(&self, bytes_max: u64) -> Option<Vec<FileRange>> {
        let mut ranges = Vec::new();
        let mut room = bytes_max;
        let mut offset = self.offset;
        for (n, item) in self.items.iter().enumerate().skip(self.at) {
            if n != self.at {
                // This is a further file in the same request. Nothing of it is downloaded yet, so
                // start at the first byte that it needs.
                offset = item.from;
            }
            if offset < item.size {
                let len = (item.size - offset).min(room);
                ranges.push(FileRange { file: item.number, offset, len: len as u32 });
                room -= len;
            }
            if room == 0 || ranges.len() == REQUEST_RANGES_MAX || !self.is_fresh(n + 1) {
                break;
            }
        }
        (!ranges.is_empty()).then_some(ranges)
    }

    /// Whether nothing of item `n` is on disk yet, so that its length need not be checked.
    fn is_fresh(&self, n: usize) -> bool {
        self.items.get(n).is_some_and(|item| matches!(self.fs.try_exists(&item.path), Ok(false)))
    }

    fn take(&mut self, ranges: &[FileRange], bytes: &[u8]) -> Result<(), PullError> {
        let mut rest = bytes;
        for range in ranges {
            let ahead = self.items[self.at..].iter().position(|item| item.number == range.file);
            let n = self.at + ahead.expect("the ranges come from `next`");
            if n != self.at {
                self.open = None;
                self.at = n;
            }
            let (now, later) = rest.split_at(range.len as usize);
            rest = later;
            let path = &self.items[n].path;
            let file = match &self.open {
                Some(file) => file.clone(),
                None => open_or_create(&self.fs, path)?,
            };
            self.offset = range.offset;
            for piece in now.chunks(PIECE_BYTES) {
                file.write_at(&[piece], self.offset).map_err(io_error(path))?;
                let start = self.offset;
                self.offset += piece.len() as u64;
                if self.offset / PIECE_BYTES as u64 > start / PIECE_BYTES as u64 {
                    // The copy must not push the running logs out of the page cache.
                    file.sync_data().and_then(|()| file.drop_cache()).map_err(io_error(path))?;
                }
            }
            self.open = Some(file);
            self.missing -= now.len() as u64;
        }
        self.skip_whole()
    }

    /// Recounts the bytes still to download and checks that they fit on the disk. Call it again
    /// after removing a damaged file, because removing a hard-linked segment frees no space.
    fn look(&mut self) -> Result<(), PullError> {
        self.open = None;
        self.missing = 0;
        for n in 0..self.items.len() {
            let there = self.there(n)?;
            self.missing += self.items[n].size - there;
        }
        self.at = 0;
        self.offset = if self.items.is_empty() { 0 } else { self.there(0)? };
        self.skip_whole()?;
        self.check_room()
    }

    /// Advances to the first incomplete file.
    fn skip_whole(&mut self) -> Result<(), PullError> {
        while self.items.get(self.at).is_some_and(|item| self.offset >= item.size) {
            self.open = None;
            self.at += 1;
            self.offset = if self.at < self.items.len() { self.there(self.at)? } else { 0 };
        }
        Ok(())
    }

    /// Returns the offset up to which item `n` is downloaded.
    fn there(&self, n: usize) -> Result<u64, PullError> {
        let item = &self.items[n];
        Ok(self.len_of(item)?.clamp(item.from, item.size))
    }

    /// Returns the bytes of zeros that the last segment still needs after the end of the log.
    fn missing_zeros(&self) -> Result<u64, PullError> {
        let Some(last) = self.items.iter().rfind(|item| item.crc.is_none()) else { return Ok(0) };
        Ok(self.manifest.format.segment_size.saturating_sub(self.len_of(last)?.max(last.size)))
    }

    fn len_of(&self, item: &Item) -> Result<u64, PullError> {
        match self.fs.open(&item.path, OpenMode::Read) {
            Ok(file) => file.len().map_err(io_error(&item.path)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
            Err(error) => Err(io_error(&item.path)(error)),
        }
    }

    fn finish(&mut self) -> Result<StagedSnapshot, PullError> {
        assert!(self.at == self.items.len(), "finish is called only when nothing is missing");
        let synced = !plant::on(Bug::SnapshotNotSynced);
        for n in 0..self.items.len() {
            let Item { path, from, size, crc, .. } = &self.items[n];
            let file = open_or_create(&self.fs, path)?;
            match crc {
                Some(crc) => {
                    if from == size {
                        // The file has no bytes to download, but must still be set to its full
                        // length.
                        file.set_len(*size).map_err(io_error(path))?;
                    }
                    if synced {
                        file.sync_data().map_err(io_error(path))?;
                    }
                    // Make sure that the checksum is computed from the disk's content. If a sync
                    // failed before a restart, the page cache shows bytes that no later sync
                    // writes.
                    make_provable(&*file, *from..*size).map_err(io_error(path))?;
                    let read = |buf: &mut [u8], at| file.read_uncached_at(buf, at);
                    let right = file.len().map_err(io_error(path))? == *size
                        && crc_of(&read, *from, *size).map_err(io_error(path))? == *crc;
                    if !right {
                        let path = path.clone();
                        return Err(self.damaged(path)?);
                    }
                }
                None => {
                    let segment_size = self.manifest.format.segment_size;
                    if !plant::on(Bug::SnapshotLeavesHole) {
                        fill_with_zeros(&*file, *size..segment_size, |_| with_rest(|| file.sync_data()))
                            .map_err(io_error(path))?;
                    }
                    file.set_len(segment_size).map_err(io_error(path))?;
                    if synced {
                        file.sync_data().map_err(io_error(path))?;
                    }
                }
            }
        }
        // Verify the downloaded segments by running log recovery from their first frame. Recovery
        // also syncs them, because it must read what is on the disk.
        let proven = Meta {
            first: self.manifest.first,
            durable: self.manifest.first.before(),
            stale_until: LogPos(0),
            clean_shutdown: false,
            ..self.meta.clone()
        };
        let recovered = match recover_download(&self.fs, &self.dir, &proven, self.manifest.tail) {
            Ok(found)
                if found.tail != self.manifest.tail
                    || found.tail_state != TailState::Clean
                    || !found.damage.is_empty() =>
            {
                return Err(self.damaged_at(found.tail.end())?);
            }
            Ok(found) => match found.tail_repair.blanks.first() {
                Some((pos, _)) => return Err(self.damaged_at(*pos)?),
                None => found,
            },
            Err(RecoveryError::Damaged { pos, .. }) => {
                return Err(self.damaged_at(pos)?);
            }
            Err(RecoveryError::StaleCache(path)) => return Err(self.damaged(path)?),
            Err(RecoveryError::Io { path, source, .. }) => return Err(PullError::Io { path, source }),
            Err(
                RecoveryError::NotASegment { path, .. }
                | RecoveryError::MissingSegment(path)
                | RecoveryError::Meta { dir: path, .. },
            ) => return Err(PullError::Damaged(path)),
        };
        if synced {
            self.sync_folders()?;
        }
        Ok(StagedSnapshot {
            fs: self.fs.clone(),
            group_dir: self.group_dir.clone(),
            manifest: self.manifest.clone(),
            recovered,
        })
    }

    /// Removes a bad file, so that it is fetched again.
    fn damaged(&mut self, path: PathBuf) -> Result<PullError, PullError> {
        self.fs.remove_file(&path).map_err(io_error(&path))?;
        self.look()?;
        Ok(PullError::Damaged(path))
    }

    /// Removes the segment that holds `pos` and the next one, because the damage after `pos` may be
    /// in either.
    fn damaged_at(&mut self, pos: LogPos) -> Result<PullError, PullError> {
        let layout = self.manifest.format.layout();
        let base = layout.base_of(pos.min(self.manifest.tail.pos));
        for base in [base + layout.segment_size, base] {
            let path = segment_path(&self.dir, base);
            if self.fs.try_exists(&path).map_err(io_error(&path))? {
                self.fs.remove_file(&path).map_err(io_error(&path))?;
            }
        }
        self.look()?;
        Ok(PullError::Damaged(segment_path(&self.dir, base)))
    }

    /// Syncs the folders, from the deepest up to the group's, to make the file names durable.
    fn sync_folders(&self) -> Result<(), PullError> {
        let mut folders: BTreeSet<&Path> = BTreeSet::new();
        for item in &self.items {
            folders.extend(item.path.ancestors().skip(1).take_while(|folder| folder.starts_with(&self.group_dir)));
        }
        let state = self.dir.join(STATE_DIR);
        folders.insert(&state);
        for folder in folders.iter().rev() {
            self.fs.sync_dir(folder).map_err(io_error(folder))?;
        }
        Ok(())
    }
}

/// Removes the downloaded files that the new snapshot lacks or has with different content.
fn keep_useful(fs: &Arc<dyn Fs>, take: &Path, manifest: &Manifest) -> Result<(), PullError> {
    let exists = fs.try_exists(take).map_err(io_error(take))?;
    match read_manifest(fs, take) {
        Some(old) if old == *manifest => return Ok(()),
        Some(old) if old.format.segment_size == manifest.format.segment_size && old.group == manifest.group => {
            let new: BTreeMap<&str, _> = manifest.files.iter().map(|file| (file.name.as_str(), file)).collect();
            for file in old.files.iter().filter(|file| new.get(file.name.as_str()) != Some(file)) {
                let path = take.join(STATE_DIR).join(&file.name);
                if fs.try_exists(&path).map_err(io_error(&path))? {
                    fs.remove_file(&path).map_err(io_error(&path))?;
                }
            }
            let log = take.join(LOG_DIR);
            let wanted: BTreeSet<LogPos> = manifest.segments().collect();
            if fs.try_exists(&log).map_err(io_error(&log))? {
                let last = old.segments().last();
                for name in fs.list(&log).map_err(io_error(&log))? {
                    let base = parse_segment_name(&name);
                    let path = log.join(&name);
                    if !base.is_some_and(|base| wanted.contains(&base)) {
                        fs.remove_file(&path).map_err(io_error(&path))?;
                    } else if base == last {
                        // The old snapshot's last segment may have been padded with zeros, so
                        // truncate it to the downloaded length.
                        cut_to(fs, &path, old.segment_len(base.unwrap_or_default()))?;
                    }
                }
            }
        }
        _ if exists => fs.remove_dir_all(take).map_err(io_error(take))?,
        _ => {}
    }
    Ok(())
}

/// Hard-links the local log's full segments into the download folder if the snapshot contains them
/// too. Downloading copies would not fit on a disk that is over half full.
///
/// The download never changes the local log through such a hard link. It writes only to incomplete
/// files and to the snapshot's last segment, which are not linked.
fn link_own_segments(fs: &Arc<dyn Fs>, dir: &Path, take: &Path, manifest: &Manifest) -> Result<(), PullError> {
    let exists = |path: &Path| fs.try_exists(path).map_err(io_error(path));
    let open = |path: &Path| fs.open(path, OpenMode::Read);
    let segment_size = manifest.format.segment_size;
    let last = manifest.segments().last();
    for base in manifest.segments() {
        let (own, taken) = (segment_path(dir, base), segment_path(take, base));
        if Some(base) == last {
            // This segment is about to be written. An earlier download of a longer snapshot may
            // have hard-linked it to the local log, so remove any such link first.
            if let Ok(file) = open(&taken) {
                remove_if_linked(fs, &taken, &*file)?;
            }
        } else if !exists(&taken)?
            && exists(&segment_path(dir, base + segment_size))?
            && open(&own).and_then(|file| file.len()).is_ok_and(|len| len == segment_size)
        {
            fs.hard_link(&own, &taken).map_err(io_error(&own))?;
        }
    }
    Ok(())
}

fn cut_to(fs: &Arc<dyn Fs>, path: &Path, len: u64) -> Result<(), PullError> {
    let file = fs.open(path, OpenMode::ReadWrite).map_err(io_error(path))?;
    // Never truncate a segment that is hard-linked to the local log. After a crash, such a link can
    // exist next to the manifest of a shorter snapshot.
    if remove_if_linked(fs, path, &*file)? {
        return Ok(());
    }
    if file.len().map_err(io_error(path))? > len { file.set_len(len).map_err(io_error(path)) } else { Ok(()) }
}

/// Removes a segment that is a link to this replica's own log, and returns whether it did. Writing
/// to such a segment, or cutting it, would damage that log.
fn remove_if_linked(fs: &Arc<dyn Fs>, path: &Path, file: &dyn File) -> Result<bool, PullError> {
    let is_linked = file.links().map_err(io_error(path))? > 1;
    if is_linked {
        fs.remove_file(path).map_err(io_error(path))?;
    }
    Ok(is_linked)
}

fn store_manifest(fs: &Arc<dyn Fs>, take: &Path, manifest: &Manifest) -> Result<(), PullError> {
    if read_manifest(fs, take).as_ref() == Some(manifest) {
        return Ok(());
    }
    let path = take.join(MANIFEST_NAME);
    if fs.try_exists(&path).map_err(io_error(&path))? {
        fs.remove_file(&path).map_err(io_error(&path))?;
    }
    let file = fs.open(&path, OpenMode::CreateNew).map_err(io_error(&path))?;
    file.write_at(&[&manifest.encode()], 0).map_err(io_error(&path))
}

fn open_or_create(fs: &Arc<dyn Fs>, path: &Path) -> Result<Arc<dyn File>, PullError> {
    match fs.open(path, OpenMode::ReadWrite) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            fs.open(path, OpenMode::CreateNew).map_err(io_error(path))
        }
        opened => opened.map_err(io_error(path)),
    }
}

fn io_error(path: &Path) -> impl Fn(io::Error) -> PullError {
    let path = path.to_owned();
    move |source| PullError::Io { path: path.clone(), source }
}
