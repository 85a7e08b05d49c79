//! Builds a replica's folder from a backup: an exported state, and excerpts of the log.
//!
//! The meta file comes last, so an unfinished folder is no replica. The finished replica is no
//! member of its group until [`ledgermq_dledger::salvage::refound`] has run. Before that, the
//! application brings the state to the log's end with [`crate::ImportedLog`].

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ledgermq_dledger::FramePos;
use ledgermq_dledger::fs::{File, Fs, OpenMode};
use ledgermq_dledger::log::frame::{HEADER_LEN, Header};
use ledgermq_dledger::log::intact_prefix;
use ledgermq_dledger::log::manifest::Manifest;
use ledgermq_dledger::log::meta::{BIRTH_MEMBERS_MAX, IMPORTED_ID, Identity, Member, Meta, MetaFile};
use ledgermq_dledger::log::segment::LOG_DIR;
use ledgermq_dledger::log::staged::generation_name;
use uuid::Uuid;

use crate::appender::Appender;
use crate::fillers::Fillers;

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
    log: Appender,
    /// The chain value that the last frame has in the backup. Fillers change all later ones.
    backup_chain: u32,
    allows_gaps: bool,
}

impl Import {
    /// Empties the folder `dir`. `manifest` comes from a [`ledgermq_dledger::Export`].
    ///
    /// # Errors
    /// The folder cannot be written.
    pub fn begin(fs: &Arc<dyn Fs>, dir: &Path, manifest: Manifest) -> Result<Import, ImportError> {
        if fs.try_exists(dir)? {
            fs.remove_dir_all(dir)?;
        }
        fs.create_dir_all(&dir.join(LOG_DIR))?;
        let tail = manifest.first.before();
        Ok(Import {
            fs: Arc::clone(fs),
            dir: dir.to_owned(),
            log: Appender::begin(fs, dir, manifest.format.layout(), tail),
            manifest,
            files_done: 0,
            file: None,
            backup_chain: tail.chain,
            allows_gaps: false,
        })
    }

    /// Lets [`Self::add_frames`] take an excerpt that begins after the log's end, and
    /// [`Self::finish`] a log that ends before the state. Fillers stand for the missing entries.
    pub fn allow_gaps(&mut self) {
        self.allows_gaps = true;
    }

    /// Returns the index of the entry after the log's end.
    pub fn next_index(&self) -> u64 {
        self.log.tail().index + 1
    }

    /// Writes the next bytes of the state, as [`ledgermq_dledger::Export::read`] has returned them.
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
    /// [`ImportError`] unless the log then reaches `to`. After [`ImportError::Frame`], the import
    /// is unchanged.
    pub fn add_frames(&mut self, mut bytes: &[u8], to: u64) -> Result<(), ImportError> {
        while let Some(known) = Header::decode(bytes).ok().filter(|header| header.index <= self.log.tail().index) {
            bytes = bytes.get(known.frame_len as usize..).unwrap_or_default();
        }
        match Header::decode(bytes) {
            Ok(first) if self.allows_gaps && first.index > self.next_index() => self.add_after_gap(&first, bytes, to),
            _ => {
                let (len, last) = self.verify(FramePos { chain: self.backup_chain, ..self.log.tail() }, bytes, to)?;
                self.append(&bytes[..len], last)
            }
        }
    }

    /// Fills the gap before the frame `first`, with which `bytes` begin, and appends the frames.
    /// The gap hides the seed of that frame's checksum, so only the later frames prove its header.
    fn add_after_gap(&mut self, first: &Header, bytes: &[u8], to: u64) -> Result<(), ImportError> {
        let (layout, at) = (self.manifest.format.layout(), first.at());
        let fits = at.index <= to && at.len <= layout.max_frame_len() && u64::from(at.len) <= layout.room(at.pos);
        let payload = bytes.get(HEADER_LEN..at.len as usize).filter(|_| fits);
        if payload.is_none_or(|payload| first.check_payload(payload).is_err()) {
            return Err(ImportError::Frame(at.index));
        }
        let fillers = Fillers::between(layout, &self.log.tail(), &at).ok_or(ImportError::Frame(at.index))?;
        self.check_state(&at)?;
        let (rest_len, last) = if at.index == to { (0, at) } else { self.verify(at, &bytes[at.len as usize..], to)? };
        if layout.base_of(last.pos) != layout.base_of(at.pos) {
            return Err(ImportError::Frame(at.index + 1));
        }
        self.add_fillers(fillers)?;
        self.append_rechained(&bytes[..at.len as usize + rest_len], last)
    }

