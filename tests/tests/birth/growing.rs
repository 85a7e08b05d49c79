//! A cluster that balances: replicas move to new nodes, and off nodes that leave.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use ledgermq_tests::cluster::{PATIENCE, await_that};
use ledgermq_tests::site::{Service, Site, raft_address};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{ONE_GROUP, empty};

/// The highest number of a machine.
const MACHINES_MAX: u8 = 12;

/// A removed replica forwards for 40 s before its node deletes it.
const DELETION_PATIENCE: Duration = PATIENCE.saturating_add(Duration::from_secs(40));

/// Starts a node in the zone that its number gives it.
fn start(site: &Site, machine: u8, lines: &str) -> Result<()> {
    site.configure(machine, &format!("zone = 'z{}'\n{lines}", machine % 3))?;
    site.start_node(machine)
}

/// Creates an empty site of [`MACHINES_MAX`] machines.
pub(super) fn large() -> Result<Site> {
    Ok(Site::empty(MACHINES_MAX)?.with_logs_shown())
}

/// Lets the machines 1 to 3 found a cluster with these further config `lines`.
pub(super) fn found(site: Site, lines: &str) -> Result<Site> {
    (1..=3).try_for_each(|machine| start(&site, machine, lines))?;
    site.start_namesrvs()?;
    site.await_whole()?;
    Ok(site)
}

pub(super) fn join(site: &Site, machine: u8) -> Result<String> {
    start(site, machine, "")?;
    site.await_waiting(machine, "admin join add")?;
    site.run_on(machine, &["admin", "join", "add"])
}

/// Returns the machines of each group's members, as the leaders report them.
pub(super) fn machines(site: &Site) -> Result<BTreeMap<String, Vec<u8>>> {
    let machine = |member: &Value| (1..=MACHINES_MAX).find(|machine| member["peer"] == raft_address(*machine)).unwrap();
    let of_leader = |leader: Value| leader["members"].as_array().unwrap().iter().map(machine).collect();
    Ok(site.leaders()?.into_iter().map(|(group, leader)| (group, of_leader(leader))).collect())
}

/// Waits until each of `groups` has one member in each zone, and each machine's number of replicas
/// is right.
pub(super) fn await_placed(site: &Site, groups: usize, is_right: impl Fn(u8, usize) -> bool) -> Result<()> {
    let is_placed = |all: BTreeMap<String, Vec<u8>>| {
        let in_all_zones =
            |members: &Vec<u8>| members.len() == 3 && (0..3).all(|zone| members.iter().any(|it| it % 3 == zone));
        let count = |machine| all.values().filter(|members| members.contains(&machine)).count();
        all.len() == groups
            && all.values().all(in_all_zones)
            && (1..=MACHINES_MAX).all(|machine| is_right(machine, count(machine)))
    };
    await_that("the replicas are placed", DELETION_PATIENCE, || Ok(machines(site).is_ok_and(is_placed))).map(drop)
}

#[test]
fn replicas_move_to_a_new_node_and_off_a_leaving_one() -> Result<()> {
    let site = found(empty()?, "")?;
    site.run(&["admin", "topic", "create", "Orders"])?;
    site.send("before")?;
    assert!(site.fail(&["admin", "node", "remove", "mq-1", "--yes"])?.contains("3 voters"));

    let joined = join(&site, 4)?;
    assert!(joined.contains("admin balance"), "{joined}");
    await_placed(&site, 3, |machine, count| if [1, 4].contains(&machine) { count > 0 } else { true })?;
    site.run(&["admin", "node", "remove", "mq-1", "--yes"])?;
    await_placed(&site, 3, |machine, count| count == if (2..=4).contains(&machine) { 3 } else { 0 })?;
    site.send("after")?;
    let has_replica = |group: &&str| site.has(1, &format!("data/{group}"));
    let is_empty = || Ok(!["broker-a", "broker-b", "broker-c"].iter().any(has_replica));
    await_that("machine 1 has deleted its replicas", DELETION_PATIENCE, is_empty)?;
    assert_eq!(site.log(1, Service::Node).matches("broker node started").count(), 1);

    // A founder starts without the replicas of its birth, and a new node with those that it got.
    for machine in [1, 4] {
        site.kill_node(machine)?;
        site.start_node(machine)?;
        site.await_log(machine, "broker node started")?;
    }
    site.await_whole()?;
    assert!(!site.has(1, "data/broker-a"));
    site.await_stored(&["before", "after"])
}

#[test]
fn a_spare_node_takes_the_place_of_a_silent_one() -> Result<()> {
    let site = found(empty()?, "")?;
    site.send("acknowledged")?;
    site.run(&["admin", "balance", "pause"])?;
    join(&site, 5)?;
    site.lose_machine(2)?;
    site.run(&["admin", "balance", "set", "--replace-after", "10s"])?;
    site.run(&["admin", "balance", "resume"])?;
    await_placed(&site, 3, |machine, count| count == if [1, 3, 5].contains(&machine) { 3 } else { 0 })?;
    site.kill_node(3)?;
    site.await_stored(&["acknowledged"])
}

