//! Exercises further guarantees while a drill injects faults. Consumer offsets never go back.
//! Delayed messages arrive once and never early. Consumers receive every committed transaction and
//! none that was rolled back.
//!
//! ```text
//! offsets: commit, then ask ──────────────► history.jsonl
//! delayed and transactional sends ─┬──────► history.jsonl ─┐
//!                                  └─ topic ─ reader ─► later.jsonl ─► verifier
//! ```
//! The traffic that tests offsets, delayed messages and transactions is light compared with the
//! drill's main load of ordered messages. Its messages use a separate topic.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ledgermq_client::{
    Client, Decision, Message, MessageQueue, NewTopic, ProducerConfig, PullConsumer, PullConsumerConfig,
    ReceivedMessage, SendError, SendReceipt, TransactionProducer,
};
use ledgermq_net::wait::Wait;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};

use super::body;
use super::history::{Clock, Event, Fate, Identity, Read, RecorderHandle};
use super::readers::Readers;
use super::session::GROUP;

/// Value of the key field in the bodies of the drill's delayed messages. No ordering key is this
/// large.
pub(crate) const DELAYED_KEY: u32 = u32::MAX;

/// Value of the key field in the bodies of the drill's transactional messages.
pub(crate) const TRANSACTION_KEY: u32 = u32::MAX - 1;

/// Body size in bytes.
const SIZE: usize = 64;

/// Pause between two sends of delayed or transactional messages, and between two offset commits.
const PAUSE: Duration = Duration::from_millis(40);

/// Longest delay of the drill's delayed messages, in ms.
const DELAY_MAX_MS: u64 = 3_000;

/// Seconds after which a broker asks the producer about an undecided transaction.
const ASKED_AFTER: &str = "1";

/// Timeout at the end of a drill, for outstanding messages and for a last successful send.
const FINISH_TIMEOUT: Duration = Duration::from_secs(60);

/// Inputs of the tasks that exercise offsets, delayed messages and transactions.
pub(crate) struct Promises {
    /// Id of the drill run.
    pub(crate) run: u64,
    /// The drill's clock.
    pub(crate) clock: Clock,
    /// A client that retries failed requests.
    pub(crate) client: Client,
    /// Queues of the drill's main topic, indexed by queue number. The drill commits consumer
    /// offsets for them, to check that offsets never go back.
    pub(crate) queues: Vec<MessageQueue>,
    /// Whether the drill forces a fail-over.
    pub(crate) loses_site: bool,
}

/// Handles of the drill's running tasks that test offsets, delayed messages and transactions.
pub(crate) struct Running {
    stop: watch::Sender<bool>,
    senders: JoinSet<Result<()>>,
    reader: JoinHandle<Result<()>>,
    all_sent: watch::Sender<bool>,
    pub(crate) awaited: Arc<Awaited>,
    /// The producer of the transactional messages. It is kept alive to answer the brokers'
    /// transaction checks until the drill ends.
    _transactions: TransactionProducer,
}

/// The delayed and transactional messages that were acknowledged but have not reached the consumer
/// yet. A message is removed once it arrives, so that this set's growth is not mistaken for a
/// memory leak in the client library.
#[derive(Debug, Default)]
pub(crate) struct Awaited(Mutex<Unmatched>);

#[derive(Debug, Default)]
struct Unmatched {
    /// Messages that were acknowledged but not read yet.
    sent: HashSet<Identity>,
    /// Messages that were read before their acknowledgement, or read twice.
    early: HashSet<Identity>,
}

impl Awaited {
    /// Records that a message was acknowledged.
    fn sent(&self, id: Identity) {
        let halves = &mut *self.0.lock();
        if !halves.early.remove(&id) {
            halves.sent.insert(id);
        }
    }

    /// Records that a consumer received a message.
    pub(crate) fn came(&self, id: Identity) {
        let halves = &mut *self.0.lock();
        if !halves.sent.remove(&id) {
            halves.early.insert(id);
        }
    }

