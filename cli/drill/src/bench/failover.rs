//! `ledgermq bench failover`: under load, kills or pauses each group's leader in turn, or transfers
//! its leadership. Measures how long each queue acknowledged nothing.
//!
//! Each queue has its own sender with one send in flight, because acknowledgements from other
//! queues say nothing about it. A failed send is counted and retried until it is acknowledged.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};
use ledgermq_admin::members::hand_over;
use ledgermq_client::{Admin, Message, MessageQueue, ProducerConfig};
use ledgermq_commands::terminal::{grouped, note, say, table};
use rustix::process::Signal;
use serde::Serialize;
use tokio::task::JoinSet;

use super::payload::Bodies;
use super::silences::{Kill, KillReport, QueueHistory, median_and_worst, of_kills, percentile_99};
use super::target::{GROUP, Target, TargetArgs};
use crate::dev::cluster_file::NodeEntry;
use crate::dev::control::Drill;
use crate::dev::watched::{self, LocalCluster, led_by, wait_for};
use crate::drill::history::{Clock, Event, FaultAction};
use crate::failure::Outcome;
use crate::grpc::GrpcArgs;
use crate::sender::Sender;

/// Pause before a failed send is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// Upper limit of `--kills`.
const KILLS_MAX: u32 = 1_000;

/// Time for which a paused leader stays paused after another leader serves all its queues. This
/// ensures that the Raft group is in a later term when the old leader resumes.
const STOPPED_FOR: Duration = Duration::from_secs(1);

/// Upper limit of `--rate`. Every send is recorded in memory until the end.
const RATE_MAX: u64 = 20_000;

/// Arguments of `bench failover`.
#[derive(Debug, Args)]
pub(crate) struct FailoverArgs {
    #[command(flatten)]
    target: TargetArgs,
    #[command(flatten)]
    grpc: GrpcArgs,
    /// Fault to inject into the leader's node
    #[arg(long, value_enum, default_value_t = Fault::Kill)]
    fault: Fault,
    /// Number of faults to inject. The Raft groups take turns: each fault hits the leader of the
    /// next group
    #[arg(long, default_value_t = 20, alias = "times")]
    kills: u32,
    /// Messages to send per second, in total over all queues
    #[arg(long, default_value_t = 1_000)]
    rate: u64,
    /// Body size in bytes
    #[arg(long, default_value_t = 1_024)]
    size: usize,
    /// Seconds to wait before each fault, once all nodes are ready
    #[arg(long, default_value_t = 2.0, value_name = "SECONDS")]
    calm: f64,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

/// The way in which a leader loses its leadership.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Fault {
    /// Kill the node with SIGKILL, then restart it
    Kill,
    /// Pause the node with SIGSTOP, which leaves its connections open. The node is resumed once
    /// another leader has served for a second
    Pause,
    /// Transfer the leadership to another replica, as an operator would before maintenance
    Transfer,
}

/// Results of the failover benchmark.
#[derive(Debug, Serialize)]
struct FailoverReport {
    bench: &'static str,
    protocol: &'static str,
    fault: Fault,
    broker_names: Vec<String>,
    queues: usize,
    acknowledged: u64,
    /// Number of send calls that certainly stored nothing, and of send calls with an unknown
    /// outcome. Both kinds were retried.
    failed_calls: u64,
    unknown_calls: u64,
    /// Median failover time over all injected faults, in ms. A fault's failover time is the longest
    /// outage among the queues that the affected node led.
    median_ms: f64,
    /// 99th percentile of the failover times, in ms. With fewer than 100 injected faults it equals
    /// the worst.
    p99_ms: f64,
    worst_ms: f64,
    /// Median and worst failover time in ms, by broker name.
    by_broker_name: BTreeMap<String, [f64; 2]>,
    kills: Vec<KillReport>,
    error: Option<String>,
}

/// State shared by the sending tasks of the failover benchmark.
struct Shared {
    topic: String,
    clock: Clock,
    run: u64,
    interval: Duration,
    bodies: Bodies,
    stop: AtomicBool,
    /// Number of acknowledged messages, by queue.
    acknowledged: Vec<AtomicU64>,
}

/// The record of one sender's sends and their outcomes.
struct Sent {
    history: QueueHistory,
    failed: u64,
    unknown: u64,
    error: Option<String>,
}

