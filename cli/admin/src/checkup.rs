//! Finds out which members of each Raft group are up and which one leads, by asking the members
//! directly.
//!
//! A name server's view may be stale: it lists a dead member for a while, and a former leader until
//! a successor registers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ledgermq_client::{Admin, CallError, Client, ClientConfig, ConfigError};
use ledgermq_protocol::raft_status::{BackupStatus, NodeStatus, RaftStatus, role, standing};
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::route::{BrokerData, ClusterInfo, LEADER_ID};
use tokio::task::JoinSet;

use crate::problem::{NamesrvFailure, Problem};

/// Timeout for one server's response. It is short because a container health check has only a few
/// seconds in total.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Number of further looks at a leader that has not heard a member, and the pause before each. A
/// busy member can be silent for a moment.
const UNHEARD_LOOKS: u32 = 3;
const UNHEARD_PAUSE: Duration = Duration::from_millis(300);

/// A member's response to a status request.
#[derive(Debug, Clone)]
pub enum Answer {
    /// The member reports its status.
    Status(Box<RaftStatus>),
    /// The member is an Apache RocketMQ broker: it is running but does not support LedgerMQ's
    /// status request.
    Foreign,
    /// The member is running, but the user who runs the command may not read its status.
    Denied(CallError),
    /// The member does not answer.
    Silence,
}

/// A member that is listed by a name server or known to its Raft group.
#[derive(Debug, Clone)]
pub struct Member {
    /// The member's client address.
    pub address: String,
    /// Broker id at the name server, if the member is listed there.
    pub listed_id: Option<i64>,
    /// The member's Raft id, if it is known.
    pub raft_id: Option<u64>,
    /// The member's answer.
    pub answer: Answer,
}

impl Member {
    /// Returns the member's status, if the member has reported it.
    pub fn status(&self) -> Option<&RaftStatus> {
        match &self.answer {
            Answer::Status(status) => Some(status),
            Answer::Foreign | Answer::Denied(_) | Answer::Silence => None,
        }
    }

    /// Returns the member's role as one word for a table. A leader that is not ready to serve is
    /// not shown as "leader".
    pub fn role(&self) -> &str {
        match (&self.answer, self.listed_id) {
            (Answer::Status(status), _) if status.standing == standing::VOTER || status.is_leader() => &status.role,
            (Answer::Status(status), _) => &status.standing,
            (Answer::Foreign | Answer::Denied(_), Some(LEADER_ID)) => role::LEADER,
            (Answer::Foreign | Answer::Denied(_), _) => role::FOLLOWER,
            (Answer::Silence, Some(_)) => "unreachable",
            (Answer::Silence, None) => "missing",
        }
    }
}

/// A Raft group, which RocketMQ calls a broker name.
#[derive(Debug, Clone, Default)]
pub struct Group {
    /// The name of the cluster.
    pub cluster: String,
    /// The broker name.
    pub name: String,
    /// The members, with the listed ones first.
    pub members: Vec<Member>,
    /// Names of all groups that have a replica on the nodes that responded.
    pub hosted: BTreeSet<String>,
    /// Raft ids of the members that answer, but that the leader does not hear. Only
    /// [`Checkup::find_unheard`] fills it.
    pub unheard: BTreeSet<u64>,
}

impl Group {
    /// Returns the serving leader. Of several, the one with the latest term counts.
    pub fn leader(&self) -> Option<&Member> {
        let leaders = self.members.iter().filter(|member| member.role() == role::LEADER);
        leaders.max_by_key(|member| member.status().map(|status| status.term))
    }

    /// Returns the "access denied" error if every member that answered refused to show its status.
    /// The Raft group's state is then unknown.
    pub fn denial(&self) -> Option<&CallError> {
        let denial = self.members.iter().find_map(|member| match &member.answer {
            Answer::Denied(denial) => Some(denial),
            _ => None,
        });
        denial.filter(|_| self.newest().is_none())
    }

    /// Returns the most up-to-date status: the leader's, or else the one with the highest applied
    /// index.
    fn newest(&self) -> Option<&RaftStatus> {
        self.statuses().max_by_key(|status| (status.is_leader(), status.applied))
    }

