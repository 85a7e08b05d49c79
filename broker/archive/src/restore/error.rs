//! Why a restore stops.

use std::path::PathBuf;

use uuid::Uuid;

use crate::backup::BackupError;
use crate::store::StoreError;

/// One of two backups of a broker name. Times are in ms since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rival {
    /// The group's id.
    pub id: Uuid,
    /// Time of the restore or the recovery that has made the group, or 0.
    pub recovered_ms: u64,
    /// The end of the backup.
    pub last_ms: u64,
}

/// Why a restore stops.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The store or one of its objects cannot be read.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// No group has a backup.
    #[error("the store holds no backup: set store.url to what the lost cluster had")]
    Empty,
    /// The cluster has a group of this name, but the store has nothing of it.
    #[error("the store holds no backup of {0}: pass --without {0} to restore the other groups")]
    GroupMissing(String),
    /// The operator has left out a group that does not exist.
    #[error("the backup knows no Raft group {0}: correct --without or --group")]
    GroupUnknown(String),
    /// Two incarnations of one name may each have the wanted messages.
    #[error("{name} has two backups, {} and {}: pass --without with the id of the wrong one", first.id, second.id)]
    Rivals {
        /// The broker name.
        name: String,
        /// The backup that would count without the other.
        first: Rival,
        /// The backup that disputes it.
        second: Rival,
    },
    /// The heads name different clusters.
    #[error("the store holds the backups of two clusters: give each cluster a prefix of its own")]
    TwoClusters,
    /// The backup does not reach the wanted time.
    #[error("{reason}")]
    Unreachable {
        /// The damaged objects, and what the backup lacks.
        reason: String,
        /// The nearest times that a restore reaches, in ms since 1970: the first and the last.
        reachable_ms: Option<(u64, u64)>,
    },
    /// The local disk has failed.
    #[error("cannot write in {}: {error}", dir.display())]
    Disk {
        /// The replica's folder.
        dir: PathBuf,
        /// The operating system's error.
        error: std::io::Error,
    },
}

impl From<StoreError> for RestoreError {
    fn from(error: StoreError) -> Self {
        Self::Backup(error.into())
    }
}