/// Runs the bench.
pub(crate) async fn run(args: FailoverArgs) -> Result<ExitCode> {
    ensure!((1..=KILLS_MAX).contains(&args.kills), "--kills is {}: expected 1 to {KILLS_MAX}", args.kills);
    ensure!((1..=RATE_MAX).contains(&args.rate), "--rate is {}: expected 1 to {RATE_MAX}", args.rate);
    ensure!((1..=4 << 20).contains(&args.size), "--size is {}: expected 1 to {}", args.size, 4 << 20);
    ensure!((0.0..=3_600.0).contains(&args.calm), "--calm is {}: expected 0 to 3600 seconds", args.calm);
    ensure!(
        args.target.namesrv.is_empty(),
        "this benchmark can kill only the nodes of a local cluster: pass --dir, not --namesrv"
    );
    let target = Target::open_local(&args.target, &args.grpc).await?;
    let dir = target.dir.clone().context("the folder of the local cluster is not known: pass --dir")?;
    let drill = Drill::begin(&dir).await?;
    let client = target.client()?;
    let sender = target.sender(&client, ProducerConfig::new(GROUP)).await?;
    let shared = Arc::new(Shared {
        topic: target.topic.clone(),
        clock: Clock::start(),
        run: target.run,
        interval: Duration::from_secs_f64(target.queues.len() as f64 / args.rate as f64),
        bodies: Bodies::new(args.size, None),
        stop: AtomicBool::new(false),
        acknowledged: target.queues.iter().map(|_| AtomicU64::new(0)).collect(),
    });
    let mut senders = JoinSet::new();
    for (n, queue) in target.queues.iter().enumerate() {
        senders.spawn(send_all(Arc::clone(&shared), sender.clone(), n, queue.clone()));
    }
    let script = Script {
        cluster: LocalCluster::new(dir, &target.namesrvs.join(";"))?,
        broker_names: target.broker_names(),
        shared: Arc::clone(&shared),
        calm: Duration::from_secs_f64(args.calm),
        fault: args.fault,
        admin: client.admin(),
    };
    let killed = script.run(args.kills).await;
    drill.end(killed.is_ok()).await;
    shared.stop.store(true, Ordering::Relaxed);
    let mut sent = Vec::new();
    while let Some(ended) = senders.join_next().await {
        sent.push(ended.context("a sender task failed")?);
    }
    let report = report(args.fault, &target, &shared, &killed?, sent)?;
    say(if args.json { serde_json::to_string(&report)? } else { report.text() });
    Ok(ExitCode::SUCCESS)
}

fn report(fault: Fault, target: &Target, shared: &Shared, kills: &[Kill], sent: Vec<Sent>) -> Result<FailoverReport> {
    let (failed_calls, unknown_calls) = (sent.iter().map(|it| it.failed).sum(), sent.iter().map(|it| it.unknown).sum());
    let error = sent.iter().find_map(|it| it.error.clone());
    let histories: Vec<QueueHistory> = sent.into_iter().map(|it| it.history).collect();
    let kills = of_kills(kills, &histories);
    let (median_ms, worst_ms) = median_and_worst(kills.iter().map(|kill| kill.silence_ms))
        .context("no fault was injected, so there is no fail-over time to report")?;
    let p99_ms = percentile_99(kills.iter().map(|kill| kill.silence_ms))
        .context("no fault was injected, so there is no fail-over time to report")?;
    let by_broker_name = target.broker_names().into_iter().filter_map(|name| {
        let own = kills.iter().filter(|kill| kill.led.contains(&name)).map(|kill| kill.silence_ms);
        median_and_worst(own).map(|(median, worst)| (name.clone(), [median, worst]))
    });
    Ok(FailoverReport {
        bench: "failover",
        protocol: target.protocol(),
        fault,
        broker_names: target.broker_names(),
        queues: target.queues.len(),
        acknowledged: shared.acknowledged.iter().map(|count| count.load(Ordering::Relaxed)).sum(),
        failed_calls,
        unknown_calls,
        median_ms,
        p99_ms,
        worst_ms,
        by_broker_name: by_broker_name.collect(),
        kills,
        error,
    })
}

impl FailoverReport {
    fn text(&self) -> String {
        let ms = |value: f64| format!("{value:.0}");
        let rows: Vec<Vec<String>> = self
            .kills
            .iter()
            .enumerate()
            .map(|(n, kill)| {
                vec![
                    (n + 1).to_string(),
                    kill.node.to_string(),
                    kill.led.join(", "),
                    ms(kill.silence_ms),
                    ms(kill.others_ms),
                ]
            })
            .collect();
        let what = match self.fault {
            Fault::Kill => "kill",
            Fault::Pause => "pause",
            Fault::Transfer => "transfer",
        };
        let mut lines = vec![table(&[what.to_uppercase().as_str(), "NODE", "LED", "SILENCE MS", "OTHERS MS"], &rows)];
        for (name, [median, worst]) in &self.by_broker_name {
            lines.push(format!("{name}: median {} ms, worst {} ms", ms(*median), ms(*worst)));
        }
        lines.push(format!(
            "slowest queue led by the node, {} x {what}: median {} ms, 99th percentile {} ms, worst {} ms",
            self.kills.len(),
            ms(self.median_ms),
            ms(self.p99_ms),
            ms(self.worst_ms)
        ));
        lines.push(format!(
            "{} messages acknowledged on {} queues; calls that failed: {}, of unknown outcome: {}",
            grouped(self.acknowledged),
            self.queues,
            grouped(self.failed_calls),
            grouped(self.unknown_calls)
        ));
        lines.extend(self.error.clone());
        lines.join("\n")
    }
}

