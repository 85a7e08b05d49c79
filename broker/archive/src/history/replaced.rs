//! Finds out from the store whether a Raft group has been replaced, or has a rival.
//!
//! A restored or recovered group reads packs of the old one. The old machines may return, reach
//! only the store, and take those packs for unused.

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

/// Looks for other groups that may need a leader's packs.
///
/// Two groups that were recovered from one group are rivals. Rivals list the same packs, and cannot
/// mark each other. The store does not say which rival has the clients, so neither deletes packs.
pub struct RivalWatch {
    group: GroupId,
    card: Card,
    /// The groups that are known to be no rivals.
    cleared: BTreeSet<GroupId>,
}

impl RivalWatch {
    /// Creates the watch of `group`, whose own card is `card`.
    pub fn new(group: GroupId, card: Card) -> RivalWatch {
        let cleared = card.replaces.iter().copied().map(GroupId).chain([group]).collect();
        RivalWatch { group, card, cleared }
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
        for (other, heads) in list_heads(store).await? {
            if self.cleared.contains(&other) {
                continue;
            }
            let card = Card::read(store, &heads).await.map_err(|error| match error {
                BackupError::Store(error) => HistoryError::Store(error),
                unreadable => HistoryError::UnreadableHead(unreadable),
            })?;
            if !self.card.replaces.iter().any(|id| card.replaces.contains(id)) {
                self.cleared.insert(other);
                continue;
            }
            // A take-over marks the earlier groups that it rejects. A later group's marker comes
            // from that group's own successor, which needs the packs.
            let is_rejected = card.recovered_ms < self.card.recovered_ms && store.exists(&marker_of(other)).await?;
            if !is_rejected {
                return Err(HistoryError::Rival(format!("{HEADS}/{other}_*")));
            }
        }
        Ok(())
    }
}

fn marker_of(group: GroupId) -> String {
    format!("{}/replaced", group_folder(group))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use uuid::Uuid;

    use super::*;
    use crate::backup::names::Head;
    use crate::backup::seal;

    /// Uploads a head of the group `id`, which was recovered from `earlier_id`.
    async fn recovered(store: &Store, id: u128, earlier_id: u128, recovered_ms: u64) -> RivalWatch {
        let group = GroupId(Uuid::from_u128(id));
        let card = Card { replaces: vec![Uuid::from_u128(earlier_id)], recovered_ms, ..Card::default() };
        let head = Head { group, index: 1, term: 1, ms: 1, chain: 1 };
        seal::put(store, &head.name(), serde_json::to_vec(&card).unwrap().into()).await.unwrap();
        RivalWatch::new(group, card)
    }

    #[tokio::test]
    async fn rivals_block_each_other_unless_the_earlier_is_marked() {
        let store = Store::new(Arc::new(object_store::memory::InMemory::new()));
        let mut unrelated = recovered(&store, 21, 20, 1).await;
        let mut kept = recovered(&store, 11, 10, 2).await;
        kept.check(&store).await.unwrap();

        let mut rejected = recovered(&store, 12, 10, 1).await;
        assert!(matches!(kept.check(&store).await, Err(HistoryError::Rival(_))));
        assert!(matches!(rejected.check(&store).await, Err(HistoryError::Rival(_))));
        unrelated.check(&store).await.unwrap();

        mark_replaced(&store, &[rejected.group]).await.unwrap();
        kept.check(&store).await.unwrap();
        assert!(matches!(rejected.check(&store).await, Err(HistoryError::Replaced(_))));

        store.delete(&marker_of(rejected.group)).await.unwrap();
        assert!(matches!(kept.check(&store).await, Err(HistoryError::Rival(_))));
        mark_replaced(&store, &[kept.group]).await.unwrap();
        assert!(matches!(rejected.check(&store).await, Err(HistoryError::Rival(_))));
    }
}
