//! Reads stored messages: by id or key, or from a place in a queue.

use std::time::Duration;

use ledgermq_client::{CallError, FoundMessage, MessageQueue, PullConsumer};
use ledgermq_protocol::message::id::parse_offset_id;
use ledgermq_protocol::remoting::response_code::ResponseCode;

use crate::cluster::Cluster;
use crate::error::{Error, Result};
use crate::search::reader;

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

/// Returns the messages of `topic` with this id or key, newest first, and whether there may be
/// more.
pub async fn by_id_or_key(cluster: &Cluster, topic: &str, text: &str, max: u32) -> Result<(Vec<FoundMessage>, bool)> {
    let (found, omissions) = cluster.admin.search_key(topic, text, 0..=i64::MAX, max).await?;
    if !found.is_empty() || parse_offset_id(text).is_err() {
        return Ok((found, !omissions.is_empty()));
    }
    match cluster.admin.message(topic, text).await {
        Ok(found) => Ok((vec![found], false)),
        Err(error @ CallError::GaveUp { .. }) => Err(error.into()),
        // The id names no message, or a message of another topic.
        Err(_) => Ok((Vec::new(), false)),
    }
}

/// Returns the message at an offset of a queue, unless retention has deleted it.
pub async fn at(cluster: &Cluster, queue: &MessageQueue, offset: i64) -> Result<Option<FoundMessage>> {
    Ok(read(&reader(cluster, None)?, queue, offset, offset.saturating_add(1), 1).await?.pop())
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
