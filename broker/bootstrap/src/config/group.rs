//! `[[groups]]`: the replica groups of a node, with their client addresses and members.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use ledgermq_protocol::extension::{LISTENERS_MAX, ListenerAddresses};
use ledgermq_protocol::names;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::validate::{check, check_host_port};
use super::{ConfigError, FlushMode};

/// Maximum number of groups on one node. Each costs a port, a RocksDB instance and its open files.
pub const GROUPS_MAX: usize = 16;

/// Maximum number of members that a group is founded with, or grows to.
pub const MEMBERS_MAX: usize = 9;

/// Maximum number of members that a config lists. A full group has further ones while members are
/// replaced.
const LISTED_MEMBERS_MAX: usize = ledgermq_dledger::group::MEMBERS_MAX;

/// One replica group on this node. Clients see a group as one broker name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GroupConfig {
    /// Broker name under which clients see this Raft group; the same on all its replicas. For
    /// consumers that allocate queues by machine room (`AllocateMessageQueueByMachineRoom`), use
    /// the form `room@name`. Required; 1 to 127 characters of `A-Z a-z 0-9 _ - @`.
    pub name: String,
    /// UUID of the Raft group, generated when the group is created and the same on all its
    /// replicas. Required.
    pub id: Uuid,
    /// Raft id of this node's replica in the group. It must be the `raft_id` of one entry in
    /// `members`. Required; 1 or higher.
    pub raft_id: u64,
    /// Address (`ip:port`) on which this node accepts the group's clients. Each group needs its own
    /// port. Keep the port number minus 2 free as well, for `vip_channel`. Required.
    pub listen: SocketAddr,
    /// Address (`host:port`) that name servers give to clients for this replica. Its resolved IP
    /// address becomes part of the message ids. Must be set if `listen` is a wildcard address such
    /// as `0.0.0.0`. Default: the value of `listen`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advertise: Option<String>,
    /// Raft id of the replica that should lead the group whenever it is healthy; one of `members`.
    /// Give the groups of a cluster different preferred nodes to spread the load. Default: unset,
    /// so the elected replica stays leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preferred_leader: Option<u64>,
    /// When a send to this group is acknowledged: `"sync"` (on the disks of a majority) or
    /// `"async"` (in the page caches of a majority). Default: the node's top-level `flush`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub flush: Option<FlushMode>,
    /// Additional client listeners, by name, for clients that cannot reach `advertise`, for example
    /// from outside a container network. A client that queries a name server's listener of the same
    /// name gets that listener's address. Default: none; at most 4.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub listeners: BTreeMap<String, ListenerConfig>,
    /// All replicas of the Raft group at the time this node's replica was created, including that
    /// one. Once the log records the replicas and their addresses, the log overrides this list.
    /// Required; 1 to 16 entries.
    pub members: Vec<MemberConfig>,
}

/// A named listener of a group: `{ listen = "0.0.0.0:20911", advertise = "broker.example:10911" }`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ListenerConfig {
    /// Address (`ip:port`) on which this listener accepts clients. It needs its own port: the node
    /// recognises these clients by the port, and does not redirect them to addresses that they
    /// cannot reach. Required.
    pub listen: SocketAddr,
    /// Address (`host:port`) that name servers give to the clients of this listener. Required.
    pub advertise: String,
}

/// A member of a Raft group, as listed in the config.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MemberConfig {
    /// Raft id of the replica, unique within the group. Required; 1 or higher.
    pub raft_id: u64,
    /// UUID of the replica, generated when it is created. A peer that claims this Raft id with
    /// another UUID is refused. Required.
    pub replica: Uuid,
    /// Address (`host:port`) at which the other nodes reach this replica for Raft traffic.
    /// Required.
    pub raft: String,
    /// Address (`host:port`) at which clients reach this replica. Followers name this address in
    /// their responses while the replica leads. Required.
    pub broker: String,
}

impl GroupConfig {
    /// Returns the address that is advertised to clients.
    pub fn advertised(&self) -> String {
        self.advertise.clone().unwrap_or_else(|| self.listen.to_string())
    }

