//! Membership changes. They are proposed like any entry and take effect when applied, but only once
//! a commit index that covers them is locally durable (invariant R10). Otherwise a restarted member
//! could campaign under the old configuration while the others use the new one.
//!
//! A change that would cost the group its quorum, or reuse a Raft ID, is rejected before it is
//! proposed. A new member joins as a learner and is promoted when it has caught up. A replaced
//! member leaves in the same entry that promotes its successor. A demoted voter stays as a learner.

use std::collections::BTreeSet;
use std::time::Duration;

use raft::eraftpb::{ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, Entry};

use raft::StateRole;

use super::change::{ChangeError, MemberChange, PROMOTE_LAG_MAX};
use super::members::{self, ADDRESS_MAX, MEMBERS_MAX};
use super::{ApplyTask, GroupCore, GroupError, Outputs};
use crate::entry;
use crate::plant::{self, Bug};
use crate::seam::{MemberInfo, Membership, Stamper};
use crate::types::{Frame, GroupId, RaftId};

/// Time without a message (three heartbeats) after which a member counts as down when a membership
/// change is checked. A member whose connection broke counts as down until its next message.
const MEMBER_SILENCE_MAX: Duration = Duration::from_millis(300);

/// Maximum distance of a new member's Raft ID above the highest one so far. All skipped IDs become
/// permanently unusable.
const ID_STEP_MAX: RaftId = 1_024;

/// Maximum number of steps in one change: each member may get a new address and be removed.
const STEPS_MAX: usize = 2 * MEMBERS_MAX;

impl<S: Stamper> GroupCore<S> {
    /// Proposes a membership change and returns the entry's index. Several steps become one joint
    /// change. `two_voters` allows a group of two voters. Another leader may still replace the
    /// entry, so only the applied membership shows success.
    ///
    /// # Errors
    /// [`ChangeError`]: nothing was proposed.
    pub fn change_membership(&mut self, steps: &[MemberChange], two_voters: bool) -> Result<u64, ChangeError> {
        self.may_change_membership(steps, two_voters)?;
        let removes_first =
            plant::on(Bug::RemoveBeforeAdd) && steps.iter().any(|it| matches!(it, MemberChange::Remove(_)));
        let taken = steps.iter().filter(|step| !removes_first || matches!(step, MemberChange::Remove(_)));
        let mut change = ConfChangeV2::default();
        change.set_changes(taken.map(|step| self.single(step)).collect::<Vec<_>>().into());
        change.set_transition(ConfChangeTransition::Auto);
        let context = members::encode(&self.members_to_record(steps));
        self.raft.propose_conf_change(context, change).map_err(|_| ChangeError::UnderWay)?;
        Ok(self.raft.raft.raft_log.last_index())
    }

    /// Checks whether this membership change would be accepted now, without proposing it.
    ///
    /// # Errors
    /// [`ChangeError`]: why not.
    pub fn may_change_membership(&self, steps: &[MemberChange], two_voters: bool) -> Result<(), ChangeError> {
        self.check_no_change()?;
        self.judge(steps, two_voters)
    }

    /// Checks that this replica serves as leader and that no change of members, data format level
    /// or leader is in progress. Each change is validated against the result of the previous one.
    pub(super) fn check_no_change(&self) -> Result<(), ChangeError> {
        if !self.serves_now() {
            return Err(ChangeError::NotLeader { leader: self.known_leader() });
        }
        let busy = self.raft.raft.has_pending_conf() || !self.conf_indexes.is_empty() || self.membership.is_joint();
        if busy || self.is_stepping() || self.raft.raft.lead_transferee.is_some() || self.transfer_to.is_some() {
            return Err(ChangeError::UnderWay);
        }
        Ok(())
    }

    fn single(&self, step: &MemberChange) -> ConfChangeSingle {
        let (kind, node_id) = match step {
            MemberChange::AddLearner(id, _) | MemberChange::Demote(id) => (ConfChangeType::AddLearnerNode, *id),
            MemberChange::Promote(id) => (ConfChangeType::AddNode, *id),
            MemberChange::Remove(id) => (ConfChangeType::RemoveNode, *id),
            // To change a learner's addresses, add it again as a learner. The raft-rs configuration
            // then stays the same.
            MemberChange::Move(id, _) if self.membership.learners.contains(id) => (ConfChangeType::AddLearnerNode, *id),
            MemberChange::Move(id, _) => (ConfChangeType::AddNode, *id),
        };
        let mut change = ConfChangeSingle { node_id, ..ConfChangeSingle::default() };
        change.set_change_type(kind);
        change
    }

