//! The fault script of the steady-rate drills. It repeatedly injects one kind of fault or, in a
//! soak, random kinds.
//!
//! Network, disk and clock faults are simulated by the node itself on request, and expire on their
//! own. Killing, pausing and restarting processes needs a local cluster and its supervisor; such
//! drills are rejected for other clusters.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use clap::ValueEnum;
use ledgermq_admin::members::{hand_over, replace_member};
use ledgermq_admin::nodes::{leader, status_at};
use ledgermq_protocol::fault::FaultRequest;
use ledgermq_protocol::raft_status::RaftStatus;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rustix::process::{Pid, Signal, kill_process};

use super::effect::{EFFECT_TIMEOUT, Effect, sees_disk_hang, sees_election, sees_refusal, sees_stall};
use super::history::{Event, FaultAction, RecorderHandle};
use super::load::{Load, Part};
use super::session::{Stage, TaskGuard};
use super::target::{Need, Survey, Voters};
use crate::dev::cluster_file::{ClusterFile, NodeEntry};
use crate::dev::watched::{self, LocalCluster, PATIENCE};
use crate::dev::{add_node, pause_node, remove_node, restart_namesrv, vanish_node};
use crate::proc::memory;

/// Interval at which the drill raises the number of messages that its senders may send, to keep a
/// steady rate.
const STEP: Duration = Duration::from_millis(5);

/// Quiet time before the first fault and between two faults.
const QUIET: Duration = Duration::from_secs(1);

/// Minimum duration of a fault that is injected again because it had no effect. Each repetition
/// doubles the duration, because the fault may have been too short or the machine too busy.
const REPEATED_MIN: Duration = Duration::from_secs(2);
const REPEATED_MAX: Duration = Duration::from_secs(16);

/// How long after a fault's end the drill keeps checking for its effect.
const EFFECT_GRACE: Duration = Duration::from_secs(1);

/// Amount by which a clock is set forward or back.
const CLOCK_STEP_MS: i64 = 3_600_000;

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Kind {
    Kill,
    Transfer,
    Pause,
    Vanish,
    Partition,
    OneWay,
    SlowDisk,
    BadDisk,
    FullDisk,
    Clock,
    Namesrv,
    RollingRestart,
    ReplaceNode,
    PowerLoss,
    /// A long drill that injects many faults, each chosen at random from the kinds that take little
    /// time.
    Soak,
}

impl Kind {
    /// The kinds of fault that `drill all` runs, in its order. The kind that changes the cluster
    /// permanently comes last. `Vanish` is missing, because containers lack the right for it.
    pub(crate) const ALL: [Kind; 13] = [
        Kind::Kill,
        Kind::Transfer,
        Kind::Pause,
        Kind::Partition,
        Kind::OneWay,
        Kind::SlowDisk,
        Kind::BadDisk,
        Kind::FullDisk,
        Kind::Clock,
        Kind::Namesrv,
        Kind::PowerLoss,
        Kind::RollingRestart,
        Kind::ReplaceNode,
    ];

    /// The kinds of fault that `drill soak` chooses from.
    const SOAK: [Kind; 9] = [
        Kind::Kill,
        Kind::Transfer,
        Kind::Pause,
        Kind::Partition,
        Kind::OneWay,
        Kind::SlowDisk,
        Kind::FullDisk,
        Kind::Clock,
        Kind::Namesrv,
    ];

    /// Returns the kind's name on the command line.
    pub(crate) fn name(self) -> String {
        self.to_possible_value().map_or_else(String::new, |value| value.get_name().to_owned())
    }

