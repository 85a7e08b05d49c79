//! Lets each Raft group choose between its earlier retention and one that it has got unasked.
//!
//! The catalogue gives such a retention only if it seems longer. But a missing value stands for
//! that of a config file, and only the group's leader knows its file. So the entry keeps the
//! earlier retentions. The leader follows the longest, and reports that choice to the catalogue.

use std::collections::BTreeSet;

use crate::entry::{Entry, Value};
use crate::retention::{kept_ms, with_retention};

impl Entry {
    /// Whether a Raft group has yet to report which of its retentions is the longest.
    pub fn awaits_choice(&self, group: &str) -> bool {
        self.earlier.contains_key(group)
    }

    /// Notes the value that a setting had `before`, for each of `groups` whose value has changed.
    pub(crate) fn note_earlier_settings(&mut self, before: &Entry, groups: &BTreeSet<String>) {
        for group in groups {
            let earlier = before.setting_in(group);
            if earlier != self.setting_in(group) {
                self.earlier.entry(group.clone()).or_default().insert(earlier.cloned());
            }
        }
    }

    /// Gives a group its longest value of a setting. `in_file` is the value of its config file.
    pub(crate) fn choose_setting(&mut self, group: &str, in_file: &str) {
        for earlier in self.earlier.remove(group).unwrap_or_default() {
            let earlier = earlier.map(Value::Setting);
            if limit_of(earlier.as_ref(), in_file) > limit_of(self.value_in(group), in_file) {
                self.set(group, earlier, false);
            }
        }
    }

    /// Gives a group its longest retention of a topic. `group_ms` is the group's `retention_ms`.
    pub(crate) fn choose_topic(&mut self, group: &str, group_ms: u64) {
        for earlier in self.earlier.remove(group).unwrap_or_default() {
            let Some(copy) = self.topic_in(group) else { return };
            let earlier = with_retention(copy, earlier);
            if kept_ms(&earlier, group_ms) > kept_ms(copy, group_ms) {
                self.set(group, Some(Value::Topic(earlier)), self.is_asked_in(group));
                self.mark_missed_retention(group);
            }
        }
    }

    fn setting_in(&self, group: &str) -> Option<&String> {
        if let Value::Setting(text) = self.value_in(group)? { Some(text) } else { None }
    }
}

/// Returns a number that grows with what a retention setting keeps.
pub(crate) fn limit_of(value: Option<&Value>, in_file: &str) -> u64 {
    let text = if let Some(Value::Setting(text)) = value { text } else { in_file };
    let limit = text.parse();
    // These turn a limit, or forced deletion, off.
    let is_off = limit == Ok(0) || text == "false";
    if is_off { u64::MAX } else { limit.unwrap_or(0) }
}
