//! Judges the answers of the name servers and of each Raft group's members.

use std::collections::{BTreeMap, BTreeSet};

use ledgermq_client::CallError;
use serde_json::Value;

use super::listings::{Gap, Listings};
use super::reported::reported_problems;
use super::rivals::rivals;
use crate::admin::checkup::{Answer, Checkup, Group, Member};
use crate::admin::wording::{NO_BROKER, namesrv_problem};

/// Bytes of the leader's log that a member may lack and still count as caught up. Under full load,
/// a healthy member lacks a few rounds of 8 MiB at most.
const LAG_BYTES_MAX: u64 = 32 << 20;

/// Number of committed entries that a member may still have to apply, as for `/readyz`.
const UNAPPLIED_MAX: u64 = 10_000;

/// The result of one check of the cluster.
#[derive(Default)]
pub(super) struct Findings {
    pub(super) errors: Vec<String>,
    pub(super) warnings: Vec<String>,
    /// Whether every group has a leader, and every member does its part.
    pub(super) has_all_members: bool,
    /// Numbers of the Raft groups and of their members.
    pub(super) groups: usize,
    pub(super) replicas: usize,
}

impl Findings {
    /// Queries all name servers and Raft members. `needs_all` makes a member's trouble an error.
    /// Fails if the user lacks the right to query them, so that a healthy cluster is not reported
    /// as broken.
    pub(super) async fn examine(checkup: &Checkup, needs_all: bool) -> Result<Findings, CallError> {
        let mut findings = Findings::default();
        let (mut views, mut silent, mut denial) = (BTreeMap::new(), BTreeSet::new(), None);
        for (address, view) in checkup.ask_namesrvs().join_all().await {
            match view {
                Ok(view) => drop(views.insert(address, view.broker_addr_table)),
                Err(error) => {
                    silent.insert(namesrv_problem(&address, &error));
                    denial = denial.or(Some(error).filter(CallError::is_denied));
                }
            }
        }
        if views.is_empty() {
            findings.errors.extend(silent);
            return denial.map_or(Ok(findings), Err);
        }
        findings.warnings.extend(silent);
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
        findings.warnings.extend(reported_problems(checkup, &groups).await);
        Ok(findings)
    }

    /// Records the members of a group that clients cannot find.
    fn judge_routes(&mut self, group: &Group, listings: &Listings, needs_all: bool) {
        let (name, mend) = (&group.name, "that node's log says why it cannot register");
        let ignorant = listings.ignorant_of(group);
        self.warnings.extend(ignorant.map(|namesrv| format!("the name server {namesrv} does not know {name}")));
        for Gap { member: Member { address, .. }, namesrvs, is_total } in listings.gaps(group) {
            if is_total {
                let leads = group.leader().is_some_and(|leader| leader.address == *address);
                let role = if leads { "leader" } else { "member" };
                let problem = format!("{name}: no name server lists the {role} at {address}: {mend}");
                if leads || needs_all { &mut self.errors } else { &mut self.warnings }.push(problem);
                self.has_all_members = false;
            } else {
                let namesrvs = namesrvs.join(" and ");
                self.warnings.push(format!("{name}: the member at {address} is not listed by {namesrvs}: {mend}"));
            }
        }
    }

    fn judge(&mut self, groups: &[Group], needs_all: bool) {
        (self.groups, self.replicas) = (groups.len(), groups.iter().map(|group| group.members.len()).sum());
        if groups.is_empty() {
            self.errors.push(NO_BROKER.to_owned());
            let birth = "a new node registers only after its birth: `admin health HOST:5557` says for whom it waits";
            self.errors.push(birth.to_owned());
        }
        self.errors.extend(groups.iter().filter_map(Group::outage));
        let hosted: BTreeSet<&String> = groups.iter().flat_map(|group| &group.hosted).collect();
        let unlisted = hosted.into_iter().filter(|name| groups.iter().all(|group| group.name != **name));
        self.errors
            .extend(unlisted.map(|name| format!("no name server lists {name}: start a majority of its members")));
        self.has_all_members = self.errors.is_empty();
        self.errors.extend(groups.iter().flat_map(rivals));
        for group in groups {
            self.judge_members(group, needs_all);
        }
    }

    fn judge_members(&mut self, group: &Group, needs_all: bool) {
        let (name, mut lacks, mut troubled) = (&group.name, Vec::new(), BTreeSet::new());
        for member in &group.members {
            let id = member.raft_id.map_or("the member".to_owned(), |id| format!("member {id}"));
            // A member's address may be empty: a Raft group learns the addresses of its initial
            // members only after its first election.
            let place = if member.address.is_empty() { String::new() } else { format!(" at {}", member.address) };
            if let Some(trouble) = trouble(member, group) {
                lacks.push(format!("{name}: {id}{place} {trouble}"));
                troubled.extend(member.raft_id);
            }
            if let Some(room) = member.status().and_then(|status| status["lowDisk"].as_str()) {
                self.warnings.push(format!("{name}: {id}{place} lacks disk space: {room}"));
            }
            if let Some(loss) = member.status().and_then(|status| status["deletedEarly"].as_str()) {
                self.warnings.push(format!(
                    "{name}: {id}{place} has deleted messages early, because the disks were full: {loss}. Free some \
                     space, or set retention_forced = false to refuse sends instead"
                ));
            }
            // Such a member still votes and replicates, so it must not hold up a rolling upgrade.
            if as_peer(member, group)["clockWrong"] == true {
                self.warnings.push(format!("{name}: {id}{place} has a clock that differs from the others: run NTP"));
            }
        }
        let leader = group.leader().and_then(Member::status);
        if leader.is_some_and(|status| status["joint"] == true) {
            lacks.push(format!("{name} is in the middle of a change of its members"));
        }
        self.has_all_members &= lacks.is_empty();
        if needs_all { &mut self.errors } else { &mut self.warnings }.extend(lacks);
        if let Some(status) = leader {
            self.judge_leader(name, status, &troubled);
        }
    }

