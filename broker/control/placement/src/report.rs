//! What a node observes, and tells the balancer once a second. Reports are never stored.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::address::{Entrance, StableState};
use crate::layout::{Group, GroupState, Layout, Member, Newcomer, NodeAddress};
use crate::site::{Fork, OldReplica, SiteLag};

/// Time without a report after which a node is silent. A restart usually takes less.
pub const SILENT_AFTER_MS: u64 = 10_000;

/// Time that a node gets to open a replica after its start. Afterwards the replica is lost.
const LOST_AFTER_MS: u64 = 30_000;

/// All that the balancer has heard since it began to lead.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Reports {
    /// Time for which the balancer has listened. A node without a report has been silent that long.
    pub listened_ms: u64,
    /// The last report of each node.
    pub nodes: BTreeMap<NodeAddress, Heard>,
}

impl Reports {
    /// Returns the report of the node, unless it is too old to be used.
    pub fn fresh(&self, address: &str) -> Option<&NodeReport> {
        self.nodes.get(address).filter(|heard| heard.age_ms < SILENT_AFTER_MS).map(|heard| &heard.report)
    }

    /// Returns the time for which the node is known to have sent no report.
    pub fn silent_ms(&self, address: &str) -> u64 {
        self.nodes.get(address).map_or(self.listened_ms, |heard| heard.age_ms)
    }

    /// Whether the node is silent. A new balancer knows neither this nor the opposite at first.
    pub fn is_silent(&self, address: &str) -> bool {
        self.silent_ms(address) >= SILENT_AFTER_MS
    }

    /// Whether each node of `layout` has reported or is silent.
    pub fn covers(&self, layout: &Layout) -> bool {
        layout.nodes.keys().all(|address| self.fresh(address).is_some() || self.is_silent(address))
    }

    /// Returns the newest view of each group of `layout` that has a reporting leader.
    pub fn views(&self, layout: &Layout) -> BTreeMap<&str, &GroupView> {
        let is_current = |name: &str, view: &GroupView| {
            layout.groups.get(name).is_some_and(|group| group.id == view.id && group.members_index <= view.index)
        };
        // The newest view comes last, and so replaces the others.
        self.leaders().into_iter().filter(|(name, view)| is_current(name, view)).collect()
    }

    /// Returns the report of the replica on the node at `address`.
    pub fn replica(&self, address: &str, replica: Uuid) -> Option<&ReplicaReport> {
        self.fresh(address)?.replicas.iter().find(|open| open.replica == replica)
    }

    /// Returns all usable reports.
    pub(crate) fn all_fresh(&self) -> impl Iterator<Item = (&NodeAddress, &NodeReport)> {
        self.nodes.keys().filter_map(|address| Some((address, self.fresh(address)?)))
    }

    /// Returns the views of all leaders with their broker names, the oldest view first.
    pub(crate) fn leaders(&self) -> Vec<(&str, &GroupView)> {
        let replicas = self.all_fresh().flat_map(|(_, report)| &report.replicas);
        let mut views: Vec<_> = replicas.filter_map(|it| Some((it.group.as_str(), it.leads.as_ref()?))).collect();
        views.sort_by_key(|(_, view)| view.index);
        views
    }

    /// Whether the member's node has run for long without the member's replica.
    pub(crate) fn has_lost(&self, member: &Member) -> bool {
        self.fresh(&member.node).is_some_and(|report| report.uptime_ms >= LOST_AFTER_MS)
            && self.replica(&member.node, member.replica).is_none()
    }

    /// Whether the founder's node is silent, or says that it will not create the replica.
    pub(crate) fn cannot_found(&self, founder: &Newcomer) -> bool {
        let refuses = |it: &NodeReport| it.folder != Some(founder.folder) || it.refused.contains_key(&founder.replica);
        self.is_silent(&founder.node) || self.fresh(&founder.node).is_some_and(refuses)
    }
}

/// A report with its age.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Heard {
    /// Time since the report arrived.
    pub age_ms: u64,
    /// The report.
    pub report: NodeReport,
}

