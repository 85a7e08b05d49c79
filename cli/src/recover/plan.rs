//! Decides which groups are recovered, and from whose log. The module does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, bail, ensure};
use ledgermq_bootstrap::config::MEMBERS_MAX;
use ledgermq_dledger::GroupId;
use ledgermq_dledger::log::Origin;
use ledgermq_placement::{rejoined_id, restored_id};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::offer::{Entry, Held, Offer, Purpose};

/// A member of a group that runs on another machine.
#[derive(Debug, Clone)]
pub(super) enum Running {
    /// The group's leader, with its client address.
    Leader(String),
    /// A member that does not lead, with its Raft address.
    Member(String),
}

/// The plan of one recovery. Its ids are random, so no later recovery makes the same replica again.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Plan {
    pub(super) groups: Vec<GroupPlan>,
    /// The groups that have a leader elsewhere, with its address.
    pub(super) led: BTreeMap<String, String>,
    /// The groups of which no survivor has a usable replica, and no member runs.
    pub(super) lost: Vec<String>,
    /// The id under which the recovered groups own the store.
    pub(super) reign: Uuid,
    recovered_ms: u64,
    purpose: Purpose,
}

/// The plan for one Raft group. A survivor is named by its position in `--survivors`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct GroupPlan {
    pub(super) name: String,
    pub(super) id: Uuid,
    /// The survivor with the most up-to-date log. A winner without a state is no candidate.
    pub(super) winner: usize,
    /// The last entry of that log.
    pub(super) last: Entry,
    /// The candidate with the most up-to-date log.
    pub(super) best_candidate: usize,
    /// The survivors that become voters if their logs can be levelled, each with its new replica.
    pub(super) candidates: BTreeMap<usize, Uuid>,
    replaces: Vec<Uuid>,
}

impl Plan {
    /// `offers` are in the order of `--survivors`. `has_store` says whether the config names one.
    pub(super) fn make(
        offers: &[Offer],
        running: &BTreeMap<String, Running>,
        has_store: bool,
        now_ms: u64,
    ) -> Result<Plan> {
        let purpose = offers[0].purpose;
        let replicas = || offers.iter().flat_map(|offer| offer.replicas.values());
        ensure!(
            purpose == Purpose::Rehearsal || !has_store || !replicas().any(|held| held.is_copy),
            "this cluster is a rehearsal's copy, which must not take its original's store: pass --rehearsal. To \
             replace the original, use `ledgermq restore --take-over`"
        );
        // The name servers order two recoveries by their times.
        let recovered_ms = replicas().map(|held| held.recovered_ms.saturating_add(1)).fold(now_ms, u64::max);
        let (groups, led, lost) = Default::default();
        let mut plan = Plan { groups, led, lost, reign: Uuid::new_v4(), recovered_ms, purpose };
        let is_retired = |name: &String| offers.iter().any(|offer| offer.retired.contains(name));
        let names = offers.iter().flat_map(|offer| offer.contacts.keys()).filter(|name| !is_retired(name));
        let mut majorities = Vec::new();
        for name in BTreeSet::from_iter(names) {
            majorities.extend(plan.add(name, offers, running.get(name))?);
        }
        if let Some((name, leader)) = plan.led.first_key_value().filter(|_| purpose == Purpose::FailOver) {
            bail!(leader_refusal(name, leader));
        }
        // While nothing runs, a majority may consist of old copies of its folders. Such a group
        // must not go back in time under its old id. A lost group alone also explains the command.
        let has_only_lost_groups = plan.groups.is_empty() && !plan.lost.is_empty();
        if running.is_empty() && !has_only_lost_groups {
            plan.groups.extend(majorities);
            plan.groups.sort_by(|one, other| one.name.cmp(&other.name));
        }
        Ok(plan)
    }

