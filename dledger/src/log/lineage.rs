//! What a replica knows of forced recoveries: the groups that its group has replaced, and the group
//! that has replaced its own (docs/internals/replication.md, "Forced recovery").
//!
//! The file's name contains the group's ID. A recovery writes the file of the new ID before it
//! changes the ID, so a crash in between leaves the old group's file in force. A group that no
//! recovery has touched has no such file.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use prost::Message;
use uuid::Uuid;

use super::frame::payload_crc;
use crate::fs::{Fs, OpenMode};
use crate::types::GroupId;

const MAGIC: [u8; 4] = *b"LML\x01";

/// Maximum number of earlier IDs that a group remembers. Each handshake carries them.
const REPLACED_MAX: usize = 16;

/// Maximum length of the file. A full list of IDs takes less than 400 bytes.
const FILE_LEN_MAX: usize = 4_096;

/// The forced recovery that has made a group. All replicas of the group have the same origin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Origin {
    /// The IDs that the group had before, oldest first.
    pub replaces: Vec<GroupId>,
    /// Time of the recovery, in ms since 1970.
    pub recovered_ms: u64,
    /// Whether the group is a copy beside its running original. A copy stops no other group.
    pub is_copy: bool,
}

impl Origin {
    /// Returns an origin with as many of the IDs in `replaces` as a group remembers.
    pub fn new(mut replaces: Vec<GroupId>, recovered_ms: u64, is_copy: bool) -> Origin {
        // The first ID stays, because it shows that two recovered groups are related.
        while replaces.len() > REPLACED_MAX {
            replaces.remove(1);
        }
        Origin { replaces, recovered_ms, is_copy }
    }

    /// Whether the members of `group` must stop serving, because this origin's group has taken
    /// their place.
    pub fn ends(&self, group: GroupId) -> bool {
        !self.is_copy && self.replaces.contains(&group)
    }

    pub(crate) fn to_row(&self) -> OriginRow {
        let replaces = self.replaces.iter().map(|group| group.0.as_bytes().to_vec()).collect();
        OriginRow { replaces, recovered_ms: self.recovered_ms, is_copy: self.is_copy }
    }

    /// Returns `None` for a row that no recovery can have written.
    pub(crate) fn from_row(row: &OriginRow) -> Option<Origin> {
        let replaces: Vec<GroupId> = row.replaces.iter().map(|id| group_id(id)).collect::<Option<_>>()?;
        let is_valid = (1..=REPLACED_MAX).contains(&replaces.len());
        is_valid.then_some(Origin { replaces, recovered_ms: row.recovered_ms, is_copy: row.is_copy })
    }
}

/// An [`Origin`] in the file and in the handshake.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct OriginRow {
    #[prost(bytes = "vec", repeated, tag = "1")]
    replaces: Vec<Vec<u8>>,
    #[prost(uint64, tag = "2")]
    recovered_ms: u64,
    #[prost(bool, tag = "3")]
    is_copy: bool,
}

#[derive(Clone, PartialEq, Message)]
struct FileRow {
    #[prost(message, optional, tag = "1")]
    origin: Option<OriginRow>,
    #[prost(bytes = "vec", optional, tag = "2")]
    replaced_by: Option<Vec<u8>>,
}

/// One replica's knowledge of forced recoveries. Each fact is set once, and is read without a lock.
pub struct Lineage {
    fs: Arc<dyn Fs>,
    dir: PathBuf,
    group: GroupId,
    origin: OnceLock<Origin>,
    replaced_by: OnceLock<GroupId>,
    /// The content of the file. The lock is held while the file is written.
    stored: Mutex<FileRow>,
}

impl Lineage {
    /// Reads what the replica of `group` in `dir` knows.
    ///
    /// # Errors
    /// Fails if the file is unreadable or damaged.
    pub fn open(fs: &Arc<dyn Fs>, dir: &Path, group: GroupId) -> io::Result<Lineage> {
        let lineage = Lineage::empty(fs, dir, group);
        let path = lineage.path();
        if !fs.try_exists(&path)? {
            return Ok(lineage);
        }
        let mut bytes = vec![0; FILE_LEN_MAX];
        let len = fs.open(&path, OpenMode::Read)?.read_at(&mut bytes, 0)?;
        lineage.take_in(&bytes[..len]).ok_or_else(|| {
            let mend = "check the disk and delete the file; the replica learns its content again from its peers";
            io::Error::new(io::ErrorKind::InvalidData, format!("{} is damaged: {mend}", path.display()))
        })?;
        Ok(lineage)
    }

    fn empty(fs: &Arc<dyn Fs>, dir: &Path, group: GroupId) -> Lineage {
        let (origin, replaced_by, stored) = Default::default();
        Lineage { fs: Arc::clone(fs), dir: dir.to_owned(), group, origin, replaced_by, stored }
    }

    fn take_in(&self, bytes: &[u8]) -> Option<()> {
        let (whole, crc) = bytes.split_last_chunk::<4>()?;
        let body = whole.strip_prefix(&MAGIC).filter(|_| payload_crc(whole).to_le_bytes() == *crc)?;
        let row = FileRow::decode(body).ok()?;
        if let Some(origin) = &row.origin {
            self.origin.set(Origin::from_row(origin)?).ok()?;
        }
        if let Some(id) = &row.replaced_by {
            self.replaced_by.set(group_id(id)?).ok()?;
        }
        *self.stored.lock() = row;
        Some(())
    }

    /// Returns the recovery that has made this group, if this replica knows of one.
    pub fn origin(&self) -> Option<&Origin> {
        self.origin.get()
    }

    /// Whether this group is a copy, beside which its original goes on.
    pub fn is_copy(&self) -> bool {
        self.origin().is_some_and(|origin| origin.is_copy)
    }

