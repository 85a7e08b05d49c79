//! Decides whether a leader may delete messages by age and size.
//!
//! A Raft group that was out of reach may have missed a longer retention. The change is then in the
//! catalogue, or in the notes of a group that has not reported it yet. So a leader that is new, or
//! has lost touch with the ordering leader, deletes only after two steps:
//!
//! 1. All other groups answer, and none has noted a retention that this group lacks. An ordering
//!    leader that deletes speaks for the silent groups.
//! 2. The leader has followed the newest catalogue among the answers, and has nothing to report.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ledgermq_broker::access::{CatalogueAnswer, Keeper};
use ledgermq_broker::replica::Replica;
use ledgermq_broker::replica::catalogue::{StoredRows, UNREPORTED_MAX};
use ledgermq_catalogue::{Item, Rows};
use ledgermq_net::beat;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Interval at which the permission to delete is renewed or sought.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);

/// Lifetime of the permission to delete. A process that was frozen for longer has lost touch.
const LEASE: Duration = Duration::from_secs(5);

/// Time after which a leader deletes by the settings that it has, unless it knows of a change. The
/// silent groups may be gone for good, and its disk would fill up.
const DOUBT_MAX: Duration = Duration::from_secs(600);

/// Length of a pause after which `admin health` names the silent groups. An election takes less.
const SILENCE_WARNING: Duration = Duration::from_secs(10);

/// The unreported retentions of the other groups, by the name of the group.
type Unreported = BTreeMap<String, BTreeMap<String, String>>;

/// What keeps a gate closed.
#[derive(Debug, Clone)]
pub(super) enum Obstacle {
    /// Another group has a retention for this item that this group lacks. The wait has no limit.
    Missed(Item),
    /// This group has not answered, and may have such a retention.
    Silent(String),
}

/// The gate of one leadership.
pub(super) struct Gate<'a> {
    keeper: &'a Keeper,
    replica: &'a Replica,
    /// Since when the leader may lack a retention. `None` once it has passed the gate.
    doubt_since: Mutex<Option<Instant>>,
    /// Whether the last pass has left nothing to copy, to change or to report.
    is_settled: AtomicBool,
    /// Why the last investigation has failed, if `admin health` should say so.
    obstacle: Mutex<Option<Obstacle>>,
}

impl<'a> Gate<'a> {
    pub(super) fn new(keeper: &'a Keeper, replica: &'a Replica) -> Self {
        let doubt_since = Mutex::new(Some(Instant::now()));
        Self { keeper, replica, doubt_since, is_settled: AtomicBool::new(false), obstacle: Mutex::new(None) }
    }

    /// Closes the gate, because the leader may lack a retention.
    pub(super) fn doubt(&self) {
        let mut since = self.doubt_since.lock();
        if since.is_none() {
            *since = Some(Instant::now());
            self.replica.catalogue.permit_deletion(None);
        }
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

    /// Returns what keeps the gate closed.
    pub(super) fn obstacle(&self) -> Option<Obstacle> {
        self.obstacle.lock().clone()
    }

    /// Renews the permission to delete, or seeks it, until the leadership ends.
    pub(super) async fn keep(&self) {
        let (mut last_round, mut unreported) = (Instant::now(), Unreported::new());
        loop {
            let round = Instant::now();
            if round - last_round > LEASE {
                *self.doubt_since.lock() = Some(round);
            }
            last_round = round;
            if self.doubt_since.lock().is_some() {
                self.investigate(&mut unreported).await;
            }
            let may_delete = self.doubt_since.lock().is_none_or(|since| since + DOUBT_MAX <= round);
            self.replica.catalogue.permit_deletion(may_delete.then_some(round + LEASE));
            beat::pause(ROUND_INTERVAL).await;
        }
    }

    /// Takes the two steps, and ends the doubt if both succeed. A group that has fallen silent
    /// keeps its last answer in `unreported`.
    async fn investigate(&self, unreported: &mut Unreported) {
        let answers = self.keeper.ask_leaders(self.replica).await;
        unreported.extend(answers.iter().map(|(group, answer)| (group.clone(), answer.unreported_retentions.clone())));
        let others = self.other_groups();
        unreported.retain(|group, _| others.contains(group));
        if let Some(item) = unreported.values().find_map(|retentions| self.first_missed(retentions)) {
            *self.obstacle.lock() = Some(Obstacle::Missed(item));
            // The missed change is no guess, so the wait for it has no limit.
            *self.doubt_since.lock() = Some(Instant::now());
            return;
        }
        self.replica.catalogue.await_pass().await;
        let silent = self.first_silent(&answers);
        let mut doubt_since = self.doubt_since.lock();
        if silent.is_none() && self.has_followed(&answers) && self.is_settled.load(Ordering::Acquire) {
            *doubt_since = None;
            unreported.clear();
        }
        let is_long = doubt_since.is_some_and(|since| (SILENCE_WARNING..DOUBT_MAX).contains(&since.elapsed()));
        *self.obstacle.lock() = silent.filter(|_| is_long).map(Obstacle::Silent);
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

    /// Returns a group that has not answered, unless the ordering leader speaks for it.
    fn first_silent(&self, answers: &[(String, CatalogueAnswer)]) -> Option<String> {
        let ordering_group = self.keeper.ordering_group();
        if answers.iter().any(|(group, answer)| *group == ordering_group && answer.may_delete) {
            return None;
        }
        self.other_groups().into_iter().find(|other| answers.iter().all(|(group, _)| group != other))
    }

    /// Whether the group has followed the newest catalogue among the answers.
    fn has_followed(&self, answers: &[(String, CatalogueAnswer)]) -> bool {
        let heads = answers.iter().filter_map(|(_, answer)| answer.head.as_ref()).filter(|head| head.is_whole);
        let newest = heads.max_by(|a, b| a.cmp_progress(b));
        newest.is_none_or(|head| *self.replica.catalogue.followed.lock() >= (head.epoch, head.number))
    }

    fn other_groups(&self) -> BTreeSet<String> {
        let mut groups = StoredRows(self.replica.tables()).groups();
        groups.extend(self.keeper.known_groups());
        groups.remove(&self.replica.identity().broker_name);
        groups
    }
}
