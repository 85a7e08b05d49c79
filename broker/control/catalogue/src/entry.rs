//! The entry of one item: the cluster's value, and the Raft groups that differ from it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ledgermq_protocol::retention::RETENTION_MS;
use ledgermq_protocol::subscription_group::SubscriptionGroupConfig;
use ledgermq_protocol::topic::{MESSAGE_TYPE, TopicConfig};
use serde::{Deserialize, Serialize};

use crate::retention::RetentionOrder;
use crate::version::OrderMark;

/// The value of an item in one Raft group.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Value {
    /// The text of a live setting.
    Setting(String),
    /// The settings of a consumer group.
    ConsumerGroup(Box<SubscriptionGroupConfig>),
    /// The settings of a topic.
    Topic(TopicConfig),
    /// A request mode.
    #[serde(rename_all = "camelCase")]
    Mode {
        /// Whether the consumers pop.
        pops: bool,
        /// Number of other clients with which a client shares its queues; 0 means all.
        shared_by: u32,
    },
}

/// What the catalogue says about one item.
///
/// A missing value never deletes a topic or a consumer group. Only a deletion does, so a lost row
/// costs no message.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Entry {
    /// The cluster's value, which a new group takes. A topic has none.
    pub(crate) common: Option<Value>,
    /// When an operator last chose `common`, in ms since 1970. It is 0 if an upgrade has found it.
    pub(crate) ordered_ms: u64,
    /// When an order last set the item, in ms since 1970, or 0.
    pub(crate) last_order_ms: u64,
    pub(crate) variants: Vec<Variant>,
    /// The groups that have yet to confirm a deletion of the item, each with the order's time.
    pub(crate) deletions: BTreeMap<String, u64>,
    /// The parts in which a group's copy of a topic lacks a change that the other copies have.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) missed: BTreeMap<String, BTreeSet<Part>>,
    /// The last choice of a topic's retention for each group, also for a group without a copy.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) retention_orders: BTreeMap<String, RetentionOrder>,
    /// When an operator last changed a setting in each group alone, in ms since 1970.
    /// Release 0.3.0 records no such time.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) own_orders_ms: BTreeMap<String, u64>,
    /// The retentions that a group had before it got one unasked, until it has chosen the longest.
    /// `None` stands for the default.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) earlier: BTreeMap<String, BTreeSet<Option<String>>>,
    /// The last order on the item. Release 0.3.0 records none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) order: Option<OrderMark>,
    /// What has lost in each Raft group since that order.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) losers: BTreeMap<String, Loser>,
}

/// The loser of two changes of one item that did not know each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Loser {
    /// The Raft group's own change has given way to an order.
    Change,
    /// An order has given way to the Raft group's own change.
    Order,
    /// The Raft group has kept a deleted topic, or its old messages.
    Deletion,
}

/// A setting of a topic that a group can miss the change of.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Part {
    Queues,
    Attribute(String),
}

impl Part {
    fn retention() -> Part {
        Part::Attribute(RETENTION_MS.to_owned())
    }

    /// Returns the parts in which two copies differ, also by an attribute that one of them lacks.
    fn changed(a: &TopicConfig, b: &TopicConfig) -> BTreeSet<Part> {
        let attributes = a.attributes.keys().chain(b.attributes.keys()).cloned().map(Part::Attribute);
        attributes.chain([Part::Queues]).filter(|part| part.differs(a, b)).collect()
    }

    fn differs(&self, a: &TopicConfig, b: &TopicConfig) -> bool {
        match self {
            Part::Queues => a.write_queue_nums != b.write_queue_nums,
            Part::Attribute(key) if key == MESSAGE_TYPE => kind(a).0 != kind(b).0,
            Part::Attribute(key) => a.attributes.get(key) != b.attributes.get(key),
        }
    }
}

/// The Raft groups that share a value other than the cluster's.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Variant {
    pub(crate) groups: BTreeSet<String>,
    pub(crate) value: Option<Value>,
    /// Whether an operator has asked for this value.
    pub(crate) is_asked: bool,
}

