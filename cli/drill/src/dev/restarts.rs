//! Decides when a crashed server of a local cluster starts again.

use std::time::{Duration, Instant};

/// Pause before the first restart.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// A server that has run for this long starts with the shortest pause again.
const HEALTHY_AFTER: Duration = Duration::from_secs(10);

/// One server's last start, and its next pause.
#[derive(Debug)]
pub(super) struct Backoff {
    started: Instant,
    pause: Duration,
}

impl Backoff {
    pub(super) fn new(now: Instant) -> Backoff {
        Backoff { started: now, pause: PAUSE_MIN }
    }

    pub(super) fn note_start(&mut self, now: Instant) {
        self.started = now;
    }

    /// Returns the pause after a crash. It doubles with each early crash.
    pub(super) fn after_crash(&mut self, now: Instant) -> Duration {
        let pause = if now - self.started >= HEALTHY_AFTER { PAUSE_MIN } else { self.pause };
        self.pause = (pause * 2).min(PAUSE_MAX);
        pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_early_crashes_lengthen_the_pause() {
        let now = Instant::now();
        let mut backoff = Backoff::new(now);
        let pauses = Vec::from_iter((0..11).map(|_| backoff.after_crash(now).as_millis()));
        assert_eq!((&pauses[..3], pauses[10]), (&[100, 200, 400][..], 30_000));
        assert_eq!(backoff.after_crash(now + HEALTHY_AFTER), PAUSE_MIN);
    }
}
