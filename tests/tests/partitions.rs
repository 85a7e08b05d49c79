//! Tests network faults: one-way and two-way partitions, and packet loss, delay and reordering.
//! Each node has its own network namespace. No acknowledged message may be lost, and a partitioned
//! follower must not disturb the others.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use ledgermq_tests::alone::{self, Alone};
use ledgermq_tests::cluster::{Cluster, NODES, PATIENCE, await_that, report};
use ledgermq_tests::drill::{self, Drill};
use ledgermq_tests::network::{CUTS, Network};
use ledgermq_tests::replicas::raft_status;

/// A failure test with one network namespace per node. The fields are declared in the order in
/// which they must be dropped.
struct NetworkDrill {
    drill: Drill,
    network: Network,
    _folder: tempfile::TempDir,
    _alone: Alone,
}

impl NetworkDrill {
    fn start(name: &'static str) -> Result<NetworkDrill> {
        let alone = alone::hold()?;
        let network = Network::new(NODES as u8)?;
        let folder = tempfile::Builder::new().prefix("ledgermq-test-").tempdir()?;
        let options = network.options();
        let options: Vec<&str> = options.iter().map(String::as_str).collect();
        let cluster = Cluster::legacy(&options).start_in(folder.path())?;
        Ok(NetworkDrill { drill: Drill::start(name, cluster)?, network, _folder: folder, _alone: alone })
    }

    /// Removes all network faults and runs the test's final checks.
    fn judge(self) -> Result<ledgermq_tests::checker::Report> {
        self.network.heal()?;
        self.drill.judge()
    }
}

/// A leader that is cut off from the other nodes, in any direction, must be replaced while clients
/// can still reach it.
#[test]
#[ignore = "drill: a series of faults"]
fn a_leader_cut_off_from_the_others_is_replaced() {
    let mut scene = NetworkDrill::start("cut-leader").unwrap();
    for _ in 0..drill::rounds(1).unwrap() {
        for cut in CUTS {
            let network = &scene.network;
            scene
                .drill
                .fault(|cluster| {
                    let leader = cluster.await_leader(None)?;
                    network.cut_from_nodes(leader.id, cut)?;
                    let begin = Instant::now();
                    let next = cluster.await_leader(Some(leader.id))?;
                    report(&format!("{cut:?}: node {} for node {} after {:?}", next.id, leader.id, begin.elapsed()));
                    Ok(())
                })
                .unwrap();
            network.heal().unwrap();
            scene.drill.calm().unwrap();
        }
    }
    scene.judge().unwrap();
}

/// A leader that vanishes silently must be replaced, although no connection is reset and its
/// clients hang.
#[test]
#[ignore = "drill: a series of faults"]
fn a_leader_that_vanishes_is_replaced() {
    let mut scene = NetworkDrill::start("vanished-leader").unwrap();
    for _ in 0..drill::rounds(2).unwrap() {
        let network = &scene.network;
        scene
            .drill
            .fault(|cluster| {
                let leader = cluster.await_leader(None)?;
                network.cut_from_all(leader.id)?;
                cluster.await_leader(Some(leader.id)).map(drop)
            })
            .unwrap();
        network.heal().unwrap();
        scene.drill.calm().unwrap();
    }
    scene.judge().unwrap();
}

/// A partitioned follower must neither cause a leader change nor fail a send.
#[test]
#[ignore = "drill: a series of faults"]
fn a_follower_that_is_cut_off_disturbs_nobody() {
    let mut scene = NetworkDrill::start("cut-follower").unwrap();
    let leader = scene.drill.cluster.await_leader(None).unwrap().id;
    for _ in 0..drill::rounds(1).unwrap() {
        for cut in CUTS {
            let network = &scene.network;
            scene
                .drill
                .fault(|cluster| {
                    let follower = cluster.follower()?;
                    network.cut_from_nodes(follower.id, cut)?;
                    // Wait several election timeouts (600 to 950 ms), long enough for the follower
                    // to campaign.
                    std::thread::sleep(Duration::from_secs(3));
                    Ok(())
                })
                .unwrap();
            network.heal().unwrap();
            // Wait again while the follower reconnects to the others.
            std::thread::sleep(Duration::from_secs(2));
            assert_eq!(
                scene.drill.cluster.leader().unwrap().id,
                leader,
                "{cut:?} of a follower cost the leader its place"
            );
        }
    }
    let result = scene.judge().unwrap();
    assert_eq!(result.sends, result.acked, "a send failed: {result}");
}

/// A lossy, slow or reordering network must not lose messages.
#[test]
#[ignore = "drill: a series of faults"]
fn packets_that_are_lost_late_and_out_of_order_cost_no_message() {
    let mut scene = NetworkDrill::start("bad-lines").unwrap();
    for _ in 0..drill::rounds(1).unwrap() {
        for share in [0.01, 0.1, 0.3] {
            let network = &scene.network;
            let before = scene.drill.acked();
            scene
                .drill
                .fault(|_| {
                    (1..=NODES).try_for_each(|node| network.lose(node, share))?;
                    std::thread::sleep(Duration::from_secs(4));
                    network.heal()
                })
                .unwrap();
            let acked = scene.drill.acked() - before - drill::BETWEEN_FAULTS;
            report(&format!("{share} of all packets lost: {acked} messages acknowledged in 4 s and the calm after it"));
        }
        // Packet loss may have deposed the preferred leader. Wait until it leads again, so that
        // this change of leader is not blamed on the packet delays that are tested next. Query the
        // node first, because the route may be stale.
        let preferred = scene.drill.cluster.node(1).unwrap();
        await_that("node 1 leads", PATIENCE, || Ok(raft_status(&preferred)?["role"] == "leader")).unwrap();
        scene.drill.cluster.await_led(&[(1, 1)]).unwrap();
        let network = &scene.network;
        scene
            .drill
            .fault(|cluster| {
                let leader = cluster.await_leader(None)?.id;
                let delays: Vec<_> = (1..=NODES).map(|node| network.delay(node, 50)).collect::<Result<_>>()?;
                std::thread::sleep(Duration::from_secs(4));
                ensure!(cluster.leader()?.id == leader, "50 ms of delay cost the leader its place");
                network.heal()?;
                drop(delays);
                Ok(())
            })
            .unwrap();
    }
    scene.judge().unwrap();
}
