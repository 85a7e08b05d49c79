//! Changes the members of a group while clients send 2,000 messages per second: nodes join, replace
//! others, die and leave. No send may fail after the client's retries, no acknowledged message may
//! be lost, and the remaining replicas must be equal.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use ledgermq_tests::checker::{Expect, check};
use ledgermq_tests::cluster::{Cluster, GROUP, Node, PATIENCE, POLL, alive, await_that, report, signal};
use ledgermq_tests::history::{Event, History, queue_number};
use ledgermq_tests::load::{self, Load, Plan};
use ledgermq_tests::peer::{Library, Peer};
use ledgermq_tests::{program, replicas};
use rustix::process::Signal;
use serde_json::Value;

const TOPIC: &str = "members";

/// Number of messages that must be acknowledged between two membership changes.
const BETWEEN_CHANGES: u64 = 500;

/// Runs `ledgermq bench produce` repeatedly, two seconds at a time, to detect sends that fail after
/// the client's retries.
struct Bench {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<Result<u64>>,
}

impl Bench {
    fn start(namesrv: &str) -> Result<Bench> {
        let stop = Arc::new(AtomicBool::new(false));
        let (namesrv, stopped, program) = (namesrv.to_owned(), Arc::clone(&stop), program::ledgermq()?);
        let thread = std::thread::Builder::new().name("bench".into()).spawn(move || {
            let mut rounds = 0;
            while !stopped.load(Ordering::Relaxed) {
                let mut command = Command::new(&program);
                command.args(["bench", "produce", "--namesrv", &namesrv, "--topic", "bench", "--queues", "4"]);
                command.args(["--rate", "2000", "--in-flight", "64", "--size", "256", "--count", "4000"]);
                command.args(["--warm-up", "0.1", "--no-limits", "--json"]);
                let output = program::output(&mut command)?;
                ensure!(output.status.success(), "sends failed in round {rounds}: {}", program::words(&output));
                rounds += 1;
            }
            Ok(rounds)
        })?;
        Ok(Bench { stop, thread })
    }

    fn stop(self) -> Result<()> {
        self.stop.store(true, Ordering::Relaxed);
        let rounds = self.thread.join().map_err(|_| anyhow::anyhow!("the bench's thread panicked"))??;
        report(&format!("{} sends of the bench, none failed", rounds * 4_000));
        ensure!(rounds > 0, "nothing was sent");
        Ok(())
    }
}

/// A cluster under load.
struct LoadedCluster {
    cluster: Cluster,
    load: Option<Load>,
    bench: Option<Bench>,
    folder: tempfile::TempDir,
    began: Instant,
}

impl LoadedCluster {
    fn start(nodes: u64) -> Result<LoadedCluster> {
        // Let a stopping node forward requests only briefly. That suffices, because these clients
        // switch to the leader that it names.
        let linger = "drain_linger_ms=2000";
        let cluster = Cluster::legacy(&["--nodes", &nodes.to_string(), "--set", linger]).alone().start()?;
        cluster.await_leader(None)?;
        let folder = tempfile::tempdir()?;
        let plan = Plan { topic: TOPIC.to_owned(), producers: 4, size: 256 };
        let load = Load::start(cluster.namesrv(), folder.path(), &plan)?;
        let bench = Bench::start(cluster.namesrv())?;
        load.await_acked(BETWEEN_CHANGES)?;
        Ok(LoadedCluster { cluster, load: Some(load), bench: Some(bench), folder, began: Instant::now() })
    }

    /// Builds a `ledgermq admin` command for this cluster.
    fn admin(&self) -> Result<Command> {
        let mut command = Command::new(program::ledgermq()?);
        command.args(["admin", "--yes", "--json", "--namesrv", self.cluster.namesrv()]);
        Ok(command)
    }

    /// Runs `ledgermq admin raft` with these arguments and returns its output.
    fn raft_output(&self, args: &[&str]) -> Result<Output> {
        program::output(self.admin()?.arg("raft").args(args))
    }

