//! Old machines that return after `unsafe-recover`, and copies beside their running original.

use std::process::Command;

use anyhow::Result;
use ledgermq_tests::cluster::{PATIENCE, await_that, http_get};
use ledgermq_tests::program;
use ledgermq_tests::site::{Service, Site, client_address, http_address};
use rustix::process::Signal;
use serde_json::json;

use super::{ONE_GROUP, founded};

pub(super) const GROUPS: [&str; 3] = ["broker-a", "broker-b", "broker-c"];

/// Recovers these groups on a stopped machine, and returns what the last command has said.
pub(super) fn recover(site: &Site, machine: u8, groups: &[&str]) -> Result<String> {
    let each = |_, group: &&str| site.run_on(machine, &["admin", "raft", "unsafe-recover", "--yes", "-g", group]);
    groups.iter().try_fold(String::new(), each)
}

/// Copies the data of the stopped machine 1 to machine 4, which has other addresses.
fn restore_elsewhere(site: &Site) -> Result<()> {
    site.configure_with_seeds(4, &[4], &format!("name = 'mq-1'\n{ONE_GROUP}"))?;
    program::run(Command::new("cp").arg("-a").arg(site.path(1, "data")).arg(site.path(4, "data"))).map(drop)
}

fn await_stopped_replicas(machine: u8, count: usize) -> Result<()> {
    let stopped =
        || http_get(&http_address(machine), "/readyz").map(|page| page.matches("has replaced its group").count());
    await_that(&format!("{machine} stops serving"), PATIENCE, || Ok(stopped().is_ok_and(|it| it == count))).map(drop)
}

fn await_health_error(site: &Site, words: &str) -> Result<()> {
    let fails = || Ok(site.fail(&["admin", "health"]).is_ok_and(|said| said.contains(words)));
    await_that(&format!("health says {words:?}"), PATIENCE, fails).map(drop)
}

#[test]
fn the_old_majority_stops_and_the_recovered_groups_keep_their_clients() -> Result<()> {
    let site = founded("")?;
    site.send("before")?;
    [2, 3, 1].into_iter().try_for_each(|machine| site.kill_node(machine))?;
    recover(&site, 1, &GROUPS)?;

    // The worst order: the old majority is listed before the recovered node runs.
    site.kill_namesrvs()?;
    site.start_namesrvs()?;
    site.start_node(2)?;
    site.start_node(3)?;
    site.await_leaders("voters", json!([[1, 2, 3], [1, 2, 3], [1, 2, 3]]))?;
    site.start_node(1)?;
    site.await_leaders("voters", json!([[1], [1], [1]]))?;
    await_stopped_replicas(2, 3)?;
    await_stopped_replicas(3, 3)?;
    site.send("recovered")?;
    await_health_error(&site, &format!("broker-c: the node at {} keeps a stopped replica", client_address(3, 2)))?;

    // An old member stays stopped without anybody to tell it, and keeps its data.
    site.kill_namesrvs()?;
    [1, 2].into_iter().try_for_each(|machine| site.kill_node(machine))?;
    site.start_node(2)?;
    await_stopped_replicas(2, 3)?;
    for machine in [2, 3] {
        site.end(machine, Service::Node, Signal::INT)?;
    }
    site.run(&["inspect", "verify", &site.path(2, "data/broker-a").display().to_string()])?;
    site.start_namesrvs()?;
    site.start_node(1)?;
    site.await_whole()?;
    site.await_stored(&["before", "recovered"])
}

/// No old member dials the new address, so only the name server can tell the forgotten nodes.
#[test]
fn a_restore_at_a_new_address_stops_forgotten_nodes() -> Result<()> {
    let site = founded(ONE_GROUP)?;
    [2, 3, 1].into_iter().try_for_each(|machine| site.kill_node(machine))?;
    restore_elsewhere(&site)?;
    recover(&site, 4, &GROUPS[..1])?;
    site.kill_namesrvs()?;
    site.start_namesrvs()?;
    site.start_node(2)?;
    site.start_node(3)?;
    site.await_leaders("voters", json!([[1, 2, 3]]))?;
    site.start_node(4)?;
    site.await_leaders("voters", json!([[1]]))?;
    await_stopped_replicas(2, 1)?;
    await_stopped_replicas(3, 1)
}

/// The operator forgets `--copy`, and even leaves the original's name server in the config.
#[test]
fn a_rehearsal_leaves_the_original_alone() -> Result<()> {
    let site = founded(ONE_GROUP)?;
    site.end(1, Service::Node, Signal::INT)?;
    restore_elsewhere(&site)?;
    site.start_node(1)?;
    site.await_whole()?;
    let said = recover(&site, 4, &GROUPS[..1])?;
    assert!(said.contains("THE GROUP IS NOT LOST"), "{said}");

    // The copy starts although its original answers at the address in the backup.
    site.start_node(4)?;
    await_health_error(&site, "runs a copy of this group")?;
    site.end(4, Service::Node, Signal::INT)?;

    // The copy registers first, and the original has no past that would speak for it.
    site.kill_namesrvs()?;
    (1..=3).try_for_each(|machine| site.kill_node(machine))?;
    site.start_namesrvs()?;
    site.start_node(4)?;
    site.await_leaders("voters", json!([[1]]))?;
    (1..=3).try_for_each(|machine| site.start_node(machine))?;
    site.await_leaders("voters", json!([[1, 2, 3]]))?;
    await_health_error(&site, "runs a copy of this group")?;
    site.end(4, Service::Node, Signal::INT)?;
    site.await_whole()
}
