//! The retry budget of an operation: one deadline and one attempt limit for all its attempts, with
//! backoff between them.
//!
//! The budget remembers whether any attempt may have been carried out. The final error reports
//! this, together with the cause of the last failure. The budget does not choose where the next
//! attempt goes.

use std::time::Duration;

use ledgermq_protocol::remoting::response_code::ResponseCode;
use rand::RngExt;
use tokio::time::Instant;

use crate::error::{CallError, Cause, RequestError};

/// The first backoff pause between attempts. It is short because name servers report most failovers
/// within milliseconds. Such a report also ends a pause early.
const PAUSE_MIN: Duration = Duration::from_millis(10);

/// The longest backoff pause. It limits how late a client finds a new leader when no notification
/// arrives.
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// Number of doublings after which the backoff pause between attempts stops growing.
const DOUBLINGS_MAX: u32 = 5;

/// The longest wait that a caller can ask for. Callers pass `Duration::MAX` for "no limit", which
/// would overflow the clock.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(10 * 365 * 24 * 3_600);

/// The limits on retries, and the attempts made so far, of one operation.
#[derive(Debug, Clone)]
pub(crate) struct Attempts {
    started: Instant,
    deadline: Instant,
    attempts_max: u32,
    made: u32,
    pauses: u32,
    outcome_unknown: bool,
    /// The cause of the last failure, if the server has asked the client to slow down.
    slowed_by: Option<Box<Cause>>,
}

impl Attempts {
    pub(crate) fn new(deadline: Duration, attempts_max: u32) -> Self {
        let started = Instant::now();
        Self {
            started,
            deadline: started + deadline,
            attempts_max,
            made: 0,
            pauses: 0,
            outcome_unknown: false,
            slowed_by: None,
        }
    }

    /// Returns the deadline of the whole operation.
    pub(crate) fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Moves the operation's start, and its deadline with it, to `start` if that is later.
    pub(crate) fn start_no_earlier_than(&mut self, start: Instant) {
        let later_by = start.saturating_duration_since(self.started);
        self.started += later_by;
        self.deadline += later_by;
    }

    /// Returns the deadline of the next attempt.
    pub(crate) fn attempt_deadline(&self, timeout: Duration) -> Instant {
        self.deadline.min(Instant::now() + timeout)
    }

    /// Returns the time since the operation started.
    pub(crate) fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    /// Returns the number of failed attempts so far.
    pub(crate) fn failed(&self) -> u32 {
        self.made
    }

    /// Whether an attempt may have been carried out.
    pub(crate) fn outcome_unknown(&self) -> bool {
        self.outcome_unknown
    }

    /// Records a failed attempt, and returns the pause to make before the next one.
    ///
    /// # Errors
    /// [`CallError::GaveUp`] when the attempts or the time are used up, or when a retry cannot
    /// succeed. [`CallError::Refused`] for a denial.
    pub(crate) fn failed_with(&mut self, cause: Cause, outcome_unknown: bool) -> Result<Duration, CallError> {
        self.made += 1;
        self.outcome_unknown |= outcome_unknown;
        let left = self.deadline.saturating_duration_since(Instant::now());
        if self.made >= self.attempts_max || left.is_zero() || cause.is_hopeless() {
            // A quota delays its refusals, so the deadline often cuts the last attempt short.
            let is_cut_short = left.is_zero() && matches!(cause, Cause::Request(RequestError::TimedOut { .. }));
            let slowed_by = self.slowed_by.take().filter(|_| is_cut_short);
            return Err(self.give_up(slowed_by.map_or(cause, |refusal| *refusal)));
        }
        let is_slowed =
            matches!(cause, Cause::Refused { code: ResponseCode::SYSTEM_BUSY | ResponseCode::FLOW_CONTROL, .. });
        self.slowed_by = is_slowed.then(|| Box::new(cause));
        Ok(self.pause().min(left))
    }

    /// Returns the error for an operation that finally fails with `cause`.
    pub(crate) fn give_up(&self, cause: Cause) -> CallError {
        cause.denial(self.outcome_unknown).unwrap_or(CallError::GaveUp {
            cause,
            attempts: self.made,
            elapsed_ms: self.started.elapsed().as_millis() as u64,
            outcome_unknown: self.outcome_unknown,
        })
    }

    /// Returns the next pause, which doubles each time. Jitter of up to half keeps clients that
    /// failed together from retrying together.
    fn pause(&mut self) -> Duration {
        let pause = (PAUSE_MIN * 2u32.pow(self.pauses.min(DOUBLINGS_MAX))).min(PAUSE_MAX);
        self.pauses = self.pauses.saturating_add(1);
        pause.mul_f64(rand::rng().random_range(0.5..1.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cause() -> Cause {
        Cause::NoAddress { broker_name: "broker-a".to_owned() }
    }

    /// Retries stop at the attempt limit even if time is left, and the error reflects all attempts.
    #[tokio::test(start_paused = true)]
    async fn attempts_are_bounded() {
        let mut attempts = Attempts::new(Duration::from_secs(60), 3);
        attempts.failed_with(cause(), true).unwrap();
        attempts.failed_with(cause(), false).unwrap();
        let error = attempts.failed_with(cause(), false).unwrap_err();
        assert!(error.outcome_unknown(), "one attempt with an unknown outcome makes the operation's outcome unknown");
        assert!(matches!(error, CallError::GaveUp { attempts: 3, .. }));
    }

    #[tokio::test(start_paused = true)]
    async fn an_attempt_that_the_deadline_cuts_short_does_not_hide_a_quota() {
        let mut attempts = Attempts::new(Duration::from_secs(1), 10);
        let (addr, code) = ("a".to_owned(), ResponseCode::FLOW_CONTROL);
        attempts.failed_with(Cause::Refused { addr: addr.clone(), code, remark: String::new() }, false).unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        let error = attempts.failed_with(RequestError::TimedOut { addr, after_ms: 9 }.into(), true).unwrap_err();
        assert_eq!((error.code(), error.outcome_unknown()), (Some(code), true));
    }

    /// Backoff pauses grow, but never exceed their limit or the operation's deadline.
    #[tokio::test(start_paused = true)]
    async fn pauses_fit_into_the_deadline() {
        let mut attempts = Attempts::new(Duration::from_secs(2), 10_000);
        let started = Instant::now();
        loop {
            match attempts.failed_with(cause(), false) {
                Ok(pause) => {
                    assert!(pause <= PAUSE_MAX);
                    tokio::time::sleep(pause).await;
                }
                Err(error) => {
                    assert!(!error.outcome_unknown());
                    break;
                }
            }
        }
        assert!(started.elapsed() >= Duration::from_secs(2));
        assert!(started.elapsed() <= Duration::from_millis(2_010), "{:?}", started.elapsed());
        assert!((10..=40).contains(&attempts.failed()), "{} attempts", attempts.failed());
    }
}
