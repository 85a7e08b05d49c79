//! Deletes the consumer groups that no consumer has used on any broker name for a given time.

use std::collections::BTreeMap;
use std::time::Duration;

use ledgermq_protocol::prune::MAX_DELETED_GROUPS;
use ledgermq_protocol::remoting::response_code::ResponseCode;

use crate::census::{self, GroupRow, Partial};
use crate::cluster::Cluster;
use crate::error::{Error, Result};

/// Unused consumer groups, each with the time since when it has been unused, in ms since 1970.
pub type Unused = BTreeMap<String, u64>;

/// A planned deletion of unused consumer groups with their offsets.
#[derive(Debug, Clone)]
pub struct Prune {
    broker_names: Vec<String>,
    unused_for: Duration,
    /// The groups to delete.
    pub groups: Unused,
}

impl Prune {
    /// Lists the groups that have been unused for `unused_for`, and changes nothing.
    pub async fn plan(cluster: &Cluster, unused_for: Duration) -> Result<Prune> {
        // A consumer group may be active in just the Raft group that the name server has forgotten.
        let broker_names = cluster.all_broker_names().await?;
        Ok(Prune { groups: list(cluster, &broker_names, unused_for).await?, broker_names, unused_for })
    }

    /// Returns those of the planned groups that have unconsumed messages or unnoted losses. Returns
    /// `None` unless all Raft groups have told them.
    pub async fn owed_groups(&self, cluster: &Cluster) -> Option<Vec<GroupRow>> {
        let Partial { mut known, silent } = census::groups(cluster, &self.broker_names).await.ok()?;
        known.retain(|row| self.groups.contains_key(&row.name) && (row.lag.messages > 0 || row.unnoted > 0));
        silent.is_empty().then_some(known)
    }

    /// Deletes the planned groups that are still unused, and returns them.
    pub async fn execute(&self, cluster: &Cluster) -> Result<Unused> {
        // List again: since the plan, a group may have become active on just one broker name.
        let still = list(cluster, &self.broker_names, self.unused_for).await?;
        let mut groups = self.groups.clone();
        groups.retain(|group, _| still.contains_key(group));
        delete(cluster, &self.broker_names, &mut groups, self.unused_for).await?;
        Ok(groups)
    }
}

async fn list(cluster: &Cluster, broker_names: &[String], unused_for: Duration) -> Result<Unused> {
    let mut all = Vec::new();
    for broker_name in broker_names {
        match cluster.admin.prunable_groups(broker_name, unused_for).await {
            Err(error) if error.code() == Some(ResponseCode::REQUEST_CODE_NOT_SUPPORTED) => {
                return Err(Error::TooOldToPrune(broker_name.clone()));
            }
            groups => {
                all.extend(groups.map_err(|source| Error::UnusedUnknown { broker_name: broker_name.clone(), source })?)
            }
        }
    }
    Ok(unused_everywhere(all))
}

/// Returns the consumer groups that are unused on every broker name that lists them, each with its
/// latest "unused since" time.
fn unused_everywhere(listed: impl IntoIterator<Item = (String, Option<u64>)>) -> Unused {
    let mut groups = BTreeMap::new();
    for (group, since_ms) in listed {
        let known = groups.entry(group).or_insert(since_ms);
        *known = known.zip(since_ms).map(|(one, other)| one.max(other));
    }
    groups.into_iter().filter_map(|(group, since_ms)| Some((group, since_ms?))).collect()
}

/// Deletes the consumer groups in `groups`. Groups that a broker kept because they are in use again
/// are removed from the map. Each batch goes to all broker names in turn, so a group is deleted
/// everywhere at about the same time.
async fn delete(cluster: &Cluster, broker_names: &[String], groups: &mut Unused, unused_for: Duration) -> Result<()> {
    let names: Vec<String> = groups.keys().cloned().collect();
    for batch in names.chunks(MAX_DELETED_GROUPS) {
        for broker_name in broker_names {
            let left: Vec<String> = batch.iter().filter(|group| groups.contains_key(*group)).cloned().collect();
            let spared = cluster.admin.prune_groups(broker_name, &left, unused_for).await;
            for group in spared.map_err(|source| Error::PruneStopped { broker_name: broker_name.clone(), source })? {
                groups.remove(&group);
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A consumer group must not be pruned on one broker name while it still consumes on another.
    #[test]
    fn a_group_goes_only_if_all_broker_names_agree() {
        let first = [("a", None), ("b", Some(1)), ("c", Some(5)), ("d", Some(2))];
        let second = [("a", Some(1)), ("b", None), ("c", Some(3))];
        let listed = first.into_iter().chain(second).map(|(group, since_ms)| (group.to_owned(), since_ms));
        assert_eq!(unused_everywhere(listed), [("c".to_owned(), 5), ("d".to_owned(), 2)].into());
    }
}
