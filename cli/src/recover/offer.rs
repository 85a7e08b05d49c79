//! An offer describes a survivor's data folder to the other survivors.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use ledgermq_bootstrap::config::{BrokerConfig, GroupConfig, NodeIdentity, canonical};
use ledgermq_dledger::salvage::{EntryId, Examined};
use ledgermq_dledger::{MemberInfo, RaftId};
use ledgermq_node::salvage::StoppedNode;
use ledgermq_placement::{GroupState, Layout};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// What the recovered groups are for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Purpose {
    #[default]
    TakeOver,
    /// A take-over of all groups by the nodes of one site.
    FailOver,
    Rehearsal,
}

/// One survivor's data folder, and the options of its command.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Offer {
    pub(super) purpose: Purpose,
    pub(super) keeps_offsets: bool,
    /// The sorted Raft addresses of all survivors.
    pub(super) survivors: Vec<String>,
    pub(super) cluster_id: Uuid,
    pub(super) name: String,
    /// The Raft address in the identity file.
    pub(super) recorded_address: String,
    /// The replicas, by broker name.
    pub(super) replicas: BTreeMap<String, Held>,
    /// The client addresses of the members of each group that the survivor has heard of.
    pub(super) contacts: BTreeMap<String, BTreeSet<String>>,
    pub(super) retired: BTreeSet<String>,
    /// The Raft addresses of the cluster's nodes, by site. Empty while no replica is complete.
    pub(super) sites: BTreeMap<String, BTreeSet<String>>,
    /// The highest bound on the standby site's lag that a replica has applied.
    pub(super) lag_max_ms: Option<u64>,
}

/// A survivor's replica of one group.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Held {
    /// The group's id in the identity file.
    pub(super) listed_id: Uuid,
    /// The group's id in the replica. It differs after an interrupted recovery.
    pub(super) id: Uuid,
    /// The group's earlier ids, oldest first.
    pub(super) replaces: Vec<Uuid>,
    pub(super) replaced_by: Option<Uuid>,
    /// Time of the recovery that has made the group, or 0.
    pub(super) recovered_ms: u64,
    pub(super) is_copy: bool,
    pub(super) replica: Uuid,
    pub(super) last: Entry,
    pub(super) committed: Entry,
    pub(super) is_stateless: bool,
    /// The format level of the replica's state.
    pub(super) level: u32,
    /// Whether the replica would abstain from elections.
    pub(super) has_doubts: bool,
    /// The replicas of the voters. A joint configuration has two such sets.
    pub(super) electorates: Vec<BTreeSet<Uuid>>,
    /// The Raft addresses of the members.
    pub(super) peers: BTreeSet<String>,
}

/// An [`EntryId`] as the survivors exchange it, in the same order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) term: u64,
    pub(super) index: u64,
    pub(super) chain: u32,
}

impl From<EntryId> for Entry {
    fn from(EntryId { term, index, chain }: EntryId) -> Entry {
        Entry { term, index, chain }
    }
}

impl From<Entry> for EntryId {
    fn from(Entry { term, index, chain }: Entry) -> EntryId {
        EntryId { term, index, chain }
    }
}

impl Offer {
    /// Examines the replicas of `node`.
    pub(super) fn make(
        node: &StoppedNode,
        config: &BrokerConfig,
        identity: &NodeIdentity,
        survivors: &[String],
        purpose: Purpose,
    ) -> Result<Offer> {
        let mut offer = Offer {
            purpose,
            survivors: Vec::from_iter(BTreeSet::from_iter(survivors.iter().map(|address| canonical(address)))),
            cluster_id: identity.cluster_id,
            name: identity.name.clone(),
            recorded_address: canonical(&identity.raft),
            ..Offer::default()
        };
        for group in &config.groups {
            let found = node.examine(group).with_context(|| {
                format!(
                    "cannot use the replica of {}. If it is beyond repair, move its folder out of {}, and run this \
                     command again",
                    group.name,
                    config.data_dir.display()
                )
            })?;
            let members = found.as_ref().map(|(examined, ..)| members(group, examined)).unwrap_or_default();
            let clients = members.values().map(|member| member.client.clone());
            let listed_clients = group.members.iter().map(|member| member.broker.clone());
            offer.contacts.entry(group.name.clone()).or_default().extend(clients.chain(listed_clients));
            if let Some((examined, layout, level)) = found {
                offer.take_in(layout, &examined);
                offer.replicas.insert(group.name.clone(), Held::new(group, examined, &members, level));
            }
        }
        Ok(offer)
    }

