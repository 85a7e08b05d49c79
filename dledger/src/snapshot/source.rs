//! The sender side of snapshots: one checkpoint at a time, read by any number of receivers.
//!
//! The state machine makes the copy on the apply thread ([`crate::StateMachine::checkpoint`]). This
//! module computes the checksums on another thread, and serves the receivers' reads on their
//! connection threads. Segments are read from the log itself.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::RwLock;

use super::{FileRange, MANIFEST_FILE, REQUEST_BYTES_MAX, REQUEST_RANGES_MAX};
use crate::fs::pace::{PIECE_BYTES, with_rest};
use crate::fs::{File, Fs, OpenMode};
use crate::log::manifest::{MANIFEST_LEN_MAX, Manifest, ManifestFile, SnapshotId};
use crate::log::meta::{FirstFrame, GroupFormat};
use crate::log::staged::{EXPORT_DIR, GIVE_DIR, SNAP_DIR};
use crate::log::view::{LogView, ViewError};
use crate::plant::{self, Bug};
use crate::seam::{CheckpointFile, Membership};
use crate::types::{FramePos, GroupId, LogPos};

/// Why a snapshot cannot be offered or read.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    /// The requested snapshot is no longer offered.
    #[error("snapshot {0:?} is no longer available on this node")]
    Gone(SnapshotId),
    /// The requested ranges are outside the snapshot, too many or too large.
    #[error("the requested byte ranges are outside the snapshot or exceed the limits of a request")]
    Range,
    /// The state has too many files for a receiver to accept their list.
    #[error(
        "the snapshot's list of {files} files has {len} bytes, more than a receiving member accepts: delete \
        unused queues to shorten the list"
    )]
    TooLong {
        /// Number of files in the state.
        files: usize,
        /// Size of the snapshot's encoded list of files, in bytes.
        len: usize,
    },
    /// The log cannot be read.
    #[error(transparent)]
    Log(#[from] ViewError),
    /// A file of the checkpoint cannot be read.
    #[error("cannot read {path}: {source}", path = .path.display())]
    Io {
        /// The checkpoint file that cannot be read.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
}

/// The description of a checkpoint before its checksums are computed.
#[derive(Debug)]
pub struct Checkpoint {
    /// First frame of the log that belongs to the snapshot.
    pub first: FirstFrame,
    /// The last frame that was applied to the checkpoint's state.
    pub at: FramePos,
    /// Membership as of the last applied frame, or `None` if it has not changed since the group was
    /// created.
    pub membership: Option<Membership>,
    /// The checkpoint's files, which are in [`SnapshotSource::folder`].
    pub files: Vec<CheckpointFile>,
}

struct Offer {
    id: SnapshotId,
    manifest: Manifest,
    /// The encoded manifest, as receivers download it.
    encoded: Bytes,
}

/// The snapshot sender of a replica, which holds its current checkpoint.
pub struct SnapshotSource {
    fs: Arc<dyn Fs>,
    dir: PathBuf,
    group: GroupId,
    birth: Membership,
    view: LogView,
    given: RwLock<Option<Offer>>,
}

impl SnapshotSource {
    /// Creates a sender without a checkpoint. `dir` is the group's folder.
    pub(crate) fn new(
        fs: &Arc<dyn Fs>,
        dir: &Path,
        group: GroupId,
        birth: Membership,
        view: LogView,
    ) -> SnapshotSource {
        let given = RwLock::new(None);
        SnapshotSource { fs: fs.clone(), dir: dir.join(SNAP_DIR).join(GIVE_DIR), group, birth, view, given }
    }

    /// Returns a sender with a folder of its own, so that backups and snapshots never wait for each
    /// other.
    pub(crate) fn for_exports(&self) -> SnapshotSource {
        let (fs, dir, given) = (self.fs.clone(), self.dir.with_file_name(EXPORT_DIR), RwLock::new(None));
        SnapshotSource { fs, dir, group: self.group, birth: self.birth.clone(), view: self.view.clone(), given }
    }

    /// Returns the manifest of an exported checkpoint: see [`crate::Export::manifest`].
    pub(crate) fn describe_export(&self, Checkpoint { first, at, files, .. }: Checkpoint) -> Manifest {
        let listed = |CheckpointFile { name, from, size }| ManifestFile { name, from, size, crc: 0 };
        let format = GroupFormat { segment_size: self.view.layout().segment_size, level: self.view.level() };
        let files = files.into_iter().map(listed).collect();
        Manifest { group: self.group, format, first, tail: at, membership: self.birth.clone(), files }
    }

    /// Appends `len` bytes of one of the checkpoint's files to `out`.
    pub(crate) fn read_file(&self, name: &str, offset: u64, len: usize, out: &mut Vec<u8>) -> Result<(), SourceError> {
        let (path, start) = (self.dir.join(name), out.len());
        out.resize(start + len, 0);
        let read = self.open(&path).and_then(|open| read_exact(&*open, &mut out[start..], offset));
        read.map_err(|source| SourceError::Io { path, source })
    }

    /// Returns the folder of the checkpoint.
    pub fn folder(&self) -> &Path {
        &self.dir
    }

    /// Returns the present end of the log, which may lie far beyond the checkpoint.
    pub(super) fn log_end(&self) -> LogPos {
        self.view.published()
    }

    /// Withdraws the old checkpoint and creates an empty folder for the next one.
    pub fn prepare(&self) -> io::Result<()> {
        self.take_back()?;
        self.fs.create_dir_all(&self.dir)
    }

    /// Withdraws and deletes the checkpoint. Receivers are then told that it is gone.
    pub fn take_back(&self) -> io::Result<()> {
        *self.given.write() = None;
        if self.fs.try_exists(&self.dir)? { self.fs.remove_dir_all(&self.dir) } else { Ok(()) }
    }

    /// Computes the checksums of all files and offers the checkpoint from now on. Returns the
    /// manifest to announce to members.
    ///
    /// # Errors
    /// Fails if a file of the checkpoint cannot be read, or there are too many files. The
    /// checkpoint is then not offered.
    pub fn publish(&self, checkpoint: Checkpoint) -> Result<Manifest, SourceError> {
        let Checkpoint { first, at, membership, files } = checkpoint;
        let checked = files.into_iter().map(|file| {
            let path = self.dir.join(&file.name);
            let crc = self.open(&path).and_then(|open| crc_of(&|buf, at| open.read_at(buf, at), file.from, file.size));
            let crc = crc.map_err(|source| SourceError::Io { path, source })?;
            Ok(ManifestFile { name: file.name, from: file.from, size: file.size, crc })
        });
        let files = checked.collect::<Result<_, SourceError>>()?;
        let membership = match membership {
            Some(membership) if !plant::on(Bug::SnapshotForgetsMembers) => membership,
            _ => self.birth.clone(),
        };
        if at.index < first.index {
            return Err(SourceError::Range);
        }
        let format = GroupFormat { segment_size: self.view.layout().segment_size, level: self.view.level() };
        let manifest = Manifest { group: self.group, format, first, tail: at, membership, files };
        let encoded = manifest.encode();
        if encoded.len() > MANIFEST_LEN_MAX {
            return Err(SourceError::TooLong { files: manifest.files.len(), len: encoded.len() });
        }
        let announced = manifest.announced();
        let id = announced.id();
        let (files, bytes) = (manifest.files.len(), manifest.bytes());
        tracing::info!(group = %self.group, snapshot = ?id, files, bytes, "made a checkpoint");
        *self.given.write() = Some(Offer { id, manifest, encoded });
        Ok(announced)
    }

    /// Reads these ranges of the snapshot and returns their bytes concatenated.
    ///
    /// # Errors
    /// [`SourceError`] if the snapshot is gone, the ranges are invalid, or a read fails.
    pub fn read(&self, id: SnapshotId, ranges: &[FileRange]) -> Result<Vec<u8>, SourceError> {
        let given = self.given.read();
        let (manifest, encoded) = match &*given {
            Some(given) if given.id == id => (&given.manifest, &given.encoded),
            _ => return Err(SourceError::Gone(id)),
        };
        let total: u64 = ranges.iter().map(|range| u64::from(range.len)).sum();
        if total > REQUEST_BYTES_MAX || ranges.len() > REQUEST_RANGES_MAX {
            return Err(SourceError::Range);
        }
        let mut out = Vec::with_capacity(total as usize);
        for range in ranges {
            let end = range.offset.checked_add(u64::from(range.len)).ok_or(SourceError::Range)?;
            if range.file == MANIFEST_FILE {
                let bytes = encoded.get(range.offset as usize..end as usize).ok_or(SourceError::Range)?;
                out.extend_from_slice(bytes);
            } else if let Some(file) = manifest.files.get(range.file as usize) {
                if range.offset < file.from || end > file.size {
                    return Err(SourceError::Range);
                }
                self.read_file(&file.name, range.offset, range.len as usize, &mut out)?;
            } else {
                let base = manifest.segments().nth(range.file as usize - manifest.files.len());
                let base = base.filter(|base| end <= manifest.segment_len(*base)).ok_or(SourceError::Range)?;
                out.extend_from_slice(&self.view.read_copied(base + range.offset, range.len as usize)?);
            }
        }
        Ok(out)
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        self.fs.open(path, OpenMode::Read)
    }
}

fn read_exact(file: &dyn File, buf: &mut [u8], offset: u64) -> io::Result<()> {
    if file.read_at(buf, offset)? == buf.len() { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
}

/// Returns the CRC-32C of a file's bytes `from..size`. `read` fills a buffer from an offset of the
/// file.
pub(super) fn crc_of(read: &dyn Fn(&mut [u8], u64) -> io::Result<usize>, from: u64, size: u64) -> io::Result<u32> {
    let mut digest = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc32Iscsi);
    let mut buf = vec![0; PIECE_BYTES.min((size - from) as usize)];
    let mut at = from;
    while at < size {
        let len = (size - at).min(PIECE_BYTES as u64) as usize;
        if with_rest(|| read(&mut buf[..len], at))? != len {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        digest.update(&buf[..len]);
        at += len as u64;
    }
    Ok(digest.finalize() as u32)
}
