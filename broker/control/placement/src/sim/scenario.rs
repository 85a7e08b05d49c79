//! One random history: operators and faults act for a while, and then the cluster is left alone.

use std::ops::Range;

use rand::RngExt;

use super::checker::{Violation, check_end};
use super::sites::SITES;
use super::world::{Counts, LARGE_DISK_BYTES, TICK_MS, World};
use crate::{FindingKind, GroupState, Member, Order, TARGET_PATIENCE_MS, findings, next_group_names};

const FAULT_TICKS: u64 = 150;
const REPLACE_AFTER_TICKS: u64 = 20;
const QUIET_TICKS: u64 = REPLACE_AFTER_TICKS + 5;
const ROUNDS_MAX: usize = 3;
const NODES_MAX: usize = 12;
const GROUPS_MAX: usize = 8;
const ZONES: [&str; 4] = ["a", "b", "c", "d"];

/// The sizes of disks that have room for no replica, or for a few.
const SMALL_DISK_BYTES: Range<u64> = 1_000..4_000;

pub(super) fn run(seed: u64, prints: bool) -> Result<Counts, Violation> {
    let mut history = History::new(seed, [0, 3, 3, 2, 4][seed as usize % 5], prints);
    history.run()?;
    Ok(history.world.counts)
}

/// Like [`run`], with a second site. The quiet cluster then switches there and back.
pub(super) fn run_with_sites(seed: u64, prints: bool) -> Result<Counts, Violation> {
    let zones = [0, 0, 3, 3, 0, 0, 0][seed as usize % 7];
    let mut history = History { has_sites: true, ..History::new(seed, zones, prints) };
    for node in 0..2 + seed as usize % 4 {
        history.world.join_at(SITES[1], (zones > 0).then(|| ZONES[node % zones]), LARGE_DISK_BYTES);
    }
    // Some clusters have a seed at the second site.
    if let Some(third) = history.world.machines.values_mut().nth(2).filter(|_| seed.is_multiple_of(5)) {
        third.site = Some(SITES[1].to_owned());
    }
    history.run()?;
    for _ in SITES {
        history.world.switch_calmly()?;
        history.world.settle(QUIET_TICKS)?;
        history.add_missing_nodes()?;
        check_end(&history.world)?;
    }
    Ok(history.world.counts)
}

struct History {
    world: World,
    /// Number of zones that nodes can have.
    zones: usize,
    has_sites: bool,
}

impl History {
    fn new(seed: u64, zones: usize, prints: bool) -> Self {
        let founders = [3, 3, 3, 1, 3, 5, 3][seed as usize % 7];
        let founders: Vec<_> = (0..founders).map(|node| (zones > 0).then(|| ZONES[node % zones])).collect();
        let sizes: Vec<u64> = (0..=seed % 6).map(|group| 300 + (seed * 37 + group * 611) % 1_400).collect();
        let mut world = World::new(seed, &founders, &sizes);
        world.prints = prints;
        let replace_after_ms = Some(REPLACE_AFTER_TICKS * TICK_MS);
        world.order(&Order::Set { voters: None, replace_after_ms, copy_bytes_per_second: None }).unwrap();
        (world.loss, world.step_crashes) = (world.random.random_range(0.0..0.5), world.random.random_range(0.0..0.2));
        History { world, zones, has_sites: false }
    }

    fn run(&mut self) -> Result<(), Violation> {
        for _ in 0..FAULT_TICKS {
            if self.world.random.random_bool(if self.has_sites { 0.08 } else { 0.15 }) {
                self.disturb();
            }
            if self.has_sites && self.world.random.random_bool(0.1) {
                let ticks = self.world.random.random_range(1..2 * REPLACE_AFTER_TICKS);
                self.world.disturb_sites(ticks);
            }
            self.switch_off_empty_nodes();
            self.world.tick()?;
        }
        self.calm_down()?;
        check_end(&self.world)
    }

