//! Creates, changes and spreads a topic.
//!
//! | The command | Reaches |
//! |---|---|
//! | names Raft groups | those groups |
//! | creates the topic | all open groups, or the first if the topic deduplicates |
//! | changes a setting | the groups that have the topic |
//! | changes no setting | the open groups that lack the topic, unless the topic deduplicates |

use std::collections::{BTreeMap, BTreeSet};

use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::retention::RETENTION_MS;
use ledgermq_protocol::route::{PERM_READ, PERM_WRITE};
use ledgermq_protocol::topic::{MESSAGE_TYPE, TopicConfig};

use super::copies::{self, Copies, DEDUP, Search, deduplicates};
use super::key_moves::KeyMoves;
use super::retention::{self, Retention};
use crate::catalogue::{self, Order, Outcome, Survey};
use crate::cluster::Cluster;
use crate::error::{Error, Result};
use crate::losses::Loss;

/// Default number of queues per broker name for a new topic.
pub(crate) const QUEUES: i32 = 8;

/// The settings of a new topic, or the changes to an existing one. What is not set stays as it is.
#[derive(Debug, Clone, Default)]
pub struct Change {
    /// Number of queues per broker name.
    pub queues: Option<i32>,
    /// The broker names to change. An empty list means those that have the topic.
    pub brokers: Vec<String>,
    /// The value of the attribute `message.type`, in any case.
    pub message_type: Option<String>,
    /// The namespace that owns the topic.
    pub namespace: Option<String>,
    /// Whether each message is stored only once. Such a topic exists on a single broker name.
    pub dedup: bool,
    /// The time for which a message is remembered for duplicate detection, in ms.
    pub dedup_window_ms: Option<u64>,
    /// The memory limit for duplicate detection on each replica, in bytes.
    pub dedup_window_bytes: Option<u64>,
    /// The time for which the topic keeps its messages.
    pub retention: Option<Retention>,
    /// Whether the named broker names take sends again, after an unfinished `topic leave`.
    pub reopens: bool,
}

impl Change {
    fn attributes(&self) -> BTreeMap<String, String> {
        let attributes = [
            (MESSAGE_TYPE, self.message_type.as_ref().map(|name| name.to_uppercase())),
            ("namespace", self.namespace.clone()),
            (DEDUP, self.dedup.then(|| "true".to_owned())),
            ("dedup.window.ms", self.dedup_window_ms.map(|ms| ms.to_string())),
            ("dedup.window.bytes", self.dedup_window_bytes.map(|bytes| bytes.to_string())),
        ];
        let mut set = attributes.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect();
        if let Some(retention) = self.retention {
            retention.apply(&mut set);
        }
        set
    }
}

/// A planned creation, change or spread of a topic.
#[derive(Debug, Clone)]
pub struct Plan {
    /// Name of the topic.
    pub topic: String,
    /// The broker names that get the topic.
    pub added: Vec<String>,
    /// The plan's effect on the topic's order, if it has any.
    pub key_moves: Option<KeyMoves>,
    /// The messages that the plan deletes, if it deletes any.
    pub expiry: Option<Loss>,
    before: Copies,
    /// The copies in the Raft groups that the command reaches.
    written: Copies,
    change: Change,
    survey: Survey,
    saved: Saved,
}

/// The result of a [`Plan`].
#[derive(Debug, Clone, Default)]
pub struct Saved {
    /// Number of queues per broker name.
    pub queues: i32,
    /// The broker names that have the change. An empty list means all.
    pub brokers: Vec<String>,
    /// The attributes that were set.
    pub attributes: BTreeMap<String, String>,
    /// The broker names that do not have the change yet.
    pub unreached: Unreached,
    /// The broker names whose added queues lack the consumer groups' offsets, each with the reason.
    pub without_offsets: Vec<(String, String)>,
}

/// The Raft groups that a change of a topic has not reached.
#[derive(Debug, Clone, Default)]
pub struct Unreached {
    /// The broker names that are down, and get the change when they return.
    pub down: Vec<String>,
    /// The broker names that are down with the ordering group. They get only a longer retention.
    pub missed: Vec<String>,
    /// The broker names that have not responded to a change of the retention, and are not known to
    /// have the topic.
    pub silent: Vec<String>,
}

impl Plan {
    /// Plans `topic create`, and changes nothing.
    pub async fn save(cluster: &Cluster, name: &str, change: &Change) -> Result<Plan> {
        if change.retention.is_none() {
            let (survey, before) = copies::read(cluster, name, &change.brokers).await?;
            return Plan::new(cluster, name, change, before.into(), survey).await;
        }
        // A copy that nobody sees would lose messages uncounted, or keep a retention that is gone.
        let survey = catalogue::survey(cluster, &[name.to_owned()]).await?;
        let found = search(cluster, name, &change.brokers, &survey).await?;
        Plan::new(cluster, name, change, found, survey).await
    }

