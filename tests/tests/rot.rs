//! Flips bits in every kind of file of a node. Each flip must be repaired, be harmless, or stop the
//! node with an error that names the file. No acknowledged message may be lost.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use ledgermq_tests::checker::{Expect, check};
use ledgermq_tests::cluster::{Builder, Cluster, NODES, Node, PATIENCE, await_that, report, signal};
use ledgermq_tests::load::{self, Load, Plan};
use ledgermq_tests::{program, replicas};
use rustix::process::Signal;

const TOPIC: &str = "rot";

/// A cluster with several full segments and data in every kind of file.
struct FilledCluster {
    cluster: Cluster,
    histories: Vec<PathBuf>,
    _folder: tempfile::TempDir,
}

impl FilledCluster {
    fn start(shape: Builder<'_>) -> Result<FilledCluster> {
        let cluster = shape.options(&["--segment-mib", "1"]).start()?;
        let folder = tempfile::tempdir()?;
        let load =
            Load::start(cluster.namesrv(), folder.path(), &Plan { topic: TOPIC.into(), producers: 6, size: 2_048 })?;
        load.await_acked(3_000)?;
        let histories = load.stop()?;
        replicas::await_same_state(&cluster)?;
        Ok(FilledCluster { cluster, histories, _folder: folder })
    }

    fn stop_node(&self, node: &Node) -> Result<()> {
        signal(node.pid, Signal::TERM)?;
        self.cluster.await_end(node)
    }

    /// Flips a bit in a file of a stopped node and starts the node. Returns a description of the
    /// outcome.
    fn flip(&self, node: &Node, path: &Path, offset: u64) -> Result<&'static str> {
        let name = path.strip_prefix(&node.data_dir)?.display().to_string();
        let what = || format!("byte {offset} of {name}");
        let before = std::fs::read(path).with_context(what)?;
        let mut damaged = before.clone();
        damaged[offset as usize] ^= 0x10;
        std::fs::write(path, &damaged)?;
        let output = self.cluster.restart_output(node.id)?;
        if output.status.success() {
            replicas::await_same_state(&self.cluster).with_context(what)?;
            return Ok("started, and its state is the others'");
        }
        let words = program::words(&output);
        let file = path.file_name().context("a file has a name")?.to_string_lossy();
        ensure!(words.contains(&*file) || words.contains("/kv"), "{}: the error names no file: {words}", what());
        ensure!(!words.contains("panicked"), "{}: {words}", what());
        // Restore the file: the failed start must not have lost or changed anything.
        std::fs::write(path, &before)?;
        self.cluster.restart(node.id).with_context(what)?;
        replicas::await_same_state(&self.cluster).with_context(what)?;
        Ok("refused")
    }

    /// Makes this node the leader, then reads and checks all messages.
    fn read_from(&self, node: &Node) -> Result<()> {
        program::run(&mut self.cluster.admin(&["raft", "transfer", &node.id.to_string(), "-g", "broker-a"])?)?;
        let leader = self.cluster.await_leader(None)?;
        ensure!(leader.id == node.id, "node {} leads instead of {}", leader.id, node.id);
        let history = load::history(&self.cluster, TOPIC, &self.histories)?;
        let result = check(&history, &Expect::default());
        ensure!(result.clean(), "read from node {}: {result}", node.id);
        Ok(())
    }
}

/// Files below `dir` whose name begins with `prefix` and ends with `suffix`, sorted.
fn files(dir: &Path, prefix: &str, suffix: &str) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let mut found: Vec<PathBuf> = entries
        .filter(|path| {
            let name = path.file_name().unwrap().to_string_lossy().into_owned();
            path.is_file() && name.starts_with(prefix) && name.ends_with(suffix)
        })
        .collect();
    found.sort();
    found
}