    /// Returns why this drill cannot run, if so. `is_local` says whether the cluster is local, so
    /// that its processes can be killed or paused.
    pub(crate) fn objection(self, is_local: bool) -> Option<&'static str> {
        match self {
            Kind::PowerLoss => Some(
                "the nodes use this machine's disks, whose power cannot be cut: run scripts/drills.sh durability, \
                 which uses mounted images",
            ),
            Kind::Kill
            | Kind::Pause
            | Kind::Vanish
            | Kind::Namesrv
            | Kind::RollingRestart
            | Kind::ReplaceNode
            | Kind::Soak
                if !is_local =>
            {
                Some("its processes are out of reach: this needs the folder of a local cluster (--dir)")
            }
            _ => None,
        }
    }

    /// Whether the fault expires after `--for`, and may therefore be too short to have an effect.
    fn ends_by_itself(self) -> bool {
        matches!(self, Kind::Pause | Kind::Vanish | Kind::Partition | Kind::OneWay)
            || matches!(self, Kind::SlowDisk | Kind::FullDisk | Kind::Clock)
    }

    /// Returns the effect that the fault must have in a group with these voters.
    fn effect(self, voters: Voters) -> Effect {
        match self {
            Kind::Pause | Kind::Vanish | Kind::Partition | Kind::OneWay if !voters.meet(Need::Majority) => {
                Effect::Stall
            }
            Kind::FullDisk if !voters.meet(Need::Follower) => Effect::Stall,
            Kind::Pause | Kind::Vanish | Kind::Partition | Kind::OneWay | Kind::FullDisk => Effect::Election,
            Kind::Kill | Kind::Transfer | Kind::BadDisk | Kind::Clock => Effect::Election,
            // With a slow disk on the leader, expect only that the node reports it. The followers
            // form a quorum on their own, so clients may notice nothing.
            Kind::SlowDisk => Effect::DiskHangs,
            Kind::Namesrv => Effect::NamesrvGone,
            Kind::RollingRestart => Effect::NewProcesses,
            Kind::ReplaceNode => Effect::NewMember,
            Kind::PowerLoss | Kind::Soak => unreachable!("refused, or drawn"),
        }
    }

    /// Whether the node simulates the fault itself.
    pub(crate) fn is_played_by_node(self) -> bool {
        matches!(self, Kind::Partition | Kind::OneWay | Kind::Clock | Kind::Soak)
            || matches!(self, Kind::SlowDisk | Kind::BadDisk | Kind::FullDisk)
    }

    /// Returns why this drill cannot run on a cluster in the state `survey`, if so.
    pub(crate) fn objection_to(self, survey: &Survey) -> Option<String> {
        if let Some(address) = survey.without_faults.as_ref().filter(|_| self.is_played_by_node()) {
            return Some(format!(
                "the node at {address} does not allow simulated faults: set drills = true in its config, and restart it"
            ));
        }
        match self {
            Kind::Kill | Kind::BadDisk | Kind::Soak => survey.objection(Need::Majority),
            // These faults need a follower. That includes the clock fault, because a wrong clock
            // matters only relative to another member's clock.
            Kind::Transfer | Kind::Partition | Kind::OneWay | Kind::Clock => survey.objection(Need::Follower),
            // Replacing the leader's node needs a follower, because a leader must transfer its
            // leadership before it is removed.
            Kind::ReplaceNode if survey.balances => {
                Some("the cluster replaces nodes by itself, which `drill grow` checks".to_owned())
            }
            Kind::ReplaceNode => survey.objection(Need::Follower),
            _ => None,
        }
    }
}

/// Injects the faults of a drill that sends at a steady rate, such as `drill kill` or `drill soak`.
pub(crate) struct Strikes {
    /// The kind of fault to inject.
    pub(crate) kind: Kind,
    /// Number of faults to inject. `drill soak` ignores it and runs for the time `soak` instead.
    pub(crate) times: u32,
    /// Minimum time from one fault to the next.
    pub(crate) every: Duration,
    /// Duration of a fault, for kinds that have one.
    pub(crate) lasts: Duration,
    /// Duration of `drill soak`.
    pub(crate) soak: Duration,
    /// The seed from which `drill soak` draws its faults.
    pub(crate) seed: u64,
    /// Number of messages to send per second during the drill.
    pub(crate) rate: u64,
    /// Folder of the cluster, if it is local.
    pub(crate) dir: Option<PathBuf>,
    /// Name servers, joined by `;`.
    pub(crate) namesrv: String,
    /// State of the cluster before the drill.
    pub(crate) survey: Survey,
    /// The load, clock and clients shared with the rest of the drill.
    pub(crate) stage: Stage,
}