    /// Verifies that `bytes` continue the backup's log from the frame `prev` up to the index `to`.
    /// Returns the length of those frames, and the last of them.
    fn verify(&self, prev: FramePos, bytes: &[u8], to: u64) -> Result<(usize, FramePos), ImportError> {
        let (len, last) = intact_prefix(&self.manifest.format.layout(), prev, bytes, to);
        if len == 0 || last.index < to {
            return Err(ImportError::Frame(last.index + 1));
        }
        let mut rest = &bytes[..len];
        while let Ok(header) = Header::decode(rest) {
            self.check_state(&header.at())?;
            rest = &rest[header.frame_len as usize..];
        }
        Ok((len, last))
    }

    /// Fails if the state ends with another frame at this frame's index.
    fn check_state(&self, at: &FramePos) -> Result<(), ImportError> {
        let of_state = &self.manifest.tail;
        if at.index == of_state.index && at != of_state { Err(ImportError::State) } else { Ok(()) }
    }

    /// Appends verified frames that follow the log's end. `last` is the backup's last one.
    fn append(&mut self, frames: &[u8], last: FramePos) -> Result<(), ImportError> {
        if self.backup_chain != self.log.tail().chain {
            return self.append_rechained(frames, last);
        }
        self.backup_chain = last.chain;
        Ok(self.log.write(frames, last)?)
    }

    /// Like [`Self::append`], but chains the headers to the log's end anew.
    fn append_rechained(&mut self, frames: &[u8], last: FramePos) -> Result<(), ImportError> {
        let (mut frames, mut start, mut chain) = (frames.to_vec(), 0, self.log.tail().chain);
        while let Ok(header) = Header::decode(&frames[start..]) {
            let encoded = header.encode(chain);
            chain = u32::from_le_bytes(*encoded.last_chunk().expect("a header ends with its checksum"));
            frames[start..start + HEADER_LEN].copy_from_slice(&encoded);
            start += header.frame_len as usize;
        }
        self.backup_chain = last.chain;
        Ok(self.log.write(&frames, FramePos { chain, ..last })?)
    }

    fn add_fillers(&mut self, fillers: Fillers) -> io::Result<()> {
        let term = self.log.tail().term.max(1);
        fillers.into_iter().try_for_each(|len| self.log.add_filler(len, term))
    }

    /// Fills the log up to and including the state's last frame.
    fn fill_up_to_state(&mut self) -> Result<(), ImportError> {
        let (layout, of_state) = (self.manifest.format.layout(), self.manifest.tail);
        let is_frame = (HEADER_LEN as u32..=layout.max_frame_len()).contains(&of_state.len);
        let fillers = Fillers::between(layout, &self.log.tail(), &of_state).filter(|_| is_frame);
        self.add_fillers(fillers.ok_or(ImportError::State)?)?;
        Ok(self.log.add_filler(of_state.len, of_state.term)?)
    }

    /// Makes the folder a durable replica of the exported group, whose whole log is committed.
    ///
    /// # Errors
    /// [`ImportError`] if the state or its log is incomplete, or the disk fails.
    pub fn finish(mut self, cluster_id: Uuid) -> Result<(), ImportError> {
        self.add_state(&[])?;
        if self.allows_gaps && self.log.tail().index < self.manifest.tail.index {
            self.fill_up_to_state()?;
        }
        if self.files_done < self.manifest.files.len() || self.log.tail().index < self.manifest.tail.index {
            return Err(ImportError::State);
        }
        let tail = self.log.close()?;
        self.fs.sync_fs(&self.dir)?;
        let Manifest { group, format, first, membership, .. } = self.manifest;
        let founders = membership.members.into_iter().map(|(raft_id, info)| Member { raft_id, replica: info.replica });
        let identity = Identity { cluster_id, group, replica: Uuid::nil(), raft_id: IMPORTED_ID };
        let meta = Meta {
            first,
            durable: tail,
            term: tail.term,
            commit_hint: tail.index,
            clean_shutdown: true,
            ..Meta::new(identity, format, founders.collect())
        };
        if meta.birth_members.len() > BIRTH_MEMBERS_MAX {
            return Err(ImportError::State);
        }
        MetaFile::create(&self.fs, &self.dir, &meta).map_err(io::Error::other)?;
        Ok(())
    }
}