    /// Creates a topic by running a bench on it, and returns the broker names that were used.
    fn used_by(&self, topic: &str) -> Result<Value> {
        let mut command = Command::new(program::ledgermq()?);
        command.args(["bench", "produce", "--namesrv", self.cluster.namesrv(), "--topic", topic, "--queues", "4"]);
        command.args(["--count", "4000", "--warm-up", "0.1", "--no-limits", "--json"]);
        let report: Value = serde_json::from_slice(&program::run(&mut command)?.stdout)?;
        Ok(report["broker_names"].clone())
    }

    /// Runs `ledgermq admin raft …`, expects success, and waits for the load to make progress.
    fn raft(&self, args: &[&str]) -> Result<Value> {
        let began = Instant::now();
        let output = self.raft_output(args)?;
        ensure!(output.status.success(), "admin raft {args:?}: {}", program::words(&output));
        let answer = serde_json::from_slice(&output.stdout).context("the output is not JSON")?;
        report(&format!("{:?} admin raft {args:?} took {:?}: {answer}", self.began.elapsed(), began.elapsed()));
        if let Some(load) = &self.load {
            load.await_acked(BETWEEN_CHANGES)?;
        }
        Ok(answer)
    }

    /// Runs `ledgermq admin raft …` and expects a failure whose output contains `words`.
    fn refused(&self, args: &[&str], words: &str) -> Result<()> {
        let output = self.raft_output(args)?;
        let said = program::words(&output);
        ensure!(!output.status.success() && said.contains(words), "admin raft {args:?}: {said}");
        Ok(())
    }

    fn add_node(&self) -> Result<Node> {
        let known: Vec<u64> = self.cluster.nodes()?.iter().map(|node| node.id).collect();
        self.dev(&["add-node"])?;
        let new = self.cluster.nodes()?.into_iter().find(|node| !known.contains(&node.id));
        let new = new.context("no node was added")?;
        let config = std::fs::read_to_string(self.cluster.dir().join(format!("node-{}/broker.toml", new.id)))?;
        ensure!(config.contains("drain_linger_ms = 2000"), "the new node lacks the settings of the others: {config}");
        Ok(new)
    }

    /// Stops a node whose replica was removed, once it has logged the removal.
    fn remove_node(&self, id: u64) -> Result<()> {
        let node = self.cluster.node(id)?;
        if node.pid != 0 && alive(node.pid)? {
            self.await_words(id, "this replica was removed from its group")?;
            self.dev(&["remove-node", &id.to_string()])?;
            return self.cluster.await_end(&node);
        }
        self.dev(&["remove-node", &id.to_string()])
    }

    fn dev(&self, args: &[&str]) -> Result<()> {
        let mut command = Command::new(program::ledgermq()?);
        program::run(command.arg("dev").args(args).arg("--dir").arg(self.cluster.dir())).map(drop)
    }

    fn await_words(&self, node: u64, words: &str) -> Result<()> {
        let what = format!("node {node} says {words:?}");
        await_that(&what, PATIENCE, || Ok(self.cluster.log(node)?.contains(words))).map(drop)
    }

    /// Returns the status that each replica reports.
    fn status(&self) -> Result<Vec<Value>> {
        let output = self.raft_output(&["status"])?;
        serde_json::from_slice(&output.stdout).context("the status is not JSON")
    }

    /// Returns the leader's Raft id, as the replicas report it.
    fn leading(&self) -> Result<u64> {
        let until = Instant::now() + PATIENCE;
        loop {
            let status = self.status()?;
            let leader = status.iter().find(|replica| replica["role"] == "leader");
            if let Some(id) = leader.and_then(|replica| replica["raftId"].as_u64()) {
                return Ok(id);
            }
            ensure!(Instant::now() < until, "nobody leads: {status:?}");
            std::thread::sleep(POLL);
        }
    }

    fn await_voters(&self, voters: &[u64]) -> Result<()> {
        let status = self.status()?;
        let told = status.iter().find(|replica| replica["role"] == "leader").map(|replica| replica["voters"].clone());
        ensure!(told == Some(Value::from(voters)), "voters are {told:?}, not {voters:?}");
        Ok(())
    }

    /// Runs the final checks: no send failed, no acknowledged message is lost, and the remaining
    /// replicas are equal.
    fn judge(self) -> Result<()> {
        self.judge_with(&[])
    }