    /// Whether every acknowledged message has arrived.
    fn is_over(&self) -> bool {
        self.0.lock().sent.is_empty()
    }
}

/// Returns the final decision for a transaction: every fourth is rolled back.
fn decision(seq: u64) -> Decision {
    if seq % 4 == 3 { Decision::Rollback } else { Decision::Commit }
}

/// Returns the producer's first decision for transaction `seq`. Every eighth transaction is left
/// undecided, so that the broker has to check back.
fn first_decision(seq: u64) -> Decision {
    if seq % 8 == 5 { Decision::Open } else { decision(seq) }
}

async fn answer_check(message: ReceivedMessage) -> Decision {
    let id = message.body().ok().and_then(|body| body::decode(&body));
    id.map_or(Decision::Open, |id| decision(id.seq))
}

/// Returns the consumer group whose offsets the drill checks.
fn offsets_group() -> String {
    format!("{GROUP}-offsets")
}

/// Moves the checked offsets to the ends of `queues`. Otherwise the topic's deletion would count as
/// a loss of that consumer group, and raise an alert.
pub(crate) async fn commit_ends(client: &Client, queues: &[MessageQueue]) -> Result<()> {
    let consumer = client.pull_consumer(PullConsumerConfig::new(offsets_group()))?;
    for queue in queues {
        // After a fail-over, a queue's first commit becomes a reset. The broker then ignores
        // commits until a pull from there, so such a queue needs a second round.
        for _round in 0..2 {
            let offset = consumer.committed_offset(queue).await?.unwrap_or(0);
            consumer.pull(queue, offset, 1, Duration::ZERO).await?;
            consumer.commit_offset(queue, consumer.max_offset(queue).await?).await?;
        }
    }
    Ok(())
}

impl Promises {
    /// Returns the topic of the delayed and transactional messages.
    pub(crate) fn topic(&self) -> String {
        format!("drill-{:016x}-later", self.run)
    }

    /// Creates the topic and starts the senders and the reader.
    pub(crate) async fn start(self, history: RecorderHandle<Event>, later: RecorderHandle<Read>) -> Result<Running> {
        let topic = self.topic();
        self.client
            .admin()
            .create_topic(&NewTopic::new(&topic, 2))
            .await
            .context("cannot create the topic for delayed and transactional messages")?;
        let consumer = self.client.pull_consumer(PullConsumerConfig::new(GROUP))?;
        let awaited = Arc::new(Awaited::default());
        let queues = Arc::new(
            consumer.queues(&topic).await.context("the topic for delayed and transactional messages has no route")?,
        );
        let (clock, read) = (self.clock, Arc::default());
        let readers = Readers { consumer, grpc: None, queues, clock, read, awaited: Some(Arc::clone(&awaited)) };
        let (all_sent, ended) = watch::channel(false);
        let (stop, stopped) = watch::channel(false);
        let (reads_last, mut faults_ended) = (self.loses_site, stopped.clone());
        let reader = tokio::spawn(async move {
            // Across a forced fail-over, the reader would skip the offsets that are used again.
            faults_ended.wait_for(|has_ended| *has_ended || !reads_last).await?;
            readers.tail(later, ended).await
        });

        let group = format!("{GROUP}-{:016x}", self.run);
        let transactions = self.client.transaction_producer(ProducerConfig::new(group), answer_check)?;
        let shared = Arc::new(self);
        let sender = |stopped: &watch::Receiver<bool>| Sender {
            shared: Arc::clone(&shared),
            topic: topic.clone(),
            history: history.clone(),
            awaited: Arc::clone(&awaited),
            stopped: stopped.clone(),
            until: None,
        };
        let mut senders = JoinSet::new();
        senders.spawn(sender(&stopped).delayed());
        senders.spawn(sender(&stopped).transactions(transactions.clone()));
        senders.spawn(sender(&stopped).offsets());
        Ok(Running { stop, senders, reader, all_sent, awaited, _transactions: transactions })
    }
}

