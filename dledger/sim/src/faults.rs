//! Fault injection. The seed alone determines the kind, target and duration of each fault.

use std::path::Path;

use ledgermq_dledger::RaftId;
use ledgermq_dledger::group::Flush;
use ledgermq_dledger::log::Layout;
use ledgermq_dledger::log::segment::segment_path;
use rand::RngExt;
use rand::seq::{IndexedRandom, IteratorRandom, SliceRandom};

use super::host::{Death, Host, Violation};
use super::lives::Left;
use super::node::DIR;
use super::plan::MS;
use super::world::{Event, World};

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// The process of a node dies.
    Kill,
    /// The processes of several nodes die at once.
    KillSome,
    /// A node loses its power.
    PowerCut,
    /// All nodes lose their power at once.
    PowerCutAll,
    /// A node crashes or loses power between two disk calls, in the middle of a write job.
    DieInJob,
    /// A sync fails with EIO.
    FailSync,
    /// A node's disk is blocked for a while.
    Stall,
    /// The disk is slow for a while.
    Slow,
    /// The nodes split into two parts that cannot reach each other.
    Partition,
    /// A node can send but not receive, or receive but not send.
    OneWay,
    /// The leader is cut off from all other nodes.
    IsolateLeader,
    /// Two nodes cannot reach each other, but all other nodes reach both.
    Bridge,
    /// A partition that comes and goes.
    Flap,
    /// A wall clock jumps, and sometimes the monotonic clock changes its rate too.
    Clock,
    /// A process is paused for a while.
    Pause,
    /// Network connections between the simulated nodes break.
    Reset,
    /// A member is added, promoted or removed.
    Members,
    /// Leadership is transferred to another node.
    Transfer,
    /// A node shuts down cleanly.
    CleanStop,
    /// Each of the next few leaders is cut off from the others right after its election, alone or
    /// with one follower. This makes logs diverge over many terms.
    Storm,
    /// A node is isolated for seconds, long enough for the leader to delete entries that the node
    /// still needs. Not in `Fault::ALL`: whether a seed uses it is drawn separately.
    LeaveBehind,
}

impl Fault {
    pub(super) const ALL: [Fault; 20] = [
        Fault::Kill,
        Fault::KillSome,
        Fault::PowerCut,
        Fault::PowerCutAll,
        Fault::DieInJob,
        Fault::FailSync,
        Fault::Stall,
        Fault::Slow,
        Fault::Partition,
        Fault::OneWay,
        Fault::IsolateLeader,
        Fault::Bridge,
        Fault::Flap,
        Fault::Clock,
        Fault::Pause,
        Fault::Reset,
        Fault::Members,
        Fault::Transfer,
        Fault::CleanStop,
        Fault::Storm,
    ];
}

/// One day in milliseconds.
const DAY_MS: i64 = 86_400_000;

