//! The parts that all drills share: ordered sends, readers, checks of further guarantees
//! ([`super::promises`]), the recording of events, the final reading and the verdict. Each drill
//! supplies a script that injects faults while the clients work.
//!
//! The failover drill sends a fixed number of messages. The other drills send at a steady rate
//! while their script runs.
//!
//! With `--grpc`, the ordered sends and the tailing readers use gRPC. The final reading always uses
//! Remoting, so the verifier also compares the two protocols.

use std::future::Future;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use ledgermq_client::{Admin, Client, MessageQueue, ProducerConfig, PullConsumerConfig};
use ledgermq_commands::identity::client_config;
use ledgermq_commands::signals::{Ending, Signals};
use ledgermq_protocol::raft_status::RaftStatus;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio::task::AbortHandle;

use super::body::BODY_LEN_MIN;
use super::effect::{EFFECT_TIMEOUT, Effect, sees_election};
use super::history::{Clock, Event, Read, Recorder, RecorderHandle, read_lines};
use super::load::Load;
use super::observer::Observer;
use super::progress::Progress;
use super::promises::{Awaited, Promises, commit_ends};
use super::readers::Readers;
use super::report::Report;
use super::verifier::verify;
use super::workload::Workload;
use crate::dev::control;
use crate::grpc::{AccessPoints, GrpcClient, new_topic};
use crate::sender::Sender;

/// Largest body that a broker accepts.
const SIZE_MAX: usize = 4 << 20;

/// Group of the drill's producer and consumer.
pub(crate) const GROUP: &str = "ledgermq-drill";

/// Message count of a drill that sends until its fault script ends. It is too large to ever be
/// reached.
const ENDLESS: u64 = 1 << 40;

/// Settings of one drill run.
pub(crate) struct RunOptions {
    /// Id of the drill run.
    pub(crate) run: u64,
    /// Name servers, joined by `;`.
    pub(crate) namesrv: String,
    /// Folder of the cluster, if it was started by `ledgermq dev`. That process restarts the
    /// servers that a failed drill leaves stopped.
    pub(crate) dir: Option<PathBuf>,
    /// The gRPC addresses of the cluster, if the load uses gRPC.
    pub(crate) grpc: Option<AccessPoints>,
    /// Folder for the files that record what the clients sent and read.
    pub(crate) folder: PathBuf,
    /// Total number of messages to send, and the percentage of them that may be sent at first; the
    /// rest is released as faults are injected. `None` means: keep sending until all faults have
    /// been injected.
    pub(crate) messages: Option<(u64, u64)>,
    /// Body size in bytes.
    pub(crate) size: usize,
    /// Number of ordering keys. Each key has one message in flight at a time.
    pub(crate) keys: u32,
    /// Queues of the topic, per broker name.
    pub(crate) queues: u32,
    /// Whether the drill forces a fail-over, after which the queues use some offsets again.
    pub(crate) loses_site: bool,
}

/// What the code that injects a drill's faults shares with the rest of the drill: the clock, the
/// send counters, an admin client and the progress display.
#[derive(Clone)]
pub(crate) struct Stage {
    /// Id of the drill run.
    pub(crate) run: u64,
    /// The drill's clock.
    pub(crate) clock: Clock,
    /// Counts of the messages sent, and the limit on how many may be sent so far.
    pub(crate) load: Arc<Load>,
    /// Admin client for querying the cluster.
    pub(crate) admin: Admin,
    /// Progress display.
    pub(crate) progress: Progress,
    /// The delayed and transactional messages for which the drill waits at its end.
    pub(crate) awaited: Arc<Awaited>,
}

impl Stage {
    /// Records whether a fault had its expected effect.
    pub(crate) async fn note_effect(
        &self,
        expected: Effect,
        seen: bool,
        history: &RecorderHandle<Event>,
    ) -> Result<()> {
        history.record(Event::Effect { run: self.run, at_ns: self.clock.now_ns(), expected, seen }).await
    }

    /// Waits for a successor of the leader whose status was `before`, and records whether one was
    /// elected.
    pub(crate) async fn expect_election(&self, before: &RaftStatus, history: &RecorderHandle<Event>) -> Result<()> {
        let seen = sees_election(&self.admin, before, EFFECT_TIMEOUT).await;
        self.note_effect(Effect::Election, seen, history).await
    }
}

/// Listener for Ctrl-C and SIGTERM. They cut a drill short, but it still prints its report.
pub(crate) struct Interruption {
    signals: Signals,
    /// Whether a signal has arrived.
    pub(crate) came: bool,
}

impl Interruption {
    /// Installs the handlers. From then on, these signals no longer kill the process.
    pub(crate) fn watch() -> Result<Interruption> {
        Ok(Interruption { signals: Signals::watch()?, came: false })
    }

