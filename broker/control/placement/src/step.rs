//! The next change of members that a group's leader makes.

use crate::layout::{Group, GroupState, Member, Newcomer, voter_ids};
use crate::plant::{self, Bug};
use crate::report::GroupView;

/// A change of a group's members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Adds the replica as a learner, with the next Raft id.
    AddLearner(Newcomer),
    /// Makes one joint change. The caller waits until `promote` has caught up, and hands the
    /// leadership over if `remove` is the leader.
    Change {
        /// The learner that becomes a voter.
        promote: Option<u64>,
        /// The member that leaves.
        remove: Option<u64>,
    },
}

/// Returns the leader's next step. `group` comes from the layout in the group's own log, which may
/// lag but never goes back.
pub fn member_step(group: &Group, view: &GroupView) -> Option<Step> {
    if view.id != group.id || view.is_changing || group.state == GroupState::Retired {
        return None;
    }
    let is_named = |member: &Member| group.newcomers().iter().any(|it| it.replica == member.replica);
    if let Some(stray) = view.members.iter().find(|it| !it.votes && it.is_ordered() && !is_named(it)) {
        return Some(Step::Change { promote: None, remove: Some(stray.raft_id) });
    }
    let moving = group.moving.as_ref().filter(|moving| moving.voters == voter_ids(&view.members))?;
    let Some(newcomer) = &moving.joins else {
        // While another voter is down, the group needs the vote of the one that is to leave.
        let leaver = moving.leaves?;
        let is_spare = !view.hears(leaver) || moving.voters.iter().all(|id| view.hears(*id));
        return is_spare.then_some(Step::Change { promote: None, remove: Some(leaver) });
    };
    match view.members.iter().find(|member| member.replica == newcomer.replica) {
        Some(_) if plant::on(Bug::RemoveBeforeAdd) => Some(Step::Change { promote: None, remove: moving.leaves }),
        Some(learner) => (!learner.votes && view.hears(learner.raft_id))
            .then_some(Step::Change { promote: Some(learner.raft_id), remove: moving.leaves }),
        // An operator has removed the learner. Its replica cannot return under another Raft id.
        None if group.members.iter().any(|member| member.replica == newcomer.replica) => None,
        None => Some(Step::AddLearner(newcomer.clone())),
    }
}