    /// Returns the members to record in the entry: new ones, moved ones, and founding members whose
    /// addresses are not in the log yet.
    fn members_to_record(&self, steps: &[MemberChange]) -> Vec<(RaftId, MemberInfo)> {
        let mut told = self.membership.members.clone();
        told.retain(|_, info| info.peer.is_empty());
        for (id, info) in &mut told {
            if let Some(known) = self.addresses.get(id) {
                (info.peer, info.client) = (known.peer.clone(), known.client.clone());
            }
        }
        for step in steps {
            if let MemberChange::AddLearner(id, info) | MemberChange::Move(id, info) = step {
                told.insert(*id, info.clone());
            }
        }
        told.into_iter().collect()
    }

    /// Validates a change. A change that cannot be applied must be rejected here: once committed,
    /// it would stop every member.
    fn judge(&self, steps: &[MemberChange], two_voters: bool) -> Result<(), ChangeError> {
        let now = &self.membership;
        if steps.is_empty() {
            return Err(ChangeError::Empty);
        }
        if steps.len() > STEPS_MAX {
            return Err(ChangeError::TooMany);
        }
        let next = now.highest.saturating_add(1);
        let mut voters: BTreeSet<RaftId> = now.voters.iter().copied().collect();
        let mut members = now.ids();
        let member = |id: &RaftId| now.contains(*id).then_some(()).ok_or(ChangeError::NotAMember(*id));
        for step in steps {
            match step {
                MemberChange::AddLearner(id, info) => {
                    check_addresses(info)?;
                    if let Some((known, _)) = now.members.iter().find(|(_, known)| known.replica == info.replica) {
                        return Err(ChangeError::KnownReplica { replica: info.replica, id: *known });
                    }
                    if *id <= now.highest && !plant::on(Bug::RaftIdReused) {
                        return Err(ChangeError::UsedId { id: *id, next });
                    }
                    if *id > now.highest.saturating_add(ID_STEP_MAX) {
                        return Err(ChangeError::FarId { id: *id, next });
                    }
                    self.check_program(*id)?;
                    members.insert(*id);
                }
                MemberChange::Promote(id) => {
                    member(id)?;
                    if !now.learners.contains(id) {
                        return Err(ChangeError::NotALearner(*id));
                    }
                    self.check_program(*id)?;
                    self.check_lag(*id)?;
                    voters.insert(*id);
                }
                MemberChange::Demote(id) => {
                    member(id)?;
                    if !now.voters.contains(id) {
                        return Err(ChangeError::NotAVoter(*id));
                    }
                    voters.remove(id);
                }
                MemberChange::Remove(id) => {
                    member(id)?;
                    voters.remove(id);
                    members.remove(id);
                }
                MemberChange::Move(id, info) => {
                    member(id)?;
                    check_addresses(info)?;
                    if let Some(known) = now.members.get(id).filter(|known| known.replica != info.replica) {
                        let (known, replica) = (known.replica, info.replica);
                        return Err(ChangeError::OtherReplica { id: *id, known, replica });
                    }
                }
            }
        }
        if members.len() > MEMBERS_MAX {
            return Err(ChangeError::TooMany);
        }
        if voters.is_empty() {
            return Err(ChangeError::NobodyLeft);
        }
        if voters.len() == 2 && now.voters.len() != 2 && !two_voters {
            return Err(ChangeError::TwoVoters);
        }
        let missing: Vec<RaftId> = voters.iter().copied().filter(|id| !self.is_there(*id)).collect();
        let (alive, needed) = (voters.len() - missing.len(), voters.len() / 2 + 1);
        if alive < needed {
            return Err(ChangeError::NoQuorum { voters: voters.len(), alive, needed, missing });
        }
        Ok(())
    }

    /// Checks that a learner has nearly the whole log and knows that it is a member. Until it
    /// knows, it does not vote, so a group that counts on its vote could not elect a leader.
    fn check_lag(&self, id: RaftId) -> Result<(), ChangeError> {
        let progress = self.raft.raft.prs().get(id).ok_or(ChangeError::NotAMember(id))?;
        let lag = self.lag_bytes(progress.matched);
        let knows = progress.committed_index >= self.changed_at || plant::on(Bug::JoinerVotes);
        if lag >= PROMOTE_LAG_MAX || progress.matched == 0 || !knows || !self.is_there(id) {
            return Err(ChangeError::Behind { id, lag });
        }
        Ok(())
    }

