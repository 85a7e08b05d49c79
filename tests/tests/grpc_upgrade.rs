//! Upgrades a cluster from a release without gRPC, and then restarts its nodes under gRPC load.

use std::net::TcpStream;

use ledgermq_tests::cluster::{NODES, PATIENCE, await_that, report};
use ledgermq_tests::rollout::{Rollout, grpc_address};
use ledgermq_tests::witness::Witness;
use ledgermq_tests::{program, replicas};

/// Options of the old cluster. No Remoting client runs, so a stopping node need not wait for any.
const OPTIONS: [&str; 4] = ["--groups", "3", "--set", "drain_linger_ms=0"];

/// The gRPC port must stay closed while a node can still return to the old program. The port must
/// open with `upgrade finish`, without a restart. A rolling restart must then lose nothing.
#[test]
#[ignore = "release: needs the program of an earlier release"]
fn the_port_opens_with_the_step_and_a_rolling_restart_loses_nothing() {
    let (old, new) = (program::first_release().unwrap(), program::ledgermq().unwrap());
    let (rollout, mut cluster) = Rollout::start(&old, &OPTIONS).unwrap();
    let addresses: Vec<String> = (1..=NODES).map(|node| grpc_address(&cluster, node)).collect();
    let open_ports = || addresses.iter().filter(|address| TcpStream::connect(address).is_ok()).count();
    for node in 1..=NODES {
        cluster.terminate(node).unwrap();
        rollout.restart(&cluster, node, &new).unwrap();
        replicas::await_same_state(&cluster).unwrap();
        assert_eq!(open_ports(), 0, "a gRPC port is open before the step");
    }

    let before = cluster.nodes().unwrap();
    program::run(&mut cluster.admin(&["upgrade", "finish", "--yes"]).unwrap()).unwrap();
    await_that("all gRPC ports are open", PATIENCE, || Ok(open_ports() == addresses.len())).unwrap();
    assert_eq!(cluster.nodes().unwrap(), before, "a node has restarted");

    let mut witness = Witness::start(&cluster, &addresses).unwrap();
    let mut longest_gap_ms = 0;
    for node in 1..=NODES {
        let outage = witness.watch(&cluster, || cluster.terminate(node)).unwrap();
        longest_gap_ms = longest_gap_ms.max(outage.send_gap_ms);
        rollout.restart(&cluster, node, &new).unwrap();
        replicas::await_same_state(&cluster).unwrap();
        await_that("the node serves gRPC again", PATIENCE, || Ok(open_ports() == addresses.len())).unwrap();
    }
    let totals = witness.finish(&cluster).unwrap();
    replicas::judge(&mut cluster).unwrap();
    report(&format!(
        "drill: gRPC after the upgrade, {NODES} restarts, longest gap {longest_gap_ms} ms, {} acknowledged, \
         {} sends failed, 0 lost",
        totals.acknowledged, totals.failed_sends
    ));
}
