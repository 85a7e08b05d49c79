//! Scenarios that random faults would rarely produce. Named tests run them on a fault-free network,
//! and some seeds run one before their random faults.

use std::ops::Range;
use std::time::Duration;

use ledgermq_dledger::RaftId;
use ledgermq_dledger::group::MemberChange;
use rand::RngExt;
use rand::seq::SliceRandom;

use super::host::{Death, Host, Violation};
use super::lives::Left;
use super::plan::MS;
use super::world::World;

/// Maximum time for one step of a scenario. If the simulated network is too bad to finish a step in
/// this time, the scenario is abandoned.
const STEP_MAX: u64 = 400 * MS;

impl<H: Host> World<H> {
    /// Tests that a restarted voter does not fall back to an old membership (invariant R10).
    ///
    /// Of five voters, an isolated one is removed, and then a second one. A third voter with a
    /// stalled disk receives both changes and dies before either is durable. The group continues
    /// with two of its three remaining voters. If the third voter restarted with the old
    /// membership, it could form a majority with the two removed ones.
    ///
    /// Returns whether the scenario got far enough to remove both voters.
    ///
    /// # Errors
    /// Fails if an invariant is violated during the scenario.
    pub fn forgotten_change(&mut self) -> Result<bool, Violation> {
        assert!(self.plan.birth == 5 && self.plan.nodes == 5, "the scenario is for five voters");
        self.run_until(self.now + 4_000 * MS, |world| world.newest_leader().is_some())?;
        let Some(leader) = self.newest_leader() else {
            return Ok(false);
        };
        let calm = Duration::from_millis(self.rng.random_range(50..400));
        self.run_for(calm)?;
        let [deaf, removed, loyal, slow] = self.others_than(leader)[..] else { unreachable!("four others") };

        self.partition(&[deaf]);
        let stall_until = self.now + 2 * STEP_MAX + 100 * MS;
        self.node_mut(slow).stalled_until = stall_until;
        let shrunk = self.remove(leader, deaf)? && self.remove(leader, removed)?;
        if shrunk {
            // Partition the group now. The node with the stalled disk has the entry that removes
            // `removed`, but neither that node nor `removed` may learn that the entry is committed.
            self.partition(&[leader, loyal]);
            self.run_until(stall_until + 60 * MS, |_| false)?;
            self.kill(slow, Death::Killed)?;
            self.count("forgotten change");
            let apart = Duration::from_millis(self.rng.random_range(3_000..6_000));
            self.heal();
            self.partition(&[leader, loyal]);
            self.run_for(apart)?;
        }
        self.heal();
        Ok(shrunk)
    }

    /// Returns all other nodes, in random order.
    fn others_than(&mut self, id: RaftId) -> Vec<RaftId> {
        let mut others: Vec<RaftId> = self.ids().filter(|other| *other != id).collect();
        others.shuffle(&mut self.rng);
        others
    }

    /// Proposes to remove `member`. Returns whether the leader applied the removal in time.
    fn remove(&mut self, leader: RaftId, member: RaftId) -> Result<bool, Violation> {
        // Wait before proposing: raft-rs replaces a membership change with an empty entry while it
        // considers the previous change unapplied.
        self.run_for(Duration::from_millis(20))?;
        if !self.serves(leader) {
            return Ok(false);
        }
        self.change_members(leader, &[MemberChange::Remove(member)]);
        self.run_until(self.now + STEP_MAX, |world| {
            let voters = world.voters(leader);
            !voters.is_empty() && !voters.contains(&member)
        })
    }

    /// Tries to promote a learner that is cut off before it receives the entry that makes it a
    /// member. Such a node does not vote, so a group that counted on it could not elect a leader.
    ///
    /// Returns whether the promotion was refused while the learner did not know of its membership.
    ///
    /// # Errors
    /// Fails if an invariant is violated during the scenario.
    pub fn unknowing_learner(&mut self) -> Result<bool, Violation> {
        self.run_until(self.now + 4_000 * MS, |world| world.newest_leader().is_some())?;
        self.run_for(Duration::from_millis(300))?;
        let Some(leader) = self.newest_leader() else {
            return Ok(false);
        };
        let new = self.plan.birth as RaftId + 1;
        self.add_learner(leader, new);
        // Wait for the learner's first response, which acknowledges the start of the log.
        let end = self.now + STEP_MAX;
        let begun = self.run_until(end, |world| {
            let live = world.node(leader).live.as_ref();
            live.is_some_and(|live| live.core.status().peers.iter().any(|it| it.raft_id == new && it.matched > 0))
        })?;
        if !begun {
            return Ok(false);
        }
        let to_new: Vec<_> = self.ids().filter(|id| *id != new).map(|id| (id, new)).collect();
        let cut = self.network.cut(to_new);
        self.change_members(leader, &[MemberChange::Promote(new)]);
        self.run_for(Duration::from_millis(200))?;
        let refused = !self.voters(leader).contains(&new);
        self.hold_restarts();
        self.kill(leader, Death::Killed)?;
        self.run_for(Duration::from_millis(500))?;
        self.network.heal(cut);
        self.run_for(Duration::from_secs(3))?;
        self.release_restarts();
        self.restart(leader)?;
        Ok(refused)
    }

