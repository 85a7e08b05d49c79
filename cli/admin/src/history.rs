//! The Raft terms of each group, with the bytes written in each. A term's leader is known if that
//! replica still reports the election.

use std::collections::BTreeMap;

use ledgermq_client::Admin;
use ledgermq_protocol::replicas::Epoch;
use serde::Serialize;

use crate::cluster::Cluster;
use crate::error::{Error, Result};
use crate::nodes::status_at;

/// One Raft term of a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Term {
    /// The number of the term.
    pub term: u64,
    /// Log position at which the term starts.
    pub from: i64,
    /// Number of bytes written during the term.
    pub bytes: i64,
    /// Raft id of the term's leader. Unknown if that replica has since restarted or won another
    /// election.
    pub leader: Option<u64>,
    /// Reason why the leader started its election.
    pub reason: Option<String>,
}

/// Returns the latest terms of the Raft group `only`, or of all groups, by group name.
pub async fn list(cluster: &Cluster, only: Option<&str>) -> Result<BTreeMap<String, Vec<Term>>> {
    let mut groups = BTreeMap::new();
    for (broker_name, broker) in cluster.brokers().await? {
        if only.is_none_or(|only| only == broker_name) {
            let won = won(&cluster.admin, &broker_name, broker.broker_addrs.values()).await;
            let epochs = cluster.admin.terms(&broker_name).await?.epoch_list;
            groups.insert(broker_name, terms(&epochs, &won));
        }
    }
    if groups.is_empty() { Err(Error::UnknownGroup(only.unwrap_or_default().to_owned())) } else { Ok(groups) }
}

/// Returns the last election that each replica won, as a map from term to Raft id and reason.
/// Replicas that do not respond are omitted.
async fn won(
    admin: &Admin,
    broker_name: &str,
    addresses: impl Iterator<Item = &String>,
) -> BTreeMap<u64, (u64, String)> {
    let mut won = BTreeMap::new();
    for address in addresses {
        let Ok(status) = status_at(admin, broker_name, address).await else { continue };
        won.extend(status.measures.last_won.map(|last| (last.term, (status.raft_id, last.reason))));
    }
    won
}

fn terms(epochs: &[Epoch], won: &BTreeMap<u64, (u64, String)>) -> Vec<Term> {
    let term = |epoch: &Epoch| {
        let term = u64::try_from(epoch.epoch).unwrap_or(0);
        let (leader, reason) = won.get(&term).cloned().unzip();
        Term { term, from: epoch.start_offset, bytes: epoch.end_offset - epoch.start_offset, leader, reason }
    };
    epochs.iter().map(term).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each term must be shown with its size and, if known, its leader.
    #[test]
    fn terms_are_told_with_who_led() {
        let epoch = |epoch, start_offset, end_offset| Epoch { epoch, start_offset, end_offset };
        let terms = terms(&[epoch(3, 0, 10), epoch(7, 10, 40)], &[(7, (2, "silence".to_owned()))].into());
        assert_eq!((terms[0].term, terms[0].bytes, terms[0].leader), (3, 10, None));
        assert_eq!((terms[1].term, terms[1].bytes, terms[1].leader), (7, 30, Some(2)));
        assert_eq!(terms[1].reason.as_deref(), Some("silence"));
    }
}