    /// Waits for `time`, unless a signal arrives earlier. Returns whether one has arrived.
    pub(crate) async fn comes_within(&mut self, time: Duration) -> bool {
        tokio::time::timeout(time, self.next()).await.is_ok()
    }

    async fn next(&mut self) -> anyhow::Error {
        let ending = self.signals.next().await;
        self.came = true;
        anyhow!("the drill was stopped by {}", if ending == Ending::Drain { "SIGTERM" } else { "Ctrl-C" })
    }
}

/// Aborts a task when it is dropped.
pub(crate) struct TaskGuard(pub(crate) AbortHandle);

impl Drop for TaskGuard {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Waits for a recorder to finish writing, which happens once all its handles are dropped, and
/// reads its file back.
async fn recorded<T: Serialize + DeserializeOwned + Send + 'static>(recorder: Recorder<T>) -> Result<Vec<T>> {
    read_lines(&recorder.finish().await?)
}

/// Creates the folder for the records of what a drill's clients sent and read: `wanted` if given,
/// or else a new folder inside `parent`.
pub(crate) fn evidence_folder(wanted: Option<&Path>, parent: &Path, run: u64) -> Result<PathBuf> {
    let folder = wanted.map_or_else(|| parent.join(format!("drill-{run:016x}")), Path::to_owned);
    std::fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
    Ok(folder)
}

impl RunOptions {
    fn validate(&self) -> Result<()> {
        ensure!((1..=4096).contains(&self.keys), "--keys is {}: expected 1 to 4096", self.keys);
        ensure!((1..=1024).contains(&self.queues), "--queues is {}: expected 1 to 1024", self.queues);
        let sizes = BODY_LEN_MIN..=SIZE_MAX;
        ensure!(sizes.contains(&self.size), "--size is {}: expected {BODY_LEN_MIN} to {SIZE_MAX}", self.size);
        Ok(())
    }

