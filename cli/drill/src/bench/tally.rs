//! Counts what a benchmark's clients observed: acknowledgements and latencies per measurement
//! window, and all failures.

use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use serde::Serialize;

use super::schedule::{Place, Windows};
use crate::failure::{Failure, Outcome};

/// Largest latency that the histogram records, in microseconds: one hour.
const LATENCY_MAX_US: u64 = 3_600_000_000;

/// Number of significant digits that the histogram keeps.
const LATENCY_DIGITS: u8 = 3;

/// Percentiles of a latency in microseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Percentiles {
    pub(crate) p50_us: u64,
    pub(crate) p99_us: u64,
    pub(crate) p999_us: u64,
    pub(crate) max_us: u64,
}

/// A histogram of latencies, in microseconds.
#[derive(Debug, Clone)]
pub(crate) struct Latencies(Histogram<u64>);

impl Latencies {
    /// Creates an empty histogram.
    pub(crate) fn new() -> Latencies {
        let made = Histogram::new_with_bounds(1, LATENCY_MAX_US, LATENCY_DIGITS);
        Latencies(made.expect("the histogram's bounds are valid constants"))
    }

    /// Records a latency, rounded up to at least one microsecond.
    pub(crate) fn record(&mut self, latency: Duration) {
        let us = u64::try_from(latency.as_micros()).unwrap_or(LATENCY_MAX_US);
        self.0.saturating_record(us.max(1));
    }

    /// Adds all latencies of `other`.
    pub(crate) fn merge(&mut self, other: &Latencies) {
        self.0.add(&other.0).expect("all histograms have the same bounds");
    }

    /// Returns the number of recorded latencies.
    pub(crate) fn count(&self) -> u64 {
        self.0.len()
    }

    /// Returns the percentiles, or `None` if nothing was recorded.
    pub(crate) fn percentiles(&self) -> Option<Percentiles> {
        (!self.0.is_empty()).then(|| Percentiles {
            p50_us: self.0.value_at_quantile(0.5),
            p99_us: self.0.value_at_quantile(0.99),
            p999_us: self.0.value_at_quantile(0.999),
            max_us: self.0.max(),
        })
    }
}

/// Counts of one measurement window.
#[derive(Debug, Clone)]
pub(crate) struct WindowTally {
    /// Number of messages acknowledged within the measurement window.
    pub(crate) messages: u64,
    /// Latencies of the calls that belong to the measurement window.
    pub(crate) latencies: Latencies,
}

/// Counts for a whole load, regardless of measurement windows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Totals {
    /// Number of messages acknowledged, including those in the warm-up and after the last
    /// measurement window.
    pub(crate) acknowledged: u64,
    /// Number of messages acknowledged during the warm-up.
    pub(crate) warm_up: u64,
    /// Number of messages that were certainly not stored.
    pub(crate) failed: u64,
    /// Number of messages that may or may not have been stored.
    pub(crate) unknown: u64,
    /// Number of calls that needed more than one attempt. Their messages may be stored more than
    /// once.
    pub(crate) retried_calls: u64,
    /// Number of messages that were scheduled by the rate but never sent.
    pub(crate) unsent: u64,
    /// Text of the first error that occurred during the benchmark load.
    pub(crate) error: Option<String>,
}

impl Totals {
    /// Counts a call that failed.
    pub(crate) fn fail(&mut self, failure: &Failure, messages: u64) {
        *(if failure.outcome == Outcome::Unknown { &mut self.unknown } else { &mut self.failed }) += messages;
        self.error.get_or_insert_with(|| failure.to_string());
    }

    /// Returns the number of messages that failed, have an unknown outcome or were never sent.
    pub(crate) fn errors(&self) -> u64 {
        self.failed + self.unknown + self.unsent
    }

    /// Adds the counts of `other`.
    pub(crate) fn merge(&mut self, other: Totals) {
        self.acknowledged += other.acknowledged;
        self.warm_up += other.warm_up;
        self.failed += other.failed;
        self.unknown += other.unknown;
        self.retried_calls += other.retried_calls;
        self.unsent += other.unsent;
        self.error = self.error.take().or(other.error);
    }
}

