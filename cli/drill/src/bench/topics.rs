//! `ledgermq bench topics`: measures how fast many topics are created, how much memory they use,
//! and how long a node then takes to start.
//!
//! ```text
//! create each topic on every broker name ──► send one message to each
//!   ──► for each node: read its memory use, kill -9, restart
//! ```

use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use clap::Args;
use ledgermq_client::{Admin, Client, Message, NewTopic, Producer, ProducerConfig};
use ledgermq_commands::identity::{IdentityArgs, client_config};
use ledgermq_commands::terminal::{grouped, note, say, table};
use rustix::process::Signal;
use serde::Serialize;
use tokio::task::JoinSet;

use super::tally::{Latencies, Percentiles};
use super::target::GROUP;
use crate::dev::cluster_file::ClusterFile;
use crate::dev::watched::{self, LocalCluster};
use crate::proc;

/// Upper limit of `--topics`.
const TOPICS_MAX: u64 = 1_000_000;

/// Maximum number of concurrent requests to create a topic.
const IN_FLIGHT_MAX: usize = 1_024;

/// Arguments of `bench topics`.
#[derive(Debug, Args)]
pub(crate) struct TopicsArgs {
    /// Folder of a running local cluster (`ledgermq dev --dir`). The topics that the benchmark
    /// creates stay in that cluster afterwards
    #[arg(long, default_value = crate::dev::DEFAULT_DIR)]
    dir: std::path::PathBuf,
    /// Number of topics to create
    #[arg(long, default_value_t = 10_000)]
    topics: u64,
    /// Queues of each topic, per broker name
    #[arg(long, default_value_t = 4)]
    queues: u32,
    /// Number of topics to create concurrently
    #[arg(long, default_value_t = 32)]
    in_flight: usize,
    /// Print the report as one JSON object
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    identity: IdentityArgs,
}

/// Results of the topics benchmark.
#[derive(Debug, Serialize)]
struct TopicsReport {
    topics: u64,
    queues: u32,
    broker_names: usize,
    /// Topics created per second. The time runs until the name server has a route for the last
    /// topic.
    created_per_second: f64,
    creation: Percentiles,
    /// Rate of sending the first message to each topic.
    first_sends_per_second: f64,
    nodes: Vec<NodeReport>,
}

#[derive(Debug, Serialize)]
struct NodeReport {
    node: u64,
    /// Resident memory of the node in MiB, including mapped files, once all the benchmark's topics
    /// are in use.
    resident_mib: u64,
    /// Time from a kill -9 until the node takes part in every group again.
    restart_ms: f64,
    /// Resident memory of the node in MiB, shortly after the benchmark restarted it.
    resident_after_restart_mib: u64,
}

/// State shared by the tasks that create the benchmark's topics and send to them.
struct Run {
    prefix: String,
    args: TopicsArgs,
    admin: Admin,
    producer: Producer,
    next: AtomicU64,
    creations: Mutex<Latencies>,
}

