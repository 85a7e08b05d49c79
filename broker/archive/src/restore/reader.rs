//! One group's backup during a restore, without the objects that have turned out to be lost.

use bytes::Bytes;
use ledgermq_dledger::GroupId;
use ledgermq_protocol::backup::MAX_DAMAGED;

use super::error::RestoreError;
use crate::backup::inventory::Inventory;
use crate::backup::names::Piece;
use crate::backup::timeline::{self, Tick};
use crate::backup::{BackupError, seal};
use crate::store::{Store, StoreError};

/// Number of tries for one object. A short outage of the store must not end a long download.
const TRIES_MAX: u32 = 6;

/// Reads the backup of one group.
#[derive(Debug)]
pub struct Reader {
    store: Store,
    pub(super) inventory: Inventory,
    /// What is wrong with each lost object.
    losses: Vec<String>,
}

impl Reader {
    /// Lists the objects of `group`.
    ///
    /// # Errors
    /// The store cannot be listed.
    pub async fn open(store: &Store, group: GroupId) -> Result<Reader, StoreError> {
        Ok(Reader { store: store.clone(), inventory: Inventory::list(store, group).await?, losses: Vec::new() })
    }

    pub(super) async fn get(&self, name: &str) -> Result<Bytes, BackupError> {
        for tried in 1..TRIES_MAX {
            match seal::get(&self.store, name).await {
                Err(BackupError::Store(error @ StoreError::Failed { .. })) => tracing::warn!(%error, "trying again"),
                read => return read,
            }
            tokio::time::sleep(std::time::Duration::from_secs(1 << tried)).await;
        }
        seal::get(&self.store, name).await
    }

    /// Returns the frames and the ticks of a piece.
    pub(super) async fn piece(&self, piece: Piece) -> Result<(Bytes, Vec<Tick>), BackupError> {
        let name = piece.name(self.inventory.group);
        timeline::split(&self.get(&name).await?).ok_or(BackupError::Damaged(name))
    }

    /// Drops the object that `error` names as lost, so that the next try can take another piece or
    /// checkpoint. Returns any other error.
    pub(super) fn work_around(&mut self, error: RestoreError) -> Result<(), RestoreError> {
        let RestoreError::Backup(cause) = &error else { return Err(error) };
        let Some(name) = cause.lost_object().filter(|_| self.losses.len() < MAX_DAMAGED) else { return Err(error) };
        tracing::warn!("{cause}");
        self.inventory.forget(name);
        self.losses.push(cause.to_string());
        Ok(())
    }

    /// Returns the error for the entry `index`, which cannot be reached because of `lack`.
    pub(super) fn unreachable(&self, index: u64, lack: String) -> RestoreError {
        let window = self.inventory.window(index).or_else(|| self.inventory.window(u64::MAX));
        let reason = [&self.losses[..], &[lack]].concat().join(", and ");
        RestoreError::Unreachable { reason, reachable_ms: window.map(|it| (it.from_ms, it.until_ms)) }
    }
}
