//! The other nodes of the cluster, as far as this node can find them, and the links to them.
//!
//! A node knows the members of its own Raft groups from their logs, and all other groups from the
//! name servers. A wrong address does no harm, because mutual TLS verifies that the other end is a
//! node of the cluster.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use ledgermq_broker::identity::Identity;
use ledgermq_broker::live_list::LiveList;
use ledgermq_broker::namesrv::routes::NameServer;
use ledgermq_net::link::Link;
use ledgermq_protocol::route::ClusterInfo;
use ledgermq_security::tls::Dialer;
use parking_lot::Mutex;
use tokio::task::JoinSet;

/// Finds the other nodes, and keeps one link to each address.
pub struct Peers {
    dialer: Dialer,
    cluster: String,
    /// The replicas of this node.
    own: LiveList<Identity>,
    namesrvs: Vec<Arc<NameServer>>,
    /// The name servers' latest lists of brokers. They stay in use while no name server responds.
    listings: Mutex<Option<Vec<ClusterInfo>>>,
    links: Mutex<HashMap<String, Arc<Link>>>,
}

/// The cluster's Raft groups and their members' addresses, as known at one moment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Directory {
    /// The cluster's Raft groups, by name.
    pub(crate) groups: BTreeMap<String, Group>,
    /// Whether the list of Raft groups counts as complete: a name server has supplied it, or no
    /// name server is configured.
    pub(crate) is_listed: bool,
}

/// The client addresses of one group's members.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Group {
    /// Client addresses of the Raft group's members on other nodes.
    pub(crate) others: BTreeSet<String>,
    /// Client addresses that a name server lists as the Raft group's leader. This node's may be
    /// among them.
    leaders: BTreeSet<String>,
}

impl Peers {
    /// Creates the list of peers from the node's own replicas and its name servers.
    pub fn new(cluster: String, own: LiveList<Identity>, namesrvs: &[String], dialer: Dialer) -> Self {
        let namesrv = |address: &String| Arc::new(NameServer::new(address.clone(), dialer.clone()));
        let namesrvs: Vec<_> = namesrvs.iter().map(namesrv).collect();
        let listings = Mutex::new(namesrvs.is_empty().then(Vec::new));
        Self { dialer, cluster, own, namesrvs, listings, links: Mutex::default() }
    }

    /// Whether this node has keys for mutual TLS with other nodes.
    pub(crate) fn has_keys(&self) -> bool {
        self.dialer.has_keys()
    }

    /// Returns the addresses of the name servers.
    pub(crate) fn namesrvs(&self) -> impl Iterator<Item = &str> {
        self.namesrvs.iter().map(|namesrv| namesrv.address())
    }

    /// Returns the cluster's Raft groups as last seen, without querying the name servers.
    pub(crate) fn known(&self) -> Directory {
        Directory::of(&self.cluster, &self.own.now(), self.listings.lock().as_deref())
    }

    /// Queries all name servers, and returns the cluster's Raft groups. Closes the connections to
    /// members that have left.
    pub(crate) async fn look_up(&self) -> Directory {
        let ask = |namesrv: Arc<NameServer>| async move { namesrv.cluster_info().await };
        let answers = self.namesrvs.iter().cloned().map(ask).collect::<JoinSet<_>>().join_all().await;
        let listings: Vec<_> = answers.into_iter().flatten().collect();
        if !listings.is_empty() {
            *self.listings.lock() = Some(listings);
        }
        let directory = self.known();
        let in_use: BTreeSet<_> = directory.members().chain(self.namesrvs()).collect();
        self.links.lock().retain(|address, _| in_use.contains(address.as_str()));
        directory
    }

    /// Returns the link to a member or a name server. It connects at its first use.
    pub(crate) fn link(&self, address: &str) -> Arc<Link> {
        let new = || Arc::new(Link::new(address.to_owned(), self.dialer.clone()));
        Arc::clone(self.links.lock().entry(address.to_owned()).or_insert_with(new))
    }
}

