//! Sums an overview up by node and by Raft group.

use std::collections::BTreeSet;

use ledgermq_placement::{GroupState, Node, NodeReport, Overview};
use serde::Serialize;

/// One node of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct NodeRow {
    /// The name in the node's config.
    pub name: String,
    /// The node's Raft address.
    pub address: String,
    /// The zone in the node's config.
    pub zone: Option<String>,
    /// The node's site, if the cluster has two.
    pub site: Option<String>,
    /// The node's present activity.
    pub state: NodeState,
    /// The groups that have a member on the node, or are about to get one.
    pub replicas: Vec<String>,
    /// The groups that the node leads.
    pub leads: Vec<String>,
    /// Bytes of log on the node. This and the next two fields are 0 for a silent node.
    pub bytes: u64,
    /// Bytes that the node can still use.
    pub room_bytes: u64,
    /// Size of the node's file system.
    pub disk_bytes: u64,
    /// Whether the node's host is among the name servers.
    pub runs_namesrv: bool,
    /// Whether the node is a seed.
    pub is_seed: bool,
}

impl NodeRow {
    /// Returns what else depends on the node.
    pub fn removal_warnings(&self) -> Vec<String> {
        let name = &self.name;
        let namesrv = format!(
            "{name} runs a name server: before you switch it off, take it out of the clients' lists of name servers"
        );
        let seed = format!("{name} is a seed: a node can join only while one of the seeds in its config runs");
        [self.runs_namesrv.then_some(namesrv), self.is_seed.then_some(seed)].into_iter().flatten().collect()
    }
}

/// A node's present activity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeState {
    /// The node runs, and takes replicas.
    Up,
    /// The node runs, but its config fixes its replicas.
    Fixed,
    /// The balancer is new, and has not heard the node yet.
    Unknown,
    /// The node does not report.
    Silent,
    /// The node's replicas are moving away.
    Leaving,
    /// The node has left all groups, and may be switched off.
    Removed,
}

impl NodeState {
    /// Returns the state as one word.
    pub fn word(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::Fixed => "fixed",
            Self::Unknown => "unknown",
            Self::Silent => "silent",
            Self::Leaving => "leaving",
            Self::Removed => "removed",
        }
    }
}

/// One Raft group of the cluster. Nodes are given by their names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct GroupRow {
    /// The broker name.
    pub name: String,
    /// "founding", "active", "draining" or "retired".
    pub state: &'static str,
    /// The nodes of the voters.
    pub voters: Vec<String>,
    /// The nodes of the learners.
    pub learners: Vec<String>,
    /// The node of the leader, if a leader reports.
    pub leader: Option<String>,
    /// Size of one replica.
    pub bytes: u64,
    /// The contents that would be lost with the group.
    pub holds: Vec<String>,
}

/// Returns the nodes, sorted by name.
pub fn nodes(overview: &Overview) -> Vec<NodeRow> {
    let (layout, reports, views) = (&overview.layout, &overview.reports, overview.reports.views(&overview.layout));
    let unheard = NodeReport::default();
    let row = |(address, node): (&String, &Node)| {
        let (fresh, last) = (reports.fresh(address), reports.nodes.get(address).map_or(&unheard, |it| &it.report));
        let report = fresh.unwrap_or(&unheard);
        let replicas: Vec<String> = layout.groups_on(address).map(str::to_owned).collect();
        let leads = |name: &&String| {
            let view = views.get(name.as_str());
            view.is_some_and(|view| view.members.iter().any(|it| it.raft_id == view.leader && it.node == *address))
        };
        let state = match fresh {
            None if !reports.is_silent(address) && (replicas.is_empty() || !node.is_leaving) => NodeState::Unknown,
            _ if node.is_leaving && replicas.is_empty() && !forwards(overview, report) => NodeState::Removed,
            _ if node.is_leaving => NodeState::Leaving,
            None => NodeState::Silent,
            Some(_) if node.folder.is_none() => NodeState::Fixed,
            Some(_) => NodeState::Up,
        };
        NodeRow {
            name: node.name.clone(),
            address: address.clone(),
            zone: node.zone.clone(),
            site: layout.sites.as_ref().and(node.site()).map(str::to_owned),
            state,
            leads: replicas.iter().filter(leads).cloned().collect(),
            replicas,
            bytes: report.replicas.iter().fold(0, |sum, replica| replica.bytes.saturating_add(sum)),
            room_bytes: report.room_bytes,
            disk_bytes: report.disk_bytes,
            runs_namesrv: last.runs_namesrv,
            is_seed: last.is_seed,
        }
    };
    let mut rows: Vec<NodeRow> = layout.nodes.iter().map(row).collect();
    rows.sort_by(|a, b| a.name.cmp(&b.name));
    rows
}

/// Whether the node has a removed replica that still serves clients with old routes. A node whose
/// config fixes its replicas never closes one, and so does not count.
pub(super) fn forwards(overview: &Overview, report: &NodeReport) -> bool {
    let groups = &overview.layout.groups;
    report.folder.is_some()
        && report.replicas.iter().any(|it| groups.get(&it.group).is_some_and(|group| it.is_dropped_by(group)))
}

/// Returns the Raft groups, sorted by name.
pub fn groups(overview: &Overview) -> Vec<GroupRow> {
    let (layout, reports, views) = (&overview.layout, &overview.reports, overview.reports.views(&overview.layout));
    let names = |addresses: &mut dyn Iterator<Item = &String>| {
        addresses.collect::<BTreeSet<_>>().into_iter().map(|address| layout.name_of(address).to_owned()).collect()
    };
    let mut rows = Vec::new();
    for (name, group) in &layout.groups {
        let members = |votes: bool| group.members.iter().filter(move |it| it.votes == votes).map(|it| &it.node);
        let (state, founders) = match &group.state {
            GroupState::Founding(founders) => ("founding", &founders[..]),
            GroupState::Active => ("active", &[][..]),
            GroupState::Draining => ("draining", &[][..]),
            GroupState::Retired => ("retired", &[][..]),
        };
        let view = views.get(name.as_str()).filter(|_| group.state != GroupState::Retired);
        let sizes = group.members.iter().filter_map(|it| reports.replica(&it.node, it.replica)).map(|it| it.bytes);
        rows.push(GroupRow {
            name: name.clone(),
            state,
            voters: names(&mut members(true).chain(founders.iter().map(|founder| &founder.node))),
            learners: names(&mut members(false)),
            leader: view.and_then(|view| group.member(view.leader)).map(|it| layout.name_of(&it.node).to_owned()),
            bytes: sizes.max().unwrap_or(0),
            holds: view.map(|view| view.holds.clone()).unwrap_or_default(),
        });
    }
    rows
}
