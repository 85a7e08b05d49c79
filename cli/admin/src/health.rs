//! Checks a cluster: judges the answers of the name servers and of each Raft group's members.

mod listings;
mod placed;
mod reported;
mod store;

use std::collections::{BTreeMap, BTreeSet};

use ledgermq_client::CallError;
use ledgermq_protocol::raft_status::{Peer, RaftStatus, role, standing};

use self::listings::{Gap, Listings};
pub use self::placed::StatefulSet;
use self::placed::placement_problems;
use self::reported::reported_problems;
use self::store::store_problems;
use crate::checkup::{Answer, Checkup, Group, Member};
use crate::placement::{Overview, glance_at_groups};
use crate::problem::{NamesrvFailure, Problem, Trouble};

/// Bytes of the leader's log that a member may lack and still count as caught up. Under full load,
/// a healthy member lacks a few rounds of 8 MiB at most.
const LAG_BYTES_MAX: u64 = 32 << 20;

/// Number of committed entries that a member may still have to apply, as for `/readyz`.
const UNAPPLIED_MAX: u64 = 10_000;

/// The result of one check of the cluster.
#[derive(Debug, Default)]
pub struct Findings {
    /// The problems because of which clients are not served.
    pub errors: Vec<Problem>,
    /// The problems of a cluster that serves, but is degraded.
    pub warnings: Vec<Problem>,
    /// Whether every group has a leader, and every member does its part.
    pub has_all_members: bool,
    /// Number of Raft groups.
    pub groups: usize,
    /// Number of the members of all groups.
    pub replicas: usize,
    /// The Raft groups, with the answers of their members.
    pub examined: Vec<Group>,
    /// The runtime info of each leader that has answered, by broker name.
    pub runtime_infos: BTreeMap<String, BTreeMap<String, String>>,
    /// The layout, if every Raft group has a leader and a node has shown it at once.
    pub overview: Option<Overview>,
}

impl Findings {
    /// Queries all name servers and Raft members. `needs_all` makes a member's trouble an error.
    /// Fails if the user lacks the right to query them, so that a healthy cluster is not reported
    /// as broken.
    pub async fn examine(checkup: &Checkup, needs_all: bool) -> Result<Findings, CallError> {
        let mut findings = Findings::default();
        let (mut views, mut silent, mut denial) = (BTreeMap::new(), BTreeMap::new(), None);
        for (address, view) in checkup.ask_namesrvs().join_all().await {
            match view {
                Ok(view) => drop(views.insert(address, view.broker_addr_table)),
                Err(error) => {
                    denial = denial.or(Some(error.clone()).filter(CallError::is_denied));
                    let problem = Problem::Namesrv(NamesrvFailure { address, error });
                    silent.insert(problem.to_string(), problem);
                }
            }
        }
        if views.is_empty() {
            findings.errors.extend(silent.into_values());
            return denial.map_or(Ok(findings), Err);
        }
        findings.warnings.extend(silent.into_values());
        let listed: BTreeMap<_, _> = views.values().flat_map(|view| view.clone()).collect();
        let mut groups = checkup.groups(listed).await;
        if let Some(denial) = groups.iter().find_map(Group::denial) {
            return Err(denial.clone());
        }
        checkup.find_unheard(&mut groups).await;
        let mut listings = Listings::default();
        views.iter().for_each(|(namesrv, view)| listings.add(namesrv, view));
        listings.confirm(checkup, &groups).await;
        findings.judge(&groups, needs_all);
        groups.iter().for_each(|group| findings.judge_routes(group, &listings, needs_all));
        let ((reported, runtime_infos), overview) =
            tokio::join!(reported_problems(checkup, &groups), glance_at_groups(checkup, &groups));
        let (errors, warnings) = overview.as_ref().map(|it| placement_problems(it, &groups)).unwrap_or_default();
        (findings.runtime_infos, findings.overview) = (runtime_infos, overview);
        findings.errors.extend(errors);
        findings.warnings.extend(warnings.into_iter().chain(reported));
        findings.examined = groups;
        Ok(findings)
    }

    /// Adds an error for each member that would stop if `pods` shrank to its size.
    pub fn judge_shrinking(&mut self, pods: &StatefulSet) {
        self.errors.extend(pods.needed_pods(&self.examined));
    }

