//! Producer: sends messages and reports the outcome of each send.
//!
//! A send picks a queue and goes to the leader of its broker name, following leader changes until
//! the deadline. Every attempt sends the same message, with the same unique key. Ordered sends keep
//! at most one unacknowledged send per queue. Brokers list the producer from its first send on,
//! through the heartbeats of [`crate::membership`].

mod config;
mod detours;
mod lock_map;
mod new_topics;
mod prepared;
mod replies;
mod sending;
mod turn;

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use ledgermq_protocol::json::object_map::MessageQueue;
use ledgermq_protocol::message::recall::RecallHandle;
use ledgermq_protocol::message::tags::java_string_hash;
use ledgermq_protocol::remoting::command::{FLAG_ONEWAY, RemotingCommand};
use ledgermq_protocol::remoting::headers::send::{RecallMessage, RecallMessageResponse};
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use tokio::sync::{Mutex, Semaphore, SemaphorePermit};

use self::detours::Detours;
use self::lock_map::LockMap;
use self::new_topics::Progress;
use self::prepared::{Prepared, add_order_key};
use self::sending::by_hash;
use self::turn::Line;
use crate::core::{Ask, Core};
use crate::error::{CallError, Cause, ConfigError, MessageError, RecallError, SendError};
use crate::message::Message;
use crate::retry::Attempts;

pub use self::config::ProducerConfig;

/// Number of waiting lines in which ordered sends queue up, even before the topic's route is known.
/// The hash of a send's key selects its line. Keys in one line wait for each other, so there are
/// far more lines than a topic has queues.
const KEY_LANES: usize = 1_024;

/// When the producer has this many per-queue locks for ordered sends, it removes the unused ones.
const ORDER_LOCKS_MAX: usize = 65_536;

/// When the producer knows the creation progress of this many topics, it forgets the unused ones.
const NEW_TOPICS_MAX: usize = 4_096;

/// How durably an acknowledged message is stored. LedgerMQ always returns `Ok`. The other values
/// come from Apache RocketMQ, and also mean that the message is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum SendStatus {
    /// The message is stored as durably as the broker is configured to store it.
    Ok,
    /// The message is stored, but was not flushed to the leader's disk in time.
    FlushDiskTimeout,
    /// The message is stored, but was not replicated in time.
    FlushSlaveTimeout,
    /// The message is stored, but no replica was available to copy it.
    SlaveNotAvailable,
}

/// The broker's acknowledgement of a send.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SendReceipt {
    /// How durably the message is stored.
    pub status: SendStatus,
    /// The queue that stores the message.
    pub queue: MessageQueue,
    /// The message's offset in the queue. For a batch, the offset of the first message; the others
    /// follow consecutively. A delayed message gets another offset once it is due.
    pub queue_offset: i64,
    /// The broker-assigned id, which locates the record in the log. For a batch, the ids of all
    /// messages, joined by commas.
    pub offset_id: String,
    /// The message's unique key. For a batch, that of the first message.
    pub unique_key: String,
    /// For a delayed message, the handle with which [`Producer::recall`] can cancel it until it is
    /// due. `None` if the broker does not support recalls.
    pub recall_handle: Option<String>,
    /// Number of attempts that the send took. If above 1, the message may be stored more than once.
    pub attempts: u32,
}

/// Sends messages. Cheap to clone; all clones share queues, locks and limits.
#[derive(Debug, Clone)]
pub struct Producer {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    core: Arc<Core>,
    config: ProducerConfig,
    in_flight: Semaphore,
    /// Round-robin counter for sends that may go to any queue.
    turn: AtomicUsize,
    detours: Detours,
    /// The creation progress of each topic. A topic's lock is held while it is being created.
    new_topics: LockMap<String, Mutex<Progress>>,
    /// The waiting lines of ordered sends, selected by the key's hash. They keep sends with the
    /// same key in the order of their calls.
    lanes: Vec<Line>,
    /// A waiting line for each queue, which limits the queue to one unacknowledged ordered send.
    order: LockMap<MessageQueue, Line>,
}

