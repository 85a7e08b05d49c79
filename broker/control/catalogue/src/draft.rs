//! Changes rows by an operator's order or by a Raft group's report. The leader of the ordering
//! group commits the result.

mod former;
mod report;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ledgermq_protocol::retention::RETENTION_MS;
use ledgermq_protocol::subscription_group::SubscriptionGroupConfig;
use ledgermq_protocol::topic::TopicConfig;

use crate::admission::{Verdict, admit};
use crate::entry::{Entry, Value, Variant, kind};
use crate::item::Item;
use crate::order::{ConsumerGroupChange, Order};
use crate::report::GroupRow;
use crate::retention::RetentionOrder;
use crate::rows::Rows;
use crate::version::{OrderMark, Planned, Version};

/// The catalogue's rows, with the changes that are not committed yet.
pub struct Draft<'a> {
    stored: &'a dyn Rows,
    changed: BTreeMap<String, Option<Bytes>>,
    /// All Raft groups of the cluster.
    groups: BTreeSet<String>,
    /// The Raft groups that take no new topic.
    closed: BTreeSet<String>,
    now_ms: u64,
}

impl Rows for Draft<'_> {
    fn get(&self, key: &str) -> Option<Bytes> {
        self.changed.get(key).cloned().unwrap_or_else(|| self.stored.get(key))
    }

    fn keys_under(&self, prefix: &str) -> Vec<String> {
        let from_prefix = self.changed.range(prefix.to_owned()..).map(|(key, _)| key);
        let added = from_prefix.take_while(|key| key.starts_with(prefix)).cloned();
        let keys: BTreeSet<_> = self.stored.keys_under(prefix).into_iter().chain(added).collect();
        keys.into_iter().filter(|key| self.get(key).is_some()).collect()
    }

    fn version(&self) -> Version {
        self.stored.version()
    }

    fn number_of(&self, key: &str) -> u64 {
        if self.changed.contains_key(key) { self.next_number() } else { self.stored.number_of(key) }
    }
}

impl<'a> Draft<'a> {
    /// Begins a change of the catalogue. `listed` names Raft groups that may not have reported yet.
    pub fn new(stored: &'a dyn Rows, listed: BTreeSet<String>, now_ms: u64) -> Self {
        let groups = stored.groups().into_iter().chain(listed).collect();
        Self { stored, changed: BTreeMap::new(), groups, closed: BTreeSet::new(), now_ms }
    }

    /// Names the Raft groups that are being founded or retired.
    #[must_use]
    pub fn with_closed(self, closed: BTreeSet<String>) -> Self {
        Self { closed, ..self }
    }

    /// Returns the lowest number that a change of this draft can get.
    fn next_number(&self) -> u64 {
        self.stored.version().number + 1
    }

    /// Whether the cluster has a Raft group with this name.
    pub fn has_group(&self, name: &str) -> bool {
        self.groups.contains(name)
    }

    /// Returns the changed rows. The groups' rows come last, because they confirm the others.
    pub fn into_changes(self) -> Vec<(String, Option<Bytes>)> {
        let mut changes = Vec::from_iter(self.changed);
        changes.sort_by_key(|(key, _)| key.starts_with(GroupRow::PREFIX));
        changes
    }

    /// Decides whether a single order may take effect. The earlier orders of this draft do not
    /// count, because they have the same plan.
    pub fn admit(&self, order: &Order, planned: &Planned) -> Verdict {
        order.items().iter().map(|item| admit(self.stored, item, planned)).max().unwrap_or(Verdict::Fresh)
    }

