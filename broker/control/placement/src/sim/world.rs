//! The simulated cluster. A Raft group is one list of members, which a leader with a majority can
//! change. Each node and each group acts on its own, lagging copy of the layout.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use uuid::{Builder, Uuid};

use super::checker::{self, Violation};
use super::sites;
use crate::{
    DEFAULT_SITE, Duty, Fork, FreeSlot, GroupState, GroupView, Heard, Layout, LostTail, Member, NodeReport, OldReplica,
    Order, Progress, Refusal, ReplicaReport, Reports, SITES_LEVEL, SiteLag, Step, decide, duties, first_layout,
    member_step, next_group_names, plan, rejoined_id,
};

pub(crate) const TICK_MS: u64 = 2_000;
pub(crate) const SEGMENT_BYTES: u64 = 100;
pub(crate) const LARGE_DISK_BYTES: u64 = 1_000_000;
pub(crate) const ORDERING_GROUP: &str = "broker-a";
const COPY_BYTES_PER_TICK: u64 = 500;
const SLOTS: usize = 16;

/// Number of ticks for which a removed replica forwards requests, or a draining group waits.
const ROUTE_TICKS: u64 = 4;

/// How often each event has happened.
pub(crate) type Counts = BTreeMap<String, u64>;

/// A node.
#[derive(Debug, Default)]
pub(crate) struct Machine {
    pub(crate) zone: Option<String>,
    pub(crate) site: Option<String>,
    /// `None` if the config fixes the replicas.
    pub(crate) folder: Option<Uuid>,
    pub(crate) disk_bytes: u64,
    /// The tick from which the node runs. `u64::MAX` for a node that never returns.
    pub(crate) starts_at: u64,
    /// Whether the node fails to create replicas.
    pub(crate) refuses: bool,
    /// Whether the node reaches the balancer, but no leader reaches its learners.
    pub(crate) is_walled_off: bool,
    pub(crate) replicas: Vec<Replica>,
    /// The replicas of replaced groups, which the node has set aside.
    pub(crate) old_replicas: Vec<OldReplica>,
    former: Vec<Uuid>,
    refused: BTreeMap<Uuid, String>,
    layout_version: usize,
}

#[derive(Debug)]
pub(crate) struct Replica {
    pub(crate) report: ReplicaReport,
    pub(crate) slot: usize,
    closing_ticks: u64,
}

/// A Raft group.
#[derive(Debug, Default)]
pub(crate) struct Raft {
    pub(crate) id: Uuid,
    pub(crate) members: Vec<Member>,
    pub(crate) leader: Option<u64>,
    pub(crate) bytes: u64,
    /// Whether consumers have yet to read the group's messages.
    pub(crate) has_unread: bool,
    pub(crate) bound_topics: Vec<String>,
    pub(crate) histories: BTreeMap<String, u64>,
    configured_leader: Option<String>,
    pub(crate) highest_raft_id: u64,
    forks: Vec<Fork>,
    /// The last tick at which a member at another site than the leader had the whole log.
    confirmed_at: Option<u64>,
    layout_version: usize,
    draining_ticks: u64,
}

pub(crate) struct World {
    pub(crate) random: StdRng,
    pub(crate) now: u64,
    pub(crate) machines: BTreeMap<String, Machine>,
    pub(crate) rafts: BTreeMap<String, Raft>,
    pub(crate) reports: Reports,
    /// Probability that a report is lost, or that a copy of the layout stays behind, in one tick.
    pub(crate) loss: f64,
    /// Probability that a participant crashes right after a step.
    pub(crate) step_crashes: f64,
    pub(crate) counts: Counts,
    pub(crate) prints: bool,
    /// The tick of the last change of the layout, of members or of replicas.
    pub(crate) changed_at: u64,
    /// All committed layouts, the newest last.
    pub(crate) layouts: Vec<Rc<Layout>>,
    /// The data format level of all groups.
    pub(crate) level: u32,
    /// The replicas of the learners that an operator has added.
    pub(crate) operators_learners: BTreeSet<Uuid>,
    balancer: Option<u64>,
    created: BTreeSet<Uuid>,
}

impl Machine {
    /// Returns the bytes that the replicas take, with their reserves.
    pub(crate) fn taken_bytes(&self) -> u64 {
        self.replicas.iter().map(|replica| replica.report.bytes + 6 * SEGMENT_BYTES).sum()
    }

