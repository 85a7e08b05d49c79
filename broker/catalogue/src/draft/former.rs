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
    /// Takes each retention of a replaced history, unless this history has a later choice.
    /// `file_ms` is as in [`Draft::report`].
    pub(super) fn inherit(&mut self, report: &Report, file_ms: u64) {
        // The settings sort first, as they must: a topic without a retention has that of its group.
        for (item, former) in &report.former {
            let mut entry = self.entry(item);
            match item {
                Item::Setting(key) => {
                    inherit_setting(&mut entry, former, &report.group, (key == "retention_ms").then_some(file_ms));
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

/// Takes the cluster's value, and the value of the reporting `group`. The differences of the other
/// groups have no time, so each group reports its own. `file_limit` is the setting's value in the
/// config file, if known.
fn inherit_setting(entry: &mut Entry, former: &Entry, group: &str, file_limit: Option<u64>) {
    if former.ordered_ms < entry.ordered_ms {
        return;
    }
    let is_shorter = |a: &Option<Value>, b: &Option<Value>| {
        limit_of(a.as_ref(), file_limit).zip(limit_of(b.as_ref(), file_limit)).is_some_and(|(a, b)| a < b)
    };
    // A shorter retention stays dropped, because operators have relied on the longer one since.
    if former.ordered_ms > entry.ordered_ms && !is_shorter(&former.common, &entry.common) {
        if former.last_order_ms > entry.last_order_ms {
            // An order ends all differences. A longer one may be younger than the order, and stays.
            entry.variants.retain(|variant| !is_shorter(&variant.value, &former.common));
            entry.last_order_ms = former.last_order_ms;
        }
        entry.set_common(former.common.clone());
        entry.ordered_ms = former.ordered_ms;
    }
    let is_asked = former.variant_of(group).is_some_and(|variant| variant.is_asked);
    entry.set(group, former.value_in(group).cloned(), is_asked);
}

/// Returns the age or size up to which a setting keeps messages, if that is known.
fn limit_of(value: Option<&Value>, file_limit: Option<u64>) -> Option<u64> {
    let limit = if let Some(Value::Setting(text)) = value { text.parse().ok() } else { file_limit };
    limit.map(|limit| if limit == 0 { u64::MAX } else { limit })
}