    /// Records the members of a group that clients cannot find.
    fn judge_routes(&mut self, group: &Group, listings: &Listings, needs_all: bool) {
        let unknown_to =
            |namesrv: &String| Problem::GroupUnknownTo { group: group.name.clone(), namesrv: namesrv.clone() };
        self.warnings.extend(listings.ignorant_of(group).map(unknown_to));
        for Gap { member, namesrvs, is_total } in listings.gaps(group) {
            let leads = group.leader().is_some_and(|leader| leader.address == member.address);
            let (group, address) = (group.name.clone(), member.address.clone());
            if is_total {
                let problem = Problem::MemberUnlisted { group, address, leads };
                if leads || needs_all { &mut self.errors } else { &mut self.warnings }.push(problem);
                self.has_all_members = false;
            } else {
                let namesrvs = namesrvs.into_iter().map(str::to_owned).collect();
                self.warnings.push(Problem::MemberUnknownTo { group, address, namesrvs });
            }
        }
    }

    fn judge(&mut self, groups: &[Group], needs_all: bool) {
        (self.groups, self.replicas) = (groups.len(), groups.iter().map(|group| group.members.len()).sum());
        if groups.is_empty() {
            self.errors.extend([Problem::NoBroker, Problem::MayBeUnborn]);
        }
        self.errors.extend(groups.iter().filter_map(Group::outage));
        let hosted: BTreeSet<&String> = groups.iter().flat_map(|group| &group.hosted).collect();
        let unlisted = hosted.into_iter().filter(|name| groups.iter().all(|group| group.name != **name));
        self.errors.extend(unlisted.map(|name| Problem::GroupUnlisted { group: name.clone() }));
        self.has_all_members = self.errors.is_empty();
        self.errors.extend(groups.iter().flat_map(rivals));
        for group in groups {
            self.judge_members(group, needs_all);
        }
        self.warnings.extend(store_problems(groups));
    }

    fn judge_members(&mut self, group: &Group, needs_all: bool) {
        let (mut lacks, mut troubled) = (Vec::new(), BTreeSet::new());
        for member in &group.members {
            let problem = |trouble| Problem::Member {
                group: group.name.clone(),
                raft_id: member.raft_id,
                address: member.address.clone(),
                trouble,
            };
            if let Some(trouble) = trouble(member, group) {
                lacks.push(problem(trouble));
                troubled.extend(member.raft_id);
            }
            if let Some(status) = member.status() {
                self.warnings.extend(status.low_disk.clone().map(Trouble::LowDisk).map(problem));
                self.warnings.extend(status.deleted_early.clone().map(Trouble::DeletedEarly).map(problem));
            }
            // Such a member still votes and replicates, so it must not hold up a rolling upgrade.
            if as_peer(member, group).is_some_and(|peer| peer.clock_wrong) {
                self.warnings.push(problem(Trouble::WrongClock));
            }
        }
        let leader = group.leader().and_then(Member::status);
        if leader.is_some_and(|status| status.joint) {
            lacks.push(Problem::ChangingMembers { group: group.name.clone() });
        }
        self.has_all_members &= lacks.is_empty();
        if needs_all { &mut self.errors } else { &mut self.warnings }.extend(lacks);
        if let Some(status) = leader {
            self.judge_leader(group.name.clone(), status, &troubled);
        }
    }

    /// Records the problems of a Raft group that show in its leader's `status`. `troubled` has the
    /// Raft ids of the members that do not do their part.
    fn judge_leader(&mut self, group: String, status: &RaftStatus, troubled: &BTreeSet<u64>) {
        if let Some(reason) = status.sends_refused.clone() {
            self.errors.push(Problem::SendsRefused { group: group.clone(), reason });
        }
        let (voters, sound) = (status.voters.len(), status.voters.iter().filter(|id| !troubled.contains(id)).count());
        let needed = voters / 2 + 1;
        if voters == 1 && !status.learners.is_empty() {
            self.warnings.push(Problem::OneVoterWithLearners { group });
        } else if voters == 1 && status.highest_raft_id > 1 {
            self.warnings.push(Problem::OneVoterLeft { group });
        } else if voters > 1 && sound <= needed {
            self.warnings.push(Problem::NoSpareVoter { group, sound, voters, needed });
        }
    }
}

/// Returns one error for each node that runs under the group's name, but belongs to another group.
/// `unsafe-recover` leaves such nodes behind. Clients that call them are not served, or wrongly.
fn rivals(group: &Group) -> Vec<Problem> {
    let reported = group.statuses().flat_map(|status| &status.rivals);
    let by_address = BTreeMap::from_iter(reported.map(|rival| (&rival.address, rival)));
    by_address.into_values().map(|rival| Problem::Rival { group: group.name.clone(), rival: rival.clone() }).collect()
}

