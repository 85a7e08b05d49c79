//! Finds out from the store whether a restore or a forced recovery has replaced a Raft group.
//!
//! The new group reads packs of the old one. The old machines may return, reach only the store, and
//! take those packs for unused.

use std::collections::BTreeSet;

use ledgermq_dledger::GroupId;

use super::error::HistoryError;
use crate::backup::BackupError;
use crate::backup::card::{Card, list_heads};
use crate::backup::names::HEADS;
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

/// Looks for the group that has replaced a leader's own.
pub struct SuccessorWatch {
    group: GroupId,
    card: Card,
    /// The groups that are known to be no successors.
    cleared: BTreeSet<GroupId>,
}

impl SuccessorWatch {
    /// Creates the watch of `group`, whose own card is `card`.
    pub fn new(group: GroupId, card: Card) -> SuccessorWatch {
        let cleared = card.replaces.iter().copied().map(GroupId).chain([group]).collect();
        SuccessorWatch { group, card, cleared }
    }

    /// Checks that the group may still delete packs.
    ///
    /// # Errors
    /// [`HistoryError::Store`] if a request fails. Every other error needs an operator.
    pub async fn check(&mut self, store: &Store) -> Result<(), HistoryError> {
        let marker = marker_of(self.group);
        if store.exists(&marker).await? {
            return Err(HistoryError::Replaced(marker));
        }
        if self.card.replaces.is_empty() {
            return Ok(());
        }
        // Two recoveries of one group cannot mark each other. The later one gets the clients.
        for (other, heads) in list_heads(store).await? {
            if self.cleared.contains(&other) {
                continue;
            }
            let card = Card::read(store, &heads).await.map_err(|error| match error {
                BackupError::Store(error) => HistoryError::Store(error),
                unreadable => HistoryError::UnreadableHead(unreadable),
            })?;
            if card.name == self.card.name && card.recovered_ms >= self.card.recovered_ms {
                return Err(HistoryError::Replaced(format!("{HEADS}/{other}_*")));
            }
            self.cleared.insert(other);
        }
        Ok(())
    }
}

fn marker_of(group: GroupId) -> String {
    format!("{}/replaced", group_folder(group))
}
