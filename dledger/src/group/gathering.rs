//! Lets a leader gather proposals, so that more of them share the fixed cost of a round.
//!
//! A round wakes several threads on each member. On a node whose processors are busy, those
//! wake-ups take most of the round's time, and fewer rounds serve all clients sooner. On an idle
//! node, a wait would only add latency. So the interval between two rounds follows the time that a
//! wake-up takes.

use std::time::Duration;

use super::GroupCore;
use crate::seam::Stamper;

/// Longest interval between two rounds, and so the longest wait of a proposal.
pub const ROUND_INTERVAL_MAX: Duration = Duration::from_millis(5);

/// The interval between two rounds, as a multiple of the mean delay of a wake-up.
const WAKE_DELAYS_PER_ROUND: u32 = 12;

/// Number of recent wake-ups that make up the mean delay.
const WAKE_UPS_AVERAGED: u32 = 64;

/// A longer wake-up counts as this long, so that one pause of the process changes little.
const WAKE_DELAY_MAX: Duration = Duration::from_millis(2);

/// Queued bytes at which a round starts at once. Its fixed cost is then small beside the copying.
const ROUND_BYTES_ENOUGH: usize = 64 << 10;

/// The moving mean of the time from waking the raft loop until it runs.
#[derive(Debug, Default)]
pub(crate) struct WakeDelay(Duration);

impl WakeDelay {
    pub(crate) fn record(&mut self, delay: Duration) {
        self.0 = (self.0 * (WAKE_UPS_AVERAGED - 1) + delay.min(WAKE_DELAY_MAX)) / WAKE_UPS_AVERAGED;
    }

    pub(crate) fn round_interval(&self) -> Duration {
        self.0 * WAKE_DELAYS_PER_ROUND
    }
}

/// When the leader starts its next round.
#[derive(Debug, Default)]
pub(super) struct Gathering {
    interval: Duration,
    until: Duration,
}

impl Gathering {
    /// Records the start of a round. A client that sends alone would gain nothing from a wait.
    pub(super) fn round_began(&mut self, now: Duration, proposals: usize) {
        self.until = if proposals > 1 { now + self.interval } else { now };
    }
}

impl<S: Stamper> GroupCore<S> {
    /// Sets the least time between the starts of two rounds, up to [`ROUND_INTERVAL_MAX`].
    pub fn set_round_interval(&mut self, interval: Duration) {
        self.gathering.interval = interval.min(ROUND_INTERVAL_MAX);
    }

    /// Returns the time until which the queued proposals wait, if there are any that do.
    pub(super) fn gathers_until(&self) -> Option<Duration> {
        let has_few = !self.queue.is_empty() && self.queue_bytes < ROUND_BYTES_ENOUGH;
        Some(self.gathering.until).filter(|until| has_few && *until > self.clock.mono)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node that was busy or paused must soon stop delaying its clients.
    #[test]
    fn the_interval_follows_the_recent_wake_ups() {
        let mut delay = WakeDelay::default();
        let mut interval_after = |count: u32, wake_up: Duration| {
            (0..count).for_each(|_| delay.record(wake_up));
            delay.round_interval()
        };
        let (quick, little) = (Duration::from_micros(10), Duration::from_micros(500));
        assert!(interval_after(1_000, quick) <= quick * WAKE_DELAYS_PER_ROUND);
        assert!(interval_after(1, Duration::MAX) < little);
        assert!(interval_after(100, Duration::from_millis(1)) > ROUND_INTERVAL_MAX);
        assert!(interval_after(300, quick) < little);
    }
}
