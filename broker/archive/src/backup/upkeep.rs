//! Keeps a backup restorable: fills its gaps from the local log, and adds checkpoints. Each pass
//! starts from a listing, so it also mends what an earlier leader or an operator has left.

use ledgermq_dledger::Stamper;
use ledgermq_dledger::log::ViewError;

use super::error::BackupError;
use super::expiry;
use super::inventory::Inventory;
use super::names::Checkpoint;
use super::uploader::Uploader;

/// Shortest time between two checkpoints that a short log asks for.
const TURNOVER_INTERVAL_MIN_MS: u64 = 60_000;

impl<S: Stamper> Uploader<S> {
    /// Makes the entry `index` restorable, or a later one. Returns the checkpoint for that.
    pub(super) async fn mend(
        &self,
        term: u64,
        inventory: &mut Inventory,
        index: u64,
    ) -> Result<Checkpoint, BackupError> {
        self.fill_gaps(term, inventory, index).await?;
        let newest = inventory.checkpoints.iter().rfind(|it| inventory.lack(it, index.max(it.index)).is_none());
        if let Some(newest) = newest.filter(|newest| !self.is_outdated(newest, index)) {
            return Ok(*newest);
        }
        let checkpoint = self.put_checkpoint(term).await?;
        inventory.checkpoints.insert(checkpoint);
        inventory.parts.extend((0..checkpoint.parts).map(|part| (checkpoint, part)));
        Ok(checkpoint)
    }

    /// Whether a group whose log reaches `index` needs a newer checkpoint. It needs one early if
    /// its whole log is newer, because a restore would then need a far larger disk than the node.
    pub(super) fn is_outdated(&self, checkpoint: &Checkpoint, index: u64) -> bool {
        let age_ms = self.now_ms().abs_diff(checkpoint.ms);
        let has_turned_over = checkpoint.index < self.local_first() && age_ms >= TURNOVER_INTERVAL_MIN_MS;
        checkpoint.index < index && (age_ms >= self.schedule.checkpoint_interval_ms || has_turned_over)
    }

    async fn fill_gaps(&self, term: u64, inventory: &mut Inventory, index: u64) -> Result<(), BackupError> {
        while let Some(gap) = inventory.first_gap(self.local_first(), index) {
            match self.put_pieces(term, *gap.start(), *gap.end(), |piece| inventory.pieces.extend([piece])).await {
                // Retention has made the gap shorter.
                Err(BackupError::Log(ViewError::Gone { .. })) => {}
                result => result?,
            }
        }
        Ok(())
    }

    /// Deletes what has expired.
    pub(super) async fn expire(&self, term: u64, inventory: &Inventory) -> Result<(), BackupError> {
        // One wrong clock must not delete a backup, so the majority's clock counts.
        let now_ms = self.log.clock().reached_ms().unwrap_or(0);
        let keep_from_ms = now_ms.saturating_sub(self.schedule.keep_ms);
        expiry::delete(&self.store, expiry::expired(inventory, keep_from_ms, term, self.local_first())).await?;
        if inventory.usable().next().is_some() {
            expiry::delete_ended(&self.store, &(self.card)(), keep_from_ms).await?;
        }
        Ok(())
    }
}