/// One fault to inject.
struct Strike<'a> {
    kind: Kind,
    /// Number of the fault in the drill, from 0.
    turn: usize,
    /// The broker name whose leader gets the fault.
    part: &'a Part,
    lasts: Duration,
    expected: Effect,
}

/// The node that gets the fault.
struct Victim {
    /// A client address of the node.
    address: String,
    /// Number by which the drill's report names the node: its node id in a local cluster, otherwise
    /// the Raft id of its replica.
    number: u64,
    /// Broker names that the node leads.
    led: Vec<String>,
    /// Status of the node's replica before the fault.
    status: RaftStatus,
    /// The node's entry in `cluster.json`, if the cluster is local.
    entry: Option<NodeEntry>,
}

/// Starts a task that lets the drill's senders send `rate` messages per second. The task ends when
/// the returned guard is dropped.
pub(crate) fn pace(load: Arc<Load>, rate: u64) -> TaskGuard {
    let pacing = tokio::spawn(async move {
        let began = Instant::now();
        let all: u128 = load.parts.iter().map(|part| u128::from(part.messages)).sum();
        let mut steps = tokio::time::interval(STEP);
        loop {
            steps.tick().await;
            let due = u128::from(rate) * began.elapsed().as_millis() / 1_000;
            load.allow_each(|part| u64::try_from(due * u128::from(part.messages) / all).unwrap_or(u64::MAX));
        }
    });
    TaskGuard(pacing.abort_handle())
}

impl Strikes {
    /// Injects all faults and records them in `history`. Stops early if a fault has no effect.
    pub(crate) async fn run(self, history: RecorderHandle<Event>) -> Result<()> {
        let mut draws = StdRng::seed_from_u64(self.seed);
        let is_soak = self.kind == Kind::Soak;
        if is_soak {
            self.say(format_args!("--seed {} repeats this sequence of faults", self.seed));
        }
        let _pacing = pace(Arc::clone(&self.stage.load), self.rate);
        self.until_service().await?;
        let began = Instant::now();
        let mut due = began;
        for turn in 0.. {
            let done = if is_soak { began.elapsed() >= self.soak } else { turn >= self.times as usize };
            if done {
                break;
            }
            tokio::time::sleep_until(due.max(Instant::now() + QUIET).into()).await;
            due = Instant::now() + self.every;
            self.record_resource_use(&history).await?;
            let kind = if is_soak { self.draw(&mut draws, turn) } else { self.kind };
            if !self.strike_until_effect(kind, turn, &history).await? {
                break;
            }
        }
        tokio::time::sleep(QUIET).await;
        Ok(())
    }

    /// Draws and prints the next fault of a soak. Nothing else may use `draws`, or the sequence of
    /// faults would depend on the timing.
    fn draw(&self, draws: &mut StdRng, turn: usize) -> Kind {
        let kind = *Kind::SOAK.choose(draws).expect("the list of kinds is not empty");
        self.say(format_args!("fault {} of the soak: {}", turn + 1, kind.name()));
        kind
    }

    /// Records this process's memory use and number of tasks.
    async fn record_resource_use(&self, history: &RecorderHandle<Event>) -> Result<()> {
        let status = std::fs::read_to_string("/proc/self/status").context("cannot read this process's memory use")?;
        let memory_kib = memory(&status).context("cannot parse the memory use in /proc/self/status")?.anonymous_kib;
        let tasks = tokio::runtime::Handle::current().metrics().num_alive_tasks();
        let (run, at_ns) = (self.stage.run, self.stage.clock.now_ns());
        history.record(Event::Held { run, at_ns, memory_kib, tasks }).await
    }

    /// Waits until every broker name acknowledges messages and, in a local cluster, every node is
    /// ready.
    async fn until_service(&self) -> Result<()> {
        let each = self.rate / (4 * self.stage.load.parts.len() as u64);
        self.stage.load.until_more(each.max(1)).await?;
        match &self.dir {
            Some(dir) => LocalCluster::new(dir.clone(), &self.namesrv)?.until_ready(None).await,
            None => Ok(()),
        }
    }

