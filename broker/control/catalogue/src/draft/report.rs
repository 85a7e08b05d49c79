//! Takes a Raft group's report into the catalogue.
//!
//! Two changes of one item may not have known each other. The one with the later stamp then wins,
//! and the entry names the loser (C4).

use ledgermq_protocol::topic::TopicConfig;

use super::{Draft, retention_of};
use crate::entry::{Entry, Loser, Value, deduplicates, hides_queues, keeping_readable};
use crate::item::Item;
use crate::plant::{self, Bug};
use crate::report::{Asked, Change, GroupRow, Report};
use crate::retention::RetentionOrder;
use crate::rows::Rows;
use crate::version::OrderMark;

/// What the catalogue knew of the reporting group before its report.
#[derive(Clone, Copy)]
struct Known {
    /// The Raft index up to which the catalogue had the operators' changes.
    heard_index: u64,
    /// Whether the catalogue had all values from before the group's upgrade.
    is_imported: bool,
}

/// What a reported change means for an entry.
enum Case<'a> {
    /// The entry has the change already, or has a better value.
    Stale,
    /// An operator's change loses against a later order.
    Lost(&'a Asked),
    /// An operator's change of a topic is older than an order, but stays. The order was planned on
    /// another copy, so it could hide queues or shorten the retention.
    Stays(&'a Asked),
    /// An operator has changed the item in the group, and no order is later.
    Latest(&'a Asked),
    /// The group's topic has queues that the entry lacks. A send has created them, or a deletion
    /// has spared them.
    Wider(TopicConfig),
    /// The group has a value that no operator has just set, and the entry has none.
    Found(&'a Option<Value>),
    /// The group has carried out the deletion that the entry names.
    Deleted,
}

impl<'a> Case<'a> {
    fn of(change: &'a Change, entry: &Entry, report: &Report, known: Known) -> Self {
        let group = &report.group;
        let is_first_import = report.is_import && !known.is_imported;
        match change {
            Change::Asked(asked) if asked.index <= known.heard_index => Case::Stale,
            Change::Asked(asked) => Case::of_asked(asked, entry, group),
            Change::Found(value) if entry.takes_found(group, is_first_import) => Case::Found(value),
            Change::Found(Some(Value::Topic(own))) => match entry.topic_in(group) {
                Some(copy) if hides_queues(copy, own) => Case::Wider(keeping_readable(copy, Some(own))),
                _ => Case::Stale,
            },
            Change::Deleted(id) if entry.deletion_in(group) == Some(*id) => Case::Deleted,
            Change::Found(_) | Change::Deleted(_) => Case::Stale,
        }
    }

    fn of_asked(asked: &'a Asked, entry: &Entry, group: &str) -> Self {
        if asked.is_from(entry.order) {
            // The order has reached both this group and the catalogue.
            return Case::Latest(asked);
        }
        let is_deleted_later =
            entry.deletion_in(group).is_some() && entry.order.is_some_and(|order| asked.asked_ms < order.stamp_ms);
        let own_order_ms = entry.own_orders_ms.get(group).copied().filter(|_| misses_order(asked, entry));
        let is_ordered_later = asked.asked_ms < entry.last_order_ms.max(own_order_ms.unwrap_or(0));
        let is_replaced_for_all = asked.order_id.is_some() && (1..entry.ordered_ms).contains(&asked.for_all_ms);
        match asked.value {
            _ if is_deleted_later => Case::Lost(asked),
            Some(Value::Topic(_)) if is_ordered_later => Case::Stays(asked),
            _ if is_ordered_later || is_replaced_for_all => Case::Lost(asked),
            _ => Case::Latest(asked),
        }
    }
}

/// Whether a change was made without knowing the item's last order.
fn misses_order(asked: &Asked, entry: &Entry) -> bool {
    let is_unknown = |order: OrderMark| asked.known_number.is_some_and(|known| known < order.number);
    !asked.is_from(entry.order) && entry.order.is_some_and(is_unknown)
}

impl Draft<'_> {
    /// Takes a Raft group's report. `file_retention_ms` is the `retention_ms` of this node's config
    /// file, and stands in for the groups that have not reported theirs.
    pub fn report(&mut self, report: &Report, file_retention_ms: u64) {
        if !report.former.is_empty() {
            return report.former.iter().for_each(|former| _ = self.inherit(former, report));
        }
        let before = self.group_row(&report.group);
        let known = Known {
            heard_index: before.as_ref().map_or(0, |row| row.heard_from(&report.row.id)),
            is_imported: before.as_ref().is_some_and(|row| row.is_imported),
        };
        let is_late = report.row.heard_index < known.heard_index;
        if is_late {
            return;
        }
        self.groups.insert(report.group.clone());
        for item in &report.choices {
            self.take_choice(item, report);
        }
        // The settings come first, because a topic without a retention has that of its group.
        let mut changes = Vec::from_iter(&report.changes);
        changes.sort_by_key(|(item, _)| !matches!(item, Item::Setting(_)));
        let mut has_changed = false;
        for (item, change) in changes {
            has_changed |= self.take_change(item, change, report, known, file_retention_ms);
        }
        let row = GroupRow { is_imported: known.is_imported || report.row.is_imported, ..report.row.clone() };
        // A higher index alone is no news, because each stored row costs a commit in all groups.
        let is_row_known = before.is_some_and(|before| row == GroupRow { heard_index: row.heard_index, ..before });
        if has_changed || !is_row_known {
            let row = serde_json::to_vec(&row).expect("a row has only text and numbers");
            self.changed.insert(GroupRow::key(&report.group), Some(row.into()));
        }
    }

    /// Takes one change of a report. Returns false if the change is stale.
    fn take_change(&mut self, item: &Item, change: &Change, report: &Report, known: Known, file_ms: u64) -> bool {
        let group = &report.group;
        let before = self.entry(item);
        let mut entry = before.clone();
        let case = Case::of(change, &before, report, known);
        match case {
            Case::Stale => return false,
            Case::Lost(_) => {}
            Case::Stays(asked) => entry.set_own(group, asked.value.clone(), false),
            Case::Latest(asked) => take_asked(&mut entry, item, group, asked, self.next_number()),
            Case::Wider(ref copy) => entry.set(group, Some(Value::Topic(copy.clone())), before.is_asked_in(group)),
            Case::Found(value) => entry.set(group, value.clone(), false),
            Case::Deleted => _ = entry.deletions.remove(group),
        }
        // A later change belongs to the next generation, and the old one must still go. At level 3
        // no border tells the two apart, so the change cancels the deletion.
        if matches!(case, Case::Latest(Asked { known_number: Some(_), .. })) {
            entry.deletions = before.deletions.clone();
        }
        if matches!(item, Item::Topic(_)) && !matches!(case, Case::Lost(_)) {
            let had_retention = before.topic_in(group).and_then(retention_of).is_some();
            self.merge_retention(&mut entry, report, change, had_retention, file_ms);
        }
        if report.created.contains(item) && before.variants.is_empty() {
            self.spread(&mut entry, group);
        }
        if report.kept.contains(item) {
            entry.losers.insert(group.clone(), Loser::Deletion);
        }
        name_loser(&mut entry, &before, group, &case);
        let stamp_ms = if let Change::Asked(asked) = change { asked.asked_ms } else { 1 };
        entry.agree(&self.holders(item), stamp_ms.max(entry.last_stamp_ms()));
        self.store(item, entry);
        true
    }

    /// Gives a topic that a send has created in `creator` to each group whose queues the producer
    /// was offered. The topic's first route then moves no key (C7).
    fn spread(&self, entry: &mut Entry, creator: &str) {
        let Some(copy) = entry.topic_in(creator).cloned() else { return };
        if deduplicates(&copy) || plant::on(Bug::CreationNotSpread) {
            return;
        }
        let creates_topics = self.entry(&Item::Setting("auto_create_topics".to_owned()));
        let off = Value::Setting("false".to_owned());
        for group in self.stored.groups().difference(&self.closed) {
            if group != creator && creates_topics.value_in(group) != Some(&off) {
                entry.set(group, Some(Value::Topic(copy.clone())), false);
            }
        }
    }

    fn take_choice(&mut self, item: &Item, report: &Report) {
        let mut entry = self.entry(item);
        if entry.awaits_choice(&report.group) {
            self.choose(item, &mut entry, &report.group, &report.row);
            self.store(item, entry);
        }
    }

    /// Lets the last choice of a topic's retention win in each Raft group, after a reported change.
    /// `had_retention` says whether the reporting group's earlier copy had a retention.
    fn merge_retention(&self, entry: &mut Entry, report: &Report, change: &Change, had_retention: bool, file_ms: u64) {
        let group = &report.group;
        let group_ms = |name: &String| self.reported_retention_ms(name, report, file_ms);
        let (made_ms, set_ms, for_all) = match change {
            Change::Asked(Asked { asked_ms, retention: Some(it), .. }) => (*asked_ms, it.set_ms, it.for_all.as_ref()),
            // Any change in release 0.3.0 may have been a choice of the retention.
            Change::Asked(Asked { asked_ms, retention: None, .. }) => (*asked_ms, *asked_ms, None),
            Change::Found(_) => (0, 0, None),
            Change::Deleted(_) => return,
        };
        if let Some(own) = entry.topic_in(group).filter(|_| set_ms > 0).map(|copy| RetentionOrder::of(copy, set_ms))
            // Most topics never have a retention, and their rows stay short.
            && (had_retention || own.value.is_some() || entry.retention_orders.contains_key(group))
        {
            entry.choose_retention(group, own);
        }
        if let Some(order) = for_all {
            for other in &self.groups {
                if entry.choose_retention(other, order.clone()) {
                    entry.restore_retention(other, 0, group_ms(other));
                }
            }
        }
        if entry.retention_orders.contains_key(group) {
            entry.restore_retention(group, made_ms, group_ms(group));
        }
    }

    /// Returns a Raft group's `retention_ms`, by the config file that the group has reported.
    /// `file_ms` stands in for a file that is not reported.
    pub(super) fn reported_retention_ms(&self, group: &str, report: &Report, file_ms: u64) -> u64 {
        // The row in `report` is newer than the stored one.
        let row = if group == report.group { Some(report.row.clone()) } else { self.group_row(group) };
        let in_file = row.and_then(|row| row.file_retention_ms());
        self.retention_ms_in(group, in_file.unwrap_or(file_ms))
    }
}

/// Takes an operator's change in one group. A change that was meant for all groups also tells what
/// the others should have.
fn take_asked(entry: &mut Entry, item: &Item, group: &str, asked: &Asked, number: u64) {
    let is_for_all = asked.for_all_ms > 0;
    // A change that knows the last order settles what has lost in its group before.
    if !asked.is_from(entry.order) && !misses_order(asked, entry) {
        entry.losers.remove(group);
    }
    match item {
        // A topic has no value for the cluster, so the other copies are only marked.
        Item::Topic(_) => {
            let is_retention_ordered = asked.retention.as_ref().is_some_and(|it| it.for_all.is_some());
            match &asked.value {
                Some(Value::Topic(copy)) if is_for_all => entry.mark_missed(group, copy, is_retention_ordered),
                _ => _ = entry.missed.remove(group),
            }
        }
        _ if asked.for_all_ms <= entry.ordered_ms => {}
        Item::Setting(_) => order_setting(entry, asked),
        // The value of a differing group holds its old differences too.
        _ if entry.variant_of(group).is_some() => {}
        _ => entry.order_common(asked.value.clone(), asked.for_all_ms),
    }
    entry.set_own(group, asked.value.clone(), true);
    if matches!(item, Item::Setting(_)) {
        entry.own_orders_ms.insert(group.to_owned(), asked.asked_ms);
    }
    if let Some(id) = asked.order_id.filter(|_| !asked.is_from(entry.order)) {
        let stamp_ms = entry.order.map_or(0, |last| last.stamp_ms).max(asked.asked_ms);
        entry.order = Some(OrderMark { id, number, stamp_ms });
    }
}

/// Makes a reported setting the cluster's. An order also ends the older differences, as it does
/// when the ordering group takes it.
fn order_setting(entry: &mut Entry, asked: &Asked) {
    if asked.order_id.is_some() {
        let is_later = |group: &String| entry.own_orders_ms.get(group).is_some_and(|ms| *ms > asked.asked_ms);
        entry.variants.iter_mut().for_each(|variant| variant.groups.retain(is_later));
        entry.variants.retain(|variant| !variant.groups.is_empty());
        entry.last_order_ms = asked.asked_ms;
        for variant in entry.variants.iter().filter(|variant| variant.value != asked.value) {
            entry.losers.extend(variant.groups.iter().map(|group| (group.clone(), Loser::Order)));
        }
    }
    entry.order_common(asked.value.clone(), asked.for_all_ms);
}

/// Records which of two changes has lost in a group. Nothing is lost if both agree.
fn name_loser(entry: &mut Entry, before: &Entry, group: &str, case: &Case<'_>) {
    let outlives_deletion = before.deletion_in(group).is_some() && entry.value_in(group).is_some();
    let was_ordered = before.value_in(group).is_some() || before.ordered_ms > 0;
    let undoes_order = was_ordered && before.value_in(group) != entry.value_in(group);
    let loser = match case {
        Case::Lost(asked) if asked.value.as_ref() != entry.value_in(group) => Loser::Change,
        Case::Stays(_) if outlives_deletion => Loser::Deletion,
        Case::Stays(_) if undoes_order => Loser::Order,
        Case::Latest(asked) if misses_order(asked, before) && outlives_deletion => Loser::Deletion,
        Case::Latest(asked) if misses_order(asked, before) && undoes_order => Loser::Order,
        _ => return,
    };
    entry.losers.insert(group.to_owned(), loser);
}
