//! A lost majority. The operator recovers one survivor by force, new members join it under faults,
//! and the lost members boot again.
//!
//! The recovery and the verdicts of the handshake are the production code. From the recovery on,
//! the world has two histories. Each group's members are checked against the record of their own.
//!
//! | Check | Demands |
//! |---|---|
//! | `recovery-keeps-log` | The recovered log continues the survivor's, with all that it has acknowledged |
//! | `recovered-serves` | The survivor commits alone, and takes a learner |
//! | `successor-tells` | Every member of the new group stops an old member that it meets |
//! | `replaced-stays-stopped` | A stopped member never leads or changes its term, also after restarts |

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ledgermq_dledger::fs::Fs;
use ledgermq_dledger::group::{Flush, Role};
use ledgermq_dledger::inspect::InspectError;
use ledgermq_dledger::log::{LogView, Meta, MetaFile};
use ledgermq_dledger::peer::{LocalGroup, LocalNode, handshake};
use ledgermq_dledger::salvage::{self, SalvageError, Successor};
use ledgermq_dledger::{Frame, GroupId, Membership, RaftId};
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use uuid::Uuid;

use super::checks::Checks;
use super::host::{Death, Host, Place, Violation};
use super::node::{DIR, SimNode, ids, info};
use super::plan::MS;
use super::world::{Event, World};

/// Number of empty nodes that the operator sets up after a recovery.
const NEW_NODES: usize = 3;

/// Maximum number of steps of 100 ms in which the survivor must commit and take a learner.
const STEPS_MAX: u32 = 100;

/// Maximum number of changes to its disk after which a recovery is interrupted.
const INTERRUPTION_MAX: u64 = 60;

/// What the checks know of a group that a recovery has replaced.
struct Past {
    checks: Checks,
    present: (u64, Membership),
}

/// The state of a run's forced recoveries.
#[derive(Default)]
pub(super) struct Recoveries {
    /// The group that clients use. `None` before the first recovery.
    current: Option<GroupId>,
    /// The replaced groups. A group is missing while one of its members has its turn.
    pasts: BTreeMap<GroupId, Past>,
    /// The old members that have stored that they are replaced, each with its term at that time.
    stopped: BTreeMap<RaftId, u64>,
    /// The members whose removal a leader has proposed.
    pub(super) leaving: BTreeSet<RaftId>,
    attempts: u64,
}

impl<H: Host> World<H> {
    /// Runs the plan's recoveries. Each is followed by faults.
    pub(super) fn lose_majorities(&mut self) -> Result<(), Violation> {
        for _ in 0..if H::BEARS_LOSSES { self.plan.recoveries } else { 0 } {
            let old = self.ids().filter(|id| !self.is_replaced(*id)).collect::<Vec<_>>();
            let Some(survivor) = self.lose_majority()? else { return Ok(()) };
            for id in old.into_iter().filter(|id| *id != survivor) {
                let after = self.rng.random_range(0..6_000 * MS);
                let after = if self.rng.random_bool(0.5) { after } else { 0 };
                self.schedule(after, Event::Start { node: id, run: self.node(id).run });
            }
            // Old members that boot before the survivor can elect a leader of their own.
            let pause_ms = self.rng.random_range(0..3_000);
            self.run_for(Duration::from_millis(pause_ms))?;
            if self.ids().any(|id| self.node(id).live.as_ref().is_some_and(|live| live.core.role().serves())) {
                self.count("old majority leads again");
            }
            self.release_restarts();
            self.start(survivor)?;
            self.add_new_nodes(survivor)?;
            self.run_beside_old_members()?;
        }
        Ok(())
    }

    /// Whether the node belongs to a group that a recovery has replaced.
    pub(super) fn is_replaced(&self, id: RaftId) -> bool {
        self.recoveries.current.is_some_and(|current| self.node(id).group != current)
    }

