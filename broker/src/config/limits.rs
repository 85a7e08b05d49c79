//! `[limits]`: how much memory, how many connections and how much of the disk's time a node may take.

use serde::{Deserialize, Serialize};

use super::ConfigError;
use super::validate::check;

/// Bounds of one node. Each holds for all its groups together unless it says otherwise.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Limits {
    /// Open client connections. Default 10,000; 1 to 1,000,000; fewer where the system allows too few open files. Further clients are
    /// refused. Operators and peers have 64 to 256 spare places.
    pub connections_max: usize,
    /// Bytes of requests that were read and not yet answered. Default 64 MiB; 32 MiB to 4 GiB, since one frame may have 16.
    /// A request without room waits up to 200 ms and is then answered SYSTEM_BUSY (2).
    pub inflight_bytes_max: usize,
    /// Bytes of memory for answers that wait for all clients together. Default 96 MiB; 32 MiB to 64 GiB. Readers of old messages wait
    /// for room in it. The default is not written, because older versions refuse a file with this key.
    #[serde(skip_serializing_if = "is_default_of_answers")]
    pub answer_bytes_max: usize,
    /// Bytes of answers that wait for one client to read them. Default 8 MiB; 1 MiB to 1 GiB. Above it the client is closed. An
    /// answer counts for little more than half of it at most, so that any message gets through.
    pub unread_bytes_max: usize,
    /// Milliseconds without a byte either way after which a connection is closed. Default 120,000; 1,000 to 3,600,000.
    pub idle_ms: u64,
    /// Milliseconds that a connection may take to send its first whole frame. Default 30,000; 100 to 3,600,000.
    pub first_frame_ms: u64,
    /// Pull requests parked until a message arrives, per group. Default 100,000; 1 to 10,000,000. One more is answered at once, and so
    /// is one when they have more than 2 KiB each on average.
    pub parked_pulls_max: usize,
    /// Bytes of log per second that are read in the background to find what has gone bad; it is mended from another member.
    /// Default 20 MiB; 0 for never, otherwise 64 KiB to 10 GiB.
    pub scrub_bytes_per_second: u64,
    /// Milliseconds between two such passes over all logs. Default 600,000; 10 to 604,800,000.
    pub scrub_pause_ms: u64,
}

const ANSWER_BYTES_DEFAULT: usize = 96 << 20;

fn is_default_of_answers(bytes: &usize) -> bool {
    *bytes == ANSWER_BYTES_DEFAULT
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
            scrub_pause_ms: 600_000,
        }
    }
}

impl Limits {
    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        let in_range = |key: &str, value: u64, low: u64, high: u64| {
            check(
                (low..=high).contains(&value),
                &format!("limits.{key}"),
                value,
                &format!("allowed are {low} to {high}"),
            )
        };
        in_range("connections_max", self.connections_max as u64, 1, 1_000_000)?;
        in_range("inflight_bytes_max", self.inflight_bytes_max as u64, 32 << 20, 4 << 30)?;
        in_range("answer_bytes_max", self.answer_bytes_max as u64, 32 << 20, 64 << 30)?;
        in_range("unread_bytes_max", self.unread_bytes_max as u64, 1 << 20, 1 << 30)?;
        in_range("idle_ms", self.idle_ms, 1_000, 3_600_000)?;
        in_range("first_frame_ms", self.first_frame_ms, 100, 3_600_000)?;
        in_range("scrub_pause_ms", self.scrub_pause_ms, 10, 604_800_000)?;
        if self.scrub_bytes_per_second > 0 {
            in_range("scrub_bytes_per_second", self.scrub_bytes_per_second, 64 << 10, 10 << 30)?;
        }
        in_range("parked_pulls_max", self.parked_pulls_max as u64, 1, 10_000_000)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Would break: the way back to a version that does not know the key.
    #[test]
    fn the_budget_of_answers_is_written_only_when_set() {
        let is_written = |limits| toml::to_string::<Limits>(&limits).unwrap().contains("answer_bytes_max");
        assert!(!is_written(Limits::default()));
        assert!(is_written(Limits { answer_bytes_max: 32 << 20, ..Limits::default() }));
    }
}