    pub(crate) fn replica(&self, id: Uuid) -> Option<&ReplicaReport> {
        self.replicas.iter().map(|replica| &replica.report).find(|report| report.replica == id)
    }

    fn free_slots(&self) -> impl Iterator<Item = usize> {
        (0..SLOTS).filter(|slot| self.replicas.iter().all(|replica| replica.slot != *slot))
    }
}

impl World {
    /// Returns a newly born cluster, with one node per entry of `zones`. Each node has a voter of
    /// each group.
    pub(crate) fn new(seed: u64, zones: &[Option<&str>], group_bytes: &[u64]) -> Self {
        let mut world = Self {
            random: StdRng::seed_from_u64(seed),
            now: 0,
            machines: BTreeMap::new(),
            rafts: BTreeMap::new(),
            reports: Reports::default(),
            loss: 0.0,
            step_crashes: 0.0,
            counts: Counts::new(),
            prints: false,
            changed_at: 0,
            layouts: vec![Rc::default()],
            level: SITES_LEVEL,
            operators_learners: BTreeSet::new(),
            balancer: Some(1),
            created: BTreeSet::new(),
        };
        let seeds: Vec<String> = zones.iter().map(|zone| world.join(*zone, LARGE_DISK_BYTES)).collect();
        for (position, name) in next_group_names(&Layout::default(), group_bytes.len()).into_iter().enumerate() {
            let (id, bytes, first) = (world.uuid(), group_bytes[position], position % seeds.len());
            let (leader, configured_leader) = (Some(first as u64 + 1), Some(seeds[first].clone()));
            world.rafts.insert(name.clone(), Raft { id, bytes, leader, configured_leader, ..Raft::default() });
            seeds.iter().for_each(|seed| world.add_by_hand(&name, seed, true));
        }
        world.hear();
        world.layouts = vec![Rc::new(first_layout(&world.reports, true))];
        world
    }

    pub(crate) fn layout(&self) -> Rc<Layout> {
        Rc::clone(self.layouts.last().unwrap())
    }

    pub(crate) fn uuid(&mut self) -> Uuid {
        Builder::from_random_bytes(self.random.random()).into_uuid()
    }

    pub(crate) fn note(&mut self, event: &str, detail: &str) {
        if self.prints {
            println!("{:4} {event}: {detail}", self.now);
        }
        *self.counts.entry(event.to_owned()).or_default() += 1;
    }

    pub(crate) fn machine(&mut self, address: &str) -> &mut Machine {
        self.machines.get_mut(address).unwrap()
    }

    pub(crate) fn raft(&mut self, name: &str) -> &mut Raft {
        self.rafts.get_mut(name).unwrap()
    }

    /// Starts a further node, and returns its address.
    pub(crate) fn join(&mut self, zone: Option<&str>, disk_bytes: u64) -> String {
        let (address, folder) = (format!("n{:03}:1", self.machines.len() + 1), Some(self.uuid()));
        let zone = zone.map(str::to_owned);
        self.machines
            .insert(address.clone(), Machine { zone, folder, disk_bytes, starts_at: self.now, ..Machine::default() });
        self.changed_at = self.now;
        address
    }

    /// Like [`Self::join`], for a node of `site`.
    pub(crate) fn join_at(&mut self, site: &str, zone: Option<&str>, disk_bytes: u64) -> String {
        let address = self.join(zone, disk_bytes);
        self.machine(&address).site = (site != DEFAULT_SITE).then(|| site.to_owned());
        address
    }

    pub(crate) fn site_of(&self, address: &str) -> &str {
        self.machines[address].site.as_deref().unwrap_or(DEFAULT_SITE)
    }

    /// Makes the replicas on `survivors` the voters of a new group, as `ledgermq recover` does.
    pub(crate) fn recover(&mut self, name: &str, survivors: &[String]) {
        let (id, at_ms) = (rejoined_id(self.uuid()), self.now * TICK_MS);
        let raft = self.raft(name);
        let voters = || raft.members.iter().filter(|member| member.votes);
        let absent = voters().filter(|member| !survivors.contains(&member.node)).map(|it| it.replica).collect();
        let fork = Fork { former_id: raft.id, at_ms, voter_count: voters().count(), absent, ..Fork::default() };
        raft.forks.push(fork);
        raft.id = id;
        (raft.members, raft.leader, raft.confirmed_at) = (Vec::new(), None, None);
        for address in survivors {
            let replica = self.uuid();
            let raft_id = self.add_member(name, address, replica, true);
            let machine = self.machine(address);
            let kept = &mut machine.replicas.iter_mut().find(|it| it.report.group == name).unwrap().report;
            machine.former.push(kept.replica);
            (kept.group_id, kept.raft_id, kept.replica) = (id, raft_id, replica);
        }
        self.balancer = self.balancer.filter(|_| name != ORDERING_GROUP);
    }