    /// Waits for a leader among three voters, runs for `calm` ms, and then isolates one follower.
    /// Returns the leader and the other follower, or `None` if there is no leader.
    fn isolate_one_follower(&mut self, calm: Range<u64>) -> Result<Option<(RaftId, RaftId)>, Violation> {
        assert!(self.plan.birth == 3 && self.plan.nodes == 3, "the scenario is for three voters");
        self.run_until(self.now + 4_000 * MS, |world| world.newest_leader().is_some())?;
        let Some(leader) = self.newest_leader() else {
            return Ok(None);
        };
        let calm = Duration::from_millis(self.rng.random_range(calm));
        self.run_for(calm)?;
        let [deaf, other] = self.others_than(leader)[..] else { unreachable!("two others") };
        self.partition(&[deaf]);
        Ok(Some((leader, other)))
    }

    /// A follower loses acknowledged entries with its page cache (async flush only). One follower
    /// is isolated while the leader and the other follower commit. That other follower then loses
    /// power, and the leader dies just before or after it. The two followers would now form a
    /// majority that lacks the committed entries.
    ///
    /// Returns whether the follower really lost acknowledged entries in the power cut.
    ///
    /// # Errors
    /// Fails if an invariant is violated during the scenario.
    pub fn lost_cache(&mut self) -> Result<bool, Violation> {
        let Some((leader, loser)) = self.isolate_one_follower(50..400)? else {
            return Ok(false);
        };
        let enough = self.acknowledged_count() + self.rng.random_range(3..20);
        self.run_until(self.now + STEP_MAX, |world| world.acknowledged_count() >= enough)?;
        let before = self.node(loser).live.as_ref().map(|live| live.core.last_index());
        self.hold_restarts();
        let leader_first = self.rng.random_bool(0.5);
        if leader_first {
            self.kill(leader, Death::Killed)?;
        }
        self.end(loser, Death::PowerCut, Left::Nothing)?;
        self.restart(loser)?;
        let after = self.node(loser).live.as_ref().map(|live| live.core.last_index());
        let lost = after < before;
        if !leader_first {
            // The restarted follower learns from the leader which index it must reach before it may
            // vote again. Without appends it cannot get there.
            self.network.cut_appends(leader, loser);
            let told = Duration::from_millis(self.rng.random_range(20..200));
            self.run_for(told)?;
            self.kill(leader, Death::Killed)?;
        }
        self.heal();
        let apart = Duration::from_millis(self.rng.random_range(2_000..4_000));
        self.run_for(apart)?;
        self.release_restarts();
        self.restart(leader)?;
        if lost {
            self.count("lost cache");
        }
        Ok(lost)
    }

    /// Tests that a leader does not count an acknowledgement for an entry that the follower has
    /// since lost (asynchronous flush only).
    ///
    /// A follower acknowledges an entry that stays uncommitted, because the leader's disk stalls or
    /// the response is delayed. The follower loses power, restarts and catches up to the leader's
    /// commit index, without that entry. Then the leader dies, and the follower forms a majority
    /// with a node that was isolated throughout.
    ///
    /// Returns whether the follower resumed voting while it still lacked entries.
    ///
    /// # Errors
    /// Fails if an invariant is violated during the scenario.
    pub fn stale_ack(&mut self) -> Result<bool, Violation> {
        let Some((leader, loser)) = self.isolate_one_follower(200..500)? else {
            return Ok(false);
        };
        if self.rng.random_bool(0.5) {
            self.stall_disk(leader, Duration::from_millis(500));
        } else {
            self.network.hold_answers(loser, leader, 300 * MS);
        }
        self.run_for(Duration::from_millis(30))?;
        self.hold_restarts();
        self.network.cut_appends(leader, loser);
        self.end(loser, Death::PowerCut, Left::Nothing)?;
        self.network.release();
        self.restart(loser)?;
        let end = self.now + STEP_MAX;
        let sure = self
            .run_until(end, |world| world.node(loser).live.as_ref().is_some_and(|live| live.core.doubts().is_none()))?;
        let last = |world: &Self, id| world.node(id).live.as_ref().map(|live| live.core.last_index());
        let lacks = sure && last(self, loser) < last(self, leader);
        self.run_for(Duration::from_micros(3 * STEP_MAX))?;
        self.kill(leader, Death::Killed)?;
        self.heal();
        self.run_for(Duration::from_secs(3))?;
        self.release_restarts();
        self.restart(leader)?;
        if lacks {
            self.count("stale word");
        }
        Ok(lacks)
    }