    /// Injects a fault, and repeats it with a longer duration if it had no effect. Returns whether
    /// the effect was seen.
    async fn strike_until_effect(&self, kind: Kind, turn: usize, history: &RecorderHandle<Event>) -> Result<bool> {
        let parts = &self.stage.load.parts;
        let part = &parts[turn % parts.len()];
        let voters = self.survey.groups.get(&part.broker_name);
        let voters = *voters.with_context(|| {
            format!("broker name {} was not part of the cluster when the drill started", part.broker_name)
        })?;
        let mut strike = Strike { kind, turn, part, lasts: self.lasts, expected: kind.effect(voters) };
        loop {
            let seen = Box::pin(self.strike(&strike, history)).await?;
            let is_last = seen || !kind.ends_by_itself() || strike.lasts >= REPEATED_MAX;
            if is_last {
                self.stage.note_effect(strike.expected, seen, history).await?;
            }
            self.until_service().await?;
            if is_last {
                return Ok(seen);
            }
            strike.lasts = (strike.lasts * 2).clamp(REPEATED_MIN, REPEATED_MAX);
            self.say(format_args!("no effect yet: repeating the fault for {} s", strike.lasts.as_secs_f32()));
        }
    }

    /// Injects one fault and repairs it. Returns whether the fault's expected effect was observed.
    async fn strike(&self, strike: &Strike<'_>, history: &RecorderHandle<Event>) -> Result<bool> {
        let (name, turn) = (&strike.part.broker_name, strike.turn);
        let for_ms = strike.lasts.as_millis() as u64;
        let played = |fault: &str| FaultRequest { fault: fault.to_owned(), for_ms, ..FaultRequest::default() };
        let (action, faults) = match strike.kind {
            Kind::Partition => (FaultAction::CutOff, vec![played("mute"), played("deaf")]),
            Kind::OneWay if turn.is_multiple_of(2) => (FaultAction::Mute, vec![played("mute")]),
            Kind::OneWay => (FaultAction::Deaf, vec![played("deaf")]),
            Kind::SlowDisk => (FaultAction::SlowDisk, vec![FaultRequest { delay_ms: for_ms, ..played("slow-disk") }]),
            Kind::FullDisk => (FaultAction::FullDisk, vec![played("full-disk")]),
            Kind::Clock => {
                let ahead_ms = if turn.is_multiple_of(2) { CLOCK_STEP_MS } else { -CLOCK_STEP_MS };
                (FaultAction::SetClock, vec![FaultRequest { ahead_ms, ..played("clock") }])
            }
            Kind::Kill => return self.kill(name, history).await,
            Kind::Transfer => return self.transfer(name, history).await,
            Kind::Pause | Kind::Vanish => return self.pause(strike, history).await,
            Kind::BadDisk => return self.fail_disk(name, history).await,
            Kind::Namesrv => return self.kill_namesrv(turn, history).await,
            Kind::RollingRestart => return self.restart_all(history).await,
            Kind::ReplaceNode => return self.replace(name, history).await,
            Kind::PowerLoss | Kind::Soak => unreachable!("refused, or drawn"),
        };
        let victim = self.victim(name).await?;
        self.note(history, action, victim.number, victim.led.clone()).await?;
        for fault in &faults {
            let played = self.stage.admin.simulate_fault(&victim.address, fault).await;
            played.with_context(|| {
                format!("the node at {} cannot simulate the fault {:?}", victim.address, fault.fault)
            })?;
        }
        self.tell(&victim, action);
        self.watch(strike, &victim, history).await
    }

    /// Checks for the effect of a fault that expires on its own, and waits until the fault is over.
    async fn watch(&self, strike: &Strike<'_>, victim: &Victim, history: &RecorderHandle<Event>) -> Result<bool> {
        let (admin, patience) = (&self.stage.admin, strike.lasts + EFFECT_GRACE);
        let seen = async {
            match strike.expected {
                Effect::Stall => sees_stall(strike.part, patience).await,
                Effect::DiskHangs => sees_disk_hang(admin, &strike.part.broker_name, &victim.address, patience).await,
                _ => sees_election(admin, &victim.status, patience).await,
            }
        };
        let over = async {
            tokio::time::sleep(strike.lasts).await;
            self.note(history, FaultAction::Heal, victim.number, Vec::new()).await
        };
        let (seen, over) = tokio::join!(seen, over);
        over.map(|()| seen)
    }

