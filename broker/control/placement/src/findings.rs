//! Compares the reports with the layout, and says what is wrong and why it stays so.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Serialize, Serializer};

use crate::layout::{Balancing, GroupState, Layout, Member, Newcomer};
use crate::model::{Health, Model, Obstacle, Voter};
use crate::report::Reports;
use crate::{site_findings, stable};

/// Something that an operator should know about the placement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The kind, for programs.
    pub kind: FindingKind,
    /// What is wrong, and what helps.
    pub text: String,
}

/// The kinds of findings, the gravest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FindingKind {
    /// No node reports a replica of a group.
    VanishedGroup,
    /// A majority of a new group's nodes does not create the group.
    StuckFounding,
    /// So many nodes are silent that the balancer waits.
    ManySilent,
    /// A node does not report.
    SilentNode,
    /// A node runs without a replica that it should have.
    LostReplica,
    /// A group has fewer voters than the cluster has nodes for.
    TooFewVoters,
    /// A file has messages that a recovery has lost.
    LostMessages,
    /// A group's standby has fallen behind.
    LaggingStandby,
    /// A group has fewer standbys than it should.
    MissingStandby,
    /// Voters are outside the active site, or a switch of the sites waits.
    WrongSite,
    /// A zone has more of a group's voters than it must.
    CrowdedZone,
    /// A leaving node cannot get rid of a replica.
    StuckRemoval,
    /// A node could not create a replica.
    RefusedReplica,
    /// A stable address does not work.
    StableAddress,
    /// A node is nearly full, and no move can help.
    FullNode,
    /// A group keeps more voters than the setting asks for.
    TooManyVoters,
    /// A node cannot take its share of the replicas.
    Uneven,
    /// Several nodes have one name.
    SharedName,
    /// Some nodes have no zone, or there are only two zones.
    WeakZones,
    /// Balancing is paused.
    Paused,
}

impl FindingKind {
    /// All kinds.
    pub const ALL: [Self; 20] = [
        Self::VanishedGroup,
        Self::StuckFounding,
        Self::ManySilent,
        Self::SilentNode,
        Self::LostReplica,
        Self::TooFewVoters,
        Self::LostMessages,
        Self::LaggingStandby,
        Self::MissingStandby,
        Self::WrongSite,
        Self::CrowdedZone,
        Self::StuckRemoval,
        Self::RefusedReplica,
        Self::StableAddress,
        Self::FullNode,
        Self::TooManyVoters,
        Self::Uneven,
        Self::SharedName,
        Self::WeakZones,
        Self::Paused,
    ];

    /// Returns the kind's name in metrics and JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::VanishedGroup => "vanished_group",
            Self::StuckFounding => "stuck_founding",
            Self::ManySilent => "many_silent",
            Self::SilentNode => "silent_node",
            Self::LostReplica => "lost_replica",
            Self::TooFewVoters => "too_few_voters",
            Self::LostMessages => "lost_messages",
            Self::LaggingStandby => "lagging_standby",
            Self::MissingStandby => "missing_standby",
            Self::WrongSite => "wrong_site",
            Self::CrowdedZone => "crowded_zone",
            Self::StuckRemoval => "stuck_removal",
            Self::RefusedReplica => "refused_replica",
            Self::StableAddress => "stable_address",
            Self::FullNode => "full_node",
            Self::TooManyVoters => "too_many_voters",
            Self::Uneven => "uneven",
            Self::SharedName => "shared_name",
            Self::WeakZones => "weak_zones",
            Self::Paused => "paused",
        }
    }
}

impl Serialize for FindingKind {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

/// Returns the findings, the gravest first. A balancer that has not heard all nodes yet knows only
/// whether it is paused.
pub fn findings(layout: &Layout, reports: &Reports) -> Vec<Finding> {
    let mut future = Model::after_moves(layout, reports);
    future.settle();
    let mut survey = Survey { present: Model::new(layout, reports), future, findings: Vec::new() };
    if let Balancing::Paused(reason) = &layout.balancing {
        let text = format!("balancing is paused, because {reason}: `ledgermq admin balance resume` continues");
        survey.add(FindingKind::Paused, text);
    }
    stable::problems(layout, reports).into_iter().for_each(|text| survey.add(FindingKind::StableAddress, text));
    site_findings::lost_messages(layout, reports).for_each(|text| survey.add(FindingKind::LostMessages, text));
    site_findings::lags(layout, reports).into_iter().for_each(|text| survey.add(FindingKind::LaggingStandby, text));
    if reports.covers(layout) {
        survey.check_nodes();
        survey.check_zones();
        for group in 0..survey.present.groups.len() {
            if survey.check_existence(group) {
                survey.check_voters(group);
                survey.check_rules(group);
            }
        }
        survey.check_shares();
        site_findings::missing(layout, reports).into_iter().for_each(|it| survey.add(FindingKind::MissingStandby, it));
        site_findings::misplaced(layout).into_iter().for_each(|text| survey.add(FindingKind::WrongSite, text));
    }
    survey.findings.sort_by_key(|finding| finding.kind);
    survey.findings
}

struct Survey<'a> {
    present: Model<'a>,
    /// The cluster after all moves that the balancer will make.
    future: Model<'a>,
    findings: Vec<Finding>,
}

