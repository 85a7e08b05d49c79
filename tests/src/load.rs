//! Minimal built-in clients: producers that record each send (one thread and one queue each), and a
//! reader that drains every queue after a test. They find the leader through the name server, like
//! any client.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ledgermq_protocol::remoting::response_code::ResponseCode;

use crate::cluster::{Cluster, GROUP, PATIENCE, POLL, await_that, leader_address, leading_address};
use crate::history::{Event, History, Writer, monotonic_ns, queue_number};
use crate::payload;
use crate::wire::{self, Connection, code};

/// Queues of a topic that is created by the first send.
pub const QUEUES: i32 = 4;

/// Number of sends after which a producer asks the name server whether the leader has changed.
const ROUTE_POLL_SENDS: u64 = 200;

/// Number of messages that must be acknowledged within each period of [`PATIENCE`], or the load
/// counts as stalled.
const STEP_MESSAGES: u64 = 500;

/// Response codes that guarantee that the message was not stored: illegal, not available, no
/// permission, no topic, bad parameter.
const NOT_STORED_CODES: [i32; 5] = [13, 14, 16, 17, 29];

/// Parameters of the built-in producers that put load on a test cluster.
#[derive(Debug, Clone)]
pub struct Plan {
    /// Topic to which the producers send; created by the first send.
    pub topic: String,
    /// Number of producers; producer n sends to queue n modulo [`QUEUES`].
    pub producers: usize,
    /// Size of each message body in bytes.
    pub size: usize,
}

/// A set of running producers.
#[derive(Debug)]
pub struct Load {
    stop: Arc<AtomicBool>,
    acked: Arc<AtomicU64>,
    threads: Vec<JoinHandle<Result<()>>>,
    histories: Vec<PathBuf>,
}

impl Load {
    /// Starts the producers, which record their sends in files in `dir`.
    pub fn start(namesrv: &str, dir: &Path, plan: &Plan) -> Result<Load> {
        Load::start_at(namesrv, GROUP, dir, plan)
    }

    /// Like `start`, for the Raft group with the broker name `broker`.
    pub fn start_at(namesrv: &str, broker: &str, dir: &Path, plan: &Plan) -> Result<Load> {
        Load::start_with(namesrv, broker, dir, plan, Connection::open_impatient)
    }

    /// Like `start`, with a long request timeout. For tests in which no node hangs and no send may
    /// fail.
    pub fn start_patient(namesrv: &str, dir: &Path, plan: &Plan) -> Result<Load> {
        Load::start_with(namesrv, GROUP, dir, plan, Connection::open)
    }

    fn start_with(
        namesrv: &str,
        broker: &str,
        dir: &Path,
        plan: &Plan,
        connect: fn(&str) -> Result<Connection>,
    ) -> Result<Load> {
        let stop = Arc::new(AtomicBool::new(false));
        let acked = Arc::new(AtomicU64::new(0));
        let mut load = Load { stop, acked, threads: Vec::new(), histories: Vec::new() };
        let name = if broker == GROUP { plan.topic.clone() } else { format!("{}-{broker}", plan.topic) };
        for n in 0..plan.producers {
            let process = format!("{name}-producer-{n}");
            let path = dir.join(format!("{process}.jsonl"));
            let producer = Producer {
                namesrv: namesrv.to_owned(),
                broker: broker.to_owned(),
                connect,
                process,
                queue: n as i32 % QUEUES,
                plan: plan.clone(),
                writer: Writer::create(&path)?,
                stop: Arc::clone(&load.stop),
                acked: Arc::clone(&load.acked),
            };
            load.histories.push(path);
            load.threads.push(std::thread::Builder::new().name(format!("producer-{n}")).spawn(|| producer.run())?);
        }
        Ok(load)
    }

    /// Messages acknowledged so far.
    pub fn acked(&self) -> u64 {
        self.acked.load(Ordering::Relaxed)
    }

