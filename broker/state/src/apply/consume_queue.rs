//! ConsumeQueues: one file per queue, made of fixed-size units that point to the queue's messages
//! in the CommitLog.
//!
//! ```text
//! cq/<topic>@<incarnation>/<queue>      unit n at byte n * 20, big-endian:
//!   u64 physical offset | u32 record size | u32 record checksum | i32 tag hash
//! ```
//! The apply thread appends, and pulls read. The newest units wait in memory
//! ([`super::queue_tails`]). The files can be rebuilt from the log, so only
//! [`ConsumeQueues::sync`] syncs them. The in-memory tables define where a queue ends, not the file
//! length: a crash may leave stale bytes after the end.
//!
//! A file is created with its queue's first write and grows by appending. When retention deletes
//! messages, a hole is punched into the front of the file, so unit n stays at byte n * 20.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ledgermq_dledger::fs::{File, Fs, OpenMode};
use ledgermq_dledger::log::payload_crc;
use ledgermq_protocol::message::record::{PHYSICAL_OFFSET_AT, QUEUE_ID_AT, QUEUE_OFFSET_AT, RecordRef, TOTAL_SIZE_AT};
use ledgermq_protocol::message::tags::tags_code;
use parking_lot::{Mutex, RwLock};
use rustix::io::Errno;
use thiserror::Error;

use super::open_files::OpenFiles;
use super::queue_tails::Tails;
use crate::stamp::{Refusal, unreadable};
use crate::tables::{LostRange, Topic, TopicKey};

/// Size of an encoded ConsumeQueue entry in bytes.
pub const UNIT_LEN: usize = 20;
/// Maximum number of ConsumeQueue entries that one read returns.
pub const UNITS_PER_READ_MAX: usize = 4096;
/// Maximum length in bytes of the topic name within the name of the topic's folder. File systems
/// allow 255 bytes, and the folder name needs 21 of them for a suffix: the Raft index that created
/// the topic.
///
/// The suffix keeps a truncated name unique, because a log entry creates only one topic. The
/// exception, a Raft group's first entry, creates only topics with short names.
const FOLDER_NAME_LEN_MAX: usize = 200;

/// The level from which units have checksums. Earlier releases read those bytes as part of the tag
/// hash.
const CHECKSUM_LEVEL: u32 = 4;

/// A ConsumeQueue entry: the location, checksum and tag hash of one message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Unit {
    /// Position of the message's record in the CommitLog.
    pub physical_offset: u64,
    /// Size of the record in bytes.
    pub size: u32,
    /// The record's CRC-32C, which lets a reader verify it without its frame. Older units have
    /// none.
    pub checksum: Option<u32>,
    /// Hash of the message's tag; 0 if it has no tag. It fits into 32 bits.
    pub tags_code: i64,
}

impl Unit {
    /// Returns the unit of a record with this `TAGS` property, in a Raft group at `level`.
    pub(super) fn of(record: &RecordRef<'_>, tags: Option<&str>, level: u32) -> Unit {
        Unit {
            physical_offset: record.physical_offset() as u64,
            size: record.len() as u32,
            checksum: (level >= CHECKSUM_LEVEL).then(|| payload_crc(record.bytes())),
            tags_code: tags_code(tags),
        }
    }

    /// Returns the unit that each offset of a lost range has. It keeps the positions in order.
    pub(super) fn placeholder(lost: &LostRange) -> Unit {
        Unit { physical_offset: lost.pos, size: 0, checksum: None, tags_code: 0 }
    }

    /// Encodes the ConsumeQueue entry as it is stored in the file.
    pub fn encode(&self) -> [u8; UNIT_LEN] {
        let mut bytes = [0; UNIT_LEN];
        bytes[..8].copy_from_slice(&self.physical_offset.to_be_bytes());
        bytes[8..12].copy_from_slice(&self.size.to_be_bytes());
        bytes[12..].copy_from_slice(&self.tags_code.to_be_bytes());
        if let Some(checksum) = self.checksum {
            bytes[12..16].copy_from_slice(&checksum.to_be_bytes());
        }
        bytes
    }

