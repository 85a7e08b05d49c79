//! Fills a replica's folder from a checkpoint and the pieces of its log.

use std::path::Path;
use std::pin::pin;
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use ledgermq_dledger::fs::{Fs, OsFs};
use ledgermq_dledger::log::import::{Import, ImportError};
use ledgermq_dledger::snapshot::{Manifest, ManifestError};
use tokio::task::block_in_place;
use uuid::Uuid;

use super::error::RestoreError;
use super::reader::Reader;
use crate::backup::BackupError;
use crate::backup::seal::PARALLEL_MAX;

impl Reader {
    /// Replaces `dir` by an [imported](Import) replica whose log ends with the entry `index`. Needs
    /// a runtime with several threads, because it blocks on the disk.
    ///
    /// # Errors
    /// [`RestoreError`] if no intact objects lead to that entry, or the store or the disk fails.
    pub async fn download(&mut self, index: u64, cluster_id: Uuid, dir: &Path) -> Result<(), RestoreError> {
        while let Err(error) = self.import(index, cluster_id, dir).await {
            self.work_around(error)?;
        }
        Ok(())
    }

    async fn import(&self, index: u64, cluster_id: Uuid, dir: &Path) -> Result<(), RestoreError> {
        let checkpoint = self.inventory.base_for(index).map_err(|lack| self.unreachable(index, lack))?;
        let group = self.inventory.group;
        let name = checkpoint.name(group);
        let blame = |piece: &str, error| match error {
            ImportError::Io(error) => RestoreError::Disk { dir: dir.to_owned(), error },
            ImportError::Frame(_) => BackupError::Damaged(piece.to_owned()).into(),
            ImportError::State => BackupError::Damaged(name.clone()).into(),
        };
        let manifest = match Manifest::decode(&self.get(&name).await?) {
            Ok(it) if (it.group, it.first.index, it.tail.index) == (group, checkpoint.first, checkpoint.index) => it,
            Err(ManifestError::Version) => return Err(BackupError::Newer(name).into()),
            _ => return Err(BackupError::Damaged(name).into()),
        };
        let fs: Arc<dyn Fs> = Arc::new(OsFs);
        let mut import = block_in_place(|| Import::begin(&fs, dir, manifest)).map_err(|error| blame(&name, error))?;

        let get = |part| async move { self.get(&checkpoint.part_name(group, part)).await };
        let mut parts = pin!(stream::iter(0..checkpoint.parts).map(get).buffered(PARALLEL_MAX));
        while let Some(part) = parts.next().await.transpose()? {
            block_in_place(|| import.add_state(&part)).map_err(|error| blame(&name, error))?;
        }

        let get = |piece| async move { self.piece(piece).await.map(|(frames, _)| (piece, frames)) };
        let mut pieces = pin!(stream::iter(self.inventory.run_from(checkpoint.first)).map(get).buffered(PARALLEL_MAX));
        while let Some((piece, frames)) = pieces.next().await.transpose()? {
            let added = block_in_place(|| import.add_frames(&frames, piece.last.min(index)));
            added.map_err(|error| blame(&piece.name(group), error))?;
            if piece.last >= index {
                break;
            }
        }
        block_in_place(|| import.finish(cluster_id)).map_err(|error| blame(&name, error))
    }
}
