//! Deletes the objects that no restore within `backup_keep_ms` needs.
//!
//! The rules judge only by a listing, and always keep a usable checkpoint with all later pieces. So
//! they are safe in the hands of a former leader too.

use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};

use super::card::{Card, list_heads};
use super::inventory::Inventory;
use super::names::Checkpoint;
use super::seal::PARALLEL_MAX;
use crate::store::{Store, StoreError};

/// Returns the objects that no restore to `keep_from_ms` or later needs. The caller leads in
/// `term`, uploads no checkpoint at present, and has the log from the entry `local_first` on.
pub(super) fn expired(inventory: &Inventory, keep_from_ms: u64, term: u64, local_first: u64) -> Vec<String> {
    let mut expired = Inventory { heads: Vec::new(), ..inventory.clone() };
    // The time is tested first, because each test of a checkpoint's use walks through all pieces.
    let is_base = |it: &&Checkpoint| it.ms <= keep_from_ms && inventory.is_usable(it);
    let base = inventory.checkpoints.iter().rfind(is_base).or_else(|| inventory.usable().next());
    expired.checkpoints.retain(|it| it.ms <= keep_from_ms && base.is_some_and(|base| it < base));
    let kept = &inventory.checkpoints - &expired.checkpoints;
    // A later leader may still be uploading the parts that have no manifest.
    expired.parts.retain(|(it, _)| !kept.contains(it) && it.term <= term);
    let first = kept.iter().map(|it| it.first).fold(local_first, u64::min);
    expired.pieces.retain(|it| it.last < first);
    expired.names()
}

/// Deletes the backups of the groups that were replaced or retired before `keep_from_ms`. A group
/// that still writes heads keeps its backup.
pub(super) async fn delete_ended(store: &Store, card: &Card, keep_from_ms: u64) -> Result<(), StoreError> {
    if card.recovered_ms > keep_from_ms || (card.replaces.is_empty() && card.retired.is_empty()) {
        return Ok(());
    }
    for (group, heads) in list_heads(store).await? {
        let has_ended = card.replaces.contains(&group.0) || card.retired.contains(&group.0);
        if has_ended && heads.iter().all(|head| head.ms <= keep_from_ms) {
            let inventory = Inventory { heads: Vec::new(), ..Inventory::list(store, group).await? };
            delete(store, inventory.names()).await?;
            // The heads go last, because they lead the next attempt to the other objects.
            delete(store, heads.iter().map(|head| head.name()).collect()).await?;
            tracing::info!(%group, "deleted the expired backup of a replaced or retired group");
        }
    }
    Ok(())
}

pub(super) async fn delete(store: &Store, names: Vec<String>) -> Result<(), StoreError> {
    let delete = |name: String| async move { store.delete(&name).await };
    stream::iter(names).map(delete).buffered(PARALLEL_MAX).try_collect().boxed().await
}
