//! Members stop and return while forced retention keeps the disks nearly full.

use std::time::Duration;

use anyhow::Result;
use ledgermq_tests::cluster::{Cluster, PATIENCE, await_that, report};
use ledgermq_tests::fault::{Disks, FileSystem};
use ledgermq_tests::wire::{self, Connection, code};
use ledgermq_tests::{alone, replicas};

const DISK_MIB: usize = 600;

/// Cluster options with which forced retention starts at 180 MiB of free space, so that the log
/// fills more than half of a disk.
const OPTIONS: [&str; 6] =
    ["--segment-mib", "8", "--set", "disk_keep_bytes=125829120", "--set", "snapshot_linger_ms=5000"];

/// Sends `count` messages of 1 MiB to node 1, which forwards them if it is not the leader. Returns
/// the number of rejections.
fn send(cluster: &Cluster, count: usize) -> Result<usize> {
    let mut connection = Connection::open(cluster.node(1)?.address())?;
    let (fields, body) = (wire::send_fields("tests", "full", 0, ""), vec![7; 1 << 20]);
    let mut refused = 0;
    for _ in 0..count {
        await_that("a send is acknowledged", PATIENCE, || {
            let is_acked = connection.call(code::SEND_V2, &fields, &body)?.code == 0;
            refused += usize::from(!is_acked);
            Ok(is_acked)
        })?;
        // Pace the sends: retention measures the disks only twice a second.
        std::thread::sleep(Duration::from_millis(25));
    }
    Ok(refused)
}

/// Restarts a node, and sends messages until the node has installed a snapshot. Returns the number
/// of refused sends.
fn come_back(cluster: &Cluster, id: u64, sends_per_look: usize) -> Result<usize> {
    cluster.restart(id)?;
    let mut refused = 0;
    await_that("the member has its snapshot", 3 * PATIENCE, || {
        refused += send(cluster, sends_per_look)?;
        Ok(cluster.figure(id, "ledgermq_snapshots_total")? > 0)
    })?;
    Ok(refused)
}

/// A majority must not keep its log for a dead member at the price of rejecting sends on full
/// disks. Members that return must have space for their snapshots.
#[test]
#[ignore = "release: writes several disks full"]
fn members_go_and_come_back_on_disks_that_retention_keeps_full() {
    let _turn = alone::share().unwrap();
    let disks = Disks::sized(FileSystem::Ext4, (DISK_MIB as u64) << 20).unwrap();
    let mut cluster = Cluster::legacy(&OPTIONS).start_in(disks.dir()).unwrap();
    send(&cluster, DISK_MIB).unwrap();

    cluster.kill(3).unwrap();
    let refused = send(&cluster, DISK_MIB).unwrap() + come_back(&cluster, 3, 1).unwrap();
    send(&cluster, DISK_MIB / 2).unwrap();
    replicas::await_same_state(&cluster).unwrap();

    cluster.kill(3).unwrap();
    cluster.kill(2).unwrap();
    let node = cluster.node(2).unwrap();
    std::fs::remove_dir_all(node.data_dir.join(format!("broker-a/gen-{}", node.generation().unwrap()))).unwrap();
    come_back(&cluster, 2, 0).unwrap();
    send(&cluster, 20).unwrap();

    cluster.restart(3).unwrap();
    replicas::judge(&mut cluster).unwrap();
    report(&format!("drill: a member went and came back on full disks, {refused} sends refused; one lost its state"));
}
