//! Asks every node and name server for its copy of the user table, and for the unauthorised
//! requests that it has recorded. Each server checks only the requests that reach it, so no single
//! server has the full list.

use std::collections::{BTreeMap, BTreeSet};

use ledgermq_client::{Admin, CallError};
use ledgermq_protocol::acl::{AclStatus, Mode, ObservedRefusal};
use tokio::task::JoinSet;

use crate::cluster::Cluster;
use crate::error::{Error, Result};

/// A server of the cluster: a broker node or a name server.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Server {
    /// Whether the server is a node or a name server.
    pub kind: Kind,
    /// The server's client address.
    pub address: String,
}

/// The kinds of servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A broker node.
    Node,
    /// A name server.
    Namesrv,
}

impl Kind {
    /// Returns the kind in words.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Node => "node",
            Kind::Namesrv => "name server",
        }
    }
}

/// The servers' copies of the user table.
#[derive(Debug, Clone)]
pub struct Copies {
    /// The answer of each server, for [`problem`].
    pub answers: BTreeMap<Server, Result<AclStatus, CallError>>,
    /// The newest copy that a node has.
    pub newest: AclStatus,
}

/// Asks every server for the state of its copy of the user table.
pub async fn copies(cluster: &Cluster) -> Result<Copies> {
    let answers = ask_all(cluster, |admin, address| async move { admin.acl_status(&address).await }).await?;
    let of_nodes = answers.iter().filter(|(server, _)| server.kind == Kind::Node).flat_map(|(_, answer)| answer);
    let newest = of_nodes.max_by_key(|status| &status.version).cloned().unwrap_or_default();
    Ok(Copies { answers, newest })
}

/// The requests that would have been refused if rights were enforced.
#[derive(Debug, Clone, Default)]
pub struct Observations {
    /// The requests, summed over all servers and sorted by user.
    pub refusals: Vec<ObservedRefusal>,
    /// Number of further requests that did not fit into the servers' lists.
    pub unlisted: u64,
    /// The servers whose requests are missing, each with the reason.
    pub silent: Vec<(Server, CallError)>,
}

/// Asks every server for its unauthorised requests. Fails unless the mode is `observe`.
pub async fn observed(cluster: &Cluster) -> Result<Observations> {
    let mode = cluster.admin.acl_mode().await?;
    // Servers record unauthorised requests only in ACL mode `observe`. In another mode, the empty
    // list would wrongly suggest that enforcing rights is safe.
    if mode != Mode::Observe {
        return Err(Error::NotObserving(mode));
    }
    let answers = ask_all(cluster, |admin, address| async move { admin.observed_refusals(&address).await }).await?;
    let mut all = Observations::default();
    for (server, answer) in answers {
        match answer {
            Ok(observed) => {
                all.refusals.extend(observed.refusals);
                all.unlisted += observed.unlisted;
            }
            Err(error) => all.silent.push((server, error)),
        }
    }
    Ok(Observations { refusals: merged(all.refusals), ..all })
}

/// Returns each node and name server once. A node has one address per Raft group and is listed
/// under the lowest. A node that does not answer appears once per address, because its addresses
/// cannot be matched up.
async fn servers(cluster: &Cluster) -> Result<BTreeSet<Server>> {
    let first_address = |address: String| {
        let admin = cluster.checkup.nodes.clone();
        async move {
            let replicas = admin.replicas(&address).await.unwrap_or_default();
            replicas.into_iter().map(|replica| replica.client_address).min().unwrap_or(address)
        }
    };
    let groups = cluster.checkup.groups(cluster.brokers().await?).await;
    let members = groups.into_iter().flat_map(|group| group.members);
    let asked: JoinSet<String> = members.map(|member| first_address(member.address)).collect();
    let nodes = asked.join_all().await.into_iter().map(|address| Server { kind: Kind::Node, address });
    let namesrvs = cluster.namesrvs.iter().map(|address| Server { kind: Kind::Namesrv, address: address.clone() });
    Ok(nodes.chain(namesrvs).collect())
}