    /// Like `judge`, and also compares another group's replicas in the folders `others`.
    fn judge_with(mut self, others: &[PathBuf]) -> Result<()> {
        if let Some(bench) = self.bench.take() {
            bench.stop()?;
        }
        let files = self.load.take().context("it was judged already")?.stop()?;
        let history = load::history(&self.cluster, TOPIC, &files)?;
        let result = check(&history, &Expect::default());
        report(&format!("{:?}: {result}", self.began.elapsed()));
        ensure!(result.clean(), "{result}");
        if self.cluster.nodes()?.len() > 1 {
            replicas::judge(&mut self.cluster)?;
        } else {
            self.cluster.stop()?;
        }
        if !others.is_empty() {
            let mut command = Command::new(program::ledgermq()?);
            program::run(command.args(["inspect", "compare"]).args(others))?;
        }
        drop(self.folder);
        Ok(())
    }
}

fn wipe(folder: &Path) -> Result<()> {
    std::fs::remove_dir_all(folder).with_context(|| format!("cannot wipe {}", folder.display()))
}

fn id(node: &Node) -> String {
    node.id.to_string()
}

/// A cluster must keep serving while all its nodes are replaced.
#[test]
#[ignore = "drill: a series of faults"]
fn all_three_nodes_are_replaced_one_by_one() {
    let scene = LoadedCluster::start(3).unwrap();
    // Each node's number equals its Raft id, because `dev` assigns both in order.
    for old in 1..=3_u64 {
        let new = scene.add_node().unwrap();
        scene.refused(&["replace", "99", &new.groups[GROUP]], "99 is not a member").unwrap();
        assert!(scene.status().unwrap().iter().all(|replica| replica["learners"].as_array().is_none_or(Vec::is_empty)));
        scene.raft(&["replace", &old.to_string(), &new.groups[GROUP]]).unwrap();
        scene.remove_node(old).unwrap();
    }
    scene.await_voters(&[4, 5, 6]).unwrap();
    scene.judge().unwrap();
}

/// A group must be able to grow and shrink, and must refuse changes that would stop it.
#[test]
#[ignore = "drill: a series of faults"]
fn a_group_grows_to_five_and_shrinks_to_three() {
    let scene = LoadedCluster::start(3).unwrap();
    scene.refused(&["remove", "3"], "two voters").unwrap();
    scene.refused(&["remove", "1", "2", "3"], "last voter").unwrap();
    scene.refused(&["promote", "9", "--timeout", "1"], "not a member").unwrap();
    scene.refused(&["remove", "9"], "never was a member").unwrap();
    for _ in 0..2 {
        let new = scene.add_node().unwrap();
        scene.raft(&["add-learner", &new.groups[GROUP]]).unwrap();
        scene.raft(&["promote", &id(&new)]).unwrap();
    }
    // Change a member's Raft address to another name for the same address, so that all members must
    // reconnect to it.
    let by_name = scene.cluster.node(2).unwrap().raft.replace("127.0.0.1", "localhost");
    scene.raft(&["move", "2", "--peer", &by_name]).unwrap();
    await_that("all replicas know the new address", PATIENCE, || {
        let status = scene.status()?;
        let members = status.iter().flat_map(|replica| replica["members"].as_array()).flatten();
        Ok(members.filter(|it| it["raftId"] == 2).all(|it| it["peer"] == by_name.as_str()))
    })
    .unwrap();
    scene.await_voters(&[1, 2, 3, 4, 5]).unwrap();
    let other = 1 + scene.leading().unwrap() % 5;
    // Only the answer is sure to name the new leader: the preferred leader soon takes over again.
    assert_eq!(scene.raft(&["transfer", &other.to_string()]).unwrap()["leader"], other);
    let leader = scene.leading().unwrap();
    scene.raft(&["remove", &leader.to_string()]).unwrap();
    scene.remove_node(leader).unwrap();
    let follower = (1..=5).find(|it| *it != leader && *it != scene.leading().unwrap()).unwrap();
    scene.raft(&["remove", &follower.to_string()]).unwrap();
    scene.remove_node(follower).unwrap();
    scene.judge().unwrap();
}

