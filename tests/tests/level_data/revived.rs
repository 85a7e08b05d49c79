//! Runs an archived cluster again, at its stored addresses and with the clock set to when it was
//! written.
//!
//! A network namespace ensures that the addresses are free. The nodes start without `ledgermq dev`,
//! which would rewrite their stored configs.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::Mutex;
use std::time::{Instant, UNIX_EPOCH};

use anyhow::{Context, Result, bail, ensure};
use ledgermq_protocol::extension::code::LEDGER_RAFT_STATUS;
use ledgermq_tests::alone::{self, Alone};
use ledgermq_tests::checker::BROKEN_PROMISE;
use ledgermq_tests::cluster::{PATIENCE, POLL, alive, await_that, signal};
use ledgermq_tests::network::Network;
use ledgermq_tests::program;
use ledgermq_tests::wire::{Connection, code};
use rustix::process::Signal;
use serde_json::Value;

use super::expected::{Expected, Head, Request, State, When};
use super::folders::{self, BIRTH_MARK, STORE};

/// A process that is killed when this is dropped.
struct Process(Child);

impl Process {
    /// Runs the command line `words` in `dir`, with its output in the file `output` there.
    fn start(dir: &Path, words: &[String]) -> Result<Process> {
        let log = File::create(dir.join("output"))?;
        let mut command = program::tied(Path::new(&words[0]))?;
        command.args(&words[1..]).current_dir(dir);
        Ok(Process(command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub(super) struct Revived {
    expected: Expected,
    /// The words that run the program in a node's folder, with the archive's clock and store.
    program: Vec<String>,
    /// The name of a bug that the nodes plant.
    bug: Option<String>,
    running: BTreeMap<u64, Process>,
    _namesrv: Process,
    dir: tempfile::TempDir,
    _alone: Alone,
}

impl Revived {
    /// Unpacks the archived cluster of a data format level and moves this thread into its own
    /// network namespace. Starts no node.
    pub(super) fn unpack(folder: &Path, bug: Option<&str>) -> Result<Revived> {
        let (expected, alone) = (Expected::read(folder)?, alone::share()?);
        let ledgermq = if bug.is_some() { program::planted()? } else { program::ledgermq()? };
        let ledgermq = ledgermq.canonicalize()?.display().to_string();
        let dir = tempfile::Builder::new().prefix("ledgermq-test-").tempdir()?;
        folders::unpack(folder, dir.path())?;
        let mut compiler = Command::new("cc");
        compiler.args(["-Wall", "-Wextra", "-Werror", "-fPIC", "-shared", "-o"]).arg(dir.path().join("clock.so"));
        program::run(compiler.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/level_data/clock.c")))?;
        enter_own_network()?;
        let namesrv = [ledgermq.as_str(), "namesrv", "--listen", &expected.head.namesrv].map(str::to_owned);
        let namesrv = Process::start(dir.path(), &namesrv)?;
        let mut program = Vec::from(["env", "LD_PRELOAD=../clock.so", "CLOCK_FILE=../clock"].map(str::to_owned));
        let store = dir.path().join(STORE);
        if store.try_exists()? {
            program.push(format!("LEDGERMQ_STORE_URL={}", store.display()));
        }
        program.push(ledgermq);
        let bug = bug.map(str::to_owned);
        Ok(Revived { expected, program, bug, running: BTreeMap::new(), _namesrv: namesrv, dir, _alone: alone })
    }

    pub(super) fn head(&self) -> &Head {
        &self.expected.head
    }

    pub(super) fn nodes(&self) -> Vec<u64> {
        self.head().nodes.keys().copied().collect()
    }

    pub(super) fn groups(&self) -> Vec<String> {
        self.head().states.keys().cloned().collect()
    }

    fn node_dir(&self, node: u64) -> PathBuf {
        self.dir.path().join(format!("node-{node}"))
    }

    pub(super) fn data_dir(&self, node: u64) -> PathBuf {
        self.node_dir(node).join("data")
    }

    pub(super) fn meta(&self, node: u64, group: &str) -> PathBuf {
        self.data_dir(node).join(group).join("meta")
    }

    /// Whether both copies (slots) in every meta file have this data format level.
    pub(super) fn is_at(&self, level: u32) -> Result<bool> {
        for node in self.nodes() {
            for group in self.groups() {
                if folders::levels(&self.meta(node, &group))? != [level; 2] {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Kills the nodes that run, sets the clock, and starts all nodes.
    pub(super) fn start_all(&mut self, when: When) -> Result<()> {
        self.running.clear();
        self.set_clock(when)?;
        self.nodes().into_iter().try_for_each(|node| self.start(node))
    }

    fn set_clock(&self, when: When) -> Result<()> {
        let later_s = if when == When::TenDaysLater { 10 * 86_400 } else { 0 };
        let off_s = self.head().written_s + later_s - UNIX_EPOCH.elapsed()?.as_secs() as i64;
        Ok(std::fs::write(self.dir.path().join("clock"), off_s.to_string())?)
    }

    pub(super) fn start(&mut self, node: u64) -> Result<()> {
        let plant = self.bug.as_ref().map(|bug| format!("--plant={bug}"));
        self.spawn(node, ["broker".to_owned()].into_iter().chain(plant))
    }

    /// Runs a command of the program with a node's config.
    fn spawn(&mut self, node: u64, command: impl IntoIterator<Item = String>) -> Result<()> {
        let mut words = self.program.clone();
        words.extend(command);
        words.push("--config=broker.toml".to_owned());
        self.running.insert(node, Process::start(&self.node_dir(node), &words)?);
        Ok(())
    }

    /// Deletes all data of the stopped nodes, and restores the cluster from its store.
    pub(super) fn restore(&mut self) -> Result<()> {
        self.set_clock(When::AtOnce)?;
        for node in self.nodes() {
            std::fs::remove_dir_all(self.data_dir(node))?;
            std::fs::remove_file(self.node_dir(node).join(BIRTH_MARK))?;
            self.spawn(node, ["restore", "--take-over"].map(str::to_owned))?;
        }
        for node in self.nodes() {
            let code = self.await_end(node)?;
            ensure!(code == Some(0), "{BROKEN_PROMISE}: node {node} cannot restore: {}", self.output(node)?);
        }
        Ok(())
    }

    /// Stops a node gracefully, so that its store holds everything it has applied.
    pub(super) fn stop(&mut self, node: u64) -> Result<()> {
        signal(self.running[&node].0.id(), Signal::INT)?;
        let code = self.await_end(node)?;
        ensure!(code == Some(0), "node {node} stopped with {code:?}: {}", self.output(node)?);
        Ok(())
    }

    /// Starts a node that must refuse to run, and returns its last line.
    pub(super) fn refusal(&mut self, node: u64) -> Result<String> {
        self.start(node)?;
        let (code, output) = (self.await_end(node)?, self.output(node)?);
        ensure!(code == Some(1), "node {node} ended with {code:?}: {output}");
        Ok(output.lines().last().unwrap_or_default().to_owned())
    }

    fn await_end(&mut self, node: u64) -> Result<Option<i32>> {
        let mut process = self.running.remove(&node).context("the node does not run")?;
        await_that(&format!("node {node} ends"), PATIENCE, || Ok(process.0.try_wait()?.is_some()))?;
        Ok(process.0.wait()?.code())
    }

    fn output(&self, node: u64) -> Result<String> {
        Ok(std::fs::read_to_string(self.node_dir(node).join("output"))?)
    }

    /// Repeats `attempt` until it succeeds or times out. Fails at once if a node exits.
    pub(super) fn retry<T>(&self, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            for (node, process) in &self.running {
                ensure!(alive(process.0.id())?, "{BROKEN_PROMISE}: node {node} has ended: {}", self.output(*node)?);
            }
            match attempt() {
                Err(_) if Instant::now() < deadline => std::thread::sleep(POLL),
                result => return result,
            }
        }
    }

    /// Returns the address of a group's leader. Queries the nodes directly, because the route may
    /// be left from their previous run.
    fn await_leader(&self, group: &str) -> Result<String> {
        self.retry(|| {
            for node in self.running.keys() {
                let address = &self.head().nodes[node][group];
                if replica_status(address, group)?["role"] == "leader" {
                    return Ok(address.clone());
                }
            }
            bail!("{group} has no leader")
        })
    }

    /// Runs `ledgermq admin`, once the name server knows every leader.
    pub(super) fn admin(&self, words: &[&str]) -> Result<Output> {
        let namesrv = &self.head().namesrv;
        for group in self.groups() {
            self.retry(|| {
                let info = ask(namesrv, code::CLUSTER_INFO)?;
                let routed = &info["brokerAddrTable"][&group]["brokerAddrs"]["0"];
                ensure!(*routed == self.await_leader(&group)?, "the route lacks the leader of {group}: {info}");
                Ok(())
            })?;
        }
        program::output(Command::new(program::ledgermq()?).args(["admin", "--yes", "--namesrv", namesrv]).args(words))
    }

    /// Waits until all replicas of a group have applied the stored log and are at the same index.
    /// Checks that their digests are equal.
    fn check_digests(&self, group: &str) -> Result<()> {
        let stored = self.head().states[group].applied;
        let states = self.retry(|| {
            let states = self.head().nodes.values().map(|node| State::at(&node[group])).collect::<Result<Vec<_>>>()?;
            let index = states[0].applied.max(stored);
            ensure!(states.iter().all(|it| it.applied == index), "{group} does not reach {index}: {states:?}");
            Ok(states)
        })?;
        ensure!(states.iter().all(|it| *it == states[0]), "{BROKEN_PROMISE}: {group}: digests differ: {states:?}");
        Ok(())
    }

    /// Checks that each replica with the whole log has the digest that its writer reported.
    /// Each node runs alone, because a leader may add entries as soon as it is elected.
    pub(super) fn check_stored_digests(&mut self) -> Result<()> {
        self.set_clock(When::AtOnce)?;
        let mut unchecked = BTreeSet::from_iter(self.groups());
        for node in self.nodes() {
            self.running.clear();
            self.start(node)?;
            for (group, State { applied, digest }) in &self.head().states {
                let found = self.await_replay(&self.head().nodes[&node][group], group)?;
                // The node that was killed lacks the last entries.
                if found.applied >= *applied {
                    let case = format!("{group} had digest {digest} at index {applied}, and node {node} has {found:?}");
                    ensure!(found.digest == *digest, "{BROKEN_PROMISE}: {case}");
                    unchecked.remove(group);
                }
            }
        }
        self.running.clear();
        ensure!(unchecked.is_empty(), "{BROKEN_PROMISE}: no node has the whole log of {unchecked:?}");
        Ok(())
    }

    /// Waits until a replica has applied each entry that it knows as committed. Returns its state.
    fn await_replay(&self, address: &str, group: &str) -> Result<State> {
        self.retry(|| {
            let commit = replica_status(address, group)?["commit"].as_u64().context("the replica has no status")?;
            let state = State::at(address)?;
            ensure!(state.applied >= commit, "{group} does not reach {commit}: {state:?}");
            Ok(state)
        })
    }

    /// Sends the leaders the stored requests for the time `when` (at once, or ten days later), and
    /// checks the responses. Then checks that the other replicas have the same state.
    pub(super) fn check_answers(&self, when: When) -> Result<()> {
        let questions: Vec<_> = self.expected.questions.iter().filter(|it| it.when == when).collect();
        ensure!(!questions.is_empty(), "there is nothing to ask");
        for question in questions {
            question.ask(|| self.await_leader(&question.group))?;
        }
        self.check_replicas()
    }

    /// Lets the pulling consumers of a restored cluster learn where they go on.
    pub(super) fn follow_resets(&self) -> Result<()> {
        let mut questions = self.expected.questions.iter().filter(|it| it.when == When::AtOnce);
        questions.try_for_each(|question| question.follow_reset(&self.await_leader(&question.group)?))
    }

    /// Checks that all replicas of each group have the same state.
    pub(super) fn check_replicas(&self) -> Result<()> {
        self.groups().iter().try_for_each(|group| self.check_digests(group))
    }
}

fn ask(address: &str, code: i32) -> Result<Value> {
    Ok(Request::of_body(code, "").call(&mut Connection::open(address)?, &[])?["json"].take())
}

/// Returns the Raft status of a group's replica, or null if the node at `address` reports none.
fn replica_status(address: &str, group: &str) -> Result<Value> {
    let status = ask(address, LEDGER_RAFT_STATUS)?;
    let mut replicas = status["groups"].as_array().into_iter().flatten();
    Ok(replicas.find(|it| it["brokerName"] == group).cloned().unwrap_or_default())
}

fn enter_own_network() -> Result<()> {
    // Threads take turns to create their network namespace, because its name is the same throughout
    // the process. A thread stays in its namespace after the name is removed.
    static NAME: Mutex<()> = Mutex::new(());
    let _name = NAME.lock();
    Network::new(0).map(drop)
}