/// Sends a request to all nodes and name servers concurrently. If no node answers, fails with the
/// error of one of them.
async fn ask_all<T, F>(
    cluster: &Cluster,
    ask: impl Fn(Admin, String) -> F,
) -> Result<BTreeMap<Server, Result<T, CallError>>>
where
    T: Send + 'static,
    F: Future<Output = Result<T, CallError>> + Send + 'static,
{
    let mut asked = JoinSet::new();
    for server in servers(cluster).await? {
        let answer = ask(cluster.checkup.nodes.clone(), server.address.clone());
        asked.spawn(async move { (server, answer.await) });
    }
    let answers = BTreeMap::from_iter(asked.join_all().await);
    let of_nodes = || answers.iter().filter(|(server, _)| server.kind == Kind::Node).map(|(_, answer)| answer);
    match of_nodes().next() {
        Some(Err(error)) if of_nodes().all(Result::is_err) => Err(error.clone().into()),
        _ => Ok(answers),
    }
}

/// Returns why a server may authorise requests differently from the server that has the `newest`
/// user table.
pub fn problem(kind: Kind, answer: &Result<AclStatus, CallError>, newest: &AclStatus) -> Option<String> {
    let status = match answer {
        Ok(status) => status,
        Err(error) => return Some(error.to_string()),
    };
    if kind == Kind::Namesrv && status.version.is_none() && status.mode == Mode::Off {
        (newest.mode == Mode::Enforce).then(|| "it serves everybody: set acl.secured = true in its config".to_owned())
    } else if status.unreadable_passwords > 0 {
        Some(format!("it lacks the key of {} passwords, so it refuses those users", status.unreadable_passwords))
    } else if !status.has_node_keys && newest.version.is_some() {
        Some("it cannot prove that it is a node: set cluster_secret in its config".to_owned())
    } else {
        (status.version < newest.version).then(|| "it has not received the newest table yet".to_owned())
    }
}

/// Merges the records that different servers made of the same unauthorised access, adding up their
/// counts. Sorts the result by user.
fn merged(refusals: Vec<ObservedRefusal>) -> Vec<ObservedRefusal> {
    let mut merged: BTreeMap<_, ObservedRefusal> = BTreeMap::new();
    for refusal in refusals {
        let ObservedRefusal { user, right, address, reason, count, last_ms, .. } = refusal.clone();
        let add = |sum: &mut ObservedRefusal| (sum.count, sum.last_ms) = (sum.count + count, sum.last_ms.max(last_ms));
        merged.entry((user, right, address, reason)).and_modify(add).or_insert(refusal);
    }
    merged.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A missing right that several nodes report must be listed once, because the operator has to
    /// grant it only once.
    #[test]
    fn the_same_refusal_at_several_servers_has_one_line() {
        let refusal = |user: &str, count, last_ms| ObservedRefusal {
            user: Some(user.to_owned()),
            count,
            last_ms,
            ..ObservedRefusal::default()
        };
        let refusals = vec![refusal("orders", 2, 9), refusal("billing", 1, 1), refusal("orders", 3, 7)];
        assert_eq!(merged(refusals), [refusal("billing", 1, 1), refusal("orders", 5, 9)]);
    }

    /// A server with an outdated user table, or one that checks no rights, must cause a warning. A
    /// name server that checks no rights must cause none if the cluster does not enforce rights
    /// either.
    #[test]
    fn servers_that_decide_differently_are_named() {
        let status = |version: &str| AclStatus {
            mode: Mode::Enforce,
            version: version.parse().ok(),
            has_node_keys: true,
            ..AclStatus::default()
        };
        let (newest, open) = (status("1.10@a"), AclStatus::default());
        assert_eq!(problem(Kind::Node, &Ok(newest.clone()), &newest), None);
        assert!(problem(Kind::Node, &Ok(status("1.9@a")), &newest).unwrap().contains("newest table"));
        assert!(problem(Kind::Namesrv, &Ok(open.clone()), &newest).unwrap().contains("acl.secured"));
        assert_eq!(problem(Kind::Namesrv, &Ok(open.clone()), &open), None);
    }
}