    /// All nodes lose their page caches at once (async flush only). The most recent acknowledged
    /// entries may be lost, but the group must continue with consistent replicas.
    ///
    /// Returns whether the power cut lost any entries.
    ///
    /// # Errors
    /// Fails if an invariant is violated during the scenario.
    pub fn all_lose_their_caches(&mut self) -> Result<bool, Violation> {
        self.await_leader(Duration::from_secs(4))?;
        let calm = Duration::from_millis(self.rng.random_range(300..900));
        self.run_for(calm)?;
        if let Some(leader) = self.newest_leader() {
            (0..8).for_each(|_| self.operate(leader));
        }
        self.run_for(Duration::from_millis(4))?;
        self.hold_restarts();
        let last =
            |world: &Self| world.nodes.iter().filter_map(|it| it.live.as_ref()).map(|it| it.core.last_index()).max();
        let before = last(self);
        for id in self.ids() {
            self.end_as(id, Death::PowerCut, Left::Nothing)?;
        }
        self.checks.forget_acknowledged();
        self.host.forget_acknowledged();
        self.release_restarts();
        for id in self.ids() {
            self.restart(id)?;
        }
        let lost = last(self) < before;
        self.run_for(Duration::from_secs(4))?;
        Ok(lost)
    }

    /// Restarts a node whose state machine has lost data. After a kill, its whole state is deleted;
    /// after a power cut, only what was unsynced is lost.
    ///
    /// # Errors
    /// Fails if an invariant is violated during the scenario.
    pub fn come_back_without_state(&mut self, id: RaftId, death: Death) -> Result<(), Violation> {
        self.hold_restarts();
        self.end_as(id, death, Left::Nothing)?;
        if death == Death::Killed {
            self.delete_state(id);
        }
        self.release_restarts();
        self.restart(id)
    }

    /// All nodes lose power, and each restarts suspecting that it has lost acknowledged entries.
    /// One node restarts five seconds after the others.
    ///
    /// Returns whether there was no leader while the last node to restart was still down.
    ///
    /// # Errors
    /// Fails if an invariant is violated during the scenario.
    pub fn all_in_doubt(&mut self) -> Result<bool, Violation> {
        self.await_leader(Duration::from_secs(4))?;
        let calm = Duration::from_millis(self.rng.random_range(300..900));
        self.run_for(calm)?;
        self.hold_restarts();
        self.power_cut_all()?;
        let mut nodes: Vec<RaftId> = self.ids().collect();
        nodes.shuffle(&mut self.rng);
        nodes.iter().try_for_each(|id| self.node(*id).doubt_tail())?;
        let (missing, others) = nodes.split_first().expect("a group has members");
        for id in others {
            self.restart(*id)?;
        }
        self.run_for(Duration::from_secs(5))?;
        let waited = self.newest_leader().is_none();
        self.release_restarts();
        self.restart(*missing)?;
        Ok(waited)
    }

    /// Of five voters, one is removed and stays down, while another one is isolated. Then all lose
    /// power and restart suspecting that they have lost acknowledged entries. The formerly isolated
    /// node still reports the old set of voters.
    ///
    /// Returns whether the four remaining voters elected a leader.
    ///
    /// # Errors
    /// Fails if an invariant is violated during the scenario.
    pub fn removed_before_doubt(&mut self) -> Result<bool, Violation> {
        let leader = self.await_leader(Duration::from_secs(4))?;
        self.run_for(Duration::from_millis(300))?;
        let [deaf, removed, ..] = self.others_than(leader)[..] else { unreachable!("four others") };
        self.partition(&[deaf]);
        if !self.remove(leader, removed)? {
            return Ok(false);
        }
        self.run_for(Duration::from_millis(500))?;
        self.hold_restarts();
        self.power_cut_all()?;
        self.heal();
        for id in self.ids().filter(|id| *id != removed) {
            self.node(id).doubt_tail()?;
            self.restart(id)?;
        }
        self.run_for(Duration::from_secs(5))?;
        let elected = self.newest_leader().is_some();
        self.release_restarts();
        Ok(elected)
    }