    /// Decodes the output of [`Unit::encode`].
    pub fn decode(bytes: &[u8; UNIT_LEN]) -> Self {
        let word = |at: usize| u32::from_be_bytes(*bytes[at..].first_chunk().expect("a unit has 20 bytes"));
        let tags_code = i64::from(word(16) as i32);
        // An older unit has the tag hash in 64 bits. A checksum that looks like its upper half is
        // only left unused.
        let has_checksum = word(12) != (tags_code >> 32) as u32;
        Unit {
            physical_offset: u64::from(word(0)) << 32 | u64::from(word(4)),
            size: word(8),
            checksum: has_checksum.then(|| word(12)),
            tags_code,
        }
    }

    /// Whether `record`, read from where this ConsumeQueue entry points, is the message at `offset`
    /// of `queue`. Only the record's fixed fields up to the physical offset are needed.
    pub fn leads_to(&self, record: &[u8], queue: u32, offset: u64) -> bool {
        let number = |at: usize| record.get(at..).and_then(|rest| rest.first_chunk()).copied().map(u32::from_be_bytes);
        let long = |at: usize| record.get(at..).and_then(|rest| rest.first_chunk()).copied().map(u64::from_be_bytes);
        number(TOTAL_SIZE_AT) == Some(self.size)
            && number(QUEUE_ID_AT) == Some(queue)
            && long(QUEUE_OFFSET_AT) == Some(offset)
            && long(PHYSICAL_OFFSET_AT) == Some(self.physical_offset)
    }
}

/// An I/O error on a ConsumeQueue file.
#[derive(Debug, Error)]
#[error("cannot {action} ConsumeQueue file {path}: {source}", path = .path.display())]
pub struct QueueError {
    action: &'static str,
    path: PathBuf,
    source: io::Error,
}

impl From<QueueError> for Refusal {
    fn from(error: QueueError) -> Self {
        unreadable(&error)
    }
}

impl QueueError {
    /// Whether this process, or the system, has too many files open.
    fn is_out_of_descriptors(&self) -> bool {
        matches!(Errno::from_io_error(&self.source), Some(Errno::MFILE | Errno::NFILE))
    }
}

/// All ConsumeQueues of a Raft group. Clones share the open files.
#[derive(Clone)]
pub struct ConsumeQueues {
    shared: Arc<Shared>,
}

struct Shared {
    fs: Arc<dyn Fs>,
    /// Folder of the queue files. Replaced when a snapshot is installed.
    dir: RwLock<PathBuf>,
    /// Cache of open files. The lock is held while a file is opened, never during a read or write.
    open: Mutex<OpenFiles>,
    /// Only the apply thread changes the tails, so its writes to the files block no reader. A tail
    /// is removed only after its file has the entries.
    tails: RwLock<Tails>,
}

impl ConsumeQueues {
    /// Opens the ConsumeQueues in `dir`, creating the folder if needed. At most `open_files_max`
    /// files stay open.
    pub(super) fn open(fs: Arc<dyn Fs>, dir: PathBuf, open_files_max: usize, tails: Tails) -> Result<Self, QueueError> {
        fs.create_dir_all(&dir).map_err(|error| failed("create the folder of", &dir, error))?;
        let open = Mutex::new(OpenFiles::new(open_files_max));
        Ok(ConsumeQueues { shared: Arc::new(Shared { fs, dir: RwLock::new(dir), open, tails: RwLock::new(tails) }) })
    }

    /// Returns the file system that holds the queue files.
    pub(super) fn fs(&self) -> Arc<dyn Fs> {
        Arc::clone(&self.shared.fs)
    }

    /// Switches to the queue files in another folder.
    pub(super) fn move_to(&self, dir: PathBuf) {
        // Holding the lock of the file cache keeps other threads from opening a queue file in the
        // old folder.
        let mut open = self.shared.open.lock();
        *self.shared.dir.write() = dir;
        open.close_all();
        self.shared.tails.write().clear();
    }

    /// Hard-links a queue's file under `to` and returns the link's relative name. The link keeps
    /// the data if the original is removed.
    pub(super) fn link(&self, topic: &TopicKey, queue: u32, to: &Path) -> Result<String, QueueError> {
        let name = format!("{}/{queue}", folder_name(topic));
        let (from, to) = (self.shared.path(topic, queue), to.join(&name));
        let folder = to.parent().expect("a queue's file lies in its topic's folder");
        let fs = &self.shared.fs;
        fs.create_dir_all(folder).map_err(|error| failed("create the folder of", &to, error))?;
        fs.hard_link(&from, &to).map_err(|error| failed("link", &from, error))?;
        Ok(name)
    }

