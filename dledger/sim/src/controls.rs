//! Methods with which clients and scenarios drive and inspect a simulated group.

use std::time::Duration;

use ledgermq_dledger::RaftId;
use ledgermq_dledger::group::MemberChange;
use rand::RngExt;
use rand::seq::IndexedRandom;

use super::host::{Host, Operation, Violation};
use super::plan::MS;
use super::world::{Event, World};

impl<H: Host> World<H> {
    pub(super) fn clients(&mut self) -> Result<(), Violation> {
        if !self.clients_on {
            return Ok(());
        }
        for _ in 0..self.rng.random_range(1..=self.plan.burst_max) {
            // Clients pick at random among all nodes that serve as leader, including stale leaders.
            let leaders: Vec<RaftId> = self.ids().filter(|id| self.serves(*id)).collect();
            let stray = leaders.is_empty() || self.rng.random_ratio(1, 12);
            let id = if stray {
                self.rng.random_range(1..=self.plan.nodes as u64)
            } else {
                *leaders.choose(&mut self.rng).expect("not empty")
            };
            self.operate(id);
        }
        let mean = self.plan.operation_gap.as_micros() as u64;
        let gap = self.rng.random_range(0..=2 * mean);
        self.schedule(gap, Event::Clients);
        Ok(())
    }

    /// Sends one client operation to a node. The operation is lost if the node is down.
    pub fn operate(&mut self, id: RaftId) {
        let operation = self.host.operation(id, self.now / MS, &mut self.host_rng);
        // The host's checks know one history, so no client reaches a replaced group.
        if self.node(id).live.is_none() || self.is_replaced(id) {
            return;
        }
        match operation {
            Operation::Propose(proposal) => self.live(id).core.propose(proposal),
            Operation::Read(ticket) => self.live(id).core.read_index(ticket),
        }
        self.ring(id);
    }

    /// Proposes a probe, which tests at the end of the run that the group still commits.
    pub(super) fn probe(&mut self, id: RaftId) {
        let proposal = self.host.probe(&mut self.host_rng);
        self.live(id).core.propose(proposal);
        self.ring(id);
    }

    /// Whether the node is running, is in the clients' group, and considers itself a serving
    /// leader.
    pub fn serves(&self, id: RaftId) -> bool {
        !self.is_replaced(id) && self.node(id).live.as_ref().is_some_and(|live| live.core.role().serves())
    }

    /// Returns the serving leader with the highest term, if any.
    pub fn newest_leader(&self) -> Option<RaftId> {
        self.ids()
            .filter(|id| self.serves(*id))
            .max_by_key(|id| self.node(*id).live.as_ref().map(|live| live.core.role().term))
    }

    /// Returns the number of terms that have had a leader.
    pub fn leaders(&self) -> u64 {
        self.checks.leader_count()
    }

    /// Asks the leader `id` to change the membership.
    pub fn change_members(&mut self, id: RaftId, steps: &[MemberChange]) {
        // A group that grows by single promotions passes through two voters.
        let two_voters = self.voters(id).len() == 1;
        let proposed = self.live(id).core.change_membership(steps, two_voters);
        self.trace("members", id, u64::from(proposed.is_ok()));
        if self.print {
            self.say(&format!("{steps:?}: {proposed:?}"));
        }
        if proposed.is_err() {
            self.count("refused change");
        } else {
            let removed =
                steps.iter().filter_map(|step| if let MemberChange::Remove(id) = step { Some(id) } else { None });
            self.recoveries.leaving.extend(removed);
        }
        self.ring(id);
    }

    /// Asks the leader `id` to add node `new` as a learner.
    pub fn add_learner(&mut self, id: RaftId, new: RaftId) {
        let info = super::node::info(self.seed, new, 0);
        self.change_members(id, &[MemberChange::AddLearner(new, info)]);
    }

    /// Asks the leader `id` to transfer leadership to `to`.
    pub fn transfer(&mut self, id: RaftId, to: RaftId) {
        self.live(id).core.transfer_leader(to);
        self.ring(id);
    }

    /// Disables automatic restarts: a crashed node stays down until [`World::restart`].
    pub fn hold_restarts(&mut self) {
        self.restarts_on = false;
    }

    /// Restarts a dead node now.
    ///
    /// # Errors
    /// Returns the invariant violation if a check fails while the node starts.
    pub fn restart(&mut self, id: RaftId) -> Result<(), Violation> {
        if self.node(id).live.is_none() { self.start(id) } else { Ok(()) }
    }

    /// Enables automatic restarts again.
    pub(super) fn release_restarts(&mut self) {
        self.restarts_on = true;
    }

    /// Cuts the network between the nodes in `part` and all others until [`World::heal`].
    pub fn partition(&mut self, part: &[RaftId]) {
        let pairs = self.between(part);
        self.network.cut(pairs);
    }

    /// Ends all partitions.
    pub fn heal(&mut self) {
        self.network.heal_all();
    }

    /// Stops random client operations. [`World::operate`] still works.
    pub fn stop_clients(&mut self) {
        self.clients_on = false;
    }

    /// Returns the application layer.
    pub fn host_mut(&mut self) -> &mut H {
        &mut self.host
    }

    /// Returns the current value of the counter `name`.
    pub fn counted(&self, name: &str) -> u64 {
        self.stats.counters.get(name).copied().unwrap_or(0)
    }

    /// Runs until the counter `name` reaches `times`, for at most `time`. Returns whether it did.
    ///
    /// # Errors
    /// Returns the invariant violation if a check fails during the wait.
    pub fn await_count(&mut self, name: &str, times: u64, time: Duration) -> Result<bool, Violation> {
        let end = self.now + time.as_micros() as u64;
        self.run_until(end, |world| world.counted(name) >= times)
    }

    /// Runs until the node has applied `index`, for at most `time`. Returns whether it did.
    ///
    /// # Errors
    /// Returns the invariant violation if a check fails during the wait.
    pub fn await_applied(&mut self, id: RaftId, index: u64, time: Duration) -> Result<bool, Violation> {
        let end = self.now + time.as_micros() as u64;
        self.run_until(end, |world| world.indexes(id).is_some_and(|(_, applied)| applied >= index))
    }

    /// Blocks the node's disk for `time`.
    pub fn stall_disk(&mut self, id: RaftId, time: Duration) {
        let until = self.now + time.as_micros() as u64;
        self.node_mut(id).stalled_until = until;
    }

    /// Returns the voters in the membership that a running node has applied.
    pub fn voters(&self, id: RaftId) -> Vec<RaftId> {
        self.node(id).live.as_ref().map(|live| live.core.membership().voters.clone()).unwrap_or_default()
    }

    /// Returns the time that a majority's clocks have reached according to a running node, in ms
    /// since 1970.
    pub fn reached_ms(&self, id: RaftId) -> Option<u64> {
        self.node(id).live.as_ref()?.core.reached_ms()
    }

    /// Commit and applied index of a running node.
    pub fn indexes(&self, id: RaftId) -> Option<(u64, u64)> {
        self.node(id).live.as_ref().map(|live| (live.core.commit_index(), live.core.applied_index()))
    }

    /// Runs until a leader serves, at most `time`.
    ///
    /// # Errors
    /// Fails if a check finds an invariant violation during the wait, or if no leader serves in
    /// time.
    pub fn await_leader(&mut self, time: Duration) -> Result<RaftId, Violation> {
        let end = self.now + time.as_micros() as u64;
        self.run_until(end, |world| world.newest_leader().is_some())?;
        self.newest_leader().ok_or_else(|| Violation::new("scenario", "no leader in time"))
    }
}