    /// Plans to add existing topics to `brokers`, or to all open Raft groups if that is empty.
    pub async fn spread(cluster: &Cluster, topics: &[String], brokers: &[String]) -> Result<Vec<Plan>> {
        let mut plans = Vec::new();
        let change = Change { brokers: brokers.to_vec(), reopens: !brokers.is_empty(), ..Change::default() };
        for name in topics {
            let (survey, before) = copies::read(cluster, name, brokers).await?;
            if before.is_empty() {
                return Err(Error::Missing { noun: "topic", names: vec![name.clone()] });
            }
            refuse_if_deduplicated(name, &before)?;
            plans.push(Plan::new(cluster, name, &change, before.into(), survey).await?);
        }
        Ok(plans)
    }

    /// Like [`Self::spread`], for all topics of users that some Raft group lacks. Deduplicating
    /// topics stay where they are.
    pub async fn spread_all(cluster: &Cluster, brokers: &[String]) -> Result<Vec<Plan>> {
        let mut plans = Vec::new();
        let change = Change { brokers: brokers.to_vec(), ..Change::default() };
        for name in &super::list_of_users(cluster).await? {
            let (survey, before) = copies::read(cluster, name, brokers).await?;
            if !before.is_empty() && !before.values().any(deduplicates) {
                let plan = Plan::new(cluster, name, &change, before.into(), survey).await?;
                plans.extend(Some(plan).filter(|plan| !plan.added.is_empty()));
            }
        }
        Ok(plans)
    }

    async fn new(cluster: &Cluster, name: &str, change: &Change, found: Search, survey: Survey) -> Result<Plan> {
        let Search { copies: before, mut silent } = found;
        let (attributes, reached) = (change.attributes(), reached(change, &before, &survey)?);
        let model = model(name, &before, change.queues);
        let reopened = if change.reopens { model.perm & PERM_WRITE } else { 0 };
        let is_added = |broker: &&String| before.get(*broker).is_none_or(|copy| reopened & !copy.perm != 0);
        let added: Vec<String> = reached.iter().filter(is_added).cloned().collect();
        if let Some(broker) = added.iter().find(|broker| survey.closed.contains(*broker)) {
            return Err(Error::GroupClosed(broker.clone()));
        }
        if let Some(broker) = added.iter().find(|it| !survey.open.contains(*it) && !before.contains_key(*it)) {
            return Err(Error::UnknownGroup(broker.clone()));
        }
        if !added.is_empty() {
            refuse_if_deduplicated(name, &before)?;
        }
        let mut after = before.clone();
        for broker in &reached {
            let mut copy = changed(before.get(broker).unwrap_or(&model), change.queues, &attributes);
            if let Some(retention) = change.retention {
                retention.apply(&mut copy.attributes);
            }
            after.insert(broker.clone(), TopicConfig { perm: copy.perm | reopened, ..copy });
        }
        if change.dedup && after.len() > 1 && !before.values().any(deduplicates) {
            return Err(Error::DedupInSeveralGroups { topic: name.to_owned(), brokers: after.into_keys().collect() });
        }
        let key_moves = KeyMoves::of(cluster, name, &survey, &before, &after).await;
        let expiry = retention::expiry(cluster, name, &before, &after).await;
        let queues = reached.iter().map(|broker| after[broker].write_queue_nums).max().unwrap_or(QUEUES);
        let is_everywhere = change.brokers.is_empty() && !change.dedup && reached.iter().eq(&survey.open);
        after.retain(|broker, _| reached.contains(broker));
        let missed = if change.brokers.is_empty() { survey.missed() } else { Vec::new() };
        let brokers = if is_everywhere && survey.closed.is_empty() && missed.is_empty() { Vec::new() } else { reached };
        silent.retain(|broker| !after.contains_key(broker));
        let unreached = Unreached { missed, silent, down: Vec::new() };
        let saved = Saved { queues, brokers, attributes, unreached, without_offsets: Vec::new() };
        let (topic, change) = (name.to_owned(), change.clone());
        Ok(Plan { topic, added, key_moves, expiry, before, written: after, change, survey, saved })
    }

    /// Makes the change, and gives the topic's consumer groups their offsets in the added queues.
    pub async fn execute(&self, cluster: &Cluster) -> Result<Saved> {
        let mut newer = None;
        for _ in 0..catalogue::PLANS_MAX {
            if let Some(saved) = newer.as_ref().unwrap_or(self).attempt(cluster).await? {
                return Ok(saved);
            }
            let plan = Plan::save(cluster, &self.topic, &self.change).await?;
            let was_deleted = plan.before.is_empty() && !self.before.is_empty();
            if was_deleted || !self.has_consent_for(&plan) {
                break;
            }
            // The change that has come first may have been the same.
            if plan.written.iter().all(|(broker, copy)| plan.before.get(broker) == Some(copy))
                && plan.before != self.before
            {
                return Ok(plan.saved);
            }
            newer = Some(plan);
        }
        Err(Error::TopicChangedMeanwhile(self.topic.clone()))
    }