/// A single-node cluster must be able to grow to five nodes and shrink back to one.
#[test]
#[ignore = "drill: a series of faults"]
fn one_node_becomes_three_five_three_and_one() {
    let scene = LoadedCluster::start(1).unwrap();
    for voters in [[2_u64, 3], [4, 5]] {
        for _ in voters {
            let new = scene.add_node().unwrap();
            scene.raft(&["add-learner", &new.groups[GROUP]]).unwrap();
        }
        let ids: Vec<String> = voters.iter().map(u64::to_string).collect();
        if voters[0] == 2 {
            scene.refused(&["promote", "2"], "two voters").unwrap();
        }
        scene.raft(&["promote", &ids[0], &ids[1]]).unwrap();
    }
    scene.await_voters(&[1, 2, 3, 4, 5]).unwrap();
    scene.raft(&["remove", "1", "2"]).unwrap();
    scene.remove_node(1).unwrap();
    scene.remove_node(2).unwrap();
    scene.raft(&["remove", "3", "4"]).unwrap();
    scene.remove_node(3).unwrap();
    scene.remove_node(4).unwrap();
    scene.await_voters(&[5]).unwrap();
    scene.judge().unwrap();
}

/// A permanently lost node must be replaceable.
#[test]
#[ignore = "drill: a rare combination"]
fn a_dead_node_is_replaced() {
    let scene = LoadedCluster::start(3).unwrap();
    let follower = scene.cluster.follower().unwrap();
    scene.cluster.kill(follower.id).unwrap();
    wipe(&follower.data_dir).unwrap();
    // A node whose data folder was wiped must refuse to start, instead of acting as if this were
    // its first start.
    assert!(!scene.cluster.restart_output(follower.id).unwrap().status.success());
    let leader = scene.leading().unwrap();
    let other = (1..=3).find(|it| *it != leader && *it != follower.id).unwrap();
    scene.refused(&["remove", &other.to_string(), "--two-voters"], "needs 2").unwrap();
    let new = scene.add_node().unwrap();
    scene.raft(&["replace", &id(&follower), &new.groups[GROUP]]).unwrap();
    scene.remove_node(follower.id).unwrap();
    scene.judge().unwrap();
}

/// A replacement must complete even if the leader dies in the middle of it.
#[test]
#[ignore = "drill: a rare combination"]
fn the_leader_dies_in_the_middle_of_a_replacement() {
    let scene = LoadedCluster::start(3).unwrap();
    let old = scene.cluster.follower().unwrap();
    let new = scene.add_node().unwrap();
    let leader = scene.cluster.leader().unwrap();
    std::thread::scope(|threads| {
        let verb = threads.spawn(|| scene.raft(&["replace", &id(&old), &new.groups[GROUP]]));
        scene.await_words(new.id, "membership changed").unwrap();
        scene.cluster.kill(leader.id).unwrap();
        scene.cluster.await_leader(Some(leader.id)).unwrap();
        scene.cluster.restart(leader.id).unwrap();
        verb.join().unwrap().unwrap();
    });
    scene.remove_node(old.id).unwrap();
    scene.judge().unwrap();
}