    async fn transfer(&self, name: &str, history: &RecorderHandle<Event>) -> Result<bool> {
        let (_, status) = leader(&self.stage.admin, name).await?;
        let number = status.raft_id;
        self.note(history, FaultAction::HandOver, number, vec![name.to_owned()]).await?;
        let new = hand_over(&self.stage.admin, name, None).await?;
        self.say(format_args!("{name}: member {number} has handed over to member {}", new.raft_id));
        Ok(sees_election(&self.stage.admin, &status, EFFECT_TIMEOUT).await)
    }

    async fn pause(&self, strike: &Strike<'_>, history: &RecorderHandle<Event>) -> Result<bool> {
        let (victim, node) = self.local_victim(&strike.part.broker_name).await?;
        let action = if strike.kind == Kind::Vanish { FaultAction::Vanish } else { FaultAction::Pause };
        self.note(history, action, node.id, victim.led.clone()).await?;
        match action {
            FaultAction::Vanish => vanish_node(self.dir()?, node.id, strike.lasts).await?,
            _ => pause_node(self.dir()?, node.id, strike.lasts).await?,
        }
        self.tell(&victim, action);
        self.watch(strike, &victim, history).await
    }

    async fn kill(&self, name: &str, history: &RecorderHandle<Event>) -> Result<bool> {
        let (victim, node) = self.local_victim(name).await?;
        let at_ns = watched::signal(&node, Signal::KILL, || self.stage.clock.now_ns())?;
        let (run, action, led) = (self.stage.run, FaultAction::Kill, victim.led.clone());
        history.record(Event::Fault { run, at_ns, action, node: node.id, pid: node.pid, led }).await?;
        self.tell(&victim, action);
        let seen = self.sees_successor(&victim).await?;
        self.restart(node.id, history).await?;
        Ok(seen)
    }

    /// Makes the leader's next disk write fail. That ends its process, and with it the fault.
    async fn fail_disk(&self, name: &str, history: &RecorderHandle<Event>) -> Result<bool> {
        let victim = self.victim(name).await?;
        self.note(history, FaultAction::BadDisk, victim.number, victim.led.clone()).await?;
        let for_ms = self.lasts.max(REPEATED_MAX).as_millis() as u64;
        let fault = FaultRequest { fault: "bad-disk".to_owned(), for_ms, ..FaultRequest::default() };
        // The node may die before it responds to the fault request, so only an explicit rejection
        // is an error.
        let asked = self.stage.admin.simulate_fault(&victim.address, &fault).await;
        if let Err(error) = asked.as_ref()
            && error.code().is_some()
        {
            asked.with_context(|| format!("the node at {} cannot simulate a failing disk", victim.address))?;
        }
        self.tell(&victim, FaultAction::BadDisk);
        let seen = self.sees_successor(&victim).await?;
        match &victim.entry {
            Some(node) if !seen && ClusterFile::read(self.dir()?)?.nodes.contains(node) => {}
            Some(node) => self.restart(node.id, history).await?,
            // The drill cannot restart a node of a remote cluster, so wait until a container
            // runtime or the operator does.
            None => {
                let mut wait = watched::wait_for("the node to be restarted");
                while status_at(&self.stage.admin, name, &victim.address).await.is_err() {
                    wait.pause().await?;
                }
                self.note(history, FaultAction::Restart, victim.number, Vec::new()).await?;
            }
        }
        Ok(seen)
    }

    /// Waits for a new leader and then for acknowledgements from all broker names. Returns whether
    /// a leader was elected. An acknowledgement alone proves nothing: the old leader may have sent
    /// it before it died.
    async fn sees_successor(&self, victim: &Victim) -> Result<bool> {
        let seen = sees_election(&self.stage.admin, &victim.status, EFFECT_TIMEOUT).await;
        if seen {
            self.stage.load.until_more(1).await?;
        }
        Ok(seen)
    }