/// Returns the settings in which the copies of a topic should agree.
pub(crate) fn kind(topic: &TopicConfig) -> (Option<&String>, i32, bool) {
    // A topic without a type accepts what a normal topic accepts.
    let kind = topic.attributes.get(MESSAGE_TYPE).filter(|kind| !["NORMAL", "UNSPECIFIED"].contains(&kind.as_str()));
    (kind, topic.perm, topic.order)
}

/// Whether a copy of a topic stores each message once. Such a topic lives in one Raft group.
pub(crate) fn deduplicates(copy: &TopicConfig) -> bool {
    copy.attributes.get("dedup").is_some_and(|value| value == "true")
}

/// Whether consumers of the `wanted` topic would not read some queue of a group's `own` copy.
pub(crate) fn hides_queues(wanted: &TopicConfig, own: &TopicConfig) -> bool {
    wanted.read_queue_nums < own.read_queue_nums
}

/// Returns the `wanted` topic with all read queues of a group's `own` copy. They may hold messages,
/// so no order hides them (C7).
pub fn keeping_readable(wanted: &TopicConfig, own: Option<&TopicConfig>) -> TopicConfig {
    let own_queues = own.map_or(0, |own| own.read_queue_nums);
    TopicConfig { read_queue_nums: wanted.read_queue_nums.max(own_queues), ..wanted.clone() }
}

impl Entry {
    /// Reads a row. A row that cannot be read counts as empty, which changes nothing in any group.
    pub fn decode(row: &[u8]) -> Self {
        serde_json::from_slice(row).unwrap_or_default()
    }

    /// Returns the row, or `None` if the entry says nothing.
    pub(crate) fn encode(&self) -> Option<Bytes> {
        (*self != Self::default()).then(|| serde_json::to_vec(self).expect("an entry has only text keys").into())
    }

    /// Returns the value that a Raft group should have.
    pub fn value_in(&self, group: &str) -> Option<&Value> {
        self.variant_of(group).map_or(&self.common, |variant| &variant.value).as_ref()
    }

    /// Returns the cluster's value. A topic has none.
    pub fn common(&self) -> Option<&Value> {
        self.common.as_ref()
    }

    /// Returns the latest stamp of any change that the entry knows, or 0.
    pub(crate) fn last_stamp_ms(&self) -> u64 {
        let of_retentions = self.retention_orders.values().map(|order| order.ordered_ms);
        let others = self.own_orders_ms.values().copied().chain(self.order.map(|order| order.stamp_ms));
        of_retentions.chain(others).fold(self.last_order_ms.max(self.ordered_ms), u64::max)
    }

    /// Returns the id of the item's last order.
    pub fn order_id(&self) -> Option<u64> {
        self.order.map(|order| order.id)
    }

    /// Returns what has lost in a Raft group since the item's last order.
    pub fn loser_in(&self, group: &str) -> Option<Loser> {
        self.losers.get(group).copied()
    }

    /// Returns the id of a deletion that a Raft group must carry out first. That is its time, in ms
    /// since 1970.
    pub fn deletion_in(&self, group: &str) -> Option<u64> {
        self.deletions.get(group).copied()
    }

    /// Returns the time, in ms since 1970, of the last deletion that a group has yet to confirm.
    pub(crate) fn last_deletion_ms(&self) -> Option<u64> {
        self.deletions.values().max().copied()
    }

    /// Returns a topic's settings in one Raft group.
    pub fn topic_in(&self, group: &str) -> Option<&TopicConfig> {
        match self.value_in(group) {
            Some(Value::Topic(copy)) => Some(copy),
            _ => None,
        }
    }

    /// Returns a topic's settings in each Raft group that has it.
    pub fn topics(&self) -> BTreeMap<String, TopicConfig> {
        let mut topics = BTreeMap::new();
        for variant in &self.variants {
            if let Some(Value::Topic(config)) = &variant.value {
                topics.extend(variant.groups.iter().map(|group| (group.clone(), config.clone())));
            }
        }
        topics
    }

    /// Whether the catalogue takes a value that a group has although no operator has just set it.
    /// `is_import` says that the group is older than the catalogue, and reports for the first time.
    /// Such a group has kept no notes of its own changes, so each may be newer than an order.
    pub fn takes_found(&self, group: &str, is_import: bool) -> bool {
        let is_ordered = self.ordered_ms > 0 || self.is_asked_in(group);
        is_import || (self.deletion_in(group).is_none() && !is_ordered && self.value_in(group).is_none())
    }

