//! The choices of a topic's retention. Each has its time, because a Raft group may report an older
//! copy of the topic afterwards.

use ledgermq_protocol::retention::{FOREVER_MS, RETENTION_MS, topic_retention_ms};
use ledgermq_protocol::topic::TopicConfig;
use serde::{Deserialize, Serialize};

/// Maximum number of unreported retentions that a leader names to another.
pub const UNREPORTED_MAX: usize = 4_096;

/// A retention that an operator has chosen.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RetentionOrder {
    /// The time of the order, in ms since 1970.
    pub ordered_ms: u64,
    /// The value of `retention.ms`, or `None` for the retention of the group.
    pub value: Option<String>,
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
        let changed = with_retention(copy, self.value.clone());
        (kept_ms(&changed, group_ms) >= kept_ms(copy, group_ms)).then_some(changed)
    }
}

/// Returns `copy` with this value of `retention.ms`.
pub(crate) fn with_retention(copy: &TopicConfig, value: Option<String>) -> TopicConfig {
    let mut changed = copy.clone();
    match value {
        Some(value) => changed.attributes.insert(RETENTION_MS.to_owned(), value),
        None => changed.attributes.remove(RETENTION_MS),
    };
    changed
}

/// Returns how long `copy` keeps messages in a Raft group whose `retention_ms` is `group_ms`.
pub(crate) fn kept_ms(copy: &TopicConfig, group_ms: u64) -> u64 {
    let default_ms = if group_ms == 0 { FOREVER_MS } else { group_ms };
    topic_retention_ms(&copy.attributes).unwrap_or(default_ms)
}

/// What operators have done to a topic's retention in one Raft group, since its last report.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RetentionReport {
    /// When the group's own copy last got its retention, in ms since 1970, or 0.
    pub set_ms: u64,
    /// The last retention that was meant for all groups.
    pub for_all: Option<RetentionOrder>,
}

/// The subject of a Raft group's note on a topic's retention. Such a note stands beside the topic's
/// own note, which any later change of the topic replaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetentionNote<'a> {
    /// The group's copy has got another retention, or is new.
    Own {
        /// The topic.
        topic: &'a str,
    },
    /// All groups should get this retention.
    ForAll {
        /// The topic.
        topic: &'a str,
        /// The value of `retention.ms`, or `None` for the retention of the group.
        value: Option<&'a str>,
    },
}

impl<'a> RetentionNote<'a> {
    /// Returns the note's key. The key holds the value, because a note of level 3 has only numbers.
    pub fn key(self) -> String {
        match self {
            Self::Own { topic } => format!("retention/{topic}"),
            Self::ForAll { topic, value } => format!("retention/{topic}/{}", value.unwrap_or_default()),
        }
    }

    /// Returns the subject of the note with this key, or `None` for any other note.
    pub fn of_key(key: &'a str) -> Option<Self> {
        let name = key.strip_prefix("retention/")?;
        Some(match name.split_once('/') {
            None => Self::Own { topic: name },
            Some((topic, "")) => Self::ForAll { topic, value: None },
            Some((topic, value)) => Self::ForAll { topic, value: Some(value) },
        })
    }

    /// Returns the note's topic.
    pub fn topic(self) -> &'a str {
        let (Self::Own { topic } | Self::ForAll { topic, .. }) = self;
        topic
    }
}
