//! Tells whether a group can be restored, and to which times.

use std::pin::pin;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use ledgermq_dledger::GroupId;
use ledgermq_protocol::backup::{BackupQuery, BackupReport, MAX_DAMAGED};
use tokio::time::Instant;

use super::error::BackupError;
use super::inventory::Inventory;
use super::seal::{self, PARALLEL_MAX};
use crate::store::{Store, StoreError};

/// Time for which one call verifies objects. The caller asks again for the rest.
const PAGE_TIME: Duration = Duration::from_secs(30);

/// Checks the backup of `group`, and changes nothing. A failure of the store is a problem in the
/// report.
pub async fn check(store: &Store, group: GroupId, query: BackupQuery) -> BackupReport {
    let failed = |error: BackupError| BackupReport { problems: vec![error.to_string()], ..BackupReport::default() };
    report(store, group, query).await.unwrap_or_else(failed)
}

async fn report(store: &Store, group: GroupId, mut query: BackupQuery) -> Result<BackupReport, BackupError> {
    let mut inventory = Inventory::list(store, group).await?;
    let has_more = query.verify && verify_page(store, inventory.names(), &mut query).await?;
    let mut problems = Vec::new();
    for name in &query.damaged {
        inventory.forget(name);
        problems.push(format!("the object {name} is damaged: delete it, so that the leader replaces it"));
    }
    if query.damaged.len() >= MAX_DAMAGED {
        problems.push("too many objects are damaged, so the others are not verified".to_owned());
    }
    problems.extend(inventory.base_for(inventory.last_index()).err());
    if problems.is_empty() && inventory.heads.is_empty() {
        problems.push("the group has no object in the folder heads, so a restore would not find it".to_owned());
    }
    let (from_ms, until_ms) = inventory.window(u64::MAX).map(|window| (window.from_ms, window.until_ms)).unzip();
    let (checkpoints, bytes) = (inventory.checkpoints.len() as u64, inventory.bytes);
    Ok(BackupReport {
        from_ms,
        until_ms,
        checkpoints,
        bytes,
        is_copy: false,
        problems,
        next: has_more.then_some(query),
    })
}

/// Reads the next objects, and records the progress in `query`. Returns whether to go on.
async fn verify_page(store: &Store, mut names: Vec<String>, query: &mut BackupQuery) -> Result<bool, BackupError> {
    names.retain(|name| *name > query.after);
    names.sort_unstable();
    let read = |name: String| async move { (seal::get(store, &name).await.map(drop), name) };
    let (mut reads, deadline) =
        (pin!(stream::iter(names).map(read).buffered(PARALLEL_MAX)), Instant::now() + PAGE_TIME);
    while query.damaged.len() < MAX_DAMAGED
        && let Some((result, name)) = reads.next().await
    {
        match result {
            Err(BackupError::Damaged(name)) => query.damaged.push(name),
            // The object has expired since the listing.
            Err(BackupError::Store(StoreError::Missing(_))) => {}
            result => result?,
        }
        query.after = name;
        if Instant::now() >= deadline {
            return Ok(true);
        }
    }
    Ok(false)
}
