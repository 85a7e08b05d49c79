//! A topic's own retention, and the bodies of the requests that count and delete old messages.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::json::{self, bounded_map, bounded_vec};
use crate::topic::{MAX_ATTRIBUTES, MAX_TOPICS, QUEUES_PER_TOPIC_MAX};

/// The topic attribute with the time for which messages stay, in ms. -1 means forever.
pub const RETENTION_MS: &str = "retention.ms";
/// RocketMQ's topic attribute with the least time for which messages stay, in hours. -1 means that
/// it is not set.
pub const RESERVE_TIME: &str = "reserve.time";
/// The smallest value of [`RETENTION_MS`].
pub const RETENTION_MS_MIN: u64 = 1_000;
/// The retention of a topic that keeps its messages forever.
pub const FOREVER_MS: u64 = u64::MAX;

const HOUR_MS: u64 = 3_600_000;
const MAX_QUEUES: usize = QUEUES_PER_TOPIC_MAX as usize;
/// Maximum number of consumer groups in one response.
const MAX_READERS: usize = 1 << 20;

/// Parses a value of [`RETENTION_MS`]. Returns `None` if the value is invalid.
pub fn parse_retention_ms(value: &str) -> Option<u64> {
    if value == "-1" {
        return Some(FOREVER_MS);
    }
    value.parse::<i64>().ok()?.try_into().ok().filter(|ms| *ms >= RETENTION_MS_MIN)
}

/// Returns the time for which a topic with these attributes keeps its messages, in ms. `None` means
/// that only the retention of the Raft group applies.
///
/// [`RESERVE_TIME`] alone deletes nothing, because topics had it before it had an effect.
pub fn topic_retention_ms(attributes: &BTreeMap<String, String>) -> Option<u64> {
    let own_ms = parse_retention_ms(attributes.get(RETENTION_MS)?)?;
    let reserved_hours = attributes.get(RESERVE_TIME).and_then(|hours| hours.parse::<u64>().ok());
    Some(own_ms.max(reserved_hours.unwrap_or(0).saturating_mul(HOUR_MS)))
}

/// Begins the remark of a query by key that has searched only the newer part of a history. The
/// rest of the remark is a time in ms since 1970.
pub const UNSEARCHED_REMARK: &str = "the older history was not searched: query again with the end time ";

/// Selects the old messages of a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Cutoff {
    /// All messages that the topic has.
    All,
    /// The messages that were stored before this time, in ms since 1970.
    BeforeMs(u64),
    /// The messages that are older than this by the broker's clock, in ms.
    OlderThanMs(u64),
}

/// The body of [`LEDGER_OLD_MESSAGES`](crate::extension::code::LEDGER_OLD_MESSAGES).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OldMessagesQuery {
    /// Name of the topic.
    pub topic: String,
    /// The messages to count.
    pub cutoff: Cutoff,
}

/// The old messages of a topic in one Raft group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OldMessages {
    /// The request that deletes exactly these messages.
    pub purge: Purge,
    /// Number of the messages.
    pub messages: u64,
    /// The consumer groups that have not consumed some of the messages, each with that number.
    #[serde(deserialize_with = "bounded_map::<_, _, _, MAX_READERS>")]
    pub unread: BTreeMap<String, u64>,
}

/// The body of [`LEDGER_PURGE_TOPIC`](crate::extension::code::LEDGER_PURGE_TOPIC). It names
/// offsets, so a repeated request deletes no later message.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Purge {
    /// Name of the topic.
    pub topic: String,
    /// The Raft index that created the topic. It protects a later topic of the same name.
    pub incarnation: u64,
    /// The offset of the first message that stays in each queue, by queue id.
    #[serde(deserialize_with = "bounded_vec::<_, _, MAX_QUEUES>")]
    pub first_offsets: Vec<u64>,
}

/// The body of [`LEDGER_RETENTION_FORECAST`](crate::extension::code::LEDGER_RETENTION_FORECAST).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForecastQuery {
    /// The settings that would change, by their keys in `broker.toml`. An empty value means that of
    /// the config file.
    #[serde(deserialize_with = "bounded_map::<_, _, _, MAX_ATTRIBUTES>")]
    pub values: BTreeMap<String, String>,
}

/// What a change of a Raft group's retention would do.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Forecast {
    /// Maximum number of messages that would be deleted at once.
    pub messages: u64,
    /// Number of those messages that are not consumed.
    pub unconsumed: u64,
    /// The topics whose own retention would be longer than that of the Raft group.
    #[serde(deserialize_with = "bounded_vec::<_, _, MAX_TOPICS>")]
    pub shortened_topics: Vec<String>,
    /// The number of messages that each topic would lose to its own retention, because the change
    /// ends the pause after a restore.
    #[serde(deserialize_with = "bounded_map::<_, _, _, MAX_TOPICS>")]
    pub expired: BTreeMap<String, u64>,
}

json::body!(OldMessagesQuery, OldMessages, Purge, ForecastQuery, Forecast);

#[cfg(test)]
mod tests {
    use super::*;

    /// Topics of earlier releases may have `reserve.time`, and an upgrade must delete nothing.
    #[test]
    fn a_reserve_time_only_lengthens_a_retention() {
        let retention_ms = |attributes: &[(&str, &str)]| {
            topic_retention_ms(&attributes.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect())
        };
        assert_eq!(retention_ms(&[(RESERVE_TIME, "1")]), None);
        assert_eq!(retention_ms(&[(RESERVE_TIME, "2"), (RETENTION_MS, "1000")]), Some(2 * HOUR_MS));
        assert_eq!(retention_ms(&[(RESERVE_TIME, "-1"), (RETENTION_MS, "1000")]), Some(1_000));
        assert_eq!(retention_ms(&[(RESERVE_TIME, "2"), (RETENTION_MS, "-1")]), Some(FOREVER_MS));
        for invalid in ["", "0", "999", "-2", "1h", "1e4", "9223372036854775808"] {
            assert_eq!(retention_ms(&[(RETENTION_MS, invalid)]), None, "{invalid}");
        }
    }
}
