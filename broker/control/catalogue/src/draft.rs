//! Changes rows by an operator's order or by a Raft group's report. The leader of the ordering
//! group commits the result.

mod former;
mod report;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ledgermq_protocol::retention::RETENTION_MS;
use ledgermq_protocol::subscription_group::SubscriptionGroupConfig;
use ledgermq_protocol::topic::TopicConfig;

use crate::entry::{Entry, Value, Variant, kind};
use crate::item::Item;
use crate::order::{ConsumerGroupChange, Order};
use crate::report::GroupRow;
use crate::retention::RetentionOrder;

/// Read access to a copy of the catalogue.
pub trait Rows {
    /// Returns the value of a row.
    fn get(&self, key: &str) -> Option<Bytes>;

    /// Returns the keys that begin with `prefix`.
    fn keys_under(&self, prefix: &str) -> Vec<String>;

    /// Returns an item's entry, which is empty if the item has no row.
    fn entry(&self, item: &Item) -> Entry {
        self.get(&item.key()).map(|row| Entry::decode(&row)).unwrap_or_default()
    }

    /// Returns the row of a Raft group, which exists from its first report on.
    fn group_row(&self, group: &str) -> Option<GroupRow> {
        GroupRow::decode(&self.get(&GroupRow::key(group))?)
    }

    /// Returns a Raft group's `retention_ms`. `file_ms` is the value of the config file.
    fn retention_ms_in(&self, group: &str, file_ms: u64) -> u64 {
        let mut entry = self.entry(&Item::Setting("retention_ms".to_owned()));
        entry.choose_setting(group, &file_ms.to_string());
        match entry.value_in(group) {
            Some(Value::Setting(text)) => text.parse().unwrap_or(file_ms),
            _ => file_ms,
        }
    }

    /// Gives a Raft group its longest retention in an item's `entry`, by the config file in the
    /// group's `row`.
    fn choose(&self, item: &Item, entry: &mut Entry, group: &str, row: &GroupRow) {
        if !entry.awaits_choice(group) {
            return;
        }
        if let Item::Setting(key) = item {
            if let Some(in_file) = row.file_settings.get(key) {
                entry.choose_setting(group, in_file);
            }
        } else if let Some(file_ms) = row.file_retention_ms() {
            entry.choose_topic(group, self.retention_ms_in(group, file_ms));
        }
    }

    /// Returns the Raft groups that have reported.
    fn groups(&self) -> BTreeSet<String> {
        self.keys_under(GroupRow::PREFIX).iter().map(|key| key[GroupRow::PREFIX.len()..].to_owned()).collect()
    }
}

/// The catalogue's rows, with the changes that are not committed yet.
pub struct Draft<'a> {
    stored: &'a dyn Rows,
    changed: BTreeMap<String, Option<Bytes>>,
    /// All Raft groups of the cluster.
    groups: BTreeSet<String>,
    now_ms: u64,
}

impl Rows for Draft<'_> {
    fn get(&self, key: &str) -> Option<Bytes> {
        self.changed.get(key).cloned().unwrap_or_else(|| self.stored.get(key))
    }

    fn keys_under(&self, prefix: &str) -> Vec<String> {
        let added = self.changed.keys().filter(|key| key.starts_with(prefix)).cloned();
        let keys: BTreeSet<_> = self.stored.keys_under(prefix).into_iter().chain(added).collect();
        keys.into_iter().filter(|key| self.get(key).is_some()).collect()
    }
}

