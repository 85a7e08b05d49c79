//! Why a restore stops.

use std::path::PathBuf;

use uuid::Uuid;

use crate::backup::BackupError;
use crate::store::StoreError;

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
    #[error("the backup knows no group {0}: correct --without")]
    GroupUnknown(String),
    /// Two groups of one name may each have the wanted messages.
    #[error(
        "{name} has two backups: {recovered} is of the later recovery, but {longer} has gone on for {lead_min} min \
         after its end. Pass --without with the id of the wrong one"
    )]
    Rivals {
        /// The broker name.
        name: String,
        /// The id from the later recovery.
        recovered: Uuid,
        /// The id that has written for longer.
        longer: Uuid,
        /// How much longer, in minutes.
        lead_min: u64,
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