impl Producer {
    pub(crate) fn new(core: Arc<Core>, config: ProducerConfig) -> Result<Self, ConfigError> {
        config.validate()?;
        core.membership.join_producer(&config.group);
        let in_flight = Semaphore::new(config.in_flight_max);
        let lanes = std::iter::repeat_with(Line::default).take(KEY_LANES).collect();
        let inner = Inner {
            core,
            config,
            in_flight,
            turn: AtomicUsize::new(0),
            detours: Detours::default(),
            new_topics: LockMap::new(NEW_TOPICS_MAX),
            lanes,
            order: LockMap::new(ORDER_LOCKS_MAX),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Returns the writable queues of `topic`, sorted in the same order for every client.
    ///
    /// # Cancel safety
    /// Cancel safe: the call changes nothing.
    ///
    /// # Errors
    /// [`CallError`] when the route is unavailable or has no writable queue.
    pub async fn queues(&self, topic: &str) -> Result<Vec<MessageQueue>, CallError> {
        let mut attempts = self.inner.core.attempts();
        Ok(self.inner.find_writable(topic, &mut attempts).await?.write_queues().to_vec())
    }

    /// Sends a message to the topic's queues in round-robin order. A failed attempt is retried on
    /// another broker name, if there is one. Later sends avoid a failed or slow broker name for 0.5
    /// to 10 s.
    ///
    /// # Cancel safety
    /// If the future is dropped, the outcome is unknown: the message may be stored, possibly a
    /// moment later. No further attempt is made, and the producer stays usable. To retry, send the
    /// same [`Message`] again, so that a duplicate has the same unique key.
    ///
    /// # Errors
    /// [`SendError`], which says whether the message may have been stored anyway.
    pub async fn send(&self, message: &Message) -> Result<SendReceipt, SendError> {
        let prepared = self.inner.prepare(message)?;
        let _running = self.inner.core.run();
        let attempts = self.inner.core.attempts();
        let _permit = self.inner.permit(&attempts).await?;
        self.inner.send_anywhere(prepared, attempts).await
    }

    /// Sends a message to the given queue. All retries use that queue too.
    ///
    /// # Cancel safety
    /// If the future is dropped, the outcome is unknown, as with [`Self::send`].
    ///
    /// # Errors
    /// As [`Self::send`].
    pub async fn send_to(&self, message: &Message, queue: &MessageQueue) -> Result<SendReceipt, SendError> {
        if queue.topic != message.topic() {
            return Err(MessageError::NoQueueChosen(message.topic().to_owned()).into());
        }
        let prepared = self.inner.prepare(message)?;
        let _running = self.inner.core.run();
        let mut attempts = self.inner.core.attempts();
        let _permit = self.inner.permit(&attempts).await?;
        let route = self.inner.writable(message.topic(), &mut attempts).await?;
        self.inner.send_pinned(prepared.on(&route), queue, attempts).await
    }

    /// Sends a message to the queue that `select` picks from the topic's queues. All retries use
    /// that queue too. A missing topic is created as in [`Self::send_ordered`].
    ///
    /// # Cancel safety
    /// If the future is dropped, the outcome is unknown, as with [`Self::send`].
    ///
    /// # Errors
    /// As [`Self::send`], and when `select` returns `None`.
    pub async fn send_select(
        &self,
        message: &Message,
        select: impl FnOnce(&[MessageQueue]) -> Option<&MessageQueue>,
    ) -> Result<SendReceipt, SendError> {
        let prepared = self.inner.prepare(message)?;
        let _running = self.inner.core.run();
        let mut attempts = self.inner.core.attempts();
        let _permit = self.inner.permit(&attempts).await?;
        let route = self.inner.complete_route(message.topic(), &mut attempts).await?;
        let queue = select(route.write_queues()).cloned();
        let queue = queue.ok_or_else(|| MessageError::NoQueueChosen(message.topic().to_owned()))?;
        self.inner.send_pinned(prepared.on(&route), &queue, attempts).await
    }

    /// Sends a message so that messages with the same `key` keep the order of these calls. They all
    /// go to one queue, chosen by the key's hash as in RocketMQ's official clients. Each send waits
    /// until the previous one is acknowledged or has failed. The deadline of a waiting send
    /// restarts whenever a send ahead of it is acknowledged.
    ///
    /// A key stays on its queue as long as the topic's queues do not change. A missing topic is
    /// therefore first created on all broker names, if automatic creation is allowed. Other
    /// producers of this library wait up to half a second for that creation. Create the topic
    /// beforehand if other libraries send to it, or if a failover may delay the creation.
    ///
    /// After an error whose outcome is unknown, the message may still be stored after later
    /// messages. If that matters, stop sending with this key.
    ///
    /// # Cancel safety
    /// A future that is dropped while it waits for its turn sends nothing. After that point it
    /// behaves like [`Self::send`]. The key's next message is then sent immediately, and may
    /// overtake the cancelled one.
    ///
    /// # Errors
    /// As [`Self::send`].
    pub async fn send_ordered(&self, message: &Message, key: &str) -> Result<SendReceipt, SendError> {
        let mut prepared = self.inner.prepare(message)?;
        add_order_key(&mut prepared.properties, key)?;
        self.inner.send_in_order(prepared, key).await
    }

    /// Sends several messages of one topic in one request. Either all are stored, consecutively in
    /// one queue, or none.
    ///
    /// # Cancel safety
    /// As [`Self::send`]; all messages are stored, or none.
    ///
    /// # Errors
    /// As [`Self::send`].
    pub async fn send_batch(&self, messages: &[Message]) -> Result<SendReceipt, SendError> {
        let prepared = Prepared::batch(messages, None)?;
        let _running = self.inner.core.run();
        let attempts = self.inner.core.attempts();
        let _permit = self.inner.permit(&attempts).await?;
        self.inner.send_anywhere(prepared, attempts).await
    }

    /// Like [`Self::send_batch`], but to the given queue.
    ///
    /// # Cancel safety
    /// As [`Self::send`]; all messages are stored, or none.
    ///
    /// # Errors
    /// As [`Self::send`].
    pub async fn send_batch_to(&self, messages: &[Message], queue: &MessageQueue) -> Result<SendReceipt, SendError> {
        let prepared = Prepared::batch(messages, None)?;
        if queue.topic != prepared.topic {
            return Err(MessageError::NoQueueChosen(prepared.topic.to_owned()).into());
        }
        let _running = self.inner.core.run();
        let mut attempts = self.inner.core.attempts();
        let _permit = self.inner.permit(&attempts).await?;
        let route = self.inner.writable(prepared.topic, &mut attempts).await?;
        self.inner.send_pinned(prepared.on(&route), queue, attempts).await
    }

    /// Like [`Self::send_batch`], but in order with the other messages of `key`, as in
    /// [`Self::send_ordered`]. This is much faster than sending many messages of one key singly.
    ///
    /// # Cancel safety
    /// As [`Self::send_ordered`]; all messages are stored, or none.
    ///
    /// # Errors
    /// As [`Self::send`].
    pub async fn send_batch_ordered(&self, messages: &[Message], key: &str) -> Result<SendReceipt, SendError> {
        self.inner.send_in_order(Prepared::batch(messages, Some(key))?, key).await
    }

    /// Sends a message once, to any queue, without asking for an acknowledgement. The message may
    /// be lost without any error.
    ///
    /// # Cancel safety
    /// Cancel safe: a future that is dropped before it completes has sent nothing.
    ///
    /// # Errors
    /// [`SendError`] when the message was certainly not sent.
    pub async fn send_oneway(&self, message: &Message) -> Result<(), SendError> {
        let prepared = self.inner.prepare(message)?;
        let _running = self.inner.core.run();
        let mut attempts = self.inner.core.attempts();
        let _permit = self.inner.permit(&attempts).await?;
        let route = self.inner.writable(message.topic(), &mut attempts).await?;
        let prepared = prepared.on(&route);
        let queue = self.inner.next_queue(&route, None);
        let Some(addr) = self.inner.core.leaders.choose(&queue.broker_name, 0, false) else {
            let cause = Cause::NoAddress { broker_name: queue.broker_name.clone() };
            self.inner.core.counters.send_failed();
            return Err(attempts.give_up(cause).into());
        };
        let mut request = self.inner.request(&prepared, queue);
        request.flag = FLAG_ONEWAY;
        let deadline = attempts.attempt_deadline(self.inner.core.config.attempt_timeout);
        let sent = self.inner.core.connections.oneway(&addr, request, deadline).await;
        sent.map_err(|error| {
            self.inner.core.counters.send_failed();
            SendError::Call(attempts.give_up(error.into()))
        })
    }

    /// Recalls a delayed message before it is due, so that no consumer receives it. `handle` is the
    /// [`recall_handle`](SendReceipt::recall_handle) of its receipt: a string that can be stored,
    /// and that any producer can use. Returns the message's unique key.
    ///
    /// If the send took more than one attempt, the brokers may hold several copies. From release
    /// 0.3.0 on, LedgerMQ drops all of them. The recall fails while a Raft group of the topic is
    /// down, and can then be repeated.
    ///
    /// # Cancel safety
    /// If the future is dropped, the message may have been recalled. A second recall is then
    /// refused as too late.
    ///
    /// # Errors
    /// [`RecallError`]. A refusal with ILLEGAL_OPERATION (604) means that it is too late: the
    /// message is being delivered, or was already recalled.
    pub async fn recall(&self, handle: &str) -> Result<String, RecallError> {
        let RecallHandle { topic, broker_name, .. } = RecallHandle::decode(handle)?;
        let core = &self.inner.core;
        let _running = core.run();
        let mut attempts = core.attempts();
        // The route itself is not needed: fetching it records the leader's address for the request.
        core.route(&topic, &attempts).await?;
        let header = RecallMessage {
            topic: topic.clone(),
            recall_handle: handle.to_owned(),
            producer_group: Some(self.inner.config.group.clone()),
        };
        let request = RemotingCommand::request(RequestCode::RECALL_MESSAGE, 0).with_header(&header);
        let timeout = core.config.attempt_timeout;
        let ask = Ask { broker_name: &broker_name, topic: Some(&topic), timeout, is_read: false };
        let retries = |code| matches!(code, ResponseCode::SYSTEM_ERROR | ResponseCode::SYSTEM_BUSY);
        let (addr, answer) = core.call(&ask, &request, &mut attempts, retries).await?;
        if answer.code != ResponseCode::SUCCESS {
            let (remark, outcome_unknown) = (answer.remark.unwrap_or_default(), attempts.outcome_unknown());
            return Err(CallError::Refused { addr, code: answer.code, remark, outcome_unknown }.into());
        }
        let header: Result<RecallMessageResponse, _> = answer.header();
        let header = header.map_err(|error| CallError::Malformed { addr, why: error.to_string() })?;
        Ok(header.msg_id)
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.core.membership.leave_producer(&self.config.group);
    }
}

impl Inner {
    async fn send_in_order(&self, prepared: Prepared<'_>, key: &str) -> Result<SendReceipt, SendError> {
        let _running = self.core.run();
        let mut attempts = self.core.attempts();
        // Join the key's waiting line before any other wait. Sends that wait for a topic's first
        // route wake in arbitrary order, which would reorder them.
        let lane = &self.lanes[java_string_hash(key).unsigned_abs() as usize % KEY_LANES];
        let in_lane = lane.turn(&mut attempts).await.inspect_err(|_| self.core.counters.send_failed())?;
        let route = self.complete_route(prepared.topic, &mut attempts).await?;
        let queue = by_hash(route.write_queues(), key).clone();
        // Lock order, to prevent deadlock: first the key's waiting line, then the queue's waiting
        // line, then the permit for a concurrent send.
        let line = self.order.lock_of(&queue);
        let at_queue = line.turn(&mut attempts).await.inspect_err(|_| self.core.counters.send_failed())?;
        let _permit = self.permit(&attempts).await?;
        let receipt = self.send_pinned(prepared.on(&route), &queue, attempts).await?;
        at_queue.acknowledged();
        in_lane.acknowledged();
        Ok(receipt)
    }

    /// Waits until the producer's limit of concurrent sends allows another one, at most until the
    /// send's deadline.
    async fn permit(&self, attempts: &Attempts) -> Result<SemaphorePermit<'_>, CallError> {
        match tokio::time::timeout_at(attempts.deadline(), self.in_flight.acquire()).await {
            Ok(permit) => Ok(permit.expect("the semaphore is never closed")),
            Err(_) => {
                self.core.counters.send_failed();
                Err(attempts.give_up(Cause::NoPlace { in_flight_max: self.config.in_flight_max }))
            }
        }
    }

    fn prepare<'a>(&self, message: &'a Message) -> Result<Prepared<'a>, MessageError> {
        Prepared::message(message, self.config.compress_from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::Client;
    use crate::config::ClientConfig;

    /// A send's wait at the limit of concurrent sends counts against its deadline. Otherwise, with
    /// no broker answering, callers would wait for many deadlines.
    #[tokio::test(start_paused = true)]
    async fn a_place_among_the_sends_is_waited_for_within_the_deadline() {
        let client = Client::new(ClientConfig::default()).unwrap();
        let producer = client.producer(ProducerConfig::new("PG").with_in_flight_max(1)).unwrap();
        let _under_way = producer.inner.in_flight.acquire().await.unwrap();
        let error = producer.send(&Message::new("TopicTest", "one too many")).await.unwrap_err();
        assert!(error.retry_is_safe() && !error.outcome_unknown(), "{error}");
        assert!(matches!(error, SendError::Call(CallError::GaveUp { cause: Cause::NoPlace { .. }, .. })));
    }
}
