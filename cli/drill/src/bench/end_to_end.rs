//! `ledgermq bench end-to-end`: measures latency from sender to reader at a fixed rate. Both run in
//! one process and share one clock.
//!
//! Latency runs from a message's scheduled send time until its reader receives it.

use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use clap::Args;
use ledgermq_client::{MessageQueue, PullConsumer, PullConsumerConfig};
use ledgermq_commands::terminal::{note, say};
use ledgermq_net::wait::Wait;
use tokio::task::JoinSet;

use super::load::{Load, LoadArgs};
use super::payload::{Bodies, STAMP_LEN, Stamp};
use super::produce::{figures, measure_limits, watch};
use super::receivers::{Batch, Receivers};
use super::report::{Report, Row};
use super::schedule::Windows;
use super::senders::Senders;
use super::tally::Tally;
use super::target::{GROUP, Target, TargetArgs};
use crate::grpc::GrpcArgs;

/// Default send rate of the end-to-end benchmark, in messages per second.
const RATE_DEFAULT: u64 = 500;

/// Number of messages per pull.
const PULL_BATCH: u32 = 32;

/// How long a broker may hold a pull.
const PULL_WAIT: Duration = Duration::from_secs(15);

/// Maximum time to wait for the last messages to reach their readers.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(10);

/// Upper limit of `--consumer-groups`.
const CONSUMER_GROUPS_MAX: i64 = 1_000;

/// Arguments of `bench end-to-end`.
#[derive(Debug, Args)]
pub(crate) struct EndToEndArgs {
    #[command(flatten)]
    target: TargetArgs,
    #[command(flatten)]
    grpc: GrpcArgs,
    #[command(flatten)]
    load: LoadArgs,
    /// Number of consumer groups. Each group has its own connections, and reads every message
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=CONSUMER_GROUPS_MAX))]
    consumer_groups: u32,
    /// Do not measure the raw speed of this machine's disk and loopback network; this saves a few
    /// seconds
    #[arg(long)]
    no_limits: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

/// A new consumer group that stands at the ends of the queues.
enum Group {
    /// The group pulls each queue from that offset on.
    Pulls(PullConsumer, Vec<(MessageQueue, i64)>),
    /// The group uses gRPC.
    Receives(Receivers),
}

/// State shared by the reading tasks of the end-to-end benchmark.
struct Readers {
    stamp: Stamp,
    windows: Windows,
    tally: Mutex<Tally>,
    received: AtomicU64,
}

