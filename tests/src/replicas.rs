//! Checks that the replicas of each group agree. Running replicas must have the same state at the
//! same applied index. Stopped replicas must have the same log bytes, by both
//! `ledgermq inspect compare` and a script based on `cmp`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::checker::BROKEN_PROMISE;
use crate::cluster::{Cluster, GROUP, Node, PATIENCE, POLL, report};
use crate::program;
use crate::wire::Connection;

/// Request code LEDGER_RAFT_STATUS: the status of a node's replicas.
const RAFT_STATUS: i32 = 91_001;

/// LEDGER_STATE_DIGEST: applied position and digest of the logical state.
const STATE_DIGEST: i32 = 91_002;

/// Waits until each node has reported an applied index that the first node has reported too, in
/// each group. Their digests at that index must be equal.
pub fn await_same_state(cluster: &Cluster) -> Result<()> {
    cluster.brokers()?.iter().try_for_each(|group| await_same_state_of(cluster, group).context(group.clone()))
}

fn await_same_state_of(cluster: &Cluster, group: &str) -> Result<()> {
    await_same_state_at(&Vec::from_iter(cluster.nodes()?.iter().map(|node| node.groups[group].clone())))
}

/// Like [`await_same_state`], for the client addresses of one group's replicas.
pub fn await_same_state_at(addresses: &[String]) -> Result<()> {
    let deadline = Instant::now() + PATIENCE;
    // Under load, all nodes are rarely at one index in one poll. Two nodes often are, and the
    // digests of earlier polls count too.
    let mut digests_by_index = BTreeMap::<u64, BTreeMap<&String, String>>::new();
    let mut first_indexes = BTreeMap::<&String, u64>::new();
    loop {
        let states = states_at_once(addresses);
        for (address, state) in addresses.iter().zip(&states) {
            let Ok((applied, digest)) = state else { continue };
            first_indexes.entry(address).or_insert(*applied);
            let digests = digests_by_index.entry(*applied).or_default();
            digests.insert(address, digest.clone());
            let are_equal = digests.values().all(|other| other == digest);
            ensure!(are_equal, "{BROKEN_PROMISE}: digests differ at index {applied}: {digests:?}");
        }
        // Two nodes that lag alike prove nothing about the entries that a third one had already.
        let needed = first_indexes.values().copied().max().unwrap_or(0);
        let is_compared = |address: &String| {
            digests_by_index.range(needed..).any(|(_, it)| it.contains_key(address) && it.contains_key(&addresses[0]))
        };
        if addresses.iter().all(is_compared) {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "the nodes do not reach the same applied index: {states:?}");
        std::thread::sleep(POLL);
    }
}

/// Asks all nodes at the same time, because the log grows while one node computes its digest.
fn states_at_once(addresses: &[String]) -> Vec<Result<(u64, String)>> {
    let state_at = |address: &String| state(address).context(address.clone());
    std::thread::scope(|scope| {
        let askers: Vec<_> = addresses.iter().map(|address| scope.spawn(move || state_at(address))).collect();
        askers.into_iter().map(|asker| asker.join().expect("a request does not panic")).collect()
    })
}

/// Applied index and digest of the node at `address`.
fn state(address: &str) -> Result<(u64, String)> {
    let text = ask(address, STATE_DIGEST)?;
    let field = |name: &str| text.get(name).with_context(|| format!("no {name} in {text}"));
    let applied = field("applied")?.as_u64().with_context(|| format!("applied is not an index in {text}"))?;
    Ok((applied, field("digest")?.to_string()))
}

/// Returns the Raft status of a node's replica of the first group.
pub fn raft_status(node: &Node) -> Result<Value> {
    let text = ask(node.address(), RAFT_STATUS)?;
    let own = text["groups"].as_array().into_iter().flatten().find(|group| group["brokerName"] == GROUP);
    own.cloned().with_context(|| format!("no {GROUP} in {text}"))
}

/// Sends a request without fields or body and returns its JSON response.
fn ask(address: &str, code: i32) -> Result<Value> {
    let what = format!("request {code}");
    let answer = Connection::open(address)?.call(code, &[], &[])?.success(&what)?;
    serde_json::from_slice(&answer.body).with_context(|| format!("{what}: the response is not JSON"))
}

/// Stops the cluster and checks that each group's replicas have equal log bytes up to the lowest
/// commit position.
pub fn stop_and_compare(cluster: &mut Cluster) -> Result<()> {
    let (folders, groups) = (folders(cluster)?, cluster.brokers()?);
    cluster.stop()?;
    for group in groups {
        let logs: Vec<PathBuf> = folders.iter().map(|folder| folder.join(&group)).collect();
        let inspect = compare_by_inspect(&logs)?;
        // The stopped logs may have no entry in common, which is not a failure. Retention continues
        // while the nodes stop, and may delete past the commit position of the first one stopped.
        if String::from_utf8_lossy(&inspect.stdout).contains("NOT COMPARED") {
            report(&format!("{group}: the stopped replicas have no entry in common, so their logs were not compared"));
            continue;
        }
        ensure!(inspect.status.success(), "{BROKEN_PROMISE}: {group}: inspect compare: {}", program::words(&inspect));
        let script = compare_by_script(&logs)?;
        ensure!(script.status.success(), "{BROKEN_PROMISE}: {group}: compare-logs.sh: {}", program::words(&script));
    }
    Ok(())
}

/// Runs the final checks of a test that kills nodes: all nodes are up and have the same state and
/// the same log.
pub fn judge(cluster: &mut Cluster) -> Result<()> {
    await_same_state(cluster)?;
    stop_and_compare(cluster)
}

/// Data folders of all nodes.
pub fn folders(cluster: &Cluster) -> Result<Vec<PathBuf>> {
    Ok(cluster.nodes()?.into_iter().map(|n| n.data_dir).collect())
}

/// `ledgermq inspect compare` over the first group's logs in these data folders.
pub fn inspect_compare(folders: &[PathBuf]) -> Result<Output> {
    compare_by_inspect(&logs(folders))
}

fn compare_by_inspect(logs: &[PathBuf]) -> Result<Output> {
    program::output(Command::new(program::ledgermq()?).args(["inspect", "compare"]).args(logs))
}

/// Runs `scripts/compare-logs.sh` on the first group's logs in these data folders.
pub fn compare_logs(folders: &[PathBuf]) -> Result<Output> {
    compare_by_script(&logs(folders))
}

fn compare_by_script(logs: &[PathBuf]) -> Result<Output> {
    let script = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../scripts/compare-logs.sh"));
    let mut command = Command::new("bash");
    program::output(command.arg(script).args(logs).env("LEDGERMQ_BIN", program::ledgermq()?))
}

/// Folder of the first group's replica in each data folder.
pub fn logs(folders: &[PathBuf]) -> Vec<PathBuf> {
    folders.iter().map(|folder| folder.join(GROUP)).collect()
}
