//! Tracks when this replica last saw each consumer group in use. The leader uses these times to
//! mark groups as unused in the log.
//!
//! The log records only changes: a consumer group becomes unused, or is used again. A group counts
//! as unused from the time of the entry that marks it, so neither a restart nor raising the data
//! format level backdates that time.
//!
//! Followers track uses too, so that a new leader can clear the marks that its predecessor had not
//! cleared yet.

use std::collections::HashMap;
use std::sync::Arc;

use ledgermq_protocol::names;
use parking_lot::Mutex;

use crate::tables::Tables;

/// Time without use after which a consumer group is marked as unused.
const QUIET_MS: u64 = 1_500;

/// Time of each existing consumer group's last use, in ms since 1970. An entry is dropped once the
/// log marks the group as unused at a later time.
#[derive(Debug, Default)]
pub struct LastUses(Mutex<HashMap<Arc<str>, u64>>);

impl LastUses {
    /// Records a use of `group`, if that consumer group exists.
    pub fn note(&self, tables: &Tables, group: &str, now_ms: u64) {
        let mut uses = self.0.lock();
        if let Some(used_ms) = uses.get_mut(group) {
            *used_ms = now_ms;
        } else if tables.group(group).is_some() {
            uses.insert(group.into(), now_ms);
        }
    }

    /// Returns the number of consumer groups whose last use is recorded here.
    pub fn group_count(&self) -> usize {
        self.0.lock().len()
    }

    /// Whether a group was used at `since_ms` or later.
    pub fn is_used_since(&self, group: &str, since_ms: u64) -> bool {
        self.0.lock().get(group).is_some_and(|used_ms| *used_ms >= since_ms)
    }

    /// Returns the consumer groups that were used after being marked as unused. Forgets the
    /// last-use time of a group that was deleted, or was last used before it was marked.
    pub fn returned(&self, tables: &Tables) -> Vec<String> {
        // Do the lookups on a copy of the last-use times, so that pulls do not wait for their lock.
        let uses = self.0.lock().clone();
        let mut returned = Vec::new();
        for (group, used_ms) in uses {
            match tables.unused_since_ms(&group) {
                Some(since_ms) if used_ms >= since_ms => returned.push(group.to_string()),
                None if tables.group(&group).is_some() => {}
                _ => {
                    let mut uses = self.0.lock();
                    if uses.get(&group) == Some(&used_ms) {
                        uses.remove(&group);
                    }
                }
            }
        }
        returned
    }

    /// Returns the consumer groups that have been unused for `QUIET_MS` and are not yet marked as
    /// unused. For a group with no recorded use, that period starts now.
    pub fn quiet(&self, tables: &Tables, now_ms: u64) -> Vec<String> {
        // Compare the times with `abs_diff`, because the clock may have been set back since the
        // group's last use.
        let is_quiet =
            |group: &Arc<str>| self.0.lock().entry(Arc::clone(group)).or_insert(now_ms).abs_diff(now_ms) >= QUIET_MS;
        let groups = tables.unmarked_groups().into_iter().filter(|group| !names::is_system_group(group));
        groups.filter(is_quiet).map(|group| group.to_string()).collect()
    }
}