impl<H: Host> World<H> {
    /// Injects one random fault from those that the plan allows.
    pub(super) fn inject_fault(&mut self) -> Result<(), Violation> {
        let Ok(&(fault, _)) = self.plan.faults.choose_weighted(&mut self.rng, |(_, weight)| *weight) else {
            return Ok(());
        };
        self.trace("fault", fault as u64, 0);
        let node = self.rng.random_range(1..=self.plan.nodes as u64);
        match fault {
            Fault::Kill => self.kill(node, Death::Killed)?,
            Fault::KillSome => {
                for node in self.some_nodes() {
                    self.kill(node, Death::Killed)?;
                }
            }
            Fault::PowerCut => self.kill(node, Death::PowerCut)?,
            Fault::PowerCutAll => self.power_cut_all()?,
            Fault::DieInJob => {
                let calls = self.rng.random_range(0..12);
                let power = self.rng.random_bool(0.6);
                let node = self.node_mut(node);
                node.disk.power_off_after(calls);
                node.off_is_power_cut = power;
            }
            Fault::FailSync => {
                let nth = self.rng.random_range(1..6);
                if self.may_lose(node) {
                    self.node(node).disk.fail_sync(nth, "");
                    let is_async = self.plan.tuning.flush == Flush::Async;
                    let node = self.node_mut(node);
                    (node.lossy, node.sync_will_fail) = (node.lossy | is_async, is_async);
                }
            }
            Fault::Stall => {
                let until = self.now + self.rng.random_range(50..4_000) * MS;
                self.node_mut(node).stalled_until = until;
            }
            Fault::Slow => {
                let until = self.now + self.rng.random_range(500..5_000) * MS;
                self.node_mut(node).slow_until = until;
            }
            Fault::Partition => {
                let part = self.some_nodes();
                let pairs = self.between(&part);
                self.cut_for(pairs, 100..4_000);
            }
            Fault::OneWay => {
                let deaf = self.rng.random_bool(0.5);
                let pairs = self.ids().filter(|other| *other != node);
                let pairs = pairs.map(|other| if deaf { (other, node) } else { (node, other) }).collect();
                self.cut_for(pairs, 100..4_000);
            }
            Fault::IsolateLeader => {
                if let Some(leader) = self.newest_leader() {
                    let pairs = self.between(&[leader]);
                    self.cut_for(pairs, 100..5_000);
                }
            }
            Fault::Bridge => {
                let other = self.rng.random_range(1..=self.plan.nodes as u64);
                self.cut_for(vec![(node, other), (other, node)], 500..5_000);
            }
            Fault::Flap => {
                let part = self.some_nodes();
                let pairs = self.between(&part);
                let mut at = 0;
                for _ in 0..self.rng.random_range(3..12) {
                    at += self.rng.random_range(50..500) * MS;
                    let down = self.rng.random_range(50..500);
                    self.schedule(at, Event::Cut { pairs: pairs.clone(), ms: down });
                    at += down * MS;
                }
            }
            Fault::Clock => {
                let now = self.now;
                let jump = self.rng.random_range(-DAY_MS..DAY_MS);
                let rate = self.rng.random_range(500_000..2_000_000);
                let pace = self.rng.random_ratio(1, 3);
                let node = self.node_mut(node);
                node.clock.jump(jump);
                if pace {
                    node.clock.set_rate(now, rate);
                }
            }
            Fault::Pause => {
                let until = self.now + self.rng.random_range(20..3_000) * MS;
                self.node_mut(node).paused_until = until;
                self.count("pause");
            }
            Fault::Reset => {
                let other = self.rng.random_range(1..=self.plan.nodes as u64);
                if other == node {
                    self.network.reset_node(node);
                } else {
                    self.network.reset_pair(node, other);
                }
            }
            Fault::Members => self.change_some_member(),
            Fault::Transfer => {
                if let Some(leader) = self.newest_leader() {
                    self.transfer(leader, node);
                }
            }
            Fault::CleanStop => self.stop_cleanly(node)?,
            Fault::LeaveBehind => {
                let pairs = self.between(&[node]);
                self.cut_for(pairs, 1_500..5_000);
            }
            Fault::Storm => self.storm = self.rng.random_range(2..9),
        }
        Ok(())
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = RaftId> + use<H> {
        1..=self.plan.nodes as u64
    }

    /// Picks a random non-empty subset of the nodes, usually not all of them.
    fn some_nodes(&mut self) -> Vec<RaftId> {
        let mut nodes: Vec<RaftId> = self.ids().collect();
        nodes.shuffle(&mut self.rng);
        let count = if self.rng.random_ratio(1, 6) { nodes.len() } else { self.rng.random_range(1..nodes.len()) };
        nodes.truncate(count);
        nodes
    }

    /// Returns all (sender, receiver) pairs between `part` and the other nodes, in both directions.
    pub(super) fn between(&self, part: &[RaftId]) -> Vec<(RaftId, RaftId)> {
        let outside: Vec<RaftId> = self.ids().filter(|node| !part.contains(node)).collect();
        part.iter().flat_map(|&a| outside.iter().flat_map(move |&b| [(a, b), (b, a)])).collect()
    }

    /// While the `Storm` fault is active, isolates a newly elected leader so that its first entries
    /// reach at most one follower. This produces logs that diverge over many terms.
    pub(super) fn storm(&mut self, leader: RaftId, ready: bool) {
        if ready || self.storm == 0 {
            return;
        }
        self.storm -= 1;
        let mut part = vec![leader];
        if self.rng.random_bool(0.4) {
            part.extend(self.ids().filter(|id| *id != leader).choose(&mut self.rng));
        }
        let pairs = self.between(&part);
        self.cut_for(pairs, 400..3_000);
        if self.rng.random_bool(0.3) {
            // Also crash a random node while it resolves the log conflicts that isolated leaders
            // cause.
            let node = self.rng.random_range(1..=self.plan.nodes as u64);
            let calls = self.rng.random_range(2..40);
            let power = self.rng.random_bool(0.8);
            let node = self.node_mut(node);
            node.disk.power_off_after(calls);
            node.off_is_power_cut = power;
        }
    }

    /// Sometimes arranges a crash of a node that is about to truncate its log or install a
    /// snapshot. These write jobs are rare, and the worst moment for a crash.
    ///
    /// Returns `true` if the caller must cut the power between the job's write and its sync. With
    /// `false`, a crash between two disk calls may have been scheduled instead.
    pub(super) fn maybe_die_in_job(&mut self, id: RaftId) -> bool {
        let waiting = self.node(id).live.as_ref().map_or(&[][..], |live| &live.waiting);
        let installs = waiting.iter().any(|task| task.job.install.is_some());
        let cuts = waiting.iter().any(|task| task.job.truncate_to.is_some());
        let one_in = match (installs, cuts) {
            (true, _) => self.plan.die_in_install,
            (_, true) => self.plan.die_in_cut,
            _ => 0,
        };
        if !self.faults_on || one_in == 0 || !self.rng.random_ratio(1, one_in) {
            return false;
        }
        if self.rng.random_bool(0.5) {
            return true;
        }
        let calls = self.rng.random_range(0..14);
        let power = self.rng.random_bool(0.8);
        let node = self.node_mut(id);
        node.disk.power_off_after(calls);
        node.off_is_power_cut = power;
        false
    }

    /// Chooses which unsynced data survives a power cut: usually everything up to the end of one
    /// unsynced frame.
    pub(super) fn choose_tear(&mut self, id: RaftId) -> Left {
        let World { nodes, rng, plan, .. } = self;
        let tasks = nodes[id as usize - 1].live.as_ref().map_or(&[][..], |live| &live.syncing[..]);
        let Some(frame) = tasks.iter().flat_map(|task| &task.job.frames).choose(rng).map(|frame| frame.at) else {
            return Left::Drawn;
        };
        let base = Layout { segment_size: plan.segment_size }.base_of(frame.pos);
        if rng.random_bool(0.7) {
            Left::UpTo(segment_path(Path::new(DIR), base), frame.end().0 - base.0)
        } else {
            Left::Drawn
        }
    }

    fn cut_for(&mut self, pairs: Vec<(RaftId, RaftId)>, ms: std::ops::Range<u64>) {
        let ms = self.rng.random_range(ms);
        self.cut(pairs, ms);
    }

    pub(super) fn cut(&mut self, pairs: Vec<(RaftId, RaftId)>, ms: u64) {
        let cut = self.network.cut(pairs);
        self.count("partition");
        self.schedule(ms * MS, Event::Heal { cut });
    }
}