impl Survey<'_> {
    fn add(&mut self, kind: FindingKind, text: String) {
        self.findings.push(Finding { kind, text });
    }

    /// Says whether the balancer will replace the voter `from`, or add one. If not, it says why.
    fn outlook(&self, group: usize, from: Option<Voter>, is_repaired: bool) -> String {
        if is_repaired {
            "the balancer repairs that".to_owned()
        } else if !self.present.groups[group].has_majority() {
            "nothing can move until a majority of the group's voters runs".to_owned()
        } else if self.present.is_automatic() || from.is_some_and(|it| self.present.hosts[it.host].node.is_leaving) {
            format!("no node can take the replica ({})", self.future.explain(group, from))
        } else if self.present.layout.balancing == Balancing::On {
            "the balancer waits for the silent nodes".to_owned()
        } else {
            "`ledgermq admin balance resume` lets the balancer repair that".to_owned()
        }
    }

    fn check_nodes(&mut self) {
        let (layout, reports) = (self.present.layout, self.present.reports);
        if let Some(count) = self.present.many_silent().filter(|_| layout.balancing == Balancing::On) {
            let text = format!("{count} nodes are silent, so the balancer waits: start them, or remove the lost ones");
            self.add(FindingKind::ManySilent, text);
        }
        for (address, node) in layout.nodes.iter().filter(|(address, it)| !it.is_leaving && reports.is_silent(address))
        {
            let (name, seconds) = (&node.name, reports.silent_ms(address) / 1_000);
            let text = format!(
                "node {name} has been silent for {seconds} s: start it, or run `ledgermq admin node remove {name}`"
            );
            self.add(FindingKind::SilentNode, text);
        }
        let mut addresses = BTreeMap::<&str, Vec<&str>>::new();
        for (address, node) in layout.nodes.iter().filter(|(address, _)| reports.fresh(address).is_some()) {
            addresses.entry(&node.name).or_default().push(address);
        }
        for (name, addresses) in addresses.into_iter().filter(|(_, addresses)| addresses.len() > 1) {
            let text = format!("the nodes at {} are all named {name}: give each its own `name`", addresses.join(", "));
            self.add(FindingKind::SharedName, text);
        }
    }

    fn check_zones(&mut self) {
        let staying = || self.present.layout.voting_nodes();
        let zones: BTreeSet<_> = staying().filter_map(|node| node.zone.as_ref()).collect();
        let text = match staying().find(|node| node.zone.is_none()) {
            Some(node) if !zones.is_empty() => {
                format!("node {} has no zone, and so counts as a zone of its own: set `zone` in its config", node.name)
            }
            None if zones.len() == 2 => {
                "the cluster has two zones, and the loss of one can stop a Raft group: add a node in a third zone"
                    .to_owned()
            }
            _ => return,
        };
        self.add(FindingKind::WeakZones, text);
    }

    /// Returns whether the group is founded and has a running replica.
    fn check_existence(&mut self, index: usize) -> bool {
        let (layout, reports) = (self.present.layout, self.present.reports);
        let (name, group) = (self.present.groups[index].name, self.present.groups[index].group);
        if let GroupState::Founding(founders) = &group.state {
            let failed: Vec<_> = founders.iter().filter(|founder| reports.cannot_found(founder)).collect();
            if failed.len() * 2 >= founders.len() {
                let cause = |it: &&Newcomer| {
                    let refusal = reports.fresh(&it.node).and_then(|report| report.refused.get(&it.replica));
                    format!("{}: {}", layout.name_of(&it.node), refusal.map_or("silent or emptied", String::as_str))
                };
                let causes = failed.iter().map(cause).collect::<Vec<_>>().join("; ");
                let text = format!(
                    "{name} cannot be founded ({causes}): start the silent nodes, or run `ledgermq admin group retire \
                     {name}` and add another group"
                );
                self.add(FindingKind::StuckFounding, text);
            }
            return false;
        }
        let is_missing = |it: &Member| reports.has_lost(it) || reports.is_silent(&it.node);
        if self.present.groups[index].view.is_some()
            || group.members.is_empty()
            || !group.members.iter().all(is_missing)
        {
            return true;
        }
        let nodes = group.members.iter().map(|it| layout.name_of(&it.node)).collect::<Vec<_>>().join(", ");
        let text = format!(
            "{name} has vanished with its messages: start its replicas on {nodes}. To give it up, run `ledgermq admin \
             node remove` for each of these nodes that is gone, and then `ledgermq admin group retire {name}`"
        );
        self.add(FindingKind::VanishedGroup, text);
        false
    }

    fn check_voters(&mut self, index: usize) {
        let (layout, placed) = (self.present.layout, self.present.groups[index].clone());
        let name = placed.name;
        for voter in &placed.voters {
            let host = &self.present.hosts[voter.host];
            let (node, stays) = (&host.node.name, self.future.groups[index].voters.contains(voter));
            let (kind, fact) = if host.node.is_leaving && stays {
                (FindingKind::StuckRemoval, format!("the replica of {name} cannot leave node {node}"))
            } else if voter.health == Health::Gone && !host.node.is_leaving {
                (FindingKind::LostReplica, format!("{name} has lost its voter on node {node}"))
            } else {
                continue;
            };
            self.add(kind, format!("{fact}: {}", self.outlook(index, Some(*voter), !stays)));
        }
        for learner in placed.group.members.iter().filter(|member| placed.group.is_operators_learner(member)) {
            if let Some(node) = layout.nodes.get(&learner.node).filter(|node| node.is_leaving) {
                let text = format!(
                    "node {} keeps an operator's learner of {name}: remove it with `ledgermq admin raft remove`",
                    node.name
                );
                self.add(FindingKind::StuckRemoval, text);
            }
        }
        for (address, reason) in &placed.group.refusals {
            let text = format!(
                "node {} could not create a replica of {name} ({reason}): repair that, then run `ledgermq admin \
                 balance resume`",
                layout.name_of(address)
            );
            self.add(FindingKind::RefusedReplica, text);
        }
    }

    fn check_rules(&mut self, index: usize) {
        let (layout, placed) = (self.present.layout, self.present.groups[index].clone());
        let (name, voters, wanted) = (placed.name, placed.voters.len(), layout.settings.voters);
        let crowded = |model: &Model<'_>| {
            let mut near = model.groups[index].voters.iter().copied().filter(|voter| !model.hosts[voter.host].is_far);
            near.find(|voter| model.is_crowded(index, voter.host))
        };
        if let Some(voter) = crowded(&self.present) {
            let (count, left) = (self.present.voters_in_zone(index, voter.host), crowded(&self.future));
            let zone = self.present.hosts[voter.host].node.zone.as_deref().unwrap_or_default();
            let outlook = self.outlook(index, left, left.is_none());
            self.add(
                FindingKind::CrowdedZone,
                format!("{name} has {count} of {voters} voters in zone {zone}: {outlook}"),
            );
        }
        // Without balancing, the operator chooses the number of voters.
        if layout.balancing == Balancing::Off {
            return;
        }
        // A voter at another site stays until the active site has enough, so it does not count.
        let count = |model: &Model<'_>| match placed.group.switch {
            Some(_) => model.groups[index].voters.len(),
            None => model.counted_voters(index),
        };
        let (voters, planned) = (count(&self.present), count(&self.future));
        if voters < wanted.min(layout.voting_nodes().count()) {
            let outlook = self.outlook(index, None, planned > voters);
            self.add(FindingKind::TooFewVoters, format!("{name} has {voters} of {wanted} voters: {outlook}"));
        } else if planned > wanted && self.present.is_automatic() && placed.group.switch.is_none() {
            let text =
                format!("{name} keeps {planned} voters instead of {wanted}: one is down, or configs fix the replicas");
            self.add(FindingKind::TooManyVoters, text);
        }
    }

    /// Names the nodes that stay full, and those that stay below their share.
    fn check_shares(&mut self) {
        if !self.present.is_automatic() {
            return;
        }
        let model = &self.future;
        for (index, host) in model.hosts.iter().enumerate().filter(|(_, host)| !host.node.is_leaving) {
            let name = &host.node.name;
            if host.is_full() {
                let text = format!("node {name} is nearly full, and no other node has room: add a node or disk space");
                self.findings.push(Finding { kind: FindingKind::FullNode, text });
                continue;
            }
            let is_busier = |it: &usize| model.hosts[*it].groups.len() >= host.groups.len() + 2;
            let offers = (0..model.hosts.len()).filter(is_busier).flat_map(|source| {
                model.movable_on(source).into_iter().map(move |(group, voter)| (source, group, voter))
            });
            let obstacle = offers.map(|(source, group, voter)| match model.obstacle(group, Some(voter), index) {
                None if model.hosts[source].is_flexible() => Obstacle::NoRoom,
                None => Obstacle::Fixed,
                Some(obstacle) => obstacle,
            });
            let cause = match obstacle.min() {
                Some(Obstacle::Fixed) => "the configs of some nodes fix their replicas".to_owned(),
                Some(obstacle @ (Obstacle::NoRoom | Obstacle::NoSlot)) => format!("it has {obstacle}"),
                _ => continue,
            };
            let text = format!("node {name} holds less than its share of the replicas, because {cause}");
            self.findings.push(Finding { kind: FindingKind::Uneven, text });
        }
    }
}
