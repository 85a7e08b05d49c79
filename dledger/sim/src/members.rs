//! Random membership changes in a simulated group: valid and invalid operator requests.

use ledgermq_dledger::group::MemberChange;
use ledgermq_dledger::{MemberInfo, Membership};
use rand::RngExt;
use rand::seq::IndexedRandom;
use uuid::Uuid;

use super::host::Host;
use super::node::info;
use super::world::World;

impl<H: Host> World<H> {
    /// Requests one random membership change: adds or promotes a learner, replaces a voter, removes
    /// a member or changes its address. Some requests are invalid, such as reusing a removed Raft
    /// id for a wiped disk or removing too many voters.
    pub(super) fn change_some_member(&mut self) {
        let Some(leader) = self.newest_leader() else {
            return;
        };
        let Some(live) = &self.node(leader).live else {
            return;
        };
        let members: Membership = live.core.membership().clone();
        let next = members.highest + 1;
        let stranger = (next <= self.plan.nodes as u64).then_some(next);
        let removed = (1..=members.highest).find(|id| members.has_removed(*id));
        let voter = members.voters.choose(&mut self.rng).copied();
        let learner = members.learners.choose(&mut self.rng).copied();
        let seed = self.seed;
        if let Some(id) = removed.filter(|_| self.rng.random_ratio(1, 4)) {
            let replica = Uuid::from_u64_pair(0xab2, seed ^ id);
            let again = MemberChange::AddLearner(id, MemberInfo { replica, ..info(seed, id, 0) });
            return self.change_members(leader, &[again]);
        }
        let steps = match (self.rng.random_range(0..8), stranger, learner, voter) {
            (0..=2, Some(new), None, _) => vec![MemberChange::AddLearner(new, info(seed, new, 0))],
            (0..=1, _, Some(learner), _) => vec![MemberChange::Promote(learner)],
            (2..=4, _, Some(learner), Some(old)) => vec![MemberChange::Promote(learner), MemberChange::Remove(old)],
            (5, _, Some(learner), _) if self.rng.random_ratio(1, 3) => vec![MemberChange::Remove(learner)],
            (6, _, _, Some(id)) => {
                let moves = self.rng.random_range(1..9);
                vec![MemberChange::Move(id, info(seed, id, moves))]
            }
            (_, _, _, Some(old)) => vec![MemberChange::Remove(old)],
            _ => return,
        };
        self.change_members(leader, &steps);
    }
}
