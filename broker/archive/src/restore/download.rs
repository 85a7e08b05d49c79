//! Fills a replica's folder from a checkpoint and the pieces of its log. A lost piece leaves a gap.

use std::path::Path;
use std::pin::pin;
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use ledgermq_dledger::fs::{Fs, OsFs};
use ledgermq_dledger::snapshot::{Manifest, ManifestError};
use ledgermq_dledger_restore::{Import, ImportError};
use serde::{Deserialize, Serialize};
use tokio::task::block_in_place;
use uuid::Uuid;

use super::error::RestoreError;
use super::reader::Reader;
use crate::backup::BackupError;
use crate::backup::inventory::describe_gap;
use crate::backup::names::{Checkpoint, Piece};
use crate::backup::seal::{self, PARALLEL_MAX};
use crate::backup::timeline::read_piece;

/// What a download has found.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Download {
    /// The entry after which the state was taken.
    pub state_index: u64,
    /// The lost objects and the missing entries, one sentence each.
    pub shortfalls: Vec<String>,
}

impl Reader {
    /// Replaces `dir` by an [imported](Import) replica whose log ends with the entry `index`. Its
    /// state is not after the entry `state_index`, if the backup has such a one. Needs a runtime
    /// with several threads, because it blocks on the disk.
    ///
    /// # Errors
    /// [`RestoreError`] if no earlier checkpoint is intact, or the store or the disk fails.
    pub async fn download(
        &mut self,
        index: u64,
        state_index: u64,
        cluster_id: Uuid,
        dir: &Path,
    ) -> Result<Download, RestoreError> {
        loop {
            let checkpoint = self.base(index, state_index)?;
            match self.import(checkpoint, index, cluster_id, dir).await {
                Ok(gaps) => {
                    let shortfalls = [&self.losses[..], &gaps].concat();
                    return Ok(Download { state_index: checkpoint.index, shortfalls });
                }
                Err(error) => self.work_around(error)?,
            }
        }
    }

    /// Returns a sentence for each gap.
    async fn import(
        &mut self,
        checkpoint: Checkpoint,
        index: u64,
        cluster_id: Uuid,
        dir: &Path,
    ) -> Result<Vec<String>, RestoreError> {
        let mut import = self.import_state(checkpoint, dir).await?;
        // A log with gaps begins differently, so the first lost piece starts the download anew.
        let has_gap = self.inventory.first_gap(checkpoint.first, index).is_some();
        if has_gap {
            import.allow_gaps();
        }
        let (mut next, mut gaps) = (checkpoint.first, Vec::new());
        while next <= index {
            if let Some(gap) = self.inventory.first_gap(next, index).filter(|gap| *gap.start() == next) {
                gaps.push(describe_gap(&gap));
                next = gap.end() + 1;
                continue;
            }
            match self.import_run(&mut import, &mut next, index, dir).await {
                Err(error) if has_gap => self.work_around(error)?,
                result => result?,
            }
        }
        let name = checkpoint.name(self.inventory.group);
        block_in_place(|| import.finish(cluster_id)).map_err(|error| blame(&name, dir, error))?;
        Ok(gaps)
    }

    async fn import_state(&self, checkpoint: Checkpoint, dir: &Path) -> Result<Import, RestoreError> {
        let (store, group) = (&self.store, self.inventory.group);
        let name = checkpoint.name(group);
        let manifest = match Manifest::decode(&seal::get_surely(store, &name).await?) {
            Ok(it) if (it.group, it.first.index, it.tail.index) == (group, checkpoint.first, checkpoint.index) => it,
            Err(ManifestError::Version) => return Err(BackupError::Newer(name).into()),
            _ => return Err(BackupError::Damaged(name).into()),
        };
        let fs: Arc<dyn Fs> = Arc::new(OsFs);
        let mut import =
            block_in_place(|| Import::begin(&fs, dir, manifest)).map_err(|error| blame(&name, dir, error))?;
        let get = |part| async move { seal::get_surely(store, &checkpoint.part_name(group, part)).await };
        let mut parts = pin!(stream::iter(0..checkpoint.parts).map(get).buffered(PARALLEL_MAX));
        while let Some(part) = parts.next().await.transpose()? {
            block_in_place(|| import.add_state(&part)).map_err(|error| blame(&name, dir, error))?;
        }
        Ok(import)
    }

    /// Imports the entries from `next` up to a gap or to `index`, and advances `next`.
    async fn import_run(
        &self,
        import: &mut Import,
        next: &mut u64,
        index: u64,
        dir: &Path,
    ) -> Result<(), RestoreError> {
        let (store, group) = (&self.store, self.inventory.group);
        let get =
            |piece: Piece| async move { read_piece(store, group, piece).await.map(|(frames, _)| (piece, frames)) };
        let mut pieces = pin!(stream::iter(self.inventory.run_from(*next)).map(get).buffered(PARALLEL_MAX));
        while *next <= index
            && let Some((piece, frames)) = pieces.next().await.transpose()?
        {
            let added = block_in_place(|| import.add_frames(&frames, piece.last.min(index)));
            added.map_err(|error| blame(&piece.name(group), dir, error))?;
            *next = piece.last + 1;
        }
        Ok(())
    }
}

/// Returns the error of an import that has failed at the object `name`.
fn blame(name: &str, dir: &Path, error: ImportError) -> RestoreError {
    match error {
        ImportError::Io(error) => RestoreError::Disk { dir: dir.to_owned(), error },
        _ => BackupError::Damaged(name.to_owned()).into(),
    }
}