    /// Sets the node's replicas of replaced groups aside.
    fn set_aside(&mut self, address: &str) {
        let machine = self.machines.get_mut(address).unwrap();
        let forks = || self.rafts.values().flat_map(|raft| &raft.forks);
        let is_replaced = |it: &mut Replica| forks().any(|fork| fork.former_id == it.report.group_id);
        for Replica { report, .. } in machine.replicas.extract_if(.., is_replaced) {
            let ReplicaReport { group, group_id: former_id, replica, .. } = report;
            let tail = LostTail { node: address.to_owned(), ..LostTail::default() };
            machine.old_replicas.push(OldReplica { group, former_id, replica, tail, ..OldReplica::default() });
            machine.former.push(replica);
            self.changed_at = self.now;
        }
    }

    /// Stops the node for at least `ticks`. It restarts with an older layout.
    pub(crate) fn stop(&mut self, address: &str, ticks: u64) {
        let (until, back) = (self.now.saturating_add(ticks), self.random.random_range(0..4));
        let machine = self.machine(address);
        machine.starts_at = machine.starts_at.max(until);
        machine.layout_version = machine.layout_version.saturating_sub(back);
        self.changed_at = self.now;
    }

    /// Gives the node an empty data folder.
    pub(crate) fn wipe(&mut self, address: &str) {
        let folder = Some(self.uuid());
        self.stop(address, 2);
        let machine = self.machine(address);
        (machine.folder, machine.replicas, machine.former) = (folder, Vec::new(), Vec::new());
        machine.old_replicas.clear();
    }

    /// Adds a member with its whole replica, as an operator's commands do.
    pub(crate) fn add_by_hand(&mut self, group: &str, address: &str, votes: bool) {
        let replica = self.uuid();
        let raft_id = self.add_member(group, address, replica, votes);
        self.operators_learners.extend((!votes).then_some(replica));
        let (slot, bytes) = (self.machines[address].free_slots().next().unwrap(), self.rafts[group].bytes);
        self.open(address, group, raft_id, replica, slot).bytes = bytes;
    }

    fn add_member(&mut self, group: &str, address: &str, replica: Uuid, votes: bool) -> u64 {
        self.changed_at = self.now;
        let raft = self.raft(group);
        raft.highest_raft_id += 1;
        let (raft_id, node) = (raft.highest_raft_id, address.to_owned());
        raft.members.push(Member { raft_id, replica, client: node.clone(), node, votes });
        raft_id
    }

    fn open(&mut self, address: &str, group: &str, raft_id: u64, replica: Uuid, slot: usize) -> &mut ReplicaReport {
        let (group_id, group) = (self.rafts[group].id, group.to_owned());
        let report = ReplicaReport { group, group_id, raft_id, replica, ..ReplicaReport::default() };
        let replicas = &mut self.machine(address).replicas;
        replicas.push(Replica { report, slot, closing_ticks: 0 });
        &mut replicas.last_mut().unwrap().report
    }

    pub(crate) fn is_running(&self, address: &str) -> bool {
        self.machines[address].starts_at <= self.now
    }

    pub(crate) fn answers(&self, member: &Member) -> bool {
        self.is_running(&member.node) && self.machines[&member.node].replica(member.replica).is_some()
    }

    /// Passes an operator's order to the balancer.
    pub(crate) fn order(&mut self, order: &Order) -> Result<(), Refusal> {
        self.balancer.ok_or(Refusal::StillListening)?;
        let ordering = crate::OrderingGroup { name: ORDERING_GROUP, level: crate::LAYOUT_LEVEL };
        let decided = decide(&self.layout(), &self.reports, ordering, order, &mut || self.random.random());
        let event = if decided.is_ok() { "order" } else { "order refused" };
        self.note(event, &format!("{order:?} {:?}", decided.as_ref().err()));
        let layout = decided?;
        crate::check_step(&self.layout(), &layout).unwrap();
        self.commit(layout);
        Ok(())
    }

