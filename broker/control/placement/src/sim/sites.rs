//! The parts of the simulation that only a cluster with two sites has: its operator's commands, the
//! loss of a site, and the checks of both.

use std::collections::BTreeMap;

use rand::RngExt;

use super::checker::Violation;
use super::world::{LARGE_DISK_BYTES, World};
use crate::{FindingKind, GroupState, Layout, Member, Order, findings};

/// The names of the sites. The founders' configs name none, which means the first.
pub(crate) const SITES: [&str; 2] = [crate::DEFAULT_SITE, "far"];

/// Maximum number of ticks that a switch takes in a cluster without faults.
const SWITCH_TICKS_MAX: u64 = 60;

/// Returns the names of the groups that are not retired.
fn living_groups(layout: &Layout) -> Vec<String> {
    let living = layout.groups.iter().filter(|(_, group)| group.state != GroupState::Retired);
    living.map(|(name, _)| name.clone()).collect()
}

impl World {
    /// Returns the nodes of `site`.
    pub(crate) fn nodes_at(&self, site: &str) -> Vec<String> {
        self.machines.keys().filter(|address| self.site_of(address) == site).cloned().collect()
    }

    /// Returns the numbers of the group's voters and learners at `site`.
    pub(crate) fn members_at(&self, group: &str, site: &str) -> (usize, usize) {
        let there = || self.rafts[group].members.iter().filter(|member| self.site_of(&member.node) == site);
        (there().filter(|it| it.votes).count(), there().filter(|it| !it.votes).count())
    }

    pub(crate) fn stop_site(&mut self, site: &str, ticks: u64) {
        self.nodes_at(site).iter().for_each(|address| self.stop(address, ticks));
    }

    /// Loses the active site for `ticks`, and recovers each group from its members at the other
    /// site. Does nothing if a group has no whole replica there.
    pub(crate) fn fail_over(&mut self, ticks: u64) {
        let layout = self.layout();
        let Some(sites) = &layout.sites else { return };
        let survivors = |name: &String| {
            let raft = &self.rafts[name];
            let is_whole = |it: &Member| self.machines[&it.node].replica(it.replica).unwrap().bytes == raft.bytes;
            let survives = |it: &&Member| self.site_of(&it.node) == sites.standby && self.answers(it) && is_whole(it);
            Vec::from_iter(raft.members.iter().filter(survives).map(|member| member.node.clone()))
        };
        let groups =
            BTreeMap::from_iter(living_groups(&layout).into_iter().map(|name| (name.clone(), survivors(&name))));
        if groups.values().all(|survivors| !survivors.is_empty()) {
            self.stop_site(&sites.active, ticks);
            groups.iter().for_each(|(name, survivors)| self.recover(name, survivors));
            self.note("fail-over", &format!("to {} for {ticks}", sites.standby));
        }
    }

    /// Does one random thing to the sites. A site stays away for `ticks`.
    pub(super) fn disturb_sites(&mut self, ticks: u64) {
        let site = SITES[self.random.random_range(0..2)];
        let order = match self.random.random_range(0..12) {
            0..6 => Order::SwitchSite(site.to_owned()),
            6 => Order::SetSites { standbys: Some(self.random.random_range(1..=4)), lag_max_ms: None },
            7 => Order::SetSites { standbys: None, lag_max_ms: Some(self.random.random_range(0..2) * 10_000) },
            8 => {
                self.note("site lost", &format!("{site} for {ticks}"));
                return self.stop_site(site, ticks);
            }
            _ => return self.fail_over(ticks),
        };
        let _ = self.order(&order);
    }

    /// Adds nodes until each site has enough large ones for either role.
    pub(super) fn fill_sites(&mut self) {
        let layout = self.layout();
        for site in SITES {
            let stays = |address: &String| layout.nodes.get(address).is_none_or(|node| !node.is_leaving);
            let is_large = |address: &String| self.machines[address].disk_bytes == LARGE_DISK_BYTES;
            let usable =
                self.nodes_at(site).iter().filter(|it| self.is_running(it) && stays(it) && is_large(it)).count();
            for _ in usable..layout.settings.voters.max(layout.standbys_wanted()) {
                self.join_at(site, None, LARGE_DISK_BYTES);
            }
        }
    }