    /// Returns the advertised addresses of the named listeners.
    pub fn listener_addresses(&self) -> ListenerAddresses {
        let told = self.listeners.iter().map(|(name, listener)| (name.clone(), listener.advertise.clone()));
        ListenerAddresses(told.collect())
    }

    /// Returns all addresses on which the group accepts clients, each with the name of its key
    /// within the group's `[[groups]]` table.
    pub fn binds(&self) -> impl Iterator<Item = (String, SocketAddr)> + '_ {
        let named = self.listeners.iter().map(|(name, it)| (format!("listeners.{name}.listen"), it.listen));
        std::iter::once(("listen".to_owned(), self.listen)).chain(named)
    }

    /// Returns the member with this Raft id.
    pub fn member(&self, raft_id: u64) -> Option<&MemberConfig> {
        self.members.iter().find(|member| member.raft_id == raft_id)
    }

    pub(super) fn validate(&self, n: usize) -> Result<(), ConfigError> {
        let key = |name: &str| format!("groups[{n}].{name}");
        check_broker_name(&key("name"), &self.name)?;
        check(self.raft_id >= 1, &key("raft_id"), self.raft_id, "use a number of 1 or higher")?;
        check_host_port(&key("advertise"), &self.advertised())?;
        if self.advertise.is_none() && (self.listen.ip().is_unspecified() || self.listen.port() == 0) {
            return Err(ConfigError::Conflict {
                first: key("listen"),
                second: key("advertise"),
                mend: format!("clients cannot connect to {}: set advertise to host:port", self.listen),
            });
        }
        check(
            self.listeners.len() <= LISTENERS_MAX,
            &key("listeners"),
            self.listeners.len(),
            "configure at most 4 listeners",
        )?;
        for (name, listener) in &self.listeners {
            let right = ListenerAddresses::is_name(name);
            check(right, &key("listeners"), name, "use names of 1 to 32 letters, digits, '_' and '-'")?;
            check_host_port(&key(&format!("listeners.{name}.advertise")), &listener.advertise)?;
        }
        check(
            (1..=LISTED_MEMBERS_MAX).contains(&self.members.len()),
            &key("members"),
            self.members.len(),
            "list all members of the group (1 to 16), including this node",
        )?;
        for (m, member) in self.members.iter().enumerate() {
            let key = |name: &str| format!("groups[{n}].members[{m}].{name}");
            check(member.raft_id >= 1, &key("raft_id"), member.raft_id, "use a number of 1 or higher")?;
            check_host_port(&key("raft"), &member.raft)?;
            check_host_port(&key("broker"), &member.broker)?;
            if self.members[..m].iter().any(|other| other.raft_id == member.raft_id) {
                return Err(ConfigError::Value {
                    key: key("raft_id"),
                    value: member.raft_id.to_string(),
                    mend: "another member of the group has the same raft_id; give each member its own".to_owned(),
                });
            }
        }
        if let Some(preferred) = self.preferred_leader
            && self.member(preferred).is_none()
        {
            return Err(ConfigError::Conflict {
                first: key("preferred_leader"),
                second: key("members"),
                mend: format!(
                    "no member has raft_id {preferred}; use the raft_id of a member, or remove preferred_leader"
                ),
            });
        }
        if self.member(self.raft_id).is_none() {
            return Err(ConfigError::Conflict {
                first: key("raft_id"),
                second: key("members"),
                mend: format!("no member has raft_id {}; add this node to members", self.raft_id),
            });
        }
        Ok(())
    }
}

pub(super) fn check_broker_name(key: &str, name: &str) -> Result<(), ConfigError> {
    check(names::is_broker_name(name), key, format!("{name:?}"), names::BROKER_NAME_RULE)
}

#[cfg(test)]
mod tests {
    use crate::config::tests::{GOOD, parse};

    /// A broker name may contain `@`, because consumers that allocate by machine room only use
    /// brokers named `room@name`.
    #[test]
    fn a_broker_name_may_tell_the_machine_room() {
        let text = GOOD.replacen("broker-a", "room-1@broker-a", 1);
        assert_eq!(parse(&text).unwrap().groups[0].name, "room-1@broker-a");
    }
}
