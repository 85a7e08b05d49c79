//! The identity file of a seeded node: the ids and groups that its birth or its joining decided.
//!
//! The file lies in the data folder, so the operator's config is never rewritten. At each start the
//! node combines both into a [`BrokerConfig`].

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::Path;

use ledgermq_security::whole_file::{self, Readers};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::error::one_line;
use super::history::History;
use super::seeded::{group_name, without_group_prefix};
use super::validate::check;
use super::{BrokerConfig, ConfigError, GROUPS_MAX, GroupConfig, HostPort, ListenerConfig, MemberConfig, SeededConfig};

/// The contents of the identity file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeIdentity {
    /// Name of the cluster.
    pub cluster: String,
    /// UUID of the cluster.
    pub cluster_id: Uuid,
    /// Number of the node, for operators.
    pub node_id: u64,
    /// Name of the node that the data folder belongs to.
    pub name: String,
    /// Address (`host:port`) at which the other nodes reach this node for Raft traffic. Each start
    /// checks it: see [`SeededConfig::moved`].
    pub raft: String,
    /// What the node remembers in order to create no replica twice.
    #[serde(default, skip_serializing_if = "History::is_empty")]
    pub history: History,
    /// The groups of which the node holds a replica.
    pub groups: Vec<GroupIdentity>,
}

/// One replica of a seeded node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupIdentity {
    /// Broker name of the group.
    pub name: String,
    /// UUID of the group.
    pub id: Uuid,
    /// Raft id of this node's replica.
    pub raft_id: u64,
    /// Position of the group among the node's ports, from 0.
    pub slot: usize,
    /// Raft id of the member that should lead.
    pub preferred_leader: Option<u64>,
    /// The client address, if it is not the slot's.
    pub listen: Option<SocketAddr>,
    /// The advertised client address, if it is not the slot's.
    pub advertise: Option<String>,
    /// The members at the time that the replica was created.
    pub members: Vec<MemberConfig>,
}

impl GroupIdentity {
    /// Returns the UUID of this node's replica.
    pub fn replica(&self) -> Option<Uuid> {
        self.members.iter().find(|member| member.raft_id == self.raft_id).map(|own| own.replica)
    }
}

impl NodeIdentity {
    /// Name of the identity file in the data folder.
    pub const FILE: &str = "identity.toml";

    /// Reads the identity file of a data folder. Returns `None` if there is no such file.
    ///
    /// # Errors
    /// [`ConfigError::Identity`] if the file is unreadable or damaged.
    pub fn read(data_dir: &Path) -> Result<Option<Self>, ConfigError> {
        let path = data_dir.join(Self::FILE);
        let read = match std::fs::read_to_string(&path) {
            Ok(text) => Self::from_text(&text),
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => Err(error.to_string()),
        };
        read.map(Some).map_err(|reason| ConfigError::Identity { path, reason })
    }

    /// Parses the text of an identity file.
    ///
    /// # Errors
    /// The reason why the text is no identity.
    pub fn from_text(text: &str) -> Result<Self, String> {
        let identity: Self = toml::from_str(text).map_err(|error| one_line(&error))?;
        match identity.groups.iter().find(|group| group.slot >= GROUPS_MAX) {
            Some(group) => Err(format!("the slot of {} is above {}", group.name, GROUPS_MAX - 1)),
            None => Ok(identity),
        }
    }

    /// Returns the text of the identity file.
    pub fn to_text(&self) -> String {
        let keys = toml::to_string(self).expect("an identity has only strings and small numbers");
        format!("# The ids of this node. Never copy this file or this folder to another node.\n{keys}")
    }

    /// Writes the identity file durably. A crash leaves the old file or the new one.
    ///
    /// # Errors
    /// [`ConfigError::Identity`] on any I/O error.
    pub fn write(&self, data_dir: &Path) -> Result<(), ConfigError> {
        let path = data_dir.join(Self::FILE);
        whole_file::replace(&path, self.to_text(), Readers::Anybody)
            .map_err(|error| ConfigError::Identity { path, reason: error.to_string() })
    }
}