    /// Runs a drill and verifies what its clients observed.
    ///
    /// # Errors
    /// Fails if the drill cannot start. A drill that is cut short later returns a report marked as
    /// failed instead.
    pub(crate) async fn play<F>(
        &self,
        interruption: &mut Interruption,
        script: impl FnOnce(Stage, RecorderHandle<Event>) -> F,
    ) -> Result<Report>
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        self.validate()?;
        let history = Recorder::create(&self.folder.join("history.jsonl"))?;
        let consumed = Recorder::create(&self.folder.join("consumed.jsonl"))?;
        let later = Recorder::create(&self.folder.join("later.jsonl"))?;
        let progress = Progress::new(self.messages.map_or(0, |(messages, _)| messages));
        let drill = match &self.dir {
            Some(dir) => Some(control::Drill::begin(dir).await?),
            None => None,
        };
        let driven = tokio::select! {
            driven = Box::pin(self.drive(script, &history, &consumed, &later, &progress)) => driven,
            stopped = interruption.next() => Err(stopped),
        };
        if let Some(drill) = drill {
            tokio::select! {
                () = drill.end(driven.is_ok()) => {}
                _ = interruption.next() => {}
            }
        }
        progress.clear();
        let (events, reads, later) = (recorded(history).await, recorded(consumed).await, recorded(later).await);
        // Use the first of these errors as the reason why the drill was cut short. The recorded
        // events that could be read are still used for the result table.
        let failures = [driven.as_ref().err(), events.as_ref().err(), reads.as_ref().err(), later.as_ref().err()];
        let reason = failures.into_iter().flatten().next().map(|error| format!("{error:#}"));
        let (events, reads) = (events.unwrap_or_default(), reads.unwrap_or_default());
        Ok(match reason {
            None => Report::new(verify(&events, &reads, &later?), &events, &reads),
            Some(reason) => Report::cut_short(reason, &events, &reads),
        })
    }

    /// Runs the part of a drill that talks to the cluster: sending, reading and injecting faults.
    /// Its tasks are aborted when it returns or is dropped, so that the history files can be
    /// closed.
    async fn drive<F>(
        &self,
        script: impl FnOnce(Stage, RecorderHandle<Event>) -> F,
        history: &Recorder<Event>,
        consumed: &Recorder<Read>,
        later: &Recorder<Read>,
        progress: &Progress,
    ) -> Result<()>
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        let run = self.run;
        let topic = format!("drill-{run:016x}");
        let retrying = Client::new(client_config([&self.namesrv]).with_deadline(Duration::from_secs(30)))?;
        let admin = retrying.admin();
        let created = admin.create_topic(&new_topic(&topic, self.queues, self.grpc.is_some())?).await;
        created.context("cannot create the drill's topic")?;
        // Disable the client's retries: the drill retries by itself and records each attempt.
        let single_attempt = Client::new(client_config([&self.namesrv]).with_attempts_max(1))?;
        let producer = single_attempt.producer(ProducerConfig::new(GROUP))?;
        let consumer = retrying.pull_consumer(PullConsumerConfig::new(GROUP))?;
        let mut queues = producer.queues(&topic).await.context("the drill's topic has no route")?;
        ensure!(!queues.is_empty(), "the drill's topic has no queue");
        // Ordering keys are assigned to queues in this order, so interleave the broker names to
        // give each its share.
        queues.sort_by(|a, b| (a.queue_id, &a.broker_name).cmp(&(b.queue_id, &b.broker_name)));
        let grpc = match &self.grpc {
            Some(access_points) => {
                progress.say(format_args!("ordered messages are sent and tailed over gRPC"));
                Some(GrpcClient::connect(access_points, &queues).await?)
            }
            None => None,
        };
        let sender = grpc.clone().map_or(Sender::Remoting(producer), |client| Sender::grpc(client, &queues));

        let clock = Clock::start();
        let (messages, first_share) = self.messages.unwrap_or((ENDLESS, 0));
        let load = Arc::new(Load::new(&queues, self.keys, messages, first_share));
        history.handle().record(self.begin(&topic, &queues)?).await?;

        let read = Arc::new(AtomicU64::new(0));
        let readers = Readers { consumer, grpc: None, queues: Arc::new(queues.clone()), clock, read, awaited: None };
        let (sent, all_sent) = watch::channel(false);
        let tail = tokio::spawn(Readers { grpc, ..readers.clone() }.tail(consumed.handle(), all_sent));
        let _tail = TaskGuard(tail.abort_handle());
        let promises =
            Promises { run, clock, client: retrying.clone(), queues: queues.clone(), loses_site: self.loses_site };
        let second_topic = promises.topic();
        let promises = promises.start(history.handle(), later.handle()).await?;
        let observer = Observer::start(run, clock, &self.namesrv, history.handle())?;
        let awaited = Arc::clone(&promises.awaited);
        let stage =
            Stage { run, clock, load: Arc::clone(&load), admin: admin.clone(), progress: progress.clone(), awaited };
        let mut script = tokio::spawn(script(stage, history.handle()));
        let workload = Workload {
            run,
            topic: topic.clone(),
            queues: queues.clone(),
            keys: self.keys,
            messages,
            size: self.size,
            sender,
            clock,
            load: Arc::clone(&load),
        };
        let mut sending = tokio::spawn(workload.send_all(history.handle()));
        let _tasks = [script.abort_handle(), sending.abort_handle()].map(TaskGuard);
        let wanted = self.messages.map(|(messages, _)| messages);
        // Run the sender and the fault injection together. If either task fails, return at once,
        // because the other would wait for it in vain.
        let both = async {
            tokio::select! {
                ended = &mut sending => {
                    ended.context("the sender task failed")??;
                    // Wait for the fault script too: the last message may be acknowledged before
                    // the script has restored the last node.
                    (&mut script).await.context("the task that injects the drill's faults failed")?
                }
                ended = &mut script => {
                    ended.context("the task that injects the drill's faults failed")??;
                    if wanted.is_none() {
                        load.end();
                    }
                    (&mut sending).await.context("the sender task failed")?
                }
            }
        };
        match wanted {
            Some(wanted) => progress.follow("acknowledged", &load.acknowledged, wanted, both).await?,
            None => both.await?,
        }
        drop(observer);
        let _ = sent.send(true);
        tail.await.context("the task that reads messages while they are being sent failed")??;
        progress.say(format_args!("waiting for delayed and transactional messages"));
        promises.finish().await?;

        progress.say(format_args!("reading everything back"));
        readers.read.store(0, Ordering::Relaxed);
        let read = Arc::clone(&readers.read);
        let sent = load.acknowledged.load(Ordering::Relaxed);
        progress.follow("consumed", &read, sent, readers.read_all(consumed.handle())).await?;
        if let Err(error) = commit_ends(&retrying, &queues).await {
            progress.say(format_args!("cannot commit the last offsets, so `admin health` may report a loss: {error}"));
        }
        for topic in [topic, second_topic] {
            if let Err(error) = admin.delete_topic(&topic).await {
                progress.say(format_args!("cannot delete topic {topic}: {error}"));
            }
        }
        Ok(())
    }

    fn begin(&self, topic: &str, queues: &[MessageQueue]) -> Result<Event> {
        Ok(Event::Begin {
            run: self.run,
            topic: topic.to_owned(),
            queues: u32::try_from(queues.len()).context("the drill's topic has too many queues")?,
            keys: self.keys,
            messages: self.messages.map_or(0, |(messages, _)| messages),
            brokers: queues.iter().map(|queue| queue.broker_name.clone()).collect(),
        })
    }
}