    /// Returns the group that has replaced this one. The replica then never serves again.
    pub fn replaced_by(&self) -> Option<GroupId> {
        self.replaced_by.get().copied()
    }

    /// Keeps the origin that another member of this group reports. Blocks while it writes the file.
    ///
    /// # Errors
    /// Fails if the file cannot be written. The origin then holds until the process ends.
    pub fn inherit(&self, origin: &Origin) -> io::Result<()> {
        self.origin.get_or_init(|| origin.clone());
        self.store()
    }

    /// Ends this replica's service permanently, because the group `by` has replaced its group. The
    /// caller must have authenticated the source of that news. Blocks while it writes the file.
    ///
    /// # Errors
    /// Fails if the file cannot be written. The replica then stays stopped until the process ends.
    pub fn retire(&self, by: GroupId) -> io::Result<()> {
        self.replaced_by.get_or_init(|| by);
        self.store()
    }

    /// Writes the file for the group `successor`, which a recovery makes from this replica. The
    /// successor also replaces every group that this replica knows to precede or follow its own.
    pub(crate) fn bequeath(&self, successor: GroupId, recovered_ms: u64, is_copy: bool) -> io::Result<()> {
        let earlier = self.origin().into_iter().flat_map(|origin| origin.replaces.iter().copied());
        let mut replaces: Vec<GroupId> = earlier.chain([self.group]).chain(self.replaced_by()).collect();
        replaces.retain(|group| *group != successor);
        if replaces.is_empty() {
            return Ok(());
        }
        Lineage::empty(&self.fs, &self.dir, successor).inherit(&Origin::new(replaces, recovered_ms, is_copy))
    }

    fn path(&self) -> PathBuf {
        self.dir.join(format!("lineage-{}", self.group))
    }

    /// Replaces the file in one step, unless it has all that is known.
    fn store(&self) -> io::Result<()> {
        let mut stored = self.stored.lock();
        let replaced_by = self.replaced_by().map(|group| group.0.as_bytes().to_vec());
        let row = FileRow { origin: self.origin().map(Origin::to_row), replaced_by };
        if row == *stored {
            return Ok(());
        }
        let whole = [&MAGIC[..], &row.encode_to_vec()].concat();
        let (path, unfinished) = (self.path(), self.path().with_extension("new"));
        if self.fs.try_exists(&unfinished)? {
            self.fs.remove_file(&unfinished)?;
        }
        let file = self.fs.open(&unfinished, OpenMode::CreateNew)?;
        file.write_at(&[&whole, &payload_crc(&whole).to_le_bytes()], 0)?;
        file.sync_data()?;
        self.fs.rename(&unfinished, &path)?;
        self.fs.sync_dir(&self.dir)?;
        *stored = row;
        Ok(())
    }
}

impl fmt::Debug for Lineage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("Lineage");
        fields.field("origin", &self.origin()).field("replaced_by", &self.replaced_by()).finish_non_exhaustive()
    }
}

fn group_id(bytes: &[u8]) -> Option<GroupId> {
    Uuid::from_slice(bytes).ok().map(GroupId)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::OsFs;

    fn id(n: u128) -> GroupId {
        GroupId(Uuid::from_u128(n))
    }

    fn open(dir: &tempfile::TempDir, group: u128) -> io::Result<Lineage> {
        let fs: Arc<dyn Fs> = Arc::new(OsFs);
        Lineage::open(&fs, dir.path(), id(group))
    }

    /// A member from before the first of several recoveries must be stopped too.
    #[test]
    fn recoveries_in_a_row_replace_the_first_group_and_the_latest() {
        let dir = tempfile::tempdir().unwrap();
        for group in 1..=20 {
            open(&dir, group).unwrap().bequeath(id(group + 1), 7, false).unwrap();
        }
        assert_eq!(open(&dir, 3).unwrap().origin().unwrap().replaces, [id(1), id(2)]);
        let last = open(&dir, 21).unwrap().origin().unwrap().clone();
        assert_eq!(last.replaces, Vec::from_iter([1].into_iter().chain(6..=20).map(id)));
        assert!(last.ends(id(1)) && !last.ends(id(21)) && !Origin { is_copy: true, ..last }.ends(id(1)));
    }

    /// An operator who prefers the old data recovers a stopped replica. Its group must then serve,
    /// and win against the group that had stopped it.
    #[test]
    fn a_recovery_of_a_stopped_replica_replaces_its_successor() {
        let dir = tempfile::tempdir().unwrap();
        open(&dir, 1).unwrap().retire(id(2)).unwrap();
        let stopped = open(&dir, 1).unwrap();
        assert_eq!(stopped.replaced_by(), Some(id(2)));
        stopped.bequeath(id(3), 7, false).unwrap();
        let recovered = open(&dir, 3).unwrap();
        assert_eq!((&recovered.origin().unwrap().replaces[..], recovered.replaced_by()), (&[id(1), id(2)][..], None));
    }

    /// The bytes must match docs/internals/formats.md, and a damaged file must not count as none.
    #[test]
    fn golden_bytes_and_damage() {
        let dir = tempfile::tempdir().unwrap();
        let lineage = open(&dir, 1).unwrap();
        lineage.retire(id(2)).unwrap();
        let mut bytes = std::fs::read(lineage.path()).unwrap();
        assert_eq!(bytes[..22], [b"LML\x01\x12\x10", &id(2).0.as_bytes()[..]].concat());
        bytes[9] ^= 1;
        std::fs::write(lineage.path(), bytes).unwrap();
        assert!(open(&dir, 1).unwrap_err().to_string().contains("is damaged"));
    }
}
