//! The last phase of a run: permanent faults. The majority must commit a new proposal although
//! nothing is repaired.
//!
//! A seed combines slow disks, a minority that is dead or has full disks, one wrong clock, and a
//! follower that loses its state. The faults hit a group that has converged, so the majority is
//! known to be healthy.

use std::time::Duration;

use ledgermq_dledger::RaftId;
use ledgermq_dledger::group::{Flush, Unfit};
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};

use super::clock::{NodeClock, TRUE_RATE};
use super::finish::PROBE_GAP;
use super::host::{Death, Host, Violation};
use super::plan::MS;
use super::world::World;

/// Fixed part of the time within which a group with permanent faults must commit a new proposal, in
/// microseconds. [`RECOVERY_SYNCS`] syncs of the slowest disk are added to it.
const RECOVERY_US: u64 = 10_000 * MS;

/// Number of disk syncs that the simulated cluster is given to recover: enough for an election, a
/// leadership transfer, a log truncation and a snapshot.
const RECOVERY_SYNCS: u64 = 40;

/// Upper bound on how long replicas remember each other's clock readings.
const CLOCK_MEMORY: Duration = Duration::from_millis(4_500);

/// Interval at which a leader with a full disk or a wrong clock tries to transfer leadership, as in
/// the broker.
const HAND_OVER_GAP_US: u64 = 2_000 * MS;

/// Maximum number of proposals used to fill a disk.
const FILL_MAX: u32 = 600;

impl<H: Host> World<H> {
    /// Injects permanent faults, checks that the group still commits, and compares the remaining
    /// replicas.
    pub(super) fn end_in_hardship(&mut self) -> Result<(), Violation> {
        self.trace("hardship", 0, 0);
        self.hold_restarts();
        // Wait until earlier wrong clock readings, also those in delayed messages, have expired.
        // The group cannot correct two wrong clocks out of three.
        let old_clocks_until = self.last_arrival() + CLOCK_MEMORY.as_micros() as u64;
        self.run_for(CLOCK_MEMORY)?;
        let leader = self.await_leader(Duration::from_micros(RECOVERY_US))?;

        // If a follower is to lose its applied state, the leader must stay alive. Otherwise that
        // follower might have the longest log, and no node could be elected.
        let loses_state = self.rng.random_ratio(1, 3);
        let spares_leader = loses_state || self.rng.random_ratio(1, 5);
        let mut voters = self.voters(leader);
        voters.shuffle(&mut self.rng);
        voters.sort_by_key(|id| (*id == leader) == spares_leader);
        let (minority, majority) = voters.split_at((voters.len() - 1) / 2);
        let (full, dead): (Vec<RaftId>, Vec<RaftId>) = minority.iter().partition(|_| self.rng.random_ratio(1, 4));
        let stateless = Some(majority[0]).filter(|id| loses_state && *id != leader);
        // The node whose clock will jump must be one that keeps running. A restarted node would
        // forget the jump, and with only two clocks the wrong one could not be identified.
        let odd = majority.choose(&mut self.rng).copied();
        let odd = odd.filter(|_| odd != stateless && majority.len() > 1 && self.rng.random_bool(0.5));

        minority.iter().for_each(|id| self.node_mut(*id).written_off = true);
        full.iter().try_for_each(|id| self.fill_disk(*id, leader))?;
        let sync_us = self.slow_disks_down();
        if let Some(id) = odd {
            let step_ms = *[-3_600_000, -3_000, 3_000, 3_600_000].choose(&mut self.rng).expect("not empty");
            self.node_mut(id).clock.jump(step_ms);
            self.count("wrong clock for good");
        }
        self.leave_entries_in_flight(leader, sync_us)?;
        for id in dead {
            self.kill(id, Death::Killed)?;
            self.count("dead for good");
        }
        if let Some(id) = stateless {
            self.restart_without_state(id)?;
        }
        self.demand_commit(majority, sync_us, old_clocks_until)?;

        self.nodes.iter_mut().for_each(|node| node.sync_delay_us = 0);
        self.converge()?;
        self.compare()
    }

    /// Makes the node's disk full, so that it cannot allocate another segment. On a follower,
    /// proposals then fill the last segment. A leader rejects proposals before its last segment is
    /// full.
    fn fill_disk(&mut self, id: RaftId, leader: RaftId) -> Result<(), Violation> {
        self.live(id).view.simulate_full_disk();
        self.count("full disk for good");
        for _ in 0..FILL_MAX {
            let end = self.live(leader).view.published();
            if !self.live(id).view.has_place(end) {
                self.count("log without a place");
                break;
            }
            self.probe(leader);
            self.run_for(Duration::from_micros(200))?;
        }
        self.converge()
    }

