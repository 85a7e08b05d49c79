//! A file system fails one `fdatasync` of the log and then works again, on one, two and three of
//! three nodes.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use anyhow::{Result, ensure};
use ledgermq_dledger::fs::{Fs, OpenMode, OsFs};
use ledgermq_tests::checker::{BROKEN_PROMISE, Expect, check};
use ledgermq_tests::cluster::{Cluster, NODES, PATIENCE, alive, await_that, report};
use ledgermq_tests::fault::thin::{BLOCK_BYTES, ThinDisks};
use ledgermq_tests::load::{self, Load, Plan};
use ledgermq_tests::{alone, drill, replicas};

/// Number of the disk block in the first log segment whose write is made to fail. More than a
/// hundred messages precede it.
const REFUSED_BLOCK: u64 = 500;

/// After a failed sync, only an uncached read shows what the disk holds. Recovery and the simulated
/// disk both rely on this kernel behaviour.
#[test]
#[ignore = "drill: a gigabyte of disks in memory"]
fn after_a_failed_sync_only_an_uncached_read_shows_the_disk() {
    let thin = ThinDisks::new().unwrap();
    let path = thin.disks.dir().join("node-1/data/file");
    let file = OsFs.open(&path, OpenMode::CreateNew).unwrap();
    file.write_at(&[&vec![0; 1 << 20]], 0).unwrap();
    file.sync_data().unwrap();
    thin.refuse_block(1, &path, 9).unwrap();
    let offset = 9 * BLOCK_BYTES + 100;
    file.write_at(&[&[7]], offset).unwrap();
    file.sync_data().unwrap_err();
    thin.heal(1).unwrap();
    file.sync_data().unwrap();

    let [mut on_disk, mut cached, mut dropped] = [[9]; 3];
    assert!(file.can_bypass_cache().unwrap());
    file.read_uncached_at(&mut on_disk, offset).unwrap();
    file.read_at(&mut cached, offset).unwrap();
    file.drop_cache().unwrap();
    file.read_at(&mut dropped, offset).unwrap();
    assert_eq!([on_disk, cached, dropped], [[0], [7], [0]]);
}

/// After a failed sync, a node must not trust its page cache and continue writing after a hole in
/// the log.
#[test]
#[ignore = "drill: a series of faults"]
fn a_failed_sync_on_one_two_and_three_nodes_loses_nothing_and_leaves_no_hole() {
    let _alone = alone::share().unwrap();
    for round in 0..drill::rounds(1).unwrap() as u64 {
        for failing in 1..=NODES {
            let acked = fail_one_sync(failing, round).unwrap();
            report(&format!(
                "drill: a failed fdatasync on {failing} of 3 nodes, {acked} acknowledged, 0 lost, no hole"
            ));
        }
    }
}

/// Fails one sync on `failing` nodes and returns the number of acknowledged sends. The first
/// failing node is the leader in round 0, and the next node in each further round.
fn fail_one_sync(failing: u64, round: u64) -> Result<usize> {
    let thin = ThinDisks::new()?;
    let options = ["--segment-mib", "16", "--set", "disk_keep_bytes=67108864", "--set", "retention_forced=false"];
    let mut cluster = Cluster::legacy(&options).start_in(thin.disks.dir())?;
    let leader = cluster.await_leader(None)?.id;
    replicas::await_same_state(&cluster)?;
    let segment = |data_dir: &Path| data_dir.join(format!("broker-a/log/{:020}", 0));
    let mut victims = Vec::new();
    for n in 0..failing {
        let node = cluster.node((leader - 1 + round + n) % NODES + 1)?;
        thin.refuse_block(node.id, &segment(&node.data_dir), REFUSED_BLOCK)?;
        victims.push(node);
    }
    let dir = tempfile::tempdir()?;
    // Use messages that cover whole disk blocks, so that no later write rewrites the block whose
    // write failed.
    let plan = Plan { topic: "failed-sync".into(), producers: 1, size: 12 << 10 };
    let load = Load::start(cluster.namesrv(), dir.path(), &plan)?;
    // Restart each node as soon as it exits on its failed sync. Another node may reach its own
    // failing block only after that restart.
    await_that("each victim has ended", PATIENCE, || {
        for node in std::mem::take(&mut victims) {
            if alive(node.pid)? {
                victims.push(node);
                continue;
            }
            ensure!(cluster.log(node.id)?.contains("cannot be written"), "node {} ended for another reason", node.id);
            thin.heal(node.id)?;
            cluster.restart(node.id)?;
        }
        Ok(victims.is_empty())
    })?;
    load.await_acked(100)?;
    let histories = load.stop()?;
    replicas::await_same_state(&cluster)?;

    // Drop all page caches, so that only the data on disk remains.
    (1..=NODES).try_for_each(|node| cluster.kill(node))?;
    thin.disks.restore_power()?;
    for folder in replicas::folders(&cluster)? {
        let mut block = [0; BLOCK_BYTES as usize];
        File::open(segment(&folder))?.read_exact_at(&mut block, REFUSED_BLOCK * BLOCK_BYTES)?;
        ensure!(block.iter().any(|byte| *byte != 0), "{BROKEN_PROMISE}: the log in {} has a hole", folder.display());
    }
    (1..=NODES).try_for_each(|node| cluster.restart(node).map(drop))?;
    cluster.await_leader(None)?;
    let result = check(&load::history(&cluster, &plan.topic, &histories)?, &Expect::default());
    ensure!(result.clean(), "{result}");
    replicas::judge(&mut cluster)?;
    Ok(result.acked)
}