/// Runs the bench.
pub(crate) async fn run(args: EndToEndArgs) -> Result<ExitCode> {
    let load = LoadArgs { rate: args.load.rate.or(Some(RATE_DEFAULT)), ..args.load.clone() }.load(None)?;
    ensure!(
        load.size >= STAMP_LEN,
        "--size is {}: expected at least {STAMP_LEN}, because each body carries its send time",
        load.size
    );
    let target = Target::open(&args.target, &args.grpc).await?;
    let limits = if args.no_limits { None } else { Some(measure_limits(&target).await?) };
    note(format_args!("{} messages a second", load.rate.unwrap_or_default()));
    let begin = || Windows::timed(args.load.warm_up(), args.load.window(), args.load.runs);
    let mut report = Report::new("end-to-end", &target, limits);
    report.rows.extend(measure(&target, load, args.consumer_groups, begin).await?);
    say(if args.json { report.json() } else { report.text() });
    Ok(if report.clean() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Sends a load while `groups` consumer groups wait for it. Returns one row for the sends, and one
/// for the deliveries with their end-to-end latency. `begin` starts the warm-up.
pub(super) async fn measure(
    target: &Target,
    load: Load,
    groups: u32,
    begin: impl FnOnce() -> Windows,
) -> Result<[Row; 2]> {
    let names = Vec::from_iter((0..groups).map(|number| format!("{GROUP}-{:016x}-{number}", target.run)));
    let mut prepared = Vec::new();
    for name in &names {
        prepared.push(Group::prepare(target, name).await?);
    }
    let (windows, stamp) = (begin(), Stamp { run: target.run, start: Instant::now() });
    let tally = Mutex::new(Tally::new(windows.count()));
    let readers = Arc::new(Readers { stamp, windows, tally, received: AtomicU64::new(0) });
    let mut reading = JoinSet::new();
    prepared.into_iter().for_each(|group| group.start(&readers, &mut reading));
    let senders = Senders::start(target, &load, windows, Bodies::new(load.size, Some(stamp))).await?;
    let (sent, costs) = watch(target, windows, senders).await?;
    let expected = sent.totals.acknowledged * u64::from(groups);
    readers.until_received(expected, &mut reading).await?;
    reading.shutdown().await;
    for name in &names {
        target.delete_group(name).await?;
    }

    let mut read = readers.tally.lock().unwrap_or_else(PoisonError::into_inner).clone();
    let missing = expected.saturating_sub(read.totals.acknowledged);
    if missing > 0 {
        read.totals.failed = missing;
        let late = ARRIVAL_TIMEOUT.as_secs();
        read.totals.error = Some(format!("{missing} acknowledged messages did not reach a reader within {late} s"));
    }
    let (sent_figures, read_figures) = (figures(windows, &sent, &costs), figures(windows, &read, &costs));
    Ok([
        Row { what: "send", load: load.clone(), windows: sent_figures, totals: sent.totals },
        Row { what: "send to read", load, windows: read_figures, totals: read.totals },
    ])
}

impl Group {
    async fn prepare(target: &Target, name: &str) -> Result<Group> {
        let consumer = target.client()?.pull_consumer(PullConsumerConfig::new(name))?;
        let mut ends = Vec::new();
        for queue in &target.queues {
            ends.push(consumer.max_offset(queue).await?);
        }
        Ok(match &target.grpc {
            Some(access_points) => {
                Group::Receives(Receivers::prepare(target, access_points, name, &ends, PULL_BATCH).await?)
            }
            None => Group::Pulls(consumer, target.queues.iter().cloned().zip(ends).collect()),
        })
    }

    fn start(self, readers: &Arc<Readers>, tasks: &mut JoinSet<Result<()>>) {
        match self {
            Group::Pulls(consumer, ends) => {
                for (queue, end) in ends {
                    tasks.spawn(Arc::clone(readers).tail(consumer.clone(), queue, end));
                }
            }
            Group::Receives(receivers) => {
                let readers = Arc::clone(readers);
                receivers.start(tasks, move |batch: Batch| readers.count(&batch.bodies, batch.received));
            }
        }
    }
}

impl Readers {
    /// Reads a queue from `offset` on, until the task is aborted.
    async fn tail(self: Arc<Self>, consumer: PullConsumer, queue: MessageQueue, mut offset: i64) -> Result<()> {
        loop {
            let pulled = consumer.pull(&queue, offset, PULL_BATCH, PULL_WAIT).await?;
            self.count(pulled.messages.iter().map(|message| message.stored_body()), Instant::now());
            offset = pulled.next_offset;
        }
    }

    /// Counts the messages that arrived at `now`, except those that other producers sent.
    fn count<'a>(&self, bodies: impl IntoIterator<Item = &'a Bytes>, now: Instant) {
        let mut tally = self.tally.lock().unwrap_or_else(PoisonError::into_inner);
        for due in bodies.into_iter().filter_map(|body| self.stamp.read(body)) {
            tally.acknowledge(&self.windows, Some(due), now, 1, now - due);
            self.received.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Waits until `count` messages were read or `ARRIVAL_TIMEOUT` has passed. Readers end only on
    /// an error, which is returned.
    async fn until_received(&self, count: u64, reading: &mut JoinSet<Result<()>>) -> Result<()> {
        let mut wait = Wait::up_to(ARRIVAL_TIMEOUT, "the last messages");
        while self.received.load(Ordering::Relaxed) < count && wait.pause().await.is_ok() {
            if let Some(ended) = reading.try_join_next() {
                ended.context("a reader task failed")?.context("a reader could not get messages")?;
            }
        }
        Ok(())
    }
}
