//! The order of a topic's retention, for a Raft group that may report an older copy afterwards.

use ledgermq_protocol::retention::{FOREVER_MS, RETENTION_MS, topic_retention_ms};
use ledgermq_protocol::topic::TopicConfig;
use serde::{Deserialize, Serialize};

/// The retention that an operator has last ordered for one Raft group.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RetentionOrder {
    /// The time of the order, in ms since 1970.
    pub(crate) ordered_ms: u64,
    /// The value of `retention.ms`, or `None` for the retention of the group.
    value: Option<String>,
}

impl RetentionOrder {
    /// Returns the order of the retention that `copy` has.
    pub(crate) fn of(copy: &TopicConfig, ordered_ms: u64) -> Self {
        Self { ordered_ms, value: copy.attributes.get(RETENTION_MS).cloned() }
    }

    /// Returns `copy` with the ordered retention. Returns `None` if the ordered retention is
    /// shorter than the copy's, because no operator has seen which messages would go. `group_ms` is
    /// the `retention_ms` of the Raft group.
    pub(crate) fn apply_unless_shorter(&self, copy: &TopicConfig, group_ms: u64) -> Option<TopicConfig> {
        let mut changed = copy.clone();
        match &self.value {
            Some(value) => changed.attributes.insert(RETENTION_MS.to_owned(), value.clone()),
            None => changed.attributes.remove(RETENTION_MS),
        };
        let default_ms = if group_ms == 0 { FOREVER_MS } else { group_ms };
        let kept_ms = |copy: &TopicConfig| topic_retention_ms(&copy.attributes).unwrap_or(default_ms);
        (kept_ms(&changed) >= kept_ms(copy)).then_some(changed)
    }
}