async fn send_all(shared: Arc<Shared>, sender: Sender, n: usize, queue: MessageQueue) -> Sent {
    let history = QueueHistory { broker_name: queue.broker_name.clone(), events: Vec::new() };
    let mut sent = Sent { history, failed: 0, unknown: 0, error: None };
    // Stagger the senders, so that sends are spread evenly instead of arriving in bursts.
    tokio::time::sleep(shared.interval.mul_f64(n as f64 / shared.acknowledged.len() as f64)).await;
    let (run, key) = (shared.run, n as u32);
    for seq in 0.. {
        let began = Instant::now();
        let message = Message::new(shared.topic.as_str(), shared.bodies.next(began));
        for attempt in 0.. {
            if shared.stop.load(Ordering::Relaxed) {
                return sent;
            }
            let at_ns = shared.clock.now_ns();
            sent.history.events.push(Event::Invoke { run, at_ns, key, seq, attempt, queue: key });
            let result = sender.send_to(&message, &queue).await;
            let at_ns = shared.clock.now_ns();
            match result {
                Ok(stored) => {
                    let (queue_offset, msg_id) = (stored.queue_offset.unsigned_abs(), String::new());
                    let ok = Event::Ok { run, at_ns, key, seq, attempt, queue: key, queue_offset, msg_id };
                    sent.history.events.push(ok);
                    shared.acknowledged[n].fetch_add(1, Ordering::Relaxed);
                    break;
                }
                Err(failure) => {
                    *(if failure.outcome == Outcome::Unknown { &mut sent.unknown } else { &mut sent.failed }) += 1;
                    sent.error.get_or_insert_with(|| failure.to_string());
                    if failure.outcome == Outcome::Denied {
                        return sent;
                    }
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
            }
        }
        tokio::time::sleep(shared.interval.saturating_sub(began.elapsed())).await;
    }
    sent
}

/// Injects the leader faults (kill, pause or transfer) one after another.
struct Script {
    cluster: LocalCluster,
    broker_names: Vec<String>,
    shared: Arc<Shared>,
    calm: Duration,
    fault: Fault,
    admin: Admin,
}

impl Fault {
    fn verb(self) -> &'static str {
        match self {
            Fault::Kill => "kill -9 of",
            Fault::Pause => "kill -STOP of",
            Fault::Transfer => "hand-over by",
        }
    }
}

impl Script {
    async fn run(&self, kills: u32) -> Result<Vec<Kill>> {
        let names: Vec<&str> = self.broker_names.iter().map(String::as_str).collect();
        let mut done = Vec::new();
        for n in 0..kills {
            self.cluster.until_ready(None).await?;
            tokio::time::sleep(self.calm).await;
            let leaders = self.cluster.leaders(&names).await?;
            let node = &leaders[names[n as usize % names.len()]];
            let led = led_by(&leaders, node.id);
            note(format_args!(
                "{} of {kills}: {} node {}, leads {}",
                n + 1,
                self.fault.verb(),
                node.id,
                led.join(", ")
            ));
            let before = self.acknowledged();
            let at_ns = self.strike(node, &led).await?;
            let fault = Event::Fault {
                run: self.shared.run,
                at_ns,
                action: FaultAction::Kill,
                node: node.id,
                pid: node.pid,
                // Leave `led`, the list of Raft groups that the node led, empty. This benchmark
                // measures each queue's outage separately and does not need the list.
                led: Vec::new(),
            };
            done.push(Kill { node: node.id, led, fault });
            let served = self.until_all_serve(&before).await;
            match self.fault {
                Fault::Kill => drop(served.and(self.cluster.restart(node.id).await)?),
                Fault::Pause => {
                    tokio::time::sleep(STOPPED_FOR).await;
                    // Resume the paused node even if no other leader took over. Otherwise the
                    // benchmark would leave a stopped process behind.
                    watched::signal(node, Signal::CONT, || ())?;
                    served?;
                }
                Fault::Transfer => served?,
            }
        }
        self.cluster.until_ready(None).await?;
        Ok(done)
    }

    /// Injects the fault and returns its start time, in ns since the benchmark started.
    async fn strike(&self, node: &NodeEntry, led: &[String]) -> Result<u64> {
        let now = || self.shared.clock.now_ns();
        match self.fault {
            Fault::Kill => watched::signal(node, Signal::KILL, now),
            Fault::Pause => watched::signal(node, Signal::STOP, now),
            Fault::Transfer => {
                let at_ns = now();
                for name in led {
                    hand_over(&self.admin, name, None).await?;
                }
                Ok(at_ns)
            }
        }
    }

    fn acknowledged(&self) -> Vec<u64> {
        self.shared.acknowledged.iter().map(|count| count.load(Ordering::Relaxed)).collect()
    }

    /// Waits until every queue has acknowledged two more messages: the one in flight at the fault,
    /// and one sent after it.
    async fn until_all_serve(&self, before: &[u64]) -> Result<()> {
        let mut wait = wait_for("every queue to be served again");
        while self.acknowledged().iter().zip(before).any(|(now, before)| *now < before + 2) {
            wait.pause().await?;
        }
        Ok(())
    }
}