    /// Reads a queue's entries from offset `from` up to the last applied message, at most `max` and
    /// at most [`UNITS_PER_READ_MAX`]. Returns none if `from` is below the first local offset,
    /// even if retention raised that during the read.
    ///
    /// # Errors
    /// [`QueueError`] when the disk fails, or the file is missing or shorter than the applied state
    /// says.
    pub fn read(&self, topic: &Topic, queue: u32, from: u64, max: usize) -> Result<Vec<Unit>, QueueError> {
        if from < topic.local_offsets(queue).start {
            return Ok(Vec::new());
        }
        let count = topic.next_offset(queue).saturating_sub(from).min(max.min(UNITS_PER_READ_MAX) as u64) as usize;
        let mut bytes = vec![0; count * UNIT_LEN];
        self.read_bytes(topic.key(), queue, from, &mut bytes)?;
        if from < topic.local_offsets(queue).start {
            // Retention raised the queue's minimum offset during the read and may have freed this
            // part of the file, so the bytes read cannot be trusted.
            return Ok(Vec::new());
        }
        Ok(bytes.as_chunks::<UNIT_LEN>().0.iter().map(Unit::decode).collect())
    }

    /// Adds encoded ConsumeQueue entries to the end of a queue, which is the offset `first`.
    pub(super) fn append(&self, topic: &TopicKey, queue: u32, first: u64, units: &[u8]) -> Result<(), QueueError> {
        if self.shared.tails.write().append(topic, queue, first, units) {
            return Ok(());
        }
        match self.shared.tails.read().get(topic, queue) {
            Some(tail) => self.write(topic, queue, tail.first, &[&tail.units, units])?,
            None => return self.write(topic, queue, first, &[units]),
        }
        self.shared.tails.write().remove(topic, queue);
        Ok(())
    }

    /// Writes all appended entries to the files.
    pub(super) fn write_tails(&self) -> Result<(), QueueError> {
        for (topic, queue, tail) in self.shared.tails.read().iter() {
            self.write(topic, queue, tail.first, &[&tail.units])?;
        }
        self.shared.tails.write().clear();
        Ok(())
    }

    /// Writes encoded ConsumeQueue entries to the file, starting at queue offset `first`.
    fn write(&self, topic: &TopicKey, queue: u32, first: u64, units: &[&[u8]]) -> Result<(), QueueError> {
        let file = self.file(topic, queue, true)?.expect("a file that is missing is created");
        file.write_at(units, first * UNIT_LEN as u64)
            .map_err(|error| failed("write", &self.shared.path(topic, queue), error))
    }

    /// Rewrites one damaged or lost ConsumeQueue entry with the value recovered from the log.
    ///
    /// # Errors
    /// [`QueueError`] when the disk fails.
    pub fn mend(&self, topic: &TopicKey, queue: u32, offset: u64, unit: &Unit) -> Result<(), QueueError> {
        self.write(topic, queue, offset, &[&unit.encode()])
    }

    /// Fills `bytes` with encoded ConsumeQueue entries, starting at queue offset `from`.
    pub(super) fn read_bytes(
        &self,
        topic: &TopicKey,
        queue: u32,
        from: u64,
        bytes: &mut [u8],
    ) -> Result<(), QueueError> {
        let bytes = self.shared.tails.read().read(topic, queue, from, bytes);
        if bytes.is_empty() {
            return Ok(());
        }
        let path = || self.shared.path(topic, queue);
        let Some(file) = self.file(topic, queue, false)? else {
            return Err(failed("find", &path(), io::ErrorKind::NotFound.into()));
        };
        let read = file.read_at(bytes, from * UNIT_LEN as u64).map_err(|error| failed("read", &path(), error))?;
        if read < bytes.len() {
            return Err(failed("read all units of", &path(), io::ErrorKind::UnexpectedEof.into()));
        }
        Ok(())
    }

    /// Frees the disk space of a queue's entries before offset `min` by punching a hole into its
    /// file, if the file system can. No reader needs those entries, even after a crash.
    ///
    /// A file that is hard-linked into a checkpoint must not change, so it is skipped. Its space is
    /// freed the next time the queue's minimum offset rises.
    pub(super) fn punch_before(&self, topic: &TopicKey, queue: u32, min: u64) -> Result<(), QueueError> {
        let Some(file) = self.file(topic, queue, false)? else { return Ok(()) };
        let links = file.links().map_err(|error| failed("stat", &self.shared.path(topic, queue), error))?;
        if links > 1 {
            return Ok(());
        }
        match file.punch_hole(0, min * UNIT_LEN as u64) {
            // Some file systems cannot punch holes. The queue file then keeps the space of its
            // deleted entries.
            Err(error) if error.kind() == io::ErrorKind::Unsupported => Ok(()),
            done => done.map_err(|error| failed("punch a hole into", &self.shared.path(topic, queue), error)),
        }
    }

