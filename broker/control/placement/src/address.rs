//! The stable addresses: one for each Raft group, which outlives the group's leaders. See
//! docs/internals/stable-addresses.md.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use serde::{Deserialize, Serialize};

/// Distance between the ports of two groups.
const PORT_STEP: u16 = 10;

/// Old Java clients connect this far below a port.
pub(crate) const VIP_DISTANCE: u16 = 2;

/// The operator's choice of stable addresses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StableSetting {
    /// Where the addresses are.
    pub hosts: StableHosts,
    /// The first group's port. Each further group adds 10. The members listen on that port too.
    pub port: u16,
    /// The balancer's host for the clients of each named listener.
    pub listeners: BTreeMap<String, String>,
}

/// The hosts of the stable addresses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum StableHosts {
    /// The host name or IP address of a load balancer.
    Balancer(String),
    /// The first and the last of a range of floating IP addresses, one for each group.
    Floating(IpAddr, IpAddr),
}

/// The stable addresses of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StableAddresses {
    /// The operator's choice.
    pub setting: StableSetting,
    /// Each group's place among the addresses, from 0. A retired group keeps its place, because old
    /// clients name no broker in a send.
    pub(crate) positions: BTreeMap<String, u16>,
}

/// The stable address of one group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StableAddress {
    /// The host name or IP address. An IPv6 address has brackets.
    pub host: String,
    /// The port, which is the same at the host and at the members.
    pub port: u16,
    /// The host for the clients of each named listener.
    pub listeners: BTreeMap<String, String>,
}

impl StableAddress {
    /// Returns the port that old Java clients use instead.
    pub fn vip_port(&self) -> u16 {
        self.port - VIP_DISTANCE
    }
}

impl std::fmt::Display for StableAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

/// What a member knows about its group's stable address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum StableState {
    /// The member has not tried the address for long enough to tell.
    Checking,
    /// The address leads to the group.
    Works,
    /// The address belongs to the member's own machine, so only other members can try it.
    OnThisMachine,
    /// The member does not lead, and waits for the clients of that address to leave.
    Pauses,
    /// No member answers at the address.
    NoAnswer,
    /// The group with this broker name answers at the address.
    OtherGroup(String),
    /// The member cannot listen on the address's port, for this reason.
    CannotListen(String),
}

/// How a load balancer reaches a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Entrance {
    /// The host that the node advertises to clients.
    pub host: String,
    /// The IP address of `http_listen`, unless that is a wildcard.
    pub probe_ip: Option<IpAddr>,
    /// The port of `http_listen`.
    pub probe_port: u16,
    /// Whether the probes need TLS.
    pub needs_tls: bool,
}

impl StableAddresses {
    /// Returns a group's address, or `None` if the range of ports or IP addresses has none left.
    pub fn of(&self, group: &str) -> Option<StableAddress> {
        let (StableSetting { hosts, port, listeners }, position) = (&self.setting, *self.positions.get(group)?);
        let host = match hosts {
            StableHosts::Balancer(host) => host.clone(),
            StableHosts::Floating(first, last) => match ip_after(*first, position).filter(|ip| ip <= last)? {
                IpAddr::V4(ip) => ip.to_string(),
                IpAddr::V6(ip) => format!("[{ip}]"),
            },
        };
        let port = port.checked_add(position.checked_mul(PORT_STEP)?)?;
        Some(StableAddress { host, port, listeners: listeners.clone() })
    }
}

fn ip_after(first: IpAddr, distance: u16) -> Option<IpAddr> {
    Some(match first {
        IpAddr::V4(ip) => Ipv4Addr::from_bits(ip.to_bits().checked_add(distance.into())?).into(),
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits().checked_add(distance.into())?).into(),
    })
}
