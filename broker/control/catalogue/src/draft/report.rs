//! Takes a Raft group's report into the catalogue. docs/internals/catalogue.md numbers the rules.

use super::{Draft, Rows, retention_of};
use crate::entry::{Entry, Value};
use crate::item::Item;
use crate::report::{Change, GroupRow, Report};
use crate::retention::{RetentionOrder, RetentionReport};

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
    /// The entry has the change already, or has a better value (rules 3 and 7).
    Stale,
    /// An operator has changed the item in the group, before the item's last order (rule 4).
    Overtaken(&'a Option<Value>),
    /// An operator has changed the item in the group, and no order is later.
    Latest(Asked<'a>),
    /// The group has a value that no operator has just set, and the entry has none.
    Found(&'a Option<Value>),
    /// The group has carried out the deletion that the entry names (rule 5).
    Deleted,
}

/// An operator's change in one group. [`Change::Asked`] explains the fields.
struct Asked<'a> {
    value: &'a Option<Value>,
    for_all_ms: u64,
    asked_ms: u64,
    retention: Option<&'a RetentionReport>,
}

impl<'a> Case<'a> {
    fn of(change: &'a Change, entry: &Entry, report: &Report, known: Known) -> Self {
        let is_first_import = report.is_import && !known.is_imported;
        match *change {
            Change::Asked { index, .. } if index <= known.heard_index => Case::Stale,
            Change::Asked { ref value, asked_ms, .. } if asked_ms < entry.last_order_ms => Case::Overtaken(value),
            Change::Asked { ref value, for_all_ms, asked_ms, ref retention, .. } => {
                Case::Latest(Asked { value, for_all_ms, asked_ms, retention: retention.as_ref() })
            }
            Change::Found(ref value) if entry.takes_found(&report.group, is_first_import) => Case::Found(value),
            Change::Deleted(ordered_ms) if entry.deletion_in(&report.group) == Some(ordered_ms) => Case::Deleted,
            Change::Found(_) | Change::Deleted(_) => Case::Stale,
        }
    }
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
        let mut entry = self.entry(item);
        let had_retention = entry.topic_in(group).and_then(retention_of).is_some();
        match Case::of(change, &entry, report, known) {
            Case::Stale => return false,
            // The later order has replaced the whole of a setting.
            Case::Overtaken(_) if matches!(item, Item::Setting(_)) => {}
            // The order may have changed only a part of any other item, so `admin health` lets the
            // operator choose.
            Case::Overtaken(value) => set_own_value(&mut entry, group, value, false),
            Case::Latest(asked) => take_asked(&mut entry, item, group, &asked),
            Case::Found(value) => entry.set(group, value.clone(), false),
            Case::Deleted => _ = entry.deletions.remove(group),
        }
        if matches!(item, Item::Topic(_)) {
            self.merge_retention(&mut entry, report, change, had_retention, file_ms);
        }
        entry.agree(&self.holders(item), self.now_ms);
        self.store(item, entry);
        true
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
            Change::Asked { asked_ms, retention: Some(it), .. } => (*asked_ms, it.set_ms, it.for_all.as_ref()),
            // Any change in release 0.3.0 may have been a choice of the retention.
            Change::Asked { asked_ms, retention: None, .. } => (*asked_ms, *asked_ms, None),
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
fn take_asked(entry: &mut Entry, item: &Item, group: &str, asked: &Asked<'_>) {
    let is_for_all = asked.for_all_ms > 0;
    if matches!(item, Item::Topic(_)) {
        // A topic has no value for the cluster, so the other copies are only marked.
        let is_retention_ordered = asked.retention.is_some_and(|it| it.for_all.is_some());
        match asked.value {
            Some(Value::Topic(copy)) if is_for_all => entry.mark_missed(group, copy, is_retention_ordered),
            _ => _ = entry.missed.remove(group),
        }
    } else {
        // The value of a differing group holds its old differences too, unless it is a setting.
        let fits_all = matches!(item, Item::Setting(_)) || entry.variant_of(group).is_none();
        if fits_all && asked.for_all_ms > entry.ordered_ms {
            entry.order_common(asked.value.clone(), asked.for_all_ms);
        }
    }
    set_own_value(entry, group, asked.value, true);
    if item.is_retention_setting() {
        entry.own_orders_ms.insert(group.to_owned(), asked.asked_ms);
    }
}

/// Records the value that an operator has left in a group. It ends what waited for that group.
fn set_own_value(entry: &mut Entry, group: &str, value: &Option<Value>, is_asked: bool) {
    entry.deletions.remove(group);
    entry.earlier.remove(group);
    entry.set(group, value.clone(), is_asked);
}