impl SeededConfig {
    /// Combines these settings with a node's identity.
    ///
    /// # Errors
    /// [`ConfigError`] if the identity is that of another node or cluster, or the result is
    /// invalid.
    pub fn resolve(&self, identity: &NodeIdentity) -> Result<BrokerConfig, ConfigError> {
        let folder = self.shared.data_dir.display();
        let mend = format!(
            "the data folder {folder} belongs to the cluster {:?}, and a cluster cannot be renamed: correct cluster \
             or data_dir",
            identity.cluster
        );
        check(identity.cluster == self.shared.cluster, "cluster", format!("{:?}", self.shared.cluster), &mend)?;
        let mend = format!(
            "the data folder {folder} belongs to the node {0:?}. A copied data folder must never run: empty it, and \
             let this node join. If this is that node under a new host name, set name = {0:?}",
            identity.name
        );
        check(identity.name == self.name, "name", format!("{:?}", self.name), &mend)?;
        let groups = identity.groups.iter().map(|group| self.group(&identity.raft, group)).collect::<Result<_, _>>()?;
        let (cluster_id, node_id) = (identity.cluster_id, identity.node_id);
        let raft_address = identity.raft.clone();
        let first_slot =
            Some(ListenerConfig { listen: self.listen_of(0)?, advertise: self.client_address(&raft_address, 0) });
        let config = BrokerConfig { cluster_id, node_id, groups, raft_address, first_slot, ..self.shared.clone() };
        config.validate().map_err(without_group_prefix)?;
        Ok(config)
    }

    /// Returns the unused slots that a new replica may take at `now_ms`.
    pub fn free_slots(&self, identity: &NodeIdentity, now_ms: u64) -> Vec<usize> {
        let mut free = self.unused_slots(identity);
        free.retain(|slot| !identity.history.is_resting(*slot, now_ms));
        free
    }

    /// Returns the slots without a replica, the one that has been free for longest first. A slot is
    /// left out if the config gives it no usable ports.
    pub(crate) fn unused_slots(&self, identity: &NodeIdentity) -> Vec<usize> {
        let has_ports = |slot: &usize| {
            let mut grown = identity.clone();
            grown.groups.push(GroupIdentity { name: "@new".to_owned(), id: Uuid::max(), ..self.placeholder(*slot) });
            self.resolve(&grown).is_ok()
        };
        let is_unused = |slot: &usize| identity.groups.iter().all(|group| group.slot != *slot);
        let mut free = Vec::from_iter((0..self.replicas_max).filter(is_unused).filter(has_ports));
        free.sort_by_key(|slot| identity.history.freed_ms(*slot));
        free
    }

    pub(super) fn group(&self, own_raft: &str, group: &GroupIdentity) -> Result<GroupConfig, ConfigError> {
        let listen = group.listen.map_or_else(|| self.listen_of(group.slot), Ok)?;
        Ok(GroupConfig {
            name: group.name.clone(),
            id: group.id,
            raft_id: group.raft_id,
            listen,
            advertise: Some(group.advertise.clone().unwrap_or_else(|| self.client_address(own_raft, group.slot))),
            preferred_leader: group.preferred_leader,
            flush: None,
            listeners: self.listeners_of(group.slot)?,
            members: group.members.clone(),
        })
    }

    /// Returns the identity of a node that is now reached at `raft`. The client addresses that a
    /// group has on the node's former host move too, and keep their ports.
    pub fn moved(&self, identity: &NodeIdentity, raft: &str) -> NodeIdentity {
        let former = HostPort::parse(&identity.raft);
        let mut moved = NodeIdentity { raft: raft.to_owned(), ..identity.clone() };
        for group in &mut moved.groups {
            let of_slot = self.client_address(raft, group.slot);
            if let Some(listen) = &mut group.listen
                && former.as_ref().and_then(HostPort::ip) == Some(listen.ip())
            {
                listen.set_ip(self.shared.groups[0].listen.ip());
            }
            if let Some(told) = group.advertise.as_deref().and_then(HostPort::parse)
                && former.as_ref().is_some_and(|former| former.host == told.host)
                && let Some(now) = HostPort::parse(&of_slot)
            {
                group.advertise = told.port.map(|port| format!("{}:{port}", now.host));
            }
            for own in group.members.iter_mut().filter(|member| member.raft_id == group.raft_id) {
                (own.raft, own.broker) = (raft.to_owned(), group.advertise.clone().unwrap_or_else(|| of_slot.clone()));
            }
        }
        moved
    }