    /// Carries out a valid order that [`Self::admit`] has found fresh.
    pub fn order(&mut self, order: &Order, planned: &Planned) {
        match order {
            Order::Settings { values, .. } => {
                for (key, value) in values {
                    self.order_item(&Item::Setting(key.clone()), planned, |entry, ordered_ms| {
                        let common = setting_of(value);
                        *entry = Entry { common, ordered_ms, last_order_ms: ordered_ms, ..Entry::default() };
                    });
                }
            }
            Order::SettingsIn { group, values } => {
                let all = self.groups.clone();
                for (key, value) in values {
                    self.order_item(&Item::Setting(key.clone()), planned, |entry, ordered_ms| {
                        entry.set_own(group, setting_of(value), true);
                        entry.own_orders_ms.insert(group.clone(), ordered_ms);
                        entry.agree(&all, ordered_ms);
                    });
                }
            }
            Order::PutConsumerGroup { group, change } => {
                self.order_item(&Item::ConsumerGroup(group.clone()), planned, |entry, ordered_ms| {
                    put_consumer_group(entry, group, change, ordered_ms);
                });
            }
            Order::DeleteConsumerGroup { group } => self.delete_consumer_group(group, planned),
            Order::PutTopic { topic, groups, retention_for, .. } => {
                let retention_for = retention_for.as_ref().map(|named| self.named_or_all(named)).unwrap_or_default();
                let left_out = self.left_out(&retention_for, groups);
                self.order_item(&Item::Topic(topic.clone()), planned, |entry, ordered_ms| {
                    put_topic(entry, groups, &retention_for, ordered_ms);
                    left_out.iter().for_each(|(group, group_ms)| entry.restore_retention(group, 0, *group_ms));
                });
            }
            Order::WithdrawTopic { topic, group, copy } => self.withdraw(topic, group, copy.as_ref()),
            Order::DeleteTopic { topic, groups } => self.delete_topic(topic, groups, planned),
            Order::Several(orders) => orders.iter().for_each(|order| self.order(order, planned)),
        }
    }

    /// Resets a topic's entry to the `copy` of a Raft group that has refused a change.
    pub fn withdraw(&mut self, topic: &str, group: &str, copy: Option<&TopicConfig>) {
        let item = Item::Topic(topic.to_owned());
        let mut entry = self.entry(&item);
        entry.withdraw(group, copy);
        self.store(&item, entry);
    }

    /// Changes an item's entry by an order. `change` gets the order's stamp.
    fn order_item(&mut self, item: &Item, planned: &Planned, change: impl FnOnce(&mut Entry, u64)) {
        let mut entry = self.entry(item);
        // The stamp follows each one that the entry knows, even if that is from a clock that is
        // ahead.
        let stamp_ms = planned.basis.time_ms.max(entry.last_stamp_ms().saturating_add(1));
        change(&mut entry, stamp_ms);
        entry.order = Some(OrderMark { id: planned.id, number: self.next_number(), stamp_ms });
        entry.losers.clear();
        self.store(item, entry);
    }

    /// Returns the id of a new deletion. Level 3 reads it as the deletion's time, so it is no
    /// stamp.
    fn deletion_id(&self, item: &Item) -> u64 {
        let is_taken = |id: &u64| self.entry(item).deletions.values().any(|earlier| earlier == id);
        (self.now_ms..).find(|id| !is_taken(id)).unwrap_or(self.now_ms)
    }

    fn delete_topic(&mut self, topic: &str, named: &[String], planned: &Planned) {
        let item = Item::Topic(topic.to_owned());
        let deletion = self.deletion_id(&item);
        let groups = self.named_or_all(named);
        self.order_item(&item, planned, |entry, _| {
            for group in groups {
                entry.set(&group, None, true);
                entry.forget_retentions(&group);
                entry.deletions.insert(group, deletion);
            }
        });
    }

    fn delete_consumer_group(&mut self, group: &str, planned: &Planned) {
        let item = Item::ConsumerGroup(group.to_owned());
        let deletion = self.deletion_id(&item);
        let deletions = self.groups.iter().map(|name| (name.clone(), deletion)).collect();
        self.order_item(&item, planned, |entry, _| *entry = Entry { deletions, ..Entry::default() });
        let suffix = format!("/{group}");
        let modes = self.keys_under("mode/").into_iter().filter(|key| key.ends_with(&suffix));
        self.changed.extend(modes.map(|key| (key, None)));
    }

    /// Returns the groups that are to get a retention, but have no copy in its order. A tool leaves
    /// out the groups that were down when it planned. Each group comes with its `retention_ms`.
    fn left_out(&self, retention_for: &[String], copies: &BTreeMap<String, TopicConfig>) -> Vec<(String, u64)> {
        // Without its config file, a group counts as keeping all. Only a stated retention is then
        // surely not shorter.
        let is_stated = copies.values().all(|copy| retention_of(copy).is_some());
        let with_retention = |group: &String| {
            let file_ms = self.group_row(group).and_then(|row| row.file_retention_ms()).or(is_stated.then_some(0))?;
            Some((group.clone(), self.retention_ms_in(group, file_ms)))
        };
        retention_for.iter().filter(|group| !copies.contains_key(*group)).filter_map(with_retention).collect()
    }

    fn named_or_all(&self, named: &[String]) -> Vec<String> {
        if named.is_empty() { Vec::from_iter(self.groups.clone()) } else { named.to_vec() }
    }