/// The state of one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct NodeReport {
    /// The node's Raft address.
    pub address: NodeAddress,
    /// The name in the node's config.
    pub name: String,
    /// The zone in the node's config.
    pub zone: Option<String>,
    /// The site in the node's config.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub site: Option<String>,
    /// The id of the node's data folder. `None` if the node's config lists its groups: such a node
    /// can neither create nor delete a replica.
    pub folder: Option<Uuid>,
    /// How a load balancer reaches the node.
    pub entrance: Option<Entrance>,
    /// The highest data format level that the node's program supports. `None` from release 0.3.0.
    pub program_level: Option<u32>,
    /// Time since the node has opened its replicas.
    pub uptime_ms: u64,
    /// Whether the node's host is among the cluster's name servers.
    pub runs_namesrv: bool,
    /// Whether the node is among the seeds in its config.
    pub is_seed: bool,
    /// Whether the node has started with `join = "add"`, and no layout has listed it since. Such a
    /// node takes an earlier removal back.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub asks_to_join: bool,
    /// Size of the file system that holds the data folder.
    pub disk_bytes: u64,
    /// Bytes that the node can still use before it must delete early or refuse sends.
    pub room_bytes: u64,
    /// The slots that a new replica may take, the one that has been free for longest first.
    pub free_slots: Vec<FreeSlot>,
    /// Number of further slots that will be free within a minute.
    pub resting_slots: u8,
    /// The replicas that the node has open, including removed ones that still forward requests.
    pub replicas: Vec<ReplicaReport>,
    /// The replicas that the layout asks for, but that the node cannot create, each with the
    /// reason.
    pub refused: BTreeMap<Uuid, String>,
    /// The replaced replicas in the node's data folder.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub old_replicas: Vec<OldReplica>,
}

/// A set of ports that no replica of a node uses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct FreeSlot {
    /// Position among the node's ports, from 0.
    pub slot: usize,
    /// `host:port` that a replica in this slot advertises to clients.
    pub client: String,
}

/// The state of one replica.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ReplicaReport {
    /// The broker name of the replica's group.
    pub group: String,
    /// UUID of the replica's group.
    pub group_id: Uuid,
    /// The replica's id in its group.
    pub raft_id: u64,
    /// UUID of the replica.
    pub replica: Uuid,
    /// Bytes of log that the replica holds, which a move must copy.
    pub bytes: u64,
    /// Position of the first byte in the replica's log.
    pub log_start: u64,
    /// While the replica copies a snapshot: how far it has come.
    pub copying: Option<Progress>,
    /// The group as its leader sees it. Only a serving leader reports this.
    pub leads: Option<GroupView>,
    /// What the replica knows about its group's stable address, if the group has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stable: Option<StableState>,
    /// A host of that address which the node's certificates lack.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uncertified_host: Option<String>,
}

impl ReplicaReport {
    /// Whether `group` has removed this replica, or is retired. Raft ids only grow, so a layout
    /// that lags behind the replica's admission has a lower highest id.
    pub fn is_dropped_by(&self, group: &Group) -> bool {
        let is_removed =
            self.raft_id <= group.highest_raft_id && group.members.iter().all(|member| member.replica != self.replica);
        self.group_id == group.id && (is_removed || group.state == GroupState::Retired)
    }
}

/// The progress of a copy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Progress {
    /// Size of the whole copy.
    pub bytes: u64,
    /// Bytes that are still to come.
    pub missing_bytes: u64,
}

/// A group as its leader sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GroupView {
    /// UUID of the group.
    pub id: Uuid,
    /// Size of a log segment in bytes.
    pub segment_bytes: u64,
    /// The group's format level.
    pub level: u32,
    /// The leader's Raft id.
    pub leader: u64,
    /// The last Raft index that the leader has applied.
    pub index: u64,
    /// The members at that index.
    pub members: Vec<Member>,
    /// Whether a change of members is half done. `members` then has the old and the new voters.
    pub is_changing: bool,
    /// Bytes of log that each member lacks, by Raft id. A member that does not answer is missing.
    pub lag_bytes: BTreeMap<u64, u64>,
    /// The learners that have not answered this leader for
    /// [`TARGET_PATIENCE_MS`](crate::TARGET_PATIENCE_MS).
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unreached: Vec<Uuid>,
    /// The preferred leader in the config of the leader's node.
    pub configured_leader: Option<NodeAddress>,
    /// Whether the group has refused new sends for so long that no client still tries.
    pub is_drained: bool,
    /// What would be lost with the group, such as "12 unread messages of Orders".
    pub holds: Vec<String>,
    /// The ordered and the deduplicating topics, or the first few of them. Their keys map to the
    /// group's queues, so the group cannot drain.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub bound_topics: Vec<String>,
    /// The topics with a history, or the first few of them, each with its number of messages. No
    /// consumer's progress frees the group of those.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub histories: BTreeMap<String, u64>,
    /// The Raft index that the leader had applied when it looked for `holds` and `bound_topics`.
    pub holds_index: u64,
    /// The group's latest losses of acknowledged messages, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub setbacks: Vec<crate::Setback>,
    /// The forks of the group's latest recoveries, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub forks: Vec<Fork>,
    /// Whether the group began with an empty log, and not by a recovery or a restore.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_original: bool,
    /// The lag of the members at the other site, if the cluster has two sites.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub site_lag: Option<SiteLag>,
    /// The Raft ids of the learners that have confirmed no recent log, if there are two sites.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub outdated: Vec<u64>,
}

impl GroupView {
    /// Whether the member is the leader, or answers the leader.
    pub fn hears(&self, raft_id: u64) -> bool {
        raft_id == self.leader || self.lag_bytes.contains_key(&raft_id)
    }
}
