//! The content of a head: what a restore must know of a group before it reads the group's state.

use std::collections::{BTreeMap, BTreeSet};

use ledgermq_dledger::GroupId;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::error::BackupError;
use super::names::{HEADS, Head};
use super::seal;
use crate::store::{Store, StoreError};

/// A group and its cluster, as the group's leader sees them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Card {
    /// Name of the cluster.
    pub cluster: String,
    /// UUID of the cluster.
    pub cluster_id: Uuid,
    /// Broker name of the group.
    pub name: String,
    /// The ids that the group had before restores and forced recoveries, oldest first.
    pub replaces: Vec<Uuid>,
    /// Time of the last of those in ms since 1970, or 0.
    pub recovered_ms: u64,
    /// The client addresses of the members.
    pub clients: Vec<String>,
    /// Number of voters that the group should have.
    pub voters: usize,
    /// The broker names of all groups that are not retired. Empty in a cluster without a layout.
    pub living: BTreeSet<String>,
    /// All ids that the retired groups have had.
    pub retired: Vec<Uuid>,
    /// The ids of the keys that encrypt the users' passwords. The ids are not secret.
    pub password_keys: Vec<String>,
}

impl Card {
    /// Reads the card in the newest intact one of a group's `heads`.
    pub(crate) async fn read(store: &Store, heads: &[Head]) -> Result<Card, BackupError> {
        let mut lost = StoreError::Missing(HEADS.to_owned()).into();
        for name in heads.iter().rev().map(Head::name) {
            let json = seal::get(store, &name).await;
            match json.and_then(|json| serde_json::from_slice(&json).map_err(|_| BackupError::Damaged(name))) {
                Err(error) if error.lost_object().is_some() => lost = error,
                read => return read,
            }
        }
        Err(lost)
    }
}

/// Lists the heads of each group, the newest last.
pub(crate) async fn list_heads(store: &Store) -> Result<BTreeMap<GroupId, Vec<Head>>, StoreError> {
    let sorted: BTreeSet<Head> = store.list(HEADS).await?.iter().filter_map(|it| Head::parse(&it.name)).collect();
    let mut heads = BTreeMap::<_, Vec<_>>::new();
    sorted.into_iter().for_each(|head| heads.entry(head.group).or_default().push(head));
    Ok(heads)
}
