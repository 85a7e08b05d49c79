//! The one way to poll until a condition holds: with a deadline, and with a reason.
//!
//! The caller looks, and calls [`Wait::pause`] if it must look again. A look is never cancelled, so
//! it needs a timeout of its own.

use std::time::Duration;

use tokio::time::{Instant, sleep};

/// Pause between two looks. An operator hardly notices it, and neither does the node that is asked.
const INTERVAL: Duration = Duration::from_millis(200);

/// The pauses between the looks of one loop, up to a deadline.
#[derive(Debug)]
pub struct Wait {
    reason: String,
    /// The deadline is no `Instant`, because a user's timeout may be too long to add to one.
    timeout: Duration,
    interval: Duration,
    began: Instant,
    is_logged: bool,
}

/// The deadline of a [`Wait`] has passed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("timed out after {} s waiting for {reason}", waited.as_secs())]
pub struct TimedOut {
    /// What has not come.
    pub reason: String,
    /// The timeout, without the time by which the last look has exceeded it.
    pub waited: Duration,
}

impl Wait {
    /// Begins a wait. `reason` completes "waiting for", as "the new leader" does.
    pub fn up_to(timeout: Duration, reason: impl Into<String>) -> Wait {
        Wait { reason: reason.into(), timeout, interval: INTERVAL, began: Instant::now(), is_logged: false }
    }

    /// Replaces the usual pause of 200 ms. The caller should say why.
    #[must_use]
    pub fn every(self, interval: Duration) -> Wait {
        Wait { interval, ..self }
    }

    /// Grants the whole timeout again, for a wait that only a lack of progress may end.
    pub fn restart(&mut self) {
        self.began = Instant::now();
    }

    /// Whether the deadline has passed.
    pub fn is_over(&self) -> bool {
        self.began.elapsed() >= self.timeout
    }

    /// Sleeps until the next look. The last pause ends at the deadline, and allows one more look.
    ///
    /// # Errors
    /// [`TimedOut`], at once, if the deadline has passed before the call.
    pub async fn pause(&mut self) -> Result<(), TimedOut> {
        let left = self.timeout.saturating_sub(self.began.elapsed());
        if left.is_zero() {
            return Err(TimedOut { reason: self.reason.clone(), waited: self.timeout });
        }
        if !std::mem::replace(&mut self.is_logged, true) {
            tracing::debug!(reason = self.reason, timeout = ?self.timeout, "waiting");
        }
        sleep(self.interval.min(left)).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the times of the looks after the first one, in ms.
    async fn looks(wait: &mut Wait) -> Vec<u128> {
        let began = Instant::now();
        let mut times = Vec::new();
        while wait.pause().await.is_ok() {
            times.push(began.elapsed().as_millis());
        }
        times
    }

    /// A condition that comes true during the last pause must still be seen.
    #[tokio::test(start_paused = true)]
    async fn the_last_look_is_at_the_deadline() {
        let wait = |timeout_ms| Wait::up_to(Duration::from_millis(timeout_ms), "it");
        assert_eq!(looks(&mut wait(500)).await, [200, 400, 500]);
        assert_eq!(looks(&mut wait(50).every(Duration::from_millis(20))).await, [20, 40, 50]);
        assert!(looks(&mut wait(0)).await.is_empty());
    }

    /// A slow look must count against the timeout, and progress must renew it.
    #[tokio::test(start_paused = true)]
    async fn a_wait_fails_with_its_reason_until_it_is_restarted() {
        let mut wait = Wait::up_to(Duration::from_secs(1), "the new leader");
        sleep(Duration::from_secs(3)).await;
        assert!(wait.is_over());
        assert_eq!(wait.pause().await.unwrap_err().to_string(), "timed out after 1 s waiting for the new leader");
        wait.restart();
        assert_eq!(looks(&mut wait).await, [200, 400, 600, 800, 1_000]);
    }

    /// `--timeout 18446744073709551615` must not overflow the clock.
    #[tokio::test(start_paused = true)]
    async fn a_huge_timeout_does_not_panic() {
        let mut wait = Wait::up_to(Duration::from_secs(u64::MAX), "it");
        assert_eq!(wait.pause().await, Ok(()));
        assert!(!wait.is_over());
    }
}