    /// Removes a retired Raft group from all rows.
    pub fn forget(&mut self, group: &str) {
        self.groups.remove(group);
        for item in self.keys_under("").iter().filter_map(|key| Item::of_key(key)) {
            let (before, mut holders) = (self.entry(&item), self.holders(&item));
            let mut entry = before.clone();
            entry.deletions.remove(group);
            entry.forget_retentions(group);
            entry.own_orders_ms.remove(group);
            entry.losers.remove(group);
            entry.set(group, entry.common.clone(), false);
            // The remaining groups may agree now, and a new group must get their value.
            holders.remove(group);
            entry.agree(&holders, self.now_ms);
            if entry != before {
                self.store(&item, entry);
            }
        }
        self.changed.insert(GroupRow::key(group), None);
    }

    /// Returns the Raft groups that must agree on an item before its value is the cluster's.
    fn holders(&self, item: &Item) -> BTreeSet<String> {
        match item {
            Item::Setting(_) | Item::ConsumerGroup(_) => self.groups.clone(),
            Item::Mode { topic, .. } => self.entry(&Item::Topic(topic.clone())).topics().into_keys().collect(),
            Item::Topic(_) => BTreeSet::new(),
        }
    }

    fn store(&mut self, item: &Item, mut entry: Entry) {
        entry.settle_missed();
        let has_value = entry.common.is_some() || !entry.variants.is_empty();
        // A setting keeps its row, which tells a group that was down to restore its file's value.
        if !has_value && !matches!(item, Item::Setting(_)) {
            (entry.ordered_ms, entry.last_order_ms) = (0, 0);
            entry.retention_orders.clear();
            if entry.deletions.is_empty() {
                // The row goes. The number of its deletion refuses the older orders from then on.
                entry.order = None;
                entry.losers.clear();
            }
        }
        // A topic that is created again must not get the request modes of the deleted one.
        if let (Item::Topic(topic), false) = (item, has_value)
            && !self.entry(item).variants.is_empty()
        {
            self.changed.extend(self.keys_under(&Item::modes_of(topic)).into_iter().map(|key| (key, None)));
        }
        self.changed.insert(item.key(), entry.encode());
    }
}

fn setting_of(text: &str) -> Option<Value> {
    (!text.is_empty()).then(|| Value::Setting(text.to_owned()))
}

fn put_topic(entry: &mut Entry, copies: &BTreeMap<String, TopicConfig>, retention_for: &[String], ordered_ms: u64) {
    for (group, config) in copies {
        // An order that only repeats a copy's difference has not asked for it.
        let is_repeated = |it: &Variant| matches!(&it.value, Some(Value::Topic(old)) if kind(old) == kind(config));
        let is_asked = entry.variant_of(group).is_none_or(|old| old.is_asked || !is_repeated(old));
        // A spread, or an order of release 0.3.0, sets a retention without saying so.
        let last_chosen = entry.retention_orders.get(group).map(|order| order.value.as_ref());
        let expected = entry.topic_in(group).map(retention_of).or(last_chosen);
        if expected.is_some_and(|expected| expected != retention_of(config)) {
            entry.order_retention(group, RetentionOrder::of(config, ordered_ms));
        }
        entry.set(group, Some(Value::Topic(config.clone())), is_asked);
    }
    if let Some(copy) = copies.values().next() {
        for group in retention_for {
            entry.order_retention(group, RetentionOrder::of(copy, ordered_ms));
        }
    }
    entry.last_order_ms = ordered_ms;
}

/// Changes the named settings everywhere. Differences in the other settings stay.
fn put_consumer_group(entry: &mut Entry, group: &str, change: &ConsumerGroupChange, ordered_ms: u64) {
    let changed = |value: Option<&Value>| {
        let mut config = match value {
            Some(Value::ConsumerGroup(config)) => config.clone(),
            _ => Box::new(SubscriptionGroupConfig::new(group)),
        };
        change.apply(&mut config);
        Some(Value::ConsumerGroup(config))
    };
    entry.variants.retain(|variant| variant.value.is_some());
    entry.variants.iter_mut().for_each(|variant| variant.value = changed(variant.value.as_ref()));
    entry.set_common(changed(entry.common.as_ref()));
    entry.ordered_ms = ordered_ms;
    entry.last_order_ms = ordered_ms;
}

fn retention_of(copy: &TopicConfig) -> Option<&String> {
    copy.attributes.get(RETENTION_MS)
}

#[cfg(test)]
mod tests;