impl Running {
    /// Stops the senders and waits for all outstanding messages, up to a timeout. The verifier
    /// reports any that are missing.
    pub(crate) async fn finish(mut self) -> Result<()> {
        let _ = self.stop.send(true);
        while let Some(ended) = self.senders.join_next().await {
            ended.context("a sender task failed")??;
        }
        let mut wait = Wait::up_to(FINISH_TIMEOUT, "the outstanding messages");
        while !self.awaited.is_over() && wait.pause().await.is_ok() {}
        let _ = self.all_sent.send(true);
        (&mut self.reader).await.context("a reader task failed")?
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.reader.abort();
    }
}

struct Sender {
    shared: Arc<Promises>,
    topic: String,
    history: RecorderHandle<Event>,
    awaited: Arc<Awaited>,
    stopped: watch::Receiver<bool>,
    /// Deadline for the last send, set once the sender is told to stop.
    until: Option<Instant>,
}

impl Sender {
    fn message(&self, key: u32, seq: u64) -> Message {
        Message::new(&self.topic, body::encode(Identity { run: self.shared.run, key, seq }, SIZE))
    }

    /// Pauses briefly, then returns whether the sender was told to stop.
    async fn is_stopped(&mut self) -> bool {
        tokio::time::timeout(PAUSE, self.stopped.wait_for(|stopped| *stopped)).await.is_ok()
    }

    /// Pauses, then returns whether to send another delayed or transactional message.
    ///
    /// After being told to stop, the sender continues until one more message is acknowledged or a
    /// timeout passes. The drill requires that last acknowledgement. Otherwise a cluster that
    /// rejects all such messages would pass, because it loses none.
    async fn should_continue(&mut self, acknowledged: bool) -> bool {
        if !self.is_stopped().await {
            return true;
        }
        let Some(until) = self.until else {
            self.until = Some(Instant::now() + FINISH_TIMEOUT);
            return true;
        };
        if acknowledged || Instant::now() >= until {
            return false;
        }
        tokio::time::sleep(PAUSE).await;
        true
    }

    async fn delayed(mut self) -> Result<()> {
        let producer = self.shared.client.producer(ProducerConfig::new(GROUP))?;
        let mut acknowledged = false;
        for seq in 0.. {
            if !self.should_continue(acknowledged).await {
                break;
            }
            let delay_ms = 200 + seq * 577 % (DELAY_MAX_MS - 200);
            let message = self.message(DELAYED_KEY, seq).with_delay(Duration::from_millis(delay_ms));
            let from_ns = self.shared.clock.now_ns();
            let sent = producer.send(&message).await;
            self.note(from_ns, Fate::Delayed(delay_ms), seq, sent.as_ref()).await?;
            acknowledged = sent.is_ok();
        }
        Ok(())
    }

    async fn transactions(mut self, producer: TransactionProducer) -> Result<()> {
        let mut acknowledged = false;
        for seq in 0.. {
            if !self.should_continue(acknowledged).await {
                break;
            }
            let message = self.message(TRANSACTION_KEY, seq);
            let message = message.with_property("CHECK_IMMUNITY_TIME_IN_SECONDS", ASKED_AFTER);
            let fate = if decision(seq) == Decision::Commit { Fate::Committed } else { Fate::RolledBack };
            let from_ns = self.shared.clock.now_ns();
            let sent = producer.send(&message, async { first_decision(seq) }).await;
            self.note(from_ns, fate, seq, sent.as_ref().map(|(receipt, _)| receipt)).await?;
            acknowledged = sent.is_ok();
        }
        Ok(())
    }

    async fn note(&self, from_ns: u64, fate: Fate, seq: u64, sent: Result<&SendReceipt, &SendError>) -> Result<()> {
        let copies_max = match sent {
            Ok(receipt) => Some(receipt.attempts),
            Err(error) if error.outcome_unknown() => None,
            Err(_) => Some(0),
        };
        if sent.is_ok() && fate != Fate::RolledBack {
            let key = if matches!(fate, Fate::Delayed(_)) { DELAYED_KEY } else { TRANSACTION_KEY };
            self.awaited.sent(Identity { run: self.shared.run, key, seq });
        }
        let (run, at_ns, acknowledged) = (self.shared.run, self.shared.clock.now_ns(), sent.is_ok());
        self.history.record(Event::Later { run, from_ns, at_ns, fate, seq, copies_max, acknowledged }).await
    }

