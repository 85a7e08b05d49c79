//! Changes the members or the leader of a Raft group.
//!
//! Each change finds the leader by asking the replicas, and retries if the leader changes. A change
//! is complete when the leader's applied membership shows it, so an interrupted change can safely
//! be repeated. Each change returns the leader's status afterwards.

use std::time::{Duration, Instant};

use ledgermq_client::Admin;
use ledgermq_net::wait::Wait;
use ledgermq_protocol::membership::{MembershipChange, Newcomer};
use ledgermq_protocol::raft_status::{Member, RaftStatus};
use ledgermq_protocol::remoting::response_code::ResponseCode;
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::member_name::MemberName;
use crate::nodes::{Asker, LEADER_TIMEOUT, leader, status_at};

/// Lag, in bytes of log, that a learner must stay below to be promoted.
const LAG_MAX: u64 = 4 << 20;

/// Time for which a learner must stay below `LAG_MAX` before it is promoted.
const CAUGHT_UP_FOR: Duration = Duration::from_secs(3);

/// Maximum number of consecutive status polls in which a learner may appear inactive. A healthy
/// learner can appear so briefly, because the leader resets its followers' "recently active" flags
/// twice a second. The number assumes the usual pause of a [`Wait`].
const INACTIVE_POLLS_MAX: u32 = 4;

/// Returns the Raft id of each named member.
pub async fn ids(admin: &Admin, group: &str, names: &[MemberName]) -> Result<Vec<u64>> {
    ids_in(&leader(admin, group).await?.1, names)
}

fn ids_in(status: &RaftStatus, names: &[MemberName]) -> Result<Vec<u64>> {
    names.iter().map(|name| name.id(status)).collect()
}

/// Transfers the leadership of `group` to member `to`, or to a member of the leader's choice.
pub async fn hand_over(admin: &Admin, group: &str, to: Option<u64>) -> Result<RaftStatus> {
    let (address, RaftStatus { term: before, .. }) = leader(admin, group).await?;
    admin.transfer_leadership(&address, to).await.map_err(Error::of_order)?;
    let mut wait = Wait::up_to(LEADER_TIMEOUT, format!("the new leader of {group}"));
    loop {
        let (_, status) = leader(admin, group).await?;
        // Wait for a new term only if no target was named: the term does not change if `to` is
        // already the leader.
        if to.map_or(status.term > before, |to| status.raft_id == to) {
            return Ok(status);
        }
        if wait.pause().await.is_err() {
            return Err(Error::NotHandedOver { group: group.to_owned(), leader: status.raft_id });
        }
    }
}

/// Changes a member's Raft address `peer`, its address for clients, or both.
pub async fn move_member(
    admin: &Admin,
    group: &str,
    name: &MemberName,
    peer: Option<String>,
    client: Option<String>,
) -> Result<RaftStatus> {
    let (_, now) = leader(admin, group).await?;
    let id = name.id(&now)?;
    let old = now.member(id).cloned().ok_or_else(|| Error::NoMemberToMove { group: group.to_owned(), id })?;
    let wanted = Member { peer: peer.unwrap_or(old.peer), client: client.unwrap_or(old.client), ..old };
    let Member { raft_id, replica, peer, client } = wanted.clone();
    let moves = vec![Newcomer { raft_id, replica, peer, client }];
    let done = |now: &RaftStatus| now.member(id) == Some(&wanted);
    change(admin, group, &MembershipChange { moves, ..MembershipChange::default() }, done).await
}

/// Adds the running replica at `address` as a learner, unless it is already a member. Also returns
/// its Raft id.
pub async fn add_learner(admin: &Admin, group: &str, address: &str) -> Result<(u64, RaftStatus)> {
    let unknown = |error| Error::NewNodeUnknown { address: address.to_owned(), source: Box::new(error) };
    let RaftStatus { raft_id, replica, peer_address: peer, client_address: client, .. } =
        status_at(admin, group, address).await.map_err(unknown)?;
    let learners = vec![Newcomer { raft_id, replica: replica.clone(), peer, client }];
    let known = |now: &RaftStatus| now.member(raft_id).is_some_and(|it| it.replica == replica);
    Ok((raft_id, change(admin, group, &MembershipChange { learners, ..MembershipChange::default() }, known).await?))
}

