//! Old nodes with a damaged log, with a half moved replica, or with a group of their own.

use std::collections::BTreeSet;
use std::os::unix::fs::FileExt;
use std::path::Path;

use anyhow::{Context, Result};
use ledgermq_tests::cluster::{PATIENCE, await_that};
use serde_json::Value;

use super::two_sites::{EAST, GROUPS, TwoSites, WEST};

const LOST: usize = 300;

/// A topic with a reserved name, to which applications may send.
const TOPIC: &str = "BenchmarkTest";

/// Overwrites one byte in the first lost message of a replica.
fn damage(replica: &Path) -> Result<()> {
    let segment = replica.join("log").join(format!("{:020}", 0));
    let found = std::fs::read(&segment)?.windows(5).position(|bytes| bytes == b"lost-");
    let offset = found.context("the replica has no lost message")?;
    Ok(std::fs::File::options().write(true).open(segment)?.write_all_at(b"L", offset as u64)?)
}

/// Leaves a data folder as a crash does after the first step of setting its replicas aside.
pub(super) fn unlist_replicas(data_dir: &Path) -> Result<()> {
    let path = data_dir.join("identity.toml");
    let mut identity: toml::Table = std::fs::read_to_string(&path)?.parse()?;
    identity.get_mut("groups").and_then(toml::Value::as_array_mut).context("no groups")?.clear();
    Ok(std::fs::write(path, identity.to_string())?)
}

#[test]
#[ignore = "drill: six nodes and a fail-over"]
fn a_damaged_old_log_neither_hides_lost_messages_nor_makes_their_count_exact() -> Result<()> {
    let sites = TwoSites::start("")?;
    let (site, [damaged, interrupted, intact]) = (&sites.site, EAST.machines);
    site.admin(&["topic", "create", TOPIC])?;
    sites.lose_east(TOPIC, LOST)?;
    GROUPS.iter().try_for_each(|group| damage(&site.path(damaged, "data").join(group)))?;
    unlist_replicas(&site.path(interrupted, "data"))?;
    let losses = || anyhow::Ok(sites.status()?["losses"].as_array().cloned().unwrap_or_default());
    let all_losses = |holds: &dyn Fn(&Value) -> bool| {
        Ok(losses().is_ok_and(|losses| losses.iter().filter(|loss| holds(loss)).count() == GROUPS.len()))
    };
    let is_on = |loss: &Value, machine: u8| loss["node"] == format!("mq-{machine}");

    site.start_node(damaged)?;
    await_that("the damaged replicas are reported", PATIENCE, || all_losses(&|loss| is_on(loss, damaged)))?;
    site.start_node(interrupted)?;
    await_that("the longer files are named", PATIENCE, || all_losses(&|loss| is_on(loss, interrupted)))?;
    assert!(all_losses(&|loss| loss["is_exact"] == false)?, "one sound replica is no majority");
    site.start_node(intact)?;
    await_that("the loss is exact", PATIENCE, || all_losses(&|loss| loss["is_exact"] == true))?;

    let mut bodies = BTreeSet::new();
    for loss in losses()? {
        for line in std::fs::read_to_string(loss["file"].as_str().context("no file")?)?.lines() {
            bodies.insert(line.parse::<Value>()?["body"].to_string());
        }
    }
    assert_eq!(bodies.len(), LOST);
    Ok(())
}

#[test]
#[ignore = "drill: six nodes and a fail-over"]
fn a_group_whose_name_both_sites_have_used_leaves_its_messages_in_a_file() -> Result<()> {
    let sites = TwoSites::start("")?;
    let (site, east, west) = (&sites.site, EAST.namesrvs(), WEST.namesrvs());
    sites.cut()?;
    site.admin(&["-n", &east, "group", "add"])?;
    site.admin(&["-n", &east, "topic", "create", "Old", "--broker", "broker-d"])?;
    sites.lose_east("Old", LOST)?;
    await_that("the west is active", PATIENCE, || {
        Ok(sites.status().is_ok_and(|status| status["active"] == WEST.name))
    })?;
    site.admin(&["-n", &west, "group", "add"])?;
    EAST.machines.into_iter().try_for_each(|machine| site.start_node(machine))?;
    await_that("the namesake's messages are saved", PATIENCE, || {
        let is_whole = |it: &Value| it["group"] == "broker-d" && it["messages"] == LOST && it["is_exact"] == true;
        Ok(sites.status().is_ok_and(|status| status["losses"].as_array().unwrap().iter().any(is_whole)))
    })?;
    sites.await_roles(WEST, 3)?;
    site.check_logs()
}