/// Starts a node whose Raft address no leader reaches, so that its new replicas stay learners.
fn start_unreachable(site: &Site, machine: u8) -> Result<()> {
    start(site, machine, &format!("raft_advertise = '{}'\nraft_listen = '0.0.0.0:10913'", raft_address(machine)))
}

/// The test has one group, because the balancer begins only two moves to a node at a time.
#[test]
#[ignore = "drill: a rare combination"]
fn a_replacement_withdraws_if_the_balancer_was_faster() -> Result<()> {
    let site = found(empty()?, ONE_GROUP)?;
    site.send("acknowledged")?;
    site.run(&["admin", "balance", "pause"])?;
    join(&site, 5)?;
    site.kill_node(5)?;
    start_unreachable(&site, 5)?;
    site.lose_disk(2)?;
    site.run(&["admin", "balance", "set", "--replace-after", "10s"])?;
    site.run(&["admin", "balance", "resume"])?;
    site.await_leaders("learners", json!([[4]]))?;
    site.run(&["admin", "balance", "set", "--replace-after", "10m"])?;
    start_unreachable(&site, 2)?;
    site.await_waiting(2, "admin join replace")?;
    assert!(site.fail_on(2, &["admin", "join", "replace", "--timeout", "0"])?.contains("goes on joining"));
    site.await_leaders("learners", json!([[4, 5]]))?;

    site.kill_node(5)?;
    start(&site, 5, "")?;
    site.await_leaders("voters", json!([[1, 3, 4]]))?;
    site.kill_node(2)?;
    start(&site, 2, "")?;
    let joined = site.run_on(2, &["admin", "join", "replace"])?;
    assert!(!joined.contains("votes in"), "{joined}");
    assert_eq!(machines(&site)?["broker-a"], [1, 3, 5]);
    let balance = site.run(&["admin", "balance"])?;
    assert!(!balance.contains("paused"), "{balance}");
    site.await_stored(&["acknowledged"])
}

/// The leader must hand over before it leaves, and only the new node has the room to lead.
#[test]
fn a_leader_moves_away_from_voters_with_full_disks() -> Result<()> {
    let lines = "group_count = 1\nretention_forced = false";
    let site = found(empty()?, lines)?;
    site.send("acknowledged")?;
    site.run(&["admin", "balance", "pause"])?;
    for machine in [2, 3] {
        site.kill_node(machine)?;
        start(&site, machine, &format!("{lines}\ndisk_keep_bytes = '1000TiB'"))?;
    }
    site.await_leaders("raftId", json!([1]))?;
    join(&site, 4)?;
    let is_accepted = || Ok(site.run(&["admin", "node", "remove", "mq-1", "--no-wait", "--yes"]).is_ok());
    await_that("the balancer hears all nodes", PATIENCE, is_accepted)?;
    await_placed(&site, 1, |machine, count| count == usize::from((2..=4).contains(&machine)))?;
    site.await_stored(&["acknowledged"])
}

/// A new group once kept messages for 72 hours in a cluster that keeps them for 90 days.
#[test]
fn a_group_is_added_with_the_clusters_settings_and_retired_when_empty() -> Result<()> {
    let site = found(empty()?, "")?;
    site.run(&["admin", "config", "retention_ms=90d", "--yes"])?;
    site.run(&["admin", "group", "add"])?;
    await_placed(&site, 4, |machine, count| count == if machine <= 3 { 4 } else { 0 })?;
    site.await_listed(&["broker-d"])?;
    assert!(site.run(&["admin", "config", "-g", "broker-d", "--json"])?.contains("7776000000"));

    site.run(&["admin", "topic", "create", "Orders", "--broker", "broker-d"])?;
    site.send("unread")?;
    let retire = ["admin", "group", "retire", "broker-d", "--yes"];
    // Each answer must rest on the command before it, although leaders report only once a second.
    assert!(site.fail(&retire)?.contains("Orders"));
    site.run(&["admin", "subscription", "set", "billing"])?;
    site.run(&["admin", "offset", "reset", "-g", "billing", "-t", "Orders", "--time", "first", "--yes"])?;
    site.run(&["admin", "topic", "delete", "Orders", "--yes"])?;
    site.run(&["admin", "topic", "create", "Ordered", "--type", "fifo", "--broker", "broker-d"])?;
    assert!(site.fail(&retire)?.contains("Ordered"));
    site.run(&["admin", "topic", "delete", "Ordered", "--yes"])?;
    site.run(&retire)?;
    let is_deleted = || Ok((1..=3).all(|machine| !site.has(machine, "data/broker-d")));
    await_that("the replicas are deleted", DELETION_PATIENCE, is_deleted)?;
    site.await_whole()?;

    // The record of the unread message outlives its Raft group.
    let shown: serde_json::Value =
        serde_json::from_str(&site.run(&["admin", "offset", "show", "-g", "billing", "--json"])?)?;
    let account = &shown["accounts"][0];
    assert_eq!(account["deleted_unread"], json!({"topic_deletion": 1}), "{shown}");
    assert_eq!((&account["missed"][0]["broker_name"], &account["unnoted"]), (&json!("broker-d"), &json!(1)));
    assert!(site.run(&["admin", "offset", "note", "-g", "billing"])?.contains("has missed 1 "));
    Ok(())
}

