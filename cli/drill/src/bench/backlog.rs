//! `ledgermq bench backlog`: measures how a backlog affects producers and other consumers, and how
//! fast it can be read.
//!
//! ```text
//! 1. send rate on an empty log
//! 2. write the backlog
//! 3. send rate with the backlog in the log
//! 4. latency of new messages:   a) alone
//!                               b) while a group reads the backlog from disk
//!                               c) while a stand-in uses as much disk and CPU, without a broker
//! 5. read rate of the backlog alone, and of the disk
//! ```
//! The backlog is dropped from the page cache before it is read. For comparison, the same files are
//! also read directly, without a broker. Virtual disks slow down after heavy writing, so each phase
//! waits for the disk to recover.
//!
//! The send rate is measured before and after the backlog is written. The disk's raw write
//! throughput is measured just before each of these two measurements.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use ledgermq_client::{MessageQueue, PullConsumer, PullConsumerConfig};
use ledgermq_commands::terminal::{note, say, stacked_tables};
use ledgermq_dledger::background;
use rustix::fs::{Advice, fadvise};
use serde::Serialize;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;

use super::consume::read_queue;
use super::end_to_end;
use super::figures::{Figures, median};
use super::limits::await_calm;
use super::load::Load;
use super::payload::Bodies;
use super::produce::{figures, measure_limits, watch};
use super::schedule::Windows;
use super::senders::Senders;
use super::stand_in::{Share, StandIn};
use super::tally::Percentiles;
use super::target::{GROUP, Target, TargetArgs};
use crate::grpc::GrpcArgs;

/// The send load that writes the backlog. Its rate is also measured before and after the backlog is
/// written.
const FILL: Load = Load { in_flight: 16, connections: 1, size: 1_024, batch: 32, rate: None, count: None };

/// Largest backlog in GiB.
const GIB_MAX: u64 = 1_024;

/// Number of messages per pull when reading the backlog.
const PULL_BATCH: u32 = 32;

/// Number of time windows over which the send-to-receipt latency of new messages is measured.
const TAIL_WINDOWS: usize = 5;

/// Maximum time to wait for the disk to become fast again after heavy writing.
const CALM_MAX: Duration = Duration::from_secs(120);

/// Warm-up time before the first measurement window of a load.
const WARM_UP: Duration = Duration::from_secs(3);

/// Minimum size in bytes of a file that counts as a log segment. Other files with numeric names in
/// a data folder are smaller.
const SEGMENT_LEN_MIN: u64 = 1 << 20;

/// Number of newest log segments that the benchmark does not drop from the page cache. They were
/// just written, so a production machine would still cache them.
const WARM_SEGMENTS: usize = 4;

/// Number of bytes to read when measuring the disk's own speed.
const DISK_READ_MAX: u64 = 2 << 30;