/// Checks that consumers using the machine-room or the by-config allocation strategy receive
/// exactly the messages on `broker`. The topic exists on all brokers.
fn one_room_is_read_alone(scene: &LoadedCluster, broker: &str) -> Result<()> {
    const ROOMS: &str = "rooms";
    program::run(scene.admin()?.args(["topic", "create", ROOMS, "--queues", "4"]))?;
    let dir = scene.folder.path();
    let common = [("namesrv", scene.cluster.namesrv()), ("topic", ROOMS), ("poll-ms", "1000")];
    let sends = [&common[..], &[("group", "room-producers"), ("mode", "sync"), ("count", "400")]].concat();
    let mut producer = Peer::start(Library::Go, "Produce", "room-producer", dir, &sends)?;
    producer.await_done()?;
    let sent = History::read(&[producer.stop()?])?;
    let first = queue_number(broker, 0);
    let inside = sent.events.iter().filter(|event| matches!(event, Event::Ok { queue, .. } if *queue >= first)).count();
    ensure!(inside > 0 && inside < sent.acked(), "{inside} of {} messages are on {broker}", sent.acked());
    for library in [Library::Java5, Library::Java4, Library::Go] {
        let name = format!("{}-rooms", library.name());
        let reads = [("group", name.as_str()), ("strategies", "room,config"), ("broker", broker)];
        let mut member = Peer::start(library, "Consume", &name, dir, &[&common[..], &reads].concat())?;
        let groups = ["room", "config"].map(|strategy| format!("{name}-{strategy}"));
        let has_all = |history: &History| groups.iter().all(|group| history.delivered_to(group).len() >= inside);
        member.await_history("every message of the room", PATIENCE, has_all)?;
        let read = History::read(&[member.stop()?])?;
        let outside = read.events.iter().find(|event| matches!(event, Event::Deliver { queue, .. } if *queue < first));
        ensure!(outside.is_none(), "{name} was handed what is not on {broker}: {outside:?}");
    }
    Ok(())
}

/// A group must be addable to a running cluster, also with a broker name that includes a machine
/// room.
#[test]
#[ignore = "drill: a series of faults"]
fn a_group_is_added_to_a_running_cluster() {
    // The new broker name must sort first, because the Go client's allocation by machine room reads
    // the first of several brokers regardless of the room.
    const NEW: &str = "attic@broker-d";
    let mut scene = LoadedCluster::start(3).unwrap();
    let birth = scene.folder.path().join("birth.json");
    let port = |id: u64, slot: u64| format!("127.0.0.1:{}", u64::from(scene.cluster.base_port()) + 10 * id + slot);
    let draw = |group: &str| {
        let mut command = scene.admin().unwrap();
        command.args(["group", "draw", "--segment-mib", "16", "--preferred", "3", "--group", group]);
        for id in 1..=3 {
            command.args(["--member", &format!("{},{}", scene.cluster.node(id).unwrap().raft, port(id, 5))]);
        }
        program::output(command.arg("--out").arg(&birth)).unwrap()
    };
    let create = |id: u64| {
        let mut command = scene.admin().unwrap();
        command.args(["group", "create", "--raft-id", &id.to_string(), "--birth"]).arg(&birth);
        program::output(command.arg("-c").arg(scene.cluster.dir().join(format!("node-{id}/broker.toml")))).unwrap()
    };
    let taken = draw(GROUP);
    assert!(program::words(&taken).contains("already"), "{}", program::words(&taken));
    assert!(draw(NEW).status.success());
    for id in 1..=3 {
        let created = create(id);
        assert!(created.status.success(), "{}", program::words(&created));
    }
    for node in scene.cluster.nodes().unwrap() {
        signal(node.pid, Signal::TERM).unwrap();
        scene.cluster.await_end(&node).unwrap();
        scene.cluster.restart(node.id).unwrap();
        scene.load.as_ref().unwrap().await_acked(BETWEEN_CHANGES).unwrap();
    }
    let leader = scene.cluster.await_leading(NEW).unwrap();
    assert_eq!(scene.used_by("wide").unwrap(), serde_json::json!([NEW, GROUP]));
    // The group exists now, so a member that lost its data must not be able to return through
    // `group create`.
    let again = program::words(&create(1));
    assert!(again.contains("group join"), "{again}");

    let led = (1..=3).find(|id| port(*id, 5) == leader).unwrap();
    scene.cluster.kill(led).unwrap();
    assert_ne!(scene.cluster.await_leading(NEW).unwrap(), leader);
    assert_eq!(scene.used_by("wider").unwrap(), serde_json::json!([NEW, GROUP]));
    scene.cluster.restart(led).unwrap();
    // Stop the benchmark first: building the Java and Go test clients could make its sends time
    // out.
    scene.bench.take().unwrap().stop().unwrap();
    one_room_is_read_alone(&scene, NEW).unwrap();
    let dir = scene.cluster.dir().to_owned();
    let folders: Vec<_> = (1..=3).map(|id| dir.join(format!("node-{id}/data/{NEW}"))).collect();
    scene.judge_with(&folders).unwrap();
}
