//! Lists all replicas of a cluster with their full status, including those that do not answer.

use std::collections::{BTreeMap, BTreeSet};

use ledgermq_client::{Admin, CallError};
use ledgermq_protocol::raft_status::{NodeStatus, RaftStatus, standing};

use crate::error::Result;
use crate::verbatim::{self, Verbatim};

/// The replicas of a cluster.
#[derive(Debug, Default)]
pub struct Replicas {
    /// The replicas that a name server lists, followed by those that only their groups know.
    pub replicas: Vec<Replica>,
    /// Names of all groups that have a replica on the nodes that responded.
    pub hosted: BTreeSet<String>,
}

/// One replica of a Raft group.
#[derive(Debug, Clone)]
pub struct Replica {
    /// The name of the Raft group.
    pub broker_name: String,
    /// The replica's Raft id, if it is known.
    pub raft_id: Option<u64>,
    /// The address at which the replica was asked.
    pub address: Option<String>,
    /// The replica's answer.
    pub state: State,
}

/// The known state of a replica.
#[derive(Debug, Clone)]
pub enum State {
    /// The replica has reported its status.
    Answered(Box<Verbatim<RaftStatus>>),
    /// The node at the listed address has no replica of the group.
    Unknown,
    /// The node at the listed address does not answer.
    Unreachable(CallError),
    /// The replica is a voter that no name server lists, because it is down or cut off.
    Missing,
}

impl Replica {
    /// Describes a replica that has answered at `address`.
    pub fn answered(address: String, status: Verbatim<RaftStatus>) -> Replica {
        let (broker_name, raft_id) = (status.broker_name.clone(), Some(status.raft_id));
        Replica { broker_name, raft_id, address: Some(address), state: State::Answered(Box::new(status)) }
    }

    fn listed(broker_name: &str, address: &str, state: State) -> Replica {
        Replica { broker_name: broker_name.to_owned(), raft_id: None, address: Some(address.to_owned()), state }
    }

    /// Returns the replica's status, if the replica has reported it.
    pub fn status(&self) -> Option<&RaftStatus> {
        match &self.state {
            State::Answered(status) => Some(status),
            State::Unknown | State::Unreachable(_) | State::Missing => None,
        }
    }

    /// Returns the replica's role, or one word that says why the role is not known.
    pub fn role(&self) -> &str {
        match &self.state {
            State::Answered(status) => &status.role,
            State::Unknown => "unknown",
            State::Unreachable(_) => "unreachable",
            State::Missing => "missing",
        }
    }
}

/// Asks every replica for its status. Fails if a node denies access.
pub async fn list(admin: &Admin) -> Result<Replicas> {
    let (mut replicas, mut hosted, mut broker_ids) = (Vec::new(), BTreeSet::new(), BTreeMap::new());
    for (broker_name, broker) in admin.cluster().await?.broker_addr_table {
        for (broker_id, address) in broker.broker_addrs {
            broker_ids.insert(address.clone(), broker_id);
            replicas.push(match statuses(admin, &address).await {
                Ok(groups) => {
                    let active = groups.iter().filter(|group| group.standing != standing::REMOVED);
                    hosted.extend(active.map(|group| group.broker_name.clone()));
                    // A node reports all its Raft groups on every port. Keep only the group that
                    // this port serves.
                    match groups.into_iter().find(|group| group.broker_name == broker_name) {
                        Some(own) => Replica::answered(address, own),
                        None => Replica::listed(&broker_name, &address, State::Unknown),
                    }
                }
                Err(error) if error.is_denied() => return Err(error.into()),
                Err(error) => Replica::listed(&broker_name, &address, State::Unreachable(error)),
            });
        }
    }
    for (broker_name, address) in unlisted(&replicas) {
        let groups = statuses(admin, &address).await.unwrap_or_default();
        let own = groups.into_iter().find(|group| group.broker_name == broker_name);
        replicas.extend(own.map(|own| Replica::answered(address, own)));
    }
    identify_unreachable(&mut replicas, broker_ids);
    replicas.extend(missing(&replicas));
    Ok(Replicas { replicas, hosted })
}

async fn statuses(admin: &Admin, address: &str) -> Result<Vec<Verbatim<RaftStatus>>, CallError> {
    Ok(verbatim::read::<NodeStatus<_>>(address, admin.raft_status(address).await?)?.groups)
}

