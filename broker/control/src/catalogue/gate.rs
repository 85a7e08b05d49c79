//! Decides whether a leader may delete messages by age and size.
//!
//! A Raft group that was out of reach may have missed a longer retention. The change is then in the
//! catalogue, or in the notes of a group that has not reported it yet. So a leader that is new, or
//! has lost touch with the ordering leader, deletes only after two steps:
//!
//! 1. All other groups answer, and none has noted a retention that this group lacks, or is handing
//!    over those of a replaced history. An ordering leader that deletes speaks for all groups.
//! 2. The leader has followed the newest catalogue among the answers, and has nothing to report.
//!
//! The wait has no limit. An operator ends the wait for a lost group with `admin group retire`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ledgermq_broker::replica::Replica;
use ledgermq_broker::replica::catalogue::StoredRows;
use ledgermq_catalogue::{Former, Item, Rows, UNREPORTED_MAX};
use ledgermq_net::beat;
use ledgermq_placement::{GroupState, Layout};
use ledgermq_state::command::CatalogueHead;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::ordering::{CatalogueAnswer, Keeper};

/// Interval at which the permission to delete is renewed or sought.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);

/// Lifetime of the permission to delete. A process that was frozen for longer has lost touch.
const LEASE: Duration = Duration::from_secs(5);

/// Length of a pause after which `admin health` reports it. An election takes less.
const PAUSE_WARNING: Duration = Duration::from_secs(10);

/// The unreported retentions of the other groups, by the name of the group.
type Unreported = BTreeMap<String, BTreeMap<String, String>>;

/// What keeps a gate closed. The text follows "deletes nothing by age or size, because".
#[derive(Debug, Clone, thiserror::Error)]
pub(super) enum Obstacle {
    /// Another group has a retention for this item that this group lacks.
    #[error(
        "it has missed a change of {0} that the catalogue lacks too: repeat that command, or start the Raft groups \
         that are down"
    )]
    Missed(Item),
    /// This group has not answered, and may have such a retention.
    #[error(
        "{0} does not answer and may have a longer retention: start that group. If it is lost, repeat your last \
         changes of a retention, and then give it up with `admin group retire {0}`"
    )]
    Silent(String),
    /// This group has yet to hand over the retentions of an old history, or to copy the new one.
    #[error("{0} has an outdated catalogue and may have a longer retention: see that group's warnings")]
    Outdated(String),
    /// The catalogue lacks a retention that this group has saved from a replaced history.
    #[error(
        "the ordering group has not taken the retentions that this group had under the former one: start \
         it, or upgrade its nodes if they run release 0.3.0"
    )]
    Handover,
    /// The leader has yet to copy, to follow or to report a change.
    #[error(
        "it has not caught up with the catalogue: see its other warnings, or check its connection to the ordering group"
    )]
    Behind,
}

/// The names of a layout's groups.
struct Roster {
    living: BTreeSet<String>,
    retired: BTreeSet<String>,
}

/// The gate of one leadership.
pub(super) struct Gate<'a> {
    keeper: &'a Keeper,
    replica: &'a Replica,
    /// Whether the leader may lack a retention.
    is_in_doubt: Mutex<bool>,
    /// Whether the last pass has left nothing to copy, to change or to report.
    is_settled: AtomicBool,
    /// The groups of the layout. `None` until the leader has read a layout.
    roster: Mutex<Option<Roster>>,
    /// Why the gate is closed, if `admin health` should say so.
    obstacle: Mutex<Option<Obstacle>>,
}

impl<'a> Gate<'a> {
    pub(super) fn new(keeper: &'a Keeper, replica: &'a Replica) -> Self {
        Self {
            keeper,
            replica,
            is_in_doubt: Mutex::new(true),
            is_settled: AtomicBool::new(false),
            roster: Mutex::new(None),
            obstacle: Mutex::new(None),
        }
    }

    /// Closes the gate, because the leader may lack a retention.
    pub(super) fn doubt(&self) {
        let mut is_in_doubt = self.is_in_doubt.lock();
        *is_in_doubt = true;
        self.replica.catalogue.permit_deletion(None);
    }

    /// Closes the gate after a loss of touch, unless the cluster has no other group.
    pub(super) fn note_silence(&self) {
        if !self.other_groups().is_empty() {
            self.doubt();
        }
    }

    /// Notes the result of a pass.
    pub(super) fn set_settled(&self, is_settled: bool) {
        self.is_settled.store(is_settled, Ordering::Release);
    }

    /// Notes the groups of a new layout.
    pub(super) fn set_layout(&self, Layout { groups, .. }: &Layout) {
        let (retired, living) = groups.keys().cloned().partition(|name| groups[name].state == GroupState::Retired);
        *self.roster.lock() = Some(Roster { living, retired });
    }

    /// Returns the groups that the layout lists as retired.
    pub(super) fn retired(&self) -> BTreeSet<String> {
        self.roster.lock().as_ref().map(|roster| roster.retired.clone()).unwrap_or_default()
    }

    /// Returns what keeps the gate closed.
    pub(super) fn obstacle(&self) -> Option<Obstacle> {
        self.obstacle.lock().clone()
    }