    /// Returns the status of each member that has answered.
    pub fn statuses(&self) -> impl Iterator<Item = &RaftStatus> {
        self.members.iter().filter_map(Member::status)
    }

    /// Returns the members' reports on the backup. A group without a store has none.
    pub fn backups(&self) -> impl Iterator<Item = &BackupStatus> {
        self.statuses().filter_map(|status| status.backup.as_ref())
    }

    /// Returns the age of the newest backup that a running member has made.
    pub fn backup_age_ms(&self) -> Option<u64> {
        self.backups().filter_map(|backup| backup.age_ms).min()
    }

    /// Returns why the group accepts no messages, or `None` if it has a serving leader.
    pub fn outage(&self) -> Option<Problem> {
        if self.leader().is_some() {
            return None;
        }
        let group = self.name.clone();
        let Some(RaftStatus { voters, .. }) = self.newest() else {
            let addresses = self.members.iter().map(|member| member.address.clone()).collect();
            return Some(Problem::NoAnswer { group, addresses });
        };
        let answers = |id: u64| self.statuses().any(|it| it.raft_id == id);
        let abstains = |id: u64| self.statuses().any(|it| it.raft_id == id && it.role == role::ABSTAINING);
        let silent: Vec<u64> = voters.iter().copied().filter(|id| !answers(*id)).collect();
        let abstaining: Vec<u64> = voters.iter().copied().filter(|id| abstains(*id)).collect();
        let (voters, answering, needed) = (voters.len(), voters.len() - silent.len(), voters.len() / 2 + 1);
        // While too many voters abstain, a majority is not enough: the election needs every voter.
        Some(if answering - abstaining.len() < needed && !abstaining.is_empty() && !silent.is_empty() {
            Problem::TooManyAbstain { group, abstaining, silent }
        } else if answering < needed {
            Problem::NoMajority { group, answering, voters, needed, silent }
        } else {
            Problem::NoLeader { group, answering, voters }
        })
    }

    /// Returns the members that are in the group's configuration but not yet in `members`.
    fn unlisted(&mut self) -> Vec<Member> {
        let known = self.newest().map(|status| status.members.clone()).unwrap_or_default();
        let mut unlisted = Vec::new();
        for entry in known {
            let (raft_id, address) = (Some(entry.raft_id), entry.client);
            // An unresponsive member that is listed as the leader has no known Raft id: match it by
            // address.
            let is_it = |it: &&mut Member| it.raft_id == raft_id || (it.raft_id.is_none() && it.address == address);
            match self.members.iter_mut().find(is_it) {
                Some(member) => member.raft_id = raft_id,
                None => unlisted.push(Member { address, listed_id: None, raft_id, answer: Answer::Silence }),
            }
        }
        unlisted
    }

    /// Requests the status of `members` concurrently and adds them to the group.
    async fn ask(&mut self, admin: &Admin, members: Vec<Member>) {
        let ask = |member: Member| {
            let admin = admin.clone();
            async move { (admin.node_status(&member.address).await, member) }
        };
        let asked: JoinSet<_> = members.into_iter().map(ask).collect();
        for (node, member) in asked.join_all().await {
            self.add(member, node);
        }
        self.members.sort_by_key(|member| (member.listed_id.is_none(), member.listed_id, member.raft_id));
    }

    /// Adds a member. `node` is the status response of the member's node, which covers all groups
    /// on that node.
    fn add(&mut self, mut member: Member, node: Result<NodeStatus, CallError>) {
        match node {
            Ok(node) => {
                for status in node.groups {
                    if status.standing != standing::REMOVED {
                        self.hosted.insert(status.broker_name.clone());
                    }
                    // A new member may run at the address of a dead one. So accept the status only
                    // if the Raft id matches, or if a name server lists the member at this address.
                    let raft_id = Some(status.raft_id);
                    if status.broker_name == self.name && (member.listed_id.is_some() || member.raft_id == raft_id) {
                        (member.raft_id, member.answer) = (raft_id, Answer::Status(Box::new(status)));
                    }
                }
            }
            Err(error) if error.code() == Some(ResponseCode::REQUEST_CODE_NOT_SUPPORTED) => {
                member.answer = Answer::Foreign
            }
            Err(error) if error.is_denied() => member.answer = Answer::Denied(error),
            Err(_) => {}
        }
        self.members.push(member);
    }
}

