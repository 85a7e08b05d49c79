//! One group's backup during a restore, without the objects that have turned out to be lost.

use ledgermq_dledger::GroupId;

use super::error::RestoreError;
use crate::backup::inventory::Inventory;
use crate::backup::names::Checkpoint;
use crate::store::{Store, StoreError};

/// Number of lost objects at which a restore stops. So many point to a fault on the way to the
/// store, and not in it.
const LOSSES_MAX: usize = 1_024;

/// Reads the backup of one group.
#[derive(Debug)]
pub struct Reader {
    pub(super) store: Store,
    pub(super) inventory: Inventory,
    /// What is wrong with each lost object.
    pub(super) losses: Vec<String>,
}

impl Reader {
    /// Lists the objects of `group`. A long restore needs a [patient](Store::patient) store.
    ///
    /// # Errors
    /// The store cannot be listed.
    pub async fn open(store: &Store, group: GroupId) -> Result<Reader, StoreError> {
        Ok(Reader { store: store.clone(), inventory: Inventory::list(store, group).await?, losses: Vec::new() })
    }

    /// Drops the object that `error` names as lost, so that the next try can do without it. Returns
    /// any other error.
    pub(super) fn work_around(&mut self, error: RestoreError) -> Result<(), RestoreError> {
        let RestoreError::Backup(cause) = &error else { return Err(error) };
        let Some(name) = cause.lost_object().filter(|_| self.losses.len() < LOSSES_MAX) else { return Err(error) };
        self.inventory.forget(name);
        self.losses.push(cause.to_string());
        Ok(())
    }

    /// Returns the last entry up to `index` that a piece holds.
    pub(super) fn last_held(&self, index: u64) -> u64 {
        let begun = self.inventory.pieces.iter().take_while(|piece| piece.first <= index);
        begun.map(|piece| piece.last.min(index)).max().unwrap_or(0)
    }

    /// Returns the entry of the checkpoint that [`Self::download`] would take.
    ///
    /// # Errors
    /// [`RestoreError::Unreachable`] if no checkpoint precedes the entry `index`.
    pub fn state_index(&self, index: u64, wished: u64) -> Result<u64, RestoreError> {
        Ok(self.base(index, wished)?.index)
    }

    /// Returns the checkpoint for a log that ends with the entry `index`. It is not after the entry
    /// `wished` if possible, but an exact state matters more: a gap after it may lack commands.
    pub(super) fn base(&self, index: u64, wished: u64) -> Result<Checkpoint, RestoreError> {
        let inventory = &self.inventory;
        let whole = inventory.checkpoints.iter().filter(|it| it.index <= index && inventory.missing_part(it).is_none());
        let whole = Vec::from_iter(whole.copied());
        let exact = Vec::from_iter(whole.iter().filter(|it| inventory.first_gap(it.index + 1, index).is_none()));
        let best = exact.iter().rfind(|it| it.index <= wished).or(exact.first()).copied().or(whole.last());
        best.copied().ok_or_else(|| self.unreachable(index))
    }

    /// Returns the error for the entry `index`, which no whole checkpoint precedes.
    fn unreachable(&self, index: u64) -> RestoreError {
        let lack = self.inventory.base_for(index).err();
        let reason = Vec::from_iter(self.losses.iter().cloned().chain(lack)).join(", and ");
        let window = self.inventory.window(u64::MAX);
        RestoreError::Unreachable { reason, reachable_ms: window.map(|it| (it.from_ms, it.until_ms)) }
    }
}