/// Returns the leader's view of a member.
fn as_peer<'a>(member: &Member, group: &'a Group) -> Option<&'a Peer> {
    group.leader()?.status()?.peer(member.raft_id?)
}

/// Returns why a member does not do its part in the group, if so.
fn trouble(member: &Member, group: &Group) -> Option<Trouble> {
    let status = match &member.answer {
        Answer::Status(status) if status.standing == standing::REMOVED => return None,
        Answer::Status(status) => status,
        Answer::Foreign => return None,
        Answer::Denied(denial) => return Some(Trouble::Denied(denial.clone())),
        Answer::Silence => return Some(Trouble::Silent),
    };
    let as_peer = as_peer(member, group);
    let (lag_bytes, unapplied) =
        (as_peer.map_or(0, |peer| peer.lag_bytes), status.commit.saturating_sub(status.applied));
    Some(if status.role == role::ABSTAINING {
        Trouble::Abstains
    } else if let Some(reason) = &status.unfit {
        Trouble::Unfit(reason.clone())
    } else if status.below_reserve {
        Trouble::BelowReserve
    } else if status.snapshot.is_some() || as_peer.is_some_and(|peer| peer.in_snapshot) {
        Trouble::InSnapshot
    } else if group.leader().is_some() && status.leader.is_none() {
        Trouble::HearsNoLeader
    } else if member.raft_id.is_some_and(|id| group.unheard.contains(&id)) {
        Trouble::Unheard
    } else if lag_bytes > LAG_BYTES_MAX {
        Trouble::Lags { bytes: lag_bytes }
    } else if unapplied > UNAPPLIED_MAX {
        Trouble::Unapplied { entries: unapplied }
    } else {
        return None;
    })
}

#[cfg(test)]
mod tests {
    use ledgermq_protocol::route::BrokerData;
    use serde_json::{Value, json};

    use super::*;

    /// Builds the group `a`. Its members have the Raft ids 1, 2, …, and `null` is a silent member.
    pub(super) fn group(statuses: Vec<Value>) -> Group {
        let member = |(status, id): (Value, u64)| {
            let answer = if status.is_null() {
                Answer::Silence
            } else {
                let mut status: Box<RaftStatus> = serde_json::from_value(status).unwrap();
                status.raft_id = id;
                Answer::Status(status)
            };
            Member { address: format!("n:{id}"), listed_id: None, raft_id: Some(id), answer }
        };
        Group { name: "a".to_owned(), members: statuses.into_iter().zip(1..).map(member).collect(), ..Group::default() }
    }

    pub(super) fn joined(problems: &[Problem]) -> String {
        problems.iter().map(Problem::to_string).collect::<Vec<_>>().join("|")
    }

    fn judged(group: Group, needs_all: bool) -> (String, String, bool) {
        let mut findings = Findings::default();
        findings.judge(&[group], needs_all);
        (joined(&findings.errors), joined(&findings.warnings), findings.has_all_members)
    }

    /// A member that answers may still be of no use, and stopping another node would then stop the
    /// group.
    #[test]
    fn a_member_that_answers_may_be_in_trouble() {
        let follower = json!({"role": "follower", "leader": 1});
        let with = |third: &Value, lag_bytes: u64, is_heard: bool| {
            let peers = json!([{"raftId": 3, "lagBytes": lag_bytes}]);
            let leader = json!({"role": "leader", "leader": 1, "voters": [1, 2, 3], "peers": peers});
            let unheard = (!is_heard).then_some(3).into_iter().collect();
            Group { unheard, ..group(vec![leader, follower.clone(), third.clone()]) }
        };
        assert_eq!(judged(with(&follower, LAG_BYTES_MAX, true), true), (String::new(), String::new(), true));
        for (group, trouble) in [
            (with(&Value::Null, 0, false), "does not answer"),
            (with(&json!({"role": "candidate"}), 0, true), "does not hear the leader"),
            (with(&json!({"leader": 1, "unfit": "its disk hangs"}), 0, true), "is unfit to lead: its disk hangs"),
            (with(&json!({"leader": 1, "role": "abstaining", "unfit": "doubt"}), 0, true), "abstains"),
            (with(&json!({"leader": 1, "belowReserve": true}), 0, true), "has less free disk space"),
            (with(&json!({"leader": 1, "snapshot": {}}), 0, true), "is catching up from a snapshot"),
            (with(&json!({"leader": 1, "commit": 20_000, "applied": 1}), 0, true), "has 19999 entries left"),
            (with(&follower, 0, false), "runs, but the leader does not hear it"),
            (with(&follower, 100 << 20, true), "lags 100 MiB"),
        ] {
            let trouble = format!("a: member 3 at n:3 {trouble}");
            let (errors, warnings, has_all) = judged(group.clone(), false);
            assert!(errors.is_empty() && warnings.starts_with(&trouble) && !has_all, "{warnings}");
            assert!(warnings.contains("a has no voter to spare: 2 of 3"), "{warnings}");
            assert!(judged(group, true).0.starts_with(&trouble), "{trouble}");
        }
    }