    /// Enters one group. If the survivors could run it as it is, its plan is only returned.
    fn add(&mut self, name: &str, offers: &[Offer], running: Option<&Running>) -> Result<Option<GroupPlan>> {
        let held_at = |place: usize| Some((place, offers[place].replicas.get(name)?));
        let holders = BTreeMap::from_iter((0..offers.len()).filter_map(held_at));
        let has_moved = |place: &&usize| offers[**place].recorded_address != offers[0].survivors[**place];
        let moved = holders.keys().find(has_moved).map(|place| &offers[*place]);
        let usable = holders.iter().filter(|(_, held)| held.is_usable());
        let winner = usable.max_by_key(|(_, held)| held.last).map(|(place, _)| *place);
        let is_unsettled = moved.is_some() || holders.values().any(|held| held.is_unfinished() || held.is_copy);
        let is_due = |winner| self.purpose == Purpose::Rehearsal || is_unsettled || !can_elect(&holders, winner);
        match (running, winner, moved) {
            (Some(Running::Leader(leader)), _, Some(moved)) => bail!(
                "{name} is not lost, because its leader serves at {leader}, and the data folder of {} comes from {}. \
                 For a copy beside that cluster, pass --rehearsal",
                moved.name,
                moved.recorded_address
            ),
            (Some(Running::Leader(leader)), ..) => _ = self.led.insert(name.to_owned(), leader.clone()),
            (Some(Running::Member(address)), ..) if self.purpose == Purpose::FailOver => bail!(
                "{name} has no leader, but its member at {address} runs: stop that node, and run the command again. \
                 If the node is at this site, add it to --survivors instead"
            ),
            (Some(Running::Member(address)), winner, _) if winner.is_none_or(is_due) => bail!(
                "{name} has no leader, and its member at {address} runs: stop that node, and add it to --survivors"
            ),
            (_, None, _) => self.lost.push(name.to_owned()),
            (_, Some(winner), _) if is_due(winner) => self.groups.push(self.group(name, &holders, winner)),
            (_, Some(winner), _) => return Ok(Some(self.group(name, &holders, winner))),
        }
        Ok(None)
    }

    fn group(&self, name: &str, holders: &BTreeMap<usize, &Held>, best_candidate: usize) -> GroupPlan {
        // A replica without a state cannot become a voter, but it can pass its entries on.
        let later = holders.iter().filter(|(_, held)| held.last > holders[&best_candidate].last);
        let winner = later.max_by_key(|(_, held)| held.last).map_or(best_candidate, |(place, _)| *place);
        let (best, mut replaces) = (holders[&winner], Vec::new());
        for held in [best].into_iter().chain(holders.values().copied()) {
            for id in held.replaces.iter().copied().chain([held.id]).chain(held.replaced_by) {
                if !replaces.contains(&id) {
                    replaces.push(id);
                }
            }
        }
        let others = holders.iter().filter(|(place, held)| **place != best_candidate && held.is_usable());
        let places = [best_candidate].into_iter().chain(others.map(|(place, _)| *place)).take(MEMBERS_MAX);
        let id = match self.purpose {
            Purpose::TakeOver | Purpose::FailOver => rejoined_id(Uuid::new_v4()),
            Purpose::Rehearsal => restored_id(Uuid::new_v4()),
        };
        let candidates = places.map(|place| (place, Uuid::new_v4())).collect();
        GroupPlan { name: name.to_owned(), id, winner, last: best.last, best_candidate, candidates, replaces }
    }

    pub(super) fn origin_of(&self, group: &GroupPlan) -> Origin {
        let replaces = group.replaces.iter().copied().map(GroupId).collect();
        Origin::new(replaces, self.recovered_ms, self.purpose == Purpose::Rehearsal)
    }

    /// Returns the broker names of the groups to recover.
    pub(super) fn names(&self) -> Vec<&str> {
        self.groups.iter().map(|group| group.name.as_str()).collect()
    }
}

/// Says why a site must not take over while it reaches the leader of the group `name`.
pub(super) fn leader_refusal(name: &str, leader: &str) -> String {
    format!(
        "{name} is not lost, because its leader serves at {leader}. To change the sites without a loss, run \
         `ledgermq admin site switch`. If only some groups have no leader, see docs/lost-majority.md"
    )
}

