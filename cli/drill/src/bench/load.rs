//! The load options that the benchmarks share, and their validation.

use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Args;
use serde::Serialize;

/// Maximum number of concurrent sends.
const IN_FLIGHT_MAX: usize = 16_384;

/// Maximum number of connections to each broker.
const CONNECTIONS_MAX: usize = 1_024;

/// Maximum number of messages in a batch. Brokers of every release accept this many.
const BATCH_MAX: usize = 4_096;

/// Maximum size of a body or a batch that a broker accepts, in bytes.
const SIZE_MAX: usize = 4 << 20;

/// Maximum number of measurement windows.
const RUNS_MAX: usize = 100;

/// Longest warm-up or window, in seconds: a day.
const SECONDS_MAX: f64 = 86_400.0;

/// Command-line options that describe a load.
#[derive(Debug, Clone, Args)]
pub(crate) struct LoadArgs {
    /// Number of concurrent senders. Each waits for the acknowledgement of one send before it
    /// starts the next
    #[arg(long, default_value_t = 64)]
    pub(crate) in_flight: usize,
    /// Number of connections to each node, over which the sends are spread
    #[arg(long, default_value_t = 1)]
    pub(crate) connections: usize,
    /// Body size in bytes
    #[arg(long, default_value_t = 1024)]
    pub(crate) size: usize,
    /// Messages per send request. A value above 1 sends them as a batch
    #[arg(long, default_value_t = 1)]
    pub(crate) batch: usize,
    /// Messages to send per second. With this option, latency is measured from the time at which
    /// each message was scheduled to be sent [default: as fast as the nodes acknowledge]
    #[arg(long)]
    pub(crate) rate: Option<u64>,
    /// Seconds of load before the measurement starts
    #[arg(long, default_value_t = 3.0, value_name = "SECONDS")]
    pub(crate) warm_up: f64,
    /// Length of a measurement window in seconds
    #[arg(long, default_value_t = 5.0, value_name = "SECONDS")]
    pub(crate) duration: f64,
    /// Number of consecutive measurement windows; the one with the median rate is shown
    #[arg(long, default_value_t = 1)]
    pub(crate) runs: usize,
}

/// A validated description of the load to generate.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Load {
    /// Number of concurrent sends.
    pub(crate) in_flight: usize,
    /// Number of connections to each broker.
    pub(crate) connections: usize,
    /// Body size in bytes.
    pub(crate) size: usize,
    /// Number of messages per send.
    pub(crate) batch: usize,
    /// Messages per second for a fixed-rate (open-loop) load, or `None` to send as fast as
    /// possible.
    pub(crate) rate: Option<u64>,
    /// Number of messages to send after the warm-up, instead of running timed windows.
    pub(crate) count: Option<u64>,
}

impl LoadArgs {
    /// Validates the options and returns the load.
    pub(crate) fn load(&self, count: Option<u64>) -> Result<Load> {
        ensure!(
            (1..=IN_FLIGHT_MAX).contains(&self.in_flight),
            "--in-flight is {}: expected 1 to {IN_FLIGHT_MAX}",
            self.in_flight
        );
        ensure!(
            (1..=CONNECTIONS_MAX.min(self.in_flight)).contains(&self.connections),
            "--connections is {}: expected 1 to {}, and not more than --in-flight",
            self.connections,
            CONNECTIONS_MAX.min(self.in_flight)
        );
        ensure!((1..=BATCH_MAX).contains(&self.batch), "--batch is {}: expected 1 to {BATCH_MAX}", self.batch);
        ensure!((1..=SIZE_MAX).contains(&self.size), "--size is {}: expected 1 to {SIZE_MAX}", self.size);
        ensure!(
            self.size * self.batch <= SIZE_MAX,
            "--batch {} times --size {} exceeds the request limit of {SIZE_MAX} bytes",
            self.batch,
            self.size
        );
        ensure!(self.rate != Some(0), "--rate is 0: leave it out to send as fast as messages are acknowledged");
        ensure!((1..=RUNS_MAX).contains(&self.runs), "--runs is {}: expected 1 to {RUNS_MAX}", self.runs);
        ensure!(
            (0.0..=SECONDS_MAX).contains(&self.warm_up),
            "--warm-up is {}: expected 0 to {SECONDS_MAX} seconds",
            self.warm_up
        );
        ensure!(
            (0.01..=SECONDS_MAX).contains(&self.duration),
            "--duration is {}: expected 0.01 to {SECONDS_MAX}",
            self.duration
        );
        ensure!(count != Some(0), "--count is 0: expected at least 1");
        Ok(Load {
            in_flight: self.in_flight,
            connections: self.connections,
            size: self.size,
            batch: self.batch,
            rate: self.rate,
            count,
        })
    }

    /// Returns the warm-up time before the first measurement window.
    pub(crate) fn warm_up(&self) -> Duration {
        Duration::from_secs_f64(self.warm_up)
    }

    /// Returns the length of a measurement window.
    pub(crate) fn window(&self) -> Duration {
        Duration::from_secs_f64(self.duration)
    }
}

impl Load {
    /// Returns the send calls per second, if the load has a fixed rate.
    pub(crate) fn calls_per_second(&self) -> Option<f64> {
        self.rate.map(|rate| rate as f64 / self.batch as f64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        load: LoadArgs,
    }

    fn parse(line: &str) -> LoadArgs {
        Line::parse_from(std::iter::once("x").chain(line.split_whitespace())).load
    }

    /// An invalid option must give an error that names it, not a panic or a misleading benchmark.
    #[test]
    fn what_cannot_be_is_refused_by_name() {
        for (line, flag) in [
            ("--in-flight 0", "--in-flight"),
            ("--in-flight 4 --connections 5", "--connections"),
            ("--batch 5000", "--batch"),
            ("--size 1048576 --batch 5", "--batch"),
            ("--rate 0", "--rate"),
            ("--runs 0", "--runs"),
            ("--warm-up=-1", "--warm-up"),
            ("--warm-up NaN", "--warm-up"),
            ("--duration 0", "--duration"),
        ] {
            let error = parse(line).load(None).unwrap_err().to_string();
            assert!(error.contains(flag), "{line}: {error}");
        }
        assert!(parse("").load(Some(0)).unwrap_err().to_string().contains("--count"));
        assert_eq!(parse("--rate 640 --batch 32").load(None).unwrap().calls_per_second(), Some(20.0));
    }
}