    /// Slows down none, some or all of the disks. Returns the delay of a slow sync, in
    /// microseconds.
    fn slow_disks_down(&mut self) -> u64 {
        if self.rng.random_ratio(1, 3) {
            return 0;
        }
        self.count("slow disks for good");
        let (sync_us, all) = (self.rng.random_range(50..=1_000) * MS, self.rng.random_bool(0.5));
        for node in &mut self.nodes {
            if all || self.rng.random_bool(0.5) {
                node.sync_delay_us = sync_us;
            }
        }
        sync_us
    }

    /// Lets some entries reach only some followers, so that the logs differ and responses are in
    /// flight.
    fn leave_entries_in_flight(&mut self, leader: RaftId, sync_us: u64) -> Result<(), Violation> {
        for id in self.ids() {
            if self.rng.random_bool(0.5) {
                self.network.cut_appends(leader, id);
            }
        }
        for _ in 0..3 {
            self.probe(leader);
            let pause_us = self.rng.random_range(0..3 * MS + sync_us / 2);
            self.run_for(Duration::from_micros(pause_us))?;
        }
        self.heal();
        Ok(())
    }

    /// Ends a node, deletes its state and restarts it after a pause that may or may not exceed the
    /// leader's timeout.
    fn restart_without_state(&mut self, id: RaftId) -> Result<(), Violation> {
        if self.plan.tuning.flush == Flush::Sync {
            self.kill(id, Death::Killed)?;
        } else {
            // After a kill the node would abstain, and rightly wait for the dead minority.
            self.node_mut(id).stalled_until = self.now;
            self.stop_cleanly(id)?;
        }
        self.delete_state(id);
        let pause_ms = self.rng.random_range(0..1_000);
        self.run_for(Duration::from_millis(pause_ms))?;
        self.restart(id)?;
        if self.node(id).lacks_state() {
            self.count("state lost beside a lost minority");
        }
        Ok(())
    }

    /// Checks liveness: a proposal made from now on must commit in time.
    fn demand_commit(&mut self, majority: &[RaftId], sync_us: u64, old_clocks_until: u64) -> Result<(), Violation> {
        // Only entries proposed after the faults count as progress. Record the highest index that
        // an earlier proposal could still be acknowledged with: the current leader's last index.
        let old_end = self.newest_leader().map_or(self.acknowledged_index, |id| self.live(id).core.last_index());
        let allowed_us = RECOVERY_US + RECOVERY_SYNCS * sync_us;
        let end = self.now + allowed_us;
        let mut hand_over_at = self.now;
        while self.now < end {
            if let Some(leader) = self.newest_leader() {
                if self.now >= old_clocks_until {
                    self.check_stamp(leader)?;
                }
                self.probe(leader);
                if self.now >= hand_over_at {
                    hand_over_at = self.now + HAND_OVER_GAP_US;
                    self.transfer_if_unfit(leader, majority);
                }
            }
            let until = (self.now + PROBE_GAP + sync_us / 2).min(end);
            if self.run_until(until, |world| world.acknowledged_index > old_end)? {
                return Ok(());
            }
        }
        let (allowed_ms, sync_ms, state) = (allowed_us / MS, sync_us / MS, self.describe());
        let detail = format!("{majority:?} commit nothing in {allowed_ms} ms, at {sync_ms} ms per sync: {state}");
        Err(Violation::new("live-in-hardship", detail))
    }

    /// Transfers leadership to a healthy member if the leader has a full disk or a wrong clock, as
    /// the broker does.
    fn transfer_if_unfit(&mut self, leader: RaftId, majority: &[RaftId]) {
        if (self.node(leader).written_off || self.live(leader).core.unfit() == Some(Unfit::ClockOff))
            && let Some(to) = majority.iter().find(|id| self.live(**id).core.unfit().is_none())
        {
            self.transfer(leader, *to);
        }
    }

    /// Checks that the leader gives entries the true time as their store time, even if its own
    /// clock is wrong.
    fn check_stamp(&mut self, leader: RaftId) -> Result<(), Violation> {
        let true_ms = NodeClock::new(TRUE_RATE, 0).read(self.now).wall_ms;
        let off_ms = self.live(leader).core.stamp_ms().abs_diff(true_ms);
        if Duration::from_millis(off_ms) > self.plan.tuning.clock_off_max {
            return Err(Violation::new(
                "stamps-true-time",
                format!("the timestamps of leader {leader} are off by {off_ms} ms"),
            ));
        }
        Ok(())
    }
}