    /// Makes the files durable, including new directory entries. Call [`Self::write_tails`] first.
    pub(super) fn sync(&self) -> Result<(), QueueError> {
        let dir = &self.shared.dir();
        self.shared.fs.sync_fs(dir).map_err(|error| failed("sync the folder of", dir, error))
    }

    /// Removes the files of a deleted topic. A reader that has a file open can keep reading it.
    pub(super) fn remove(&self, topic: &TopicKey) -> Result<(), QueueError> {
        self.shared.open.lock().close_topic(topic);
        self.remove_folder(&folder_name(topic))
    }

    /// Removes the folders of all topics except `topics`. A crash between a topic's deletion and
    /// the cleanup leaves such folders.
    pub(super) fn remove_all_except<'a>(&self, topics: impl Iterator<Item = &'a TopicKey>) -> Result<(), QueueError> {
        let dir = &self.shared.dir();
        let known: std::collections::HashSet<String> = topics.map(folder_name).collect();
        let found = self.shared.fs.list(dir).map_err(|error| failed("list the folder of", dir, error))?;
        found.iter().filter(|name| !known.contains(*name)).try_for_each(|name| self.remove_folder(name))
    }

    fn remove_folder(&self, name: &str) -> Result<(), QueueError> {
        let folder = self.shared.dir().join(name);
        let there = self.shared.fs.try_exists(&folder).map_err(|error| failed("look for", &folder, error))?;
        if !there {
            return Ok(());
        }
        self.shared.fs.remove_dir_all(&folder).map_err(|error| failed("remove", &folder, error))
    }

    fn file(&self, topic: &TopicKey, queue: u32, create: bool) -> Result<Option<Arc<dyn File>>, QueueError> {
        let key = (topic.clone(), queue);
        let mut open = self.shared.open.lock();
        if let Some(file) = open.get(&key) {
            return Ok(Some(file));
        }
        let path = self.shared.path(topic, queue);
        let file = match self.shared.open_file(&path, create) {
            // Out of file descriptors: close the least recently used queue files and try again.
            Err(error) if error.is_out_of_descriptors() => {
                open.close_oldest();
                self.shared.open_file(&path, create)?
            }
            opened => opened?,
        };
        if let Some(file) = &file {
            open.put(key, file.clone());
        }
        Ok(file)
    }

    #[cfg(test)]
    pub(super) fn open_files(&self) -> usize {
        self.shared.open.lock().len()
    }
}

impl Shared {
    fn dir(&self) -> PathBuf {
        self.dir.read().clone()
    }

    fn path(&self, topic: &TopicKey, queue: u32) -> PathBuf {
        self.dir().join(folder_name(topic)).join(queue.to_string())
    }

    fn open_file(&self, path: &Path, create: bool) -> Result<Option<Arc<dyn File>>, QueueError> {
        match self.fs.open(path, OpenMode::ReadWrite) {
            Ok(file) => return Ok(Some(file)),
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(failed("open", path, error)),
            Err(_) if !create => return Ok(None),
            Err(_) => {}
        }
        let folder = path.parent().expect("a queue's file lies in its topic's folder");
        self.fs.create_dir_all(folder).map_err(|error| failed("create the folder of", path, error))?;
        self.fs.open(path, OpenMode::CreateNew).map(Some).map_err(|error| failed("create", path, error))
    }
}

/// Returns the name of a topic's folder. Characters that are illegal in topic names are replaced,
/// so that no name can escape the parent folder.
fn folder_name(topic: &TopicKey) -> String {
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '%' | '|' | '-' | '_');
    let name = topic.name.chars().take(FOLDER_NAME_LEN_MAX).map(|c| if allowed(c) { c } else { '_' });
    format!("{}@{}", name.collect::<String>(), topic.incarnation)
}

fn failed(action: &'static str, path: &Path, source: io::Error) -> QueueError {
    QueueError { action, path: path.to_owned(), source }
}
