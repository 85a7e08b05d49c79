//! The steps that have begun. The board lets steps overlap, except where the operator or the list
//! of known failures says that one must wait.

use std::collections::BTreeSet;

use crate::finding::{Effect, Played};
use crate::item::Item;
use crate::known;
use crate::schedule::Shape;

const SECOND_NS: u64 = 1_000_000_000;

/// Time after a fault's end in which its nodes still catch up.
const RECOVERY_NS: u64 = 5 * SECOND_NS;

/// Time after a fault's end in which calls may still fail. Official clients keep a route for 30 s.
const AFTERMATH_NS: u64 = 45 * SECOND_NS;

#[derive(Debug)]
struct Entry {
    item: Item,
    began: u64,
    /// `u64::MAX` while the step runs.
    ended: u64,
    effect: Effect,
}

impl Entry {
    fn is_running(&self) -> bool {
        self.ended == u64::MAX
    }

    fn is_felt(&self, now: u64) -> bool {
        let recovery_ns = if self.item.hindered_per_group() > 0 { RECOVERY_NS } else { 0 };
        now <= self.ended.saturating_add(recovery_ns)
    }
}

/// All times are CLOCK_MONOTONIC in ns.
#[derive(Debug)]
pub(crate) struct Board {
    shape: Shape,
    has_known_failures: bool,
    entries: Vec<Entry>,
    /// The names of the known failures whose combinations have overlapped.
    pub(crate) invited: BTreeSet<String>,
}

impl Board {
    pub(crate) fn new(shape: Shape, has_known_failures: bool) -> Board {
        Board { shape, has_known_failures, entries: Vec::new(), invited: BTreeSet::new() }
    }

    /// Notes that a step begins, and returns its number. Returns `None` if the step must wait.
    pub(crate) fn begin(&mut self, item: &Item, now: u64) -> Option<usize> {
        let mut running = self.entries.iter().filter(|entry| entry.is_running());
        if item.subject().is_some() && running.any(|entry| entry.item.subject() == item.subject()) {
            return None;
        }
        let mut items = self.felt_items(now);
        items.push(item);
        let invited = known::in_moment(&self.shape, self.is_old(), &items);
        let invited = Vec::from_iter(invited.map(|known| known.name.to_owned()));
        if !invited.is_empty() && !self.has_known_failures {
            return None;
        }
        self.invited.extend(invited);
        self.entries.push(Entry { item: item.clone(), began: now, ended: u64::MAX, effect: Effect::Skipped });
        Some(self.entries.len() - 1)
    }

    pub(crate) fn end(&mut self, number: usize, effect: Effect, now: u64) {
        self.entries[number].ended = now;
        self.entries[number].effect = effect;
    }

    /// Whether the cluster still has the last release's format level.
    pub(crate) fn is_old(&self) -> bool {
        let has_upgraded = |entry: &Entry| entry.item == Item::FinishUpgrade && entry.effect == Effect::Done;
        self.shape.begins_on_release && !self.entries.iter().any(has_upgraded)
    }

    /// Returns the last moment up to `now` at which each Raft group surely had its lease from the
    /// ordering group.
    pub(crate) fn last_leased(&self, now: u64) -> u64 {
        let ends_leases = |item: &Item| item.hindered_per_group() > 0 || matches!(item, Item::MoveOrdering { .. });
        // The entries are in the order of their starts, so one pass follows a chain of faults.
        let faults = self.entries.iter().rev().filter(|entry| ends_leases(&entry.item));
        faults.fold(now, |moment, entry| {
            if moment <= entry.ended.saturating_add(RECOVERY_NS) { moment.min(entry.began) } else { moment }
        })
    }

    /// Returns the items that still act on the cluster. A finished command is among them while a
    /// stalled node may hold its request.
    fn felt_items(&self, now: u64) -> Vec<&Item> {
        let stalls = self.entries.iter().filter(|entry| entry.item.stalls_requests() && entry.is_felt(now));
        let stalled_since = stalls.map(|entry| entry.began).min().unwrap_or(u64::MAX);
        let is_held = |entry: &Entry| entry.item.hindered_per_group() == 0 && entry.ended >= stalled_since;
        self.entries.iter().filter(|entry| entry.is_felt(now) || is_held(entry)).map(|entry| &entry.item).collect()
    }

