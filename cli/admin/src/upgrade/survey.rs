//! Works out the progress of a cluster upgrade from the status of the replicas, which may run any
//! release.

use std::collections::BTreeMap;

use ledgermq_dledger::Program;
use ledgermq_dledger::group::StepError;
use ledgermq_dledger::log::meta::LEVEL;
use ledgermq_protocol::raft_status::{self, RaftStatus};
use serde::Serialize;

use crate::replicas::Replicas;

/// A replica's status, and the address at which the replica has answered.
type Answer<'a> = (&'a RaftStatus, &'a str);

/// Version of the first release, the only one that does not report its version.
const FIRST_RELEASE: &str = "0.1.0";

/// The upgrade status of one Raft group.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Group {
    /// The name of the group.
    pub group: String,
    /// Highest data format level that a member of the group has applied, or `None` if no member
    /// responds.
    pub level: Option<u32>,
    /// Data format level of the newest release that is running, if the group is below that level.
    pub next_level: Option<u32>,
    /// Reasons why the group cannot be raised to the next data format level.
    pub holds: Vec<String>,
    /// The members that the group knows.
    pub members: Vec<Member>,
}

/// Upgrade status of one member. A field is `None` if neither the member nor its leader reports it.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Member {
    /// The member's Raft id.
    pub raft_id: u64,
    /// The member's client address.
    pub address: String,
    /// The data format level that the member has applied.
    pub level: Option<u32>,
    /// The highest data format level that the member's executable supports.
    pub program_level: Option<u32>,
    /// The release of the member's executable.
    pub release: Option<String>,
}

impl Group {
    /// Whether all responding members have applied the group's data format level.
    pub(super) fn is_settled(&self) -> bool {
        self.members.iter().all(|member| member.level.is_none() || member.level == self.level)
    }
}

/// Builds the upgrade status of each group from its replicas' statuses, sorted by group name.
pub(super) fn groups(found: &Replicas) -> Vec<Group> {
    // The name server may not list a group that has no leader, but its nodes report it.
    let mut by_name: BTreeMap<&str, Vec<Answer<'_>>> = found.hosted.iter().map(|name| (&**name, Vec::new())).collect();
    for replica in &found.replicas {
        by_name.entry(&replica.broker_name).or_default().extend(replica.status().zip(replica.address.as_deref()));
    }
    let newest =
        by_name.values().flatten().filter_map(|(status, _)| valid(status.program_level?)).fold(LEVEL, u32::max);
    by_name.into_iter().map(|(name, answers)| group(name.to_owned(), &answers, newest)).collect()
}

fn group(name: String, answers: &[Answer<'_>], newest: u32) -> Group {
    let statuses = || answers.iter().map(|(status, _)| *status);
    let leader = statuses().filter(|it| it.is_leader()).max_by_key(|it| it.term);
    let informed = leader.or_else(|| statuses().max_by_key(|it| it.applied));
    let members: Vec<Member> =
        informed.iter().flat_map(|status| status.members.iter().map(|it| member(it, answers, status))).collect();
    let level = members.iter().filter_map(|member| member.level).max();
    let next_level = (level < Some(newest)).then_some(newest);
    let holds = match leader {
        _ if next_level.is_none() => Vec::new(),
        Some(leader) if leader.program_level == Some(newest) => leader.step_holds.clone(),
        Some(_) => members.iter().filter_map(|member| hold(member, newest)).map(|hold| hold.to_string()).collect(),
        None => vec!["the group has no leader: start a majority of its members".to_owned()],
    };
    Group { group: name, level, next_level, holds, members }
}

/// Returns why this member blocks the upgrade, if it does. Used when the leader runs an older
/// release and cannot judge that itself.
fn hold(member: &Member, newest: u32) -> Option<StepError> {
    let id = member.raft_id;
    match member.program_level {
        Some(level) => (level < newest).then_some(StepError::Old { id, level }),
        None if member.level.is_some() => Some(StepError::Invalid(id)),
        None => Some(StepError::Down(id)),
    }
}

fn member(listed: &raft_status::Member, answers: &[Answer<'_>], leader: &RaftStatus) -> Member {
    let own = answers.iter().find(|(status, _)| status.raft_id == listed.raft_id);
    // If the member did not respond, use what its leader reports about it: a learner may be
    // unreachable for this command but still connected to the leader.
    let as_peer = leader.peer(listed.raft_id).filter(|peer| peer.program_level.is_some());
    let (program_level, release) = match (own, as_peer) {
        (Some((own, _)), _) => (own.program_level, own.release.as_deref()),
        (None, Some(peer)) => (peer.program_level, peer.release.as_deref()),
        (None, None) => (None, None),
    };
    let program_level = program_level.and_then(valid);
    Member {
        raft_id: listed.raft_id,
        address: own.map_or(listed.client.as_str(), |(_, address)| address).to_owned(),
        level: own.and_then(|(own, _)| valid(own.level)),
        program_level,
        release: release.or((program_level == Some(1)).then_some(FIRST_RELEASE)).map(str::to_owned),
    }
}

/// Returns a reported data format level, unless it is invalid.
fn valid(level: u32) -> Option<u32> {
    Program::named(level, b"").level
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::replicas::{Replica, State};

    #[test]
    fn old_dead_and_invalid_members_are_named_under_an_old_leader() {
        let members = [1, 2, 3, 4].map(|id| json!({"raftId": id}));
        let statuses = [
            json!({"brokerName": "a", "raftId": 1, "members": members, "role": "leader", "peers": members}),
            json!({"brokerName": "a", "raftId": 2, "members": members, "level": 1, "programLevel": LEVEL}),
            json!({"brokerName": "a", "raftId": 3, "members": members, "level": 1, "programLevel": u32::MAX}),
        ];
        let answered = statuses.map(|status| Replica::answered(String::new(), serde_json::from_value(status).unwrap()));
        let silent = |name: &str, raft_id| Replica {
            broker_name: name.to_owned(),
            raft_id,
            address: None,
            state: State::Missing,
        };
        let replicas = answered.into_iter().chain([silent("a", Some(4)), silent("b", None)]).collect();
        let found = groups(&Replicas { replicas, ..Replicas::default() });
        let holds = [StepError::Old { id: 1, level: 1 }, StepError::Invalid(3), StepError::Down(4)];
        assert_eq!(found[0].holds, holds.map(|hold| hold.to_string()));
        assert_eq!((found[0].level, found[0].next_level), (Some(1), Some(LEVEL)));
        assert_eq!((found[1].level, found[1].holds.len()), (None, 1), "a dead group holds the others back");
    }
}
