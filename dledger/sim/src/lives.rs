//! How the nodes of a simulated group start, stop and die.

use std::path::{Path, PathBuf};

use ledgermq_dledger::fs::sim::{Fate, SECTOR, Unsynced};
use ledgermq_dledger::group::{Flush, TICK};
use ledgermq_dledger::log::recovery::TailState;
use ledgermq_dledger::{RaftId, log_io};
use rand::RngExt;

use super::host::{Death, Host, Violation};
use super::node::SimNode;
use super::plan::MS;
use super::world::{Event, World};

/// The unsynced data that survives a power cut.
#[derive(Debug)]
pub(super) enum Left {
    /// The seed decides for each unsynced sector whether it survives the power cut.
    Drawn,
    /// No unsynced data survives the power cut.
    Nothing,
    /// The power cut keeps this segment file's data only up to this offset. All other files survive
    /// whole.
    UpTo(PathBuf, u64),
}

impl<H: Host> World<H> {
    pub(super) fn start(&mut self, id: RaftId) -> Result<(), Violation> {
        self.in_group_of(id, |world| world.open_and_check(id))
    }

    fn open_and_check(&mut self, id: RaftId) -> Result<(), Violation> {
        let election_seed = self.rng.random();
        self.lose_state(id);
        let World { seed, plan, host, now, nodes, .. } = self;
        let node = &mut nodes[id as usize - 1];
        let faults_before = node.disk.counters().faults;
        let opened = node.open(*now, *seed, plan, host, election_seed);
        let tail_state = match opened {
            Ok(tail_state) => tail_state,
            Err(_) if node.disk.is_off() => return self.die_of_disk(id),
            Err(_) if node.disk.counters().faults > faults_before => return self.die_of_disk(id),
            Err(error) => return Err(Violation::new("recovers", format!("node {id} does not start: {error}"))),
        };
        match tail_state {
            TailState::Clean => {}
            TailState::TornTail => self.count("torn tail"),
            TailState::TornJob => self.count("torn job"),
            TailState::Hole => self.count("hole"),
        }
        let node = &mut self.nodes[id as usize - 1];
        let run = node.run;
        let live = node.live.as_ref().expect("just opened");
        if live.core.is_stateless() {
            // A snapshot would heal this node, and so hide that it had deleted too much of its log.
            let has_cause = node.is_state_deleted || node.without_state || node.lossy || !live.core.doubts().is_none();
            if !has_cause {
                return Err(Violation::new("state-survives", format!("node {id} cannot rebuild its state")));
            }
            self.count("start without a state");
        }
        let live = self.nodes[id as usize - 1].live.as_ref().expect("just opened");
        let (hard_state, commit) = (live.core.hard_state(), live.core.commit_index());
        self.trace("started", hard_state.0, commit);
        let live = self.nodes[id as usize - 1].live.as_ref().expect("just opened");
        let doubts = live.core.doubts();
        self.checks.started(id, hard_state, commit, doubts, &live.view)?;
        if !doubts.is_none() {
            self.count("start in doubt");
        }
        self.check_machine(id, true)?;
        let gap = self.node(id).clock.stretch(TICK.as_micros() as u64);
        let first_tick = self.rng.random_range(1..=gap);
        self.schedule(first_tick, Event::Tick { node: id, run });
        self.plan_scrub(id);
        self.ring(id);
        Ok(())
    }

    /// Sometimes deletes a node's applied state before the node starts. Does so only among three
    /// or more voters, while all other members are running with intact logs and state. Otherwise
    /// the group could be left without a possible leader: one node would lack its state, and
    /// another would abstain from voting.
    fn lose_state(&mut self, id: RaftId) {
        let one_in = self.plan.lost_state;
        let mut others = self.nodes.iter().filter(|node| node.id != id && self.present.1.contains(node.id));
        let others_have = others.all(|node| {
            let live = node.live.as_ref();
            !node.lossy
                && live.is_some_and(|live| {
                    !live.core.is_stateless() && live.core.doubts().is_none() && live.core.applied_index() > 0
                })
        });
        if !self.faults_on
            || one_in == 0
            || !others_have
            || self.voters_least() < 3
            || !self.rng.random_ratio(1, one_in)
        {
            return;
        }
        self.delete_state(id);
    }

    /// Deletes the applied state of a node that is down.
    pub(super) fn delete_state(&mut self, id: RaftId) {
        let node = &mut self.nodes[id as usize - 1];
        self.host.lose_state(&mut node.store);
        // Record the lost state now: the start may fail before the replica can report it.
        (node.without_state, node.is_state_deleted) = (true, true);
    }

    /// Kills a node. If automatic restarts are enabled, it starts again later.
    ///
    /// # Errors
    /// Currently never fails.
    pub fn kill(&mut self, id: RaftId, death: Death) -> Result<(), Violation> {
        self.end(id, death, Left::Drawn)
    }

    /// Like `kill`, but `left` chooses the unsynced data that survives a power cut.
    pub(super) fn end(&mut self, id: RaftId, death: Death, left: Left) -> Result<(), Violation> {
        // With asynchronous flush, only a minority may lose acknowledged entries. If this power cut
        // would exceed that, only kill the process.
        let death = if death == Death::PowerCut && !self.may_lose(id) { Death::Killed } else { death };
        self.end_as(id, death, left)
    }

