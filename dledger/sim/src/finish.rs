//! The end of a run: all faults stop, the group must commit new proposals and converge, and then
//! the replicas are compared.

use std::path::Path;

use ledgermq_dledger::log::segment::segment_path;
use ledgermq_dledger::log::{Doubts, Layout};
use ledgermq_dledger::{Membership, RaftId};

use super::host::{Host, Violation};
use super::node::DIR;
use super::plan::MS;
use super::world::World;

/// Maximum time to commit a new proposal after all faults have stopped: ten election timeouts of at
/// most 20 ticks.
const RECOVERY_MAX: u64 = 10 * 1_000 * MS;

/// Maximum time for the slowest member to catch up once the group commits again.
const CONVERGENCE_MAX: u64 = 20 * 1_000 * MS;

/// Pause between two probes: proposals that test whether the group commits again.
pub(super) const PROBE_GAP: u64 = 50 * MS;

impl<H: Host> World<H> {
    /// Stops all faults, then checks that the group commits, converges and has identical replicas.
    ///
    /// # Errors
    /// Returns the invariant violation if a check fails.
    pub fn finish(&mut self) -> Result<(), Violation> {
        self.stop_faults()?;
        self.check_commits_again()?;
        self.clients_on = false;
        self.converge()?;
        self.compare()
    }

    fn stop_faults(&mut self) -> Result<(), Violation> {
        self.trace("calm", 0, 0);
        self.faults_on = false;
        self.storm = 0;
        self.release_restarts();
        self.network.calm();
        self.plan.sync = 100..1_000;
        self.plan.apply = 20..200;
        self.plan.wake = 0..100;
        let now = self.now;
        for node in &mut self.nodes {
            node.disk.forget_faults();
            node.sync_will_fail = false;
            node.paused_until = node.paused_until.min(now);
            node.stalled_until = node.stalled_until.min(now);
            node.slow_until = 0;
            node.clock.set_rate(now, super::clock::TRUE_RATE);
            node.clock.reset_wall_clock();
        }
        for id in self.ids() {
            if self.node(id).disk.is_off() {
                // The node's disk has reached its scheduled power-off, but the node has not noticed
                // yet.
                self.kill(id, super::Death::PowerCut)?;
            }
            self.restart(id)?;
        }
        Ok(())
    }

    /// Checks liveness: a proposal made after the faults must commit within `RECOVERY_MAX`.
    fn check_commits_again(&mut self) -> Result<(), Violation> {
        let end = self.now + RECOVERY_MAX;
        let acknowledged = self.acknowledged_count();
        while self.now < end {
            if let Some(leader) = self.newest_leader() {
                self.probe(leader);
            }
            let until = (self.now + PROBE_GAP).min(end);
            if self.run_until(until, |world| world.acknowledged_count() > acknowledged)? {
                return Ok(());
            }
        }
        let state = self.describe();
        Err(Violation::new("live-after-faults", format!("nothing is committed after 10 election time-outs: {state}")))
    }

    /// Passes `violation` on, unless the group rightly has no leader: the voter with the longest
    /// log has lost its state or its list of voters, and too few others may vote
    /// (docs/internals/membership.md).
    pub(super) fn excuse_blocked_group(&mut self, violation: Violation) -> Result<(), Violation> {
        let blocks = |voters: &Vec<RaftId>| {
            let cores = || voters.iter().filter_map(|id| self.node(*id).live.as_ref()).map(|live| &live.core);
            let longest = |needs_leader: bool| {
                let chosen = cores().filter(|core| {
                    (core.is_stateless() || core.doubts().contains(Doubts::VOTERS_LOST)) == needs_leader
                });
                chosen.map(|core| core.status().last).map(|last| (last.term, last.index)).max()
            };
            let able = cores().filter(|core| !core.is_stateless() && core.doubts().is_none()).count();
            longest(true) > longest(false) && able * 2 <= voters.len()
        };
        let is_blocked = |it: &Membership| blocks(&it.voters) || blocks(&it.voters_outgoing);
        // A replica campaigns in the membership that it has applied. Only the lost state may have
        // known that a joint configuration has ended.
        let cores = self.nodes.iter().filter_map(|node| node.live.as_ref()).map(|live| &live.core);
        let known = Vec::from_iter(cores.filter(|core| !core.is_stateless()).map(|core| core.membership()));
        let blocks_all = !known.is_empty() && known.into_iter().all(is_blocked);
        if violation.checker != "live-after-faults" || !(is_blocked(&self.present.1) || blocks_all) {
            return Err(violation);
        }
        self.count("blocked by a lost state");
        Ok(())
    }