/// Runs the bench.
pub(crate) async fn run(args: TopicsArgs) -> Result<ExitCode> {
    ensure!((1..=TOPICS_MAX).contains(&args.topics), "--topics is {}: expected 1 to {TOPICS_MAX}", args.topics);
    let in_flight = args.in_flight;
    ensure!((1..=IN_FLIGHT_MAX).contains(&in_flight), "--in-flight is {in_flight}: expected 1 to {IN_FLIGHT_MAX}");
    let cluster = ClusterFile::read(&args.dir)?;
    args.identity.adopt(Some(&args.dir))?;
    let client = Client::new(client_config([cluster.namesrv.as_str()]))?;
    let watched = LocalCluster::new(args.dir.clone(), &cluster.namesrv)?;
    let broker_names = cluster.nodes.first().context("the cluster has no node")?.groups.len();
    let run = Arc::new(Run {
        prefix: format!("bench-{:016x}", rand::random::<u64>()),
        admin: client.admin(),
        producer: client.producer(ProducerConfig::new(GROUP).with_in_flight_max(in_flight))?,
        args,
        next: AtomicU64::new(0),
        creations: Mutex::new(Latencies::new()),
    });

    note(format_args!("creating {} topics", grouped(run.args.topics)));
    let created_per_second = run.each_topic(Work::Create).await?;
    note("sending a message to each topic");
    let first_sends_per_second = run.each_topic(Work::Send).await?;

    let mut nodes = Vec::new();
    for node in &cluster.nodes {
        watched.until_ready(None).await?;
        let resident_mib = resident_mib(node.pid)?;
        note(format_args!("killing and restarting node {}", node.id));
        watched::signal(node, Signal::KILL, || ())?;
        let began = Instant::now();
        let pid = watched.restart(node.id).await?;
        watched.until_ready(None).await?;
        let restart_ms = began.elapsed().as_secs_f64() * 1e3;
        let resident_after_restart_mib = self::resident_mib(pid)?;
        nodes.push(NodeReport { node: node.id, resident_mib, restart_ms, resident_after_restart_mib });
    }
    let creation = run.creations.lock().unwrap_or_else(PoisonError::into_inner).percentiles();
    let report = TopicsReport {
        topics: run.args.topics,
        queues: run.args.queues,
        broker_names,
        created_per_second,
        creation: creation.context("no topic was created")?,
        first_sends_per_second,
        nodes,
    };
    say(if run.args.json { serde_json::to_string(&report)? } else { report.text() });
    Ok(ExitCode::SUCCESS)
}

#[derive(Debug, Clone, Copy)]
enum Work {
    Create,
    Send,
}

impl Run {
    /// Runs `work` for every topic and returns the rate in topics per second.
    async fn each_topic(self: &Arc<Self>, work: Work) -> Result<f64> {
        self.next.store(0, Ordering::Relaxed);
        let began = Instant::now();
        let mut tasks = JoinSet::new();
        for _ in 0..self.args.in_flight {
            tasks.spawn(Arc::clone(self).work(work));
        }
        while let Some(ended) = tasks.join_next().await {
            ended.context("a task that creates topics or sends to them failed")??;
        }
        Ok(self.args.topics as f64 / began.elapsed().as_secs_f64())
    }

    async fn work(self: Arc<Self>, work: Work) -> Result<()> {
        loop {
            let n = self.next.fetch_add(1, Ordering::Relaxed);
            if n >= self.args.topics {
                return Ok(());
            }
            let topic = format!("{}-{n}", self.prefix);
            match work {
                Work::Create => {
                    let began = Instant::now();
                    let queues = i32::try_from(self.args.queues).context("--queues is too large")?;
                    self.admin.create_topic(&NewTopic::new(topic, queues)).await?;
                    let mut creations = self.creations.lock().unwrap_or_else(PoisonError::into_inner);
                    creations.record(began.elapsed());
                }
                Work::Send => drop(self.producer.send(&Message::new(topic, "first")).await?),
            }
        }
    }
}

fn resident_mib(pid: u32) -> Result<u64> {
    let path = format!("/proc/{pid}/status");
    let status = std::fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))?;
    Ok(proc::memory(&status).with_context(|| format!("cannot parse {path}"))?.resident_kib >> 10)
}

impl TopicsReport {
    fn text(&self) -> String {
        let rows: Vec<Vec<String>> = self
            .nodes
            .iter()
            .map(|node| {
                vec![
                    node.node.to_string(),
                    grouped(node.resident_mib),
                    grouped(node.restart_ms as u64),
                    grouped(node.resident_after_restart_mib),
                ]
            })
            .collect();
        format!(
            "{} topics of {} queues on {} broker names: {} created per second, p50 {:.1} ms, p99 {:.1} ms; {} first \
             sends per second\n{}",
            grouped(self.topics),
            self.queues,
            self.broker_names,
            grouped(self.created_per_second as u64),
            self.creation.p50_us as f64 / 1e3,
            self.creation.p99_us as f64 / 1e3,
            grouped(self.first_sends_per_second as u64),
            table(&["NODE", "RESIDENT MIB", "RESTART MS", "MIB AFTER RESTART"], &rows)
        )
    }
}
