//! Response bodies that describe the consumer groups of a topic in one Raft group.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::json::{self, bounded_map};
use crate::loss::Loss;

/// Maximum number of consumer groups in one response.
const MAX_READERS: usize = 1 << 20;

/// The response to [`LEDGER_TOPIC_READERS`](crate::extension::code::LEDGER_TOPIC_READERS).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct TopicReaders {
    /// The consumer groups that have offsets in the topic, by name.
    #[serde(deserialize_with = "bounded_map::<_, _, _, MAX_READERS>")]
    pub readers: BTreeMap<String, Reader>,
    /// Number of the topic's retained messages.
    pub messages: u64,
    /// Number of delayed and half messages that may still enter the topic. It is 0 unless the
    /// request has asked for it.
    pub waiting: u64,
    /// What would be lost with the topic's queues in this Raft group. It has retries only if the
    /// request has asked for `waiting`. `None` if the node runs release 0.3.0.
    pub loss: Option<Loss>,
}

/// A consumer group of a topic.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct Reader {
    /// Number of retained messages that the consumer group has not consumed.
    pub unread: u64,
    /// Whether the consumer group is set to consume in order, or holds a queue lock of the topic.
    pub is_ordered: bool,
}

impl Reader {
    /// Describes a consumer group.
    pub fn new(unread: u64, is_ordered: bool) -> Self {
        Self { unread, is_ordered }
    }
}

/// The response to [`LEDGER_CONSUMER_STARTS`](crate::extension::code::LEDGER_CONSUMER_STARTS).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ConsumerStarts {
    /// For each consumer group, the time from which on it gets the topic's messages, in ms since
    /// 1970.
    #[serde(deserialize_with = "bounded_map::<_, _, _, MAX_READERS>")]
    pub starts_ms: BTreeMap<String, u64>,
    /// Whether a Raft group that was asked has not responded.
    #[serde(skip)]
    pub is_partial: bool,
}

impl ConsumerStarts {
    /// Adds the starts of another Raft group. The earliest start of a consumer group counts.
    pub fn merge(&mut self, other: Self) {
        self.is_partial |= other.is_partial;
        for (group, start_ms) in other.starts_ms {
            self.starts_ms.entry(group).and_modify(|known| *known = start_ms.min(*known)).or_insert(start_ms);
        }
    }
}

json::body!(TopicReaders, ConsumerStarts);
