//! `ledgermq bench consume`: a new consumer group reads a backlog from the start, all queues
//! concurrently. Over Remoting the group pulls. Over gRPC the group receives and acknowledges.

use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use ledgermq_client::{Client, MessageQueue, PullConsumer, PullConsumerConfig};
use ledgermq_commands::terminal::{note, say};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::costs::Reading;
use super::figures::Figures;
use super::load::Load;
use super::payload::Bodies;
use super::produce::measure_limits;
use super::receivers::{Batch, Receivers};
use super::report::{Report, Row};
use super::schedule::Windows;
use super::senders::Senders;
use super::tally::Tally;
use super::target::{GROUP, Target, TargetArgs};
use crate::grpc::GrpcArgs;

/// Default number of messages in the backlog that the benchmark writes.
const BACKLOG_DEFAULT: u64 = 200_000;

/// Upper limit of `--pull-batch`.
const PULL_MAX: u32 = 1_024;

/// Upper limit of `--runs`.
const RUNS_MAX: usize = 100;

/// Time without a message after which the consume benchmark over gRPC fails.
const STALL_MAX: Duration = Duration::from_secs(10);

/// The load that writes the backlog.
const FILL: Load = Load { in_flight: 16, connections: 1, size: 1_024, batch: 32, rate: None, count: None };