impl<'a> Draft<'a> {
    /// Begins a change of the catalogue. `listed` names Raft groups that may not have reported yet.
    pub fn new(stored: &'a dyn Rows, listed: BTreeSet<String>, now_ms: u64) -> Self {
        let groups = stored.groups().into_iter().chain(listed).collect();
        Self { stored, changed: BTreeMap::new(), groups, now_ms }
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

    /// Carries out a valid order.
    pub fn order(&mut self, order: &Order) {
        let ordered_ms = self.now_ms;
        match order {
            Order::Settings { values } => {
                for (key, value) in values {
                    let item = Item::Setting(key.clone());
                    let ordered_ms = self.order_time_ms(&item);
                    let common = (!value.is_empty()).then(|| Value::Setting(value.clone()));
                    self.store(&item, Entry { common, ordered_ms, last_order_ms: ordered_ms, ..Entry::default() });
                }
            }
            Order::PutConsumerGroup { group, change } => self.put_consumer_group(group, change),
            Order::DeleteConsumerGroup { group } => {
                let deletions = self.groups.iter().map(|name| (name.clone(), ordered_ms)).collect();
                self.store(&Item::ConsumerGroup(group.clone()), Entry { deletions, ..Entry::default() });
                let suffix = format!("/{group}");
                let modes = self.keys_under("mode/").into_iter().filter(|key| key.ends_with(&suffix));
                self.changed.extend(modes.map(|key| (key, None)));
            }
            Order::PutTopic { topic, groups, retention_for } => self.put_topic(topic, groups, retention_for.as_deref()),
            Order::WithdrawTopic { topic, group, copy } => {
                self.edit(&Item::Topic(topic.clone()), |entry| entry.withdraw(group, copy.as_ref()));
            }
            Order::DeleteTopic { topic, groups } => {
                let groups = self.named_or_all(groups);
                self.edit(&Item::Topic(topic.clone()), |entry| {
                    for group in groups {
                        entry.set(&group, None, true);
                        entry.forget_retentions(&group);
                        entry.deletions.insert(group, ordered_ms);
                    }
                });
            }
        }
    }

    /// Returns the time of a new order for an item. It follows each change that the entry knows,
    /// even if that change has its time from a clock that is ahead.
    fn order_time_ms(&self, item: &Item) -> u64 {
        let entry = self.entry(item);
        let own_ms = entry.own_orders_ms.values().copied().max().unwrap_or(0);
        let known_ms = own_ms.max(entry.ordered_ms).max(entry.last_order_ms());
        self.now_ms.max(known_ms.saturating_add(1))
    }

    fn named_or_all(&self, named: &[String]) -> Vec<String> {
        if named.is_empty() { Vec::from_iter(self.groups.clone()) } else { named.to_vec() }
    }

    fn put_topic(&mut self, topic: &str, copies: &BTreeMap<String, TopicConfig>, retention_for: Option<&[String]>) {
        let item = Item::Topic(topic.to_owned());
        let ordered_ms = self.order_time_ms(&item);
        let retention_for = retention_for.map(|named| self.named_or_all(named)).unwrap_or_default();
        self.edit(&item, |entry| {
            for (group, config) in copies {
                // An order that only repeats a copy's difference has not asked for it.
                let is_repeated =
                    |it: &Variant| matches!(&it.value, Some(Value::Topic(old)) if kind(old) == kind(config));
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
                for group in &retention_for {
                    entry.order_retention(group, RetentionOrder::of(copy, ordered_ms));
                }
            }
            entry.last_order_ms = ordered_ms;
        });
    }

    /// Changes the named settings everywhere. Differences in the other settings stay.
    fn put_consumer_group(&mut self, group: &str, change: &ConsumerGroupChange) {
        let ordered_ms = self.now_ms;
        self.edit(&Item::ConsumerGroup(group.to_owned()), |entry| {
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
            (entry.ordered_ms, entry.last_order_ms) = (ordered_ms, ordered_ms);
        });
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

    fn edit(&mut self, item: &Item, change: impl FnOnce(&mut Entry)) {
        let mut entry = self.entry(item);
        change(&mut entry);
        self.store(item, entry);
    }

    fn store(&mut self, item: &Item, mut entry: Entry) {
        entry.settle_missed();
        let has_value = entry.common.is_some() || !entry.variants.is_empty();
        // A setting keeps its row, which tells a group that was down to restore its file's value.
        if !has_value && !matches!(item, Item::Setting(_)) {
            (entry.ordered_ms, entry.last_order_ms) = (0, 0);
            entry.retention_orders.clear();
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

fn retention_of(copy: &TopicConfig) -> Option<&String> {
    copy.attributes.get(RETENTION_MS)
}

#[cfg(test)]
mod tests;