/// Returns the Raft group and the Raft id of each replica whose id is known.
fn identified(replicas: &[Replica]) -> BTreeSet<(&str, u64)> {
    replicas.iter().filter_map(|replica| Some((replica.broker_name.as_str(), replica.raft_id?))).collect()
}

/// Returns the Raft group and address of each member that other replicas know but no name server
/// lists. These are mostly learners.
///
/// A member that has already responded is left out. It is recognised by its Raft id, because it may
/// have been queried at another address than the one in the group's configuration.
fn unlisted(replicas: &[Replica]) -> BTreeSet<(String, String)> {
    let answered = identified(replicas);
    let listed: BTreeSet<&String> = replicas.iter().filter_map(|replica| replica.address.as_ref()).collect();
    let statuses = replicas.iter().filter_map(Replica::status);
    let members = statuses.flat_map(|status| status.members.iter().map(|member| (status.broker_name.as_str(), member)));
    let silent = members.filter(|(name, member)| !answered.contains(&(*name, member.raft_id)));
    let unlisted = silent.filter(|(_, member)| !member.client.is_empty() && !listed.contains(&member.client));
    unlisted.map(|(name, member)| (name.to_owned(), member.client.clone())).collect()
}

/// Fills in the Raft id of each unreachable replica, so that it is not also listed as a missing
/// voter. The id comes from the member lists of the other replicas. Failing that, it is the
/// replica's broker id, which for a follower equals the Raft id.
fn identify_unreachable(replicas: &mut [Replica], broker_ids: BTreeMap<String, i64>) {
    let of_followers = broker_ids.into_iter().filter(|(_, id)| *id > 0);
    let mut ids: BTreeMap<String, u64> = of_followers.map(|(address, id)| (address, id.unsigned_abs())).collect();
    let members = replicas.iter().filter_map(Replica::status).flat_map(|status| &status.members);
    ids.extend(members.map(|member| (member.client.clone(), member.raft_id)));
    for replica in replicas.iter_mut().filter(|replica| matches!(replica.state, State::Unreachable(_))) {
        replica.raft_id = replica.address.as_ref().and_then(|address| ids.get(address)).copied();
    }
}

/// Returns the voters that are not among the `replicas`.
fn missing(replicas: &[Replica]) -> Vec<Replica> {
    let statuses = replicas.iter().filter_map(Replica::status);
    let voters: BTreeSet<(&str, u64)> =
        statuses.flat_map(|status| status.voters.iter().map(|id| (status.broker_name.as_str(), *id))).collect();
    let missing = |&(name, id): &(&str, u64)| Replica {
        broker_name: name.to_owned(),
        raft_id: Some(id),
        address: None,
        state: State::Missing,
    };
    voters.difference(&identified(replicas)).map(missing).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn answered(id: u64) -> Replica {
        let members = json!([{"raftId": 1, "client": "n:1"}]);
        let status = json!({"brokerName": "a", "raftId": id, "voters": [1, 2, 3], "members": members});
        Replica::answered(format!("n:{id}"), serde_json::from_value(status).unwrap())
    }

    fn unreachable(address: &str) -> Replica {
        let error = CallError::Malformed { addr: address.to_owned(), why: String::new() };
        Replica::listed("a", address, State::Unreachable(error))
    }

    /// A replica that is down must still appear in the table of `admin raft status`.
    #[test]
    fn a_voter_that_nobody_lists_has_a_line() {
        let [third] = &missing(&[answered(1), answered(2)])[..] else { panic!("one voter is missing") };
        assert_eq!((third.broker_name.as_str(), third.raft_id, third.role()), ("a", Some(3), "missing"));
        assert!(missing(&[unreachable("n:1")]).is_empty());
    }

    /// A dead member that the name servers still list must get one row in `admin raft status`, not
    /// two.
    #[test]
    fn an_unreachable_voter_is_not_missing_too() {
        let mut replicas = [unreachable("n:1"), unreachable("n:2"), answered(3)];
        identify_unreachable(&mut replicas, [("n:1".to_owned(), 0), ("n:2".to_owned(), 2)].into());
        assert_eq!((replicas[0].raft_id, replicas[1].raft_id), (Some(1), Some(2)));
        assert!(missing(&replicas).is_empty());
    }
}