/// A node must never accept damaged data as valid: it must repair the damage or name the file.
#[test]
#[ignore = "drill: a series of faults"]
fn a_flipped_bit_in_any_file_is_mended_or_named() {
    // Run the background verification of the log (scrubbing) often, because only it reads the
    // padding at the end of a segment.
    let mut scene = FilledCluster::start(Cluster::legacy(&["--set", "limits={scrub_pause_ms=1000}"])).unwrap();
    let leader = scene.cluster.await_leader(None).unwrap().id;
    let id = leader % NODES + 1;
    let group = scene.cluster.node(id).unwrap().data_dir.join("broker-a");
    type Choice = fn(&Path, &Path) -> Vec<PathBuf>;
    let kinds: [(&str, Choice); 8] = [
        ("meta", |group, _| vec![group.join("meta")]),
        ("sealed segment", |group, _| {
            files(&group.join("log"), "0", "").into_iter().filter(|p| p.extension().is_none()).take(1).collect()
        }),
        ("index", |group, _| files(&group.join("log"), "0", ".idx").into_iter().take(1).collect()),
        ("table", |_, kv| files(kv, "", ".sst").into_iter().take(3).collect()),
        ("manifest", |_, kv| files(kv, "MANIFEST", "")),
        ("current", |_, kv| files(kv, "CURRENT", "")),
        ("options", |_, kv| files(kv, "OPTIONS", "")),
        ("identity", |_, kv| files(kv, "IDENTITY", "")),
    ];
    let mut flips = 0;
    for (kind, choose) in kinds {
        let mut told = Vec::new();
        for place in 0..4 {
            let node = scene.cluster.node(id).unwrap();
            scene.stop_node(&node).unwrap();
            // Look up the node's current state folder each time: after damage to its state or its
            // log, the node may have rebuilt the state in a new one.
            let generation = node.generation().unwrap();
            let chosen = choose(&group, &group.join(format!("gen-{generation}/kv")));
            assert!(!chosen.is_empty(), "no {kind} in {}", group.display());
            let path = &chosen[place % chosen.len()];
            let len = std::fs::metadata(path).unwrap().len();
            // Choose where to flip a bit: in each of the meta file's two copies of its data, or at
            // the start, middle and end of any other file.
            let offset = if kind == "meta" {
                [8, 4_096 + 8, 130, 4_096 + 130][place]
            } else {
                [0, len / 3, len / 2, len - 1][place]
            };
            let whole = std::fs::read(path).unwrap();
            let outcome = scene.flip(&node, path, offset).unwrap_or_else(|error| panic!("{kind}: {error:#}"));
            if kind == "sealed segment" {
                await_that("the segment is repaired", PATIENCE, || Ok(std::fs::read(path)? == whole)).unwrap();
            }
            told.push(outcome);
            flips += 1;
        }
        report(&format!("flipped bits, {kind}: {told:?}"));
    }
    // Check in the node's log output that it noticed damage, so that the bit flips were not all
    // harmless by chance.
    let log = scene.cluster.log(id).unwrap();
    assert!(log.contains("the state is damaged: rebuilding it from the log"), "no state was found to be damaged");
    let node = scene.cluster.node(id).unwrap();
    scene.read_from(&node).unwrap();
    report(&format!("{flips} flipped bits"));
    replicas::judge(&mut scene.cluster).unwrap();
}

/// Damage in entries that startup must replay has to be repaired automatically, without rebuilding
/// the node by hand.
#[test]
fn damage_in_entries_that_a_start_replays_is_mended() {
    let mut scene = FilledCluster::start(Cluster::builder()).unwrap();
    let id = scene.cluster.follower().unwrap().id;
    let node = scene.cluster.node(id).unwrap();
    // The node has stored too little data to have flushed its ConsumeQueue files, so its next start
    // replays all log entries.
    scene.stop_node(&node).unwrap();
    let folder = node.data_dir.join("broker-a/log");
    let sealed = files(&folder, "0", "").into_iter().find(|path| path.extension().is_none()).unwrap();
    let whole = std::fs::read(&sealed).unwrap();
    let mut damaged = whole.clone();
    damaged[whole.len() / 2] ^= 0x10;
    std::fs::write(&sealed, &damaged).unwrap();

    scene.cluster.restart(id).unwrap();
    let log = scene.cluster.log(id).unwrap();
    assert!(log.contains("discarded and will be rebuilt"), "the damage was not detected");
    let what = format!("{} is mended", sealed.display());
    await_that(&what, PATIENCE, || Ok(std::fs::read(&sealed)? == whole)).unwrap();
    replicas::await_same_state(&scene.cluster).unwrap();
    let node = scene.cluster.node(id).unwrap();
    scene.read_from(&node).unwrap();
    replicas::judge(&mut scene.cluster).unwrap();
}

/// A damaged queue file must be repaired from the log, and never lead a consumer to a wrong message
/// or to none.
#[test]
fn a_flipped_bit_in_a_queue_file_is_mended_from_the_log() {
    let mut scene = FilledCluster::start(Cluster::builder()).unwrap();
    let leader = scene.cluster.await_leader(None).unwrap().id;
    let node = scene.cluster.node(leader % NODES + 1).unwrap();
    scene.stop_node(&node).unwrap();
    let queues = node.data_dir.join("broker-a/gen-0/cq");
    let folder = std::fs::read_dir(&queues).unwrap().map(|it| it.unwrap().path());
    let folder = folder.into_iter().find(|it| it.file_name().unwrap().to_string_lossy().starts_with("rot@")).unwrap();
    let mut flips = 0;
    for path in files(&folder, "", "") {
        let mut bytes = std::fs::read(&path).unwrap();
        let units = bytes.len() / 20;
        assert!(units > 20, "{} has {units} messages", path.display());
        // Damage position and size fields in the first ConsumeQueue entry, two adjacent entries,
        // and the last one.
        for (unit, byte) in [(0, 7), (units / 2, 5), (units / 2 + 1, 10), (units - 1, 1)] {
            bytes[unit * 20 + byte] ^= 0x04;
            flips += 1;
        }
        std::fs::write(&path, &bytes).unwrap();
    }
    scene.cluster.restart(node.id).unwrap();
    let node = scene.cluster.node(node.id).unwrap();
    scene.read_from(&node).unwrap();
    let mended = scene.cluster.log(node.id).unwrap().matches("the damaged ConsumeQueue unit was repaired").count();
    assert_eq!(mended, flips, "number of repaired units");
    report(&format!("{flips} flipped bits in queue files, all repaired"));
    replicas::judge(&mut scene.cluster).unwrap();
}
