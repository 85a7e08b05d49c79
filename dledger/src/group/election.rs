//! Decides when a replica campaigns for leadership.
//!
//! A vote costs two syncs on the candidate, and then two on the voter. No timeout suits every disk,
//! so a timeout does not end a candidacy. The candidate only requests pre-votes for the next term,
//! and keeps counting the votes of this one. A voter answers no pre-vote while it stores a vote. So
//! the next term starts only when a majority has no vote left to send.
//!
//! With five voters, a majority can start the next term while one slow voter is still storing the
//! deciding vote. So timeouts grow while successive terms end without a leader.
//!
//! This module only delays campaigns. raft-rs alone decides who has won.

use raft::StateRole;
use raft::eraftpb::{Message, MessageType};
use rand::RngExt;

use super::GroupCore;
use super::role::Unfit;
use crate::log::frame::HEADER_LEN;
use crate::plant::{self, Bug};
use crate::seam::Stamper;
use crate::types::RaftId;

/// Number of election timeouts by which a replica that should not lead (hanging disk, wrong clock,
/// damaged log) delays its campaign. It must campaign eventually, because it may have the longest
/// log.
const UNFIT_TIMEOUTS: usize = 2;

/// Number of consecutive terms without a leader before the election timeout starts to grow. One
/// split vote must not slow down a failover.
const QUICK_TERMS: usize = 2;

/// Maximum extra delay of a campaign, in election timeouts. Each further term without a leader adds
/// one timeout.
const BACK_OFF_TIMEOUTS_MAX: usize = 30;

/// The latest candidacy of this replica.
#[derive(Debug, Default)]
pub(super) struct Candidacy {
    term: u64,
    /// Number of ticks that this replica has been a candidate in this term.
    ticks: u32,
    /// Voters that have granted a pre-vote for the next term since the last timeout.
    pre_votes: Vec<RaftId>,
}

impl Candidacy {
    /// Returns the ticks that this replica has spent as a candidate in `term`.
    pub(super) fn ticks_in(&self, term: u64) -> u32 {
        if self.term == term { self.ticks } else { 0 }
    }
}

impl<S: Stamper> GroupCore<S> {
    /// Draws a new election timeout whenever raft-rs resets its own: at every change of term, role
    /// or leader.
    pub(super) fn draw_election_timeout(&mut self) {
        let raft = &self.raft.raft;
        let standing = (raft.term, raft.state, raft.leader_id);
        if raft.leader_id != 0 {
            self.knew_leader = true;
            self.leaderless_terms = 0;
            self.measuring.leader_known();
        } else if raft.term != self.drawn_for.0 {
            self.leaderless_terms += 1;
        }
        if standing != self.drawn_for {
            self.drawn_for = standing;
            self.campaign_after = self.draw_campaign_ticks();
        }
    }

    fn draw_campaign_ticks(&mut self) -> usize {
        let first = self.tuning.first_campaign_ticks.as_ref().filter(|_| !self.knew_leader);
        self.rng.random_range(first.unwrap_or(&self.tuning.campaign_ticks).clone())
    }

    fn back_off_ticks(&self) -> usize {
        self.leaderless_terms.saturating_sub(QUICK_TERMS).min(BACK_OFF_TIMEOUTS_MAX) * self.tuning.campaign_ticks.end
    }

    /// Runs once per tick and campaigns if the election timeout has expired.
    pub(super) fn election_tick(&mut self) {
        let (state, term) = (self.raft.raft.state, self.raft.raft.term);
        if state == StateRole::Leader {
            return;
        }
        if state == StateRole::Candidate {
            self.candidacy.ticks = self.candidacy.ticks_in(term).saturating_add(1);
            self.candidacy.term = term;
        }
        if self.is_storing_vote() && self.known_leader().is_none() {
            // Postpone the campaign by a tick: the election timeout starts only once this replica's
            // vote, or its request for votes, has been stored and sent.
            self.campaign_after += 1;
            return;
        }
        let due_ticks = self.campaign_after + self.back_off_ticks();
        let Some(overdue) = self.raft.raft.election_elapsed.checked_sub(due_ticks) else { return };
        let others_first = overdue < UNFIT_TIMEOUTS * self.tuning.campaign_ticks.end && self.unfit().is_some();
        if others_first || !self.may_campaign() {
            return;
        }
        self.raft.raft.election_elapsed = 0;
        self.campaign_after = self.draw_campaign_ticks();
        if state == StateRole::Candidate && !plant::on(Bug::LateVotesIgnored) {
            self.ask_for_pre_votes();
        } else {
            self.campaign();
        }
    }

    fn campaign(&mut self) {
        // Ignore the error: raft-rs refuses to campaign while a membership change waits to be
        // applied. The next election timeout tries again.
        let _ = self.raft.campaign();
        if self.raft.raft.state != StateRole::Follower {
            self.measuring.timed_out(self.knew_leader);
        }
        self.draw_election_timeout();
    }