    /// Switches a quiet cluster to its standby site. Each group may copy only the replicas that it
    /// lacks there.
    pub(crate) fn switch_calmly(&mut self) -> Result<(), Violation> {
        let layout = self.layout();
        let (from, to) = layout.sites.as_ref().map(|sites| (&sites.active, &sites.standby)).unwrap();
        let lacking = |name: &str| layout.settings.heirs().saturating_sub(self.members_at(name, to).1) as u64;
        let id_max = |name: String| (self.rafts[&name].highest_raft_id + lacking(&name), name);
        let mut waiting = Vec::from_iter(living_groups(&layout).into_iter().map(id_max));
        self.order(&Order::SwitchSite(to.clone())).map_err(|refusal| Violation::Unbalanced(refusal.to_string()))?;
        for _ in 0..SWITCH_TICKS_MAX {
            self.tick()?;
            if let Some((_, name)) = waiting.iter().find(|(id_max, name)| self.rafts[name].highest_raft_id > *id_max) {
                return Err(Violation::NeedlessCopy(name.clone()));
            }
            waiting.retain(|(_, name)| self.members_at(name, from).0 > 0);
            if waiting.is_empty() {
                return Ok(());
            }
        }
        Err(Violation::EndlessMoving)
    }
}

/// Checks a step of a switch from the members `before`. It must keep its leader and enough voters.
pub(super) fn check_exchange(world: &World, name: &str, before: &[Member], heirs: usize) -> Result<(), Violation> {
    let raft = &world.rafts[name];
    let voters = Vec::from_iter(raft.members.iter().filter(|member| member.votes));
    let is_led = voters.iter().any(|voter| Some(voter.raft_id) == raft.leader);
    let has_enough = voters.len() >= heirs.min(before.iter().filter(|member| member.votes).count());
    if is_led && has_enough { Ok(()) } else { Err(Violation::FewerSpareVoters(name.to_owned())) }
}

/// Only an operator's switch or fail-over may change the active site.
pub(super) fn check_roles(world: &mut World, before: &Layout, after: &Layout) -> Result<(), Violation> {
    let Some((old, new)) = before.sites.as_ref().zip(after.sites.as_ref()) else { return Ok(()) };
    let count = |event: &str| world.counts.get(event).copied().unwrap_or(0);
    if old.active == new.active {
        return Ok(());
    } else if count("fail-over followed") < count("fail-over") && !old.is_switch_asked {
        world.note("fail-over followed", &new.active);
    } else if old.is_switch_asked {
        world.note("sites switched", &new.active);
    } else {
        return Err(Violation::SiteChangedWithoutCause);
    }
    Ok(())
}

/// Checks the standbys of a cluster that has been without faults for long.
pub(super) fn check_standbys(world: &World) -> Result<(), Violation> {
    let layout = world.layout();
    let Some(sites) = &layout.sites else { return Ok(()) };
    let fail = |what: String| Err(Violation::Unbalanced(what));
    // A group has at most nine members, and a move needs one of these places.
    let wanted = sites.standbys.min(8 - layout.settings.voters);
    for name in living_groups(&layout) {
        let (group, placed) =
            (&layout.groups[&name], [&sites.active, &sites.standby].map(|it| world.members_at(&name, it)));
        if placed != [(layout.settings.voters, 0), (0, wanted)] {
            return fail(format!("{name} has the voters and learners {placed:?}, and wants {wanted} standbys"));
        } else if group.switch.is_some()
            || group.awaits_standby
            || group.standbys.values().any(|it| *it != crate::Standby::Kept)
        {
            return fail(format!("{name} still waits: {group:?}"));
        }
    }
    let kinds = [FindingKind::LaggingStandby, FindingKind::MissingStandby, FindingKind::WrongSite];
    findings(&layout, &world.reports).into_iter().find(|it| kinds.contains(&it.kind)).map_or(Ok(()), |it| fail(it.text))
}
