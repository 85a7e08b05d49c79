//! Runs the cluster whose folders become the test data of a data format level.
//! `tests/data/README.md` describes the result.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use ledgermq_tests::cluster::{Cluster, Node, PATIENCE, await_that};
use ledgermq_tests::{program, replicas};

use super::expected::{Expected, Head, Question, State, When};
use super::states::Author;
use super::{folders, seeded};

/// The Raft group whose first log segments are deleted by retention.
pub(super) const TRUNCATED: &str = "broker-a";

/// The group that keeps its whole log.
pub(super) const WHOLE: &str = "broker-b";

const GROUPS: [&str; 2] = [TRUNCATED, WHOLE];

/// The nodes once node 4 has replaced node 3.
const MEMBERS: [u64; 3] = [1, 2, 4];

/// Time without a new entry after which a group counts as settled. A leader extends the consumers'
/// trail up to 11 s after its last entry, and that changes the digest.
const SETTLING: Duration = Duration::from_secs(13);

/// The options of `ledgermq dev` on which [`Author`] relies.
pub(super) const SETTINGS: &str = "--segment-mib 1 --set retention_forced=false --set transaction_timeout_ms=100 \
                                   --set transaction_check_interval_ms=100 --set transaction_check_max=2";

/// Runs the program under test to write the test data folder of its data format level into
/// `parent`. Returns that folder.
pub(super) fn write(parent: &Path, revision: String) -> Result<PathBuf> {
    let reason = "one reader checks the data of all levels, and level 1 has this shape";
    let shape = Cluster::builder().groups(2, reason).listed(reason).without_users(reason);
    let mut cluster = shape.options(&Vec::from_iter(SETTINGS.split_whitespace())).start()?;
    let [level, _] = folders::levels(&cluster.node(1)?.data_dir.join(WHOLE).join("meta"))?;
    let folder = parent.join(format!("level-{level}"));
    std::fs::create_dir(&folder).with_context(|| format!("cannot create {}", folder.display()))?;

    let mut questions = fill(&cluster, level)?;
    let written_s = UNIX_EPOCH.elapsed()?.as_secs() as i64 + 1;
    add_records(&cluster, &mut questions)?;
    let states = settled_states(&cluster)?;
    let nodes = cluster.nodes()?;
    cluster.stop()?;
    nodes.iter().try_for_each(|node| remove_paths(&cluster, node))?;
    let members = MEMBERS.map(|node| [format!("node-{node}/broker.toml"), format!("node-{node}/data")]);
    folders::pack(cluster.dir(), members.as_flattened(), &folder)?;
    let nodes = nodes.into_iter().map(|node| (node.id, node.groups)).collect();
    let namesrv = cluster.namesrv().to_owned();
    let head = Head { level, revision: revision.clone(), written_s, namesrv, nodes, states };
    Expected { head, questions }.write(&folder)?;
    drop(cluster);
    if level >= seeded::FIRST_LEVEL {
        seeded::write(&folder.join(seeded::FOLDER), level, revision)?;
    }
    Ok(folder)
}

/// Adds the messages and their checksum to the expected responses, so that a later release must
/// return every byte of the records unchanged.
pub(super) fn add_records(cluster: &Cluster, questions: &mut [Question]) -> Result<()> {
    for question in questions.iter_mut().filter(|it| it.when == When::AtOnce) {
        let found = question.ask(|| cluster.await_leading(&question.group))?;
        for part in ["messages", "crc"].into_iter().filter(|part| !found[part].is_null()) {
            question.answer[part] = found[part].clone();
        }
    }
    Ok(())
}

/// Returns the state of each group, once it has stopped changing. From level 2 on, a leader marks
/// each consumer group as unused some seconds after its last request.
pub(super) fn settled_states(cluster: &Cluster) -> Result<BTreeMap<String, State>> {
    let state = |group: &str| Ok((group.to_owned(), State::at(&cluster.await_leading(group)?)?));
    let mut states = BTreeMap::new();
    await_that("the states stay as they are", PATIENCE, || {
        std::thread::sleep(SETTLING);
        let before = std::mem::replace(&mut states, GROUPS.into_iter().map(state).collect::<Result<_>>()?);
        Ok(before == states)
    })?;
    Ok(states)
}

