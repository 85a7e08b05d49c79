//! `ledgermq bench`: measures a cluster's speed and resource use, together with the limits of the
//! machine at that time.
//!
//! ```text
//! target (cluster.json or name servers, topic) ─► limits (loopback, fdatasync), before any load
//!    └─► load: senders, readers ── windows ──► latencies, counts ─┐
//!        costs: /proc and /metrics at the window's borders ───────┴─► report: a table, or JSON
//! ```
//! No figure relies on a broker's own measurement of its speed. Latencies and counts are what the
//! clients observed, and resource use is what the kernel accounted.

mod backlog;
mod consume;
mod costs;
mod delay;
mod end_to_end;
mod failover;
mod figures;
mod limits;
mod load;
mod payload;
mod produce;
mod receivers;
mod report;
mod schedule;
mod senders;
mod silences;
mod stand_in;
mod tally;
mod target;
mod topics;

use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::{Args, Subcommand};

/// Arguments of `ledgermq bench`.
#[derive(Debug, Args)]
pub struct BenchArgs {
    #[command(subcommand)]
    command: BenchCommand,
}

#[derive(Debug, Subcommand)]
enum BenchCommand {
    /// Measure send throughput and latency, either at full speed or at a fixed rate
    Produce(produce::ProduceArgs),
    /// Measure how fast a new consumer group reads a backlog
    Consume(consume::ConsumeArgs),
    /// Measure how fast a large backlog is read, and how much it slows down senders and readers of
    /// new messages
    Backlog(backlog::BacklogArgs),
    /// Send at a fixed rate, and measure the time from each send call until a consumer receives the
    /// message
    EndToEnd(end_to_end::EndToEndArgs),
    /// Measure how long after their due time delayed messages arrive
    Delay(delay::DelayArgs),
    /// Kill leaders under load, and measure how long each queue is unavailable
    Failover(failover::FailoverArgs),
    /// Create many topics, then measure the resources that they use and how long a node takes to
    /// restart
    Topics(topics::TopicsArgs),
}

/// Runs the subcommand. The exit status is 0 if all messages were sent and read correctly.
pub fn run(args: BenchArgs) -> Result<ExitCode> {
    if !crate::profile::is_optimised() {
        tracing::warn!("this build is not optimised, so its figures are too low: build with `cargo build --release`");
    }
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    if let BenchCommand::Produce(args) = &args.command
        && let Some(threads) = args.threads()
    {
        runtime.worker_threads(threads);
    }
    let runtime = runtime.enable_all().build().context("cannot start the async runtime")?;
    match args.command {
        BenchCommand::Produce(args) => runtime.block_on(produce::run(args)),
        BenchCommand::Consume(args) => runtime.block_on(consume::run(args)),
        BenchCommand::Backlog(args) => runtime.block_on(backlog::run(args)),
        BenchCommand::EndToEnd(args) => runtime.block_on(end_to_end::run(args)),
        BenchCommand::Delay(args) => runtime.block_on(delay::run(args)),
        BenchCommand::Failover(args) => runtime.block_on(failover::run(args)),
        BenchCommand::Topics(args) => runtime.block_on(topics::run(args)),
    }
}
