//! `ledgermq dev` and its subcommands, as a person at a terminal uses them.

use std::io::{ErrorKind, Read};
use std::path::Path;
use std::process::{Command, Output};

use ledgermq_tests::cluster::{Cluster, PATIENCE, await_that, http_get, signal};
use ledgermq_tests::load::max_offset;
use ledgermq_tests::program;
use ledgermq_tests::wire::Connection;
use rustix::process::Signal;

fn ledgermq(words: &str, dir: &Path) -> Output {
    let mut command = Command::new(program::ledgermq().unwrap());
    program::output(command.args(words.split(' ')).arg("--dir").arg(dir)).unwrap()
}

/// `dev remove-node` must refuse while the node still has replicas. Otherwise a group would
/// permanently lose a member and be blocked by the next fault.
#[test]
fn a_node_is_removed_only_after_its_replicas() {
    let reason = "the test follows the advice for one replica that does not move by itself";
    let cluster = Cluster::builder().groups(1, reason).listed(reason).start().unwrap();
    let refused = ledgermq("dev remove-node 3", cluster.dir());
    let advice = String::from_utf8_lossy(&refused.stderr);
    assert!(refused.status.code() == Some(1) && advice.contains("member of broker-a"), "{advice}");
    let node = cluster.node(3).unwrap();
    assert_ne!(node.pid, 0);

    let commands: Vec<&str> = advice.lines().filter_map(|line| line.strip_prefix("  ledgermq ")).collect();
    assert_eq!(commands.len(), 2, "{advice}");
    for words in commands {
        let mut command = cluster.command().unwrap();
        program::run(command.args(words.split(' ')).args(words.starts_with("admin").then_some("--yes"))).unwrap();
    }
    let removed = ledgermq("dev remove-node 3", cluster.dir());
    assert!(removed.status.success(), "{}", program::words(&removed));
    cluster.await_end(&node).unwrap();
}

/// A cluster with `--balance` must hand its group to new nodes. A later node must still find the
/// cluster, although all founders have left.
#[test]
#[ignore = "drill: each removed replica forwards requests for 40 s"]
fn a_balancing_cluster_outlives_its_founders() {
    let mut cluster = Cluster::legacy(&["--balance"]).start().unwrap();
    for _ in 0..3 {
        cluster.add_node().unwrap();
    }
    let running = &cluster;
    std::thread::scope(|scope| {
        for founder in 1..=3 {
            scope.spawn(move || running.remove_node(founder).unwrap());
        }
    });
    cluster.add_node().unwrap();
    cluster.remove_node(4).unwrap();
    let holders = cluster.nodes().unwrap().into_iter().filter(|node| !node.groups.is_empty());
    assert_eq!(Vec::from_iter(holders.map(|node| node.id)), [5, 6, 7]);
    cluster.stop().unwrap();
}

/// A command that finds no cluster in its folder must say how to start one.
#[test]
fn a_folder_without_a_cluster_says_how_to_start_one() {
    let empty = tempfile::tempdir().unwrap();
    for dir in [empty.path(), &empty.path().join("absent")] {
        let expected =
            format!("error: no cluster runs in {0}. Start one with `ledgermq dev --dir {0}`\n", dir.display());
        for words in
            ["dev restart-node 1", "dev add-node", "dev remove-node 1", "bench produce", "drill kill", "drill failover"]
        {
            let output = ledgermq(words, dir);
            let said = String::from_utf8_lossy(&output.stderr);
            assert!(output.status.code() == Some(1) && said.ends_with(&expected), "{words}: {said}");
        }
    }
}

/// Scripts for earlier releases kill a node, and then ask for its restart. That must still succeed.
#[test]
fn a_crashed_node_is_back_by_itself() {
    let mut cluster = Cluster::start().unwrap();
    cluster.allow_restarts().unwrap();
    let killed = cluster.leader().unwrap();
    let mut client = Connection::open(killed.address()).unwrap();
    max_offset(&mut client, "TBW102", 0).unwrap();
    signal(killed.pid, Signal::KILL).unwrap();
    // After an orderly close, the Java client 4 would wait 30 s for its parked pulls.
    assert_eq!(client.stream().read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);
    await_that("the node runs anew", PATIENCE, || Ok(![0, killed.pid].contains(&cluster.node(killed.id)?.pid)))
        .unwrap();
    let passes = |path| http_get(&killed.http, path).is_ok_and(|answer| answer.starts_with("HTTP/1.1 200"));
    await_that("the node forwards", PATIENCE, || Ok(passes("/serves/broker-a"))).unwrap();
    assert!(!passes("/serves/broker-z") && !passes("/leader/"));
    let has_priority = |node: &str, group: &str, priority: &str| -> anyhow::Result<bool> {
        let answer = http_get(node, &format!("/priority/{group}"))?;
        Ok(answer.starts_with("HTTP/1.1 200") && answer.ends_with(&format!("\r\n{priority}\n")))
    };
    assert!(has_priority(&killed.http, "broker-z", "-254").unwrap());
    await_that("the leader has the highest priority", PATIENCE, || {
        let leader = cluster.leader()?;
        let follower = cluster.node(leader.id % 3 + 1)?;
        Ok(has_priority(&leader.http, "broker-a", "50")? && has_priority(&follower.http, "broker-a", "0")?)
    })
    .unwrap();
    cluster.restart(killed.id).unwrap();
    assert!(!cluster.restart_output(killed.id).unwrap().status.success(), "a running node starts twice");
}

/// A restarted node has a config that lists its groups. The node must still report under its own
/// address. Otherwise `admin health` calls the node silent, and its groups vanished.
#[test]
fn a_node_with_listed_groups_reports_to_the_balancer() {
    let cluster = Cluster::builder().listed("such a config is the subject").start().unwrap();
    cluster.kill(2).unwrap();
    cluster.restart(2).unwrap();
    await_that("the balancer hears the node", PATIENCE, || {
        let output = program::output(&mut cluster.admin(&["node", "list", "--json"])?)?;
        let nodes: Vec<serde_json::Value> = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let is_heard = |node: &serde_json::Value| node["name"] == "node-2" && node["state"] == "fixed";
        Ok(nodes.len() == 3 && nodes.iter().any(|node| is_heard(node) && node["replicas"][0] == "broker-a"))
    })
    .unwrap();
}