/// Whether the survivors can elect a leader among themselves, by the members in the winner's log.
fn can_elect(holders: &BTreeMap<usize, &Held>, winner: usize) -> bool {
    let best = holders[&winner];
    let votes =
        |held: &&&Held| held.id == best.id && held.replaced_by.is_none() && !held.is_stateless && !held.has_doubts;
    let present = BTreeSet::from_iter(holders.values().filter(votes).map(|held| held.replica));
    best.electorates.iter().all(|voters| voters.intersection(&present).count() * 2 > voters.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the first members of a group of `voters`, whose logs end at these terms and indexes.
    fn survivors(voters: u128, lasts: &[(u64, u64)]) -> Vec<Offer> {
        let addresses = Vec::from_iter((0..lasts.len()).map(|place| format!("node-{place}:1")));
        let offer = |(place, &(term, index)): (usize, &(u64, u64))| {
            let held = Held {
                replica: Uuid::from_u128(place as u128),
                last: Entry { term, index, chain: 0 },
                electorates: vec![(0..voters).map(Uuid::from_u128).collect()],
                ..Held::default()
            };
            Offer {
                survivors: addresses.clone(),
                recorded_address: addresses[place].clone(),
                replicas: [("g".to_owned(), held)].into(),
                contacts: [("g".to_owned(), BTreeSet::new())].into(),
                ..Offer::default()
            }
        };
        lasts.iter().enumerate().map(offer).collect()
    }

    fn held(offer: &mut Offer) -> &mut Held {
        offer.replicas.get_mut("g").unwrap()
    }

    fn plan(offers: &[Offer], running: Option<Running>) -> Result<Plan> {
        Plan::make(offers, &running.map(|running| ("g".to_owned(), running)).into_iter().collect(), true, 1)
    }

    #[test]
    fn a_later_term_beats_a_longer_log_and_a_stateless_replica_gives_only_its_log() {
        let mut offers = survivors(7, &[(2, 90), (3, 50), (4, 60)]);
        held(&mut offers[2]).is_stateless = true;
        let group = plan(&offers, None).unwrap().groups.remove(0);
        assert_eq!((group.winner, group.last.index, group.best_candidate), (2, 60, 1));
        assert_eq!(Vec::from_iter(group.candidates.into_keys()), [0, 1]);
        offers.iter_mut().for_each(|offer| held(offer).is_stateless = true);
        assert_eq!(plan(&offers, None).unwrap().lost, ["g"]);
    }

    #[test]
    fn an_empty_replica_is_no_candidate() {
        let group = plan(&survivors(5, &[(0, 0), (1, 5)]), None).unwrap().groups.remove(0);
        assert_eq!(Vec::from_iter(group.candidates.into_keys()), [1]);
        assert_eq!(plan(&survivors(3, &[(0, 0)]), None).unwrap().lost, ["g"]);
    }

    #[test]
    fn a_majority_is_recovered_while_nothing_runs_unless_the_command_is_for_a_lost_group() {
        let mut majority = survivors(3, &[(1, 5), (1, 6)]);
        assert_eq!(plan(&majority, None).unwrap().names(), ["g"]);
        assert!(plan(&majority, Some(Running::Member("b:1".to_owned()))).unwrap().groups.is_empty());
        majority[0].contacts.insert("lost".to_owned(), BTreeSet::new());
        assert!(plan(&majority, None).unwrap().groups.is_empty());
    }

    #[test]
    fn beside_a_running_group_a_majority_is_recovered_only_if_it_could_not_start_and_elect() {
        let majority = survivors(3, &[(1, 5), (1, 6)]);
        let running = BTreeMap::from([("other".to_owned(), Running::Leader("a:1".to_owned()))]);
        let plan = |offers: &[Offer]| Plan::make(offers, &running, true, 1).unwrap();
        assert!(plan(&majority).groups.is_empty());
        let hindrances: [fn(&mut Offer); 4] = [
            |offer| held(offer).has_doubts = true,
            |offer| held(offer).listed_id = Uuid::max(),
            |offer| held(offer).replaced_by = Some(Uuid::max()),
            |offer| offer.recorded_address = "elsewhere:1".to_owned(),
        ];
        for hinder in hindrances {
            let mut offers = majority.clone();
            hinder(&mut offers[0]);
            assert_eq!(plan(&offers).names(), ["g"]);
        }
    }

    #[test]
    fn nothing_that_lives_elsewhere_is_taken_over() {
        let (mut offers, leader) = (survivors(5, &[(1, 5)]), Running::Leader("a:1".to_owned()));
        assert!(plan(&offers, Some(leader.clone())).unwrap().groups.is_empty());
        let refusal = |offers: &[Offer], running| plan(offers, running).unwrap_err().to_string();
        assert!(refusal(&offers, Some(Running::Member("b:1".to_owned()))).contains("add it to --survivors"));
        offers[0].recorded_address = "elsewhere:1".to_owned();
        assert!(refusal(&offers, Some(leader)).contains("is not lost"));
        held(&mut offers[0]).is_copy = true;
        assert!(refusal(&offers, None).contains("rehearsal's copy"));
    }
}
