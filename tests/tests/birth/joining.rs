//! Empty nodes beside a running cluster: they wait, and join only by the operator's word.

use anyhow::{Context, Result};
use ledgermq_tests::cluster::{PATIENCE, await_that};
use ledgermq_tests::site::{Service, Site, raft_address};
use serde_json::json;

use super::{ONE_GROUP, founded};

/// Waits until an empty node names a token, and returns the token.
fn await_token(site: &Site, machine: u8) -> Result<String> {
    let page = site.await_waiting(machine, "replace-")?;
    let at = page.rfind("replace-").context("the page has no token")?;
    Ok(page[at..at + "replace-".len() + 8].to_owned())
}

#[test]
fn a_lost_disk_is_replaced_by_a_token_that_works_once() -> Result<()> {
    let site = founded("group_count = 2")?;
    site.send("acknowledged")?;
    site.kill_node(2)?;
    site.unmount(2)?;
    site.start_node_with(2, &[("LEDGERMQ_JOIN", "add")])?;
    site.await_waiting(2, "can only replace that member")?;
    let token = await_token(&site, 2)?;
    site.kill_node(2)?;

    // The disk was only late. The unused token must not stay in the config.
    site.mount(2)?;
    site.configure(2, &format!("join = '{token}'"))?;
    site.expect_refusal(2, "remove the key")?;

    std::fs::remove_dir_all(site.path(2, "data"))?;
    for step in ["data/joining.toml", "data/broker-a", "data/identity.toml", "data/birth"] {
        site.start_node(2)?;
        site.kill_node_at(2, step)?;
    }
    site.start_node(2)?;
    site.await_leaders("voters", json!([[1, 3, 4], [1, 3, 4]]))?;
    site.await_leaders("learners", json!([[], []]))?;
    site.await_leaders("raftId", json!([1, 4]))?;
    site.await_whole()?;
    assert!(
        !site.log(2, Service::Node).contains("peer refuses this node"),
        "the node takes its former self for a peer"
    );

    site.kill_node(2)?;
    site.unmount(2)?;
    site.start_node(2)?;
    site.await_waiting(2, "has been used")?;
    site.mount(2)?;
    site.await_log(2, "broker node started")?;
    site.await_whole()?;
    site.await_leaders("voters", json!([[1, 3, 4], [1, 3, 4]]))?;

    // The new member's vote and log now carry the group.
    site.kill_node(1)?;
    site.await_stored(&["acknowledged"])?;
    site.send("with the new vote")
}

#[test]
fn nodes_that_join_at_once_get_their_own_raft_ids() -> Result<()> {
    // Balancing is then off, as after an upgrade, so each new node gets every group.
    let site = founded(&format!("{ONE_GROUP}\nfixed_replicas = true"))?;
    site.send("acknowledged")?;
    site.configure(4, "")?;
    let config = std::fs::read_to_string(site.config(4))?;
    std::fs::write(site.config(4), config.replace("advertise", "# advertise"))?;
    site.start_node(4)?;
    site.await_waiting(4, "set advertise")?;
    site.kill_node(4)?;
    site.configure(4, "name = 'mq-2'")?;
    site.start_node(4)?;
    site.await_waiting(4, "give this node its own `name`")?;
    assert!(site.fail_on(4, &["admin", "join", "add"])?.contains("its own `name`"));
    site.kill_node(4)?;
    for machine in [4, 5] {
        site.configure(machine, "join = 'add'")?;
        site.start_node(machine)?;
    }
    site.await_log(4, "this node has joined")?;
    site.await_log(5, "this node has joined")?;
    site.await_leaders("voters", json!([[1, 2, 3, 4, 5]]))?;

    // A node at a new address takes the place of a dead one.
    site.kill_node(3)?;
    // No leader reaches this node's Raft address, so its first join cannot finish.
    let unreachable = format!("raft_advertise = '{}'\nraft_listen = '0.0.0.0:10913'", raft_address(6));
    site.configure(6, &unreachable)?;
    site.start_node(6)?;
    site.await_waiting(6, &format!("the silent node {}", raft_address(3)))?;
    assert!(site.fail_on(6, &["admin", "join", "replace"])?.contains("no member has"));
    assert!(site.fail_on(1, &["admin", "join", "add"])?.contains("in a cluster already"));
    let how = format!("replace:{}", raft_address(3));
    assert!(site.fail_on(6, &["admin", "join", &how, "--timeout", "0"])?.contains("goes on joining"));
    site.await_leaders("learners", json!([[6]]))?;
    site.lose_disk(6)?;
    site.configure(6, "")?;
    site.start_node(6)?;
    site.await_waiting(6, "has not finished")?;
    let joined = site.run_on(6, &["admin", "join", &how])?;
    assert!(joined.contains("broker-a (Raft id 7)"), "{joined}");
    site.await_leaders("voters", json!([[1, 2, 4, 5, 7]]))?;
    site.await_leaders("learners", json!([[]]))?;
    let birth = std::fs::read_to_string(site.path(6, "data/birth"))?;
    assert!(birth.contains(r#""founded_by_seeds":true"#), "the node would not claim its cluster's names: {birth}");
    // No surplus voter can leave at present, but all would later.
    site.kill_node(6)?;
    let asks = || Ok(site.fail(&["admin", "balance", "resume"])?.contains("keep 3 voters"));
    await_that("resuming asks before it costs voters", PATIENCE, asks)?;
    site.await_stored(&["acknowledged"])
}