    /// Estimates the number of log bytes after index `matched`, without disk reads. The result is
    /// at most 64 KiB too high.
    pub(super) fn lag_bytes(&self, matched: u64) -> u64 {
        let tail = self.raft.store().tail();
        if matched >= tail.index {
            return 0;
        }
        let from = self.raft.store().view().near(matched).map_or(0, |at| at.pos.0);
        tail.end().0.saturating_sub(from)
    }

    pub(super) fn is_there(&self, id: RaftId) -> bool {
        id == self.raft_id
            || self.heard.get(&id).is_some_and(|at| self.clock.mono.saturating_sub(*at) <= MEMBER_SILENCE_MAX)
    }

    /// Returns the index of the second-to-last membership change in the log. That entry must be
    /// committed, because a change is proposed only after the previous one is applied.
    ///
    /// A replica that lost its commit index in a power cut needs this bound. It could otherwise
    /// campaign under an old membership and win with the votes of removed members.
    pub(super) fn proven_by_changes(&self) -> u64 {
        // The injected bug `ConfCommitNotSynced`, which the simulator must detect, skips the sync
        // of the commit index. It must disable this second safeguard too, or the bug would have no
        // effect.
        if plant::on(Bug::ConfCommitNotSynced) {
            return 0;
        }
        self.conf_indexes.iter().rev().nth(1).copied().unwrap_or(0)
    }

    /// Advances the commit index to [`GroupCore::proven_commit`], but never past a damaged part of
    /// the log.
    pub(super) fn commit_proven_index(&mut self) {
        let proven = self.proven_commit().min(self.commit_hold()).min(self.last_index());
        self.raft.raft.raft_log.commit_to(proven);
    }

    /// Returns the applied membership.
    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Whether this replica was created to join a group that has not added it yet.
    pub fn is_joining(&self) -> bool {
        self.meta.joining
    }

    /// Whether this replica has been removed, according to its applied membership or to another
    /// member.
    pub fn is_removed(&self) -> bool {
        // An outdated membership may lack this replica because it was added later.
        self.told_removed || (!self.meta.joining && self.membership.has_removed(self.raft_id))
    }

    /// Records that member `by` reports this replica as removed from the group, so that this
    /// replica stops campaigning. The replica may never have received the log entry that removed
    /// it, because the leader does not send to non-members.
    pub fn told_removed(&mut self, by: RaftId) {
        if !self.told_removed {
            self.told_removed = true;
            tracing::warn!(group = %self.group, raft_id = self.raft_id, by,
                "this replica was removed from its group and no longer takes part: a node that follows the \
                 balancer deletes it; on any other node, remove its folder and its section of the config file");
        }
    }

    /// Ends this replica's part in its group, which the group `by` has replaced in a forced
    /// recovery. The replica no longer leads, votes or takes entries, and its log stays as it is.
    pub fn retire(&mut self, by: GroupId) {
        if std::mem::replace(&mut self.retired, true) {
            return;
        }
        tracing::error!(group = %self.group, raft_id = self.raft_id, %by,
            "a recovery has replaced this replica's group, so the replica has stopped serving and keeps its data: \
             see \"Old machines return\" in docs/recovery.md");
        let term = self.raft.raft.term;
        self.raft.raft.become_follower(term, 0);
        self.alone_since = Some(self.clock.mono);
        self.heard.clear();
    }

    /// Whether [`Self::retire`] has ended this replica's part in its group.
    pub fn is_retired(&self) -> bool {
        self.retired
    }

    /// Proposes to leave a joint configuration. raft-rs does that by itself only if the leader
    /// applies the joint change, so a leader elected afterwards needs this call.
    pub(super) fn leave_joint(&mut self) {
        if self.membership.voters_outgoing.is_empty() || !self.serves_now() || self.raft.raft.has_pending_conf() {
            return;
        }
        // Ignore the error: raft-rs drops proposals during a leadership transfer. A later iteration
        // of the raft loop tries again.
        let _ = self.raft.propose_conf_change(Vec::new(), ConfChangeV2::default());
    }