    /// Whether the operator has been shown what a `newer` plan for the same change does. Keys that
    /// only the other change has made ordered need no warning, because this one might have come
    /// first.
    fn has_consent_for(&self, newer: &Plan) -> bool {
        let is_same = |value: fn(&TopicConfig) -> String| {
            let values = |plan: &Plan| Vec::from_iter(plan.before.iter().map(|(at, copy)| (at.clone(), value(copy))));
            values(self) == values(newer)
        };
        let has_same_queues = is_same(|copy| format!("{} {}", copy.write_queue_nums, copy.perm));
        let has_same_retention = is_same(|copy| copy.attributes.get(RETENTION_MS).cloned().unwrap_or_default());
        let knows_moves = self.key_moves.is_none() || newer.key_moves.is_none() || has_same_queues;
        knows_moves && (newer.expiry.is_none() || (self.expiry.is_some() && has_same_retention))
    }

    /// Returns `None` if the topic has changed since the plan.
    async fn attempt(&self, cluster: &Cluster) -> Result<Option<Saved>> {
        if !self.survey.checks_orders() && (self.key_moves.is_some() || self.expiry.is_some()) {
            let (_, now) = copies::read(cluster, &self.topic, &self.saved.brokers).await?;
            if self.written.keys().any(|broker| now.get(broker) != self.before.get(broker)) {
                return Ok(None);
            }
        }
        let order = Order::PutTopic {
            topic: self.topic.clone(),
            groups: self.written.clone(),
            retention_for: self.change.retention.map(|_| self.change.brokers.clone()),
            names_groups: !self.change.brokers.is_empty(),
        };
        let (carried, mut saved) = (catalogue::carry_out(cluster, &self.survey, &order).await, self.saved.clone());
        // A failed group must not stop this: a second run would find the others' queues unchanged.
        saved.without_offsets = match &carried {
            Ok(outcome) if !outcome.outdated.is_empty() => return Ok(None),
            Ok(outcome) => self.start_readers(cluster, |broker| outcome.done.contains(broker)).await,
            Err(error) if error.is_denied() => Vec::new(),
            Err(_) => self.start_readers(cluster, |broker| self.survey.up.contains(broker)).await,
        };
        let Outcome { down, missed, .. } = catalogue::check(carried?)?;
        if let Some(broker) = missed.iter().find(|broker| self.change.brokers.contains(broker)) {
            return Err(Error::Missed(broker.clone()));
        }
        saved.unreached.down = down;
        saved.unreached.missed = Vec::from_iter(BTreeSet::from_iter(missed.into_iter().chain(saved.unreached.missed)));
        Ok(Some(saved))
    }

    /// Gives the consumer groups their offsets in the added queues. Returns the Raft groups that
    /// have failed, each with the reason.
    async fn start_readers(&self, cluster: &Cluster, has_change: impl Fn(&String) -> bool) -> Vec<(String, String)> {
        let mut failed = Vec::new();
        for (broker, copy) in self.written.iter().filter(|(broker, _)| !self.before.is_empty() && has_change(broker)) {
            let has_grown = self.before.get(broker).is_none_or(|old| old.read_queue_nums < copy.read_queue_nums);
            if has_grown && let Err(error) = cluster.admin.start_topic_readers(broker, &self.topic).await {
                let is_old = error.code() == Some(ResponseCode::REQUEST_CODE_NOT_SUPPORTED);
                let why = if is_old { "its leader runs an older release".to_owned() } else { error.to_string() };
                failed.push((broker.clone(), why));
            }
        }
        failed
    }
}

/// Searches the copies for a change of the retention. A missed group takes only a longer retention,
/// so its messages need no count.
async fn search(cluster: &Cluster, name: &str, needed: &[String], survey: &Survey) -> Result<Search> {
    let missed = survey.missed();
    let found = copies::search(cluster, survey, name, needed, &missed).await?;
    // The missed groups may have the only copies. The change would then create another topic.
    if found.copies.is_empty() && !missed.is_empty() {
        return copies::search(cluster, survey, name, needed, &[]).await;
    }
    Ok(found)
}

