//! Carries retentions over from a replaced history of the catalogue. `acl move` drops the changes
//! that the new ordering group has not copied, and a dropped retention would cost messages.

use super::{Draft, Rows};
use crate::entry::{Entry, Value};
use crate::item::Item;
use crate::report::Report;

/// Returns what a copy of the catalogue says about retentions, for [`Report::former`].
pub fn retentions_in(rows: &dyn Rows) -> Vec<(Item, Entry)> {
    let mut retentions = Vec::new();
    for item in rows.keys_under("").iter().filter_map(|key| Item::of_key(key)) {
        if item.is_retention_setting() {
            retentions.push((item.clone(), rows.entry(&item)));
        } else if matches!(item, Item::Topic(_)) {
            let retention_orders = rows.entry(&item).retention_orders;
            if !retention_orders.is_empty() {
                retentions.push((item, Entry { retention_orders, ..Entry::default() }));
            }
        }
    }
    retentions
}

impl Draft<'_> {
    /// Takes each longer retention of a replaced history, unless this history has a later order. A
    /// shorter one stays dropped, because operators have relied on the present one since. `file_ms`
    /// is as in [`Draft::report`].
    pub(super) fn inherit(&mut self, report: &Report, file_ms: u64) {
        // The settings sort first, as they must: a topic without a retention has that of its group.
        for (item, former) in &report.former {
            let mut entry = self.entry(item);
            match item {
                Item::Setting(key) => {
                    let Some(in_file) = report.file_settings.get(key) else { continue };
                    inherit_setting(&mut entry, former, &report.group, in_file);
                }
                _ => self.inherit_topic(&mut entry, former, file_ms),
            }
            self.store(item, entry);
        }
    }

    fn inherit_topic(&self, entry: &mut Entry, former: &Entry, file_ms: u64) {
        for (group, order) in former.retention_orders.iter().filter(|(group, _)| self.has_group(group)) {
            if entry.retention_orders.get(group) != Some(order) && entry.choose_retention(group, order.clone()) {
                let file_ms = self.group_row(group).and_then(|row| row.file_retention_ms).unwrap_or(file_ms);
                entry.restore_retention(group, 0, self.retention_ms_in(group, file_ms));
            }
        }
    }
}

/// Takes the cluster's value and the value of the reporting `group`, where they keep more. The
/// differences of the other groups have no time, so each group reports its own. `in_file` is the
/// setting's value in the config file.
fn inherit_setting(entry: &mut Entry, former: &Entry, group: &str, in_file: &str) {
    if former.ordered_ms < entry.ordered_ms {
        return;
    }
    let keeps_more = |a: Option<&Value>, b: Option<&Value>| limit_of(a, in_file) > limit_of(b, in_file);
    if former.ordered_ms > entry.ordered_ms && keeps_more(former.common.as_ref(), entry.common.as_ref()) {
        if former.last_order_ms > entry.last_order_ms {
            // An order ends all differences. A longer one may be younger than the order, and stays.
            entry.variants.retain(|variant| !keeps_more(former.common.as_ref(), variant.value.as_ref()));
            entry.last_order_ms = former.last_order_ms;
        }
        entry.set_common(former.common.clone());
        entry.ordered_ms = former.ordered_ms;
    }
    if keeps_more(former.value_in(group), entry.value_in(group)) {
        let is_asked = former.variant_of(group).is_some_and(|variant| variant.is_asked);
        entry.set(group, former.value_in(group).cloned(), is_asked);
    }
}

/// Returns a number that grows with what a retention setting keeps.
fn limit_of(value: Option<&Value>, in_file: &str) -> u64 {
    let text = if let Some(Value::Setting(text)) = value { text } else { in_file };
    match text {
        // These turn a limit, or forced deletion, off.
        "0" | "false" => u64::MAX,
        _ => text.parse().unwrap_or(0),
    }
}