/// Adds a replica that does not run yet as a learner, unless it is one already. Also returns its
/// Raft id. If another replica takes the next Raft id first, the call fails and may be repeated.
pub async fn add_new_learner(
    admin: &impl Asker,
    group: &str,
    replica: &str,
    peer: &str,
    client: &str,
) -> Result<(u64, RaftStatus)> {
    let id_in = |now: &RaftStatus| now.members.iter().find(|it| it.replica == replica).map(|own| own.raft_id);
    let raft_id = leader(admin, group).await?.1.highest_raft_id.saturating_add(1);
    let new = Newcomer { raft_id, replica: replica.to_owned(), peer: peer.to_owned(), client: client.to_owned() };
    let asked = MembershipChange { learners: vec![new], ..MembershipChange::default() };
    let status = change(admin, group, &asked, |now| id_in(now).is_some()).await?;
    let id = id_in(&status).expect("the change is done");
    // A voter has stored a vote and entries, so its folder must not be created again.
    if status.learners.contains(&id) { Ok((id, status)) } else { Err(Error::HasVoted(id)) }
}

/// Promotes learners to voters once they have caught up. `two_voters` permits a group of exactly
/// two voters, which stops when either fails.
pub async fn promote(
    admin: &Admin,
    group: &str,
    ids: &[u64],
    timeout: Duration,
    two_voters: bool,
) -> Result<RaftStatus> {
    wait_until_caught_up(admin, group, ids, timeout).await?;
    let asked = MembershipChange { promote: ids.to_vec(), two_voters, ..MembershipChange::default() };
    change(admin, group, &asked, |now| ids.iter().all(|id| is_voter(now, *id))).await
}

/// A planned removal of members, which cannot be undone.
#[derive(Debug, Clone)]
pub struct Removal {
    group: String,
    /// The Raft ids of the members that leave.
    pub ids: Vec<u64>,
    /// Those of the ids that have left already. They are no error, so a removal can be repeated.
    pub gone: Vec<u64>,
}

impl Removal {
    /// Looks the members up, and changes nothing.
    pub async fn plan(admin: &Admin, group: &str, names: &[MemberName]) -> Result<Removal> {
        let (_, now) = leader(admin, group).await?;
        let (group, ids) = (group.to_owned(), ids_in(&now, names)?);
        if let Some(&id) = ids.iter().find(|id| !(1..=now.highest_raft_id).contains(id)) {
            return Err(Error::NeverMember { group, id });
        }
        Ok(Removal { group, gone: ids.iter().copied().filter(|id| !is_member(&now, *id)).collect(), ids })
    }

    /// Removes the members in one membership change. `two_voters` is as for [`promote`].
    pub async fn execute(&self, admin: &Admin, two_voters: bool) -> Result<RaftStatus> {
        let asked = MembershipChange { remove: self.ids.clone(), two_voters, ..MembershipChange::default() };
        change(admin, &self.group, &asked, |now| !self.ids.iter().any(|id| is_member(now, *id))).await
    }
}

/// Returns the Raft id of the member `old` that `new` is to replace, for [`replace_member`].
pub async fn replaced_id(admin: &Admin, group: &str, old: &MemberName, new: &str) -> Result<u64> {
    // The new replica may run at the old one's address, and may be a member already.
    let new = match new.parse() {
        Ok(id) => Some(id),
        Err(_) => status_at(admin, group, new).await.ok().map(|status| status.raft_id),
    };
    let (_, now) = leader(admin, group).await?;
    let id = old.id_except(&now, new)?.ok_or_else(|| Error::NoOtherMemberAt(old.to_string()))?;
    // Refuse a wrong id before the learner is added. A finished replacement may be repeated.
    if !is_member(&now, id) && !new.is_some_and(|new| is_voter(&now, new)) {
        return Err(Error::NoMemberToReplace { group: group.to_owned(), id });
    }
    Ok(id)
}

/// Replaces member `old` with `new`, which is a learner's Raft id or the client address of a new
/// node.
pub async fn replace_member(admin: &Admin, group: &str, old: u64, new: &str, timeout: Duration) -> Result<RaftStatus> {
    let new = match new.parse() {
        Ok(id) => id,
        Err(_) => add_learner(admin, group, new).await?.0,
    };
    let done = |now: &RaftStatus| is_voter(now, new) && !is_member(now, old);
    let (_, now) = leader(admin, group).await?;
    if !done(&now) {
        if !is_member(&now, old) {
            return Err(Error::NoMemberToReplace { group: group.to_owned(), id: old });
        }
        wait_until_caught_up(admin, group, &[new], timeout).await?;
    }
    let asked = MembershipChange { promote: vec![new], remove: vec![old], ..MembershipChange::default() };
    change(admin, group, &asked, done).await
}

/// The place that a joining replica takes in its group.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Seat {
    /// The Raft ids of the members that leave.
    pub replaces: Vec<u64>,
    /// The number of voters beyond which the replica must not enlarge the group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub voters_max: Option<usize>,
}

