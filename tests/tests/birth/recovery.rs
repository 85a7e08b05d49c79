//! `ledgermq recover` and `unsafe-recover`: lost majorities, old machines that return, and copies
//! beside their running original.

use std::process::Command;

use anyhow::{Result, ensure};
use ledgermq_tests::cluster::{PATIENCE, await_that, http_get};
use ledgermq_tests::program;
use ledgermq_tests::site::{Service, Site, client_address, http_address, raft_address};
use rustix::process::Signal;
use serde_json::json;

use super::{ONE_GROUP, empty, founded};

pub(super) const GROUPS: [&str; 3] = ["broker-a", "broker-b", "broker-c"];

/// Recovers these groups on a stopped machine, and returns what the last command has said.
pub(super) fn recover(site: &Site, machine: u8, groups: &[&str]) -> Result<String> {
    let each = |_, group: &&str| site.run_on(machine, &["admin", "raft", "unsafe-recover", "--yes", "-g", group]);
    groups.iter().try_fold(String::new(), each)
}

/// Runs `ledgermq recover` on all these machines at once. Returns what they have said.
pub(super) fn recover_together(site: &Site, machines: &[u8], purpose: &str) -> Result<String> {
    recover_with(site, machines, &[purpose])
}

/// Like [`recover_together`], with any `options`.
pub(super) fn recover_with(site: &Site, machines: &[u8], options: &[&str]) -> Result<String> {
    let survivors = Vec::from_iter(machines.iter().map(|machine| raft_address(*machine))).join(",");
    let mut threads = Vec::new();
    for machine in machines {
        let mut command = site.command_on(*machine, &[&["recover", "--survivors", &survivors], options].concat())?;
        threads.push(std::thread::spawn(move || program::output(&mut command)));
    }
    // A command that still ran would lock its folder against the next one.
    let outputs = Vec::from_iter(threads.into_iter().map(|it| it.join().expect("running a command does not panic")));
    let mut said = String::new();
    for output in outputs {
        let output = output?;
        said += &program::words(&output);
        ensure!(output.status.success(), "{said}");
    }
    Ok(said)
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

/// Waits until each group has `count` voters.
fn await_voters(site: &Site, groups: usize, count: usize) -> Result<()> {
    let has_count = |leader: &serde_json::Value| leader["voters"].as_array().is_some_and(|it| it.len() == count);
    let is_reached = || Ok(site.leaders().is_ok_and(|all| all.values().filter(|it| has_count(it)).count() == groups));
    await_that(&format!("each group has {count} voters"), PATIENCE * 2, is_reached).map(drop)
}

/// Follows docs/lost-majority.md, and "Old machines return" in docs/recovery.md.
#[test]
#[ignore = "drill: a rare combination"]
fn two_survivors_of_five_share_the_better_log_and_get_more_voters() -> Result<()> {
    let site = empty()?.with_seeds(&[1, 2, 3, 4, 5]);
    site.found("group_count = 2")?;
    // A cluster that is lost before its first layout would want only the default of three voters.
    let wants_five = || Ok(site.run(&["admin", "balance", "set", "--voters", "5"]).is_ok());
    await_that("the layout wants five voters", PATIENCE, wants_five)?;
    site.send("on both")?;
    site.kill_node(1)?;
    // These messages need several parcels of the meeting.
    let input = site.path(1, "input");
    std::fs::write(&input, format!("{:50000}\n", "filler").repeat(80))?;
    let sent = site.command(&["produce", "-t", "Orders"])?.stdin(std::fs::File::open(&input)?).output()?;
    ensure!(sent.status.success(), "{}", program::words(&sent));
    // Without these two, each commit needs the second survivor.
    site.lose_machine(5)?;
    site.send("on the second alone")?;
    site.lose_machine(4)?;
    site.kill_node(2)?;

    let said = site.fail_on(1, &["recover", "--take-over"])?;
    assert!((1..=5).all(|machine| said.contains(&raft_address(machine))), "{said}");
    let said = recover_together(&site, &[1, 2], "--take-over").unwrap_err().to_string();
    assert!(said.contains(&format!("its member at {} runs", raft_address(3))), "{said}");
    site.kill_node(3)?;
    let said = recover_together(&site, &[1, 2], "--take-over")?;
    assert!(said.contains("from mq-2") && said.matches("mq-1, mq-2").count() == 4, "{said}");
    // A repeated command does no harm.
    recover_together(&site, &[1, 2], "--take-over")?;
    for group in &GROUPS[..2] {
        let folders = [1, 2].map(|machine| site.path(machine, &format!("data/{group}")).display().to_string());
        site.run(&["inspect", "compare", &folders[0], &folders[1]])?;
    }
    site.start_node(1)?;
    site.start_node(2)?;
    await_voters(&site, 2, 2)?;
    site.await_stored(&["on both", "on the second alone"])?;

    // An old machine keeps its old replicas, and gets new ones. An empty machine joins.
    site.start_node(3)?;
    site.start_node(4)?;
    site.await_waiting(4, "admin join add")?;
    site.run_on(4, &["admin", "join", "add"])?;
    await_voters(&site, 2, 4)?;
    assert_eq!(std::fs::read_dir(site.path(3, "data/replaced.replicas"))?.count(), 2);
    site.send("recovered")
}

#[test]
fn a_copied_folder_becomes_a_rehearsal_only_beside_name_servers_of_its_own() -> Result<()> {
    let site = founded(ONE_GROUP)?;
    site.send("copied")?;
    site.await_whole()?;
    site.end(1, Service::Node, Signal::INT)?;
    restore_elsewhere(&site)?;
    site.start_node(1)?;
    site.await_whole()?;
    let refusal = |purpose| recover_together(&site, &[4], purpose).unwrap_err().to_string();
    assert!(refusal("--take-over").contains("broker-a is not lost"));
    assert!(refusal("--rehearsal").contains("name servers of its own"));

    let copy = site.beside(&[7])?;
    copy.configure(7, &format!("name = 'mq-1'\n{ONE_GROUP}"))?;
    program::run(Command::new("cp").arg("-a").arg(site.path(4, "data")).arg(copy.path(7, "data")))?;
    recover_together(&copy, &[7], "--rehearsal")?;
    copy.start_node(7)?;
    copy.start_namesrvs()?;
    copy.await_stored(&["copied"])?;
    site.await_whole()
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