/// Arguments of `bench backlog`.
#[derive(Debug, Args)]
pub(crate) struct BacklogArgs {
    #[command(flatten)]
    target: TargetArgs,
    /// GiB of messages to write as the backlog. Each node needs that much free space, and retention
    /// must not delete the messages during the run
    #[arg(long, default_value_t = 4)]
    gib: u64,
    /// Send rate, in messages per second, while the latency of new messages is measured
    #[arg(long, default_value_t = 1_000)]
    rate: u64,
    /// Length of a measurement window in seconds. Each send rate is measured over three windows,
    /// each latency over five windows
    #[arg(long, default_value_t = 5.0, value_name = "SECONDS")]
    duration: f64,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

/// Results of the backlog benchmark.
#[derive(Debug, Serialize)]
struct BacklogReport {
    backlog_gib: u64,
    /// Acknowledged messages per second under the same load, before and after the backlog is
    /// written.
    empty_per_second: f64,
    full_per_second: f64,
    /// Raw disk throughput just before each of the two send rate measurements (on the empty log and
    /// with the backlog), in MB (10^6 bytes) per second. One thread writes and syncs 1 MiB at a
    /// time.
    empty_disk_mb_s: f64,
    full_disk_mb_s: f64,
    /// Latency from a message's scheduled send time to its receipt, without and with a backlog
    /// reader.
    tail_alone: Percentiles,
    tail_beside: Percentiles,
    /// Send-to-receipt latency of new messages while a synthetic load, which bypasses the broker,
    /// uses as much disk and CPU as reading the backlog does. It is the best latency that a broker
    /// could reach while a backlog is read.
    tail_beside_stand_in: Percentiles,
    /// The same three cases, from a message's scheduled send time to its acknowledgement.
    send_alone: Percentiles,
    send_beside: Percentiles,
    send_beside_stand_in: Percentiles,
    /// Backlog read rate in MB (10^6) of bodies per second, with and without concurrent readers of
    /// new messages.
    read_beside_mb_s: f64,
    read_alone_mb_s: f64,
    /// Rate at which the log's files are read directly from disk, without a broker, in MB per
    /// second.
    disk_read_mb_s: f64,
}

/// Runs the bench.
pub(crate) async fn run(args: BacklogArgs) -> Result<ExitCode> {
    ensure!((1..=GIB_MAX).contains(&args.gib), "--gib is {}: expected 1 to {GIB_MAX}", args.gib);
    ensure!(args.rate > 0, "--rate is 0: expected at least 1");
    ensure!((1.0..=3_600.0).contains(&args.duration), "--duration is {}: expected 1 to 3600 seconds", args.duration);
    ensure!(
        args.target.namesrv.is_empty(),
        "this benchmark needs access to the cluster's files: pass --dir, not --namesrv"
    );
    let target = Target::open_local(&args.target, &GrpcArgs::default()).await?;
    let window = Duration::from_secs_f64(args.duration);

    calm_down(&target).await?;
    note("senders on an empty log");
    let empty_disk_mb_s = synced_writes(&target).await?;
    let empty = rate(&target, window).await?;
    let count = (args.gib << 30) / FILL.size as u64;
    note(format_args!("writing {count} messages"));
    let fill = Load { count: Some(count), ..FILL };
    let filled =
        Senders::start(&target, &fill, Windows::open_ended(Duration::ZERO), Bodies::new(fill.size, None)).await?;
    if let Some(error) = filled.finish().await?.totals.error {
        bail!("the backlog could not be written: {error}");
    }
    calm_down(&target).await?;
    note("senders on the log with the backlog");
    let full_disk_mb_s = synced_writes(&target).await?;
    let full = rate(&target, window).await?;

    let backlog = Backlog::find(&target).await?;
    note("readers of new messages, alone");
    calm_down(&target).await?;
    let alone = tail(&target, args.rate, window).await?;
    note("readers of new messages, while a group reads the backlog");
    calm_down(&target).await?;
    let mut measuring = pin!(tail(&target, args.rate, window));
    let (mut beside, mut megabytes, began) = (None, 0.0, Instant::now());
    // Read the backlog repeatedly until the concurrent latency measurement ends. Later passes hit
    // the page cache, if the nodes' memory is large enough.
    while beside.is_none() {
        let mut reading = pin!(backlog.read());
        megabytes += loop {
            tokio::select! {
                read = &mut reading => break read?,
                measured = &mut measuring, if beside.is_none() => beside = Some(measured?),
            }
        };
    }
    let read_beside_mb_s = megabytes / began.elapsed().as_secs_f64();
    let beside = beside.context("nothing was measured while the backlog was being read")?;
    note("readers of new messages, while a synthetic load uses as much disk and CPU without a broker");
    let files = calm_down(&target).await?;
    let share =
        Share { processors: (alone.idle_share - beside.idle_share).max(0.0), megabytes_per_second: read_beside_mb_s };
    let stand_in = StandIn::start(files, share)?;
    let beside_stand_in = tail(&target, args.rate, window).await?;
    stand_in.stop()?;
    note("reading the backlog alone, then the plain files");
    evict_backlog(&target).await?;
    let began = Instant::now();
    let read_alone_mb_s = backlog.read().await? / began.elapsed().as_secs_f64();
    let files = evict_backlog(&target).await?;
    let disk_read_mb_s =
        tokio::task::spawn_blocking(move || plain_read(&files)).await.context("a worker thread failed")??;

    let report = BacklogReport {
        backlog_gib: args.gib,
        empty_per_second: empty.per_second,
        full_per_second: full.per_second,
        empty_disk_mb_s,
        full_disk_mb_s,
        tail_alone: alone.latency,
        tail_beside: beside.latency,
        tail_beside_stand_in: beside_stand_in.latency,
        send_alone: alone.send_latency,
        send_beside: beside.send_latency,
        send_beside_stand_in: beside_stand_in.send_latency,
        read_beside_mb_s,
        read_alone_mb_s,
        disk_read_mb_s,
    };
    say(if args.json { serde_json::to_string(&report)? } else { report.text() });
    Ok(ExitCode::SUCCESS)
}

/// Measures single-writer disk throughput in MB per second, with a sync after each MiB.
async fn synced_writes(target: &Target) -> Result<f64> {
    let limits = measure_limits(target).await?;
    Ok(limits.disk.last().context("the disk was not measured")?.megabytes_per_second)
}

/// Sends the [`FILL`] load and returns the figures of the measurement window with the median send
/// rate.
async fn rate(target: &Target, window: Duration) -> Result<Figures> {
    let windows = Windows::timed(WARM_UP, window, 3);
    let senders = Senders::start(target, &FILL, windows, Bodies::new(FILL.size, None)).await?;
    let (tally, costs) = watch(target, windows, senders).await?;
    ensure!(tally.totals.errors() == 0, "a send failed: {}", tally.totals.error.unwrap_or_default());
    median(&figures(windows, &tally, &costs)).cloned().context("no measurement window was completed")
}

/// Results of measuring consumers that read newly sent messages, as opposed to the backlog.
struct Tail {
    /// Latency from a message's scheduled send time to its receipt.
    latency: Percentiles,
    /// Latency from that time to the message's acknowledgement.
    send_latency: Percentiles,
    /// Fraction of the machine's CPU time that was idle, 0 to 1.
    idle_share: f64,
}

/// Measures the end-to-end latency of new messages. Returns the window with the median 99th
/// percentile, so that a stall of the whole machine is not blamed on the broker.
async fn tail(target: &Target, rate: u64, window: Duration) -> Result<Tail> {
    let load = Load { in_flight: 64, batch: 1, rate: Some(rate), ..FILL };
    let [sent, read] = end_to_end::measure(target, load, 1, || Windows::timed(WARM_UP, window, TAIL_WINDOWS)).await?;
    ensure!(read.totals.errors() == 0, "not every message arrived: {}", read.totals.error.unwrap_or_default());
    let (latency, idle_share) = median_by_p99(read.windows)?;
    Ok(Tail { latency, send_latency: median_by_p99(sent.windows)?.0, idle_share })
}

/// Returns the latency and the idle share of the window with the median 99th percentile.
fn median_by_p99(windows: Vec<Figures>) -> Result<(Percentiles, f64)> {
    let figures = windows.into_iter().map(|window| Some((window.latency?, window.idle_share)));
    let mut figures: Vec<_> = figures.collect::<Option<_>>().context("a measurement window has no message")?;
    figures.sort_by_key(|(latency, _)| latency.p99_us);
    Ok(figures.swap_remove(TAIL_WINDOWS / 2))
}

/// The offset range of the backlog in each queue, and a consumer that reads it. The consumer has
/// its own client and runtime, so that it delays no other tasks. Its threads run at low priority,
/// because real consumers run on other machines.
struct Backlog {
    consumer: Arc<PullConsumer>,
    ranges: Vec<(MessageQueue, (i64, i64))>,
    threads: Threads,
}

/// An async runtime that shuts down in the background when dropped.
struct Threads(Option<Runtime>);

impl Threads {
    /// Runs `task` on this runtime and returns its result.
    async fn run<T: Send + 'static>(&self, task: impl Future<Output = Result<T>> + Send + 'static) -> Result<T> {
        self.0.as_ref().context("the async runtime has shut down")?.spawn(task).await.context("a task failed")?
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        // Shut the runtime down in the background. Dropping it would block until its threads end,
        // which tokio forbids in async code.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

impl Backlog {
    async fn find(target: &Target) -> Result<Backlog> {
        let mut runtime = Builder::new_multi_thread();
        runtime.enable_all().on_thread_start(background::give_way);
        let threads = Threads(Some(runtime.build().context("cannot start an async runtime")?));
        let (client, queues) = (target.client()?, target.queues.clone());
        let config = PullConsumerConfig::new(format!("{GROUP}-{:016x}-back", target.run));
        let finding = async move {
            let consumer = client.pull_consumer(config)?;
            let mut ranges = Vec::new();
            for queue in queues {
                let range = (consumer.min_offset(&queue).await?, consumer.max_offset(&queue).await?);
                ranges.push((queue, range));
            }
            Ok((Arc::new(consumer), ranges))
        };
        let (consumer, ranges) = threads.run(finding).await?;
        Ok(Backlog { consumer, ranges, threads })
    }

    /// Reads the whole backlog, all queues concurrently. Returns the megabytes of bodies read.
    async fn read(&self) -> Result<f64> {
        let (consumer, ranges) = (Arc::clone(&self.consumer), self.ranges.clone());
        let reading = async move {
            let mut readers = JoinSet::new();
            let windows = Windows::open_ended(Duration::ZERO);
            for (queue, range) in ranges {
                readers.spawn(read_queue(Arc::clone(&consumer), queue, range, PULL_BATCH, windows));
            }
            let mut messages = 0;
            while let Some(read) = readers.join_next().await {
                messages += read.context("a reader task failed")??.totals.acknowledged;
            }
            Ok(messages as f64 * FILL.size as f64 / 1e6)
        };
        self.threads.run(reading).await
    }
}

/// Calls [`evict_backlog`], then waits for the disk to recover. Needed before a measurement,
/// because freeing much memory or writing much data slows a virtual machine for a while.
async fn calm_down(target: &Target) -> Result<Vec<PathBuf>> {
    let files = evict_backlog(target).await?;
    let folder = target.dir.clone().unwrap_or_else(|| PathBuf::from("."));
    let waiting = tokio::task::spawn_blocking(move || await_calm(&folder, CALM_MAX));
    if !waiting.await.context("a worker thread failed")?? {
        note(format_args!(
            "the disk has not recovered within {} s: the latencies below include its slowness",
            CALM_MAX.as_secs()
        ));
    }
    Ok(files)
}

/// Drops the backlog from the page cache for all nodes. Returns the first node's backlog files.
async fn evict_backlog(target: &Target) -> Result<Vec<PathBuf>> {
    let nodes = &target
        .cluster
        .as_ref()
        .context(
            "the cluster's processes are not known: this benchmark needs a \
        local cluster (--dir)",
        )?
        .nodes;
    let folders: Vec<PathBuf> = nodes.iter().map(|node| node.data_dir.clone()).collect();
    let forgetting = tokio::task::spawn_blocking(move || {
        let backlogs = folders.iter().map(|folder| segments(folder)).collect::<Result<Vec<_>>>()?;
        for path in backlogs.iter().flatten() {
            let file = File::open(path).with_context(|| format!("cannot open {}", path.display()))?;
            fadvise(&file, 0, None, Advice::DontNeed)
                .with_context(|| format!("cannot drop {} from the page cache", path.display()))?;
        }
        backlogs.into_iter().next().context("the cluster has no node")
    });
    forgetting.await.context("the thread that drops the backlog from the page cache failed")?
}

/// Returns the backlog's files in a data folder: all segments of each log except the newest few.
fn segments(dir: &Path) -> Result<Vec<PathBuf>> {
    let (mut found, mut folders) = (Vec::new(), vec![dir.to_owned()]);
    while let Some(folder) = folders.pop() {
        let mut here = Vec::new();
        for entry in std::fs::read_dir(&folder).with_context(|| format!("cannot read {}", folder.display()))? {
            let entry = entry?;
            let is_number =
                entry.file_name().to_str().is_some_and(|name| name.bytes().all(|byte| byte.is_ascii_digit()));
            // Skip files that were deleted since the listing.
            let Ok(data) = entry.metadata() else { continue };
            if data.is_dir() {
                folders.push(entry.path());
            } else if is_number && data.len() >= SEGMENT_LEN_MIN {
                here.push(entry.path());
            }
        }
        here.sort();
        here.truncate(here.len().saturating_sub(WARM_SEGMENTS));
        found.append(&mut here);
    }
    found.sort();
    Ok(found)
}

/// Reads the files sequentially and returns the rate in MB per second.
fn plain_read(files: &[PathBuf]) -> Result<f64> {
    let mut block = vec![0; 1 << 20];
    let (began, mut bytes) = (Instant::now(), 0);
    for path in files {
        let mut file = File::open(path).with_context(|| format!("cannot open {}", path.display()))?;
        loop {
            let read = file.read(&mut block).with_context(|| format!("cannot read {}", path.display()))?;
            bytes += read as u64;
            if read == 0 {
                break;
            }
        }
        if bytes >= DISK_READ_MAX {
            break;
        }
    }
    Ok(bytes as f64 / 1e6 / began.elapsed().as_secs_f64())
}

impl BacklogReport {
    fn text(&self) -> String {
        let ms = |us: u64| format!("{:.2}", us as f64 / 1e3);
        let tail = |what: &str, it: &Percentiles| vec![what.to_owned(), ms(it.p50_us), ms(it.p99_us), ms(it.p999_us)];
        let tails = [
            tail("alone", &self.tail_alone),
            tail("beside a reader of the backlog", &self.tail_beside),
            tail("beside equal disk and CPU load, without a broker", &self.tail_beside_stand_in),
            tail("sends, alone", &self.send_alone),
            tail("sends, beside the reader", &self.send_beside),
            tail("sends, beside the equal load", &self.send_beside_stand_in),
        ];
        format!(
            "backlog of {} GiB; sends per second: {:.0} before it, {:.0} after it ({:.2} x); single-writer disk \
             throughput: {:.0} MB/s before, {:.0} after ({:.2} x)\n{}\nbacklog read at {:.0} MB/s beside readers of \
             new messages, {:.0} MB/s alone; plain reads of the same files: {:.0} MB/s",
            self.backlog_gib,
            self.empty_per_second,
            self.full_per_second,
            self.full_per_second / self.empty_per_second,
            self.empty_disk_mb_s,
            self.full_disk_mb_s,
            self.full_disk_mb_s / self.empty_disk_mb_s,
            stacked_tables(&["NEW MESSAGES", "P50 MS", "P99 MS", "P99.9 MS"], &tails, 1),
            self.read_beside_mb_s,
            self.read_alone_mb_s,
            self.disk_read_mb_s
        )
    }
}
