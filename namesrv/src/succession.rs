//! Decides which Raft group gets a broker name when forced recoveries have left several.
//!
//! | Two related groups | The name goes to |
//! |---|---|
//! | a group, and one that was recovered from it | the recovered group |
//! | two groups that were recovered from the same one | the group that was recovered later |
//! | a group, and a declared copy of it | the original |
//! | a group that served during a recovery without a take-over | that group, while it serves: it was never lost |
//!
//! The first two rows are the rule of [`Incarnation`].
//!
//! The result does not depend on the order of the reports, so all name servers agree. The module
//! has no clock: callers pass the time. Brokers report durations, so their clocks may differ.

use std::collections::BTreeMap;

use ledgermq_protocol::extension::rival;
use ledgermq_protocol::incarnation::Incarnation;
use uuid::Uuid;

/// Maximum number of Raft groups that are remembered for one broker name.
const GROUPS_MAX: usize = 16;

/// Maximum number of rivals that are remembered for one broker name.
const RIVALS_MAX: usize = 32;

/// The forced recovery that has made a Raft group.
#[derive(Debug, Clone)]
pub(crate) struct Recovery {
    /// The ids that the group had before, oldest first.
    pub(crate) replaces: Vec<Uuid>,
    /// Time of the recovery, in ms since 1970. It only orders two recoveries.
    pub(crate) at_ms: u64,
    /// Time from the recovery to the report.
    pub(crate) ago_ms: u64,
    pub(crate) is_copy: bool,
    /// Whether an operator has declared the former group lost, as in a fail-over to another site.
    pub(crate) takes_over: bool,
}

/// What a broker reports about the past of its Raft group.
#[derive(Debug, Clone, Default)]
pub(crate) struct Report {
    pub(crate) recovery: Option<Recovery>,
    /// Time for which the broker has known a leader. `None` while it knows none.
    pub(crate) led_for_ms: Option<u64>,
}

/// Why a Raft group does not get its broker name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Outranked {
    #[error(
        "a recovery has replaced its Raft group by the group {by}: stop this node, and see \"Old machines \
         return\" in docs/recovery.md"
    )]
    Replaced {
        by: Uuid,
        /// Whether the broker must stop serving permanently.
        is_final: bool,
    },
    #[error(
        "a recovery has made two Raft groups from one, and the other group, {by}, is newer: stop this node, \
         and see \"Old machines return\" in docs/recovery.md"
    )]
    Older { by: Uuid },
    #[error("its Raft group is a copy of the running group {of}: give the copy name servers of its own")]
    Copy { of: Uuid },
}

impl Outranked {
    /// Returns the word by which the winning group learns of such a broker.
    pub(crate) fn kind(self) -> &'static str {
        match self {
            Outranked::Replaced { .. } => rival::REPLACED,
            Outranked::Older { .. } => rival::OLDER,
            Outranked::Copy { .. } => rival::COPY,
        }
    }
}

#[derive(Debug)]
struct Group {
    /// The recovery that has made the group, and the time of its first report.
    recovery: Option<(Recovery, u64)>,
    /// Whether the group that this one was recovered from has served during that recovery.
    was_outlived: bool,
    /// The latest period in which the group had a leader. It may begin before this name server.
    served: Option<(i128, u64)>,
    heard_ms: u64,
}

impl Group {
    fn replaces(&self) -> &[Uuid] {
        self.recovery.as_ref().map_or(&[], |(recovery, _)| &recovery.replaces)
    }

    fn incarnation(&self, id: Uuid) -> Incarnation<'_, Uuid> {
        let recovered_ms = self.recovery.as_ref().map_or(0, |(recovery, _)| recovery.at_ms);
        Incarnation { id, replaces: self.replaces(), recovered_ms }
    }

    fn is_copy(&self) -> bool {
        self.recovery.as_ref().is_some_and(|(recovery, _)| recovery.is_copy)
    }

    /// Whether this group has served during the recovery that has made `newer`, against the
    /// operator's belief.
    fn has_outlived(&self, newer: &Group) -> bool {
        let (Some((since_ms, until_ms)), Some((recovery, heard_ms))) = (self.served, &newer.recovery) else {
            return false;
        };
        let recovered_ms = i128::from(*heard_ms) - i128::from(recovery.ago_ms);
        !recovery.takes_over && (since_ms..i128::from(until_ms)).contains(&recovered_ms)
    }
}

