//! Runs the second cluster of a data format level: its nodes have seeds and a store. The store
//! gets a backup and a history. `tests/data/README.md` describes the result.

use std::path::Path;
use std::process::Command;
use std::time::UNIX_EPOCH;

use anyhow::{Context, Result};
use ledgermq_protocol::extension::code::LEDGER_BACKUP_CHECK;
use ledgermq_tests::cluster::{Cluster, NODES, PATIENCE, await_that};
use ledgermq_tests::store::TestStore;
use ledgermq_tests::wire::Connection;
use ledgermq_tests::{program, replicas};
use serde_json::Value;

use super::expected::{Expected, Head, Question, Request};
use super::folders::{self, BIRTH_MARK, STORE};
use super::states::Author;
use super::writer::{self, TRUNCATED, WHOLE};

/// The name of this cluster's folder within the folder of its level.
pub(super) const FOLDER: &str = "seeded";

/// The first level that has a layout and a store.
pub(super) const FIRST_LEVEL: u32 = 3;

/// Time between the last backup and the clock of a later run. A take-over would watch a younger
/// backup for half a minute.
const BACKUP_AGE_S: i64 = 60;

const OPTIONS: &str = "--zones 3 --set cluster_secret=the-secret-of-the-test-data \
                       --set store.checkpoint_interval_ms=15s";

/// Runs the program under test to write the new folder `folder`.
pub(super) fn write(folder: &Path, level: u32, revision: String) -> Result<()> {
    let store = TestStore::folder()?;
    let options = Vec::from_iter(OPTIONS.split_whitespace().chain(writer::SETTINGS.split_whitespace()));
    let shape = Cluster::builder().groups(1, "the repository keeps the files of each replica");
    let shape = shape.without_users("later releases open the data with the secret in OPTIONS, not with a drawn one");
    let mut cluster = shape.options(&store.options(&options)).start()?;
    let mut questions = fill(&cluster)?;
    writer::add_records(&cluster, &mut questions)?;
    let states = writer::settled_states(&cluster)?;
    await_backup(&cluster)?;
    let nodes = cluster.nodes()?;
    cluster.stop()?;
    let written_s = UNIX_EPOCH.elapsed()?.as_secs() as i64 + BACKUP_AGE_S;

    program::run(Command::new("cp").arg("-a").arg(store.url()).arg(cluster.dir().join(STORE)))?;
    let mut members = vec![STORE.to_owned()];
    for node in &nodes {
        // The log holds the gRPC addresses, which only `ledgermq dev` passes to its nodes.
        let grpc = node.grpc.as_ref().context("cluster.json names no gRPC address")?;
        cluster.configure(node.id, "data_dir", &format!("grpc.listen = \"{grpc}\"\ndata_dir"))?;
        // A later run names the store by a variable.
        cluster.configure(node.id, store.url(), "/store")?;
        std::fs::remove_file(node.data_dir.join("store.known"))?;
        writer::remove_paths(&cluster, node)?;
        members.extend(["broker.toml", BIRTH_MARK, "data"].map(|name| format!("node-{}/{name}", node.id)));
    }
    std::fs::create_dir(folder)?;
    folders::pack(cluster.dir(), &members, folder)?;
    let nodes = nodes.into_iter().map(|node| (node.id, node.groups)).collect();
    let head = Head { level, revision, written_s, namesrv: cluster.namesrv().to_owned(), nodes, states };
    Expected { head, questions }.write(folder)
}

fn fill(cluster: &Cluster) -> Result<Vec<Question>> {
    let admin = |line: &str| program::run(cluster.admin(&["--yes"])?.args(line.split(' ')));
    admin("config auto_create_topics=false retention_ms=30d")?;
    admin("subscription set everywhere --tries 7")?;
    // The balancer refuses orders until all nodes have reported.
    await_that("the balancer takes an order", PATIENCE, || Ok(admin("balance set --copy-rate 7MiB").is_ok()))?;
    admin(&format!("group add {WHOLE}"))?;
    admin("balance --wait")?;
    admin("balance pause")?;
    await_that("each node has both groups", PATIENCE, || Ok(cluster.nodes()?.iter().all(|it| it.groups.len() == 2)))?;

    let mut questions = Vec::new();
    let mut added = Author::of(cluster, WHOLE, &mut questions)?;
    added.inherited_settings()?;
    added.plain_messages()?;

    let mut first = Author::of(cluster, TRUNCATED, &mut questions)?;
    first.layout(&[TRUNCATED, WHOLE]);
    first.users()?;
    first.quotas()?;
    first.delayed_messages()?;
    first.half_messages()?;
    first.history()?;
    writer::await_truncation(cluster)?;
    let earlier_checkpoints = backup_report(cluster, TRUNCATED)?["checkpoints"].as_u64();
    first.ended_waits()?;
    await_that("a checkpoint refers to the history", PATIENCE, || {
        Ok(backup_report(cluster, TRUNCATED)?["checkpoints"].as_u64() > earlier_checkpoints)
    })?;

    // The further states must come after the last checkpoint, so that a restore also replays a log.
    restart_with_rare_checkpoints(cluster)?;
    let mut first = Author::of(cluster, TRUNCATED, &mut questions)?;
    first.plain_messages()?;
    first.offsets()?;
    first.failed_messages()?;
    first.purged_messages()?;
    replicas::await_same_state(cluster)?;
    Ok(questions)
}

fn restart_with_rare_checkpoints(cluster: &Cluster) -> Result<()> {
    // The balancer prefers the node that has won the added group's first election.
    let preferred = Vec::from_iter(cluster.led()?.iter().map(|(node, groups)| (*node, groups.len())));
    for node in 1..=NODES {
        cluster.configure(node, "checkpoint_interval_ms = \"15s\"", "checkpoint_interval_ms = \"1h\"")?;
        cluster.kill(node)?;
    }
    (1..=NODES).try_for_each(|node| cluster.restart(node).map(drop))?;
    replicas::await_same_state(cluster)?;
    cluster.await_led(&preferred)
}

fn backup_report(cluster: &Cluster, group: &str) -> Result<Value> {
    let mut leader = Connection::open(&cluster.await_leading(group)?)?;
    Ok(Request::of_body(LEDGER_BACKUP_CHECK, "").call(&mut leader, b"{}")?["json"].take())
}

/// Waits until the backup of each group has all that happened before the call.
fn await_backup(cluster: &Cluster) -> Result<()> {
    let called_ms = UNIX_EPOCH.elapsed()?.as_millis() as u64;
    for group in cluster.brokers()? {
        let is_complete = || Ok(backup_report(cluster, &group)?["untilMs"].as_u64() >= Some(called_ms));
        await_that("the backup catches up", PATIENCE, is_complete)?;
    }
    Ok(())
}
