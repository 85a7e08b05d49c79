//! Limits the total rate at which a node sends copies: snapshots, and the log that learners lack. A
//! new replica then does not starve normal traffic.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::types::LogPos;

/// Maximum free bytes that a copy saves up while its receiver accepts nothing.
const FREE_BYTES_MAX: u64 = 16 << 20;

/// Maximum burst after a pause, expressed as time at the full rate.
const BURST: Duration = Duration::from_millis(100);

/// A token bucket whose rate can change.
pub(crate) struct Throttle(Mutex<Bucket>);

struct Bucket {
    bytes_per_second: u64,
    /// Time by which all bytes sent so far would have been sent at the allowed rate.
    paid: Instant,
}

impl Throttle {
    pub(crate) fn new(bytes_per_second: u64) -> Throttle {
        Throttle(Mutex::new(Bucket { bytes_per_second: bytes_per_second.max(1), paid: Instant::now() }))
    }

    /// Changes the rate for all bytes that are taken from now on.
    pub(crate) fn set_rate(&self, bytes_per_second: u64) {
        self.0.lock().bytes_per_second = bytes_per_second.max(1);
    }

    /// Takes `bytes` from the bucket and returns how long the caller must pause for them.
    pub(crate) fn take(&self, bytes: u64, now: Instant) -> Duration {
        let mut bucket = self.0.lock();
        let from = bucket.paid.max(now.checked_sub(BURST).unwrap_or(now));
        bucket.paid = from + Duration::from_secs_f64(bytes as f64 / bucket.bytes_per_second as f64);
        bucket.paid.saturating_duration_since(now)
    }
}

/// The bytes that a copy may send outside the rate limit, because its log has grown. The limit thus
/// covers only the backlog, and a copy outruns retention under any load.
#[derive(Debug, Default)]
pub(crate) struct Allowance {
    free_bytes: u64,
    log_end: Option<LogPos>,
}

impl Allowance {
    /// Adds the log's growth since the last call.
    pub(crate) fn grow_to(&mut self, log_end: LogPos) {
        let grown_bytes = self.log_end.replace(log_end).map_or(0, |before| log_end.0.saturating_sub(before.0));
        // The extra quarter lets the copy gain even if it sends only free bytes.
        self.free_bytes = (self.free_bytes + grown_bytes + grown_bytes / 4).min(FREE_BYTES_MAX);
    }

    pub(crate) fn covers(&self, bytes: u64) -> bool {
        self.free_bytes >= bytes
    }

    /// Spends free bytes on `bytes`, and returns the rest, which the rate limit must cover.
    pub(crate) fn spend(&mut self, bytes: u64) -> u64 {
        let spent = self.free_bytes.min(bytes);
        self.free_bytes -= spent;
        bytes - spent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The throttle must keep to its rate, and allow only a short burst after a long pause.
    #[test]
    fn holds_to_its_rate() {
        let now = Instant::now();
        let throttle = Throttle::new(1_000);
        let later = now + Duration::from_secs(60);
        // After an idle period, at most a tenth of a second's worth of bytes passes without a wait.
        assert_eq!(throttle.take(100, later), Duration::ZERO);
        assert_eq!(throttle.take(500, later), Duration::from_millis(500));
        assert_eq!(throttle.take(500, later), Duration::from_secs(1));
        assert_eq!(throttle.take(100, later + Duration::from_secs(1)), Duration::from_millis(100));
        throttle.set_rate(10_000);
        assert_eq!(throttle.take(5_000, later + Duration::from_secs(1)), Duration::from_millis(600));
    }
}