fn fill(cluster: &Cluster, level: u32) -> Result<Vec<Question>> {
    let mut questions = Vec::new();
    cluster.await_led(&[(1, 1), (2, 1)])?;
    if level >= 3 {
        Author::of(cluster, WHOLE, &mut questions)?.aborted_link()?;
    }
    for group in GROUPS {
        let mut author = Author::of(cluster, group, &mut questions)?;
        author.settings()?;
        author.delayed_messages()?;
        author.half_messages()?;
    }
    Author::of(cluster, TRUNCATED, &mut questions)?.truncated_log()?;
    await_truncation(cluster)?;
    replace_node_3(cluster)?;
    if level >= 2 {
        add_secret_and_grpc_address(cluster)?;
    }
    restart_with_async_flush(cluster)?;
    if level >= 2 {
        Author::of(cluster, TRUNCATED, &mut questions)?.users()?;
    }
    if level >= 3 {
        Author::of(cluster, TRUNCATED, &mut questions)?.quotas()?;
    }
    for group in GROUPS {
        let mut author = Author::of(cluster, group, &mut questions)?;
        author.membership(&MEMBERS);
        author.ended_waits()?;
        author.plain_messages()?;
        author.dedup()?;
        author.deletions()?;
        if level >= 2 {
            author.pruned_groups()?;
            author.renewed_pops()?;
        }
        if level >= 3 {
            author.catalogued_topic()?;
            author.expiring_messages()?;
            author.purged_messages()?;
            author.reset_with_unacknowledged_message()?;
            author.consumer_start()?;
            author.member_filters()?;
        }
    }
    // Kill a follower, so that a later start must replay the tail of its log and fetch the rest
    // from the other nodes.
    let follower = cluster.led()?.into_iter().find(|(_, led)| led.is_empty()).context("every node leads")?;
    cluster.kill(follower.0)?;
    for group in GROUPS {
        let mut author = Author::of(cluster, group, &mut questions)?;
        author.offsets()?;
        author.failed_messages()?;
        author.popped_messages()?;
        author.locks()?;
    }
    Ok(questions)
}

/// Waits until each node has deleted the first segment of the group [`TRUNCATED`].
pub(super) fn await_truncation(cluster: &Cluster) -> Result<()> {
    for node in cluster.nodes()? {
        let first = node.data_dir.join(format!("{TRUNCATED}/log/{:020}", 0));
        await_that("the first segment is deleted", PATIENCE, || Ok(!first.try_exists()?))?;
    }
    Ok(())
}

fn replace_node_3(cluster: &Cluster) -> Result<()> {
    let ledgermq = || program::ledgermq().map(Command::new);
    program::run(ledgermq()?.args(["dev", "add-node", "--dir"]).arg(cluster.dir()))?;
    for (group, address) in cluster.node(4)?.groups {
        let replace = ["raft", "replace", "3", &address, "--group", &group];
        program::run(ledgermq()?.args(["admin", "--yes", "--namesrv", cluster.namesrv()]).args(replace))?;
    }
    program::run(ledgermq()?.args(["dev", "remove-node", "3", "--dir"]).arg(cluster.dir()))?;
    replicas::await_same_state(cluster)
}

/// Writes two keys into the configs. Users need the secret. The log holds the gRPC addresses, so a
/// node must have the same one when it runs without `ledgermq dev`.
fn add_secret_and_grpc_address(cluster: &Cluster) -> Result<()> {
    for node in cluster.nodes()? {
        let grpc = node.grpc.context("cluster.json names no gRPC address")?;
        let keys = format!("cluster_secret = \"the secret of the test data\"\ngrpc.listen = \"{grpc}\"\nnode_id");
        cluster.configure(node.id, "node_id", &keys)?;
    }
    Ok(())
}

fn restart_with_async_flush(cluster: &Cluster) -> Result<()> {
    // Remove the preferred leaders from the configs: they would take over while the data is being
    // checked.
    for node in [1, 2] {
        cluster.configure(node, "preferred_leader = 1\n", "")?;
        cluster.configure(node, "preferred_leader = 2\n", "")?;
    }
    let name = format!("name = \"{WHOLE}\"\n");
    for node in MEMBERS {
        cluster.configure(node, &name, &format!("{name}flush = \"async\"\n"))?;
        cluster.kill(node)?;
    }
    MEMBERS.into_iter().try_for_each(|node| cluster.restart(node).map(drop))?;
    GROUPS.into_iter().try_for_each(|group| cluster.await_leading(group).map(drop))?;
    replicas::await_same_state(cluster)
}

/// Removes this machine's paths from a node's files: deletes RocksDB's info logs and makes the
/// config's data folder relative.
pub(super) fn remove_paths(cluster: &Cluster, node: &Node) -> Result<()> {
    cluster.configure(node.id, &node.data_dir.to_string_lossy(), "data")?;
    let dir = cluster.dir().to_string_lossy();
    for (path, bytes) in folders::contents(&node.data_dir)? {
        if path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("LOG")) {
            std::fs::remove_file(path)?;
        } else {
            ensure!(!String::from_utf8_lossy(&bytes).contains(&*dir), "{} names {dir}", path.display());
        }
    }
    Ok(())
}