    /// A group that clients cannot find, or a cluster before its birth, must not count as healthy.
    #[test]
    fn a_group_that_is_not_listed_is_an_error() {
        let hosted = ["a".to_owned(), "b".to_owned()].into();
        let (errors, _, has_all) =
            judged(Group { hosted, ..group(vec![json!({"role": "leader", "leader": 1})]) }, false);
        assert_eq!((&*errors, has_all), ("no name server lists b: start a majority of its members", false));
        let mut findings = Findings::default();
        findings.judge(&[], false);
        assert!(findings.errors[1].to_string().contains("birth") && !findings.has_all_members);
    }

    /// Raft may be in order while clients cannot find the leader.
    #[test]
    fn a_leader_that_no_name_server_lists_is_an_error() {
        let group = group(["leader", "follower"].map(|role| json!({"role": role, "standing": "voter"})).to_vec());
        let judged = |answers: &[(&str, &[&str])]| {
            let (mut findings, mut listings) = (Findings::default(), Listings::default());
            for (namesrv, addresses) in answers {
                let broker_addrs = (0..).zip(addresses.iter().map(|it| (*it).to_owned())).collect();
                listings.add(namesrv, &[("a".to_owned(), BrokerData { broker_addrs, ..BrokerData::default() })].into());
            }
            findings.judge_routes(&group, &listings, false);
            (joined(&findings.errors), joined(&findings.warnings))
        };
        // The second name server lists the leader only at a later look.
        let later = judged(&[("s1", &["n:2", "n:1"]), ("s2", &["n:2"]), ("s2", &["n:1"])]);
        assert_eq!(later, (String::new(), String::new()));
        let (errors, warnings) = judged(&[("s1", &["n:1"]), ("s2", &["n:2"])]);
        assert!(errors.is_empty() && warnings.contains("n:1 is not listed by s2") && warnings.contains("n:2 is not"));
        assert!(judged(&[("s1", &["n:2"])]).0.starts_with("a: no name server lists the leader at n:1"));
    }

    /// Only the leader hears enough clocks to know which one is wrong.
    #[test]
    fn a_wrong_clock_of_a_follower_is_reported() {
        let leader = json!({"role": "leader", "leader": 1, "peers": [{"raftId": 2, "clockWrong": true}]});
        let (_, warnings, has_all) = judged(group(vec![leader, json!({"role": "follower", "leader": 1})]), true);
        assert!(has_all && warnings.starts_with("a: member 2 at n:2 has a clock that differs"), "{warnings}");
    }

    /// A group that refuses all sends, or that has too few voters, must not be reported as healthy.
    #[test]
    fn full_disks_and_few_voters_are_reported() {
        let judged = |status: Value| judged(group(vec![status]), true);
        let (errors, warnings, _) = judged(json!({"role": "leader", "leader": 1, "lowDisk": "5 MiB"}));
        assert_eq!((&*errors, &*warnings), ("", "a: member 1 at n:1 lacks disk space: 5 MiB"));
        let (errors, ..) = judged(json!({"role": "leader", "leader": 1, "sendsRefused": "no room"}));
        assert_eq!(errors, "a accepts no messages: no room");
        let (_, warnings, _) = judged(json!({"role": "leader", "leader": 1, "voters": [1], "highestRaftId": 3}));
        assert!(warnings.starts_with("a has only one voter left"), "{warnings}");
        for (voters, learners, warning) in [
            (vec![1], vec![2], "a has only one voter"),
            (vec![1], vec![], ""),
            (vec![1, 2], vec![3], "a has no voter to spare"),
            (vec![1, 2, 3], vec![], ""),
        ] {
            let (_, warnings, _) =
                judged(json!({"role": "leader", "leader": 1, "voters": voters, "learners": learners}));
            assert_eq!(warnings.split([',', ':']).next(), Some(warning), "{voters:?} {learners:?}");
        }
    }
}