/// Whether the first group is related to the second, and was made after it.
fn is_newer((id, group): (&Uuid, &Group), (other_id, other): (&Uuid, &Group)) -> bool {
    group.incarnation(*id).succeeds(&other.incarnation(*other_id))
}

#[derive(Debug, Default)]
struct Name {
    groups: BTreeMap<Uuid, Group>,
    /// The running brokers that do not get the name, by address: their kind, and their last report.
    rivals: BTreeMap<(String, Uuid), (&'static str, u64)>,
}

/// The Raft groups that have used each broker name since this name server started.
#[derive(Debug)]
pub(crate) struct Succession {
    names: BTreeMap<String, Name>,
    names_max: usize,
    expiry_ms: u64,
}

impl Succession {
    pub(crate) fn new(names_max: usize, expiry_ms: u64) -> Self {
        Self { names: BTreeMap::new(), names_max, expiry_ms }
    }

    /// Takes in the report of an authenticated broker. A full table records no further name.
    pub(crate) fn hear(&mut self, broker_name: &str, id: Uuid, report: Report, now_ms: u64) {
        if self.names.len() >= self.names_max && !self.names.contains_key(broker_name) {
            return;
        }
        let groups = &mut self.names.entry(broker_name.to_owned()).or_default().groups;
        if groups.len() >= GROUPS_MAX && !groups.contains_key(&id) {
            let quietest = groups.iter().min_by_key(|(_, group)| group.heard_ms).map(|(id, _)| *id);
            groups.remove(&quietest.expect("the table is full"));
        }
        let group =
            groups.entry(id).or_insert(Group { recovery: None, was_outlived: false, served: None, heard_ms: 0 });
        group.heard_ms = now_ms;
        if group.recovery.is_none() {
            group.recovery = report.recovery.map(|recovery| (recovery, now_ms));
        }
        if let Some(led_for_ms) = report.led_for_ms {
            // Members restart one by one, so their overlapping periods add up to the group's.
            let since_ms = i128::from(now_ms) - i128::from(led_for_ms);
            let earlier = group.served.filter(|(_, until_ms)| since_ms <= i128::from(*until_ms));
            group.served = Some((earlier.map_or(since_ms, |(earlier_ms, _)| earlier_ms.min(since_ms)), now_ms));
        }
        let is_outlived = |newer: &(&Uuid, &Group)| {
            // A group that an earlier recovery has replaced proves nothing by serving.
            let replaced_before = newer.1.replaces().split_last().map_or(&[][..], |(_, earlier)| earlier);
            let mut witnesses = groups.iter().filter(|(id, it)| !it.is_copy() && !replaced_before.contains(id));
            witnesses.any(|older| is_newer(*newer, older) && older.1.has_outlived(newer.1))
        };
        let outlived: Vec<Uuid> = groups.iter().filter(is_outlived).map(|(id, _)| *id).collect();
        groups.iter_mut().for_each(|(id, group)| group.was_outlived |= outlived.contains(id));
    }

