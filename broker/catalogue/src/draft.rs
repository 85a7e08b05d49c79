//! Changes rows by an operator's order or by a Raft group's report. The leader of the ordering
//! group commits the result.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ledgermq_protocol::subscription_group::SubscriptionGroupConfig;
use ledgermq_protocol::topic::TopicConfig;

use crate::entry::{Entry, Value, Variant, kind};
use crate::item::Item;
use crate::order::{ConsumerGroupChange, Order};
use crate::report::{Change, GroupRow, Report};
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
        match self.entry(&Item::Setting("retention_ms".to_owned())).value_in(group) {
            Some(Value::Setting(text)) => text.parse().unwrap_or(file_ms),
            _ => file_ms,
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
                    let common = (!value.is_empty()).then(|| Value::Setting(value.clone()));
                    let entry = Entry { common, ordered_ms, last_order_ms: ordered_ms, ..Entry::default() };
                    self.store(&Item::Setting(key.clone()), entry);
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
                        entry.retention_orders.remove(&group);
                        entry.deletions.insert(group, ordered_ms);
                    }
                });
            }
        }
    }

    fn named_or_all(&self, named: &[String]) -> Vec<String> {
        if named.is_empty() { Vec::from_iter(self.groups.clone()) } else { named.to_vec() }
    }

    fn put_topic(&mut self, topic: &str, copies: &BTreeMap<String, TopicConfig>, retention_for: Option<&[String]>) {
        let ordered_ms = self.now_ms;
        let retention_for = retention_for.map(|named| self.named_or_all(named)).unwrap_or_default();
        self.edit(&Item::Topic(topic.to_owned()), |entry| {
            for (group, config) in copies {
                // An order that only repeats a copy's difference has not asked for it.
                let is_repeated =
                    |it: &Variant| matches!(&it.value, Some(Value::Topic(old)) if kind(old) == kind(config));
                let is_asked = entry.variant_of(group).is_none_or(|old| old.is_asked || !is_repeated(old));
                entry.set(group, Some(Value::Topic(config.clone())), is_asked);
            }
            if let Some(copy) = copies.values().next() {
                let order = RetentionOrder::of(copy, ordered_ms);
                entry.retention_orders.extend(retention_for.into_iter().map(|group| (group, order.clone())));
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

    /// Takes a Raft group's report. `file_retention_ms` is the `retention_ms` of the config file.
    pub fn report(&mut self, report: &Report, file_retention_ms: u64) {
        let (group, before) = (&report.group, self.group_row(&report.group));
        let heard_index = before.as_ref().map_or(0, |row| row.heard_from(&report.row.id));
        if report.row.heard_index < heard_index {
            return;
        }
        self.groups.insert(group.clone());
        let was_imported = before.as_ref().is_some_and(|row| row.is_imported);
        let mut has_news =
            before.as_ref().is_none_or(|row| row.id != report.row.id) || (report.row.is_imported && !was_imported);
        for (item, change) in &report.changes {
            let mut entry = self.entry(item);
            match change {
                // A later order has replaced the whole of a setting. It may have changed only a
                // part of any other item, so `admin health` lets the operator choose.
                Change::Asked { value, index, asked_ms, .. }
                    if *index > heard_index && *asked_ms < entry.last_order_ms =>
                {
                    if !matches!(item, Item::Setting(_)) {
                        entry.deletions.remove(group);
                        entry.set(group, value.clone(), false);
                    }
                }
                Change::Asked { value, index, for_all_ms, .. } if *index > heard_index => {
                    entry.deletions.remove(group);
                    if matches!(item, Item::Topic(_)) {
                        match value {
                            Some(Value::Topic(new)) if *for_all_ms > 0 => entry.mark_missed(group, new),
                            _ => _ = entry.missed.remove(group),
                        }
                    } else if *for_all_ms > entry.ordered_ms
                        && (entry.variant_of(group).is_none() || matches!(item, Item::Setting(_)))
                    {
                        entry.set_common(value.clone());
                        entry.ordered_ms = *for_all_ms;
                    }
                    entry.set(group, value.clone(), true);
                }
                Change::Found(value) if entry.takes_found(group, report.is_import && !was_imported) => {
                    entry.set(group, value.clone(), false);
                }
                Change::Deleted(deletion) if entry.deletion_in(group) == Some(*deletion) => {
                    entry.deletions.remove(group);
                }
                Change::Asked { .. } | Change::Found(_) | Change::Deleted(_) => continue,
            }
            if let Some(made_ms) = change.made_ms().filter(|_| entry.retention_orders.contains_key(group)) {
                entry.restore_retention(group, made_ms, self.retention_ms_in(group, file_retention_ms));
            }
            entry.agree(&self.holders(item), self.now_ms);
            self.store(item, entry);
            has_news = true;
        }
        if has_news {
            let row = GroupRow { is_imported: was_imported || report.row.is_imported, ..report.row.clone() };
            let row = serde_json::to_vec(&row).expect("a row has only text and numbers");
            self.changed.insert(GroupRow::key(group), Some(row.into()));
        }
    }

    /// Removes a retired Raft group from all rows.
    pub fn forget(&mut self, group: &str) {
        self.groups.remove(group);
        for item in self.keys_under("").iter().filter_map(|key| Item::of_key(key)) {
            let (before, mut holders) = (self.entry(&item), self.holders(&item));
            let mut entry = before.clone();
            entry.deletions.remove(group);
            entry.retention_orders.remove(group);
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

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP_RETENTION_MS: u64 = 5_000;

    /// The rows of a cluster with the Raft groups a, b and c.
    #[derive(Default)]
    struct Stored {
        rows: BTreeMap<String, Bytes>,
        number: u64,
    }

    impl Rows for Stored {
        fn get(&self, key: &str) -> Option<Bytes> {
            self.rows.get(key).cloned()
        }

        fn keys_under(&self, prefix: &str) -> Vec<String> {
            self.rows.keys().filter(|key| key.starts_with(prefix)).cloned().collect()
        }
    }

    impl Stored {
        fn edit(&mut self, edit: impl FnOnce(&mut Draft<'_>)) {
            self.number += 1;
            let mut draft = Draft::new(self, ["a", "b", "c"].map(String::from).into(), self.number);
            edit(&mut draft);
            for (key, value) in draft.into_changes() {
                match value {
                    Some(value) => self.rows.insert(key, value),
                    None => self.rows.remove(&key),
                };
            }
        }

        fn report(&mut self, group: &str, heard_index: u64, item: &Item, change: Change) {
            let row = GroupRow { id: "id".to_owned(), heard_index, is_imported: true };
            let report =
                Report { group: group.to_owned(), row, is_import: true, changes: vec![(item.clone(), change)] };
            self.edit(|draft| draft.report(&report, GROUP_RETENTION_MS));
        }

        /// Returns the setting in a, b, c and a new group. A dash stands for none.
        fn values(&self) -> String {
            let entry = self.entry(&setting());
            let text = |group| if let Some(Value::Setting(text)) = entry.value_in(group) { text.as_str() } else { "-" };
            ["a", "b", "c", "new"].map(text).concat()
        }
    }

    fn setting() -> Item {
        Item::Setting("k".to_owned())
    }

    fn asked(text: &str, index: u64, asked_ms: u64, is_for_all: bool) -> Change {
        let for_all_ms = if is_for_all { asked_ms } else { 0 };
        Change::Asked { value: Some(Value::Setting(text.to_owned())), index, for_all_ms, asked_ms }
    }

    /// One group's change must stay its own until all agree. A repeated report must not undo a
    /// later order, and neither may an older change that is reported late.
    #[test]
    fn a_change_becomes_the_clusters_once_all_groups_agree() {
        let mut stored = Stored::default();
        for (group, values) in [("a", "1---"), ("b", "11--"), ("c", "1111")] {
            stored.report(group, 5, &setting(), asked("1", 5, 1, false));
            assert_eq!(stored.values(), values);
            assert!(!stored.entry(&setting()).differs_unasked(group));
        }
        stored.edit(|draft| draft.order(&Order::Settings { values: [("k".to_owned(), "2".to_owned())].into() }));
        stored.report("a", 6, &setting(), asked("1", 5, 1, false));
        assert_eq!(stored.values(), "2222");
        stored.report("a", 7, &setting(), asked("3", 7, 1, true));
        stored.report("a", 8, &setting(), asked("3", 8, 2, false));
        assert_eq!((stored.values().as_str(), stored.group_row("a").unwrap().heard_index), ("2222", 8));
        stored.report("a", 9, &setting(), asked("3", 9, 98, false));
        assert_eq!(stored.values(), "3222");
        stored.report("b", 7, &setting(), asked("3", 7, 99, true));
        assert_eq!(stored.values(), "3333");
    }

    /// A new group must get the value that only a retired group has lacked.
    #[test]
    fn a_change_becomes_the_clusters_once_the_differing_group_is_retired() {
        let mut stored = Stored::default();
        for group in ["a", "b"] {
            stored.report(group, 5, &setting(), asked("1", 5, 1, false));
        }
        stored.edit(|draft| draft.forget("c"));
        assert_eq!(stored.values(), "1111");
    }

    /// `topic spread` writes all copies, and must not hide that one of them lacks the type.
    #[test]
    fn a_repeated_difference_stays_unasked() {
        let (mut stored, topic) = (Stored::default(), Item::Topic("T".to_owned()));
        let plain = TopicConfig::new("T", 4, 6);
        let fifo = with_attribute(&plain, "message.type", "FIFO");
        stored.report("b", 5, &topic, Change::Found(Some(Value::Topic(plain.clone()))));
        for (in_b, differs) in [(plain, true), (fifo.clone(), false)] {
            put(&mut stored, &[("a", &fifo), ("b", &in_b)]);
            assert_eq!(stored.entry(&topic).differs_unasked("b"), differs);
        }
    }

    fn put(stored: &mut Stored, copies: &[(&str, &TopicConfig)]) {
        put_retention(stored, copies, None);
    }

    fn put_retention(stored: &mut Stored, copies: &[(&str, &TopicConfig)], retention_for: Option<&[&str]>) {
        let retention_for = retention_for.map(|named| named.iter().map(|group| (*group).to_owned()).collect());
        let groups = copies.iter().map(|(group, copy)| ((*group).to_owned(), (*copy).clone())).collect();
        stored.edit(|draft| draft.order(&Order::PutTopic { topic: "T".to_owned(), groups, retention_for }));
    }

    fn with_attribute(copy: &TopicConfig, key: &str, value: &str) -> TopicConfig {
        let mut changed = copy.clone();
        changed.attributes.insert(key.to_owned(), value.to_owned());
        changed
    }

    /// A mark must last until the missed part itself changes, whatever else differs or changes.
    #[test]
    fn a_missed_change_is_reported_until_it_is_repeated() {
        let (topic, narrow, wide) =
            (Item::Topic("T".to_owned()), TopicConfig::new("T", 1, 6), TopicConfig::new("T", 2, 6));
        let fifo = |copy: &TopicConfig| with_attribute(copy, "message.type", "FIFO");
        let tagged = |copy: &TopicConfig| with_attribute(copy, "tag", "x");
        // The copy of b before the outage, the change in a, another change in b, and the repeat.
        let cases = [
            (fifo(&narrow), wide.clone(), tagged(&fifo(&narrow)), fifo(&wide)),
            (narrow.clone(), fifo(&narrow), tagged(&wide), fifo(&wide)),
        ];
        for (before, missed, other_change, repeated) in cases {
            let mut stored = Stored::default();
            put(&mut stored, &[("a", &narrow), ("b", &before)]);
            let change = Change::Asked { value: Some(Value::Topic(missed)), index: 5, for_all_ms: 9, asked_ms: 9 };
            stored.report("a", 5, &topic, change);
            for (copy, differs) in [(before, true), (other_change, true), (repeated, false)] {
                put(&mut stored, &[("b", &copy)]);
                assert_eq!(stored.entry(&topic).differs_unasked("b"), differs, "{copy:?}");
            }
        }
    }

    /// A group that misses the removal of a retention goes on deleting messages.
    #[test]
    fn a_missed_removal_of_an_attribute_is_reported() {
        let (mut stored, topic, plain) = (Stored::default(), Item::Topic("T".to_owned()), TopicConfig::new("T", 1, 6));
        let short = with_attribute(&plain, "retention.ms", "1000");
        put(&mut stored, &[("a", &short), ("b", &short)]);
        let change = Change::Asked { value: Some(Value::Topic(plain)), index: 5, for_all_ms: 9, asked_ms: 9 };
        stored.report("a", 5, &topic, change);
        assert!(stored.entry(&topic).differs_unasked("b"));
    }

    fn keeping(retention_ms: Option<i64>) -> TopicConfig {
        let plain = TopicConfig::new("T", 1, 6);
        retention_ms.map_or(plain.clone(), |ms| with_attribute(&plain, "retention.ms", &ms.to_string()))
    }

    /// Lets group b report a change, and returns the entry afterwards.
    fn report_copy(stored: &mut Stored, copy: TopicConfig, asked_ms: u64) -> Entry {
        let (topic, value) = (Item::Topic("T".to_owned()), Some(Value::Topic(copy)));
        stored.report("b", 5, &topic, Change::Asked { value, index: 5, for_all_ms: 0, asked_ms });
        stored.entry(&topic)
    }

    /// A group may go down before it reports its copy, and so the order may have no copy for it.
    /// It must take a longer retention, and be blamed for missing a shorter one.
    #[test]
    fn a_late_report_undoes_no_longer_retention() {
        // The retention in the report, the ordered one, and whether that is longer.
        let cases = [
            (Some(1_000), Some(2_000), true),
            (Some(1_000), None, true),
            (None, Some(9_000), true),
            (Some(9_000), Some(-1), true),
            (Some(2_000), Some(1_000), false),
            (None, Some(1_000), false),
            (Some(9_000), None, false),
        ];
        for known in [&["a"][..], &["a", "b"]] {
            for (reported, ordered, is_longer) in cases {
                let (mut stored, copy) = (Stored::default(), keeping(ordered));
                put_retention(&mut stored, &Vec::from_iter(known.iter().map(|group| (*group, &copy))), Some(&[]));
                let entry = report_copy(&mut stored, keeping(reported), 0);
                assert_eq!(entry.topics()["b"], keeping(if is_longer { ordered } else { reported }));
                assert_eq!(entry.differs_unasked("b"), !is_longer, "{reported:?}, {ordered:?}");
            }
        }
    }

    /// A copy that a send has created must get a history that was ordered before its report.
    #[test]
    fn a_found_copy_takes_a_longer_retention() {
        let (mut stored, topic, forever) = (Stored::default(), Item::Topic("T".to_owned()), keeping(Some(-1)));
        put_retention(&mut stored, &[("a", &forever)], Some(&[]));
        stored.report("b", 5, &topic, Change::Found(Some(Value::Topic(keeping(None)))));
        assert_eq!(stored.entry(&topic).topics()["b"], forever);
    }

    /// A group's own retention must stay, unless an operator has ordered another for it since.
    #[test]
    fn only_a_later_order_for_the_group_replaces_its_retention() {
        let (short, long) = (keeping(Some(1_000)), keeping(Some(2_000)));
        for (retention_for, asked_ms) in [(None, 0), (Some(&["a"][..]), 0), (Some(&[]), 9)] {
            let mut stored = Stored::default();
            put_retention(&mut stored, &[("a", &long), ("b", &long)], retention_for);
            assert_eq!(report_copy(&mut stored, short.clone(), asked_ms).topics()["b"], short, "{retention_for:?}");
        }
    }

    /// A group that has refused a change differs unasked, unless no other group has that change.
    #[test]
    fn a_refused_change_is_reported_as_missed() {
        let (topic, plain) = (Item::Topic("T".to_owned()), TopicConfig::new("T", 4, 6));
        let fifo = with_attribute(&plain, "message.type", "FIFO");
        for (in_a, differs) in [(&fifo, true), (&plain, false)] {
            let mut stored = Stored::default();
            put(&mut stored, &[("a", in_a), ("b", &fifo)]);
            let (name, group, copy) = ("T".to_owned(), "b".to_owned(), Some(plain.clone()));
            stored.edit(|draft| draft.order(&Order::WithdrawTopic { topic: name, group, copy }));
            let entry = stored.entry(&topic);
            assert_eq!((&entry.topics()["b"], entry.differs_unasked("b")), (&plain, differs));
        }
    }

    /// The order in which upgraded groups report must change neither their values nor the blame.
    #[test]
    fn an_upgrade_takes_the_most_frequent_value() {
        for order in ["abc", "bca", "cab", "cba"] {
            let mut stored = Stored::default();
            for group in order.chars().map(String::from) {
                let value = Value::Setting(if group == "b" { "1" } else { "9" }.to_owned());
                stored.report(&group, 5, &setting(), Change::Found(Some(value)));
            }
            assert_eq!(stored.values(), "9199", "{order}");
            assert_eq!(
                ["a", "b", "c"].map(|group| stored.entry(&setting()).differs_unasked(group)),
                [false, true, false]
            );
        }
    }

    /// A report from before a deletion must not bring the topic back, however late it comes. The
    /// row must go once every group has confirmed the deletion or is retired.
    #[test]
    fn a_late_report_resurrects_nothing() {
        let (mut stored, topic) = (Stored::default(), Item::Topic("T".to_owned()));
        let found = || Change::Found(Some(Value::Topic(TopicConfig::new("T", 4, 6))));
        stored.report("a", 5, &topic, found());
        assert_eq!(stored.entry(&topic).topics().len(), 1);
        stored.edit(|draft| draft.order(&Order::DeleteTopic { topic: "T".to_owned(), groups: Vec::new() }));
        let deletion = stored.entry(&topic).deletion_in("a").unwrap();
        stored.report("a", 5, &topic, found());
        stored.report("a", 6, &topic, Change::Deleted(deletion));
        stored.report("b", 6, &topic, Change::Deleted(deletion));
        stored.report("c", 6, &topic, Change::Deleted(deletion - 1));
        stored.report("a", 5, &topic, found());
        assert_eq!(stored.entry(&topic), Entry { deletions: [("c".to_owned(), deletion)].into(), ..Entry::default() });
        stored.edit(|draft| draft.forget("c"));
        assert_eq!(Vec::from_iter(stored.rows.keys()), ["group/a", "group/b"]);
    }
}
