//! Keeps many sends in flight and collects their outcomes in input order.
//!
//! Each ordering key has at most one request in flight, so nothing of that key is sent after a
//! failure. Consecutive messages with the same key are sent as a batch. The copies from one queue
//! are sent in the same way.

use std::collections::VecDeque;

use anyhow::{Context, Result};
use ledgermq_actions::{Right, remedy};
use ledgermq_admin::extract::queue_for;
use ledgermq_client::{CallError, Message, MessageError, MessageQueue, Producer, SendError, SendReceipt};
use ledgermq_protocol::names;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::input::{BadLine, Entry, Order};
use super::tally::Tally;
use crate::identity::with_advice;
use crate::interrupt::Interrupt;

/// Maximum number of messages in a batch.
const BATCH_MESSAGES_MAX: usize = 256;

/// Maximum total size of the bodies in a batch.
const BATCH_BYTES_MAX: usize = 256 << 10;

/// The results of one send request: for each message, its line or argument number and its outcome.
/// Messages that were not sent are omitted.
type Outcomes = Vec<(u64, Result<SendReceipt, SendError>)>;

struct Request {
    order: Option<Order>,
    task: JoinHandle<Outcomes>,
}

/// Sends the input messages until the input ends, a send fails or a signal arrives. Receipts go to
/// `receipts`.
pub(super) async fn send_all(
    producer: &Producer,
    mut entries: mpsc::Receiver<Result<Entry, BadLine>>,
    in_flight_max: usize,
    receipts: mpsc::Sender<SendReceipt>,
    mut interrupt: Interrupt,
) -> Result<Tally> {
    let mut tally = Tally::default();
    let mut in_flight: VecDeque<Request> = VecDeque::new();
    let mut next: Option<Result<Entry, BadLine>> = None;
    loop {
        // Allow only one request in flight until a message has been stored, so that a wrong
        // address, topic or property causes only one failure.
        let has_room = in_flight.len() < if tally.has_stored() { in_flight_max } else { 1 };
        let is_free = |order: &Option<Order>| order.is_none() || in_flight.iter().all(|other| other.order != *order);
        match next.take() {
            _ if tally.has_failed() || interrupt.has_arrived() => {}
            Some(Ok(first)) if has_room && is_free(&first.order) => {
                let order = first.order.clone();
                let batch;
                (batch, next) = gather(first, &mut entries);
                in_flight.push_back(Request { order, task: tokio::spawn(send(producer.clone(), batch)) });
                continue;
            }
            Some(Err(bad)) if in_flight.is_empty() => tally.not_stored(bad.number, &bad.error),
            waits => next = waits,
        }
        let wants_entry = next.is_none() && !tally.has_failed();
        tokio::select! {
            biased;
            Some(entry) = next_entry(&mut entries, &mut interrupt), if wants_entry => next = Some(entry),
            Some(outcomes) = oldest(&mut in_flight) => {
                for (number, outcome) in outcomes? {
                    match outcome {
                        Ok(receipt) => {
                            tally.stored(number);
                            receipts.send(receipt).await.context("cannot print the send results")?;
                        }
                        Err(error) if error.outcome_unknown() => tally.unknown(number, &with_advice(&error.into())),
                        Err(error) => tally.not_stored(number, &with_advice(&error.into())),
                    }
                }
            }
            else => break,
        }
    }
    if interrupt.has_arrived() {
        tally.interrupted();
    }
    Ok(tally)
}

/// Returns the next input message, or `None` at the end of the input or after a signal. Cancel
/// safe.
async fn next_entry(
    entries: &mut mpsc::Receiver<Result<Entry, BadLine>>,
    interrupt: &mut Interrupt,
) -> Option<Result<Entry, BadLine>> {
    tokio::select! {
        biased;
        () = interrupt.wait() => None,
        entry = entries.recv() => entry,
    }
}

/// Waits for the outcomes of the oldest request. Returns `None` if there is no request. Cancel
/// safe.
async fn oldest(in_flight: &mut VecDeque<Request>) -> Option<Result<Outcomes>> {
    let outcomes = (&mut in_flight.front_mut()?.task).await;
    in_flight.pop_front();
    Some(outcomes.context("a send task failed"))
}

