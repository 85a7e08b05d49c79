//! Tells whether a group can be restored, and to which times.

use std::pin::pin;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use ledgermq_dledger::GroupId;
use ledgermq_protocol::backup::{BackupQuery, BackupReport, MAX_DAMAGED};
use tokio::time::Instant;

use super::card::Card;
use super::error::BackupError;
use super::inventory::Inventory;
use super::reach::complete_until_ms;
use super::seal::{self, PARALLEL_MAX};
use crate::progress::Audit;
use crate::store::{Store, StoreError};

/// Time for which one call verifies objects. The caller asks again for the rest.
const PAGE_TIME: Duration = Duration::from_secs(30);

/// The result of [`check`].
#[derive(Debug, Default)]
pub struct Checked {
    /// What the store holds.
    pub report: BackupReport,
    /// When all objects were last read, in ms since 1970.
    pub verified_ms: Option<u64>,
    /// The damaged objects that the verification has met so far.
    pub damaged: Vec<String>,
    /// Whether this call has finished a verification of all objects.
    pub ends_verification: bool,
}

/// Checks the backup of `group`, and changes nothing. `audit` is the leader's, or else comes from
/// the last head. A failure of the store is a problem in the report.
pub async fn check(store: &Store, group: GroupId, query: BackupQuery, audit: Option<Audit>) -> Checked {
    report(store, group, query, audit).await.unwrap_or_else(|error| {
        let report = BackupReport { problems: vec![error.to_string()], ..BackupReport::default() };
        Checked { report, ..Checked::default() }
    })
}

async fn report(
    store: &Store,
    group: GroupId,
    mut query: BackupQuery,
    audit: Option<Audit>,
) -> Result<Checked, BackupError> {
    let mut inventory = Inventory::list(store, group).await?;
    let audit = match audit {
        Some(audit) => audit,
        None => Card::find(store, group, &inventory.heads).await.map(|card| card.audit).unwrap_or_default(),
    };
    let has_more = query.verify && verify_page(store, inventory.names(), &mut query).await?;
    let mut problems = Vec::new();
    for name in &query.damaged {
        inventory.forget(name);
        problems.push(format!("the object {name} is damaged: a running leader mends the backup from its log"));
    }
    audit.damaged.iter().filter(|_| !query.verify).for_each(|name| inventory.forget(name));
    if query.damaged.len() >= MAX_DAMAGED {
        problems.push("too many objects are damaged, so the others are not verified".to_owned());
    }
    problems.extend(inventory.base_for(inventory.last_index()).err());
    if problems.is_empty() && inventory.heads.is_empty() {
        problems.push("the group has no object in the folder heads, so a restore may not find it".to_owned());
    }
    let (from_ms, until_ms) = restorable_times_ms(store, &inventory).await?.unzip();
    let (checkpoints, bytes) = (inventory.checkpoints.len() as u64, inventory.bytes);
    let (damaged, ends_verification) = (query.damaged.clone(), query.verify && !has_more);
    let ends_verification = ends_verification && damaged.len() < MAX_DAMAGED;
    let next = has_more.then_some(query);
    let report = BackupReport { from_ms, until_ms, checkpoints, bytes, is_copy: false, problems, next };
    Ok(Checked { report, verified_ms: audit.verified_ms, damaged, ends_verification })
}

/// Returns the first and the last time that a restore reaches.
async fn restorable_times_ms(store: &Store, inventory: &Inventory) -> Result<Option<(u64, u64)>, BackupError> {
    let Some(window) = inventory.window(u64::MAX) else { return Ok(None) };
    let mut until_ms = window.until_ms;
    // Only a head proves that the pieces end with a whole round.
    if window.index != inventory.declared_index() {
        until_ms = until_ms.min(complete_until_ms(store, inventory, window.index).await?);
    }
    Ok(Some((window.from_ms.min(until_ms), until_ms)))
}

/// Reads the next objects, and records the progress in `query`. Returns whether to go on.
async fn verify_page(store: &Store, mut names: Vec<String>, query: &mut BackupQuery) -> Result<bool, BackupError> {
    names.retain(|name| *name > query.after);
    names.sort_unstable();
    let read = |name: String| async move { (seal::get_surely(store, &name).await.map(drop), name) };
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
