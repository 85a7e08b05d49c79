//! Measures what new machines add to a cluster, on real nodes and disks.

use std::process::Command;
use std::time::Instant;

use anyhow::Result;
use ledgermq_tests::cluster::{PATIENCE, await_that, report};
use ledgermq_tests::program;
use ledgermq_tests::site::Site;
use serde_json::Value;

use super::growing::{await_placed, found, join, large};

/// Sends about `mib` MiB to `topic`, spread evenly over its queues.
pub(super) fn fill(site: &Site, topic: &str, mib: u64) -> Result<()> {
    let line =
        format!("bench produce -t {topic} --size 32768 --in-flight 16 --warm-up 0 --no-limits --count {}", mib * 32);
    site.run(&Vec::from_iter(line.split(' '))).map(drop)
}

/// Returns the space that a machine's data folder takes on the disk.
pub(super) fn disk_mib(site: &Site, machine: u8) -> Result<u64> {
    // The node may delete a file while `du` runs, which only changes the exit status.
    let output = program::output(Command::new("du").arg("-sm").arg(site.path(machine, "data")))?;
    Ok(String::from_utf8(output.stdout)?.split_whitespace().next().unwrap_or_default().parse()?)
}

/// Grows a cluster with this many groups from three machines to six.
fn relieve(groups: u64, kept_percent_max: u64) -> Result<()> {
    let site = found(large()?, &format!("group_count = {groups}\nsegment_bytes = '16MiB'"))?;
    site.run(&["admin", "topic", "create", "Orders"])?;
    fill(&site, "Orders", 900)?;
    let before = [disk_mib(&site, 1)?, disk_mib(&site, 2)?, disk_mib(&site, 3)?];

    let began = Instant::now();
    (4..=6).try_for_each(|machine| join(&site, machine).map(drop))?;
    site.run(&["admin", "balance", "--wait"])?;
    // The deletion of a moved replica's files goes on after the move.
    let mut after = before;
    let relieved = await_that("the old disks have room", PATIENCE, || {
        after = [disk_mib(&site, 1)?, disk_mib(&site, 2)?, disk_mib(&site, 3)?];
        Ok(before.iter().zip(after).all(|(before, after)| after * 100 <= before * kept_percent_max))
    });
    report(&format!(
        "drill: {groups} groups from 3 to 6 machines in {:.0?}: the old disks held {before:?} MiB, and hold {after:?}",
        began.elapsed()
    ));
    relieved?;
    site.await_whole()
}

#[test]
#[ignore = "release: writes gigabytes"]
fn three_new_machines_take_a_third_of_three_groups() -> Result<()> {
    relieve(3, 70)
}

#[test]
#[ignore = "measurement: writes gigabytes"]
fn three_new_machines_take_half_of_six_groups() -> Result<()> {
    relieve(6, 60)
}

#[test]
#[ignore = "release: twelve nodes, for minutes"]
fn twelve_nodes_share_24_groups_and_survive_the_loss_of_a_zone() -> Result<()> {
    let site = found(large()?, "")?;
    let began = Instant::now();
    (4..=12).try_for_each(|machine| join(&site, machine).map(drop))?;
    site.run(&["admin", "group", "add", "--count", "21"])?;
    site.run(&["admin", "balance", "--wait"])?;
    await_placed(&site, 24, |_, count| count == 6)?;
    let nodes: Vec<Value> = serde_json::from_str(&site.run(&["admin", "node", "list", "--json"])?)?;
    assert!(nodes.len() == 12 && nodes.iter().all(|node| node["leads"].as_array().unwrap().len() == 2), "{nodes:?}");
    report(&format!("drill: 12 nodes with 24 groups, 6 replicas and 2 leaders each, after {:.0?}", began.elapsed()));

    site.run(&["admin", "topic", "create", "Orders", "--queues", "1"])?;
    let bodies = Vec::from_iter((0..96).map(|number| format!("order-{number}.")));
    let (early, late) = bodies.split_at(48);
    let send = |site: &Site, bodies: &[String]| {
        site.run(&Vec::from_iter(["produce", "-t", "Orders"].into_iter().chain(bodies.iter().map(String::as_str))))
    };
    send(&site, early)?;
    [1, 4, 7, 10].into_iter().try_for_each(|machine| site.kill_node(machine))?;
    send(&site, late)?;
    site.await_stored(&Vec::from_iter(bodies.iter().map(String::as_str)))
}
