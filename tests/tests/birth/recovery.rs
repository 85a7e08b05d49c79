//! Old machines that return after `unsafe-recover`, and copies beside their running original.

use std::process::Command;

use anyhow::Result;
use ledgermq_tests::cluster::{PATIENCE, await_that, http_get};
use ledgermq_tests::program;
use rustix::process::Signal;
use serde_json::json;

use super::site::{NAMESRV, Site};

pub(super) const GROUPS: [&str; 3] = ["broker-a", "broker-b", "broker-c"];

/// Recovers these groups on a stopped machine, and returns what the last command has said.
pub(super) fn recover(site: &Site, machine: u16, groups: &[&str]) -> Result<String> {
    let config = site.config(machine);
    let each = |_, group: &&str| site.run(&["admin", "raft", "unsafe-recover", "--yes", "-c", &config, "-g", group]);
    groups.iter().try_fold(String::new(), each)
}

/// Copies the data of the stopped machine 1 to machine 4, which has other addresses.
fn restore_elsewhere(site: &Site) -> Result<()> {
    site.configure(4, &[4], &format!("name = 'mq-1'\n{}", super::ONE_GROUP))?;
    program::run(Command::new("cp").arg("-a").arg(site.path(1, "data")).arg(site.path(4, "data"))).map(drop)
}

fn await_stopped_replicas(site: &Site, machine: u16, count: usize) -> Result<()> {
    let stopped =
        || http_get(&site.http(machine), "/readyz").map(|page| page.matches("has replaced its group").count());
    await_that(&format!("{machine} stops serving"), PATIENCE, || Ok(stopped().is_ok_and(|it| it == count))).map(drop)
}

fn await_health_error(site: &Site, words: &str) -> Result<()> {
    let fails = || Ok(site.fail(&["admin", "health"]).is_ok_and(|said| said.contains(words)));
    await_that(&format!("health says {words:?}"), PATIENCE, fails).map(drop)
}

#[test]
fn the_old_majority_stops_and_the_recovered_groups_keep_their_clients() -> Result<()> {
    let mut site = Site::founded("")?;
    site.send("before")?;
    [2, 3, 1].into_iter().try_for_each(|machine| site.kill(machine))?;
    recover(&site, 1, &GROUPS)?;

    // The worst order: the old majority is listed before the recovered node runs.
    site.kill(NAMESRV)?;
    site.start_namesrv(Some(1))?;
    site.start(2)?;
    site.start(3)?;
    site.await_leaders("voters", json!([[1, 2, 3], [1, 2, 3], [1, 2, 3]]))?;
    site.start(1)?;
    site.await_leaders("voters", json!([[1], [1], [1]]))?;
    await_stopped_replicas(&site, 2, 3)?;
    await_stopped_replicas(&site, 3, 3)?;
    site.send("recovered")?;
    await_health_error(&site, &format!("broker-c: the node at {} keeps a stopped replica", site.client(3, 2)))?;

    // An old member stays stopped without anybody to tell it, and keeps its data.
    [NAMESRV, 1, 2].into_iter().try_for_each(|machine| site.kill(machine))?;
    site.start(2)?;
    await_stopped_replicas(&site, 2, 3)?;
    for machine in [2, 3] {
        site.end(machine, Signal::INT)?;
    }
    site.run(&["inspect", "verify", &site.path(2, "data/broker-a").display().to_string()])?;
    site.start_namesrv(Some(1))?;
    site.start(1)?;
    site.await_whole()?;
    site.await_stored(&["before", "recovered"])
}

/// No old member dials the new address, so only the name server can tell the forgotten nodes.
#[test]
fn a_restore_at_a_new_address_stops_forgotten_nodes() -> Result<()> {
    let mut site = Site::founded(super::ONE_GROUP)?;
    [2, 3, 1].into_iter().try_for_each(|machine| site.kill(machine))?;
    restore_elsewhere(&site)?;
    recover(&site, 4, &GROUPS[..1])?;
    site.kill(NAMESRV)?;
    site.start_namesrv(Some(1))?;
    site.start(2)?;
    site.start(3)?;
    site.await_leaders("voters", json!([[1, 2, 3]]))?;
    site.start(4)?;
    site.await_leaders("voters", json!([[1]]))?;
    await_stopped_replicas(&site, 2, 1)?;
    await_stopped_replicas(&site, 3, 1)
}

/// The operator forgets `--copy`, and even leaves the original's name server in the config.
#[test]
fn a_rehearsal_leaves_the_original_alone() -> Result<()> {
    let mut site = Site::founded(super::ONE_GROUP)?;
    site.end(1, Signal::INT)?;
    restore_elsewhere(&site)?;
    site.start(1)?;
    site.await_whole()?;
    let said = recover(&site, 4, &GROUPS[..1])?;
    assert!(said.contains("THE GROUP IS NOT LOST"), "{said}");

    // The copy starts although its original answers at the address in the backup.
    site.start(4)?;
    await_health_error(&site, "runs a copy of this group")?;
    site.end(4, Signal::INT)?;

    // The copy registers first, and the original has no past that would speak for it.
    [NAMESRV, 1, 2, 3].into_iter().try_for_each(|machine| site.kill(machine))?;
    site.start_namesrv(Some(1))?;
    site.start(4)?;
    site.await_leaders("voters", json!([[1]]))?;
    (1..=3).try_for_each(|machine| site.start(machine))?;
    site.await_leaders("voters", json!([[1, 2, 3]]))?;
    await_health_error(&site, "runs a copy of this group")?;
    site.end(4, Signal::INT)?;
    site.await_whole()
}
