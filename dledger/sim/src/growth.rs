//! The history of a long-lived group: it starts with one member, grows to three voters, and
//! replaces its founders. Each new member joins as a learner, often by snapshot.

use std::time::Duration;

use ledgermq_dledger::group::MemberChange;
use ledgermq_dledger::{FramePos, Membership, RaftId};
use rand::RngExt;

use super::host::{Death, Host, Violation};
use super::lives::Left;
use super::plan::MS;
use super::world::{Event, World};

/// Number of voters to which a group grows.
const VOTERS_WANTED: usize = 3;

/// The first founding member.
const FOUNDER: RaftId = 1;

/// Maximum number of the operator's steps in a scenario, 100 ms apart.
const STEPS_MAX: u32 = 80;

impl<H: Host> World<H> {
    /// Records a membership that a node has applied with the entry `at`.
    pub(super) fn note_membership(&mut self, at: FramePos, membership: &Membership) {
        if at.index <= self.present.0 {
            return;
        }
        let (_, before) = std::mem::replace(&mut self.present, (at.index, membership.clone()));
        self.note_votes(&before, at.term);
        if before.voters.len() < VOTERS_WANTED && membership.voters.len() >= VOTERS_WANTED {
            self.count("grown from one member");
        }
        let has_founder = |it: &Membership| (1..=self.plan.birth as RaftId).any(|id| it.contains(id));
        if has_founder(&before) && !has_founder(membership) {
            self.count("last founder replaced");
        }
    }

    /// Returns the number of voters now. In a joint configuration, the smaller half counts.
    pub(super) fn voters_least(&self) -> usize {
        let Membership { voters, voters_outgoing, .. } = &self.present.1;
        if voters_outgoing.is_empty() { voters.len() } else { voters.len().min(voters_outgoing.len()) }
    }

    /// Takes the operator's next step, and schedules the one after it.
    pub(super) fn advance_growth(&mut self) {
        if self.faults_on {
            self.request_growth();
            let pause = self.rng.random_range(0..300 * MS);
            self.schedule(pause, Event::Grow);
        }
    }

    /// Asks the leader for the next change. A refused change is requested again by a later call.
    fn request_growth(&mut self) {
        let Some(leader) = self.newest_leader() else { return };
        let Membership { voters, learners, highest, .. } = self.live(leader).core.membership().clone();
        let founder = voters.iter().copied().find(|id| *id <= self.plan.birth as RaftId);
        let lacking = VOTERS_WANTED.saturating_sub(voters.len());
        let wanted = if lacking > 0 { lacking } else { usize::from(founder.is_some()) };
        // A sole voter promotes two learners one by one, or in one joint change.
        let adds = learners.len() < wanted && (learners.is_empty() || self.rng.random_bool(0.5));
        if adds && highest < self.plan.nodes as RaftId {
            return self.add_learner(leader, highest + 1);
        }
        let mut steps: Vec<_> = learners.into_iter().take(wanted).map(MemberChange::Promote).collect();
        if !steps.is_empty() {
            steps.extend(founder.filter(|_| lacking == 0).map(MemberChange::Remove));
            self.change_members(leader, &steps);
        }
    }

    /// Grows the group to three voters. Returns whether it got there in time.
    ///
    /// # Errors
    /// Fails if an invariant is violated meanwhile.
    pub fn grow(&mut self) -> Result<bool, Violation> {
        for _ in 0..STEPS_MAX {
            if self.voters_least() >= VOTERS_WANTED {
                return Ok(true);
            }
            if self.present.1.voters.len() < VOTERS_WANTED {
                self.request_growth();
            }
            self.run_for(Duration::from_millis(100))?;
        }
        Ok(false)
    }

    /// The only founder of a grown group loses its state and acknowledged entries (async flush
    /// only). The other voter that has those entries is down, and the third never got them. The
    /// founder must not take itself for the whole group, and elect the third.
    ///
    /// Returns whether the founder really lost entries, and could not rebuild its state.
    ///
    /// # Errors
    /// Fails if an invariant is violated during the scenario.
    pub fn founder_in_doubt(&mut self) -> Result<bool, Violation> {
        assert_eq!(self.plan.birth, 1, "the scenario is for one founder");
        if !self.grow()? {
            return Ok(false);
        }
        let is_trimmed = |world: &Self| world.node(FOUNDER).live.as_ref().is_some_and(|it| it.view.first().0 > 1);
        self.run_until(self.now + 6_000 * MS, is_trimmed)?;
        // Pause the clients until the voters have equal logs and the founder has synced its own.
        let clients_resume = std::mem::replace(&mut self.clients_on, false);
        self.run_for(Duration::from_millis(500))?;
        let lost = self.lose_founders_tail()?;
        if clients_resume {
            self.clients_on = true;
            self.schedule(0, Event::Clients);
        }
        Ok(lost)
    }

    fn lose_founders_tail(&mut self) -> Result<bool, Violation> {
        let voters = self.present.1.voters.clone();
        let is_whole = |id: &RaftId| self.node(*id).live.as_ref().is_some_and(|it| it.core.unfit().is_none());
        let Some(leader) = self.newest_leader().filter(|_| voters.iter().all(is_whole)) else { return Ok(false) };
        let others = || voters.iter().copied().filter(|id| *id != FOUNDER);
        let deaf = others().find(|id| *id != leader).expect("three voters");
        let holder = others().find(|id| *id != deaf).expect("three voters");
        self.partition(&[deaf]);
        // The founder's next sync comes too late.
        self.live(FOUNDER).flush_planned = true;
        let before = self.live(leader).core.last_index();
        (0..4).for_each(|_| self.operate(leader));
        self.run_until(self.now + 400 * MS, |world| world.acknowledged_index > before)?;
        self.hold_restarts();
        self.kill(holder, Death::Killed)?;
        self.end(FOUNDER, Death::PowerCut, Left::Nothing)?;
        self.delete_state(FOUNDER);
        self.restart(FOUNDER)?;
        let founder = self.node(FOUNDER).live.as_ref().map(|live| &live.core);
        let lost = founder.is_some_and(|core| core.is_stateless() && core.last_index() < self.acknowledged_index);
        if lost {
            self.count("founder in doubt");
        }
        self.heal();
        self.run_for(Duration::from_secs(4))?;
        self.release_restarts();
        self.restart(holder)?;
        Ok(lost)
    }
}