/// Arguments of `bench consume`.
#[derive(Debug, Args)]
pub(crate) struct ConsumeArgs {
    #[command(flatten)]
    target: TargetArgs,
    #[command(flatten)]
    grpc: GrpcArgs,
    /// Number of messages to send before reading starts [default: 200000, or 0 if --topic is given]
    #[arg(long)]
    count: Option<u64>,
    /// Body size of the messages sent, in bytes
    #[arg(long, default_value_t = FILL.size)]
    size: usize,
    /// Number of messages to request per pull, or per receive with --grpc
    #[arg(long, default_value_t = 32)]
    pull_batch: u32,
    /// Number of times to read the whole backlog, each time with a new consumer group and a new
    /// connection
    #[arg(long, default_value_t = 3)]
    runs: usize,
    /// Do not measure the raw speed of this machine's disk and loopback network; this saves a few
    /// seconds
    #[arg(long)]
    no_limits: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

/// Runs the bench.
pub(crate) async fn run(args: ConsumeArgs) -> Result<ExitCode> {
    ensure!((1..=PULL_MAX).contains(&args.pull_batch), "--pull-batch is {}: expected 1 to {PULL_MAX}", args.pull_batch);
    ensure!((1..=RUNS_MAX).contains(&args.runs), "--runs is {}: expected 1 to {RUNS_MAX}", args.runs);
    ensure!(
        (1..=(4 << 20) / FILL.batch).contains(&args.size),
        "--size is {}: expected 1 to {}",
        args.size,
        (4 << 20) / FILL.batch
    );
    let target = Target::open(&args.target, &args.grpc).await?;
    let limits = if args.no_limits { None } else { Some(measure_limits(&target).await?) };
    let fill = args.count.or(args.target.topic.is_none().then_some(BACKLOG_DEFAULT));
    if let Some(count) = fill.filter(|count| *count > 0) {
        note(format_args!("sending a backlog of {count} messages"));
        let load = Load { size: args.size, count: Some(count), ..FILL };
        let windows = Windows::open_ended(Duration::ZERO);
        let sent = Senders::start(&target, &load, windows, Bodies::new(load.size, None)).await?.finish().await?;
        if let Some(error) = sent.totals.error {
            bail!("the backlog could not be sent: {error}");
        }
    }
    let mut report = Report::new("consume", &target, limits);
    for n in 0..args.runs {
        note(format_args!("reading {} of {}", n + 1, args.runs));
        let client = target.client()?;
        report.rows.push(read_all(&target, &client, &args, n).await?);
        client.shutdown(Duration::from_secs(2)).await;
    }
    ensure!(report.rows.iter().any(|row| row.totals.acknowledged > 0), "topic {} holds no message", target.topic);
    say(if args.json { report.json() } else { report.text() });
    Ok(if report.clean() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Reads every queue from its start to its current end.
async fn read_all(target: &Target, client: &Client, args: &ConsumeArgs, n: usize) -> Result<Row> {
    let group = format!("{GROUP}-{:016x}-{n}", target.run);
    let consumer = client.pull_consumer(PullConsumerConfig::new(&group))?;
    let mut ranges = Vec::new();
    for queue in &target.queues {
        ranges.push((consumer.min_offset(queue).await?, consumer.max_offset(queue).await?));
    }
    let starts: Vec<i64> = ranges.iter().map(|(start, _)| *start).collect();
    let receivers = match &target.grpc {
        Some(access_points) => Some(Receivers::prepare(target, access_points, &group, &starts, args.pull_batch).await?),
        None => None,
    };
    let windows = Windows::open_ended(Duration::ZERO);
    let before = Reading::take(target.cluster.as_ref()).await?;
    let tally = match receivers {
        Some(receivers) => {
            receive_all(receivers, ranges.iter().map(|(start, end)| end.abs_diff(*start)).sum(), windows).await?
        }
        None => pull_all(consumer, target.queues.iter().cloned().zip(ranges), args.pull_batch, windows).await?,
    };
    let costs = Reading::take(target.cluster.as_ref()).await?.since(&before);
    target.delete_group(&group).await?;
    let begin = windows.border(0).expect("every window begins");
    let seconds = tally.last_ack.map_or(0.0, |last| last.saturating_duration_since(begin).as_secs_f64());
    let figures = Figures::whole(&tally.windows[0], seconds, &costs);
    let load = Load {
        in_flight: target.queues.len(),
        connections: 1,
        size: args.size,
        batch: args.pull_batch as usize,
        rate: None,
        count: Some(tally.totals.acknowledged),
    };
    Ok(Row { what: "read", load, windows: vec![figures], totals: tally.totals })
}

/// Pulls an offset range from each queue.
async fn pull_all(
    consumer: PullConsumer,
    ranges: impl Iterator<Item = (MessageQueue, (i64, i64))>,
    batch: u32,
    windows: Windows,
) -> Result<Tally> {
    let consumer = Arc::new(consumer);
    let mut readers: JoinSet<_> =
        ranges.map(|(queue, range)| read_queue(Arc::clone(&consumer), queue, range, batch, windows)).collect();
    let mut tally = Tally::new(1);
    while let Some(read) = readers.join_next().await {
        tally.merge(read.context("a reader task failed")??);
    }
    Ok(tally)
}

/// Receives and acknowledges `count` messages. Each measured latency covers one receive call and
/// the acknowledgements of its messages.
async fn receive_all(receivers: Receivers, count: u64, windows: Windows) -> Result<Tally> {
    let (counter, mut tally) = watch::channel(Tally::new(1));
    let mut readers = JoinSet::new();
    receivers.start(&mut readers, move |batch: Batch| {
        let (now, messages) = (Instant::now(), batch.bodies.len() as u64);
        counter.send_modify(|tally| tally.acknowledge(&windows, None, now, messages, now - batch.asked));
    });
    loop {
        let received = tally.borrow_and_update().totals.acknowledged;
        if received >= count {
            return Ok(tally.borrow().clone());
        }
        tokio::select! {
            Ok(()) = tally.changed() => {}
            Some(ended) = readers.join_next() => ended.context("a reader task failed")??,
            () = tokio::time::sleep(STALL_MAX) => {
                bail!("only {received} of {count} messages were received, then none for {} s", STALL_MAX.as_secs());
            }
        }
    }
}

/// Reads an offset range of a queue. Fails if the offsets have a gap.
pub(super) async fn read_queue(
    consumer: Arc<PullConsumer>,
    queue: MessageQueue,
    (mut offset, end): (i64, i64),
    batch: u32,
    windows: Windows,
) -> Result<Tally> {
    let mut tally = Tally::new(1);
    while offset < end {
        let asked = Instant::now();
        let pulled = consumer.pull(&queue, offset, batch, Duration::ZERO).await?;
        let answered = Instant::now();
        for (message, expected) in pulled.messages.iter().zip(offset..) {
            ensure!(
                message.queue_offset() == expected,
                "{} queue {}: offset {} was read where {expected} comes next",
                queue.broker_name,
                queue.queue_id,
                message.queue_offset()
            );
        }
        ensure!(
            pulled.next_offset > offset,
            "{} queue {}: a pull returned nothing at offset {offset}, but the queue ends at offset {end}",
            queue.broker_name,
            queue.queue_id
        );
        let count = pulled.messages.len() as u64;
        tally.acknowledge(&windows, None, answered, count, answered - asked);
        offset = pulled.next_offset;
    }
    Ok(tally)
}
