//! `data_dir/access.table`: the newest access table that this node has had in force.
//!
//! A Raft group's applied state cannot replace this file. After a crash that state lags behind the
//! log, and a damaged state is rebuilt from the log's start. Revoked access rights would be valid
//! again until the replay ends.
//!
//! ```text
//! u32 CRC-32C of the rest, little-endian | 16 bytes cluster id | the encoded table
//! ```
//! If the file exists but holds no access table, this node has asked the other nodes, and none had
//! a table.

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use crc_fast::CrcAlgorithm;
use ledgermq_security::whole_file::{self, Readers};
use uuid::Uuid;

const FILE_NAME: &str = "access.table";

/// The file in which a node saves its access table: its location, and the id of the node's cluster.
#[derive(Debug, Clone)]
pub(crate) struct TableFile {
    data_dir: PathBuf,
    cluster_id: Uuid,
}

impl TableFile {
    pub(crate) fn new(data_dir: &Path, cluster_id: Uuid) -> Self {
        Self { data_dir: data_dir.to_owned(), cluster_id }
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.data_dir.join(FILE_NAME)
    }

    /// Returns the encoded access table, which is empty if the cluster had none. Returns `None` if
    /// the file does not exist.
    ///
    /// # Errors
    /// The file cannot be read, is damaged, or belongs to another cluster.
    pub(crate) fn read(&self) -> io::Result<Option<Bytes>> {
        let bytes = match std::fs::read(self.path()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read?,
        };
        let invalid = |reason| io::Error::new(io::ErrorKind::InvalidData, reason);
        let intact = bytes.split_first_chunk().filter(|(stored, rest)| **stored == checksum(rest));
        let (_, rest) = intact.ok_or_else(|| invalid("its checksum is wrong"))?;
        let table = rest.strip_prefix(self.cluster_id.as_bytes());
        Ok(Some(Bytes::copy_from_slice(table.ok_or_else(|| invalid("it belongs to another cluster"))?)))
    }

    /// Replaces the saved access table durably. A crash leaves the old file or the new one.
    pub(crate) fn write(&self, table: &[u8]) -> io::Result<()> {
        let rest = [self.cluster_id.as_bytes(), table].concat();
        whole_file::replace(&self.path(), [&checksum(&rest)[..], &rest].concat(), Readers::Owner)
    }
}

fn checksum(bytes: &[u8]) -> [u8; 4] {
    (crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, bytes) as u32).to_le_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A saved access table must be rejected if it is damaged or from another cluster. A damaged
    /// table could grant rights, and one left by an earlier cluster would spread to all nodes.
    #[test]
    fn a_damaged_or_foreign_table_file_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let file = TableFile::new(dir.path(), Uuid::from_u128(1));
        assert_eq!(file.read().unwrap(), None);
        for table in ["", "a table"] {
            file.write(table.as_bytes()).unwrap();
            assert_eq!(file.read().unwrap().unwrap(), table);
        }
        assert!(TableFile::new(dir.path(), Uuid::from_u128(2)).read().is_err());
        let intact = std::fs::read(file.path()).unwrap();
        for at in 0..intact.len() {
            let mut flipped = intact.clone();
            flipped[at] ^= 1;
            for damaged in [&flipped[..], &intact[..at]] {
                std::fs::write(file.path(), damaged).unwrap();
                assert!(file.read().is_err(), "byte {at}");
            }
        }
    }
}
