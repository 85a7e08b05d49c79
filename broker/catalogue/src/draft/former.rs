//! Takes the longer retentions of a replaced history into the catalogue.

use super::{Draft, Rows};
use crate::entry::{Entry, Value};
use crate::former::Former;
use crate::item::Item;
use crate::report::Report;

impl Draft<'_> {
    /// Takes each longer retention of `former`, unless this history has a later order. A shorter
    /// one stays dropped, because operators have relied on the present one since. Returns whether
    /// that has changed the item.
    ///
    /// `report` says who has saved `former`. The result depends on nothing else, so that group can
    /// foresee it. The settings must come first, because a topic without a retention has that of
    /// its group.
    pub fn inherit(&mut self, Former(item, former): &Former, report: &Report) -> bool {
        let before = self.entry(item);
        let mut entry = before.clone();
        match item {
            Item::Setting(key) => {
                let Some(in_file) = report.file_settings.get(key) else { return false };
                inherit_setting(&mut entry, former, &report.group, in_file);
            }
            _ => {
                let file_ms = report.file_settings.get("retention_ms").and_then(|text| text.parse().ok());
                self.inherit_topic(&mut entry, former, file_ms.unwrap_or(0));
            }
        }
        if entry == before {
            return false;
        }
        entry.settle_missed();
        // `store` would drop the choices for an unknown topic, which a group may still report.
        self.changed.insert(item.key(), entry.encode());
        true
    }

    fn inherit_topic(&self, entry: &mut Entry, former: &Entry, file_ms: u64) {
        let deleted_ms = entry.deletions.values().max().copied().filter(|_| entry.variants.is_empty());
        for (group, order) in &former.retention_orders {
            let group_ms = self.reported_retention_ms(group, file_ms);
            let chosen_ms = entry.retention_orders.get(group).map(|last| last.ordered_ms);
            let is_latest = Some(order.ordered_ms) > chosen_ms.max(deleted_ms).max(entry.deletion_in(group));
            // A group without a known copy may have one that keeps less.
            let keeps_more = entry
                .topic_in(group)
                .is_none_or(|copy| order.apply_unless_shorter(copy, group_ms).is_some_and(|changed| changed != *copy));
            if is_latest && keeps_more {
                entry.retention_orders.insert(group.clone(), order.clone());
                entry.restore_retention(group, 0, group_ms);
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
    let before = entry.clone();
    if former.ordered_ms > entry.ordered_ms && keeps_more(former.common.as_ref(), entry.common.as_ref()) {
        entry.set_common(former.common.clone());
        entry.ordered_ms = former.ordered_ms;
    }
    if former.last_order_ms > entry.last_order_ms {
        // An order ends all differences. A longer one may be younger than the order, and stays.
        entry.variants.retain(|variant| !keeps_more(former.common.as_ref(), variant.value.as_ref()));
        if *entry != before {
            entry.last_order_ms = former.last_order_ms;
        }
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