impl Seat {
    /// Whether the group has all its voters without the replica, and none of them is to leave. The
    /// balancer or an operator has then replaced the lost voter first.
    fn is_taken(&self, now: &RaftStatus) -> bool {
        let has_all_voters = self.voters_max.is_some_and(|max| now.voters.len() >= max);
        !now.joint && has_all_voters && !self.replaces.iter().any(|id| is_voter(now, *id))
    }

    /// Whether a replica that is no member yet has nothing to do in the group.
    pub fn is_needless(&self, now: &RaftStatus) -> bool {
        self.is_taken(now) && !self.replaces.iter().any(|id| is_member(now, *id))
    }

    /// Makes learner `new` a voter once it has caught up, or removes it if its seat is taken. The
    /// same membership change removes the replaced members.
    pub async fn take(&self, admin: &impl Asker, group: &str, new: u64, timeout: Duration) -> Result<RaftStatus> {
        let (_, before) = leader(admin, group).await?;
        let has_withdrawn = self.is_taken(&before) && !is_member(&before, new);
        // The wait also lets the balancer see the learner, so its node will delete it if it leaves.
        if !is_voter(&before, new) && !has_withdrawn {
            wait_until_caught_up(admin, group, &[new], timeout).await?;
        }
        let (_, now) = leader(admin, group).await?;
        if now.joint {
            return Err(Error::MembersChanging(group.to_owned()));
        }
        // The leader refuses the whole change if a replaced member has left meanwhile.
        let asked = self.change_for(new, &now);
        let is_done = |now: &RaftStatus| {
            asked.promote.iter().all(|id| is_voter(now, *id)) && !asked.remove.iter().any(|id| is_member(now, *id))
        };
        change(admin, group, &asked, is_done).await
    }

    /// Returns the membership change that ends the join of the replica `new`.
    fn change_for(&self, new: u64, now: &RaftStatus) -> MembershipChange {
        let mut promote = Vec::new();
        let mut remove = self.replaces.clone();
        if !is_voter(now, new) {
            if self.is_taken(now) { remove.push(new) } else { promote.push(new) }
        }
        remove.retain(|id| is_member(now, *id));
        MembershipChange { promote, remove, two_voters: true, ..MembershipChange::default() }
    }
}

fn is_voter(status: &RaftStatus, id: u64) -> bool {
    !status.joint && status.voters.contains(&id)
}

fn is_member(status: &RaftStatus, id: u64) -> bool {
    status.joint || status.voters.contains(&id) || status.learners.contains(&id)
}

/// Sends a membership change to the leader, retrying until `done` holds for the leader's status.
async fn change(
    admin: &impl Asker,
    group: &str,
    asked: &MembershipChange,
    done: impl Fn(&RaftStatus) -> bool,
) -> Result<RaftStatus> {
    let mut wait = Wait::up_to(LEADER_TIMEOUT, format!("the change of the members of {group}"));
    let mut is_proposed = false;
    let error = loop {
        let (address, status) = match leader(admin, group).await {
            Ok(found) => found,
            Err(error) => break error,
        };
        if done(&status) {
            return Ok(status);
        }
        let Err(error) = admin.change_membership(&address, asked).await else {
            is_proposed = true;
            continue;
        };
        is_proposed |= error.outcome_unknown() || error.code() == Some(ResponseCode::SYSTEM_ERROR);
        // Retrying cannot fix an invalid parameter.
        if error.code() == Some(ResponseCode::INVALID_PARAMETER) || wait.pause().await.is_err() {
            break Error::of_order(error);
        }
    };
    Err(if is_proposed { Error::MembersUnconfirmed(Box::new(error)) } else { error })
}