    /// Whether a group differs from the others although nobody has asked for it. Topics may differ
    /// in their queues, unless the group has missed a change.
    pub fn differs_unasked(&self, group: &str) -> bool {
        if self.missed.contains_key(group) {
            return true;
        }
        let Some(own) = self.variant_of(group).filter(|own| !own.is_asked) else { return false };
        let Some(Value::Topic(own)) = &own.value else { return true };
        self.topics().values().any(|other| kind(other) != kind(own))
    }

    pub(crate) fn variant_of(&self, group: &str) -> Option<&Variant> {
        self.variants.iter().find(|variant| variant.groups.contains(group))
    }

    /// Whether an operator has asked for the value in which a group differs from the cluster.
    pub(crate) fn is_asked_in(&self, group: &str) -> bool {
        self.variant_of(group).is_some_and(|variant| variant.is_asked)
    }

    /// Marks the copies of a topic that lack what `new` changes in the copy of `group`. A new copy
    /// counts as a change of the type alone. An ordered retention has a rule of its own.
    pub(crate) fn mark_missed(&mut self, group: &str, new: &TopicConfig, is_retention_ordered: bool) {
        let mut others = self.topics();
        let mut changed = match others.remove(group) {
            Some(old) => Part::changed(&old, new),
            None => [Part::Attribute(MESSAGE_TYPE.to_owned())].into(),
        };
        if is_retention_ordered {
            changed.remove(&Part::retention());
        }
        for (name, other) in others {
            self.missed.entry(name).or_default().extend(changed.iter().filter(|it| it.differs(&other, new)).cloned());
        }
    }

    /// Records a retention that an operator has confirmed for a group's copy of a topic.
    pub(crate) fn order_retention(&mut self, group: &str, order: RetentionOrder) {
        self.retention_orders.insert(group.to_owned(), order);
        self.earlier.remove(group);
    }

    /// Records a choice of a topic's retention for a group. Returns false if a later one exists.
    pub(crate) fn choose_retention(&mut self, group: &str, order: RetentionOrder) -> bool {
        let is_latest = self.retention_orders.get(group).is_none_or(|last| last.ordered_ms <= order.ordered_ms);
        if is_latest {
            self.retention_orders.insert(group.to_owned(), order);
        }
        is_latest
    }

    /// Gives a group's copy of a topic the retention that was last chosen for it. A shorter one is
    /// not given, and counts as missed if the copy was made before it. `group_ms` is the group's
    /// `retention_ms`.
    pub(crate) fn restore_retention(&mut self, group: &str, made_ms: u64, group_ms: u64) {
        let (Some(order), Some(copy)) = (self.retention_orders.get(group), self.topic_in(group)) else { return };
        match order.apply_unless_shorter(copy, group_ms) {
            Some(changed) if changed != *copy => {
                let earlier = copy.attributes.get(RETENTION_MS).cloned();
                self.earlier.entry(group.to_owned()).or_default().insert(earlier);
                self.set(group, Some(Value::Topic(changed)), self.is_asked_in(group));
            }
            None if made_ms < order.ordered_ms => self.mark_missed_retention(group),
            _ => {}
        }
    }

    /// Marks a group's copy of a topic as one that lacks a shorter retention.
    pub(crate) fn mark_missed_retention(&mut self, group: &str) {
        self.missed.entry(group.to_owned()).or_default().insert(Part::retention());
    }

    /// Returns a group's copy of a topic, if it keeps more than was last chosen for it. `group_ms`
    /// is the group's `retention_ms`.
    pub(crate) fn copy_that_missed_shortening(&self, group: &str, group_ms: u64) -> Option<&TopicConfig> {
        let order = self.retention_orders.get(group)?;
        self.topic_in(group).filter(|copy| order.apply_unless_shorter(copy, group_ms).is_none())
    }