    /// Renews the permission to delete, or seeks it, until the leadership ends.
    pub(super) async fn keep(&self) {
        let (mut last_round, mut last_open, mut unreported) = (Instant::now(), Instant::now(), Unreported::new());
        loop {
            let round = Instant::now();
            if round - last_round > LEASE {
                self.doubt();
            }
            last_round = round;
            let is_in_doubt = *self.is_in_doubt.lock();
            let obstacle = if is_in_doubt { self.investigate(&mut unreported).await.err() } else { None };
            self.renew(round + LEASE);
            if self.replica.catalogue.may_delete() {
                last_open = Instant::now();
            }
            self.publish(match obstacle {
                Some(Obstacle::Missed(_)) => obstacle,
                _ if last_open.elapsed() < PAUSE_WARNING => None,
                // Each round has outlasted the permission that it has won.
                None => Some(Obstacle::Behind),
                Some(_) => obstacle,
            });
            beat::pause(ROUND_INTERVAL).await;
        }
    }

    /// Extends the permission to delete, unless the leader is in doubt.
    fn renew(&self, until: Instant) {
        let is_in_doubt = self.is_in_doubt.lock();
        self.replica.catalogue.permit_deletion((!*is_in_doubt).then_some(until));
    }

    /// Shows an obstacle to `admin health`, and logs the beginning of a pause.
    fn publish(&self, obstacle: Option<Obstacle>) {
        let mut published = self.obstacle.lock();
        if let (None, Some(obstacle)) = (&*published, &obstacle) {
            let group = &self.replica.identity().broker_name;
            tracing::warn!(group, "this Raft group deletes nothing by age or size, because {obstacle}");
        }
        *published = obstacle;
    }

    /// Takes the two steps, and ends the doubt if both succeed. A group that has fallen silent
    /// keeps its last answer in `unreported`.
    async fn investigate(&self, unreported: &mut Unreported) -> Result<(), Obstacle> {
        let mut answers = self.keeper.ask_leaders(self.replica).await;
        let (others, retired) = (self.other_groups(), self.retired());
        // A retired group can run on, and never reports what it has noted.
        answers.retain(|(group, _)| !retired.contains(group));
        unreported.retain(|group, _| others.contains(group));
        unreported.extend(answers.iter().map(|(group, answer)| (group.clone(), answer.unreported_retentions.clone())));
        if let Some(item) = unreported.values().find_map(|retentions| self.first_missed(retentions)) {
            return Err(Obstacle::Missed(item));
        }
        self.replica.catalogue.await_pass().await;
        if self.replica.tables().has_note_under(Former::PREFIX) {
            return Err(Obstacle::Handover);
        }
        self.check_heard(&answers)?;
        let mut is_in_doubt = self.is_in_doubt.lock();
        if !self.has_followed(&answers) || !self.is_settled.load(Ordering::Acquire) {
            return Err(Obstacle::Behind);
        }
        *is_in_doubt = false;
        unreported.clear();
        Ok(())
    }

    /// Returns the first item for which this group lacks another group's unreported retention.
    fn first_missed(&self, retentions: &BTreeMap<String, String>) -> Option<Item> {
        let mut items = retentions.iter().filter_map(|(key, value)| Some((Item::of_key(key)?, value)));
        // A full list may have left a missed one out.
        if retentions.len() >= UNREPORTED_MAX {
            return items.next_back().map(|(item, _)| item);
        }
        let differs = |item: &Item, value: &String| self.replica.retention_of(item).is_some_and(|own| own != *value);
        items.find(|(item, value)| differs(item, value)).map(|(item, _)| item)
    }

    /// Fails unless each other group has answered, or the ordering leader speaks for it.
    fn check_heard(&self, answers: &[(String, CatalogueAnswer)]) -> Result<(), Obstacle> {
        let ordering_group = self.keeper.ordering_group();
        if answers.iter().any(|(group, answer)| *group == ordering_group && answer.may_delete) {
            return Ok(());
        }
        let own = self.replica.tables().catalogue_head();
        let is_outdated =
            |head: &CatalogueHead| !head.is_whole || own.as_ref().is_some_and(|own| head.cmp_history(own).is_lt());
        for other in self.other_groups() {
            match answers.iter().find(|(group, _)| *group == other) {
                None => return Err(Obstacle::Silent(other)),
                Some((_, answer)) if answer.is_handing_over || answer.head.as_ref().is_some_and(is_outdated) => {
                    return Err(Obstacle::Outdated(other));
                }
                Some(_) => {}
            }
        }
        Ok(())
    }

    /// Whether the group has followed the newest catalogue among the answers.
    fn has_followed(&self, answers: &[(String, CatalogueAnswer)]) -> bool {
        let heads = answers.iter().filter_map(|(_, answer)| answer.head.as_ref()).filter(|head| head.is_whole);
        let newest = heads.max_by(|a, b| a.cmp_progress(b));
        newest.is_none_or(|head| *self.replica.catalogue.followed.lock() >= (head.epoch, head.number))
    }

    /// Returns the groups that the leader waits for. The layout decides if there is one, because
    /// `admin group retire` can give up only its groups.
    fn other_groups(&self) -> BTreeSet<String> {
        let living = self.roster.lock().as_ref().map(|roster| roster.living.clone());
        let heard_of = || &StoredRows(self.replica.tables()).groups() | &self.keeper.known_groups();
        let mut groups = living.unwrap_or_else(heard_of);
        groups.remove(&self.replica.identity().broker_name);
        groups
    }
}