    /// Runs `step`, which concerns the node `id`, with the checks of that node's group.
    pub(super) fn in_group_of<T>(&mut self, id: RaftId, step: impl FnOnce(&mut Self) -> T) -> T {
        let group = self.node(id).group;
        let Some(mut past) = self.recoveries.pasts.remove(&group) else { return step(self) };
        let mut swap = |world: &mut Self| {
            std::mem::swap(&mut world.checks, &mut past.checks);
            std::mem::swap(&mut world.present, &mut past.present);
        };
        swap(self);
        let result = step(self);
        swap(self);
        self.recoveries.pasts.insert(group, past);
        result
    }

    /// Ends all nodes, and recovers one member. Returns `None` if no member will do.
    fn lose_majority(&mut self) -> Result<Option<RaftId>, Violation> {
        let mut members: Vec<RaftId> = self.present.1.ids().into_iter().collect();
        members.shuffle(&mut self.rng);
        if self.rng.random_bool(0.5) {
            // The survivor falls behind, or collects entries that are never committed.
            self.partition(&members[..1]);
            let time_ms = self.rng.random_range(0..1_500);
            self.run_for(Duration::from_millis(time_ms))?;
        }
        self.hold_restarts();
        (self.faults_on, self.storm, self.plan.rot) = (false, 0, false);
        self.heal();
        let mut deaths = BTreeMap::new();
        for id in self.ids() {
            let is_cut = self.node(id).disk.is_off() || self.rng.random_bool(0.5);
            self.node(id).disk.forget_faults();
            self.kill(id, if is_cut { Death::PowerCut } else { Death::Killed })?;
            deaths.insert(id, is_cut && self.plan.tuning.flush == Flush::Sync);
        }
        // The operator does not choose a member that was on its way out.
        members.retain(|id| !self.recoveries.leaving.contains(id));
        for id in members {
            if self.recover(id, deaths[&id])? {
                return Ok(Some(id));
            }
            self.count("survivor without a state");
        }
        Ok(None)
    }

    /// Makes the dead node `id` the only member of a new group, unless it has no log or state.
    /// `is_durable` says that a power cut would take nothing from its log.
    fn recover(&mut self, id: RaftId, is_durable: bool) -> Result<bool, Violation> {
        let failed = |error: SalvageError| Violation::new("recovery-ends", format!("node {id}: {error}"));
        let fs: Arc<dyn Fs> = Arc::new(self.node(id).disk.clone());
        // A start cuts the log at a hole, and finishes the installation of a snapshot.
        let is_installing = MetaFile::peek(&fs, Path::new(DIR)).is_ok_and(|meta| meta.installing);
        if is_installing
            || matches!(salvage::look(&fs, Path::new(DIR)), Err(SalvageError::Inspect(InspectError::Hole { .. })))
        {
            self.start(id)?;
            self.kill(id, Death::Killed)?;
            self.count("started before its recovery");
        }
        let kept = salvage::look(&fs, Path::new(DIR)).map_err(failed)?.last;
        if kept.index == 0 {
            return Ok(false);
        }
        let (group, frames) = loop {
            let disk = self.node(id).disk.clone();
            if self.rng.random_ratio(1, 3) {
                disk.power_off_after(self.rng.random_range(0..INTERRUPTION_MAX));
            }
            let (result, is_interrupted) = (self.run_recovery(id, &fs), disk.is_off());
            disk.forget_faults();
            let is_cut = is_interrupted && is_durable && self.rng.random_bool(0.5);
            self.kill(id, if is_cut { Death::PowerCut } else { Death::Killed })?;
            match result {
                _ if is_interrupted => self.count("recovery interrupted"),
                Ok(done) => break done,
                Err(SalvageError::Stateless { .. }) => return Ok(false),
                Err(error) => return Err(failed(error)),
            }
        };
        let may_lack = self.node(id).lossy || self.plan.tuning.flush == Flush::Async;
        let (checks, is_lossless) = self.checks.after_recovery(id, kept, &frames, may_lack)?;
        if !is_lossless {
            self.host.forget_acknowledged();
            self.acknowledged_index = self.acknowledged_index.min(kept.index);
        }
        self.count(if is_lossless { "recovery without a loss" } else { "recovery with a loss" });
        self.count(if self.recoveries.current.is_none() { "first recovery" } else { "second recovery" });
        let alone = Membership { voters: vec![id], ..Membership::default() };
        let checks = std::mem::replace(&mut self.checks, checks);
        let present =
            std::mem::replace(&mut self.present, (frames.last().map_or(kept.index, |frame| frame.at.index), alone));
        self.recoveries.pasts.insert(self.node(id).group, Past { checks, present });
        self.recoveries.current = Some(group);
        // New members of a trimmed log need a snapshot, which a plan without a limit rules out.
        self.plan.tuning.lag_hold = self.plan.tuning.lag_hold.min(Duration::from_secs(2));
        self.nodes.iter_mut().for_each(|node| node.written_off = node.id != id);
        let node = self.node_mut(id);
        (node.group, node.lossy, node.without_state) = (group, false, false);
        Ok(true)
    }