    /// Whether no fault was near the time from `began` to `ended`.
    pub(crate) fn is_calm(&self, began: u64, ended: u64) -> bool {
        !self.was_near(began, ended, Item::may_fail_calls)
    }

    /// Whether such an item ran in the time from `began` to `ended`, or shortly before it.
    pub(crate) fn was_near(&self, began: u64, ended: u64, is_wanted: impl Fn(&Item) -> bool) -> bool {
        let is_near = |entry: &Entry| entry.began <= ended && began <= entry.ended.saturating_add(AFTERMATH_NS);
        self.entries.iter().any(|entry| is_wanted(&entry.item) && is_near(entry))
    }

    pub(crate) fn played(&self) -> Vec<Played> {
        let played = |it: &Entry| Played { name: it.item.name(), began: it.began, ended: it.ended, effect: it.effect };
        self.entries.iter().map(played).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::draw::{self, Wishes};
    use crate::item::Victims;

    const GRANT: Item = Item::ToggleRight;
    const FREEZE: Item = Item::Freeze { victims: Victims::Node(0) };

    fn board(has_known_failures: bool) -> Board {
        let shape = Shape { begins_on_release: true, ..draw::schedule(1, &Wishes::default()).shape };
        Board::new(shape, has_known_failures)
    }

    #[test]
    fn two_steps_on_one_subject_never_overlap() {
        let mut board = board(true);
        let first = board.begin(&GRANT, 0).unwrap();
        assert!(board.begin(&GRANT, 1).is_none());
        assert!(board.begin(&FREEZE, 1).is_some());
        board.end(first, Effect::Done, 2);
        assert!(board.begin(&GRANT, 3).is_some());
        assert_eq!(board.invited.len(), 1);
    }

    #[test]
    fn a_daily_seed_waits_until_a_stalled_node_has_no_old_order() {
        let mut board = board(false);
        let freeze = board.begin(&FREEZE, 0).unwrap();
        let first = board.begin(&GRANT, 1).unwrap();
        board.end(first, Effect::Done, 2);
        board.end(freeze, Effect::Done, 3);
        assert!(board.begin(&GRANT, 4).is_none());
        assert!(board.begin(&GRANT, 4 + RECOVERY_NS).is_some());
        assert!(board.invited.is_empty());
    }

    #[test]
    fn a_finished_upgrade_ends_the_failures_of_the_last_release() {
        let mut board = board(false);
        let upgrade = board.begin(&Item::FinishUpgrade, 0).unwrap();
        board.end(upgrade, Effect::Done, 1);
        board.begin(&FREEZE, 2).unwrap();
        let first = board.begin(&GRANT, 3).unwrap();
        board.end(first, Effect::Done, 4);
        assert!(board.begin(&GRANT, 5).is_some());
    }

    #[test]
    fn leases_are_in_doubt_from_the_first_fault_of_a_chain() {
        let mut board = board(true);
        for began in [10, 20] {
            let freeze = board.begin(&FREEZE, began).unwrap();
            board.end(freeze, Effect::Done, began + 1);
        }
        let long_after = 22 + RECOVERY_NS;
        assert_eq!([5, 21 + RECOVERY_NS, long_after].map(|now| board.last_leased(now)), [5, 10, long_after]);
    }

    #[test]
    fn a_time_is_calm_before_a_fault_and_long_after_it() {
        let mut board = board(false);
        let freeze = board.begin(&FREEZE, 10).unwrap();
        board.end(freeze, Effect::Done, 20);
        assert!(board.is_calm(0, 9) && board.is_calm(21 + AFTERMATH_NS, u64::MAX));
        assert!(!board.is_calm(0, 10) && !board.is_calm(21, 22));
    }
}