/// Acknowledgements, failures and latencies that one or several benchmark senders recorded.
#[derive(Debug, Clone)]
pub(crate) struct Tally {
    /// Counts per measurement window.
    pub(crate) windows: Vec<WindowTally>,
    /// Counts for the whole load.
    pub(crate) totals: Totals,
    /// Time of the last acknowledgement.
    pub(crate) last_ack: Option<Instant>,
}

impl Tally {
    /// Creates empty counts for the given number of measurement windows.
    pub(crate) fn new(windows: usize) -> Tally {
        let window = WindowTally { messages: 0, latencies: Latencies::new() };
        Tally { windows: vec![window; windows], totals: Totals::default(), last_ack: None }
    }

    /// Records an acknowledged send call. Its messages count in the measurement window in which the
    /// acknowledgement arrived. Its latency counts in the window that contains the scheduled send
    /// time `due`. Without `due`, the latency counts in the same window as the messages.
    pub(crate) fn acknowledge(
        &mut self,
        windows: &Windows,
        due: Option<Instant>,
        acked: Instant,
        messages: u64,
        latency: Duration,
    ) {
        self.totals.acknowledged += messages;
        match windows.place(acked) {
            Place::WarmUp => self.totals.warm_up += messages,
            Place::Window(n) => self.windows[n].messages += messages,
            Place::Over => {}
        }
        if let Place::Window(n) = windows.place(due.unwrap_or(acked)) {
            self.windows[n].latencies.record(latency);
        }
        self.last_ack = self.last_ack.max(Some(acked));
    }

    /// Adds the counts of `other`.
    pub(crate) fn merge(&mut self, other: Tally) {
        for (own, other) in self.windows.iter_mut().zip(&other.windows) {
            own.messages += other.messages;
            own.latencies.merge(&other.latencies);
        }
        self.totals.merge(other.totals);
        self.last_ack = self.last_ack.max(other.last_ack);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Percentiles of merged histograms must be those of all latencies together.
    #[test]
    fn percentiles_are_those_of_all_latencies_together() {
        let (mut low, mut high) = (Latencies::new(), Latencies::new());
        assert_eq!(low.percentiles(), None);
        (1..=900).for_each(|us| low.record(Duration::from_micros(us)));
        (901..=1_000).for_each(|us| high.record(Duration::from_micros(us)));
        low.merge(&high);
        let got = low.percentiles().unwrap();
        assert_eq!(got, Percentiles { p50_us: 500, p99_us: 990, p999_us: 999, max_us: 1_000 });
        assert_eq!(low.count(), 1_000);
    }

    /// A call's latency must count in the measurement window where it was due, however late the
    /// response. Otherwise a stall would be hidden.
    #[test]
    fn a_late_answer_counts_where_its_call_was_due() {
        let windows = Windows::timed(Duration::ZERO, Duration::from_secs(1), 2);
        let at = |ms| windows.border(0).unwrap() + Duration::from_millis(ms);
        let mut tally = Tally::new(2);
        tally.acknowledge(&windows, Some(at(900)), at(1_900), 1, Duration::from_secs(1));
        tally.acknowledge(&windows, Some(at(1_900)), at(2_500), 1, Duration::from_millis(600));
        tally.acknowledge(&windows, None, at(1_200), 32, Duration::from_millis(500));
        assert_eq!(tally.windows.iter().map(|it| it.messages).collect::<Vec<_>>(), [0, 33]);
        assert_eq!(tally.windows.iter().map(|it| it.latencies.count()).collect::<Vec<_>>(), [1, 2]);
        assert_eq!(tally.windows[0].latencies.percentiles().unwrap().max_us / 1_000, 1_000);
        assert_eq!((tally.totals.acknowledged, tally.totals.warm_up), (34, 0));
        assert_eq!(tally.last_ack, Some(at(2_500)));
    }
}