    fn disturb(&mut self) {
        let world = &mut self.world;
        let alive: Vec<_> = world.machines.iter().filter(|(_, it)| it.starts_at != u64::MAX).map(|it| it.0).collect();
        let node = alive[world.random.random_range(0..alive.len())].clone();
        let group = world.rafts.keys().nth(world.random.random_range(0..world.rafts.len())).unwrap().clone();
        let ticks = world.random.random_range(1..2 * REPLACE_AFTER_TICKS);
        let order = match world.random.random_range(0..30) {
            0..7 => return self.join(),
            7..10 => {
                world.note("crash", &format!("{node} for {ticks}"));
                return world.stop(&node, ticks);
            }
            10 => return self.lose_zone(&node, REPLACE_AFTER_TICKS + ticks),
            11..14 => return self.wipe(&node),
            14..16 => return self.lose_node(&node),
            16 => return world.machine(&node).refuses ^= true,
            // Without an operator's learner, the checker accepts no pause that the balancer makes.
            17 if self.has_sites => return,
            17 => return self.add_learner(&group, &node),
            18..22 => Order::RemoveNode(node),
            22 => Order::KeepNode(node),
            23 => Order::Pause,
            24..26 => Order::Resume,
            26 => Order::Set {
                voters: Some([3, 5][ticks as usize % 2]),
                replace_after_ms: None,
                copy_bytes_per_second: None,
            },
            27 if world.rafts.len() < GROUPS_MAX => Order::AddGroups(next_group_names(&world.layout(), 1)),
            28 => Order::RetireGroup { group, drains: true },
            _ => Order::KeepGroup(group),
        };
        // A refusal is a correct answer, and the checker judges what an accepted order does.
        let _ = world.order(&order);
    }

    fn join(&mut self) {
        let world = &mut self.world;
        if world.machines.len() < NODES_MAX {
            let zone = (self.zones > 0).then(|| ZONES[world.random.random_range(0..self.zones)]);
            let is_small = world.random.random_bool(0.2);
            let disk_bytes = if is_small { world.random.random_range(SMALL_DISK_BYTES) } else { LARGE_DISK_BYTES };
            let site = SITES[usize::from(self.has_sites && world.random.random())];
            let address = world.join_at(site, zone, disk_bytes);
            world.note("node joins", &format!("{address} {site} {zone:?} {disk_bytes}"));
        }
    }

    fn lose_zone(&mut self, node: &str, ticks: u64) {
        let Some(zone) = self.world.machines[node].zone.clone() else { return };
        let inside = self.world.machines.iter().filter(|(_, machine)| machine.zone.as_ref() == Some(&zone));
        let addresses: Vec<String> = inside.map(|(address, _)| address.clone()).collect();
        addresses.iter().for_each(|address| self.world.stop(address, ticks));
        self.world.note("zone lost", &format!("{zone} for {ticks}"));
    }

    /// Whether each group keeps a majority without the data of `node`. The balancer cannot repair
    /// the loss of a majority.
    fn can_spare(&self, node: &str) -> bool {
        let (world, layout) = (&self.world, self.world.layout());
        let is_intact = |member: &&Member| {
            let machine = &world.machines[&member.node];
            member.node != node && machine.starts_at != u64::MAX && machine.replica(member.replica).is_some()
        };
        world.rafts.iter().filter(|(name, _)| layout.groups[*name].state != GroupState::Retired).all(|(_, raft)| {
            let voters = || raft.members.iter().filter(|member| member.votes);
            voters().filter(is_intact).count() * 2 > voters().count()
        })
    }

    fn wipe(&mut self, node: &str) {
        if self.can_spare(node) {
            self.world.wipe(node);
            self.world.note("disk wiped", node);
        }
    }

    fn lose_node(&mut self, node: &str) {
        if self.can_spare(node) {
            self.world.stop(node, u64::MAX);
            self.world.note("node lost", node);
        }
    }

    fn add_learner(&mut self, group: &str, node: &str) {
        let (layout, world) = (self.world.layout(), &mut self.world);
        let (machine, raft) = (&world.machines[node], &world.rafts[group]);
        let is_free = machine.replicas.is_empty() && layout.groups_on(node).next().is_none();
        let is_active = layout.groups[group].state == GroupState::Active && raft.leader.is_some();
        if is_free && is_active && machine.disk_bytes == LARGE_DISK_BYTES {
            world.add_by_hand(group, node, false);
            world.note("learner added by hand", &format!("{group} on {node}"));
        }
    }

