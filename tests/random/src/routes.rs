//! Asks the name servers where the Raft groups are.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use ledgermq_tests::cluster::cluster_info_by;
use ledgermq_tests::site::Site;
use ledgermq_tests::wire::Connection;

use crate::operator::text;

/// The client addresses of one Raft group.
#[derive(Debug, Clone, Default)]
pub(crate) struct Listed {
    pub(crate) leader: Option<String>,
    /// All listed members, the leader first.
    pub(crate) members: Vec<String>,
}

/// Returns the Raft groups that the first answering name server lists.
pub(crate) fn groups(site: &Site) -> Result<BTreeMap<String, Listed>> {
    let info = cluster_info_by(&site.namesrvs(), Connection::open_impatient)?;
    let mut groups = BTreeMap::new();
    for (name, group) in info["brokerAddrTable"].as_object().context("the cluster info has no brokers")? {
        let addresses = group["brokerAddrs"].as_object().context("a broker name has no addresses")?;
        let listed = Listed { leader: addresses.get("0").map(text), members: addresses.values().map(text).collect() };
        groups.insert(name.clone(), listed);
    }
    Ok(groups)
}

/// Returns the machine of an address such as `10.86.0.4:10911`.
pub(crate) fn machine_at(address: &str) -> Option<u8> {
    address.split(':').next()?.rsplit('.').next()?.parse().ok()
}

/// Returns the machine of a node's name, such as `mq-4`.
pub(crate) fn machine_named(name: &str) -> Option<u8> {
    name.strip_prefix("mq-")?.parse().ok()
}