/// Returns the broker names that have the topic with the change afterwards.
fn reached(change: &Change, before: &Copies, survey: &Survey) -> Result<Vec<String>> {
    if let Some(broker) = change.brokers.iter().find(|broker| survey.misses_changes(broker)) {
        return Err(Error::Missed(broker.clone()));
    }
    if !change.brokers.is_empty() {
        return Ok(change.brokers.clone());
    }
    let sets_nothing = change.queues.is_none() && change.retention.is_none() && change.attributes().is_empty();
    let mut reached: BTreeSet<&String> = before.keys().collect();
    if before.is_empty() && change.dedup {
        reached.extend(survey.default_homes().first());
    } else if before.is_empty() || sets_nothing && !before.values().any(deduplicates) {
        reached.extend(survey.default_homes());
    }
    let (missed, reached): (Vec<_>, Vec<_>) = reached.into_iter().cloned().partition(|it| survey.misses_changes(it));
    if reached.is_empty() { Err(missed.into_iter().next().map_or(Error::NoBroker, Error::Missed)) } else { Ok(reached) }
}

fn refuse_if_deduplicated(name: &str, copies: &Copies) -> Result<()> {
    match copies.iter().find(|(_, copy)| deduplicates(copy)) {
        Some((home, _)) => Err(Error::DedupStays { topic: name.to_owned(), home: home.clone() }),
        None => Ok(()),
    }
}

/// Returns the settings that a Raft group gets with the topic. Of differing copies, the one with
/// the most attributes counts, because a send creates a topic without any.
fn model(name: &str, copies: &Copies, queues: Option<i32>) -> TopicConfig {
    let queues = queues.or(copies.values().map(|copy| copy.write_queue_nums).max()).unwrap_or(QUEUES);
    match copies.values().max_by_key(|copy| (copy.attributes.len(), copy.order, copy.perm)) {
        Some(copy) => TopicConfig { read_queue_nums: queues, write_queue_nums: queues, ..copy.clone() },
        None => TopicConfig::new(name, queues, PERM_READ | PERM_WRITE),
    }
}

/// Returns the topic's settings with the requested changes applied.
fn changed(now: &TopicConfig, queues: Option<i32>, attributes: &BTreeMap<String, String>) -> TopicConfig {
    let mut then = now.clone();
    if let Some(queues) = queues {
        then.write_queue_nums = queues;
        // Never lower the number of read queues: the surplus queues may hold unread messages.
        then.read_queue_nums = now.read_queue_nums.max(queues);
    }
    then.attributes.extend(attributes.clone());
    then
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Running `create` on an existing topic must keep its other settings and leave all its queues
    /// readable.
    #[test]
    fn a_topic_keeps_what_is_not_named() {
        let now = TopicConfig { order: true, ..TopicConfig::new("orders", 16, 4) };
        assert_eq!(changed(&now, None, &BTreeMap::new()), now);
        let attributes = BTreeMap::from([("dedup".to_owned(), "true".to_owned())]);
        let with_one = TopicConfig { attributes: attributes.clone(), ..now.clone() };
        assert_eq!(changed(&now, None, &attributes), with_one);
        for (queues, read) in [(4, 16), (32, 32)] {
            let wanted = TopicConfig { write_queue_nums: queues, read_queue_nums: read, ..now.clone() };
            assert_eq!(changed(&now, Some(queues), &BTreeMap::new()), wanted);
        }
    }

    /// No command may choose a draining group, but a change must still reach its copy.
    #[test]
    fn a_draining_group_gets_changes_but_no_topic() {
        let (open, closed) = (["b", "c"].map(str::to_owned).into(), ["a".to_owned()].into());
        let survey = Survey::from(ledgermq_catalogue::Survey { open, closed, ..Default::default() });
        let reached = |change: Change, having: &[&str]| {
            let before = having.iter().map(|name| ((*name).to_owned(), TopicConfig::default())).collect();
            reached(&change, &before, &survey).unwrap().concat()
        };
        assert_eq!(reached(Change::default(), &[]), "bc");
        assert_eq!(reached(Change { dedup: true, ..Change::default() }, &[]), "b");
        assert_eq!(reached(Change::default(), &["c"]), "bc");
        assert_eq!(reached(Change { queues: Some(2), ..Change::default() }, &["a", "c"]), "ac");
    }

    /// A message in such a group would be hidden from the clients of RocketMQ's name servers, and
    /// would prevent the group's own move.
    #[test]
    fn a_group_that_is_still_to_move_gets_a_topic_only_by_its_name() {
        let (open, unmoved) = (["a", "b", "c"].map(str::to_owned).into(), ["a".to_owned()].into());
        let survey = Survey::from(ledgermq_catalogue::Survey { open, unmoved, ..Default::default() });
        let reached = |change: Change| reached(&change, &Copies::new(), &survey).unwrap().concat();
        assert_eq!(reached(Change::default()), "bc");
        assert_eq!(reached(Change { dedup: true, ..Change::default() }), "b");
        assert_eq!(reached(Change { brokers: vec!["a".to_owned()], ..Change::default() }), "a");
    }
}
