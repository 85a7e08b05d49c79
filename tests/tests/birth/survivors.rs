//! Clusters whose surviving members are no founders: the seeds are emptied, or a backup is restored
//! at other addresses.

use std::fs;
use std::process::Command;

use anyhow::Result;
use ledgermq_tests::program;
use ledgermq_tests::site::{Service, Site, raft_address};
use rustix::process::Signal;
use serde_json::json;

use super::{empty, founded};

const GROUPS: [&str; 3] = ["broker-a", "broker-b", "broker-c"];

/// Config line for a node with three groups, whatever the number of its seeds.
const MEMBER: &str = "group_count = 3";

/// Lets a waiting node join. Returns the page on which it has said how.
fn join(site: &Site, machine: u8, how: &str) -> Result<String> {
    let page = site.await_waiting(machine, &format!("admin join {how}"))?;
    site.run_on(machine, &["admin", "join", how])?;
    Ok(page)
}

fn recover(site: &Site, machine: u8) -> Result<()> {
    let recover = |group| site.run_on(machine, &["admin", "raft", "unsafe-recover", "--yes", "-g", group]);
    GROUPS.into_iter().try_for_each(|group| recover(group).map(drop))
}

#[test]
#[ignore = "drill: a rare combination"]
fn members_that_are_no_seeds_keep_an_empty_seed_from_founding_and_let_it_join() -> Result<()> {
    let site = empty()?.with_seeds(&[1]);
    for machine in 1..=3 {
        site.configure(machine, MEMBER)?;
        site.start_node(machine)?;
    }
    site.start_namesrvs()?;
    join(&site, 2, "add")?;
    join(&site, 3, "add")?;
    site.await_log(3, "Grow from one seed")?;
    site.send("acknowledged")?;

    site.lose_machine(1)?;
    site.start_node(1)?;
    site.await_waiting(1, "admin join replace")?;
    // The seed remembers the cluster while no member runs, even after its own restart.
    (1..=3).try_for_each(|machine| site.kill_node(machine))?;
    site.start_node(1)?;
    site.await_waiting(1, "none calls now")?;
    site.start_node(2)?;
    site.start_node(3)?;
    join(&site, 1, "replace")?;
    site.await_leaders("voters", json!([[2, 3, 4], [2, 3, 4], [2, 3, 4]]))?;
    site.await_whole()?;

    // A lost majority: the survivor is no seed, and its groups no longer have the seed's address.
    site.lose_disk(1)?;
    site.lose_disk(2)?;
    site.kill_node(3)?;
    recover(&site, 3)?;
    site.start_node(3)?;
    site.start_node(1)?;
    join(&site, 1, "add")?;
    site.await_leaders("voters", json!([[3, 5], [3, 5], [3, 5]]))?;
    site.await_stored(&["acknowledged"])
}

/// Runs `unsafe-recover` on the copy of a node that has replaced a founder.
#[test]
fn a_replaced_node_is_restored_at_another_address_with_the_users_of_its_backup() -> Result<()> {
    let site = founded("")?;
    site.lose_disk(3)?;
    site.start_node(3)?;
    join(&site, 3, "replace")?;
    site.send("backed up")?;
    let user = |site: &Site, words: &[&str]| site.run(&[&["admin", "user"][..], words].concat());
    user(&site, &["create", "revoked"])?;
    site.await_whole()?;
    site.end(3, Service::Node, Signal::INT)?;
    site.configure_with_seeds(4, &[5, 6, 4], "name = 'mq-3'")?;
    program::run(Command::new("cp").arg("-r").arg(site.path(3, "data")).arg(site.path(4, "data")))?;
    site.start_node(3)?;
    site.await_whole()?;
    user(&site, &["delete", "revoked", "--yes"])?;
    user(&site, &["create", "later"])?;

    site.kill_namesrvs()?;
    (1..=3).try_for_each(|machine| site.kill_node(machine))?;
    recover(&site, 4)?;
    site.start_node(4)?;
    site.start_namesrvs_with(&["--node-config", &site.config(4)])?;
    site.await_leaders("peerAddress", json!(vec![raft_address(4); 3]))?;
    let users = user(&site, &["list"])?;
    assert!(users.contains("revoked") && !users.contains("later"), "{users}");

    site.configure_with_seeds(5, &[5, 6, 4], "")?;
    site.start_node(5)?;
    let page = site.await_waiting(5, "admin join add")?;
    assert!(!page.contains("silent node"), "the only member runs: {page}");
    let log = site.log(4, Service::Node);
    let moves = Vec::from_iter(log.split("`ledgermq ").filter(|rest| rest.starts_with("admin raft move")));
    assert_eq!(moves.len(), GROUPS.len(), "{log}");
    for command in moves.iter().filter_map(|rest| rest.split('`').next()) {
        site.run(&Vec::from_iter(command.split(' ')))?;
    }
    join(&site, 5, "add")?;

    // The restored node's former address is free for a new node.
    fs::remove_dir_all(site.path(3, ""))?;
    site.configure_with_seeds(3, &[5, 6, 4], &format!("{MEMBER}\nname = 'mq-7'"))?;
    site.start_node(3)?;
    join(&site, 3, "add")?;
    site.await_leaders("voters", json!([[4, 5, 6], [4, 5, 6], [4, 5, 6]]))?;
    site.await_whole()?;
    site.kill_node(4)?;
    site.await_stored(&["backed up"])
}