    /// Sends pre-vote requests while staying a candidate, because a pre-candidate would drop late
    /// votes (raft 0.7.0, `step_candidate`).
    fn ask_for_pre_votes(&mut self) {
        let raft = &mut self.raft.raft;
        let mut request = Message { from: self.raft_id, term: raft.term + 1, ..Message::default() };
        request.set_msg_type(MessageType::MsgRequestPreVote);
        (request.log_term, request.index) = (raft.raft_log.last_term(), raft.raft_log.last_index());
        (request.commit, request.commit_term) = raft.raft_log.commit_info();
        let voters: Vec<RaftId> = raft.prs().conf().voters().ids().iter().filter(|id| *id != self.raft_id).collect();
        raft.msgs.extend(voters.into_iter().map(|to| Message { to, ..request.clone() }));
        self.candidacy.pre_votes.clear();
        self.count_pre_vote(&request);
    }

    /// Counts a pre-vote granted to this candidate. With a majority of them, it starts a new
    /// campaign.
    pub(super) fn count_pre_vote(&mut self, grant: &Message) {
        let pre_votes = &mut self.candidacy.pre_votes;
        let is_new = self.membership.contains(grant.from) && !pre_votes.contains(&grant.from);
        if grant.term != self.raft.raft.term + 1 || !is_new {
            return;
        }
        pre_votes.push(grant.from);
        if self.raft.raft.prs().has_quorum(&pre_votes.iter().copied().collect()) && self.may_campaign() {
            self.campaign();
        }
    }

    /// Withdraws this replica's campaign if a rival pre-candidate is better. Crossing vote requests
    /// would split the vote, which costs both replicas two disk syncs. The one with the shorter log
    /// yields, or with equal logs the one with the higher ID.
    pub(super) fn yield_to_rival(&mut self, request: &Message) {
        let raft = &mut self.raft.raft;
        let own_end = (raft.raft_log.last_term(), raft.raft_log.last_index());
        let rival = (request.log_term, request.index).cmp(&own_end).then(self.raft_id.cmp(&request.from));
        let term = raft.term;
        if raft.state == StateRole::PreCandidate && request.term > term && rival.is_gt() {
            raft.become_follower(term, 0);
        }
    }

    /// Whether this replica may campaign: it must be able to lead, and its whole log must be on
    /// disk. Without the second condition, a sole voter would become leader at once, and raft-rs
    /// would wrongly treat its log as persisted. The condition does not delay larger groups,
    /// because vote requests wait for the disk anyway.
    pub(super) fn may_campaign(&self) -> bool {
        let raft = &self.raft.raft;
        let is_able = match self.unfit() {
            None => true,
            Some(_) if plant::on(Bug::UnfitNeverStands) => false,
            Some(Unfit::ClockOff) => true,
            // With a damaged log, campaign only when everything committed is applied. raft-rs reads
            // the unapplied entries and panics if they are damaged (0.7.0, `hup`).
            Some(Unfit::Damaged) => raft.raft_log.applied == raft.raft_log.committed,
            Some(Unfit::DiskHangs | Unfit::InDoubt | Unfit::Stateless) => false,
        };
        raft.promotable()
            && !self.told_removed
            // Do not campaign while a snapshot is still unapplied: raft-rs would look for the
            // entries before the snapshot, and panic because they are missing.
            && raft.raft_log.applied + 1 >= raft.raft_log.first_index()
            && raft.raft_log.persisted == raft.raft_log.last_index()
            && self.knows_voters()
            && self.apply_lag_bytes() <= self.tuning.apply_lag_bytes_max
            // The leader needs space for the first entry of its term.
            && self.has_room_for(HEADER_LEN)
            && is_able
            && self.commit_hold() == u64::MAX
    }

    /// Shortens this candidate's election timeout after a voter has voted for another candidate.
    /// After a split vote there is no leader to wait for. The random part of the timeout is kept,
    /// so that a second split is no likelier than the first.
    pub(super) fn campaign_again_soon(&mut self) {
        if self.raft.raft.state == StateRole::Candidate {
            // Allow for outstanding votes: wait twice as long as the rejection took to arrive.
            // Granting a vote takes two disk syncs, while rejecting it takes only one.
            let votes_come = 2 * (self.raft.raft.election_elapsed + 1);
            let apart = self.rng.random_range(0..self.tuning.campaign_ticks.len());
            self.campaign_after = self.campaign_after.min(votes_come + apart);
        }
    }

    /// Reports that the peer's process has ended: nothing listens at its address. If it was the
    /// leader, this follower skips the election timeout. It campaigns within
    /// [`GroupTuning::suspicion_ticks`](super::GroupTuning::suspicion_ticks), plus `stand_back`
    /// ticks that let other replicas go first. Pre-vote makes a false alarm harmless: members that
    /// still reach the leader refuse.
    pub fn suspect(&mut self, peer: RaftId, stand_back: usize) {
        let raft = &mut self.raft.raft;
        if raft.state != StateRole::Follower || raft.leader_id != peer {
            return;
        }
        raft.leader_id = 0;
        self.measuring.leader_suspected();
        self.drawn_for = (raft.term, raft.state, 0);
        let wait = self.rng.random_range(self.tuning.suspicion_ticks.clone());
        self.campaign_after = raft.election_elapsed + wait + stand_back;
        tracing::info!(group = %self.group, leader = peer, "the leader's process has ended");
    }
}
