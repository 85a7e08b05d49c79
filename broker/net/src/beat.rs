//! Lets a server's periodic tasks share their wake-ups.
//!
//! A node has dozens of tasks that look at something a few times a second. Most of an idle node's
//! processor time goes into waking up, not into the looks. So these timers expire at multiples of
//! their interval since one common start.

use std::sync::LazyLock;
use std::time::Duration;

use tokio::time::{Instant, Interval, MissedTickBehavior, Sleep};

static START: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Sleeps until the next multiple of `interval`, and so for at most that time.
pub fn next(interval: Duration) -> Sleep {
    tokio::time::sleep_until(last_multiple(interval) + interval)
}

/// Returns a timer that ticks at once, and then at each multiple of `interval`. Several missed
/// ticks count as one.
pub fn every(interval: Duration) -> Interval {
    let mut ticks = tokio::time::interval_at(last_multiple(interval), interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    ticks
}

fn last_multiple(interval: Duration) -> Instant {
    let (start, now) = (*START, Instant::now());
    let past_ns = now.saturating_duration_since(start).as_nanos().checked_rem(interval.as_nanos()).unwrap_or(0);
    now - Duration::from_nanos(past_ns as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn timers_that_start_apart_expire_together() {
        let second = Duration::from_secs(1);
        // Another test may have set the common start, by a clock that is ahead of this paused one.
        tokio::time::sleep_until(*START + second).await;
        let first = next(second).deadline();
        tokio::time::sleep(second / 3).await;
        assert_eq!(next(second).deadline(), first);
        let mut ticks = every(second / 4);
        assert!(ticks.tick().await <= Instant::now());
        assert_eq!([ticks.tick().await, ticks.tick().await], [first - second / 2, first - second / 4]);
        assert_eq!(ticks.tick().await, first);
        assert_eq!(next(second).deadline(), first + second);
        assert_eq!(next(Duration::ZERO).deadline(), Instant::now());
    }
}