    fn commit(&mut self, layout: Layout) {
        let before = self.layout();
        if layout == *before {
            return;
        }
        for (name, group) in &layout.groups {
            let old = before.groups.get(name);
            if let (GroupState::Founding(founders), None) = (&group.state, old) {
                self.rafts.insert(name.clone(), Raft { id: group.id, ..Raft::default() });
                founders.iter().for_each(|founder| _ = self.add_member(name, &founder.node, founder.replica, true));
                self.note("group added", name);
            } else if group.state == GroupState::Retired && old.is_some_and(|old| old.state != group.state) {
                self.note("group retired", name);
            }
            let Some(old) = old.filter(|old| old.moving != group.moving) else { continue };
            if old.moving.is_some() && old.members == group.members {
                self.note("move cancelled", name);
            }
            if let Some(moving) = &group.moving {
                let to = moving.joins.as_ref().map(|newcomer| &newcomer.node);
                self.note(&format!("move for {}", moving.reason.text()), &format!("{name} {:?} {to:?}", moving.leaves));
            }
        }
        self.layouts.push(Rc::new(layout));
        self.changed_at = self.now;
    }

    /// Lets each group, each node and the balancer act once.
    pub(crate) fn tick(&mut self) -> Result<(), Violation> {
        self.now += 1;
        for name in self.rafts.keys().cloned().collect::<Vec<_>>() {
            self.elect(&name);
            self.lead(&name)?;
        }
        for address in self.machines.keys().cloned().collect::<Vec<_>>() {
            if self.is_running(&address) {
                self.serve(&address)?;
            }
        }
        self.balance()
    }

    /// Returns a layout's version between `version` and the newest one.
    fn catch_up(&mut self, version: usize) -> usize {
        let newest = self.layouts.len() - 1;
        if self.random.random_bool(self.loss) {
            self.random.random_range(version..=newest.min(version + 1))
        } else {
            newest
        }
    }

    fn crash_maybe(&mut self, address: &str) {
        if self.random.random_bool(self.step_crashes) {
            self.note("crash at a step", address);
            let ticks = self.random.random_range(1..8);
            self.stop(address, ticks);
        }
    }

    fn elect(&mut self, name: &str) {
        let raft = &self.rafts[name];
        let voters = || raft.members.iter().filter(|member| member.votes);
        let up: Vec<&Member> = voters().filter(|member| self.answers(member)).collect();
        let wish = self.layouts[raft.layout_version].groups.get(name).and_then(|group| group.preferred_leader.as_ref());
        let leader = match raft.leader {
            _ if up.len() * 2 <= voters().count() => None,
            None => Some(up[self.now as usize % up.len()].raft_id),
            Some(leader) if up.iter().all(|member| member.raft_id != leader) => None,
            Some(leader) => Some(up.iter().find(|it| Some(&it.node) == wish).map_or(leader, |it| it.raft_id)),
        };
        self.raft(name).leader = leader;
    }

    pub(crate) fn view(&self, name: &str) -> Option<GroupView> {
        let raft = &self.rafts[name];
        let lag = |it: &Member| Some((it.raft_id, raft.bytes - self.machines[&it.node].replica(it.replica)?.bytes));
        let is_unreached = |it: &&Member| !it.votes && self.machines[&it.node].is_walled_off;
        let reached = raft.members.iter().filter(|it| self.is_running(&it.node) && !is_unreached(it));
        Some(GroupView {
            id: raft.id,
            segment_bytes: SEGMENT_BYTES,
            level: self.level,
            leader: raft.leader?,
            index: self.now,
            members: raft.members.clone(),
            lag_bytes: reached.filter_map(lag).collect(),
            unreached: raft.members.iter().filter(is_unreached).map(|member| member.replica).collect(),
            bound_topics: raft.bound_topics.clone(),
            histories: raft.histories.clone(),
            configured_leader: raft.configured_leader.clone(),
            is_drained: raft.draining_ticks >= ROUTE_TICKS,
            holds: if raft.has_unread { vec!["12 unread messages".to_owned()] } else { Vec::new() },
            forks: raft.forks.clone(),
            is_original: raft.forks.is_empty(),
            site_lag: self.members_elsewhere(name).next().map(|_| SiteLag {
                ms: raft.confirmed_at.map_or(0, |at| (self.now - at) * TICK_MS),
                is_exact: raft.confirmed_at.is_some(),
                refuses_sends: false,
            }),
            ..GroupView::default()
        })
    }