    /// Does what `admin node remove` allows: a node that holds nothing is switched off.
    fn switch_off_empty_nodes(&mut self) {
        let layout = self.world.layout();
        for (address, _) in layout.nodes.iter().filter(|(_, node)| node.is_leaving) {
            let is_empty = self.world.reports.fresh(address).is_some_and(|report| report.replicas.is_empty());
            if is_empty && self.world.is_running(address) && layout.groups_on(address).next().is_none() {
                self.world.stop(address, u64::MAX);
                self.world.note("node switched off", address);
            }
        }
    }

    /// Ends the faults, and does what the findings ask of an operator.
    fn calm_down(&mut self) -> Result<(), Violation> {
        let world = &mut self.world;
        (world.loss, world.step_crashes) = (0.0, 0.0);
        world.note("calm", "");
        for machine in world.machines.values_mut().filter(|machine| machine.starts_at != u64::MAX) {
            (machine.starts_at, machine.refuses) = (machine.starts_at.min(world.now), false);
        }
        // A node deletes only a replica that the layout has once listed.
        world.settle(2)?;
        let by_hand = &world.operators_learners;
        world.rafts.values_mut().for_each(|raft| raft.members.retain(|member| !by_hand.contains(&member.replica)));
        world.settle(6)?;
        let layout = world.layout();
        let is_lost = |address: &&String| !world.is_running(address);
        let lost: Vec<String> = layout.nodes.keys().filter(is_lost).cloned().collect();
        for address in &lost {
            let (site, zone) = (world.site_of(address).to_owned(), world.machines[address].zone.clone());
            world.join_at(&site, zone.as_deref(), LARGE_DISK_BYTES);
        }
        if self.has_sites {
            world.fill_sites();
        }
        world.settle(2)?;
        self.order_patiently(&Order::Resume)?;
        self.world.settle(QUIET_TICKS)?;

        let world = &mut self.world;
        let has = |world: &World, kind| findings(&world.layout(), &world.reports).iter().any(|it| it.kind == kind);
        if has(world, FindingKind::StuckFounding) {
            let layout = world.layout();
            for (group, _) in layout.groups.iter().filter(|(_, it)| matches!(it.state, GroupState::Founding(_))) {
                self.order_patiently(&Order::RetireGroup { group: group.clone(), drains: false })?;
            }
        }
        if has(&self.world, FindingKind::ManySilent) {
            for address in lost.into_iter().filter(|it| self.world.layout().nodes.contains_key(it)).collect::<Vec<_>>()
            {
                self.order_patiently(&Order::RemoveNode(address))?;
            }
        }
        // The order of a standby waits that long for a lost node.
        self.world.settle(if self.has_sites { TARGET_PATIENCE_MS / TICK_MS + 1 } else { 6 })?;
        self.add_missing_nodes()
    }

    /// Adds nodes while the findings ask for one.
    fn add_missing_nodes(&mut self) -> Result<(), Violation> {
        for _ in 0..ROUNDS_MAX {
            let found = findings(&self.world.layout(), &self.world.reports);
            if !found.iter().any(|it| it.text.contains("no node can take")) {
                break;
            }
            self.add_node_to_each_zone()?;
        }
        Ok(())
    }

    fn add_node_to_each_zone(&mut self) -> Result<(), Violation> {
        self.world.note("nodes added on advice", "");
        for zone in &ZONES[..self.zones.max(1)] {
            for site in &SITES[..=usize::from(self.has_sites)] {
                self.world.join_at(site, (self.zones > 0).then_some(zone), LARGE_DISK_BYTES);
            }
        }
        self.world.settle(QUIET_TICKS)
    }

    /// Repeats the order, and adds nodes if a refusal asks for one.
    fn order_patiently(&mut self, order: &Order) -> Result<(), Violation> {
        let mut rounds = 0..ROUNDS_MAX;
        for _ in 0..QUIET_TICKS {
            match self.world.order(order) {
                Ok(()) => return Ok(()),
                Err(refusal) if refusal.to_string().contains("add a node") && rounds.next().is_some() => {
                    self.add_node_to_each_zone()?;
                }
                Err(_) => self.world.tick()?,
            }
        }
        Err(Violation::Unbalanced(format!("{order:?} is refused")))
    }
}
