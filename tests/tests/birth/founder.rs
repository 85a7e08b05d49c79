//! The only seed of a cluster that has grown. Its config and its meta file name no other member.

use std::fs;

use anyhow::Result;
use ledgermq_tests::cluster::{PATIENCE, await_that};
use ledgermq_tests::site::Service;
use rustix::process::Signal;
use serde_json::json;

use super::empty;

#[test]
fn the_only_seed_replaces_a_damaged_state_and_survives_a_kill_of_all() -> Result<()> {
    let lines = "group_count = 1\nsegment_bytes = '1MiB'\nflush = 'async'\nretention_bytes = '2MiB'";
    let site = empty()?.with_seeds(&[1]);
    site.found(lines)?;
    for machine in [2, 3] {
        site.configure(machine, &format!("{lines}\njoin = 'add'"))?;
        site.start_node(machine)?;
        site.await_log(machine, "this node has joined")?;
    }
    site.await_leaders("voters", json!([[1, 2, 3]]))?;
    let filler = "x".repeat(100_000);
    await_that("retention has deleted the start of the seed's log", PATIENCE, || {
        site.run(&[&["produce", "-t", "Filler"][..], &[filler.as_str(); 5][..]].concat())?;
        Ok(!site.has(1, &format!("data/broker-a/log/{:020}", 0)))
    })?;

    site.end(1, Service::Node, Signal::INT)?;
    fs::write(site.path(1, "data/broker-a/gen-0/kv/CURRENT"), "MANIFEST-000000\n")?;
    site.start_node(1)?;
    site.await_log(1, "installs a snapshot")?;
    site.await_whole()?;
    assert!(site.has(1, "data/broker-a/gen-0.damaged"));

    site.send("acknowledged")?;
    (1..=3).try_for_each(|machine| site.kill_node(machine))?;
    for machine in 1..=3 {
        site.start_node(machine)?;
        site.await_log(machine, "abstains from elections")?;
    }
    site.await_whole()?;
    site.await_stored(&["acknowledged"])
}
