//! The readers of a drill, one per queue. A live pass tails the queues while messages are sent, and
//! a final pass reads every queue from start to end. Everything read is recorded unchanged for the
//! verifier.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use ledgermq_client::{MessageQueue, PullConsumer};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::body;
use super::history::{Clock, Identity, Pass, Read, RecorderHandle};
use super::promises::Awaited;
use super::session::GROUP;
use crate::failure::{Failure, Outcome};
use crate::grpc::GrpcClient;

/// Maximum number of messages per pull.
const PULL_MAX: u32 = 256;

/// How long a tailing pull waits for a message.
const TAIL_WAIT: Duration = Duration::from_millis(500);

/// Time without progress after which a reader fails. It is longer than any failover.
const STUCK_AFTER: Duration = Duration::from_secs(60);

/// Pause after a failed pull, so that the readers do not spin while all nodes are down.
const FAILED_PAUSE: Duration = Duration::from_millis(10);

/// The result of a pull.
struct Pulled {
    /// Each message's queue offset, and the identity that the drill wrote into its body. The
    /// identity is `None` for a message that no drill has sent.
    messages: Vec<(i64, Option<Identity>)>,
    next_offset: i64,
}

/// State shared by a drill's reader tasks, one per queue.
#[derive(Clone)]
pub(crate) struct Readers {
    /// A consumer that retries by itself, which is safe for reads.
    pub(crate) consumer: PullConsumer,
    /// The client that pulls instead of `consumer`, if the readers use gRPC.
    pub(crate) grpc: Option<GrpcClient>,
    /// The queues, indexed by queue number.
    pub(crate) queues: Arc<Vec<MessageQueue>>,
    /// The drill's clock.
    pub(crate) clock: Clock,
    /// Number of messages read so far in the current reading pass.
    pub(crate) read: Arc<AtomicU64>,
    /// Set of the messages that must still arrive, if the drill tracks them. Each message that is
    /// read is removed from the set.
    pub(crate) awaited: Option<Arc<Awaited>>,
}

impl Readers {
    /// Tails all queues until `sent` signals the end of sending and everything has been read.
    pub(crate) async fn tail(self, lines: RecorderHandle<Read>, sent: watch::Receiver<bool>) -> Result<()> {
        self.run(Pass::Live, lines, sent).await
    }

    /// Reads all queues once, from the first message to the end.
    pub(crate) async fn read_all(self, lines: RecorderHandle<Read>) -> Result<()> {
        let (_end, sent) = watch::channel(true);
        self.run(Pass::Final, lines, sent).await
    }

    async fn run(self, pass: Pass, lines: RecorderHandle<Read>, sent: watch::Receiver<bool>) -> Result<()> {
        let mut readers = JoinSet::new();
        for number in 0..self.queues.len() {
            readers.spawn(self.clone().read_queue(pass, number, lines.clone(), sent.clone()));
        }
        drop(lines);
        while let Some(ended) = readers.join_next().await {
            ended.context("a reader task failed")??;
        }
        Ok(())
    }

    async fn read_queue(
        self,
        pass: Pass,
        number: usize,
        lines: RecorderHandle<Read>,
        sent: watch::Receiver<bool>,
    ) -> Result<()> {
        let queue = &self.queues[number];
        let number = u32::try_from(number).context("the drill's topic has too many queues")?;
        // Always start at offset 0, so that messages missing from the front of the queue are
        // noticed.
        let mut next = 0;
        let mut end = None;
        let mut progress = Instant::now();
        loop {
            ensure!(sent.has_changed().is_ok(), "the drill ended before the reader had finished");
            if end.is_none() && *sent.borrow() {
                end = self.end_of(queue, &mut progress).await?;
            }
            if end.is_some_and(|end| next >= end) {
                return Ok(());
            }
            let wait = if end.is_some() { Duration::ZERO } else { TAIL_WAIT };
            match self.pull(queue, next, wait).await {
                Ok(pulled) => {
                    let at_ns = self.clock.now_ns();
                    // While the drill still sends, do not treat an empty pull as a stuck reader:
                    // the drill may send nothing to this queue.
                    if end.is_none() || !pulled.messages.is_empty() {
                        progress = Instant::now();
                    }
                    self.read.fetch_add(pulled.messages.len() as u64, Ordering::Relaxed);
                    for (offset, id) in pulled.messages {
                        let queue_offset = u64::try_from(offset).with_context(|| {
                            format!("queue {number} returned a message with the negative offset {offset}")
                        })?;
                        if let (Some(awaited), Some(id)) = (&self.awaited, id) {
                            awaited.came(id);
                        }
                        lines.record(Read { pass, at_ns, queue: number, queue_offset, id }).await?;
                    }
                    if pulled.next_offset == next && end.is_some() {
                        // The pull returned nothing although the queue's end is not reached. The
                        // serving replica has not applied the remaining messages yet, so wait
                        // briefly.
                        tokio::time::sleep(Duration::from_millis(5)).await;
                    }
                    next = pulled.next_offset;
                }
                Err(failure) if failure.outcome == Outcome::Denied => return Err(failure.error),
                Err(failure) => {
                    tracing::debug!(%failure, queue = number, "a pull failed and will be retried");
                    tokio::time::sleep(FAILED_PAUSE).await;
                }
            }
            if progress.elapsed() > STUCK_AFTER {
                bail!(
                    "queue {number} cannot be read beyond offset {next} ({pass:?} read pass), although its end \
                     offset is {end:?}: no message arrived for {} s",
                    STUCK_AFTER.as_secs()
                );
            }
        }
    }

    async fn pull(&self, queue: &MessageQueue, offset: i64, wait: Duration) -> Result<Pulled, Failure> {
        let Some(grpc) = &self.grpc else {
            let pulled = self.consumer.pull(queue, offset, PULL_MAX, wait).await?;
            let messages = pulled
                .messages
                .iter()
                .map(|message| (message.queue_offset(), message.body().ok().and_then(|body| body::decode(&body))));
            return Ok(Pulled { messages: messages.collect(), next_offset: pulled.next_offset });
        };
        let (messages, next_offset) = grpc.pull(GROUP, queue, offset, PULL_MAX, wait).await?;
        let messages = messages.into_iter().map(|message| {
            let offset = message.system_properties.and_then(|properties| properties.queue_offset);
            (offset.unwrap_or(-1), body::decode(&message.body))
        });
        Ok(Pulled { messages: messages.collect(), next_offset })
    }

    /// Returns the exact end offset of a queue, or `None` if the query fails.
    async fn end_of(&self, queue: &MessageQueue, progress: &mut Instant) -> Result<Option<i64>> {
        match self.consumer.max_offset(queue).await {
            Ok(end) => {
                *progress = Instant::now();
                Ok(Some(end))
            }
            Err(error) if error.is_denied() => Err(error.into()),
            Err(error) => {
                tracing::debug!(%error, "cannot get the end of a queue; will retry");
                Ok(None)
            }
        }
    }
}