/// Waits until the learners have stayed within `LAG_MAX` of the leader for `CAUGHT_UP_FOR`.
async fn wait_until_caught_up(admin: &impl Asker, group: &str, learners: &[u64], timeout: Duration) -> Result<()> {
    let mut wait = Wait::up_to(timeout, format!("the learners of {group} to catch up"));
    let mut near_since = None;
    let mut silent = 0;
    loop {
        let (_, status) = leader(admin, group).await?;
        let mut why = None;
        let mut heard = true;
        for id in learners {
            if !is_member(&status, *id) {
                return Err(Error::NoMemberToPromote { group: group.to_owned(), id: *id });
            }
            let peer = status.peer(*id);
            let lag = peer.map(|peer| peer.lag_bytes);
            heard &= peer.is_some_and(|peer| peer.active);
            if lag.is_none_or(|lag| lag >= LAG_MAX) || peer.is_none_or(|peer| peer.matched == 0) {
                why = Some(match lag {
                    Some(lag) => format!("{id} lacks {} MiB of log", lag >> 20),
                    None => format!("the leader does not know how far the log of {id} reaches"),
                });
            }
        }
        silent = if heard { 0 } else { silent + 1 };
        if silent > INACTIVE_POLLS_MAX {
            why = Some("a learner does not answer the leader".to_owned());
        }
        match &why {
            None => {
                if near_since.get_or_insert_with(Instant::now).elapsed() >= CAUGHT_UP_FOR {
                    return Ok(());
                }
            }
            Some(_) => near_since = None,
        }
        if wait.pause().await.is_err() {
            let why = why.unwrap_or_else(|| "the lag has not stayed low for long enough".to_owned());
            return Err(Error::NotCaughtUp { waited: timeout, why });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use ledgermq_client::CallError;
    use ledgermq_protocol::membership::NewMembership;
    use ledgermq_protocol::raft_status::{NodeStatus, role};

    use super::*;

    fn refusal(code: i32, outcome_unknown: bool) -> CallError {
        CallError::Refused { addr: "a:1".into(), code, remark: "no".into(), outcome_unknown }
    }

    /// A group that answers one change with an error, and cannot be found afterwards.
    struct Vanishing(Cell<Option<CallError>>, Cell<bool>);

    impl Asker for Vanishing {
        async fn members_of(&self, _: &str) -> Result<Vec<String>, CallError> {
            let is_gone = self.1.replace(true);
            if is_gone { Err(refusal(ResponseCode::SYSTEM_BUSY, false)) } else { Ok(vec!["a:1".into()]) }
        }

        async fn node_status(&self, _: &str) -> Result<NodeStatus, CallError> {
            let mut leader = RaftStatus::default();
            (leader.broker_name, leader.role) = ("a".into(), role::LEADER.into());
            Ok(NodeStatus { groups: vec![leader] })
        }

        async fn change_membership(&self, _: &str, _: &MembershipChange) -> Result<NewMembership, CallError> {
            Err(self.0.take().unwrap())
        }
    }

    fn group_of(voters: &[u64], learners: &[u64]) -> RaftStatus {
        let mut status = RaftStatus::default();
        (status.voters, status.learners) = (voters.to_vec(), learners.to_vec());
        status
    }

    /// Replica 9 was planned in the place of member 1, in a group of three voters.
    #[test]
    fn a_replacement_never_enlarges_a_group() {
        let seat = Seat { replaces: vec![1], voters_max: Some(3) };
        let cases: [(&str, RaftStatus, &[u64], &[u64]); 6] = [
            ("as planned", group_of(&[1, 2, 3], &[9]), &[9], &[1]),
            ("the balancer was first", group_of(&[2, 3, 4], &[9]), &[], &[9]),
            ("an operator has removed the member", group_of(&[2, 3], &[9]), &[9], &[]),
            ("an operator has added a voter", group_of(&[1, 2, 3, 4], &[9]), &[9], &[1]),
            ("repeated after the promotion", group_of(&[2, 3, 9], &[]), &[], &[]),
            ("repeated after the withdrawal", group_of(&[2, 3, 4], &[]), &[], &[]),
        ];
        for (case, now, promote, remove) in cases {
            let change = seat.change_for(9, &now);
            assert_eq!((&change.promote[..], &change.remove[..]), (promote, remove), "{case}");
        }
        assert!(seat.is_needless(&group_of(&[2, 3, 4], &[])));
        assert!(!seat.is_needless(&group_of(&[2, 3], &[])));
        assert!(!Seat::default().is_needless(&group_of(&[2, 3, 4], &[])), "a further member is always wanted");
        let repeated = Seat { replaces: vec![1, 5], ..seat };
        assert!(!repeated.is_needless(&group_of(&[2, 3, 4], &[5])), "nobody else removes that learner");
    }

    /// A later error must not hide that an earlier attempt may have changed the members.
    #[tokio::test]
    async fn a_change_that_may_be_in_the_log_stays_in_doubt() {
        for (answer, is_in_doubt) in [
            (refusal(ResponseCode::SERVICE_NOT_AVAILABLE, true), true),
            (refusal(ResponseCode::SYSTEM_ERROR, false), true),
            (refusal(ResponseCode::SERVICE_NOT_AVAILABLE, false), false),
            (refusal(ResponseCode::INVALID_PARAMETER, false), false),
        ] {
            let group = Vanishing(Cell::new(Some(answer)), Cell::new(false));
            let error = change(&group, "a", &MembershipChange::default(), |_| false).await.unwrap_err();
            assert_eq!(crate::error::is_in_doubt(&error), is_in_doubt, "{error}");
        }
    }
}
