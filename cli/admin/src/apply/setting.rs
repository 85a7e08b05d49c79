//! Compares the live settings of a file with those of a cluster.

use std::collections::BTreeMap;

use ledgermq_catalogue::Order;

use super::keys::{Values, setting_value};
use super::state::State;
use super::step::{Action, KeyChange, Kind, Step, Work};

/// Returns one step for all settings that differ, because one setting can limit another.
pub(super) fn step(wanted: &Values, state: &State) -> Option<Step> {
    let (mut keys, mut values) = (Vec::new(), BTreeMap::new());
    for (key, new) in wanted {
        let now = state.settings.get(*key).cloned().unwrap_or_default();
        for (broker, text) in now.all() {
            let old = setting_value(text.map_or("", String::as_str));
            if old != *new {
                keys.push(KeyChange::new(key, text.map(|_| old), Some(new.clone())).on(broker));
                values.insert((*key).to_owned(), new.as_str().map_or_else(|| new.to_string(), str::to_owned));
            }
        }
    }
    let work = Work::Order(Order::Settings { values, keeps_pause: true });
    (!keys.is_empty()).then(|| Step::new(Kind::Settings, "", Action::Changed, keys, work))
}
