//! `ledgermq admin message resend`: sends a stored message again, to all consumer groups or to one.

use anyhow::{Context, Result};
use clap::Args;
use ledgermq_client::{FoundMessage, Message, Producer, ProducerConfig, ReceivedMessage, SendReceipt};
use ledgermq_protocol::message::properties::name;
use ledgermq_protocol::names;
use serde_json::json;

use super::message::by_id;
use super::session::Session;
use crate::terminal::say;

/// Producer group used for resent messages.
const PRODUCER_GROUP: &str = "ledgermq-resend";

/// Properties that brokers and clients set for the original delivery. A resent message must not
/// inherit them.
const DELIVERY_PROPERTIES: &[&str] = &[
    name::UNIQ_KEY,
    name::WAIT,
    name::DELAY,
    name::TIMER_DELAY_SEC,
    name::TIMER_DELAY_MS,
    name::TIMER_DELIVER_MS,
    name::TIMER_OUT_MS,
    name::RETRY_TOPIC,
    name::REAL_TOPIC,
    name::REAL_QID,
    name::TRAN_MSG,
    name::PGROUP,
    name::TRANSACTION_CHECK_TIMES,
    name::CHECK_IMMUNITY_TIME_IN_SECONDS,
    name::TRANSACTION_ID,
    name::MIN_OFFSET,
    name::MAX_OFFSET,
    name::ORIGIN_MESSAGE_ID,
    name::RECONSUME_TIME,
    name::MAX_RECONSUME_TIMES,
    name::POP_CK,
    name::FIRST_POP_TIME,
    name::MSG_REGION,
    name::TRACE_ON,
    name::CLUSTER,
    name::DLQ_ORIGIN_TOPIC,
    name::DLQ_ORIGIN_MESSAGE_ID,
    name::INNER_NUM,
    name::INNER_BASE,
    name::CRC32,
];

/// Arguments of `admin message resend`.
#[derive(Debug, Clone, Args)]
pub(super) struct ResendArgs {
    /// Message IDs: the unique keys set by the producer, or the offset IDs assigned by the broker
    #[arg(required = true)]
    ids: Vec<String>,
    /// Topic of the messages
    #[arg(short, long)]
    topic: String,
    /// Resend to this consumer group only [default: all groups]
    #[arg(short, long)]
    group: Option<String>,
}

/// Runs the subcommand.
pub(super) async fn run(session: &Session, args: &ResendArgs) -> Result<()> {
    let again = Resender::new(session, args.group.clone())?;
    let mut sent = Vec::new();
    for id in &args.ids {
        let found = by_id(session, &args.topic, id).await?;
        let receipt = again.send(&found).await?;
        if !session.json {
            say(format_args!(
                "{id} is sent again to {}, its id is {}",
                again.destination(&found),
                again.id(&found, &receipt)
            ));
        }
        sent.push(json!({"id": id, "sent_as": again.id(&found, &receipt), "offset_id": receipt.offset_id}));
    }
    if session.json {
        say(json!(sent));
    }
    Ok(())
}

/// Producer that resends stored messages.
pub(super) struct Resender {
    producer: Producer,
    /// The only consumer group to resend to, or `None` for all groups.
    group: Option<String>,
}

impl Resender {
    pub(super) fn new(session: &Session, group: Option<String>) -> Result<Self> {
        Ok(Self { producer: session.cluster.client.producer(ProducerConfig::new(PRODUCER_GROUP))?, group })
    }

    pub(super) async fn send(&self, found: &FoundMessage) -> Result<SendReceipt> {
        let message = copy(&found.message, self.group.as_deref())?;
        // A gRPC consumer polls only the broker names that have its topic. So a copy for one group
        // stays with the original, if the retry topic is there.
        let retry_queues = match self.group {
            Some(_) => self.producer.queues(message.topic()).await.unwrap_or_default(),
            None => Vec::new(),
        };
        let sent = match retry_queues.iter().find(|queue| queue.broker_name == found.broker_name) {
            Some(queue) => self.producer.send_to(&message, queue).await,
            None => self.producer.send(&message).await,
        };
        sent.with_context(|| format!("cannot resend message {}", found.message.id()))
    }

    fn destination(&self, found: &FoundMessage) -> String {
        match &self.group {
            Some(group) => format!("group {group}"),
            None => format!("topic {}", first_topic(&found.message)),
        }
    }

    /// Returns the id under which consumers see the resent message.
    fn id(&self, found: &FoundMessage, receipt: &SendReceipt) -> String {
        if self.group.is_some() { found.message.id().into_owned() } else { receipt.unique_key.clone() }
    }
}

/// Returns the topic from which a retried or dead-lettered message was consumed. For any other
/// message, returns its own topic: an application may have forwarded it with stale properties.
pub(super) fn first_topic(message: &ReceivedMessage) -> &str {
    let first = message.property(name::RETRY_TOPIC).or_else(|| message.property(name::DLQ_ORIGIN_TOPIC));
    first.filter(|_| names::is_group_topic(message.topic())).unwrap_or(message.topic())
}

/// Builds the copy to send. Without `group`, it is a new message in the original topic. With
/// `group`, it keeps its id and goes to that group's retry topic.
fn copy(original: &ReceivedMessage, group: Option<&str>) -> Result<Message> {
    let body = original.body().context("cannot decompress the body")?.into_owned();
    let topic = first_topic(original);
    let message = match group {
        None => Message::new(topic, body),
        Some(group) => {
            let id = original.id();
            let origin = original.property(name::ORIGIN_MESSAGE_ID).map_or_else(|| original.offset_id(), str::to_owned);
            Message::new(names::retry_topic(group), body)
                .with_property(name::UNIQ_KEY, id)
                .with_property(name::RETRY_TOPIC, topic)
                .with_property(name::ORIGIN_MESSAGE_ID, origin)
        }
    };
    let kept = original.properties().filter(|(name, _)| !DELIVERY_PROPERTIES.contains(name));
    Ok(kept.fold(message.with_flag(original.flag()), |message, (name, value)| message.with_property(name, value)))
}