    /// Waits until `more` further messages are acknowledged.
    pub fn await_acked(&self, more: u64) -> Result<()> {
        let goal = self.acked() + more;
        while self.acked() < goal {
            // Apply the timeout to each step of a few hundred messages, not to the total, so that a
            // slow machine passes and only a stalled load fails.
            let step = goal.min(self.acked() + STEP_MESSAGES);
            await_that(&format!("{step} of {goal} messages are acknowledged"), PATIENCE, || Ok(self.acked() >= step))?;
        }
        Ok(())
    }

    /// Stops the producers and returns the files in which they recorded their sends.
    pub fn stop(mut self) -> Result<Vec<PathBuf>> {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            thread.join().map_err(|_| anyhow::anyhow!("a producer thread panicked"))??;
        }
        Ok(std::mem::take(&mut self.histories))
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

struct Producer {
    connect: fn(&str) -> Result<Connection>,
    namesrv: String,
    broker: String,
    process: String,
    queue: i32,
    plan: Plan,
    writer: Writer,
    stop: Arc<AtomicBool>,
    acked: Arc<AtomicU64>,
}

impl Producer {
    fn run(mut self) -> Result<()> {
        let mut connection: Option<Connection> = None;
        for op in 0.. {
            if self.stop.load(Ordering::Relaxed) {
                break;
            }
            if op % ROUTE_POLL_SENDS == 0
                && let Some(open) = &connection
                && leading_address(&self.namesrv, &self.broker).is_ok_and(|leader| leader != open.address())
            {
                connection = None;
            }
            if connection.is_none() {
                connection =
                    leading_address(&self.namesrv, &self.broker).and_then(|leader| (self.connect)(&leader)).ok();
            }
            let Some(open) = connection.as_mut() else {
                std::thread::sleep(POLL);
                continue;
            };
            if !self.send(open, op)? {
                connection = None;
                std::thread::sleep(POLL);
            }
        }
        Ok(())
    }

    /// Sends message number `op` once. Returns false if it was not acknowledged; the caller then
    /// reconnects.
    fn send(&mut self, connection: &mut Connection, op: u64) -> Result<bool> {
        let id = format!("{}-{op}", self.process);
        let body = payload::make(&id, self.plan.size);
        let (process, topic) = (self.process.clone(), self.plan.topic.clone());
        let fields = wire::send_fields("tests", &topic, self.queue, "");
        let hash = payload::hash(&body);
        self.writer.put(&Event::Invoke { t: monotonic_ns(), process, op, id, topic, hash, attempts: 1 })?;
        let outcome = connection.call(code::SEND_V2, &fields, &body);
        let (t, process) = (monotonic_ns(), self.process.clone());
        let event = match outcome {
            Ok(answer) if answer.code == 0 => {
                let (queue, offset) = (answer.number("queueId")?, answer.number("queueOffset")?);
                Event::Ok { t, process, op, queue: queue_number(&self.broker, queue as i32), offset: offset as u64 }
            }
            Ok(answer) => {
                let error = format!("code {}, {}", answer.code, answer.remark);
                if NOT_STORED_CODES.contains(&answer.code) {
                    Event::Fail { t, process, op, error }
                } else {
                    Event::Info { t, process, op, error }
                }
            }
            Err(e) => Event::Info { t, process, op, error: format!("{e:#}") },
        };
        let acked = matches!(event, Event::Ok { .. });
        self.writer.put(&event)?;
        if acked {
            self.acked.fetch_add(1, Ordering::Relaxed);
        }
        Ok(acked)
    }
}

/// A thread that polls the current leader for a queue's maximum offset, which must never decrease,
/// even across leader changes.
#[derive(Debug)]
pub struct Observer {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<Result<()>>>,
    history: PathBuf,
}

impl Observer {
    /// Starts polling the queue's maximum offset, and records the values in a file in `dir`.
    pub fn start(namesrv: &str, dir: &Path, topic: &str, queue: i32) -> Result<Observer> {
        let stop = Arc::new(AtomicBool::new(false));
        let history = dir.join(format!("{topic}-observer.jsonl"));
        let mut writer = Writer::create(&history)?;
        let (namesrv, topic, stopped) = (namesrv.to_owned(), topic.to_owned(), Arc::clone(&stop));
        let thread = std::thread::Builder::new().name("observer".into()).spawn(move || {
            let what = format!("maximum offset of {topic} queue {queue}");
            while !stopped.load(Ordering::Relaxed) {
                let ask = leader_address(&namesrv).and_then(|leader| {
                    let mut connection = Connection::open_impatient(&leader)?;
                    max_offset(&mut connection, &topic, queue)
                });
                // Ignore errors: there is briefly no leader after each kill.
                if let Ok(value) = ask {
                    let process = "observer".to_owned();
                    writer.put(&Event::Observe { t: monotonic_ns(), process, what: what.clone(), value })?;
                }
                std::thread::sleep(POLL);
            }
            Ok(())
        })?;
        Ok(Observer { stop, thread: Some(thread), history })
    }

