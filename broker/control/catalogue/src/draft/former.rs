//! Takes the longer retentions of a replaced history into the catalogue.

use super::Draft;
use crate::earlier::limit_of;
use crate::entry::{Entry, Value};
use crate::former::Former;
use crate::item::Item;
use crate::report::Report;
use crate::rows::Rows;

impl Draft<'_> {
    /// Returns the retentions that the group of `report` must save, before another history replaces
    /// these rows.
    pub fn retentions_to_save(&self, report: &Report) -> Vec<Former> {
        let file_ms = report.row.file_retention_ms().unwrap_or(0);
        let group_ms = |group: &str| self.reported_retention_ms(group, report, file_ms);
        let items = self.keys_under("").into_iter().filter_map(|key| Item::of_key(&key));
        let save = |item: Item| {
            let mut entry = self.entry(&item);
            self.choose(&item, &mut entry, &report.group, &report.row);
            Former::split(&item, &entry, &report.group, group_ms)
        };
        items.flat_map(save).collect()
    }

    /// Takes each longer retention of `former`, unless this history has a later order. A shorter
    /// one stays dropped, because operators have relied on the present one since. Each Raft group
    /// may still choose its earlier retention. Returns whether the item has changed.
    ///
    /// `report` says who has saved `former`. The result depends on nothing else, so that group can
    /// foresee it. The settings must come first, because a topic without a retention has that of
    /// its group.
    pub fn inherit(&mut self, Former(item, former): &Former, report: &Report) -> bool {
        let before = self.entry(item);
        let mut entry = before.clone();
        match item {
            Item::Setting(key) => {
                let Some(in_file) = report.row.file_settings.get(key) else { return false };
                inherit_setting(&mut entry, former, &report.group, in_file);
                entry.note_earlier_settings(&before, &self.groups);
            }
            _ => self.inherit_topic(&mut entry, former, report),
        }
        if entry == before {
            return false;
        }
        entry.settle_missed();
        // `store` would drop the choices for an unknown topic, which a group may still report.
        self.changed.insert(item.key(), entry.encode());
        true
    }

    fn inherit_topic(&self, entry: &mut Entry, former: &Entry, report: &Report) {
        let file_ms = report.row.file_retention_ms().unwrap_or(0);
        let deleted_ms = entry.last_deletion_ms().filter(|_| entry.variants.is_empty());
        for (group, order) in &former.retention_orders {
            let group_ms = self.reported_retention_ms(group, report, file_ms);
            // No operator has seen what a missed order would delete, so that order does not count.
            let is_missed = entry.copy_that_missed_shortening(group, group_ms).is_some();
            let chosen_ms = entry.retention_orders.get(group).filter(|_| !is_missed).map(|last| last.ordered_ms);
            let is_latest = Some(order.ordered_ms) > chosen_ms.max(deleted_ms).max(entry.deletion_in(group));
            // A group without a known copy may have one that keeps less.
            let keeps_more = entry
                .topic_in(group)
                .is_none_or(|copy| order.apply_unless_shorter(copy, group_ms).is_some_and(|changed| changed != *copy));
            if is_latest && keeps_more {
                entry.retention_orders.insert(group.clone(), order.clone());
                entry.restore_retention(group, 0, group_ms);
                if is_missed {
                    // `admin health` must still ask the operator to repeat that order.
                    entry.mark_missed_retention(group);
                }
            }
        }
    }
}

/// Takes the cluster's value and the value of the reporting `group`, where they keep more. Each
/// other group reports its own difference. `in_file` is the setting's value in the config file.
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
        // An order ends the older differences. A difference that keeps more than the order stays,
        // because operators rely on that retention.
        for other in before.variants.iter().flat_map(|variant| &variant.groups) {
            let is_older = before.own_orders_ms.get(other).is_none_or(|own_ms| *own_ms <= former.last_order_ms);
            if is_older && keeps_more(former.common.as_ref(), before.value_in(other)) {
                entry.set(other, entry.common.clone(), false);
            }
        }
        if *entry != before {
            entry.last_order_ms = former.last_order_ms;
        }
    }
    if keeps_more(former.value_in(group), entry.value_in(group)) {
        entry.set(group, former.value_in(group).cloned(), former.is_asked_in(group));
    }
}
