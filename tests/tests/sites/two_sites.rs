//! A cluster with two sites, and the link between them.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use ledgermq_tests::cluster::{PATIENCE, await_that};
use ledgermq_tests::network::{self, Cut, LongLink};
use ledgermq_tests::program;
use ledgermq_tests::site::{Service, Site};
use rustix::process::Signal;
use serde_json::Value;

/// Time that a packet needs from one site to the other.
pub(super) const ONE_WAY_MS: u32 = 15;

pub(super) const GROUPS: [&str; 3] = ["broker-a", "broker-b", "broker-c"];

/// One of the two sites. Each machine runs a node and a name server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) name: &'static str,
    pub(super) machines: [u8; 3],
}

pub(super) const EAST: Place = Place { name: "east", machines: [1, 2, 3] };
pub(super) const WEST: Place = Place { name: "west", machines: [4, 5, 6] };

impl Place {
    /// Returns this site's name servers, for a client that knows no others.
    pub(super) fn namesrvs(self) -> String {
        self.machines.map(|machine| format!("{}:9876", network::address(machine))).join(",")
    }

    pub(super) fn has_all(self, nodes: &Value, count: usize) -> bool {
        let is_here = |node: &Value| self.machines.contains(&machine_of(node));
        nodes.as_array().is_some_and(|nodes| nodes.len() >= count && nodes.iter().all(is_here))
    }
}

/// Returns the machine of a node that is named in JSON.
pub(super) fn machine_of(node: &Value) -> u8 {
    node.as_str().and_then(|name| name.strip_prefix("mq-")?.parse().ok()).unwrap_or_default()
}

pub(super) struct TwoSites {
    pub(super) link: Option<LongLink>,
    pub(super) site: Site,
}

impl TwoSites {
    /// Founds a cluster in the east, and lets the west join. Each config gets these `lines`.
    pub(super) fn start(lines: &str) -> Result<TwoSites> {
        TwoSites::start_with(|_| lines.to_owned())
    }

    /// Like [`Self::start`], with other lines for each machine.
    pub(super) fn start_with(lines_of: impl Fn(u8) -> String) -> Result<TwoSites> {
        // The first build downloads, which a namespace cannot.
        super::applications::build()?;
        let site = Site::empty(6)?.with_seeds(&[1, 2, 3, 4, 5, 6]);
        let mut sites = TwoSites { link: None, site };
        sites.set_link(ONE_WAY_MS)?;
        let site = &sites.site;
        for (place, join) in [(EAST, ""), (WEST, "join = 'add'")] {
            for machine in place.machines {
                site.configure_with_seeds(
                    machine,
                    &EAST.machines,
                    &format!("site = '{}'\n{join}\n{}", place.name, lines_of(machine)),
                )?;
            }
        }
        site.start_namesrvs()?;
        for place in [EAST, WEST] {
            place.machines.into_iter().try_for_each(|machine| site.start_node(machine))?;
            site.await_whole()?;
        }
        await_that("all nodes have joined", PATIENCE, || {
            Ok(site.admin_json(&["node", "list"])?.as_array().is_some_and(|nodes| nodes.len() == 6))
        })?;
        await_that("the standbys have spread", PATIENCE * 2, || Ok(sites.are_standbys_spread().unwrap_or(false)))?;
        sites.await_roles(EAST, 1)?;
        Ok(sites)
    }

    /// The first node of the west can get all standbys. The balancer then moves them one by one.
    fn are_standbys_spread(&self) -> Result<bool> {
        let status = self.status()?;
        let groups = status["groups"].as_array().context("no groups")?;
        let standbys = groups.iter().filter_map(|group| group["standbys"].as_array()).flatten();
        let machines = Vec::from_iter(standbys.map(machine_of));
        let has_share = |machine: &u8| machines.iter().filter(|it| *it == machine).count() >= groups.len() / 3;
        Ok(machines.len() == groups.len() && WEST.machines.iter().all(has_share))
    }

