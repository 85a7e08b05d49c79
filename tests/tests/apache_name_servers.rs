//! Tests nodes that also register at a name server of Apache RocketMQ.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use ledgermq_tests::cluster::{Cluster, GROUP, PATIENCE, POLL, await_that, leading_address};
use ledgermq_tests::rocketmq::{Release, Rocketmq};

/// Time for which the routes are watched. Release 5 forgets a silent broker within 15 s.
const WATCH_TIME: Duration = Duration::from_secs(20);

/// RocketMQ's master has the name of the first Raft group, and must keep it for as long as it
/// lives. The other groups must stay in the routes without a gap.
fn nodes_stay_listed_and_displace_no_master(release: Release) -> Result<()> {
    let cluster = Cluster::legacy(&["--groups", "3"]).start()?;
    let mut rocketmq = Rocketmq::start(release)?;
    let old = rocketmq.namesrv().to_owned();
    let master = leading_address(&old, GROUP)?;
    for node in 1..=3 {
        cluster.configure(node, "namesrv = [", &format!("namesrv = [{old:?}, "))?;
        cluster.terminate(node)?;
        cluster.restart(node)?;
    }
    cluster.await_led(&[(1, 1), (2, 1), (3, 1)])?;
    let has_leader = |name| Ok(leading_address(&old, name).ok() == Some(cluster.await_leading(name)?));
    await_that("the old name server lists broker-b", PATIENCE, || has_leader("broker-b"))?;
    let began = Instant::now();
    while began.elapsed() < WATCH_TIME {
        ensure!(leading_address(&old, GROUP)? == master, "a node has displaced RocketMQ's master");
        leading_address(&old, "broker-b")?;
        std::thread::sleep(POLL);
    }
    ensure!(cluster.log(1)?.contains(&format!("the broker at {master} has this broker name")));

    let leader = cluster.leader()?.id;
    cluster.terminate(leader)?;
    ensure!(leading_address(&old, GROUP)? == master, "a stopping node has unregistered RocketMQ's master");
    rocketmq.kill_broker()?;
    await_that("the Raft group takes the free name", PATIENCE, || has_leader(GROUP)).map(drop)
}

#[test]
#[ignore = "release: starts Apache's brokers"]
fn release_4_lists_the_nodes_with_apache_rocketmq() -> Result<()> {
    nodes_stay_listed_and_displace_no_master(Release::Four)
}

#[test]
#[ignore = "release: starts Apache's brokers"]
fn release_5_lists_the_nodes_with_apache_rocketmq() -> Result<()> {
    nodes_stay_listed_and_displace_no_master(Release::Five)
}
