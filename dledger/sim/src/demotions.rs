//! An operator who takes votes away and gives them back: one by one, in joint changes, and as a
//! planned switch of two sites does.
//!
//! ```text
//! a1 a2 a3  -->  a1 a2 b1  -->  b1 leads  -->  b1 b2 b3
//! ```

use ledgermq_dledger::group::{Flush, MemberChange};
use ledgermq_dledger::{Membership, RaftId};
use rand::RngExt;
use rand::seq::{IndexedRandom, IteratorRandom};

use super::host::Host;
use super::node::ids;
use super::plan::{MS, SITE_MEMBERS};
use super::votes::Switch;
use super::world::{Event, World};

impl<H: Host> World<H> {
    /// Counts the votes that the newest membership has moved since `before`. Its entry has `term`.
    pub(super) fn note_votes(&mut self, before: &Membership, term: u64) {
        let now = self.present.1.clone();
        for id in before.voters.iter().filter(|id| now.contains(**id) && !now.voters.contains(id)) {
            self.votes.demoted.insert(*id);
            self.count(if now.is_joint() { "voter demoted in a joint change" } else { "voter demoted alone" });
            if self.checks.leader_of(term) == Some(*id) {
                self.count("leader demoted");
            }
        }
        for id in &now.voters {
            if self.votes.demoted.remove(id) {
                self.count("demoted voter promoted");
            }
        }
        if !now.is_joint() && self.votes.switch.take_if(|switch| switch.heirs == now.voters).is_some() {
            self.count("sites switched");
        }
    }

    /// Takes the operator's next step, and schedules the one after it.
    pub(super) fn advance_demotions(&mut self) {
        if !self.faults_on {
            return;
        }
        // A recovered group grows anew, on other nodes.
        if let Some(leader) = self.newest_leader().filter(|id| self.node(*id).group == ids(self.seed).1) {
            self.move_votes(leader);
        }
        let pause = self.rng.random_range(0..300 * MS);
        self.schedule(pause, Event::Demote);
    }

    fn move_votes(&mut self, leader: RaftId) {
        let members = self.live(leader).core.membership().clone();
        // A switch that is given up leaves voters at both sites.
        let is_given_up = self.rng.random_ratio(1, 30);
        self.votes.switch.take_if(|switch| is_given_up || !switch.heirs.iter().all(|id| members.contains(*id)));
        let may_switch = members.voters.len() == SITE_MEMBERS && members.learners.len() >= SITE_MEMBERS;
        if let Some(switch) = self.votes.switch.clone() {
            self.advance_switch(leader, &members.voters, &switch);
        } else if members.highest < self.plan.nodes as RaftId && self.rng.random_ratio(3, 4) {
            self.add_learner(leader, members.highest + 1);
        } else if may_switch && !members.is_joint() && self.rng.random_ratio(1, 3) {
            let heirs = members.learners[..SITE_MEMBERS].to_vec();
            self.votes.switch = Some(Switch { heirs, leavers: members.voters });
        } else {
            self.move_some_votes(leader, &members);
        }
    }

    /// Takes the step that broker/control/placement/src/step.rs takes.
    fn advance_switch(&mut self, leader: RaftId, voters: &[RaftId], switch: &Switch) {
        let (arrived, mut promote): (Vec<RaftId>, Vec<RaftId>) =
            switch.heirs.iter().partition(|id| voters.contains(id));
        let mut demote = Vec::from_iter(switch.leavers.iter().copied().filter(|id| voters.contains(id)));
        if demote.contains(&leader) {
            if let Some(&heir) = arrived.choose(&mut self.rng) {
                return self.transfer(leader, heir);
            }
            promote = Vec::from_iter(promote.into_iter().choose(&mut self.rng));
            demote = Vec::from_iter(demote.into_iter().filter(|id| *id != leader).choose(&mut self.rng));
        }
        self.exchange(leader, &promote, &demote);
    }

    /// Requests one random change of votes. Some are invalid, such as the demotion of a learner.
    fn move_some_votes(&mut self, leader: RaftId, members: &Membership) {
        let (gains, losses) = *[(0, 1), (0, 1), (0, 2), (1, 0), (1, 0), (2, 0), (1, 1), (1, 1), (2, 2), (3, 3)]
            .choose(&mut self.rng)
            .expect("not empty");
        let promote = members.learners.iter().copied().sample(&mut self.rng, gains);
        let candidates = if self.rng.random_ratio(1, 12) { &members.learners } else { &members.voters };
        let demote = candidates.iter().copied().sample(&mut self.rng, losses);
        let voters = (members.voters.len() + promote.len()).saturating_sub(demote.len());
        // The faults may impair one of three voters. With asynchronous flush they may impair two of
        // five, and both could remain among three.
        let voters_max = if self.plan.tuning.flush == Flush::Async { 4 } else { 5 };
        if (2..=voters_max).contains(&voters) {
            self.exchange(leader, &promote, &demote);
        }
    }

    fn exchange(&mut self, leader: RaftId, promote: &[RaftId], demote: &[RaftId]) {
        let promotions = promote.iter().copied().map(MemberChange::Promote);
        let steps = Vec::from_iter(promotions.chain(demote.iter().copied().map(MemberChange::Demote)));
        self.change_members(leader, &steps);
    }
}