    /// Isolates the leader, so that clients keep sending it requests after the others have elected
    /// a new one.
    ///
    /// Returns whether two nodes claimed to be leader at the same time.
    ///
    /// # Errors
    /// Fails if an invariant is violated during the scenario.
    pub fn stale_leader(&mut self) -> Result<bool, Violation> {
        let old = self.await_leader(Duration::from_secs(4))?;
        self.run_for(Duration::from_millis(300))?;
        self.partition(&[old]);
        let end = self.now + 3_000 * MS;
        let both =
            self.run_until(end, |world| world.serves(old) && world.ids().any(|id| id != old && world.serves(id)))?;
        self.run_for(Duration::from_millis(500))?;
        self.heal();
        Ok(both)
    }

    /// Partitions five voters so that the old leader reaches only one follower, the bridge. The
    /// bridge also reaches two other followers, and the fifth voter is isolated. The bridge and
    /// those two are a majority, but the bridge still gets heartbeats from a leader that cannot
    /// commit.
    ///
    /// Returns whether the group committed during the partition.
    ///
    /// # Errors
    /// Fails if an invariant is violated during the scenario.
    pub fn old_leader_behind_a_bridge(&mut self) -> Result<bool, Violation> {
        let old = self.await_leader(Duration::from_secs(4))?;
        self.run_for(Duration::from_millis(300))?;
        let [_bridge, a, b, alone] = self.others_than(old)[..] else { unreachable!("four others") };
        self.partition(&[alone]);
        self.network.cut(vec![(old, a), (a, old), (old, b), (b, old)]);
        self.run_for(Duration::from_secs(3))?;
        let before = self.acknowledged_count();
        self.run_for(Duration::from_secs(1))?;
        let goes_on = self.acknowledged_count() > before;
        self.heal();
        Ok(goes_on)
    }

    /// All followers get the leader's heartbeats but none of its appends, as on a network path that
    /// drops large packets.
    ///
    /// Returns whether the group committed under another leader meanwhile.
    ///
    /// # Errors
    /// Fails if an invariant is violated during the scenario.
    pub fn leader_whose_appends_get_lost(&mut self) -> Result<bool, Violation> {
        let old = self.await_leader(Duration::from_secs(4))?;
        self.run_for(Duration::from_millis(300))?;
        for other in self.others_than(old) {
            self.network.cut_appends(old, other);
        }
        self.run_for(Duration::from_secs(6))?;
        let before = self.acknowledged_count();
        self.run_for(Duration::from_secs(1))?;
        let goes_on = self.acknowledged_count() > before && self.newest_leader() != Some(old);
        self.heal();
        Ok(goes_on)
    }

    /// Flips a bit in the leader's log just before a new member copies it. The new member then
    /// replaces a voter whose log is intact.
    ///
    /// Returns whether the replacement succeeded and the damage was repaired.
    ///
    /// # Errors
    /// Fails if an invariant is violated during the scenario.
    pub fn damage_before_a_new_member(&mut self) -> Result<bool, Violation> {
        let leader = self.await_leader(Duration::from_secs(4))?;
        self.run_for(Duration::from_secs(2))?;
        let new = self.plan.birth as RaftId + 1;
        // Retry the bit flip. The simulator refuses it while an earlier flip is unrepaired, or if
        // it would hit the part of the log that is still being written.
        let mut tries = 0..50;
        while !self.rot(leader) {
            if tries.next().is_none() {
                return Ok(false);
            }
            self.run_for(Duration::from_millis(20))?;
        }
        self.add_learner(leader, new);
        for _ in 0..50 {
            self.run_for(Duration::from_millis(100))?;
            let Some(leader) = self.newest_leader() else { continue };
            let voters = self.voters(leader);
            if voters.contains(&new) {
                return self.await_count("rot mended", 1, Duration::from_secs(2));
            }
            let old = voters.into_iter().find(|id| *id != leader).expect("three voters");
            self.change_members(leader, &[MemberChange::Promote(new), MemberChange::Remove(old)]);
        }
        Ok(false)
    }
}
