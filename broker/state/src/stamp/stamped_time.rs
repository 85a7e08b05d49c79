//! Keeps the timestamps in log entries advancing while the Raft group's clock is behind the log's
//! last timestamp.

/// Tracks the time that the leader writes into log entries. After a clock that was ahead is
/// corrected, this time advances at half speed until the clock catches up. If this time stopped
/// instead, no lock or invisible time would expire during that period.
#[derive(Debug, Default)]
pub struct StampedTime {
    /// While the clock is behind the log's last timestamp: that timestamp in ms since 1970, and the
    /// monotonic time in ms at which it was seen.
    behind: Option<(u64, u64)>,
}

impl StampedTime {
    /// Returns a lower bound for the timestamps of new log entries, ms since 1970. `clock_ms` is
    /// the time of the Raft group's clock, `last_ms` the last applied timestamp, and `mono_ms` a
    /// monotonic time.
    pub fn read(&mut self, clock_ms: u64, last_ms: u64, mono_ms: u64) -> u64 {
        // The last timestamp falls only if an operator has set the log's time back.
        self.behind = self.behind.filter(|(from_ms, _)| *from_ms <= last_ms);
        let gone_on = |(from_ms, seen_ms): (u64, u64)| from_ms.saturating_add(mono_ms.saturating_sub(seen_ms) / 2);
        let mut now_ms = self.behind.map_or(0, gone_on);
        if last_ms > now_ms {
            now_ms = last_ms;
            self.behind = Some((last_ms, mono_ms));
        }
        if clock_ms >= now_ms {
            self.behind = None;
        }
        now_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// After a clock that was an hour ahead is corrected, the time written into log entries keeps
    /// advancing at half speed, so the clock catches up with it two hours later.
    #[test]
    fn time_goes_on_until_the_clock_has_caught_up() {
        const HOUR: u64 = 3_600_000;
        let mut time = StampedTime::default();
        assert_eq!(time.read(5_000, 4_000, 0), 4_000);
        assert_eq!(time.read(6_000, HOUR + 6_000, 1_000), HOUR + 6_000, "an hour ahead, and set right");
        assert_eq!(time.read(6_001, HOUR + 6_000, 1_001), HOUR + 6_000);
        assert_eq!(time.read(8_000, HOUR + 6_000, 3_000), HOUR + 7_000);
        assert_eq!(time.read(9_000, HOUR + 7_000, 4_000), HOUR + 7_500, "it is stamped by now, and goes on from there");
        assert_eq!(time.read(2 * HOUR + 5_997, HOUR + 7_000, 2 * HOUR + 997), 2 * HOUR + 5_998);
        assert_eq!(time.read(2 * HOUR + 7_000, HOUR + 7_000, 2 * HOUR + 2_000), 2 * HOUR + 6_500);
        assert_eq!(time.read(2 * HOUR + 8_000, HOUR + 7_000, 2 * HOUR + 3_000), HOUR + 7_000, "the clock counts again");
    }
}
