//! The record of a birth: the seeds' common settings, and one promise of each seed. All ids of the
//! cluster derive from the promises, so a seed with a new promise leads to different ids.

use std::collections::BTreeMap;

use ledgermq_dledger::log::{GroupFormat, Layout};
use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};
use uuid::{Builder, Uuid};

use crate::Blueprint;
use crate::config::{GROUPS_MAX, MEMBERS_MAX, MemberConfig, group_name};

/// The settings that must be equal on all seeds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    /// Name of the cluster.
    pub cluster: String,
    /// The Raft address (`host:port`) of each seed. The order gives the Raft ids.
    pub seeds: Vec<String>,
    /// Number of groups to create.
    pub group_count: usize,
    /// Size of the groups' log segments.
    pub segment_bytes: u64,
    /// Further config keys with their values. The values are sent in plain text.
    pub shared: BTreeMap<String, String>,
}

/// A config key whose value differs between this node and another.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Difference {
    pub(super) key: String,
    pub(super) ours: String,
    pub(super) theirs: String,
}

impl Terms {
    /// Returns the first config key whose value differs from that in `theirs`.
    pub(super) fn difference(&self, theirs: &Terms) -> Option<Difference> {
        if self == theirs {
            return None;
        }
        let differing = |key: &str, value: &dyn Fn(&Terms) -> String| {
            let (ours, theirs) = (value(self), value(theirs));
            (ours != theirs).then(|| Difference { key: key.to_owned(), ours, theirs })
        };
        let shared = |key: &String| {
            differing(key, &|terms| terms.shared.get(key).map_or("(unset)".to_owned(), |value| format!("{value:?}")))
        };
        differing("cluster", &|terms| format!("{:?}", terms.cluster))
            .or_else(|| differing("seeds", &|terms| format!("{:?}", terms.seeds)))
            .or_else(|| differing("group_count", &|terms| terms.group_count.to_string()))
            .or_else(|| differing("segment_bytes", &|terms| terms.segment_bytes.to_string()))
            .or_else(|| self.shared.keys().chain(theirs.shared.keys()).find_map(shared))
    }

    /// Whether groups can be created on these terms.
    pub(super) fn are_valid(&self) -> bool {
        (1..=MEMBERS_MAX).contains(&self.seeds.len())
            && (1..=GROUPS_MAX).contains(&self.group_count)
            && Layout { segment_size: self.segment_bytes }.is_valid()
    }
}

/// The address that a node advertises to the clients of one group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientAddress {
    /// The host, with brackets around an IPv6 address. `None` stands for the host of the node's
    /// entry in `seeds`, which the node learns only by asking the seeds.
    pub host: Option<String>,
    /// The port.
    pub port: u16,
}

impl ClientAddress {
    /// Returns `host:port` for the node whose Raft address is `seed`.
    pub(super) fn at(&self, seed: &str) -> String {
        let seed_host = seed.rsplit_once(':').map_or(seed, |(host, _)| host);
        format!("{}:{}", self.host.as_deref().unwrap_or(seed_host), self.port)
    }
}

/// One seed's offer to be a founder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Promise {
    /// The random id of the seed's data folder. A wiped folder gets a new id.
    pub(super) id: Uuid,
    /// Name of the node.
    pub(super) name: String,
    /// Highest data format level that the node's program supports.
    pub(super) level: u32,
    /// The node's client address in each group.
    pub(super) clients: Vec<ClientAddress>,
}

impl Promise {
    /// Whether groups can be created from this promise on `terms`.
    pub(super) fn fits(&self, terms: &Terms) -> bool {
        self.level >= 1 && self.clients.len() == terms.group_count
    }
}

/// What the seeds agree on: everything that the creation of the replicas needs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The seeds' common settings at the time of the birth.
    pub terms: Terms,
    /// The promises, in the order of the seeds.
    pub(super) promises: Vec<Promise>,
}

impl Record {
    /// Returns the id of the cluster.
    pub fn cluster_id(&self) -> Uuid {
        self.derive(0, 0)
    }

    /// Returns the replicas of the seed at `place`, in the order of their slots. Each seed is a
    /// member of each group, and the seeds lead in turn.
    pub fn replicas(&self, place: usize) -> Vec<Blueprint> {
        let group = |slot: usize| {
            let number = slot as u64 + 1;
            let member = |(raft_id, (seed, promise)): (u64, (&String, &Promise))| MemberConfig {
                raft_id,
                replica: self.derive(number, raft_id),
                raft: seed.clone(),
                broker: promise.clients[slot].at(seed),
            };
            let members: Vec<_> = (1..).zip(self.terms.seeds.iter().zip(&self.promises)).map(member).collect();
            let founders = Blueprint::founders_of(&members);
            Blueprint {
                cluster_id: self.cluster_id(),
                name: group_name(slot),
                id: self.derive(number, 0),
                format: self.format(),
                own: founders[place],
                founders,
                members,
                preferred_leader: Some((slot % self.promises.len()) as u64 + 1),
            }
        };
        (0..self.terms.group_count).map(group).collect()
    }

    /// Returns the format of the groups. The level is the highest that every seed supports.
    pub(super) fn format(&self) -> GroupFormat {
        let level = self.promises.iter().map(|promise| promise.level).min().expect("a valid record has a promise");
        GroupFormat { segment_size: self.terms.segment_bytes, level }
    }

    /// Returns the position of the seed whose data folder has this id.
    pub(super) fn place_of(&self, id: Uuid) -> Option<usize> {
        self.promises.iter().position(|promise| promise.id == id)
    }

    /// Returns the position of a data folder that has decided on this record.
    pub(super) fn own_place(&self, id: Uuid) -> usize {
        self.place_of(id).expect("a folder decides only on a record with its promise")
    }

    /// Whether the record is complete. Each record from a file or a peer must pass this check.
    pub(super) fn is_valid(&self) -> bool {
        self.terms.are_valid()
            && self.promises.len() == self.terms.seeds.len()
            && self.promises.iter().all(|promise| promise.fits(&self.terms))
    }

    /// Derives an id from all promises. Groups and members count from 1, and 0 stands for none.
    fn derive(&self, group: u64, member: u64) -> Uuid {
        let mut hash = Context::new(&SHA256);
        // Names and addresses count too. Machines that were cloned before their birth have equal
        // promises, and may found separate clusters.
        hash.update(&[self.terms.cluster.as_bytes(), b"\0"].concat());
        for (promise, seed) in self.promises.iter().zip(&self.terms.seeds) {
            hash.update(&[promise.id.as_bytes(), seed.as_bytes(), b"\0", promise.name.as_bytes(), b"\0"].concat());
        }
        hash.update(&group.to_le_bytes());
        hash.update(&member.to_le_bytes());
        let bytes = *hash.finish().as_ref().first_chunk().expect("SHA-256 has 32 bytes");
        Builder::from_random_bytes(bytes).into_uuid()
    }
}