    async fn kill_namesrv(&self, turn: usize, history: &RecorderHandle<Event>) -> Result<bool> {
        let dir = self.dir()?;
        let pids = ClusterFile::read(dir)?.namesrv_pids;
        ensure!(!pids.is_empty(), "the cluster has no name server");
        let at = turn % pids.len();
        let number = at as u64 + 1;
        let address = self.namesrv.split(';').nth(at);
        let address = address.with_context(|| format!("the cluster file has no address for name server {number}"))?;
        let pid = i32::try_from(pids[at]).ok().and_then(Pid::from_raw);
        let pid = pid.with_context(|| format!("the cluster file has no pid for name server {number}"))?;
        let all = self.stage.load.parts.iter().map(|part| part.broker_name.clone()).collect();
        self.note(history, FaultAction::KillNamesrv, number, all).await?;
        kill_process(pid, Signal::KILL).context("cannot kill a name server")?;
        self.say(format_args!("kill -9 of name server {number}, for {} s", self.lasts.as_secs_f32()));
        let (seen, ()) = tokio::join!(sees_refusal(address, EFFECT_TIMEOUT), tokio::time::sleep(self.lasts));
        let mut wait = watched::wait_for("a name server to start again");
        while restart_namesrv(dir, number).await.is_err() {
            wait.pause().await?;
        }
        self.note(history, FaultAction::RestartNamesrv, number, Vec::new()).await?;
        Ok(seen)
    }

    /// Stops each node gracefully and restarts it, one at a time.
    async fn restart_all(&self, history: &RecorderHandle<Event>) -> Result<bool> {
        let cluster = LocalCluster::new(self.dir()?.clone(), &self.namesrv)?;
        let names: Vec<&str> = self.stage.load.parts.iter().map(|part| part.broker_name.as_str()).collect();
        let before = cluster.nodes()?;
        for node in before.iter().filter(|node| node.pid != 0) {
            let led = watched::led_by(&cluster.leaders(&names).await?, node.id);
            self.note(history, FaultAction::Terminate, node.id, led).await?;
            watched::signal(node, Signal::TERM, || ())?;
            self.say(format_args!("node {} is told to stop", node.id));
            let mut wait = watched::wait_for(format!("node {} to stop", node.id));
            while cluster.nodes()?.iter().any(|it| it.id == node.id && it.pid != 0) {
                ensure!(wait.pause().await.is_ok(), "node {} did not stop in time", node.id);
            }
            self.restart(node.id, history).await?;
            self.until_service().await?;
        }
        Ok(cluster.nodes()?.iter().all(|node| node.pid != 0 && !before.contains(node)))
    }

    /// Replaces the leader's node with a new one and removes the old node permanently.
    async fn replace(&self, name: &str, history: &RecorderHandle<Event>) -> Result<bool> {
        let dir = self.dir()?;
        let (victim, old) = self.local_victim(name).await?;
        let (new, ..) = add_node::add(dir, &[]).await?;
        self.say(format_args!("node {new} was added and replaces node {}", old.id));
        let nodes = ClusterFile::read(dir)?.nodes;
        let new = nodes.into_iter().find(|node| node.id == new).context(
            "the new node is missing from the cluster file \
                that `ledgermq dev` writes",
        )?;
        self.note(history, FaultAction::Replace, old.id, victim.led.clone()).await?;
        let mut seen = !new.groups.is_empty();
        for (group, address) in &new.groups {
            let own = old.groups.get(group).with_context(|| format!("node {} has no replica of {group}", old.id))?;
            let number = status_at(&self.stage.admin, group, own).await?.raft_id;
            let now = replace_member(&self.stage.admin, group, number, address, PATIENCE).await?;
            let successor = status_at(&self.stage.admin, group, address).await?;
            seen &= now.voters.contains(&successor.raft_id) && !now.voters.contains(&number);
        }
        remove_node::remove(dir, old.id).await?;
        self.note(history, FaultAction::Heal, old.id, Vec::new()).await?;
        Ok(seen)
    }

