//! Kills leaders under gRPC load: that of the official Java client, and that of `ledgermq drill`.

use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use ledgermq_tests::cluster::{Cluster, GROUP, PATIENCE, await_that, report};
use ledgermq_tests::witness::Witness;
use ledgermq_tests::{drill, program, replicas};

/// The longest median fail-over that the manual promises.
const MEDIAN_MAX: Duration = Duration::from_secs(1);

/// Returns the gRPC addresses of all nodes.
pub(crate) fn access_points(cluster: &Cluster) -> Vec<String> {
    cluster.nodes().unwrap().into_iter().map(|node| node.grpc.unwrap()).collect()
}

/// Makes node 1 the leader, without waiting until it takes the lead back by itself.
fn transfer_to_first_node(cluster: &Cluster) -> Result<()> {
    let leads = || {
        program::output(&mut cluster.admin(&["raft", "transfer", "1", "-g", GROUP])?)?;
        Ok(cluster.await_leader(None)?.id == 1)
    };
    await_that("node 1 leads", PATIENCE, leads).map(drop)
}

/// A dead leader must cost the Java client less than a second, not the 30 s until its next route
/// query. No message may be lost, and a receipt from before a kill must be accepted after the kill.
#[test]
#[ignore = "release: a series of kills"]
fn the_java_client_loses_neither_messages_nor_receipts() {
    let mut cluster = Cluster::legacy(&[]).alone().start().unwrap();
    let mut witness = Witness::start(&cluster, &access_points(&cluster)).unwrap();
    let mut outages = Vec::new();
    for kill in 0..drill::rounds(25).unwrap() {
        // Before every second kill, node 1 becomes the leader and the clients reconnect to random
        // nodes. They would otherwise settle on a node that no kill hits.
        if kill % 2 == 0 {
            transfer_to_first_node(&cluster).unwrap();
            witness.reconnect().unwrap();
        }
        let mut dead = 0;
        let kill_leader = || {
            dead = cluster.await_leader(None)?.id;
            cluster.kill(dead)
        };
        outages.push(witness.watch(&cluster, kill_leader).unwrap());
        cluster.restart(dead).unwrap();
        replicas::await_same_state(&cluster).unwrap();
    }
    let totals = witness.finish(&cluster).unwrap();
    replicas::judge(&mut cluster).unwrap();

    let mut gaps_ms: Vec<u64> = outages.iter().map(|outage| outage.send_gap_ms.max(outage.receive_gap_ms)).collect();
    gaps_ms.sort_unstable();
    let (median_ms, worst_ms) = (gaps_ms[gaps_ms.len() / 2], gaps_ms[gaps_ms.len() - 1]);
    let receipts: u64 = outages.iter().map(|outage| outage.receipts).sum();
    report(&format!(
        "drill: Java over gRPC, {} kills, median gap {median_ms} ms, worst {worst_ms} ms, {} acknowledged, \
         {} sends failed, 0 lost, all {receipts} held receipts accepted",
        outages.len(),
        totals.acknowledged,
        totals.failed_sends
    ));
    assert!(Duration::from_millis(median_ms) < cluster.stretch(MEDIAN_MAX), "gaps in ms: {gaps_ms:?}");
}

/// The gRPC load of `ledgermq drill` must switch away from a node that is dead, frozen, cut off or
/// replaced. The drill's verifier must then find every message.
#[test]
#[ignore = "release: a series of faults"]
fn the_drills_pass_over_grpc() {
    let cluster = Cluster::legacy(&["--groups", "2"]).alone().start().unwrap();
    for kind in ["kill", "pause", "partition", "rolling-restart", "replace-node"] {
        let mut command = Command::new(program::ledgermq().unwrap());
        command.args(["drill", kind, "--grpc", "--repeat", "1", "--rate", "500", "--dir"]).arg(cluster.dir());
        program::run(&mut command).unwrap();
        assert!(cluster.total("ledgermq_grpc_calls_total{call=\"SendMessage\"").unwrap() > 0, "{kind}");
    }
}