    /// Returns the identity that [`Self::resolve`] turns into the ids and groups of `config`. It
    /// keeps the slots of `old`, and stores only addresses that these settings do not yield.
    ///
    /// # Errors
    /// [`ConfigError`] if `config` is invalid, or has a setting that would be lost.
    pub fn identity_of(&self, config: &BrokerConfig, old: Option<&NodeIdentity>) -> Result<NodeIdentity, ConfigError> {
        BrokerConfig { insecure: true, ..config.clone() }.validate()?;
        let first = &config.groups[0];
        let own = first.member(first.raft_id).expect("a valid group lists this node");
        let raft = old.map_or(&own.raft, |old| &old.raft).clone();
        let known = |name: &str| old?.groups.iter().find(|group| group.name == name);
        let has_port = |slot: &usize, port| self.listen_of(*slot).is_ok_and(|listen| listen.port() == port);
        let mut free: BTreeSet<usize> = (0..GROUPS_MAX).collect();
        let mut slots = Vec::new();
        for group in &config.groups {
            let by_port = || free.iter().copied().find(|slot| has_port(slot, group.listen.port()));
            let slot = known(&group.name).map(|known| known.slot).or_else(by_port);
            slots.push(slot.filter(|slot| free.remove(slot)));
        }
        let mut groups = Vec::new();
        for (group, slot) in config.groups.iter().zip(slots) {
            let mend = format!(
                "{} has its own flush, but a config with seeds has one flush for all groups: make the two equal",
                group.name
            );
            check(group.flush.is_none_or(|own| own == self.shared.flush), "flush", "different", &mend)?;
            let slot = slot.or_else(|| free.pop_first()).expect("a valid config has no more groups than slots");
            groups.push(GroupIdentity {
                name: group.name.clone(),
                id: group.id,
                raft_id: group.raft_id,
                slot,
                preferred_leader: group.preferred_leader,
                listen: (!has_port(&slot, group.listen.port())).then_some(group.listen),
                advertise: Some(group.advertised()).filter(|told| *told != self.client_address(&raft, slot)),
                members: group.members.clone(),
            });
        }
        let (cluster, name) = (config.cluster.clone(), self.name.clone());
        let history = old.map(|old| old.history.clone()).unwrap_or_default();
        Ok(NodeIdentity {
            cluster,
            cluster_id: config.cluster_id,
            node_id: config.node_id,
            name,
            raft,
            history,
            groups,
        })
    }
}

