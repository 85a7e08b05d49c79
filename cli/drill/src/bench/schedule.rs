//! Schedules a benchmark's measurement windows and sends.
//!
//! A closed loop sends again as soon as it gets a response. An open loop sends at a fixed rate,
//! regardless of responses, and counts each latency from the scheduled send time. A stall thus
//! shows in every send that it delayed, not only in the one in flight (coordinated omission).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::Semaphore;

/// Longest sleep of the thread that triggers fixed-rate sends. It bounds how long that thread takes
/// to notice that the benchmark has stopped.
const PACER_SLEEP_MAX: Duration = Duration::from_millis(20);

/// Time after the last measurement window during which overdue sends may still start.
pub(crate) const DRAIN_MAX: Duration = Duration::from_secs(10);

/// Position of an instant relative to the measurement windows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    /// The instant lies before the benchmark's first measurement window, and is not counted.
    WarmUp,
    /// The instant lies in the benchmark's measurement window with this index.
    Window(usize),
    /// The instant lies after the benchmark's last measurement window.
    Over,
}

/// The consecutive measurement windows of a run, which follow a warm-up.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Windows {
    begin: Instant,
    /// Length of each measurement window, or `None` for a single window that ends with the load.
    length: Option<Duration>,
    count: usize,
}

impl Windows {
    /// Creates `count` measurement windows of `length` that follow a `warm_up` starting now.
    pub(crate) fn timed(warm_up: Duration, length: Duration, count: usize) -> Windows {
        Windows { begin: Instant::now() + warm_up, length: Some(length), count }
    }

    /// Creates a single measurement window that starts after `warm_up` and ends with the load.
    pub(crate) fn open_ended(warm_up: Duration) -> Windows {
        Windows { begin: Instant::now() + warm_up, length: None, count: 1 }
    }

    /// Number of measurement windows.
    pub(crate) fn count(&self) -> usize {
        self.count
    }

    /// Length of each measurement window, or `None` if the single window ends with the load.
    pub(crate) fn length(&self) -> Option<Duration> {
        self.length
    }

    /// Returns the start of measurement window `n`, or the end of the last window if `n` equals
    /// their number. An open-ended window has no end.
    pub(crate) fn border(&self, n: usize) -> Option<Instant> {
        match (n, self.length) {
            (0, _) => Some(self.begin),
            (n, Some(length)) => Some(self.begin + length * u32::try_from(n).expect("a few windows")),
            (_, None) => None,
        }
    }

    /// Returns the position of `at` relative to the measurement windows.
    pub(crate) fn place(&self, at: Instant) -> Place {
        let Some(since) = at.checked_duration_since(self.begin) else { return Place::WarmUp };
        let Some(length) = self.length else { return Place::Window(0) };
        let n = (since.as_nanos() / length.as_nanos().max(1)) as usize;
        if n < self.count { Place::Window(n) } else { Place::Over }
    }
}

/// Decides when each send is due.
#[derive(Debug, Clone)]
pub(crate) enum Pacer {
    /// A send is due when the previous one has been answered.
    Closed,
    /// Sends are due at a fixed rate.
    Open(Arc<OpenLoop>),
}

/// Schedule of sends at a fixed rate.
#[derive(Debug)]
pub(crate) struct OpenLoop {
    start: Instant,
    calls_per_second: f64,
    due: Semaphore,
    taken: AtomicU64,
}

impl OpenLoop {
    /// Returns the time at which the `n`-th call is due.
    fn due_at(&self, n: u64) -> Instant {
        self.start + Duration::from_secs_f64(n as f64 / self.calls_per_second)
    }

    /// Returns the number of calls that are due by `at`.
    fn due_by(&self, at: Instant) -> u64 {
        let since = at.saturating_duration_since(self.start).as_secs_f64();
        (since * self.calls_per_second) as u64 + 1
    }
}

impl Pacer {
    /// Starts pacing the sends: at a fixed rate (open loop) if one is given, otherwise each after
    /// the previous response (closed loop).
    pub(crate) fn start(calls_per_second: Option<f64>) -> Pacer {
        let Some(calls_per_second) = calls_per_second else { return Pacer::Closed };
        let (start, due, taken) = (Instant::now(), Semaphore::new(0), AtomicU64::new(0));
        let open = Arc::new(OpenLoop { start, calls_per_second, due, taken });
        let weak = Arc::downgrade(&open);
        // Time the sends on a dedicated thread. Tokio's timers have only millisecond precision, and
        // that error would dominate the measured latency.
        std::thread::spawn(move || {
            let mut given = 0;
            while let Some(open) = weak.upgrade().filter(|open| !open.due.is_closed()) {
                let due = open.due_by(Instant::now());
                if due > given {
                    open.due.add_permits((due - given) as usize);
                    given = due;
                }
                let next = open.due_at(given);
                drop(open);
                std::thread::sleep(next.saturating_duration_since(Instant::now()).min(PACER_SLEEP_MAX));
            }
        });
        Pacer::Open(open)
    }