    /// Repeatedly queries a queue's consumer offset and then commits a higher one. Each commit is
    /// thus checked only in the next round, which gives a faulty broker time to lose it.
    async fn offsets(mut self) -> Result<()> {
        let consumer = self.shared.client.pull_consumer(PullConsumerConfig::new(offsets_group()))?;
        for queue in &self.shared.queues {
            // Pull once, only to make the broker create the consumer group.
            let _ = consumer.pull(queue, 0, 1, Duration::ZERO).await;
        }
        let count = self.shared.queues.len();
        // Commit an offset only once in each even-numbered queue, so that a lost commit is noticed.
        // In the other queues, a later commit can hide that the broker lost an earlier one.
        let mut is_done = vec![false; count];
        for turn in 0_i64.. {
            // Always run the loop at least once: a drill fails if it never exercised consumer
            // offsets.
            if self.is_stopped().await && turn > 0 {
                break;
            }
            let number = turn as usize % count;
            self.ask_offset(&consumer, number).await?;
            if is_done[number] {
                continue;
            }
            let offset = turn / count as i64 + 1;
            if self.commit_offset(&consumer, number, offset).await? {
                is_done[number] = number.is_multiple_of(2);
            }
        }
        // Now that the faults are over, offset requests must succeed. Otherwise a cluster that
        // fails every such request would pass the drill, because it never returned a wrong offset.
        for number in 0..count {
            let mut works = self.ask_offset(&consumer, number).await?;
            // Test a final offset commit on just one queue of each broker name.
            // After a fail-over, the verifier trusts only a queue's second commit.
            for _ in 0..=u8::from(self.shared.loses_site) {
                if !works || self.shared.queues[number].queue_id != 0 {
                    break;
                }
                // Commit the queue's end offset: it is the highest valid offset, and differs from
                // the earlier commits.
                works = match consumer.max_offset(&self.shared.queues[number]).await {
                    Ok(end) => {
                        self.commit_offset(&consumer, number, end).await? && self.ask_offset(&consumer, number).await?
                    }
                    Err(_) => false,
                };
            }
            let queue = &self.shared.queues[number];
            ensure!(
                works,
                "{} no longer serves requests to commit or query the offsets of consumer groups",
                queue.broker_name
            );
        }
        Ok(())
    }

    /// Commits an offset and records it. Returns whether the broker confirmed the commit.
    async fn commit_offset(&self, consumer: &PullConsumer, number: usize, offset: i64) -> Result<bool> {
        let (run, clock) = (self.shared.run, self.shared.clock);
        let from_ns = clock.now_ns();
        if consumer.commit_offset(&self.shared.queues[number], offset).await.is_err() {
            return Ok(false);
        }
        let (at_ns, queue) = (clock.now_ns(), u32::try_from(number)?);
        self.history.record(Event::Offset { run, from_ns, at_ns, queue, offset, committed: true }).await?;
        Ok(true)
    }

    /// Queries an offset and records it. Returns whether the query succeeded.
    async fn ask_offset(&self, consumer: &PullConsumer, number: usize) -> Result<bool> {
        let (run, clock) = (self.shared.run, self.shared.clock);
        let from_ns = clock.now_ns();
        let Ok(told) = consumer.committed_offset(&self.shared.queues[number]).await else { return Ok(false) };
        let (at_ns, offset, queue) = (clock.now_ns(), told.unwrap_or(0), u32::try_from(number)?);
        self.history.record(Event::Offset { run, from_ns, at_ns, queue, offset, committed: false }).await?;
        if self.shared.loses_site {
            // After the reset of a fail-over, the broker ignores commits until a pull from there.
            return Ok(consumer.pull(&self.shared.queues[number], offset, 1, Duration::ZERO).await.is_ok());
        }
        Ok(true)
    }
}
