//! Samples of a growing counter, which give its growth over the last minute, hour and day.

use ledgermq_protocol::stats::{BrokerStatsData, BrokerStatsItem};

/// Interval between two samples, the same as in RocketMQ.
pub const SAMPLE_INTERVAL_MS: u64 = 10_000;

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
const DAY_MS: u64 = 24 * HOUR_MS;

/// Samples of a counter: 7 for the last minute, 7 for the last hour and 25 for the last day, as in
/// RocketMQ. An unchanging counter keeps only one of each, so idle topics cost little memory.
#[derive(Debug)]
pub struct Series {
    rings: [Ring; 3],
}

#[derive(Debug)]
struct Ring {
    every_ms: u64,
    keep: usize,
    samples: Vec<Sample>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Sample {
    at_ms: u64,
    count: u64,
}

impl Series {
    /// Creates a series with its first sample.
    pub fn new(at_ms: u64, count: u64) -> Self {
        let ring = |every_ms, keep| Ring { every_ms, keep, samples: vec![Sample { at_ms, count }] };
        Self { rings: [ring(SAMPLE_INTERVAL_MS, 7), ring(HOUR_MS / 6, 7), ring(HOUR_MS, 25)] }
    }

    /// Adds a sample to each of the minute, hour and day series that is due for one. `now_ms` must
    /// come from the same monotonic clock in every call.
    pub fn sample(&mut self, now_ms: u64, count: u64) {
        self.rings.iter_mut().for_each(|ring| ring.sample(Sample { at_ms: now_ms, count }));
    }

    /// Returns the growth over the last minute, hour and day, as far back as samples exist.
    pub fn figures(&self, now_ms: u64, count: u64) -> BrokerStatsData {
        let over = |over_ms| {
            let since = self.since(now_ms, over_ms);
            let (sum, tps) = since.growth(now_ms, count);
            BrokerStatsItem { avgpt: 0.0, sum: i64::try_from(sum).unwrap_or(i64::MAX), tps }
        };
        BrokerStatsData { stats_day: over(DAY_MS), stats_hour: over(HOUR_MS), stats_minute: over(MINUTE_MS) }
    }

    /// Returns the growth per second over the last `over_ms`.
    pub fn rate(&self, now_ms: u64, count: u64, over_ms: u64) -> f64 {
        self.since(now_ms, over_ms).growth(now_ms, count).1
    }

    /// Returns the newest sample that is at least `over_ms` old, or else the oldest sample.
    ///
    /// Only the finest ring that spans `over_ms` counts. That ring drops its old samples while the
    /// counter stands still, and a coarser ring's sample would bring back growth from long ago.
    fn since(&self, now_ms: u64, over_ms: u64) -> Sample {
        let [.., coarsest] = &self.rings;
        let ring = self.rings.iter().find(|ring| ring.span_ms() >= over_ms).unwrap_or(coarsest);
        let old_enough = ring.samples.iter().rfind(|sample| sample.at_ms + over_ms <= now_ms);
        *old_enough.or(ring.samples.first()).expect("a ring begins with a sample")
    }
}

impl Ring {
    /// Returns the time between the first and the last sample of a full ring.
    fn span_ms(&self) -> u64 {
        self.every_ms * (self.keep as u64 - 1)
    }

