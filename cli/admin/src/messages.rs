//! Reads stored messages: by id, or from a place in a topic's queues. [`Admin`] finds them by key.
//!
//! [`Admin`]: ledgermq_client::Admin::messages_with_key

use std::time::Duration;

use ledgermq_client::{FoundMessage, MessageQueue, PullConsumer, PullConsumerConfig};
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::response_code::ResponseCode;

use crate::cluster::Cluster;
use crate::error::{Error, Result};

/// Maximum number of messages per pull request.
const PULL_MAX: u32 = 64;

/// Looks up a message in `topic` by its unique key or offset id.
pub async fn by_id(cluster: &Cluster, topic: &str, id: &str) -> Result<FoundMessage> {
    match cluster.admin.message(topic, id).await {
        Err(error) if error.code() == Some(ResponseCode::QUERY_NOT_FOUND) => {
            Err(Error::NoMessage { topic: topic.to_owned(), id: id.to_owned() })
        }
        found => Ok(found?),
    }
}

/// The place in a queue at which reading starts.
#[derive(Debug, Clone, Copy)]
pub enum Start {
    /// At the oldest retained message.
    Oldest,
    /// At this queue offset.
    Offset(i64),
    /// At the first message stored at or after this time, in ms since 1970.
    TimeMs(i64),
}

/// Which messages of a topic to read.
#[derive(Debug, Clone)]
pub struct Wanted {
    /// The only broker name to read, if any.
    pub broker_name: Option<String>,
    /// The id of the only queue to read on each broker name, if any.
    pub queue: Option<i32>,
    /// Where to start in each queue.
    pub start: Start,
    /// Maximum number of messages.
    pub max: u32,
}

/// Reads messages from the queues of a topic, oldest first.
pub async fn browse(cluster: &Cluster, topic: &str, wanted: &Wanted) -> Result<Vec<FoundMessage>> {
    let reader = reader(cluster)?;
    let mut queues = reader.queues(topic).await?;
    queues.retain(|queue| wanted.broker_name.as_ref().is_none_or(|name| *name == queue.broker_name));
    queues.retain(|queue| wanted.queue.is_none_or(|id| id == queue.queue_id));
    if queues.is_empty() {
        return Err(Error::NoQueue(topic.to_owned()));
    }
    let mut found = Vec::new();
    for queue in &queues {
        let from = match wanted.start {
            Start::Oldest => reader.min_offset(queue).await?,
            Start::Offset(offset) => offset,
            Start::TimeMs(time_ms) => reader.offset_at(queue, time_ms).await?,
        };
        found.extend(read(&reader, queue, from, i64::MAX, wanted.max).await?);
    }
    // Each queue returned up to `max` messages: keep the oldest `max` overall.
    found.sort_by_key(|it| (it.message.store_timestamp_ms(), it.message.physical_offset()));
    found.truncate(wanted.max as usize);
    Ok(found)
}

/// Returns a pull consumer in the consumer group that RocketMQ's tools use.
pub(crate) fn reader(cluster: &Cluster) -> Result<PullConsumer> {
    let config = PullConsumerConfig::new(names::TOOLS_CONSUMER_GROUP);
    cluster.client.pull_consumer(config).map_err(Error::NoReader)
}

/// Reads up to `max` messages of a queue, from offset `from` up to but excluding `to`, or to the
/// queue's end.
pub(crate) async fn read(
    reader: &PullConsumer,
    queue: &MessageQueue,
    from: i64,
    to: i64,
    max: u32,
) -> Result<Vec<FoundMessage>> {
    let mut found = Vec::new();
    let mut next = from;
    while found.len() < max as usize && next < to {
        let left = (max - found.len() as u32).min(PULL_MAX);
        let pulled = reader.pull(queue, next, left, Duration::ZERO).await?;
        if pulled.messages.is_empty() && pulled.next_offset <= next {
            break;
        }
        next = pulled.next_offset;
        let wanted = pulled.messages.into_iter().filter(|message| message.queue_offset() < to);
        found.extend(wanted.map(|message| FoundMessage { broker_name: queue.broker_name.clone(), message }));
    }
    Ok(found)
}