/// Queries the state of the cluster. Each server gets one short attempt, so a dead server delays
/// the result by at most a second.
#[derive(Clone)]
pub struct Checkup {
    /// One client per name server, with that server's address.
    namesrvs: Vec<(String, Admin)>,
    pub(crate) nodes: Admin,
}

impl Checkup {
    /// Creates a checkup with the name servers, the user and the TLS settings of `config`.
    pub fn new(config: &ClientConfig) -> Result<Checkup, ConfigError> {
        let admin = |namesrvs: &[String]| {
            let mut config = config.clone().with_deadline(ANSWER_TIMEOUT).with_attempts_max(1).with_route_watch(false);
            config.namesrvs = namesrvs.to_vec();
            Client::new(config).map(|client| client.admin())
        };
        let each = config.namesrvs.iter().map(|address| Ok((address.clone(), admin(std::slice::from_ref(address))?)));
        Ok(Checkup { namesrvs: each.collect::<Result<_, ConfigError>>()?, nodes: admin(&config.namesrvs)? })
    }

    /// Queries all name servers. Each task yields the address and its view of the cluster.
    pub(crate) fn ask_namesrvs(&self) -> JoinSet<(String, Result<ClusterInfo, CallError>)> {
        let ask = |(address, admin): (String, Admin)| async move { (address, admin.cluster().await) };
        self.namesrvs.iter().cloned().map(ask).collect()
    }

    /// Returns the listed groups with all their members, sorted by group name.
    pub async fn groups(&self, listed: BTreeMap<String, BrokerData>) -> Vec<Group> {
        let asked: JoinSet<_> = listed.into_values().map(|listed| self.clone().group(listed)).collect();
        let mut groups = asked.join_all().await;
        groups.sort_by(|a, b| a.name.cmp(&b.name));
        groups
    }

    /// Fills [`Group::unheard`]. It takes a second if a leader does not hear a member that answers.
    pub async fn find_unheard(&self, groups: &mut [Group]) {
        let is_unheard = |leader: &RaftStatus, id: u64| leader.peer(id).is_some_and(|peer| !peer.active);
        for group in groups.iter_mut() {
            let Some(leader) = group.leader().and_then(Member::status) else { continue };
            let answering = group.members.iter().filter(|it| it.status().is_some()).filter_map(|it| it.raft_id);
            group.unheard = answering.filter(|id| is_unheard(leader, *id)).collect();
        }
        for _ in 0..UNHEARD_LOOKS {
            if groups.iter().all(|group| group.unheard.is_empty()) {
                return;
            }
            tokio::time::sleep(UNHEARD_PAUSE).await;
            for group in groups.iter_mut().filter(|group| !group.unheard.is_empty()) {
                let Some(leader) = group.leader() else { continue };
                let Ok(node) = self.nodes.node_status(&leader.address).await else { continue };
                if let Some(leader) = node.groups.iter().find(|it| it.broker_name == group.name && it.is_leader()) {
                    group.unheard.retain(|id| is_unheard(leader, *id));
                }
            }
        }
    }

    async fn group(self, listed: BrokerData) -> Group {
        let mut group = Group { cluster: listed.cluster, name: listed.broker_name, ..Group::default() };
        let member = |(id, address): (i64, String)| {
            // The broker id of a follower is its Raft id.
            let raft_id = u64::try_from(id).ok().filter(|_| id != LEADER_ID);
            Member { address, listed_id: Some(id), raft_id, answer: Answer::Silence }
        };
        group.ask(&self.nodes, listed.broker_addrs.into_iter().map(member).collect()).await;
        let unlisted = group.unlisted();
        group.ask(&self.nodes, unlisted).await;
        group
    }