    /// Records the problems of the Raft group `name` that show in its leader's `status`. `troubled`
    /// has the Raft ids of the members that do not do their part.
    fn judge_leader(&mut self, name: &str, status: &Value, troubled: &BTreeSet<u64>) {
        if let Some(reason) = status["sendsRefused"].as_str() {
            self.errors.push(format!("{name} accepts no messages: {reason}"));
        }
        let ids = |key: &str| status[key].as_array().into_iter().flatten().filter_map(Value::as_u64);
        let (voters, sound) = (ids("voters").count(), ids("voters").filter(|id| !troubled.contains(id)).count());
        let needed = voters / 2 + 1;
        if voters == 1 && ids("learners").next().is_some() {
            self.warnings.push(format!(
                "{name} has only one voter, so its messages depend on one node: make its learners voters with \
                 `admin raft promote`"
            ));
        } else if voters == 1 && status["highestRaftId"].as_u64() > Some(1) {
            self.warnings
                .push(format!("{name} has only one voter left, so its messages depend on one node: add nodes"));
        } else if voters > 1 && sound <= needed {
            self.warnings.push(format!(
                "{name} has no voter to spare: {sound} of {voters} are sound, and {needed} are needed; stop no node \
                 of this group"
            ));
        }
    }
}

/// Returns the leader's view of a member, or `null`.
fn as_peer<'a>(member: &Member, group: &'a Group) -> &'a Value {
    let peers = group.leader().and_then(Member::status).and_then(|leader| leader["peers"].as_array());
    peers.into_iter().flatten().find(|peer| peer["raftId"].as_u64() == member.raft_id).unwrap_or(&Value::Null)
}

/// Returns why a member does not do its part in the group, if so.
fn trouble(member: &Member, group: &Group) -> Option<String> {
    let status = match &member.answer {
        Answer::Status(status) if status["standing"] == "removed" => return None,
        Answer::Status(status) => status,
        Answer::Foreign => return None,
        Answer::Denied(denial) => return Some(format!("denies access: {denial}")),
        Answer::Silence => return Some("does not answer".to_owned()),
    };
    let number = |of: &Value, key: &str| of[key].as_u64().unwrap_or_default();
    let as_peer = as_peer(member, group);
    let unapplied = number(status, "commit").saturating_sub(number(status, "applied"));
    Some(if status["role"] == "abstaining" {
        "abstains from elections until it has caught up, because it may have lost entries".to_owned()
    } else if let Some(reason) = status["unfit"].as_str() {
        format!("is unfit to lead: {reason}")
    } else if status["belowReserve"] == true {
        "has less free disk space than its reserve, so sends need the other members".to_owned()
    } else if status["snapshot"].is_object() || as_peer["inSnapshot"] == true {
        "is catching up from a snapshot".to_owned()
    } else if group.leader().is_some() && status["leader"].is_null() {
        "does not hear the leader".to_owned()
    } else if member.raft_id.is_some_and(|id| group.unheard.contains(&id)) {
        "runs, but the leader does not hear it: check the network between their Raft ports".to_owned()
    } else if number(as_peer, "lagBytes") > LAG_BYTES_MAX {
        format!("lags {} MiB behind the leader", number(as_peer, "lagBytes") >> 20)
    } else if unapplied > UNAPPLIED_MAX {
        format!("has {unapplied} entries left to apply")
    } else {
        return None;
    })
}

#[cfg(test)]
mod tests {
    use ledgermq_protocol::route::BrokerData;
    use serde_json::json;

    use super::*;

    /// Builds the group `a`. Its members have the Raft ids 1, 2, …, and `null` is a silent member.
    fn group(statuses: Vec<Value>) -> Group {
        let member = |(mut status, id): (Value, u64)| {
            let answer = if status.is_null() {
                Answer::Silence
            } else {
                status["raftId"] = id.into();
                Answer::Status(status)
            };
            Member { address: format!("n:{id}"), listed_id: None, raft_id: Some(id), answer }
        };
        Group { name: "a".to_owned(), members: statuses.into_iter().zip(1..).map(member).collect(), ..Group::default() }
    }

    fn judged(group: Group, needs_all: bool) -> (String, String, bool) {
        let mut findings = Findings::default();
        findings.judge(&[group], needs_all);
        (findings.errors.join("|"), findings.warnings.join("|"), findings.has_all_members)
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
        assert!(findings.errors[1].contains("birth") && !findings.has_all_members);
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
            (findings.errors.join("|"), findings.warnings.join("|"))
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