impl Directory {
    /// Merges the name servers' lists of brokers with the members of this node's own Raft groups.
    fn of(cluster: &str, own: &[Arc<Identity>], listings: Option<&[ClusterInfo]>) -> Self {
        let mut groups = BTreeMap::<String, Group>::new();
        let listed = listings.into_iter().flatten().flat_map(|listing| listing.broker_addr_table.values());
        for broker in listed.filter(|broker| broker.cluster == cluster) {
            let group = groups.entry(broker.broker_name.clone()).or_default();
            group.others.extend(broker.broker_addrs.values().cloned());
            group.leaders.extend(broker.leader_addr().map(str::to_owned));
        }
        for identity in own {
            let group = groups.entry(identity.broker_name.clone()).or_default();
            let other_ids = identity.members.ids().into_iter().filter(|id| *id != identity.raft_id);
            group.others.extend(other_ids.filter_map(|id| identity.address_of(id)));
            group.others.remove(&identity.advertised);
        }
        Self { groups, is_listed: listings.is_some() }
    }

    /// Returns the addresses of all members on other nodes.
    pub(crate) fn members(&self) -> impl Iterator<Item = &str> {
        self.groups.values().flat_map(|group| &group.others).map(String::as_str)
    }

    /// Returns the addresses of the leaders on other nodes. A group without a listed leader
    /// contributes all its members.
    pub(crate) fn leaders(&self) -> impl Iterator<Item = &str> {
        self.groups.values().flat_map(|group| {
            let may_lead = |address: &&String| group.leaders.is_empty() || group.leaders.contains(*address);
            group.others.iter().filter(may_lead).map(String::as_str)
        })
    }
}

impl Group {
    /// Returns the members on other nodes, starting with the listed leader.
    pub(crate) fn leader_first(&self) -> impl Iterator<Item = &str> {
        self.others.intersection(&self.leaders).chain(self.others.difference(&self.leaders)).map(String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use ledgermq_broker::identity::Members;
    use ledgermq_protocol::route::BrokerData;

    use super::*;

    /// Builds a name server's list of brokers from tuples of cluster, broker name, broker id and
    /// address.
    fn listing(brokers: &[(&str, &str, i64, &str)]) -> ClusterInfo {
        let data = |(cluster, name, id, address): &(&str, &str, i64, &str)| {
            let broker_addrs = [(*id, (*address).to_owned())].into();
            let (cluster, broker_name) = ((*cluster).to_owned(), (*name).to_owned());
            (broker_name.clone(), BrokerData { broker_addrs, broker_name, cluster, ..BrokerData::default() })
        };
        ClusterInfo { broker_addr_table: brokers.iter().map(data).collect(), ..ClusterInfo::default() }
    }

    /// The access table must reach a member that only a name server or only the local log lists. It
    /// must never reach a broker of another cluster.
    #[test]
    fn the_directory_merges_the_log_and_all_name_servers() {
        let own = [Arc::new(Identity {
            cluster: "ours".into(),
            broker_name: "a".into(),
            raft_id: 1,
            advertised: "a:1".into(),
            listeners: Default::default(),
            store_host: ([127, 0, 0, 1], 1).into(),
            peer: String::new(),
            members: Members::of_config([(1, "a:1".to_owned()), (2, "a:2".to_owned())]),
        })];
        let unlisted = Directory::of("ours", &own, None);
        assert!(!unlisted.is_listed);
        assert_eq!(Vec::from_iter(unlisted.leaders()), ["a:2"]);

        let listings = [
            listing(&[("ours", "a", 0, "a:1"), ("ours", "b", 1, "b:1"), ("theirs", "c", 0, "c:1")]),
            listing(&[("ours", "b", 0, "b:2")]),
        ];
        let directory = Directory::of("ours", &own, Some(&listings));
        assert_eq!(Vec::from_iter(directory.members()), ["a:2", "b:1", "b:2"]);
        assert_eq!(Vec::from_iter(directory.leaders()), ["b:2"]);
        assert_eq!(Vec::from_iter(directory.groups["b"].leader_first()), ["b:2", "b:1"]);
    }
}