/// Gives each of the groups `names` a slot. A founding group gets the slot that it has on the
/// seeds, so that its ports are the same on all nodes. Returns `None` for too many groups.
pub fn slots_of(names: &[&str]) -> Option<Vec<usize>> {
    let usual = |name: &str| (0..GROUPS_MAX).find(|slot| group_name(*slot) == name);
    let mut free = (0..GROUPS_MAX).filter(|slot| !names.contains(&group_name(*slot).as_str()));
    names.iter().map(|name| usual(name).or_else(|| free.next())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::FlushMode;
    use crate::config::seeded::tests::seeded;
    use crate::config::tests::{GOOD, parse};

    const LOCAL: &str = "seeds = ['127.0.0.1', '127.0.0.1:20912']\nraft_listen = '127.0.0.1:10912'";

    /// An adopted node must keep its ids and addresses, or its peers and clients lose it.
    #[test]
    fn a_listed_config_survives_the_identity_file() {
        let mut listed = parse(GOOD).unwrap();
        let listen = "127.0.0.1:7000".parse().unwrap();
        let odd = GroupConfig { name: "odd".to_owned(), id: Uuid::new_v4(), listen, ..listed.groups[0].clone() };
        listed.groups.insert(0, odd);
        let settings = seeded(LOCAL).unwrap();
        let identity = settings.identity_of(&listed, None).unwrap();
        let stored: Vec<_> = identity.groups.iter().map(|group| (group.slot, group.listen)).collect();
        assert_eq!(stored, [(1, Some(listen)), (0, None)]);

        let dir = tempfile::tempdir().unwrap();
        assert_eq!(NodeIdentity::read(dir.path()).unwrap(), None);
        identity.write(dir.path()).unwrap();
        let config = settings.resolve(&NodeIdentity::read(dir.path()).unwrap().unwrap()).unwrap();
        listed.groups.iter_mut().for_each(|group| group.advertise = Some(group.advertised()));
        assert_eq!((config.cluster_id, &config.groups), (listed.cluster_id, &listed.groups));
        assert_eq!(settings.identity_of(&config, Some(&identity)).unwrap(), identity);

        std::fs::write(dir.path().join(NodeIdentity::FILE), "cluster = ").unwrap();
        assert!(NodeIdentity::read(dir.path()).unwrap_err().to_string().contains("identity.toml"));
    }

    #[test]
    fn what_would_change_a_node_silently_is_refused() {
        let (mut listed, settings) = (parse(GOOD).unwrap(), seeded(LOCAL).unwrap());
        let identity = settings.identity_of(&listed, None).unwrap();
        let refusal = |identity: NodeIdentity| settings.resolve(&identity).unwrap_err().to_string();
        assert!(refusal(NodeIdentity { name: "other".to_owned(), ..identity.clone() }).contains("copied"));
        assert!(refusal(NodeIdentity { cluster: "other".to_owned(), ..identity }).contains("renamed"));
        listed.groups[0].flush = Some(FlushMode::Async);
        assert!(settings.identity_of(&listed, None).unwrap_err().to_string().contains("its own flush"));
    }

    /// No address of the former machine may stay in use, or the node cannot bind or be reached.
    #[test]
    fn a_moved_node_keeps_no_address_of_its_former_host() {
        let settings = seeded("seeds = ['10.0.0.9']\nlisten = '10.0.0.9:10911'\ninsecure = true").unwrap();
        let group = |slot: usize, own: Option<&str>| GroupIdentity {
            name: group_name(slot),
            id: Uuid::from_u128(slot as u128),
            raft_id: 4,
            slot,
            preferred_leader: None,
            listen: own.map(|own| own.parse().unwrap()),
            advertise: own.map(str::to_owned),
            members: vec![MemberConfig {
                raft_id: 4,
                replica: Uuid::nil(),
                raft: "10.0.0.1:10912".to_owned(),
                broker: "10.0.0.1:10911".to_owned(),
            }],
        };
        let identity = NodeIdentity {
            cluster: settings.shared.cluster.clone(),
            cluster_id: Uuid::nil(),
            node_id: 4,
            name: settings.name.clone(),
            raft: "10.0.0.1:10912".to_owned(),
            history: History::default(),
            groups: vec![group(0, None), group(1, Some("10.0.0.1:7000"))],
        };
        let moved = settings.moved(&identity, "10.0.0.9:10912");
        assert!(!moved.to_text().contains("10.0.0.1"), "{}", moved.to_text());
        let config = settings.resolve(&moved).unwrap();
        assert_eq!(
            Vec::from_iter(config.groups.iter().map(GroupConfig::advertised)),
            ["10.0.0.9:10911", "10.0.0.9:7000"]
        );
    }

    #[test]
    fn no_slot_beyond_the_limit_is_free() {
        let settings = seeded(&format!("{LOCAL}\ngroup_count = 1\nreplicas_max = 3")).unwrap();
        let identity = settings.identity_of(&parse(GOOD).unwrap(), None).unwrap();
        assert_eq!(settings.free_slots(&identity, 0), [1, 2]);
        assert!(seeded(&format!("{LOCAL}\ngroup_count = 4\nreplicas_max = 3")).is_err());
    }

    /// Old clients name no broker in a send, so a port must not pass quickly to another group.
    #[test]
    fn a_freed_slot_rests_and_then_comes_last() {
        let ports = "group_listen = ['127.0.0.1:10911', '127.0.0.1:7', '127.0.0.1:5557', '127.0.0.1:17']";
        let settings = seeded(&format!("{LOCAL}\ngroup_count = 1\n{ports}")).unwrap();
        let mut identity = settings.identity_of(&parse(GOOD).unwrap(), None).unwrap();
        assert_eq!(settings.free_slots(&identity, 0), [1, 3], "slot 2 has the port of the probes");
        identity.history.note_deleted(Uuid::nil(), 1, 1_000);
        assert_eq!(settings.free_slots(&identity, 2_000), [3]);
        assert_eq!(settings.free_slots(&identity, 1_000_000), [3, 1]);
        assert_eq!(NodeIdentity::from_text(&identity.to_text()), Ok(identity));
    }

    #[test]
    fn founding_groups_keep_their_slots() {
        assert_eq!(slots_of(&["aaa", "broker-a", "broker-c", "zzz"]), Some(vec![1, 0, 2, 3]));
        assert_eq!(slots_of(&["x"; GROUPS_MAX + 1]), None);
    }
}