    /// Returns why the Raft group `id` does not get the broker name, if so.
    pub(crate) fn outranked(&self, broker_name: &str, id: Uuid, now_ms: u64) -> Option<Outranked> {
        let groups = &self.names.get(broker_name)?.groups;
        // A broker whose reports are not believed is still known by what others say of its group.
        let unheard = Group { recovery: None, was_outlived: false, served: None, heard_ms: now_ms };
        let own = (&id, groups.get(&id).unwrap_or(&unheard));
        let serves = |group: &Group| group.served.is_some_and(|(_, until_ms)| now_ms < until_ms + self.expiry_ms);
        let verdicts = groups.iter().filter_map(|other| {
            let (&by, group) = other;
            if is_newer(own, other) {
                let yields = own.1.is_copy() || (own.1.was_outlived && serves(group));
                return (yields && !group.is_copy()).then_some(Outranked::Copy { of: by });
            }
            if !is_newer(other, own) || group.is_copy() || group.was_outlived {
                return None;
            }
            // The wait lets every member of the older group report that it was never lost.
            let is_beyond_doubt =
                |(it, heard_ms): &(Recovery, u64)| it.takes_over || now_ms >= heard_ms + self.expiry_ms;
            let is_final = group.recovery.as_ref().is_some_and(is_beyond_doubt) && serves(group);
            let replaced = Outranked::Replaced { by, is_final };
            Some(if group.replaces().contains(&id) { replaced } else { Outranked::Older { by } })
        });
        verdicts.max_by_key(|verdict| matches!(verdict, Outranked::Replaced { is_final: true, .. }))
    }

    /// Records that a broker runs although its Raft group does not get the broker name.
    pub(crate) fn note_rival(&mut self, broker_name: &str, addr: &str, id: Uuid, kind: &'static str, now_ms: u64) {
        let Some(Name { rivals, .. }) = self.names.get_mut(broker_name) else { return };
        rivals.retain(|_, (_, heard_ms)| now_ms < *heard_ms + self.expiry_ms);
        let key = (addr.to_owned(), id);
        if rivals.len() < RIVALS_MAX || rivals.contains_key(&key) {
            rivals.insert(key, (kind, now_ms));
        }
    }

    /// Forgets a rival that has said that it stops.
    pub(crate) fn forget_rival(&mut self, broker_name: &str, addr: &str, id: Uuid) {
        if let Some(name) = self.names.get_mut(broker_name) {
            name.rivals.remove(&(addr.to_owned(), id));
        }
    }

