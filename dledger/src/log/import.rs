//! Builds a replica's folder from a backup: an exported state, and excerpts of the log.
//!
//! The meta file comes last, so an unfinished folder is no replica. The finished replica is no
//! member of its group until [`crate::salvage::refound`] has run.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use uuid::Uuid;

use super::frame::{Header, blank_header};
use super::manifest::Manifest;
use super::meta::{Identity, Member, Meta, MetaFile};
use super::scan::intact_prefix;
use super::segment::{LOG_DIR, segment_path};
use super::staged::generation_name;
use crate::fs::{File, Fs, OpenMode};
use crate::types::{FramePos, LogPos, RaftId};

/// The Raft id of an imported replica. No member has an id this high.
pub const IMPORTED_ID: RaftId = 1 << 48;

/// Size of one write of zeros.
const ZEROS_BYTES: u64 = 1 << 20;

/// Why an import cannot go on.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// The frame with this index is damaged, or belongs to another log.
    #[error("entry {0} is damaged, or does not continue the log")]
    Frame(u64),
    /// The state's bytes or its last frame differ from what the manifest says.
    #[error("the state does not match its manifest")]
    State,
    /// The disk has failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// A replica's folder while it is being filled.
pub struct Import {
    fs: Arc<dyn Fs>,
    dir: PathBuf,
    manifest: Manifest,
    /// Number of the state's files that are complete.
    files_done: usize,
    /// The state's next file, and the offset of its next byte.
    file: Option<(Arc<dyn File>, u64)>,
    /// The segment that holds `tail`.
    segment: Option<Arc<dyn File>>,
    tail: FramePos,
}

impl Import {
    /// Empties the folder `dir`. `manifest` comes from a [`crate::Export`].
    ///
    /// # Errors
    /// The folder cannot be written.
    pub fn begin(fs: &Arc<dyn Fs>, dir: &Path, manifest: Manifest) -> Result<Import, ImportError> {
        if fs.try_exists(dir)? {
            fs.remove_dir_all(dir)?;
        }
        fs.create_dir_all(&dir.join(LOG_DIR))?;
        let tail = manifest.first.before();
        Ok(Import { fs: Arc::clone(fs), dir: dir.to_owned(), manifest, files_done: 0, file: None, segment: None, tail })
    }

    /// Writes the next bytes of the state, as [`crate::Export::read`] has returned them.
    ///
    /// # Errors
    /// [`ImportError`] if the state is complete already, or the disk fails.
    pub fn add_state(&mut self, mut bytes: &[u8]) -> Result<(), ImportError> {
        while let Some(listed) = self.manifest.files.get(self.files_done) {
            let (file, offset) = match self.file.take() {
                Some(begun) => begun,
                None => {
                    let path = self.dir.join(generation_name(0)).join(&listed.name);
                    self.fs.create_dir_all(path.parent().unwrap_or(&self.dir))?;
                    let file = self.fs.open(&path, OpenMode::CreateNew)?;
                    file.set_len(listed.size)?;
                    (file, listed.from)
                }
            };
            let own;
            (own, bytes) = bytes.split_at((listed.size - offset).min(bytes.len() as u64) as usize);
            if !own.is_empty() {
                file.write_at(&[own], offset)?;
            }
            if offset + (own.len() as u64) < listed.size {
                self.file = Some((file, offset + own.len() as u64));
                break;
            }
            self.files_done += 1;
        }
        if bytes.is_empty() { Ok(()) } else { Err(ImportError::State) }
    }

    /// Appends the frames of an excerpt up to the index `to`. Skips those that the log has.
    ///
    /// # Errors
    /// [`ImportError`] unless the log then reaches `to`.
    pub fn add_frames(&mut self, mut bytes: &[u8], to: u64) -> Result<(), ImportError> {
        let (layout, of_state) = (self.manifest.format.layout(), self.manifest.tail);
        if self.tail.index < of_state.index && of_state.index < to {
            self.add_frames(bytes, of_state.index)?;
        }
        while let Some(known) = Header::decode(bytes).ok().filter(|header| header.index <= self.tail.index) {
            bytes = bytes.get(known.frame_len as usize..).unwrap_or_default();
        }
        let (len, last) = intact_prefix(&layout, self.tail, bytes, to);
        if len == 0 || last.index < to {
            return Err(ImportError::Frame(last.index + 1));
        }
        if last.index == of_state.index && last != of_state {
            return Err(ImportError::State);
        }
        let base = layout.base_of(last.pos);
        if base != layout.base_of(self.tail.pos) {
            self.fill_segment(true)?;
        }
        let segment = match &self.segment {
            Some(segment) => segment,
            None => self.segment.insert(self.fs.open(&segment_path(&self.dir, base), OpenMode::CreateNew)?),
        };
        segment.write_at(&[&bytes[..len]], last.end().0 - len as u64 - base.0)?;
        self.tail = last;
        Ok(())
    }

    /// Writes zeros up to the end of the open segment, and closes it. A full segment gets a blank.
    fn fill_segment(&mut self, is_full: bool) -> io::Result<()> {
        let Some(segment) = self.segment.take() else { return Ok(()) };
        let layout = self.manifest.format.layout();
        let LogPos(base) = layout.base_of(self.tail.pos);
        let (used, zeros) = (self.tail.end().0 - base, vec![0; ZEROS_BYTES as usize]);
        for offset in (used..layout.segment_size).step_by(zeros.len()) {
            segment.write_at(&[&zeros[..(layout.segment_size - offset).min(ZEROS_BYTES) as usize]], offset)?;
        }
        if is_full && let Some(header) = blank_header((self.tail.end(), layout.segment_size - used)) {
            segment.write_at(&[&header], used)?;
        }
        segment.sync_data()
    }

    /// Makes the folder a durable replica of the exported group, whose whole log is committed.
    ///
    /// # Errors
    /// [`ImportError`] if the state or its log is incomplete, or the disk fails.
    pub fn finish(mut self, cluster_id: Uuid) -> Result<(), ImportError> {
        self.add_state(&[])?;
        if self.files_done < self.manifest.files.len() || self.tail.index < self.manifest.tail.index {
            return Err(ImportError::State);
        }
        self.fill_segment(false)?;
        self.fs.sync_fs(&self.dir)?;
        let Manifest { group, format, first, membership, .. } = self.manifest;
        let founders = membership.members.into_iter().map(|(raft_id, info)| Member { raft_id, replica: info.replica });
        let identity = Identity { cluster_id, group, replica: Uuid::nil(), raft_id: IMPORTED_ID };
        let meta = Meta {
            first,
            durable: self.tail,
            term: self.tail.term,
            commit_hint: self.tail.index,
            clean_shutdown: true,
            ..Meta::new(identity, format, founders.collect())
        };
        if meta.birth_members.len() > super::meta::BIRTH_MEMBERS_MAX {
            return Err(ImportError::State);
        }
        MetaFile::create(&self.fs, &self.dir, &meta).map_err(io::Error::other)?;
        Ok(())
    }
}
