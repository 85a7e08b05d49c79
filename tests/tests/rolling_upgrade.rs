//! Upgrades a cluster of an earlier release to the current program under load.
//! `scripts/upgrade-test.sh` chooses the release.

mod first_user;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ledgermq_dledger::log::meta::LEVEL;
use ledgermq_tests::checker::BROKEN_PROMISE;
use ledgermq_tests::cluster::{Cluster, NODES, PATIENCE, await_that, report};
use ledgermq_tests::full_load::{CONSUMER_GROUPS, FullLoad, create_consumer_group};
use ledgermq_tests::history::monotonic_ns;
use ledgermq_tests::load::{Load, Plan};
use ledgermq_tests::peer::Library;
use ledgermq_tests::rollout::{Rollout, await_same_routes};
use ledgermq_tests::stage::Stage;
use ledgermq_tests::user::User;
use ledgermq_tests::{program, replicas};
use serde_json::Value;

use crate::snapshots;
use crate::transactions::ASKING_SOON;

/// Cluster options for the upgrade test. Its clients poll their routes twice a second, so a
/// stopping node need not wait long for them.
const OPTIONS: [&str; 6] = ["--groups", "3", "--namesrvs", "2", "--set", "drain_linger_ms=2000"];

/// The expected number of Raft groups that each node leads: one. During the upgrade each release
/// then leads a group in which the other follows.
const SPREAD: [(u64, usize); 3] = [(1, 1), (2, 1), (3, 1)];

/// A consumer group that the old release creates and no client uses.
const ABANDONED: &str = "abandoned";

const FINISH: [&str; 3] = ["upgrade", "finish", "--yes"];

#[derive(Debug, Clone, Copy)]
enum Step {
    Namesrv(usize),
    Forward(u64),
    Back(u64),
    Kill(u64),
}

const STEPS: [(&str, Step); 8] = [
    ("name server 1 forward", Step::Namesrv(1)),
    ("node 1 forward", Step::Forward(1)),
    ("node 2 forward", Step::Forward(2)),
    ("node 2, a leader, killed", Step::Kill(2)),
    ("node 1 back", Step::Back(1)),
    ("node 1 forward again", Step::Forward(1)),
    ("node 3 forward", Step::Forward(3)),
    ("name server 2 forward", Step::Namesrv(2)),
];

/// A rolling upgrade must work without downtime. Rolling back must be possible before the data
/// format level is raised, and refused afterwards.
#[test]
#[ignore = "release: needs the program of an earlier release"]
fn a_cluster_is_upgraded_node_after_node_under_load() {
    let (old, new) = (program::released().unwrap(), program::ledgermq().unwrap());
    // Use `unwrap`, because a cluster prints its logs only when it is dropped in a panic.
    let mut run = Run::start(&old, &new, None).unwrap();
    run.upgrade().unwrap();
    run.judge("upgrade");
}

/// Gives the pauses that the same restarts cause without an upgrade, for comparison.
#[test]
#[ignore = "measurement: needs the program of an earlier release"]
fn the_same_steps_are_taken_without_an_upgrade() {
    let old = program::released().unwrap();
    let mut run = Run::start(&old, &old, None).unwrap();
    STEPS.into_iter().try_for_each(|(name, step)| run.take(name, step)).unwrap();
    run.judge("old program alone");
}

/// A cluster under load that is being upgraded from one program to another.
struct Run<'a> {
    old: &'a Path,
    new: &'a Path,
    load: FullLoad,
    stage: Stage,
    rollout: Rollout,
    /// Each upgrade step's name, start time and end time.
    windows: Vec<(&'static str, u64, u64)>,
}