    fn sample(&mut self, sample: Sample) {
        if self.samples.iter().all(|old| old.count == sample.count) {
            // Idle counters are the most common ones, so their sample must not allocate.
            self.samples.clear();
            self.samples.shrink_to(1);
            self.samples.push(sample);
            return;
        }
        let last = self.samples.last().map_or(0, |last| last.at_ms);
        // Allow half an interval of slack, so that a slightly early timer does not skip a sample.
        if last + self.every_ms <= sample.at_ms + SAMPLE_INTERVAL_MS / 2 {
            if self.samples.len() == self.keep {
                self.samples.remove(0);
            }
            self.samples.push(sample);
        }
    }
}

impl Sample {
    /// Returns the growth since this sample, in total and per second. A counter that was reset
    /// shows no growth.
    ///
    /// The rate is averaged over at least one sample interval. Otherwise a short burst would show
    /// as a huge rate.
    fn growth(self, now_ms: u64, count: u64) -> (u64, f64) {
        let sum = count.saturating_sub(self.count);
        let elapsed_ms = now_ms.saturating_sub(self.at_ms).max(SAMPLE_INTERVAL_MS);
        (sum, sum as f64 * 1000.0 / elapsed_ms as f64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The statistics for the last minute, hour and day must each cover that period, both right
    /// after the process starts and days later.
    #[test]
    fn growth_over_a_minute_an_hour_and_a_day() {
        let mut series = Series::new(0, 100);
        let young = series.figures(5_000, 150);
        assert_eq!((young.stats_minute.sum, young.stats_hour.sum, young.stats_day.sum), (50, 50, 50));
        assert!((young.stats_minute.tps - 5.0).abs() < 1e-9);
        // Count one message per second for two days.
        let mut now = 0;
        while now < 2 * DAY_MS {
            now += SAMPLE_INTERVAL_MS;
            series.sample(now, 100 + now / 1000);
        }
        let figures = series.figures(now, 100 + now / 1000);
        assert_eq!((figures.stats_minute.sum, figures.stats_hour.sum, figures.stats_day.sum), (60, 3_600, 86_400));
        for item in [figures.stats_minute, figures.stats_hour, figures.stats_day] {
            assert!((item.tps - 1.0).abs() < 1e-9, "{item:?}");
        }
        assert!((series.rate(now, 100 + now / 1000, 10_000) - 1.0).abs() < 1e-9);
        assert_eq!(series.rings.each_ref().map(|ring| ring.samples.len()), [7, 7, 25]);
    }

    #[test]
    fn a_burst_is_spread_over_a_sample_interval() {
        let series = Series::new(1_000, 0);
        assert!((series.figures(1_068, 5_000).stats_minute.tps - 500.0).abs() < 1e-9);
    }

    /// A stopped producer or consumer must show no growth once its last message has left a period,
    /// and a later message must not bring the earlier ones back.
    #[test]
    fn growth_ends_with_its_period() {
        let mut series = Series::new(0, 0);
        for now in (SAMPLE_INTERVAL_MS..2 * DAY_MS).step_by(SAMPLE_INTERVAL_MS as usize) {
            series.sample(now, 200);
            let BrokerStatsData { stats_minute, stats_hour, stats_day } = series.figures(now, 200);
            for (item, end_ms) in [(stats_minute, 70_000), (stats_hour, 70 * MINUTE_MS), (stats_day, 25 * HOUR_MS)] {
                assert_eq!(item.sum, if now < end_ms { 200 } else { 0 }, "{end_ms} at {now}");
            }
            if now >= 70_000 {
                assert_eq!([10_000, MINUTE_MS].map(|over_ms| series.rate(now, 200, over_ms)), [0.0; 2], "at {now}");
                assert_eq!(series.figures(now + 1, 201).stats_minute.sum, 1, "at {now}");
            }
        }
    }

    /// An idle topic keeps almost no samples, and its rate is not averaged over the idle time when
    /// it becomes active.
    #[test]
    fn a_count_that_stands_still() {
        let mut series = Series::new(0, 0);
        series.sample(SAMPLE_INTERVAL_MS, 7);
        let mut now = SAMPLE_INTERVAL_MS;
        while now < 2 * DAY_MS {
            now += SAMPLE_INTERVAL_MS;
            series.sample(now, 7);
        }
        assert_eq!(series.rings.each_ref().map(|ring| ring.samples.len()), [1, 1, 1]);
        let figures = series.figures(now + 10_000, 107);
        assert_eq!(figures.stats_day.sum, 100);
        assert!((figures.stats_minute.tps - 10.0).abs() < 1e-9);
        assert_eq!(series.figures(now, 3).stats_minute.sum, 0, "it was set back");
    }
}
