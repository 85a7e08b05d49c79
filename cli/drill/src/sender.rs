//! Sends the messages of a drill or benchmark, over Remoting or gRPC.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use anyhow::anyhow;
use ledgermq_client::{Message, MessageQueue, Producer, SendStatus};

use crate::failure::{Failure, Outcome};
use crate::grpc::{GrpcClient, message_group_of};

/// Number of attempts of a gRPC send to any queue, as in the official clients.
const GRPC_ATTEMPTS: u32 = 3;

/// A producer of either protocol.
#[derive(Clone)]
pub(crate) enum Sender {
    Remoting(Producer),
    Grpc(Arc<GrpcSender>),
}

/// A gRPC client, and the queues of its topic.
pub(crate) struct GrpcSender {
    client: GrpcClient,
    /// For each queue: its position when the queues are sorted by broker name and queue id, and a
    /// FIFO message group that the brokers hash to that queue.
    queues: BTreeMap<MessageQueue, (usize, OnceLock<String>)>,
    /// The broker name of each queue. Sends that may go to any queue use these names in turn.
    broker_names: Vec<String>,
    turn: AtomicUsize,
}

/// The location at which the broker has stored an acknowledged message.
pub(crate) struct Stored {
    pub(crate) queue: MessageQueue,
    pub(crate) queue_offset: i64,
    /// The message id in the broker's response.
    pub(crate) id: String,
}

impl Sender {
    /// Creates a gRPC sender. `queues` must be all writable queues of the client's topic.
    pub(crate) fn grpc(client: GrpcClient, queues: &[MessageQueue]) -> Sender {
        let mut sorted = queues.to_vec();
        sorted.sort_by(|a, b| (a.queue_id, &a.broker_name).cmp(&(b.queue_id, &b.broker_name)));
        let broker_names = sorted.iter().map(|queue| queue.broker_name.clone()).collect();
        sorted.sort_by(|a, b| (&a.broker_name, a.queue_id).cmp(&(&b.broker_name, b.queue_id)));
        let queues = sorted.into_iter().enumerate().map(|(index, queue)| (queue, (index, OnceLock::new()))).collect();
        Sender::Grpc(Arc::new(GrpcSender { client, queues, broker_names, turn: AtomicUsize::new(0) }))
    }

    /// Sends one message to any queue, with retries. Returns the number of attempts.
    pub(crate) async fn send(&self, message: &Message) -> Result<u32, Failure> {
        match self {
            Sender::Remoting(producer) => Ok(producer.send(message).await?.attempts),
            Sender::Grpc(grpc) => grpc.send(std::slice::from_ref(message)).await,
        }
    }

    /// Sends a batch to any queue, with retries. Returns the number of attempts.
    pub(crate) async fn send_batch(&self, messages: &[Message]) -> Result<u32, Failure> {
        match self {
            Sender::Remoting(producer) => Ok(producer.send_batch(messages).await?.attempts),
            Sender::Grpc(grpc) => grpc.send(messages).await,
        }
    }

    /// Sends one message to the given queue. A gRPC sender makes a single attempt.
    pub(crate) async fn send_to(&self, message: &Message, queue: &MessageQueue) -> Result<Stored, Failure> {
        let receipt = match self {
            Sender::Remoting(producer) => producer.send_to(message, queue).await?,
            Sender::Grpc(grpc) => return grpc.send_to(message, queue).await,
        };
        if receipt.status != SendStatus::Ok {
            return Err(Failure::new(
                Outcome::Unknown,
                anyhow!(
                    "the message was stored, but not as promised: the \
                broker answered with send status {:?}",
                    receipt.status
                ),
            ));
        }
        Ok(Stored { queue: receipt.queue, queue_offset: receipt.queue_offset, id: receipt.offset_id })
    }
}

impl GrpcSender {
    async fn send(&self, messages: &[Message]) -> Result<u32, Failure> {
        let (mut attempts, mut may_be_stored) = (0, false);
        loop {
            attempts += 1;
            let broker_name = &self.broker_names[self.turn.fetch_add(1, Ordering::Relaxed) % self.broker_names.len()];
            let Err(failure) = self.client.send(broker_name, messages, None).await else { return Ok(attempts) };
            may_be_stored |= failure.outcome == Outcome::Unknown;
            match failure.outcome {
                Outcome::Denied => return Err(failure),
                _ if attempts < GRPC_ATTEMPTS => {}
                _ if may_be_stored => return Err(Failure::new(Outcome::Unknown, failure.error)),
                _ => return Err(failure),
            }
        }
    }

    /// Sends one message to the given queue. A gRPC request cannot name a queue, so the message
    /// gets a message group that the brokers hash to that queue.
    async fn send_to(&self, message: &Message, queue: &MessageQueue) -> Result<Stored, Failure> {
        let Some((index, message_group)) = self.queues.get(queue) else {
            return Err(Failure::new(Outcome::Refused, anyhow!("{queue:?} is not a queue of the sender's topic")));
        };
        let message_group = message_group.get_or_init(|| message_group_of(*index, self.queues.len()));
        let entry = self.client.send(&queue.broker_name, std::slice::from_ref(message), Some(message_group)).await?;
        Ok(Stored { queue: queue.clone(), queue_offset: entry.offset, id: entry.message_id })
    }
}