impl<'a> Run<'a> {
    /// Starts a cluster of the `old` release and puts it under load. With a `user`, the clients
    /// sign their requests from the start.
    fn start(old: &'a Path, new: &'a Path, user: Option<User>) -> Result<Run<'a>> {
        let (rollout, cluster) = Rollout::start(old, &[&OPTIONS[..], &ASKING_SOON].concat())?;
        cluster.await_led(&SPREAD)?;
        create_consumer_group(&cluster, ABANDONED)?;
        let mut stage = Stage::over(Library::Java5, cluster)?;
        if let Some(user) = user {
            stage.play_as(user);
        }
        Ok(Run { old, new, load: FullLoad::start(&stage)?, stage, rollout, windows: Vec::new() })
    }

    fn upgrade(&mut self) -> Result<()> {
        let old_level = level(&self.stage.cluster)?;
        // If the old program already has the current data format level, there is nothing to raise.
        let needs_step_up = old_level < u64::from(LEVEL);
        for (name, step) in STEPS {
            self.take(name, step)?;
            let cluster = &self.stage.cluster;
            // Check that the data format level cannot be raised while nodes run the old release.
            // Each refusal takes seconds, so test it only with one old node and with two.
            if needs_step_up && matches!(step, Step::Forward(2) | Step::Back(_)) {
                expect_refusal(cluster, &FINISH, &format!("runs level {old_level}")).context(name)?;
            }
            if old_level < 2 {
                let prune = ["subscription", "prune", "--unused-for", "2s", "--yes"];
                expect_refusal(cluster, &prune, "needs level 2").context(name)?;
            }
            ensure!(level(cluster)? == old_level, "{BROKEN_PROMISE}: {name}: the level has changed");
        }
        if needs_step_up {
            self.timed("node 3 down: no step up", |run| run.a_stopped_node_holds_the_step_up(old_level))?;
            self.timed("step up", |run| raise_level(&run.stage.cluster))?;
            self.timed("node 1: no way back", |run| run.the_old_program_refuses_to_start())?;
        }
        self.timed("prune", |run| prune(&run.stage.cluster))
    }

    fn take(&mut self, name: &'static str, step: Step) -> Result<()> {
        self.timed(name, |run| {
            let cluster = &run.stage.cluster;
            let (node, ledgermq) = match step {
                Step::Namesrv(n) => return run.rollout.replace_namesrv(cluster, n, run.new, &[]),
                Step::Forward(node) | Step::Kill(node) => (node, run.new),
                Step::Back(node) => (node, run.old),
            };
            if matches!(step, Step::Kill(_)) { cluster.kill(node) } else { cluster.terminate(node) }?;
            // Let the load advance while the node is down, so that the node must fetch the missed
            // entries from the next leader.
            run.load.await_progress()?;
            run.rollout.restart(cluster, node, ledgermq)
        })
    }

    /// Runs `act`, waits until each node leads a group again, and compares the states of all
    /// members.
    fn timed(&mut self, name: &'static str, act: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        let from = monotonic_ns();
        act(self).context(name)?;
        let cluster = &self.stage.cluster;
        cluster.await_led(&SPREAD).and_then(|()| await_same_routes(cluster)).context(name)?;
        self.load.await_progress().context(name)?;
        // End the period in which outages are measured before comparing the replicas, because
        // computing a digest blocks the apply thread.
        self.windows.push((name, from, monotonic_ns()));
        replicas::await_same_state(cluster).context(name)?;
        report(&format!("{name}: digests equal after {} ms", (monotonic_ns() - from) / 1_000_000));
        Ok(())
    }

    fn a_stopped_node_holds_the_step_up(&mut self, old_level: u64) -> Result<()> {
        let cluster = &self.stage.cluster;
        cluster.terminate(3)?;
        self.load.await_progress()?;
        expect_refusal(cluster, &FINISH, "is not connected")?;
        ensure!(level(cluster)? == old_level, "{BROKEN_PROMISE}: the level has changed without a member");
        self.rollout.restart(cluster, 3, self.new)
    }

    fn the_old_program_refuses_to_start(&self) -> Result<()> {
        let cluster = &self.stage.cluster;
        cluster.terminate(1)?;
        let data_dir = cluster.node(1)?.data_dir;
        let before = checksums(&data_dir)?;
        self.rollout.install(1, self.old)?;
        let started = cluster.restart_output(1)?;
        ensure!(!started.status.success(), "{BROKEN_PROMISE}: the old program runs on a folder of level {LEVEL}");
        let words = program::words(&started);
        // The advice of 0.1.0, and that of later releases.
        let advises =
            ["install the version that wrote it", "install the newer release"].iter().any(|it| words.contains(it));
        ensure!(advises, "the old program ended otherwise: {words}");
        let after = checksums(&data_dir)?;
        let changed = before.keys().chain(after.keys()).find(|path| before.get(*path) != after.get(*path));
        ensure!(changed.is_none(), "{BROKEN_PROMISE}: the old program has changed {changed:?}");
        self.rollout.restart(cluster, 1, self.new)
    }

    /// Checks the messages and the replicas, and reports the longest pause of each step.
    fn judge(mut self, name: &str) {
        let judged = self.load.judge(&self.stage).unwrap();
        replicas::judge(&mut self.stage.cluster).unwrap();
        report(&format!("drill: {name}: {}, replicas equal", judged.summary));
        for &(step, from, until) in &self.windows {
            let [rust, java] = judged.silences_ms(from, until);
            report(&format!("drill: {step:<26} longest silence: Rust {rust} ms, Java {java} ms"));
        }
    }
}