    /// Like `end`, but carries out a power cut even if it may lose acknowledged entries.
    pub(super) fn end_as(&mut self, id: RaftId, death: Death, left: Left) -> Result<(), Violation> {
        let is_async = self.plan.tuning.flush == Flush::Async;
        let World { host, nodes, host_rng, rng, .. } = self;
        let node = &mut nodes[id as usize - 1];
        node.lossy |= node.sync_will_fail || (is_async && death == Death::PowerCut);
        node.sync_will_fail = false;
        match death {
            Death::Killed => node.disk.crash(),
            Death::PowerCut => match &left {
                Left::UpTo(path, offset) => {
                    node.disk.power_cut_with(&mut |unsynced| torn_at(unsynced, path, *offset));
                }
                Left::Nothing => node.disk.power_cut_with(&mut |_| Fate::Lost),
                Left::Drawn => node.disk.power_cut(rng),
            },
        }
        node.without_state = node.lacks_state();
        node.live = None;
        node.run += 1;
        // Undo bit rot on this node: starting with a damaged log is outside this simulation.
        if let Some(rot) = self.rot.take_if(|rot| rot.node == id) {
            rot.undo(&node.disk);
        }
        node.paused_until = 0;
        host.died(id, &mut node.store, death, host_rng);
        self.network.reset_node(id);
        self.trace("dies", id, death as u64);
        self.count(match death {
            Death::Killed => "kill",
            Death::PowerCut => "power cut",
        });
        self.restart_later(id);
        Ok(())
    }

    /// Whether the simulation may make this node lose acknowledged entries, or make it suspect such
    /// a loss. Only a minority of the nodes may be in that condition at a time.
    ///
    /// No node may lose entries while another lacks its applied state, because the group might then
    /// be unable to elect a leader (see docs/internals/replication.md).
    pub(super) fn may_lose(&self, id: RaftId) -> bool {
        let rots = |node: &SimNode<H>| self.rot.as_ref().is_some_and(|rot| rot.node == node.id);
        let impaired = |node: &SimNode<H>| node.lossy || node.lacks_state() || rots(node);
        let others = self.nodes.iter().filter(|node| node.id != id && impaired(node)).count();
        let stateless = self.nodes.iter().any(|node| node.id != id && node.lacks_state());
        !stateless && (self.plan.tuning.flush == Flush::Sync || (others + 1) * 2 < self.voters_least())
    }

    pub(super) fn restart_later(&mut self, id: RaftId) {
        if self.restarts_on {
            let run = self.node(id).run;
            let after = if self.faults_on { self.rng.random_range(5..2_500) * MS } else { 10 * MS };
            self.schedule(after, Event::Start { node: id, run });
        }
    }

    /// Ends the process at once because its disk has failed or reached its scheduled power-off.
    pub(super) fn die_of_disk(&mut self, id: RaftId) -> Result<(), Violation> {
        let node = self.node(id);
        let death = if node.disk.is_off() {
            self.count("death in a job");
            if self.node(id).off_is_power_cut { Death::PowerCut } else { Death::Killed }
        } else {
            self.count("EIO stop");
            Death::Killed
        };
        self.kill(id, death)
    }

    /// Cuts the power of all nodes at once.
    ///
    /// # Errors
    /// Currently never fails.
    pub fn power_cut_all(&mut self) -> Result<(), Violation> {
        self.count("power cut of all");
        for id in self.ids() {
            self.kill(id, Death::PowerCut)?;
        }
        Ok(())
    }

    /// Stops a node as production does: finishes pending writes and applies, then records the clean
    /// stop in the meta file.
    pub(super) fn stop_cleanly(&mut self, id: RaftId) -> Result<(), Violation> {
        let now = self.now;
        let node = self.node_mut(id);
        if node.paused_until > now || node.stalled_until > now {
            return Ok(());
        }
        node.without_state = node.lacks_state();
        let Some(mut live) = node.live.take() else {
            return Ok(());
        };
        let meta = live.core.closing_meta();
        let written = log_io::sync(&mut live.writer, &live.syncing);
        let rest = written.and_then(|_| log_io::carry_out(&mut live.writer, &live.waiting));
        let mut stopped = rest.map(drop).map_err(drop);
        while let (Ok(()), Some(task)) = (stopped, live.rounds.pop_front()) {
            stopped = live.applier.run(&task).map(drop).map_err(drop);
        }
        if stopped.is_ok() {
            stopped = live.applier.flush().map_err(drop);
        }
        if stopped.is_ok() {
            stopped = live.writer.close(&meta).map_err(drop);
        }
        drop(live.core);
        if stopped.is_err() {
            return self.die_of_disk(id);
        }
        self.count("clean stop");
        self.kill(id, Death::Killed)
    }
}

/// Decides the fate of unsynced data for a power cut that interrupts a sequential write to `torn`
/// at `offset`.
fn torn_at(unsynced: Unsynced<'_>, torn: &Path, offset: u64) -> Fate {
    match unsynced {
        Unsynced::Sector { path: Some(path), sector, .. } if path == torn => {
            match offset.saturating_sub(sector * SECTOR as u64) as usize {
                0 => Fate::Lost,
                kept if kept >= SECTOR => Fate::Kept,
                kept => Fate::Torn(kept),
            }
        }
        _ => Fate::Kept,
    }
}
