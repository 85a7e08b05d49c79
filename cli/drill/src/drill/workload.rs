//! The senders of a drill: many ordering keys in parallel, each with one message in flight.
//!
//! A key's next message is sent only after the previous one is acknowledged, however many retries
//! that takes. This is why the key's order is guaranteed. Every attempt is recorded in the history
//! before it starts and after it ends.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use ledgermq_client::{Message, MessageQueue};
use tokio::task::JoinSet;

use super::body;
use super::history::{Clock, Event, Identity, RecorderHandle};
use super::load::{Load, messages_of};
use crate::failure::Outcome;
use crate::sender::{Sender, Stored};

/// Initial pause before a retry. It is short because most failovers take less than a second.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(5);

/// Longest pause before a retry, which bounds how much the drill adds to a measured outage.
const RETRY_PAUSE_MAX: Duration = Duration::from_millis(50);

/// Time after which an unacknowledged message ends the drill.
const GIVE_UP_AFTER: Duration = Duration::from_secs(60);

/// State shared by the senders of a drill.
pub(crate) struct Workload {
    /// Id of the drill run.
    pub(crate) run: u64,
    /// Topic to send to.
    pub(crate) topic: String,
    /// The queues, indexed by queue number.
    pub(crate) queues: Vec<MessageQueue>,
    /// Number of ordering keys.
    pub(crate) keys: u32,
    /// Number of messages over all keys.
    pub(crate) messages: u64,
    /// Body size in bytes.
    pub(crate) size: usize,
    /// A sender that makes one attempt per send, so that every attempt is recorded and every stored
    /// copy of a message can be traced to one.
    pub(crate) sender: Sender,
    /// The drill's clock.
    pub(crate) clock: Clock,
    /// How many messages the senders have sent, and how many they may send so far. The fault script
    /// holds messages back, so that each fault hits under load.
    pub(crate) load: Arc<Load>,
}

impl Workload {
    /// Sends all messages of the workload. Returns when the last one is acknowledged.
    pub(crate) async fn send_all(self, history: RecorderHandle<Event>) -> Result<()> {
        let shared = Arc::new(self);
        let mut senders = JoinSet::new();
        for key in 0..shared.keys {
            let sender = KeySender { shared: Arc::clone(&shared), history: history.clone(), key };
            senders.spawn(sender.run());
        }
        drop(history);
        while let Some(ended) = senders.join_next().await {
            // The first failure stops all senders: dropping the set aborts the others.
            ended.context("a sender task failed")??;
        }
        Ok(())
    }
}

struct KeySender {
    shared: Arc<Workload>,
    history: RecorderHandle<Event>,
    key: u32,
}

impl KeySender {
    async fn run(self) -> Result<()> {
        let queue_index = self.key as usize % self.shared.queues.len();
        let numbers: HashMap<&MessageQueue, u32> = self.shared.queues.iter().zip(0..).collect();
        let queue = &self.shared.queues[queue_index];
        let load = &self.shared.load;
        let part = load.part(&queue.broker_name).context(
            "the queue belongs to a broker name for which the drill \
            has planned no messages",
        )?;
        for seq in 0..messages_of(self.key, self.shared.keys, self.shared.messages) {
            if !part.may_send().await {
                return Ok(());
            }
            self.send_one(seq, queue, &numbers).await?;
            load.count(part);
        }
        Ok(())
    }

    /// Retries until the message is acknowledged. Every attempt sends the same message with the
    /// same unique key.
    async fn send_one(&self, seq: u64, queue: &MessageQueue, numbers: &HashMap<&MessageQueue, u32>) -> Result<()> {
        let (run, key) = (self.shared.run, self.key);
        let message =
            Message::new(self.shared.topic.clone(), body::encode(Identity { run, key, seq }, self.shared.size));
        let began = Instant::now();
        let mut pause = RETRY_PAUSE_MIN;
        for attempt in 0.. {
            let at_ns = self.shared.clock.now_ns();
            self.history.record(Event::Invoke { run, at_ns, key, seq, attempt, queue: numbers[queue] }).await?;
            let sent = self.shared.sender.send_to(&message, queue).await;
            let at_ns = self.shared.clock.now_ns();
            let failure = match sent {
                Ok(stored) => return self.acknowledged(seq, attempt, at_ns, stored, numbers).await,
                Err(failure) => failure,
            };
            let error = failure.to_string();
            let event = match failure.outcome {
                Outcome::Denied => return Err(failure.error),
                Outcome::Unknown => Event::Info { run, at_ns, key, seq, attempt, error },
                Outcome::Refused => Event::Fail { run, at_ns, key, seq, attempt, error },
            };
            self.history.record(event).await?;
            if began.elapsed() > GIVE_UP_AFTER {
                bail!(
                    "message {seq} of key {key} was not acknowledged within {} s: {failure}",
                    GIVE_UP_AFTER.as_secs()
                );
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(RETRY_PAUSE_MAX);
        }
        unreachable!("the loop ends only by an acknowledgement or a timeout")
    }

    async fn acknowledged(
        &self,
        seq: u64,
        attempt: u32,
        at_ns: u64,
        stored: Stored,
        numbers: &HashMap<&MessageQueue, u32>,
    ) -> Result<()> {
        let (run, key) = (self.shared.run, self.key);
        let Some(queue) = numbers.get(&stored.queue) else {
            bail!(
                "message {seq} of key {key} was acknowledged in {:?}, which is not a queue of the topic",
                stored.queue
            );
        };
        let queue_offset = u64::try_from(stored.queue_offset).with_context(|| {
            format!("message {seq} of key {key} was acknowledged with the negative offset {}", stored.queue_offset)
        })?;
        let msg_id = stored.id;
        self.history.record(Event::Ok { run, at_ns, key, seq, attempt, queue: *queue, queue_offset, msg_id }).await
    }
}