    /// Resets a topic's entry to the `copy` of a group that has refused a change. Marks the parts
    /// of the change that another group has taken.
    pub(crate) fn withdraw(&mut self, group: &str, copy: Option<&TopicConfig>) {
        let mut others = self.topics();
        let refused = others.remove(group);
        self.forget_retentions(group);
        let is_asked = copy.is_some() && self.is_asked_in(group);
        self.set(group, copy.cloned().map(Value::Topic), is_asked);
        let (Some(refused), Some(copy)) = (refused, copy) else { return };
        let is_missed = |part: &Part| others.values().any(|other| !part.differs(other, &refused));
        self.missed
            .entry(group.to_owned())
            .or_default()
            .extend(Part::changed(copy, &refused).into_iter().filter(is_missed));
    }

    /// Drops the last choice of a retention for a group, and the group's earlier retentions.
    pub(crate) fn forget_retentions(&mut self, group: &str) {
        self.retention_orders.remove(group);
        self.earlier.remove(group);
    }

    /// Clears the marks of the parts in which all copies are alike, as after a change is undone.
    pub(crate) fn settle_missed(&mut self) {
        let copies = if self.missed.is_empty() { BTreeMap::new() } else { self.topics() };
        self.missed.retain(|group, parts| {
            let Some(own) = copies.get(group) else { return false };
            parts.retain(|part| copies.values().any(|other| part.differs(own, other)));
            !parts.is_empty()
        });
    }

    /// Sets the value of one group. A missed part stays marked until that very part changes.
    pub(crate) fn set(&mut self, group: &str, value: Option<Value>, is_asked: bool) {
        if let Some(mut parts) = self.missed.remove(group)
            && let (Some(Value::Topic(old)), Some(Value::Topic(new))) = (self.value_in(group), &value)
        {
            parts.retain(|part| !part.differs(old, new));
            self.missed.insert(group.to_owned(), parts);
        }
        self.variants.iter_mut().for_each(|variant| _ = variant.groups.remove(group));
        if value != self.common {
            match self.variants.iter_mut().find(|variant| (&variant.value, variant.is_asked) == (&value, is_asked)) {
                Some(variant) => _ = variant.groups.insert(group.to_owned()),
                None => self.variants.push(Variant { groups: [group.to_owned()].into(), value, is_asked }),
            }
        }
        self.variants.retain(|variant| !variant.groups.is_empty());
    }

    /// Records the value that an operator has left in a group. It ends what waited for that group.
    pub(crate) fn set_own(&mut self, group: &str, value: Option<Value>, is_asked: bool) {
        self.deletions.remove(group);
        self.earlier.remove(group);
        self.set(group, value, is_asked);
    }

    /// Sets the cluster's value. The groups without a difference take it.
    pub(crate) fn set_common(&mut self, value: Option<Value>) {
        self.variants.retain(|variant| variant.value != value);
        self.common = value;
    }

    /// Sets the cluster's value by an operator's order. The groups that take it have no choice.
    pub(crate) fn order_common(&mut self, value: Option<Value>, ordered_ms: u64) {
        self.set_common(value);
        self.ordered_ms = ordered_ms;
        let differs = |group: &String| self.variants.iter().any(|variant| variant.groups.contains(group));
        self.earlier.retain(|group, _| differs(group));
    }

    /// Makes a value the cluster's once all `groups` have it. Until an operator has chosen one, the
    /// most frequent value is the cluster's. No group's own value changes.
    pub(crate) fn agree(&mut self, groups: &BTreeSet<String>, stamp_ms: u64) {
        let values: Vec<_> = groups.iter().map(|group| self.value_in(group).cloned()).collect();
        let is_asked = self.variants.iter().any(|variant| variant.is_asked);
        let Some(first) = values.first() else { return };
        if values.iter().all(|value| value == first) {
            self.set_common(first.clone());
            self.ordered_ms = if is_asked { stamp_ms } else { self.ordered_ms };
        } else if self.ordered_ms == 0 && !is_asked {
            // A consumer group's settings are better than none, however few Raft groups have them.
            let weight = |value: &&Option<Value>| {
                let count = values.iter().filter(|other| other == value).count();
                (matches!(value, Some(Value::ConsumerGroup(_))), count, value.is_some(), **value == self.common)
            };
            self.set_common(values.iter().max_by_key(weight).cloned().flatten());
            groups.iter().zip(values).for_each(|(group, value)| self.set(group, value, false));
        }
    }
}