/// Builds a batch from `first` and the directly following input messages with the same ordering
/// key. Also returns the message that ended the batch.
fn gather(
    first: Entry,
    entries: &mut mpsc::Receiver<Result<Entry, BadLine>>,
) -> (Vec<Entry>, Option<Result<Entry, BadLine>>) {
    let mut bytes = first.message.body().len();
    let mut batch = vec![first];
    while batch[0].order.is_some() && batch.len() < BATCH_MESSAGES_MAX {
        match entries.try_recv().ok() {
            Some(Ok(entry))
                if entry.order == batch[0].order && bytes + entry.message.body().len() <= BATCH_BYTES_MAX =>
            {
                bytes += entry.message.body().len();
                batch.push(entry);
            }
            other => return (batch, other),
        }
    }
    (batch, None)
}

/// How a request finds its queue.
enum Way {
    AnyQueue,
    ByKey(String),
    To(MessageQueue),
}

impl Way {
    async fn of(producer: &Producer, order: Option<Order>, topic: &str) -> Result<Way, SendError> {
        match order {
            None => Ok(Way::AnyQueue),
            Some(Order::Key(key)) => Ok(Way::ByKey(key)),
            Some(Order::Queue(origin)) => {
                let queues = producer.queues(topic).await?;
                let queue = queue_for(&queues, &origin.broker_name, origin.queue_id);
                Ok(Way::To(queue.ok_or_else(|| MessageError::NoQueueChosen(topic.to_owned()))?.clone()))
            }
        }
    }
}

async fn send(producer: Producer, batch: Vec<Entry>) -> Outcomes {
    let order = batch[0].order.clone();
    let numbers: Vec<u64> = batch.iter().map(|entry| entry.number).collect();
    let (messages, _room): (Vec<Message>, Vec<_>) = batch.into_iter().map(|entry| (entry.message, entry.room)).unzip();
    let way = match Way::of(&producer, order, messages[0].topic()).await {
        Ok(way) => way,
        Err(error) => return vec![(numbers[0], Err(with_remedy(error, messages[0].topic())))],
    };
    if messages.len() > 1 {
        let sent = match &way {
            Way::AnyQueue => producer.send_batch(&messages).await,
            Way::ByKey(key) => producer.send_batch_ordered(&messages, key).await,
            Way::To(queue) => producer.send_batch_to(&messages, queue).await,
        };
        match sent {
            Ok(receipt) => return numbers.into_iter().zip(receipts_of(&receipt, &messages).map(Ok)).collect(),
            // Fall back to single sends, which may succeed where a batch is rejected: for delayed
            // messages, or under a low size limit.
            Err(SendError::Message(_) | SendError::Call(CallError::Refused { outcome_unknown: false, .. })) => {}
            Err(error) => return numbers.into_iter().map(|number| (number, Err(error.clone()))).collect(),
        }
    }
    let mut outcomes = Outcomes::new();
    for (number, message) in numbers.into_iter().zip(&messages) {
        let outcome = match &way {
            Way::AnyQueue => producer.send(message).await,
            Way::ByKey(key) => producer.send_ordered(message, key).await,
            Way::To(queue) => producer.send_to(message, queue).await,
        };
        let has_failed = outcome.is_err();
        outcomes.push((number, outcome.map_err(|error| with_remedy(error, message.topic()))));
        if has_failed {
            break;
        }
    }
    outcomes
}

/// Makes a refusal suggest `Pub`. A name server cannot know why a client asks for a route.
fn with_remedy(mut error: SendError, topic: &str) -> SendError {
    if let SendError::Call(call) = &mut error {
        remedy::complete_call(call, &[Right::topic(if names::is_retry_topic(topic) { "Sub" } else { "Pub" }, topic)]);
    }
    error
}

/// Derives a receipt for each message from the receipt of its batch.
fn receipts_of(batch: &SendReceipt, messages: &[Message]) -> impl Iterator<Item = SendReceipt> {
    let mut offset_ids = batch.offset_id.split(',');
    let mut common = batch.clone();
    common.offset_id = String::new();
    (batch.queue_offset..).zip(messages).map(move |(queue_offset, message)| {
        let mut receipt = common.clone();
        receipt.queue_offset = queue_offset;
        receipt.offset_id = offset_ids.next().unwrap_or_default().to_owned();
        receipt.unique_key = message.unique_key().to_owned();
        receipt
    })
}