    pub(super) fn set_link(&mut self, one_way_ms: u32) -> Result<()> {
        // The old link must give up its rules first.
        self.link = None;
        self.link = Some(self.site.network().long_link([&EAST.machines, &WEST.machines], one_way_ms)?);
        Ok(())
    }

    /// Cuts the link. The clients still reach both sites.
    pub(super) fn cut(&self) -> Result<()> {
        let cut = |machine: u8| self.site.network().cut(machine.into(), Cut::Both, WEST.machines.into_iter());
        EAST.machines.into_iter().try_for_each(cut)
    }

    /// Cuts the link, lets the east acknowledge `count` further messages of `topic`, and kills
    /// the east's nodes. The west then takes over, and the link returns.
    pub(super) fn lose_east(&self, topic: &str, count: usize) -> Result<()> {
        let (site, namesrvs) = (&self.site, EAST.namesrvs());
        self.cut()?;
        let bodies = Vec::from_iter((0..count).map(|number| format!("lost-{number}.")));
        let words = ["produce", "-n", &namesrvs, "-t", topic].into_iter().chain(bodies.iter().map(String::as_str));
        site.run(&Vec::from_iter(words))?;
        self.replace_east()?;
        site.network().heal()
    }

    /// Kills the east's nodes, and runs `fail-over` in the west. Returns the commands' outputs.
    pub(super) fn replace_east(&self) -> Result<Vec<String>> {
        let site = &self.site;
        EAST.machines.into_iter().try_for_each(|machine| site.end(machine, Service::Node, Signal::KILL).map(drop))?;
        let fail_over = |machine: u8| {
            let output = program::output(&mut site.command_on(machine, &["fail-over"])?)?;
            ensure!(output.status.success(), "machine {machine}: {}", program::words(&output));
            Ok(program::words(&output))
        };
        std::thread::scope(|scope| {
            let commands = WEST.machines.map(|machine| scope.spawn(move || fail_over(machine)));
            commands.into_iter().map(|command| command.join().unwrap()).collect()
        })
    }

    pub(super) fn status(&self) -> Result<Value> {
        self.site.admin_json(&["site"])
    }

    /// Returns the active site and the standby site.
    pub(super) fn roles(&self) -> Result<(Place, Place)> {
        Ok(if self.status()?["active"] == EAST.name { (EAST, WEST) } else { (WEST, EAST) })
    }

    /// Waits until each group has three voters at `active`, and `standbys` that keep up elsewhere.
    pub(super) fn await_roles(&self, active: Place, standbys: usize) -> Result<()> {
        let (other, mut last) = (if active == EAST { WEST } else { EAST }, Value::Null);
        let is_settled = |group: &Value| {
            let keeps_up = group["is_lag_exact"] == true && group["lag_ms"].as_u64() < Some(2_000);
            let is_placed = active.has_all(&group["voters"], 3) && other.has_all(&group["standbys"], standbys);
            is_placed && keeps_up && group["awaits_standby"] == false
        };
        let awaited = await_that("the voters and the standbys are in their places", PATIENCE * 2, || {
            last = self.status().unwrap_or_default();
            let groups = last["groups"].as_array().filter(|groups| groups.len() >= 3);
            Ok(last["active"] == active.name && groups.is_some_and(|groups| groups.iter().all(is_settled)))
        });
        awaited.with_context(|| last.to_string())?;
        self.site.await_whole()
    }

    /// Returns the UUIDs of all members.
    pub(super) fn replicas(&self) -> Result<BTreeSet<String>> {
        let leaders = self.site.leaders()?;
        let members = leaders.values().filter_map(|leader| leader["members"].as_array()).flatten();
        Ok(members.map(|member| member["replica"].to_string()).collect())
    }

    /// Returns a machine with a standby.
    pub(super) fn standby_machine(&self) -> Result<u8> {
        Ok(machine_of(&self.status()?["groups"][0]["standbys"][0]))
    }
}
