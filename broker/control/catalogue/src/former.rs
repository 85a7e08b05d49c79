//! The retentions that a Raft group saves from its copy of the catalogue, before another history
//! replaces that copy. `acl move` drops the changes that the new ordering group has not copied, and
//! a dropped retention would cost messages.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::entry::{Entry, Value};
use crate::item::Item;
use crate::retention::RetentionOrder;

/// The saved retention of one setting or topic, from a replaced history. A topic with many Raft
/// groups is saved in several parts.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Former(pub(crate) Item, pub(crate) Entry);

impl Former {
    /// Prefix of the keys of the notes that hold such retentions.
    pub const PREFIX: &str = "former/";

    /// Maximum number of bytes in the key of such a note.
    pub const KEY_LEN_MAX: usize = 1_024;

    /// Returns the retentions in an item's `entry` that `group` must save. `group_ms` returns the
    /// `retention_ms` of a Raft group.
    pub(crate) fn split(item: &Item, entry: &Entry, group: &str, group_ms: impl Fn(&str) -> u64) -> Vec<Self> {
        if item.is_retention_setting() {
            return vec![Self(item.clone(), setting_for(group, entry))];
        }
        let empty = Self(item.clone(), Entry::default());
        let (mut parts, mut room) = (Vec::new(), 0);
        for (group, order) in choices_in(entry, group_ms) {
            let order_len = json(&(&group, &order)).len();
            if order_len > room {
                parts.push(empty.clone());
                room = Self::KEY_LEN_MAX.saturating_sub(empty.key().len() + r#","retentionOrders":{}"#.len());
            }
            room = room.saturating_sub(order_len);
            parts.last_mut().expect("the first order has added a part").1.retention_orders.insert(group, order);
        }
        parts
    }

    /// Returns the item.
    pub fn item(&self) -> &Item {
        &self.0
    }

    /// Returns the key of the note that holds this retention. The key holds all of it, because a
    /// note of level 3 has only numbers.
    pub fn key(&self) -> String {
        format!("{}{}", Self::PREFIX, json(self))
    }

    /// Returns the retention in the note with this key, or `None` for any other note.
    pub fn of_key(key: &str) -> Option<Self> {
        serde_json::from_str(key.strip_prefix(Self::PREFIX)?).ok()
    }
}

/// Returns a setting's entry without the differences of other groups.
fn setting_for(group: &str, entry: &Entry) -> Entry {
    let short = |value: &Option<Value>| match value {
        Some(Value::Setting(text)) => Some(Value::Setting(without_padding(text))),
        _ => None,
    };
    let (ordered_ms, last_order_ms) = (entry.ordered_ms, entry.last_order_ms);
    let mut saved = Entry { common: short(&entry.common), ordered_ms, last_order_ms, ..Entry::default() };
    if let Some(own) = entry.variant_of(group) {
        saved.set(group, short(&own.value), own.is_asked);
    }
    saved
}

/// Returns the last choice of a topic's retention for each group. A copy stands in for a choice
/// that is not recorded: release 0.3.0 records none, and a deletion of the topic drops them.
fn choices_in(entry: &Entry, group_ms: impl Fn(&str) -> u64) -> BTreeMap<String, RetentionOrder> {
    let deleted_ms = entry.last_deletion_ms();
    let made_ms = entry.last_order_ms.max(deleted_ms.unwrap_or(0));
    let of_copies = entry.topics().into_iter().map(|(group, copy)| (group, RetentionOrder::of(&copy, made_ms)));
    // A copy without a retention counts too, unless no operator has touched it. An operator may
    // have reset its retention, or may have deleted the topic and created it again.
    let is_chosen =
        |(group, order): &(String, RetentionOrder)| order.value.is_some() || made_ms > 0 || entry.is_asked_in(group);
    let mut choices = BTreeMap::from_iter(of_copies.filter(is_chosen));
    choices.extend(entry.retention_orders.clone());
    for (group, order) in &mut choices {
        // A copy that has missed a shorter retention has outlived that order, and is what counts.
        if let Some(copy) = entry.copy_that_missed_shortening(group, group_ms(group)) {
            *order = RetentionOrder::of(copy, order.ordered_ms.saturating_add(1));
        }
        order.value = order.value.as_deref().map(without_padding);
    }
    choices
}

/// Returns a value as it fits into a key. A valid number can have a thousand leading zeros.
fn without_padding(text: &str) -> String {
    const DIGITS_MAX: usize = 20;
    match text.parse::<u64>() {
        _ if text.len() <= DIGITS_MAX => text.to_owned(),
        Ok(number) => number.to_string(),
        // Before retentions existed, a topic could store any text under their name.
        Err(_) => "invalid".to_owned(),
    }
}

fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("an entry has only text keys")
}