    /// Runs the recovery once. Returns the new group's ID and its log.
    fn run_recovery(&mut self, id: RaftId, fs: &Arc<dyn Fs>) -> Result<(GroupId, Vec<Frame>), SalvageError> {
        self.recoveries.attempts += 1;
        let group = GroupId(Uuid::from_u64_pair(0x60 + self.recoveries.attempts, self.seed));
        let successor = Successor { group, now_ms: self.now / MS, is_copy: false };
        let World { host, nodes, .. } = self;
        let (store, dir, mut log) = (&mut nodes[id as usize - 1].store, Path::new(DIR), None);
        let layer = |meta: &Meta, view: &LogView| {
            log = Some(view.clone());
            host.open(Place { node: id, fs, dir, meta, view }, store)
        };
        salvage::unsafe_recover(fs, dir, successor, layer, Vec::new)?;
        let log = log.expect("a recovery opens the log");
        Ok((group, log.iter(log.first().0).map_while(Result::ok).collect()))
    }

    /// Starts empty nodes, and waits until the survivor has committed and made the first a learner.
    /// The usual growth then adds the others.
    fn add_new_nodes(&mut self, survivor: RaftId) -> Result<(), Violation> {
        let (group, first) = (self.node(survivor).group, self.plan.nodes as RaftId + 1);
        self.plan.nodes += NEW_NODES;
        for id in first..=self.plan.nodes as RaftId {
            let World { seed, plan, host, host_rng, nodes, .. } = self;
            nodes.push(SimNode::create(id, *seed, group, plan, host, host_rng)?);
            self.start(id)?;
        }
        let acknowledged = self.acknowledged_count();
        for _ in 0..STEPS_MAX {
            if self.present.1.contains(first) {
                return Ok(());
            } else if self.serves(survivor) && self.acknowledged_count() > acknowledged {
                self.add_learner(survivor, first);
            } else if self.serves(survivor) {
                self.probe(survivor);
            }
            self.run_for(Duration::from_millis(100))?;
        }
        Err(Violation::new("recovered-serves", self.describe()))
    }

    /// Lets the new group grow under the plan's faults, while old members dial its nodes.
    fn run_beside_old_members(&mut self) -> Result<(), Violation> {
        self.faults_on = true;
        self.schedule(0, Event::Grow);
        if self.plan.fault_gap > 0 {
            self.schedule(self.plan.fault_gap, Event::Strike);
        }
        let end = self.now + self.plan.duration.as_micros() as u64 / 2;
        while self.now < end {
            let (old, new): (Vec<RaftId>, Vec<RaftId>) = self.ids().partition(|id| self.is_replaced(*id));
            if let (Some(&from), Some(&to)) = (old.choose(&mut self.rng), new.choose(&mut self.rng))
                && !self.network.is_cut(from, to)
            {
                self.greet(from, to)?;
            }
            self.run_for(Duration::from_millis(200))?;
            self.check_stopped()?;
        }
        Ok(())
    }