/// Returns a cluster with the ordering group on the machines 1 to 3, and `broker-b` on 4 to 6.
fn with_groups_apart() -> Result<Site> {
    let site = found(empty()?, "group_count = 1")?;
    site.run(&["admin", "balance", "pause"])?;
    (4..=6).try_for_each(|machine| join(&site, machine).map(drop))?;
    site.run(&["admin", "group", "add"])?;
    await_placed(&site, 2, |machine, count| count == usize::from(machine <= 6))?;
    site.await_whole()?;
    Ok(site)
}

/// A lost group may have been the only one to know of a longer retention. The others wait for it
/// without a limit, so the commands that `health` names must end that wait.
#[test]
#[ignore = "drill: a rare combination"]
fn deletion_by_age_goes_on_once_a_lost_group_is_given_up() -> Result<()> {
    let site = with_groups_apart()?;
    let await_health = |words: &str| {
        await_that(words, PATIENCE, || Ok(site.fail(&["admin", "health"]).is_ok_and(|it| it.contains(words))))
    };
    let await_success = |words: &[&str]| await_that(&words.join(" "), PATIENCE, || Ok(site.run(words).is_ok()));
    site.run(&["admin", "topic", "create", "Orders", "--broker", "broker-b", "--retention", "1s"])?;
    (1..=3).try_for_each(|machine| site.kill_node(machine))?;
    await_health("deletes nothing by age or size, because broker-a does not answer")?;
    site.send("expired")?;
    // Without `--yes`, the commands only show their warnings.
    let warns = |words: &[&str], warning: &str| site.fail(words).is_ok_and(|it| it.contains(warning));
    let names_group = || Ok(warns(&["admin", "config", "retention_ms=90d"], "neither broker-a nor an ordering group"));
    await_that("a change names the group that it misses", PATIENCE, names_group)?;

    await_success(&["admin", "acl", "move", "broker-b", "--yes"])?;
    for node in ["mq-1", "mq-2", "mq-3"] {
        await_success(&["admin", "node", "remove", node, "--yes"])?;
    }
    site.await_stored(&["expired"])?;
    await_health("give it up with `admin group retire broker-a`")?;
    assert!(warns(&["admin", "group", "retire", "broker-a"], "first repeat any change of a retention"));
    await_success(&["admin", "group", "retire", "broker-a", "--yes"])?;
    let is_deleted = || Ok(site.run(&["consume", "-t", "Orders"]).is_ok_and(|read| !read.contains("expired")));
    await_that("the message is deleted", PATIENCE, is_deleted).map(drop)
}

/// The balancer runs in the ordering group, so `health` must notice that group's loss by itself.
#[test]
#[ignore = "drill: a rare combination"]
fn health_reports_a_vanished_ordering_group() -> Result<()> {
    let site = with_groups_apart()?;
    (1..=3).try_for_each(|machine| site.kill_node(machine))?;
    // A new name server has never heard of the group.
    site.kill_namesrvs()?;
    site.start_namesrvs_with(&["--node-config", &site.config(4)])?;
    let is_reported = || Ok(site.fail(&["admin", "health"]).is_ok_and(|it| it.contains("broker-a has vanished")));
    await_that("health reports the group", PATIENCE, is_reported)?;
    // Nothing keeps a topic's change for the lost group, so the command must not claim all groups.
    // The new name server denies no topic during its first seconds.
    let is_created =
        || Ok(site.run(&["admin", "topic", "create", "Orders"]).is_ok_and(|it| it.contains("on broker-b")));
    await_that("the topic is created in the other group", PATIENCE, is_created).map(drop)
}

/// The balancer forgets a silent removed node. Only a new start with `join` may bring it back.
#[test]
#[ignore = "drill: the balancer must find a node silent twice"]
fn a_removed_node_stays_removed_after_a_silence() -> Result<()> {
    let site = found(large()?, ONE_GROUP)?;
    let await_state = |wanted: Option<&str>| {
        await_that(&format!("mq-4 has the state {wanted:?}"), DELETION_PATIENCE, || {
            let Ok(Value::Array(nodes)) = site.admin_json(&["node", "list"]) else { return Ok(false) };
            Ok(nodes.iter().find(|node| node["name"] == "mq-4").and_then(|node| node["state"].as_str()) == wanted)
        })
    };
    start(&site, 4, "join = 'add'")?;
    await_state(Some("up"))?;
    site.run(&["admin", "--yes", "node", "remove", "mq-4"])?;
    // The node must have seen a layout that lists it.
    site.await_log(4, "this node has joined")?;

    site.signal(4, Service::Node, Signal::STOP)?;
    await_state(None)?;
    site.signal(4, Service::Node, Signal::CONT)?;
    await_state(Some("removed"))?;

    site.kill_node(4)?;
    await_state(None)?;
    site.start_node(4)?;
    await_state(Some("up"))?;
    Ok(())
}
