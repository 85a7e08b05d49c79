//! The addresses that each name server lists for each Raft group.
//!
//! A member counts as listed under any broker id, because a change of leader takes a moment to
//! reach the name servers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ledgermq_protocol::raft_status::standing;
use ledgermq_protocol::route::BrokerData;

use crate::checkup::{Checkup, Group, Member};

/// Number of further looks at name servers that lack a voter, and the pause before each. A former
/// leader is unlisted until its next heartbeat, which takes up to a second.
const LOOKS: u32 = 4;
const PAUSE: Duration = Duration::from_millis(500);

/// The listed addresses, by name server and group.
#[derive(Default)]
pub(super) struct Listings(BTreeMap<String, BTreeMap<String, BTreeSet<String>>>);

/// A running voter that some name servers lack, although they know its group.
pub(super) struct Gap<'a> {
    pub(super) member: &'a Member,
    pub(super) namesrvs: Vec<&'a str>,
    /// Whether no name server lists the voter.
    pub(super) is_total: bool,
}

impl Listings {
    /// Adds one answer of a name server.
    pub(super) fn add(&mut self, namesrv: &str, view: &BTreeMap<String, BrokerData>) {
        let groups = self.0.entry(namesrv.to_owned()).or_default();
        for (name, route) in view {
            groups.entry(name.clone()).or_default().extend(route.broker_addrs.values().cloned());
        }
    }

    /// Asks the name servers again while they lack a voter, for about two seconds.
    pub(super) async fn confirm(&mut self, checkup: &Checkup, groups: &[Group]) {
        for _ in 0..LOOKS {
            if groups.iter().all(|group| self.gaps(group).is_empty()) {
                return;
            }
            tokio::time::sleep(PAUSE).await;
            for (namesrv, view) in checkup.ask_namesrvs().join_all().await {
                view.iter().for_each(|view| self.add(&namesrv, &view.broker_addr_table));
            }
        }
    }

    /// Returns the name servers that do not know a group at all.
    pub(super) fn ignorant_of(&self, group: &Group) -> impl Iterator<Item = &String> {
        self.0.iter().filter(|(_, groups)| !groups.contains_key(&group.name)).map(|(namesrv, _)| namesrv)
    }

    pub(super) fn gaps<'a>(&'a self, group: &'a Group) -> Vec<Gap<'a>> {
        let routes = self.0.iter().filter_map(|(namesrv, groups)| Some((namesrv.as_str(), groups.get(&group.name)?)));
        let gap = |member: &'a Member| {
            let lacking = routes.clone().filter(|(_, addresses)| !addresses.contains(&member.address));
            let namesrvs = Vec::from_iter(lacking.map(|(namesrv, _)| namesrv));
            let is_total = namesrvs.len() == routes.clone().count();
            (!namesrvs.is_empty()).then_some(Gap { member, namesrvs, is_total })
        };
        let is_voter = |member: &&Member| member.status().is_some_and(|status| status.standing == standing::VOTER);
        group.members.iter().filter(is_voter).filter_map(gap).collect()
    }
}