    /// Returns the running rivals of the Raft group `id`, as the field `RIVALS` has them.
    pub(crate) fn rivals(&self, broker_name: &str, id: Uuid, now_ms: u64) -> String {
        let all = self.names.get(broker_name).into_iter().flat_map(|name| &name.rivals);
        let running = all.filter(|((_, group), (_, heard_ms))| *group != id && now_ms < heard_ms + self.expiry_ms);
        Vec::from_iter(running.map(|((addr, _), (kind, _))| format!("{addr}={kind}"))).join(",")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXPIRY_MS: u64 = 10_000;
    const OLD: Uuid = Uuid::from_u128(9);
    const NEW: Uuid = Uuid::from_u128(2);
    const NEWER: Uuid = Uuid::from_u128(1);

    fn serving(led_for_ms: u64) -> Report {
        Report { recovery: None, led_for_ms: Some(led_for_ms) }
    }

    /// Returns the report of a serving group that was recovered a minute ago.
    fn recovered(replaces: &[Uuid], at_ms: u64, is_copy: bool) -> Report {
        Report {
            recovery: Some(Recovery { replaces: replaces.to_vec(), at_ms, ago_ms: 60_000, is_copy, takes_over: false }),
            ..serving(0)
        }
    }

    /// Returns the groups that get the name after these reports, which must not depend on their
    /// order.
    fn winners(reports: &[(Uuid, Report)]) -> Vec<Uuid> {
        let after = |order: Vec<&(Uuid, Report)>| {
            let mut succession = Succession::new(4, EXPIRY_MS);
            order.into_iter().for_each(|(id, report)| succession.hear("a", *id, report.clone(), 5));
            Vec::from_iter(reports.iter().map(|it| it.0).filter(|id| succession.outranked("a", *id, 5).is_none()))
        };
        let winners = after(reports.iter().collect());
        assert_eq!(winners, after(reports.iter().rev().collect()), "the order decides");
        winners
    }

    #[test]
    fn the_latest_recovery_gets_the_name() {
        let (old, new) = ((OLD, serving(1_000)), (NEW, recovered(&[OLD], 50, false)));
        assert_eq!(winners(&[old.clone(), new.clone()]), [NEW]);
        // The second recovery's clock is behind, and the first group has served all the time.
        let second = (NEWER, recovered(&[OLD, NEW], 7, false));
        assert_eq!(winners(&[(OLD, serving(100_000)), second.clone()]), [NEWER]);
        assert_eq!(winners(&[old.clone(), new.clone(), second]), [NEWER]);
        assert_eq!(winners(&[old, new.clone(), (NEWER, recovered(&[OLD], 51, false))]), [NEWER], "two survivors");
        assert_eq!(winners(&[new, (NEWER, serving(0))]), [NEW, NEWER], "strangers are for the route table");
    }

    /// A rehearsal of a restore must not take the clients, even if it calls itself no copy.
    #[test]
    fn a_copy_does_not_displace_its_original() {
        let (declared, undeclared) = ((NEWER, recovered(&[OLD], 60, true)), (NEWER, recovered(&[OLD], 60, false)));
        assert_eq!(winners(&[(OLD, Report::default()), declared.clone()]), [OLD]);
        assert_eq!(winners(&[(OLD, serving(100_000)), undeclared.clone()]), [OLD]);
        let long_ago = Recovery { replaces: vec![OLD], at_ms: 1, ago_ms: 900_000, is_copy: false, takes_over: false };
        assert_eq!(winners(&[(NEW, Report { recovery: Some(long_ago), ..serving(100_000) }), undeclared]), [NEW]);
        assert_eq!(winners(&[declared]), [NEWER], "a copy has name servers of its own");
    }

    /// After a cut link, the old site has always served during the fail-over.
    #[test]
    fn a_take_over_stops_a_group_that_still_serves_at_once() {
        let mut new = recovered(&[OLD], 60, false);
        new.recovery.as_mut().unwrap().takes_over = true;
        assert_eq!(winners(&[(OLD, serving(100_000)), (NEW, new.clone())]), [NEW]);
        let mut succession = Succession::new(4, EXPIRY_MS);
        succession.hear("a", NEW, new, 0);
        assert_eq!(succession.outranked("a", OLD, 0), Some(Outranked::Replaced { by: NEW, is_final: true }));
    }

    #[test]
    fn a_group_that_was_never_lost_keeps_its_name_until_it_ends() {
        let mut succession = Succession::new(4, EXPIRY_MS);
        succession.hear("a", OLD, serving(100_000), 0);
        succession.hear("a", NEW, recovered(&[OLD], 1, false), 0);
        // All members of the old group restart.
        succession.hear("a", OLD, serving(0), 50_000);
        assert_eq!(succession.outranked("a", OLD, 50_000), None);
        assert_eq!(succession.outranked("a", NEW, 50_000), Some(Outranked::Copy { of: OLD }));
        assert_eq!(succession.outranked("a", NEW, 50_000 + EXPIRY_MS), None);
    }

    /// An old member is stopped for good only by a successor that runs, and that nobody disputes.
    #[test]
    fn the_verdict_is_final_after_a_wait() {
        let mut succession = Succession::new(4, EXPIRY_MS);
        let verdict = |succession: &Succession, now_ms| succession.outranked("a", OLD, now_ms);
        succession.hear("a", NEW, recovered(&[OLD], 1, false), 0);
        assert_eq!(verdict(&succession, EXPIRY_MS - 1), Some(Outranked::Replaced { by: NEW, is_final: false }));
        succession.hear("a", NEW, recovered(&[OLD], 1, false), EXPIRY_MS);
        assert_eq!(verdict(&succession, EXPIRY_MS), Some(Outranked::Replaced { by: NEW, is_final: true }));
        assert_eq!(verdict(&succession, 2 * EXPIRY_MS), Some(Outranked::Replaced { by: NEW, is_final: false }));
    }
}