    /// Returns the members at another site than the group's leader.
    fn members_elsewhere(&self, name: &str) -> impl Iterator<Item = &Member> {
        let raft = &self.rafts[name];
        let leader = raft.members.iter().find(|member| Some(member.raft_id) == raft.leader);
        raft.members
            .iter()
            .filter(move |it| leader.is_some_and(|own| self.site_of(&own.node) != self.site_of(&it.node)))
    }

    fn lead(&mut self, name: &str) -> Result<(), Violation> {
        let Some(view) = self.view(name) else { return Ok(()) };
        if self.members_elsewhere(name).any(|member| view.lag_bytes.get(&member.raft_id) == Some(&0)) {
            self.raft(name).confirmed_at = Some(self.now);
        }
        let version = self.catch_up(self.rafts[name].layout_version);
        let (layout, raft) = (Rc::clone(&self.layouts[version]), self.raft(name));
        raft.layout_version = version;
        let Some(group) = layout.groups.get(name) else { return Ok(()) };
        raft.draining_ticks = if group.state == GroupState::Draining { raft.draining_ticks + 1 } else { 0 };
        let Some(step) = member_step(group, &view) else { return Ok(()) };
        match &step {
            Step::AddLearner(newcomer) => _ = self.add_member(name, &newcomer.node, newcomer.replica, false),
            Step::HandOver(not_to) => {
                let is_fit = |it: &&Member| it.votes && view.hears(it.raft_id) && !not_to.contains(&it.raft_id);
                self.raft(name).leader = Some(view.members.iter().find(is_fit).unwrap().raft_id);
            }
            Step::Exchange { promote, demote } => {
                let mut members = view.members.clone();
                for member in &mut members {
                    member.votes =
                        (member.votes || promote.contains(&member.raft_id)) && !demote.contains(&member.raft_id);
                }
                // The log refuses a change after which no majority would answer.
                let voters = || members.iter().filter(|member| member.votes);
                if voters().filter(|voter| self.answers(voter)).count() * 2 <= voters().count() {
                    return Ok(());
                }
                self.raft(name).members = members;
                sites::check_exchange(self, name, &view.members, layout.settings.heirs())?;
                self.changed_at = self.now;
            }
            Step::Change { promote: Some(learner), .. } if view.lag_bytes.get(learner) != Some(&0) => return Ok(()),
            Step::Change { promote, remove } => {
                let members = &mut self.raft(name).members;
                members.retain(|member| Some(member.raft_id) != *remove);
                members.iter_mut().filter(|it| Some(it.raft_id) == *promote).for_each(|member| member.votes = true);
                checker::check_change(self, name, &view.members, layout.settings.voters)?;
                self.changed_at = self.now;
                self.elect(name);
            }
        }
        self.note("step", &format!("{name} {step:?}"));
        let participant = &view.members[self.random.random_range(0..view.members.len())];
        self.crash_maybe(&participant.node);
        Ok(())
    }

    fn serve(&mut self, address: &str) -> Result<(), Violation> {
        let version = self.catch_up(self.machines[address].layout_version);
        let machine = self.machines.get_mut(address).unwrap();
        machine.layout_version = version;
        machine.refused.clear();
        for replica in machine.replicas.iter_mut().map(|replica| &mut replica.report) {
            let raft = &self.rafts[&replica.group];
            if raft.leader.is_some() && raft.members.iter().any(|member| member.replica == replica.replica) {
                replica.bytes = raft.bytes.min(replica.bytes + COPY_BYTES_PER_TICK);
            }
            let missing_bytes = raft.bytes - replica.bytes;
            replica.copying = (missing_bytes > 0).then_some(Progress { bytes: raft.bytes, missing_bytes });
        }
        if machine.taken_bytes() > machine.disk_bytes {
            return Err(Violation::DiskOverfull(address.to_owned()));
        }
        let Some(folder) = machine.folder else { return Ok(()) };
        let open: Vec<ReplicaReport> = machine.replicas.iter().map(|replica| replica.report.clone()).collect();
        for duty in duties(&self.layouts[version], address, folder, &open, &machine.former) {
            self.carry_out(address, &duty, version)?;
        }
        self.set_aside(address);
        Ok(())
    }