    /// Waits until the next send is due. Returns the time from which that send's latency counts, or
    /// `None` once the pacer has been stopped.
    pub(crate) async fn next(&self) -> Option<Instant> {
        match self {
            Pacer::Closed => Some(Instant::now()),
            Pacer::Open(open) => {
                open.due.acquire().await.ok()?.forget();
                Some(open.due_at(open.taken.fetch_add(1, Ordering::Relaxed)))
            }
        }
    }

    /// Stops fixed-rate pacing and wakes all senders that wait in `next`.
    pub(crate) fn stop(&self) {
        if let Pacer::Open(open) = self {
            open.due.close();
        }
    }

    /// Returns the number of calls that were due by `end` but never started.
    pub(crate) fn untaken(&self, end: Instant) -> u64 {
        match self {
            Pacer::Closed => 0,
            Pacer::Open(open) => open.due_by(end).saturating_sub(open.taken.load(Ordering::Relaxed)),
        }
    }
}

/// Budget of messages that may still be sent.
#[derive(Debug)]
pub(crate) struct Allowance(Option<AtomicU64>);

impl Allowance {
    /// Creates an allowance to send `count` messages, or an unlimited one for `None`.
    pub(crate) fn new(count: Option<u64>) -> Allowance {
        Allowance(count.map(AtomicU64::new))
    }

    /// Takes up to `wanted` from the number of messages that may still be sent, and returns how
    /// many it got.
    pub(crate) fn take(&self, wanted: u64) -> u64 {
        let Some(left) = &self.0 else { return wanted };
        let before = left.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| Some(left.saturating_sub(wanted)));
        before.unwrap_or(0).min(wanted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each instant must fall into exactly one measurement window, and the warm-up into none.
    #[test]
    fn moments_are_told_apart() {
        let windows = Windows::timed(Duration::from_secs(2), Duration::from_secs(3), 2);
        let at = |ms| windows.begin - Duration::from_secs(2) + Duration::from_millis(ms);
        assert_eq!(windows.place(at(1_999)), Place::WarmUp);
        assert_eq!(windows.place(at(2_000)), Place::Window(0));
        assert_eq!(windows.place(at(4_999)), Place::Window(0));
        assert_eq!(windows.place(at(5_000)), Place::Window(1));
        assert_eq!(windows.place(at(8_000)), Place::Over);
        assert_eq!(windows.border(2), Some(at(8_000)));
        let open = Windows::open_ended(Duration::ZERO);
        assert_eq!(open.place(open.begin + Duration::from_secs(1_000)), Place::Window(0));
        assert_eq!(open.border(1), None);
    }

    /// An open loop must schedule its calls at exactly the requested rate.
    #[test]
    fn calls_are_due_at_the_rate() {
        let start = Instant::now();
        let open = OpenLoop { start, calls_per_second: 500.0, due: Semaphore::new(0), taken: AtomicU64::new(0) };
        assert_eq!(open.due_at(1_000) - start, Duration::from_secs(2));
        assert_eq!(open.due_by(start), 1, "the first one is due at once");
        assert_eq!(open.due_by(start + Duration::from_secs(2)), 1_001);
        assert_eq!(open.due_by(start + Duration::from_millis(3)), 2);
    }

    /// Sends that became due during a stall must keep their scheduled times, or the stall would be
    /// invisible.
    #[tokio::test]
    async fn sends_that_were_due_during_a_stall_keep_their_moments() {
        let pacer = Pacer::start(Some(1_000.0));
        let first = pacer.next().await.unwrap();
        std::thread::sleep(Duration::from_millis(30));
        for n in 1..=20 {
            assert_eq!(pacer.next().await.unwrap() - first, Duration::from_millis(n));
        }
        pacer.stop();
        assert!(pacer.untaken(first + Duration::from_millis(100)) == 80);
    }

    /// A benchmark must send exactly the requested number of messages.
    #[test]
    fn an_allowance_ends_exactly() {
        let allowance = Allowance::new(Some(70));
        assert_eq!([32, 32, 32, 32].map(|wanted| allowance.take(wanted)), [32, 32, 6, 0]);
        assert_eq!(Allowance::new(None).take(5), 5);
    }
}