    /// Runs the handshake of a connection from `from` to `to`, once a recovery has happened.
    /// Returns whether messages pass between the two.
    pub(super) fn greet(&mut self, from: RaftId, to: RaftId) -> Result<bool, Violation> {
        let is_one_group = self.node(from).group == self.node(to).group;
        let has_origin = |id| self.node(id).live.as_ref().is_some_and(|live| live.lineage.origin().is_some());
        if is_one_group && (self.node(to).group == ids(self.seed).1 || has_origin(to)) {
            return Ok(true);
        }
        let (Some(dialer), Some(acceptor)) = (self.local_node(from), self.local_node(to)) else { return Ok(false) };
        let Ok((hello, peer_check)) = handshake::in_memory(&dialer, &acceptor) else { return Ok(false) };
        for (_, origin) in hello.origins.iter().filter(|_| is_one_group) {
            if self.live(to).lineage.inherit(origin).is_err() {
                return self.die_of_disk(to).map(|()| false);
            }
            self.count("origin inherited");
        }
        for (_, by) in peer_check.replaced {
            if self.live(from).lineage.retire(by).is_err() {
                return self.die_of_disk(from).map(|()| false);
            }
            self.live(from).core.retire(by);
            self.ring(from);
            let (term, _) = self.live(from).core.hard_state();
            if self.recoveries.stopped.insert(from, term).is_none() {
                self.count("old member stopped");
            }
        }
        Ok(is_one_group)
    }

    /// Returns a running node as the handshake sees it.
    fn local_node(&self, id: RaftId) -> Option<LocalNode> {
        let (node, own) = (self.node(id), info(self.seed, id, 0));
        let live = node.live.as_ref().filter(|_| node.paused_until <= self.now)?;
        let membership = Arc::new(live.core.membership().clone());
        let groups = vec![LocalGroup { group: node.group, raft_id: id, replica: own.replica, membership }];
        let local = LocalNode::new(ids(self.seed).0, own.peer, groups);
        local.lineages.lock().insert(node.group, Arc::clone(&live.lineage));
        Some(local)
    }

    fn check_stopped(&self) -> Result<(), Violation> {
        for (id, term) in &self.recoveries.stopped {
            let Some(core) = self.node(*id).live.as_ref().map(|live| &live.core) else { continue };
            // The role is that of the last poll, which a pause can delay.
            let is_polled = self.node(*id).live.as_ref().is_some_and(|live| live.poll_at.is_none());
            if !core.is_retired() || core.hard_state().0 > *term || (is_polled && core.role().role != Role::Follower) {
                let detail = format!("node {id} was stopped in term {term}, and is now {:?}", core.role());
                return Err(Violation::new("replaced-stays-stopped", detail));
            }
        }
        Ok(())
    }

    /// Checks, after the faults, that each old member stops at a member of the new group, and stays
    /// stopped through a power cut.
    pub(super) fn check_old_members_stop(&mut self) -> Result<(), Violation> {
        let members: Vec<RaftId> = self.present.1.ids().into_iter().filter(|id| !self.is_replaced(*id)).collect();
        for id in self.ids().filter(|id| self.is_replaced(*id)).collect::<Vec<_>>() {
            self.restart(id)?;
            self.recoveries.stopped.remove(&id);
            let to = *members.choose(&mut self.rng).expect("the group has converged");
            self.greet(id, to)?;
            if !self.recoveries.stopped.contains_key(&id) {
                return Err(Violation::new("successor-tells", format!("node {to} does not stop the old member {id}")));
            }
            self.kill(id, Death::PowerCut)?;
            self.restart(id)?;
        }
        self.check_stopped()
    }
}