    /// Returns a problem for each Raft group that has no serving leader, to explain why commands
    /// may hang, fail or show stale figures. The list is also empty if the user may not read the
    /// groups' status.
    pub async fn outages(&self) -> Vec<Problem> {
        let (mut views, mut problems) = (self.ask_namesrvs(), Vec::new());
        let listed = loop {
            match views.join_next().await.and_then(Result::ok) {
                Some((_, Ok(view))) => break view.broker_addr_table,
                Some((_, Err(error))) if error.is_denied() => return Vec::new(),
                Some((address, Err(error))) => problems.push(Problem::Namesrv(NamesrvFailure { address, error })),
                None => return problems,
            }
        };
        if listed.is_empty() {
            return vec![Problem::NoBroker];
        }
        let asked: JoinSet<_> = listed.into_values().map(|listed| self.clone().outage(listed)).collect();
        let mut outages: Vec<Problem> = asked.join_all().await.into_iter().flatten().collect();
        outages.sort_by_cached_key(Problem::to_string);
        outages
    }

    /// Returns why a Raft group accepts no messages, or `None` if it does. Asks the leader that the
    /// name server lists first, so that a hanging follower does not delay every command.
    async fn outage(self, listed: BrokerData) -> Option<Problem> {
        if let Some(address) = listed.leader_addr() {
            let mut group = Group { name: listed.broker_name.clone(), ..Group::default() };
            let leader = Member {
                address: address.to_owned(),
                listed_id: Some(LEADER_ID),
                raft_id: None,
                answer: Answer::Silence,
            };
            group.ask(&self.nodes, vec![leader]).await;
            if group.leader().is_some() {
                return None;
            }
        }
        let group = self.group(listed).await;
        group.outage().filter(|_| group.denial().is_none())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Builds a group of three voters. Each tuple holds a member's broker id at the name server,
    /// its Raft id and, if it responds, its role.
    fn group(listed: &[(i64, u64, Option<&str>)]) -> Group {
        let mut group = Group { name: "a".to_owned(), ..Group::default() };
        let members = [1, 2, 3].map(|id| json!({"raftId": id, "client": format!("n:{id}")}));
        for (listed_id, raft_id, role) in listed {
            let status = role.map(|role| {
                json!({"brokerName": "a", "raftId": raft_id, "role": role, "standing": "voter", "voters": [1, 2, 3], "members": members})
            });
            let address = format!("n:{raft_id}");
            let member = Member { address, listed_id: Some(*listed_id), raft_id: None, answer: Answer::Silence };
            group.add(member, Ok(serde_json::from_value(json!({ "groups": Vec::from_iter(status) })).unwrap()));
        }
        let unlisted = group.unlisted();
        group.members.extend(unlisted);
        group
    }

    /// Roles must come from the members themselves, not from the name server.
    #[test]
    fn members_are_what_they_say_themselves() {
        let group = group(&[(0, 1, None), (2, 2, Some("candidate"))]);
        let roles: Vec<_> = group.members.iter().map(|member| (member.raft_id.unwrap(), member.role())).collect();
        assert_eq!(roles, [(1, "unreachable"), (2, "candidate"), (3, "missing")]);
        let apache = Member { answer: Answer::Foreign, ..group.members[0].clone() };
        assert_eq!(apache.role(), "leader");
    }

    /// The warning about a Raft group that accepts no messages must give the reason.
    #[test]
    fn a_missing_majority_is_named() {
        let alone = group(&[(0, 2, Some("candidate"))]).outage().unwrap().to_string();
        assert!(alone.contains("no majority") && alone.contains("1 of 3") && alone.ends_with("1, 3"), "{alone}");
        let electing =
            group(&[(0, 2, Some("leader_not_ready")), (3, 3, Some("follower"))]).outage().unwrap().to_string();
        assert!(electing.contains("no leader, though 2 of 3"), "{electing}");
        let waiting = group(&[(2, 2, Some("abstaining")), (3, 3, Some("candidate"))]).outage().unwrap().to_string();
        assert!(
            waiting.contains("ids 2 abstain") && waiting.ends_with("ALL voters; bring back raft ids 1"),
            "{waiting}"
        );
        assert!(group(&[(0, 1, None)]).outage().unwrap().to_string().ends_with("check the nodes at n:1"));
        assert!(group(&[(0, 1, None), (2, 2, Some("leader"))]).outage().is_none());
    }
}
