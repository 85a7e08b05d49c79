//! The object that says that a restore or a forced recovery has replaced a Raft group.
//!
//! The new group reads packs of the old one. The old machines may return, reach only the store, and
//! take those packs for unused.

use ledgermq_dledger::GroupId;

use super::error::HistoryError;
use crate::store::{Store, StoreError, group_folder};

/// Explains the object to an operator. Nodes look only at whether the object exists.
const CONTENT: &str = "A restore or a forced recovery has replaced this Raft group.\n";

/// Keeps each of `groups` from deleting packs.
///
/// # Errors
/// The store cannot be read or written.
pub async fn mark_replaced(store: &Store, groups: &[GroupId]) -> Result<(), StoreError> {
    for group in groups {
        let name = marker_of(*group);
        // The seeds of a restore write at the same time, and some servers fail a competing put.
        if !store.exists(&name).await?
            && let Err(error) = store.put(&name, vec![CONTENT.into()]).await
            && !store.exists(&name).await?
        {
            return Err(error);
        }
    }
    Ok(())
}

/// Checks that `group` may still delete packs.
///
/// # Errors
/// [`HistoryError::Replaced`], or the store cannot be read.
pub async fn check_not_replaced(store: &Store, group: GroupId) -> Result<(), HistoryError> {
    let name = marker_of(group);
    if store.exists(&name).await? { Err(HistoryError::Replaced(name)) } else { Ok(()) }
}

fn marker_of(group: GroupId) -> String {
    format!("{}/replaced", group_folder(group))
}
