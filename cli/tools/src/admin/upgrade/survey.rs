//! Works out the progress of a cluster upgrade from the status of the replicas, which may run any
//! release.

use std::collections::BTreeMap;

use ledgermq_dledger::Program;
use ledgermq_dledger::group::StepError;
use ledgermq_dledger::log::meta::LEVEL;
use serde::Serialize;
use serde_json::Value;

/// Version of the first release, the only one that does not report its version.
const FIRST_RELEASE: &str = "0.1.0";

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Group {
    pub(super) group: String,
    /// Highest data format level that a member of the group has applied, or `None` if no member
    /// responds.
    pub(super) level: Option<u32>,
    /// Data format level of the newest release that is running, if the group is below that level.
    pub(super) next_level: Option<u32>,
    /// Reasons why the group cannot be raised to the next data format level.
    pub(super) holds: Vec<String>,
    pub(super) members: Vec<Member>,
}

/// Upgrade status of one member. A field is `None` if neither the member nor its leader reports it.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Member {
    pub(super) raft_id: u64,
    pub(super) address: String,
    pub(super) level: Option<u32>,
    pub(super) program_level: Option<u32>,
    pub(super) release: Option<String>,
}

impl Group {
    /// Whether all responding members have applied the group's data format level.
    pub(super) fn is_settled(&self) -> bool {
        self.members.iter().all(|member| member.level.is_none() || member.level == self.level)
    }
}

/// Builds the upgrade status of each group from its replicas' statuses, sorted by group name.
pub(super) fn groups(replicas: Vec<Value>) -> Vec<Group> {
    let mut by_name = BTreeMap::<String, Vec<Value>>::new();
    for replica in replicas {
        let answers = by_name.entry(text(&replica["brokerName"])).or_default();
        answers.extend(replica["members"].is_array().then_some(replica));
    }
    let newest = by_name.values().flatten().filter_map(|replica| level(replica, "programLevel")).fold(LEVEL, u32::max);
    by_name.into_iter().map(|(name, answers)| group(name, &answers, newest)).collect()
}

fn group(name: String, answers: &[Value], newest: u32) -> Group {
    let leader = answers.iter().filter(|it| it["role"] == "leader").max_by_key(|it| it["term"].as_u64());
    let informed = leader.or_else(|| answers.iter().max_by_key(|it| it["applied"].as_u64())).unwrap_or(&Value::Null);
    let members: Vec<Member> = list(&informed["members"]).iter().map(|it| member(it, answers, informed)).collect();
    let level = members.iter().filter_map(|member| member.level).max();
    let next_level = (level < Some(newest)).then_some(newest);
    let holds = match leader {
        _ if next_level.is_none() => Vec::new(),
        Some(leader) if leader["programLevel"] == newest => list(&leader["stepHolds"]).iter().map(text).collect(),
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

fn member(listed: &Value, answers: &[Value], leader: &Value) -> Member {
    let is_it = |it: &&Value| it["raftId"] == listed["raftId"];
    let own = answers.iter().find(is_it);
    // If the member did not respond, use what its leader reports about it: a learner may be
    // unreachable for this command but still connected to the leader.
    let told = own.or_else(|| list(&leader["peers"]).iter().find(is_it).filter(|peer| peer["programLevel"].is_u64()));
    let program_level = told.and_then(|it| level(it, "programLevel"));
    let release = told.and_then(|it| it["release"].as_str()).or((program_level == Some(1)).then_some(FIRST_RELEASE));
    Member {
        raft_id: listed["raftId"].as_u64().unwrap_or_default(),
        address: text(own.map_or(&listed["client"], |own| &own["address"])),
        level: own.and_then(|own| level(own, "level")),
        program_level,
        release: release.map(str::to_owned),
    }
}

/// Reads a data format level from a replica's status, or `None` if it is invalid. A missing key
/// means level 1, that of the first release.
fn level(status: &Value, key: &str) -> Option<u32> {
    let named = status.get(key).map_or(Some(1), Value::as_u64)?;
    Program::named(named.try_into().ok()?, b"").level
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn old_dead_and_invalid_members_are_named_under_an_old_leader() {
        let members = [1, 2, 3, 4].map(|id| json!({"raftId": id}));
        let found = groups(vec![
            json!({"brokerName": "a", "raftId": 1, "members": members, "role": "leader", "peers": members}),
            json!({"brokerName": "a", "raftId": 2, "members": members, "level": 1, "programLevel": LEVEL}),
            json!({"brokerName": "a", "raftId": 3, "members": members, "level": 1, "programLevel": u32::MAX}),
            json!({"brokerName": "a", "raftId": 4, "role": "missing"}),
            json!({"brokerName": "b", "role": "unreachable"}),
        ]);
        let holds = [StepError::Old { id: 1, level: 1 }, StepError::Invalid(3), StepError::Down(4)];
        assert_eq!(found[0].holds, holds.map(|hold| hold.to_string()));
        assert_eq!((found[0].level, found[0].next_level), (Some(1), Some(LEVEL)));
        assert_eq!((found[1].level, found[1].holds.len()), (None, 1), "a dead group holds the others back");
    }
}
