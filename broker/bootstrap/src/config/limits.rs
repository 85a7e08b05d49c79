//! `[limits]`: bounds on a node's memory, connections and background disk reads.

use serde::{Deserialize, Serialize};

use super::ConfigError;
use super::validate::check;

/// Resource limits of one node. Each applies to all its groups together, unless stated otherwise.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Limits {
    /// Maximum number of client connections to this node; lowered automatically if the system
    /// allows too few open files. Further producers and consumers are refused, but 64 to 256 extra
    /// connections remain for admin tools and other nodes. Default 10,000; 1 to 1,000,000.
    pub connections_max: usize,
    /// Maximum total size in bytes of the requests that the node has read but not yet answered. A
    /// request that does not fit waits up to 200 ms and then fails with SYSTEM_BUSY (code 2).
    /// Default 64 MiB; 32 MiB to 4 GiB, because a single request may have 16 MiB.
    pub inflight_bytes_max: usize,
    /// Maximum memory in bytes for responses that clients have not yet read, summed over all
    /// connections. Near the limit, consumers of old messages wait; at the limit, requests with
    /// large responses fail with SYSTEM_BUSY. Older releases refuse this key, so generated files
    /// omit it while it has the default. Default 96 MiB; 32 MiB to 64 GiB.
    #[serde(skip_serializing_if = "is_default_of_answers")]
    pub answer_bytes_max: usize,
    /// Maximum size in bytes of the responses that one client has not yet read. Above it the node
    /// closes that connection. A single response counts for at most about half of the limit, so a
    /// message of any size can be delivered. Default 8 MiB; 1 MiB to 1 GiB.
    pub unread_bytes_max: usize,
    /// Time in milliseconds without traffic in either direction after which a client connection is
    /// closed. Default 120,000; 1,000 to 3,600,000.
    pub idle_ms: u64,
    /// Time in milliseconds within which a new connection must send its first complete request.
    /// Otherwise it is closed. Default 30,000; 100 to 3,600,000.
    pub first_frame_ms: u64,
    /// Maximum number of long-polling pulls that wait for a message, per Raft group. Waiting pops
    /// have a separate limit of the same size. Further requests are answered at once instead of
    /// waiting. The memory of the waiting requests is limited to 16 MiB, plus 2 KiB times this
    /// setting. Default 100,000; 1 to 10,000,000.
    pub parked_pulls_max: usize,
    /// Highest rate in bytes per second at which the node reads its logs in the background to find
    /// corruption (scrubbing). Damaged parts are repaired from another replica. Default 20 MiB; 0
    /// turns scrubbing off; otherwise 64 KiB to 10 GiB.
    pub scrub_bytes_per_second: u64,
    /// Pause in milliseconds between two scrubbing passes, each of which checks all logs of the
    /// node at the highest rate. Default 604,800,000 (7 days), which instead spreads each pass over
    /// that week; 10 to 604,800,000.
    pub scrub_pause_ms: u64,
    /// Maximum number of series per Raft group in each metric by topic or consumer group. Beyond
    /// it, a metric keeps its highest values. Older releases refuse this key, so generated files
    /// omit it while it has the default. Default 1,000; 0 turns these metrics off; at most 100,000.
    #[serde(skip_serializing_if = "is_default_of_series")]
    pub metric_series_max: usize,
}

const ANSWER_BYTES_DEFAULT: usize = 96 << 20;

fn is_default_of_answers(bytes: &usize) -> bool {
    *bytes == ANSWER_BYTES_DEFAULT
}

const METRIC_SERIES_DEFAULT: usize = 1_000;

fn is_default_of_series(series: &usize) -> bool {
    *series == METRIC_SERIES_DEFAULT
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections_max: 10_000,
            inflight_bytes_max: 64 << 20,
            answer_bytes_max: ANSWER_BYTES_DEFAULT,
            unread_bytes_max: 8 << 20,
            idle_ms: 120_000,
            first_frame_ms: 30_000,
            parked_pulls_max: 100_000,
            scrub_bytes_per_second: 20 << 20,
            scrub_pause_ms: Self::SCRUB_WEEKLY_MS,
            metric_series_max: METRIC_SERIES_DEFAULT,
        }
    }
}

impl Limits {
    /// The value of `scrub_pause_ms` that spreads each pass over a week. Every release accepts it.
    pub const SCRUB_WEEKLY_MS: u64 = 604_800_000;

    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        let in_range = |key: &str, value: u64, low: u64, high: u64| {
            check(
                (low..=high).contains(&value),
                &format!("limits.{key}"),
                value,
                &format!("must be from {low} to {high}"),
            )
        };
        in_range("connections_max", self.connections_max as u64, 1, 1_000_000)?;
        in_range("inflight_bytes_max", self.inflight_bytes_max as u64, 32 << 20, 4 << 30)?;
        in_range("answer_bytes_max", self.answer_bytes_max as u64, 32 << 20, 64 << 30)?;
        in_range("unread_bytes_max", self.unread_bytes_max as u64, 1 << 20, 1 << 30)?;
        in_range("idle_ms", self.idle_ms, 1_000, 3_600_000)?;
        in_range("first_frame_ms", self.first_frame_ms, 100, 3_600_000)?;
        in_range("scrub_pause_ms", self.scrub_pause_ms, 10, Self::SCRUB_WEEKLY_MS)?;
        in_range("metric_series_max", self.metric_series_max as u64, 0, 100_000)?;
        if self.scrub_bytes_per_second > 0 {
            in_range("scrub_bytes_per_second", self.scrub_bytes_per_second, 64 << 10, 10 << 30)?;
        }
        in_range("parked_pulls_max", self.parked_pulls_max as u64, 1, 10_000_000)
    }
}

/// Disk space kept free in addition to the spare log segments: for RocksDB, ConsumeQueues and files
/// that are being replaced.
const STATE_BYTES: u64 = 256 << 20;

/// Number of log segments per Raft group for which disk space is kept free: the next one and a
/// spare.
const SEGMENTS: u64 = 2;

/// Returns the free bytes that a node keeps for groups with these segment sizes. `keep_bytes` is
/// `disk_keep_bytes`; 0 selects the default.
pub fn reserve_bytes(keep_bytes: u64, segment_sizes: impl Iterator<Item = u64>) -> u64 {
    match keep_bytes {
        0 => segment_sizes.map(|size| SEGMENTS * size).sum::<u64>() + STATE_BYTES,
        own => own,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The key `answer_bytes_max` must not be written to the config while it has its default, so
    /// that a release without this key can still read the file.
    #[test]
    fn the_budget_of_answers_is_written_only_when_set() {
        let is_written = |limits| toml::to_string::<Limits>(&limits).unwrap().contains("answer_bytes_max");
        assert!(!is_written(Limits::default()));
        assert!(is_written(Limits { answer_bytes_max: 32 << 20, ..Limits::default() }));
    }
}