    /// Hands committed entries to the apply thread in order. Stops at a change of membership or
    /// data format level that must first be recorded in the meta file.
    pub(super) fn drain_backlog(&mut self, out: &mut Outputs<S>) -> Result<(), GroupError> {
        let mut frames = Vec::new();
        while let Some(entry) = self.backlog.front() {
            let changes_members = entry::is_conf_change(entry);
            if changes_members && self.conf_commit_durable < entry.index && !plant::on(Bug::ConfCommitNotSynced) {
                break;
            }
            let content = entry::content(entry).map_err(|error| self.placement(error.into()))?;
            if self.awaits_level(&content, out)? {
                break;
            }
            let entry = self.backlog.pop_front().expect("the front was just checked");
            let membership = if changes_members { Some(self.apply_conf_change(&entry, out)?) } else { None };
            let at = self.raft.store().frame_at(entry.index).map_err(|failure| self.placement(failure))?;
            assert_eq!(at.term, entry.term, "committed entry {} has a frame of another term", entry.index);
            assert_eq!(entry.index, self.handed_to_apply + 1, "apply gets every entry once, in order");
            self.handed_to_apply = entry.index;
            frames.push((
                Frame { at, kind: content.kind, records: content.records, payload: content.payload },
                membership,
            ));
        }
        if !frames.is_empty() {
            out.applies.push(ApplyTask { frames, restore: None });
        }
        Ok(())
    }

    fn apply_conf_change(&mut self, entry: &Entry, out: &mut Outputs<S>) -> Result<Membership, GroupError> {
        let refused = |reason: String| GroupError::Membership { group: self.group, index: entry.index, reason };
        let change = entry::conf_change(entry).map_err(refused)?;
        let told = members::decode(&entry.context).map_err(refused)?;
        let removed = change.changes.iter().find(|it| it.get_change_type() == ConfChangeType::RemoveNode);
        let mut membership = match removed {
            Some(removed) if plant::on(Bug::RemovedStillCounts) && change.changes.len() == 1 => {
                let mut left = self.membership.clone();
                left.voters.retain(|id| *id != removed.node_id);
                left.learners.retain(|id| *id != removed.node_id);
                left
            }
            _ => {
                let state = self.raft.apply_conf_change(&change);
                let state = state.map_err(|error| GroupError::Membership {
                    group: self.group,
                    index: entry.index,
                    reason: error.to_string(),
                })?;
                let membership = members::conf_state_membership(&state);
                self.raft.mut_store().set_conf_state(state);
                membership
            }
        };
        membership.members = std::mem::take(&mut self.membership.members);
        membership.highest = self.membership.highest;
        if plant::on(Bug::RaftIdReused) {
            told.iter().for_each(|(id, _)| drop(membership.members.remove(id)));
        }
        members::take_in(&mut membership, told).map_err(|reason| GroupError::Membership {
            group: self.group,
            index: entry.index,
            reason,
        })?;
        self.conf_indexes.remove(&entry.index);
        self.changed_at = entry.index;
        self.membership = membership;
        self.heard.retain(|id, _| self.membership.contains(*id));
        self.meta.joining &= !self.membership.contains(self.raft_id);
        out.membership = Some(self.membership.clone());
        let raft = &mut self.raft.raft;
        if raft.state == StateRole::Leader && !raft.promotable() {
            // A leader that is no longer a voter must step down here. raft-rs 0.7 would keep
            // leading and panic at the next commit, when it looks for its own progress.
            tracing::info!(group = %self.group, term = raft.term, "stepping down: this replica is no longer a voter");
            let term = raft.term;
            raft.become_follower(term, 0);
        }
        self.draw_election_timeout();
        let Membership { voters, learners, voters_outgoing, .. } = &self.membership;
        tracing::info!(group = %self.group, index = entry.index, ?voters, ?learners, ?voters_outgoing, "membership changed");
        if self.is_removed() {
            tracing::warn!(group = %self.group, raft_id = self.raft_id,
                "this replica was removed from its group and no longer takes part: a node that follows the \
                 balancer deletes it; on any other node, remove its folder and its section of the config file");
        }
        Ok(self.membership.clone())
    }
}

fn check_addresses(info: &MemberInfo) -> Result<(), ChangeError> {
    for address in [&info.peer, &info.client] {
        let port = address.rsplit_once(':').filter(|(host, _)| !host.is_empty()).map(|(_, port)| port.parse::<u16>());
        if address.len() > ADDRESS_MAX || !matches!(port, Some(Ok(1..))) {
            return Err(ChangeError::BadAddress(address.clone()));
        }
    }
    Ok(())
}