    pub(super) fn converge(&mut self) -> Result<(), Violation> {
        // A leader that has withdrawn a checkpoint makes the next one only after a long pause. A
        // recovery or a second lost state needs a checkpoint, so the group may wait for that pause.
        let may_pause = self.plan.recoveries > 0 || self.counted("start without a state") > 1;
        let pause = if may_pause { self.plan.tuning.snapshot_linger.as_micros() as u64 } else { 0 };
        let end = self.now + CONVERGENCE_MAX + pause;
        if self.run_until(end, World::converged)? {
            return Ok(());
        }
        Err(Violation::new("converges", self.describe()))
    }

    /// Whether all members of the newest leader's configuration have applied its whole log.
    fn converged(&self) -> bool {
        let Some(leader) = self.newest_leader() else {
            return false;
        };
        let Some(live) = &self.node(leader).live else {
            return false;
        };
        let last = live.core.last_index();
        live.core.membership().voters_outgoing.is_empty()
            && self.members(leader).into_iter().all(|id| {
                let live = self.node(id).live.as_ref();
                live.is_some_and(|live| {
                    let caught_up = live.core.applied_index() == last && live.core.last_index() == last;
                    let whole = live.core.repairs().0 == 0 && self.rot.as_ref().is_none_or(|rot| rot.node != id);
                    caught_up && whole && live.core.doubts().is_none() && !live.disk_busy
                })
            })
    }

    fn members(&self, leader: RaftId) -> Vec<RaftId> {
        let live = self.node(leader).live.as_ref().expect("a leader runs");
        let members = live.core.membership();
        members.voters.iter().chain(&members.learners).copied().filter(|id| !self.node(*id).written_off).collect()
    }

    pub(super) fn describe(&self) -> String {
        let nodes = self.nodes.iter().map(|node| match &node.live {
            None => format!("{}: down", node.id),
            Some(live) => format!(
                "{}{}: {:?} last {} commit {} applied {} voters {:?} outgoing {:?} doubts {}",
                node.id,
                if live.core.is_stateless() { " without a state" } else { "" },
                live.core.role(),
                live.core.last_index(),
                live.core.commit_index(),
                live.core.applied_index(),
                live.core.membership().voters,
                live.core.membership().voters_outgoing,
                live.core.doubts()
            ),
        });
        nodes.collect::<Vec<_>>().join("; ")
    }

    pub(super) fn compare(&mut self) -> Result<(), Violation> {
        let leader = self.newest_leader().expect("it has converged");
        let members = self.members(leader);
        for &id in &members {
            self.checks.holds_committed(id)?;
            self.check_machine(id, true)?;
            let World { host, nodes, .. } = self;
            let live = nodes[id as usize - 1].live.as_ref().expect("it has converged");
            host.finish(id, live.applier.machine(), &live.view)?;
        }
        self.compare_segments(&members)
    }

    /// Checks that the members' segment files are byte-identical over the part of the log that they
    /// all have.
    fn compare_segments(&self, members: &[RaftId]) -> Result<(), Violation> {
        let ends = members.iter().filter_map(|&id| self.node(id).live.as_ref()).map(|live| live.view.published());
        let end = ends.min().unwrap_or_default();
        let layout = Layout { segment_size: self.plan.segment_size };
        let firsts = members.iter().filter_map(|&id| self.node(id).live.as_ref()).map(|live| live.view.first().1);
        let mut base = firsts.max().unwrap_or_default();
        while base < end {
            let len = (end.0 - base.0).min(layout.segment_size) as usize;
            let path = segment_path(Path::new(DIR), base);
            let mut first: Option<(RaftId, Vec<u8>)> = None;
            for &id in members {
                let Some(mut bytes) = self.node(id).disk.contents(&path) else {
                    return Err(Violation::new("segments-equal", format!("node {id} has no {}", path.display())));
                };
                bytes.truncate(len);
                match &first {
                    None => first = Some((id, bytes)),
                    Some((other, theirs)) if *theirs != bytes => {
                        let at = theirs.iter().zip(&bytes).take_while(|(a, b)| a == b).count();
                        let detail = format!("{} differs between {other} and {id} at byte {at}", path.display());
                        return Err(Violation::new("segments-equal", detail));
                    }
                    Some(_) => {}
                }
            }
            base = base + layout.segment_size;
        }
        Ok(())
    }
}
