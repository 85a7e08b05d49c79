//! The counters of a replica's delivery timer for delayed messages, and the signal that wakes the
//! timer.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::bell::TimerBell;

/// Statistics of a replica's delivery timer since startup, and the signal that wakes it.
#[derive(Debug)]
pub struct Timer {
    /// Wakes the timer for a message that is due earlier than expected.
    pub bell: Arc<TimerBell>,
    /// Bytes of pending delayed and half messages that retention has copied to the log's end.
    pub carried_bytes: AtomicU64,
    delivered: AtomicU64,
    /// Sum and maximum of the time in ms between a message's due time and the commit of its
    /// delivery.
    late_ms: AtomicU64,
    latest_ms: AtomicU64,
}

impl Timer {
    /// Creates a timer with all counters at zero.
    pub fn new(bell: Arc<TimerBell>) -> Self {
        let zero = AtomicU64::default;
        Self { bell, carried_bytes: zero(), delivered: zero(), late_ms: zero(), latest_ms: zero() }
    }

    /// Returns the number of delayed messages delivered while this replica was the leader.
    pub fn delivered(&self) -> u64 {
        self.delivered.load(Ordering::Relaxed)
    }

    /// Returns the sum of the times in ms by which delayed messages were delivered after their due
    /// time.
    pub fn late_ms(&self) -> u64 {
        self.late_ms.load(Ordering::Relaxed)
    }

    /// Returns the longest time in ms by which a delayed message was delivered after its due time.
    pub fn latest_ms(&self) -> u64 {
        self.latest_ms.load(Ordering::Relaxed)
    }

    /// Counts messages with these due times as delivered at `now_ms`.
    pub fn count(&self, dues_ms: &[u64], now_ms: u64) {
        for due_ms in dues_ms {
            let late_ms = now_ms.saturating_sub(*due_ms);
            self.late_ms.fetch_add(late_ms, Ordering::Relaxed);
            self.latest_ms.fetch_max(late_ms, Ordering::Relaxed);
        }
        self.delivered.fetch_add(dues_ms.len() as u64, Ordering::Relaxed);
    }
}