    /// Carries out a duty from the layout `version`.
    fn carry_out(&mut self, address: &str, duty: &Duty, version: usize) -> Result<(), Violation> {
        self.changed_at = self.now;
        let machine = self.machines.get_mut(address).unwrap();
        match duty {
            Duty::Join { group, raft_id, newcomer } | Duty::Found { group, raft_id, newcomer } => {
                if machine.refuses || machine.free_slots().all(|slot| slot != newcomer.slot) {
                    machine.refused.insert(newcomer.replica, "the port is in use".to_owned());
                    self.note("replica refused", address);
                    return Ok(());
                }
                if !self.created.insert(newcomer.replica) {
                    return Err(Violation::ReplicaTwice(format!("{group} on {address}")));
                }
                let group_id = self.layouts[version].groups[group].id;
                self.open(address, group, *raft_id, newcomer.replica, newcomer.slot).group_id = group_id;
            }
            Duty::Close { group } => {
                let position = machine.replicas.iter().position(|it| it.report.group == *group).unwrap();
                machine.replicas[position].closing_ticks += 1;
                if machine.replicas[position].closing_ticks < ROUTE_TICKS {
                    return Ok(());
                }
                let replica = machine.replicas.remove(position).report.replica;
                machine.former.push(replica);
                checker::check_deletion(self, group, replica)?;
            }
        }
        self.note("duty", &format!("{address} {duty:?}"));
        self.crash_maybe(address);
        Ok(())
    }

    fn report(&self, address: &str) -> NodeReport {
        let machine = &self.machines[address];
        let replica = |it: &Replica| {
            let leads = self.rafts[&it.report.group].leader == Some(it.report.raft_id);
            ReplicaReport { leads: leads.then(|| self.view(&it.report.group)).flatten(), ..it.report.clone() }
        };
        NodeReport {
            entrance: None,
            address: address.to_owned(),
            name: address.trim_end_matches(":1").to_owned(),
            zone: machine.zone.clone(),
            folder: machine.folder,
            site: machine.site.clone(),
            old_replicas: machine.old_replicas.clone(),
            program_level: None,
            uptime_ms: (self.now - machine.starts_at) * TICK_MS,
            runs_namesrv: false,
            is_seed: false,
            asks_to_join: false,
            disk_bytes: machine.disk_bytes,
            room_bytes: machine.disk_bytes.saturating_sub(machine.taken_bytes()),
            free_slots: machine.free_slots().map(|slot| FreeSlot { slot, client: String::new() }).collect(),
            resting_slots: 0,
            replicas: machine.replicas.iter().map(replica).collect(),
            refused: machine.refused.clone(),
        }
    }

    /// Brings the reports of the running nodes to the balancer.
    pub(crate) fn hear(&mut self) {
        for address in self.machines.keys() {
            if self.is_running(address) && !self.random.random_bool(self.loss) {
                self.reports.nodes.insert(address.clone(), Heard { age_ms: 0, report: self.report(address) });
            }
        }
    }

    fn balance(&mut self) -> Result<(), Violation> {
        let leader = self.rafts[ORDERING_GROUP].leader;
        if std::mem::replace(&mut self.balancer, leader) != leader {
            self.reports = Reports::default();
            self.note("balancer changes", &format!("{leader:?}"));
        } else {
            self.reports.listened_ms += TICK_MS;
            self.reports.nodes.values_mut().for_each(|heard| heard.age_ms += TICK_MS);
        }
        let Some(leader) = leader else { return Ok(()) };
        self.hear();
        let before = self.layout();
        let layout = plan(&before, &self.reports, &mut || self.random.random());
        if layout != *before {
            checker::check_plan(self, &before, &layout)?;
            sites::check_roles(self, &before, &layout)?;
            self.commit(layout);
            let member = self.rafts[ORDERING_GROUP].members.iter().find(|member| member.raft_id == leader);
            self.crash_maybe(&member.unwrap().node.clone());
        }
        Ok(())
    }

    /// Runs until nothing has changed for `quiet_ticks`.
    pub(crate) fn settle(&mut self, quiet_ticks: u64) -> Result<(), Violation> {
        /// Number of ticks after which a cluster without faults must be quiet.
        const TICKS_MAX: u64 = 600;
        let start = self.now;
        while self.now - self.changed_at.max(start) < quiet_ticks {
            if self.now - start > TICKS_MAX {
                return Err(Violation::EndlessMoving);
            }
            self.tick()?;
        }
        Ok(())
    }
}