    fn take_in(&mut self, layout: Layout, Examined { identity, membership, .. }: &Examined) {
        self.lag_max_ms = self.lag_max_ms.max(layout.lag_max_ms());
        // A replica that still copies its log has an old layout, which may lack all other standbys.
        // A voter's copy is finished. After a restore or an interrupted recovery, it is not listed.
        let is_listed =
            layout.groups.values().flat_map(|group| &group.members).any(|it| it.replica == identity.replica);
        let is_recent = is_listed || membership.voters.contains(&identity.raft_id);
        for address in layout.nodes.keys().filter(|address| is_recent && layout.has_node(address)) {
            if let Some(site) = layout.site_of(address) {
                self.sites.entry(site.to_owned()).or_default().insert(address.clone());
            }
        }
        for (name, group) in layout.groups {
            if group.state == GroupState::Retired {
                self.retired.insert(name);
            } else if !group.members.is_empty() {
                self.contacts.entry(name).or_default().extend(group.members.into_iter().map(|member| member.client));
            }
        }
    }

    /// Returns the Raft addresses of this node, and of the members of its groups.
    pub(super) fn member_addresses(&self) -> BTreeSet<&str> {
        let peers = self.replicas.values().flat_map(|held| &held.peers);
        peers.chain([&self.recorded_address]).map(String::as_str).collect()
    }
}

impl Held {
    fn new(group: &GroupConfig, examined: Examined, members: &BTreeMap<RaftId, MemberInfo>, level: u32) -> Held {
        let Examined { identity, origin, membership, .. } = examined;
        let replicas = |voters: &Vec<RaftId>| voters.iter().filter_map(|id| Some(members.get(id)?.replica)).collect();
        let halves = [&membership.voters, &membership.voters_outgoing];
        let peers = members.values().filter(|member| !member.peer.is_empty());
        Held {
            listed_id: group.id,
            id: identity.group.0,
            replaces: origin.iter().flat_map(|origin| &origin.replaces).map(|id| id.0).collect(),
            replaced_by: examined.replaced_by.map(|id| id.0),
            recovered_ms: origin.as_ref().map_or(0, |origin| origin.recovered_ms),
            is_copy: origin.is_some_and(|origin| origin.is_copy),
            replica: identity.replica,
            last: examined.last.into(),
            committed: examined.committed.into(),
            is_stateless: examined.is_stateless,
            level,
            has_doubts: !examined.doubts.is_none(),
            electorates: halves.into_iter().filter(|voters| !voters.is_empty()).map(replicas).collect(),
            peers: peers.map(|member| canonical(&member.peer)).collect(),
        }
    }

    /// Whether the replica can become a voter. A new one has no entry yet.
    pub(super) fn is_usable(&self) -> bool {
        !self.is_stateless && self.last.index > 0
    }

    /// Whether an interrupted recovery has left the replica, so that its node cannot start.
    pub(super) fn is_unfinished(&self) -> bool {
        self.id != self.listed_id
    }
}

/// Returns a replica's members. The log lacks the founders' addresses until the first change of
/// members, so those come from the identity file.
fn members(group: &GroupConfig, examined: &Examined) -> BTreeMap<RaftId, MemberInfo> {
    let mut members = examined.membership.members.clone();
    for (raft_id, member) in members.iter_mut().filter(|(_, member)| member.peer.is_empty()) {
        if let Some(listed) = group.member(*raft_id) {
            (member.peer, member.client) = (listed.raft.clone(), listed.broker.clone());
        }
    }
    members
}
