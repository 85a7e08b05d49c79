//! The time until which a leader knows that no deletion waits for its group in the catalogue. The
//! lease belongs to this process, and is no part of the replicated state.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

/// The lease of one replica. It runs on the monotonic clock.
#[derive(Debug)]
pub struct Lease {
    began: Instant,
    /// The end of the lease, in ms after `began`. Every send reads it.
    until_ms: AtomicU64,
}

impl Default for Lease {
    fn default() -> Self {
        Self { began: Instant::now(), until_ms: AtomicU64::new(0) }
    }
}

impl Lease {
    /// Lets the lease last at least until this time.
    pub fn extend(&self, until: Instant) {
        self.until_ms.fetch_max(until.saturating_duration_since(self.began).as_millis() as u64, Ordering::AcqRel);
    }

    /// Whether the lease holds now.
    pub fn is_held(&self) -> bool {
        (self.began.elapsed().as_millis() as u64) < self.until_ms.load(Ordering::Acquire)
    }
}