    async fn restart(&self, node: u64, history: &RecorderHandle<Event>) -> Result<()> {
        let pid = LocalCluster::new(self.dir()?.clone(), &self.namesrv)?.restart(node).await?;
        self.say(format_args!("node {node} started again as process {pid}"));
        self.note(history, FaultAction::Restart, node, Vec::new()).await
    }

    /// Returns the node that leads a broker name.
    async fn victim(&self, name: &str) -> Result<Victim> {
        let (address, status) = leader(&self.stage.admin, name).await?;
        let mut led = Vec::new();
        for part in &self.stage.load.parts {
            let (_, other) = leader(&self.stage.admin, &part.broker_name).await?;
            // All replicas on a node share one peer address, so it identifies the node.
            if other.peer_address == status.peer_address {
                led.push(part.broker_name.clone());
            }
        }
        let nodes = self.dir.as_ref().map(|dir| ClusterFile::read(dir)).transpose()?;
        let entry = nodes.and_then(|file| file.node_at(name, &address).cloned());
        let number = entry.as_ref().map_or(status.raft_id, |node| node.id);
        Ok(Victim { address, number, led, status, entry })
    }

    async fn local_victim(&self, name: &str) -> Result<(Victim, NodeEntry)> {
        let victim = self.victim(name).await?;
        match victim.entry.clone() {
            Some(node) => Ok((victim, node)),
            None => bail!("the leader of {name} at {} is not a node of the local cluster", victim.address),
        }
    }

    fn dir(&self) -> Result<&PathBuf> {
        self.dir.as_ref().context("this drill needs the folder of a local cluster (--dir)")
    }

    fn tell(&self, victim: &Victim, action: FaultAction) {
        self.say(format_args!("{}: {}", action.whom(&[victim.number], "leads", &victim.led), action.words()));
    }

    fn say(&self, line: std::fmt::Arguments<'_>) {
        self.stage.progress.say(line);
    }

    async fn note(
        &self,
        history: &RecorderHandle<Event>,
        action: FaultAction,
        node: u64,
        led: Vec<String>,
    ) -> Result<()> {
        let (run, at_ns) = (self.stage.run, self.stage.clock.now_ns());
        history.record(Event::Fault { run, at_ns, action, node, pid: 0, led }).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A drill must be rejected if Raft members are missing. Otherwise it would pass without a
    /// fault, or wait for a leader that cannot be elected.
    #[test]
    fn a_drill_is_refused_where_members_are_missing() {
        let refused = |all, answering, without_faults: Option<&str>| {
            let groups = [("a", Voters { all: 3, answering: 3 }), ("b", Voters { all, answering })];
            let groups = groups.map(|(name, voters)| (name.to_owned(), voters)).into();
            let survey = Survey { groups, without_faults: without_faults.map(str::to_owned), balances: false };
            let kinds = Kind::ALL.into_iter().filter(|kind| kind.objection_to(&survey).is_some());
            kinds.map(Kind::name).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(refused(1, 1, None), "kill transfer partition one-way bad-disk clock replace-node");
        for (all, answering) in [(2, 2), (3, 2), (5, 3)] {
            assert_eq!(refused(all, answering, None), "kill bad-disk");
        }
        assert_eq!(refused(3, 3, None) + &refused(5, 4, None), "");
        assert_eq!(refused(3, 3, Some("h:1")), "partition one-way slow-disk bad-disk full-disk clock");
    }

    /// A drill that cannot inject its fault must be rejected rather than pass.
    #[test]
    fn what_cannot_be_done_is_refused_with_the_reason() {
        for kind in Kind::ALL {
            let away = kind.objection(false).is_some();
            let played = matches!(kind, Kind::Transfer | Kind::Partition | Kind::OneWay | Kind::Clock)
                || matches!(kind, Kind::SlowDisk | Kind::BadDisk | Kind::FullDisk);
            assert_eq!(away, !played, "{}", kind.name());
            assert_eq!(kind.objection(true).is_some(), kind == Kind::PowerLoss, "{}", kind.name());
        }
    }
}
