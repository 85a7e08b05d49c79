//! Rate-limits log lines, so that a flood of bad input does not flood the log. Suppressed lines are
//! counted.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Maximum number of log lines of one kind per second.
const LINES_PER_SECOND: u32 = 10;

/// The rate limiter for one kind of log line.
#[derive(Debug)]
pub struct LogGate {
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    second: Option<Instant>,
    lines: u32,
    dropped: u64,
}

impl Default for LogGate {
    fn default() -> Self {
        Self::new()
    }
}

impl LogGate {
    /// Creates a rate limiter that has passed no log lines yet.
    pub const fn new() -> Self {
        Self { state: Mutex::new(State { second: None, lines: 0, dropped: 0 }) }
    }

    /// Returns `None` if the line must be suppressed. Otherwise returns the number of lines
    /// suppressed since the last one.
    pub fn pass(&self) -> Option<u64> {
        self.pass_at(Instant::now())
    }

    fn pass_at(&self, now: Instant) -> Option<u64> {
        let mut state = self.state.lock();
        if state.second.is_none_or(|second| now.duration_since(second) >= Duration::from_secs(1)) {
            state.second = Some(now);
            state.lines = 0;
        }
        if state.lines == LINES_PER_SECOND {
            state.dropped += 1;
            return None;
        }
        state.lines += 1;
        Some(std::mem::take(&mut state.dropped))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A flood of bad frames must not produce one log line each, and every suppressed line must be
    /// counted.
    #[test]
    fn floods_are_counted_not_written() {
        let gate = LogGate::new();
        let start = Instant::now();
        let passed = (0..1000).filter(|_| gate.pass_at(start).is_some()).count();
        assert_eq!(passed, LINES_PER_SECOND as usize);
        assert_eq!(gate.pass_at(start + Duration::from_secs(1)), Some(990));
    }
}