fn raise_level(cluster: &Cluster) -> Result<()> {
    program::run(&mut cluster.admin(&FINISH)?)?;
    ensure!(level(cluster)? == u64::from(LEVEL), "finish succeeded, but the level is the old one");
    Ok(())
}

/// Checks that pruning unused consumer groups, a feature of data format level 2, deletes the
/// abandoned group and no other.
fn prune(cluster: &Cluster) -> Result<()> {
    let is_listed = || -> Result<bool> {
        Ok(program::words(&program::run(&mut cluster.admin(&["subscription", "list"])?)?).contains(ABANDONED))
    };
    ensure!(is_listed()?, "{BROKEN_PROMISE}: a refused prune has deleted a group");
    let unused_for = cluster.stretch(Duration::from_secs(5));
    let prune = ["subscription", "prune", "--yes", "--unused-for", &format!("{}s", unused_for.as_secs())];
    let is_pruned = || {
        let words = program::words(&program::run(&mut cluster.admin(&prune)?)?);
        ensure!(
            !CONSUMER_GROUPS.iter().any(|group| words.contains(group)),
            "{BROKEN_PROMISE}: a group in use is pruned: {words}"
        );
        Ok(!is_listed()?)
    };
    await_that("the abandoned group is pruned", unused_for + PATIENCE, is_pruned).map(drop)
}

fn expect_refusal(cluster: &Cluster, command: &[&str], reason: &str) -> Result<()> {
    let output = program::output(&mut cluster.admin(command)?)?;
    let words = program::words(&output);
    ensure!(!output.status.success(), "{BROKEN_PROMISE}: {command:?} was not refused: {words}");
    ensure!(words.contains(reason), "the refusal of {command:?} does not say {reason:?}: {words}");
    Ok(())
}

/// Returns the data format level, which must be the same in all Raft groups.
fn level(cluster: &Cluster) -> Result<u64> {
    let shown: Value = serde_json::from_slice(&program::run(&mut cluster.admin(&["upgrade", "--json"])?)?.stdout)?;
    let level_of = |group: usize| shown["groups"][group]["level"].as_u64();
    let are_equal = (1..cluster.brokers()?.len()).all(|group| level_of(group) == level_of(0));
    level_of(0).filter(|_| are_equal).with_context(|| format!("the groups have no common level: {shown}"))
}

/// Returns all paths below a folder, with the checksum of each file.
fn checksums(folder: &Path) -> Result<BTreeMap<PathBuf, Option<u32>>> {
    let mut found = BTreeMap::from([(folder.to_owned(), None)]);
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            found.extend(checksums(&path)?);
        } else {
            found.insert(path.clone(), Some(crc32fast::hash(&std::fs::read(path)?)));
        }
    }
    Ok(found)
}

/// A node that falls behind the log during an upgrade must be able to install a snapshot from the
/// other release. The node is killed, so each release also recovers the other's files.
#[test]
#[ignore = "release: needs the program of an earlier release"]
fn each_program_takes_a_snapshot_of_the_other() {
    let (old, new) = (program::released().unwrap(), program::ledgermq().unwrap());
    let options = [&snapshots::OPTIONS[..], &["--set", "drain_linger_ms=0"]].concat();
    let (rollout, mut cluster) = Rollout::start(&old, &options).unwrap();
    let plan = Plan { topic: "behind".into(), producers: 4, size: 4_096 };
    let return_as = |cluster: &mut Cluster, ledgermq: &Path| -> Result<()> {
        let histories = tempfile::tempdir()?;
        let load = Load::start(cluster.namesrv(), histories.path(), &plan)?;
        let down = snapshots::leave_behind(cluster, &load)?;
        let generation = down.generation();
        rollout.restart(cluster, down.id, ledgermq)?;
        await_that("the follower has taken a snapshot", PATIENCE, || Ok(down.generation() > generation))?;
        load.await_acked(200)?;
        load.stop()?;
        replicas::await_same_state(cluster)
    };
    return_as(&mut cluster, &new).unwrap();
    for node in 1..=NODES {
        cluster.terminate(node).unwrap();
        rollout.restart(&cluster, node, &new).unwrap();
        replicas::await_same_state(&cluster).unwrap();
    }
    return_as(&mut cluster, &old).unwrap();
    replicas::stop_and_compare(&mut cluster).unwrap();
    report("drill: one snapshot from the old program to the new one and one back, replicas equal");
}