    /// Stops polling and returns the file with the recorded values.
    pub fn stop(mut self) -> Result<PathBuf> {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            thread.join().map_err(|_| anyhow::anyhow!("the observer panicked"))??;
        }
        Ok(self.history.clone())
    }
}

impl Drop for Observer {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Reads every queue of `topic` from its first message to its end at the leaders of all groups, as
/// events of the reader `final`.
pub fn drain(cluster: &Cluster, topic: &str) -> Result<Vec<Event>> {
    drain_of(cluster, &brokers_with(cluster, topic)?, topic)
}

/// Returns the Raft groups that have `topic`.
///
/// # Errors
/// When no group has the topic.
pub fn brokers_with(cluster: &Cluster, topic: &str) -> Result<Vec<String>> {
    let (fields, mut found) = ([("topic", topic.to_owned()), ("queueId", "0".to_owned())], Vec::new());
    for broker in cluster.brokers()? {
        let answer = Connection::open(&cluster.await_leading(&broker)?)?.call(code::MAX_OFFSET, &fields, &[])?;
        found.extend((answer.code != ResponseCode::TOPIC_NOT_EXIST).then_some(broker));
    }
    ensure!(!found.is_empty(), "no Raft group has the topic {topic}");
    Ok(found)
}

/// Like `drain`, for a topic that exists only in the groups `brokers`.
pub fn drain_of(cluster: &Cluster, brokers: &[String], topic: &str) -> Result<Vec<Event>> {
    let read = |broker: &String| drain_at(&cluster.await_leading(broker)?, broker, topic, QUEUES);
    Ok(brokers.iter().map(read).collect::<Result<Vec<_>>>()?.concat())
}

/// Like `drain`, for the first `queues` queues of the leader at `address`.
pub(crate) fn drain_at(address: &str, broker: &str, topic: &str, queues: i32) -> Result<Vec<Event>> {
    let (mut connection, mut events) = (Connection::open(address)?, Vec::new());
    for id in 0..queues {
        let end = max_offset(&mut connection, topic, id)?;
        let mut next = min_offset(&mut connection, topic, id)?;
        let deadline = Instant::now() + PATIENCE;
        while next < end {
            ensure!(Instant::now() < deadline, "{topic} queue {id}: read {next} of {end} within {PATIENCE:?}");
            next = pull(&mut connection, broker, topic, id, next, &mut events)?;
        }
    }
    Ok(events)
}

/// Returns the offset after the last message of a queue.
pub fn max_offset(connection: &mut Connection, topic: &str, queue: i32) -> Result<u64> {
    end_offset(connection, code::MAX_OFFSET, topic, queue)
}

/// Returns the offset of the first message of a queue that retention has kept.
pub fn min_offset(connection: &mut Connection, topic: &str, queue: i32) -> Result<u64> {
    end_offset(connection, code::MIN_OFFSET, topic, queue)
}

fn end_offset(connection: &mut Connection, code: i32, topic: &str, queue: i32) -> Result<u64> {
    let fields = [("topic", topic.to_owned()), ("queueId", queue.to_string())];
    Ok(connection.call(code, &fields, &[])?.success("minimum or maximum offset of a queue")?.number("offset")? as u64)
}

fn pull(
    connection: &mut Connection,
    broker: &str,
    topic: &str,
    queue: i32,
    from: u64,
    events: &mut Vec<Event>,
) -> Result<u64> {
    let fields = pull_fields(topic, queue, from);
    let what = || format!("pull of {topic} queue {queue} of {broker} at {from}");
    let answer = connection.call(code::PULL, &fields, &[])?.success(&what())?;
    let next = answer.number("nextBeginOffset")? as u64;
    let records = wire::records(&answer.body).with_context(what)?;
    ensure!(next > from && !records.is_empty(), "{}: no progress, next {next}", what());
    for record in records {
        ensure!((record.topic.as_str(), record.queue) == (topic, queue), "{}: {record:?} came", what());
        events.push(Event::Final {
            t: monotonic_ns(),
            process: "final".into(),
            topic: record.topic,
            queue: queue_number(broker, queue),
            offset: record.queue_offset,
            id: payload::id(&record.body),
            hash: payload::hash(&record.body),
        });
    }
    Ok(next)
}

/// Header of a pull of up to 32 messages from an offset on.
pub fn pull_fields(topic: &str, queue: i32, from: u64) -> [(&'static str, String); 11] {
    const SUBSCRIPTION_IN_HEADER: i32 = 4;
    [
        ("consumerGroup", "tests-final".to_owned()),
        ("topic", topic.to_owned()),
        ("queueId", queue.to_string()),
        ("queueOffset", from.to_string()),
        ("maxMsgNums", "32".to_owned()),
        ("sysFlag", SUBSCRIPTION_IN_HEADER.to_string()),
        ("commitOffset", "0".to_owned()),
        ("suspendTimeoutMillis", "0".to_owned()),
        ("subscription", "*".to_owned()),
        ("subVersion", "0".to_owned()),
        ("expressionType", "TAG".to_owned()),
    ]
}

/// Reads the files in which the clients recorded their calls, and appends the current contents of
/// `topic` as `Final` events.
pub fn history(cluster: &Cluster, topic: &str, files: &[PathBuf]) -> Result<History> {
    let mut history = History::read(files)?;
    history.events.extend(drain(cluster, topic)?);
    Ok(history)
}

/// Sends a single message and returns how long its acknowledgement took.
pub fn lone_send(connection: &mut Connection, topic: &str, id: &str) -> Result<Duration> {
    let begin = Instant::now();
    connection
        .call(code::SEND_V2, &wire::send_fields("tests", topic, 0, ""), &payload::make(id, 1024))?
        .success("a lone send")?;
    Ok(begin.elapsed())
}

/// Creates `topic` in every Raft group.
///
/// # Errors
/// When a leader refuses to create the topic.
pub fn create_everywhere(cluster: &Cluster, topic: &str) -> Result<()> {
    cluster.brokers()?.iter().try_for_each(|broker| create_at(&cluster.await_leading(broker)?, topic, QUEUES))
}

/// Creates `topic` at the leader at `address`.
///
/// # Errors
/// When the leader refuses to create the topic.
pub fn create_at(address: &str, topic: &str, queues: i32) -> Result<()> {
    let queues = queues.to_string();
    let fields = [
        ("topic", topic),
        ("defaultTopic", "TBW102"),
        ("readQueueNums", &queues),
        ("writeQueueNums", &queues),
        ("perm", "6"),
        ("topicFilterType", "SINGLE_TAG"),
        ("order", "false"),
    ]
    .map(|(name, value)| (name, value.to_owned()));
    Connection::open(address)?.call(code::CREATE_TOPIC, &fields, &[])?.success("creating a topic").map(drop)
}
