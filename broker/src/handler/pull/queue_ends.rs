//! GET_MAX_OFFSET, GET_MIN_OFFSET, GET_EARLIEST_MSG_STORETIME and SEARCH_OFFSET_BY_TIMESTAMP: a
//! queue's first and last offsets, its earliest store time, and its offset at a given time.
//!
//! Clients use these values to decide where to start consuming, so only the leader responds, after
//! a quorum has confirmed its leadership.

use std::sync::Arc;

use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::offset::{
    Boundary, EarliestStoreTime, EarliestStoreTimeResponse, MaxOffset, MinOffset, OffsetResponse, SearchOffset,
};
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::stamp::Refusal;
use ledgermq_state::tables::Topic;

use crate::connection::responder::Responder;
use crate::handler::answer::{Handled, answer_from_disk, confirm_leader, success};
use crate::handler::parse::header;
use crate::reading::checks::topic_named;
use crate::reading::time::{Precision, first_offset_since, store_time};
use crate::replica::Replica;

/// The store time that is reported for a queue without messages.
pub(crate) const NO_MESSAGE_MS: i64 = -1;

/// Responds with a queue's maximum offset, minimum offset, earliest store time, or offset at a
/// given time.
pub async fn queue_ends(replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    confirm_leader(&replica).await?;
    // A search by time may have to read the log from disk.
    answer_from_disk(move || answer_from_state(&replica, &request)).await
}

fn answer_from_state(replica: &Replica, request: &RemotingCommand) -> Handled {
    let offset = match request.code {
        RequestCode::GET_MAX_OFFSET => {
            let asked: MaxOffset = header(request)?;
            let (topic, queue) = queue_of(replica, &asked.topic, asked.queue_id)?;
            topic.next_offset(queue)
        }
        RequestCode::GET_MIN_OFFSET => {
            let asked: MinOffset = header(request)?;
            let (topic, queue) = queue_of(replica, &asked.topic, asked.queue_id)?;
            topic.min_offset(queue)
        }
        RequestCode::GET_EARLIEST_MSG_STORETIME => {
            let asked: EarliestStoreTime = header(request)?;
            let (topic, queue) = queue_of(replica, &asked.topic, asked.queue_id)?;
            let timestamp_ms = first_store_time(replica, &topic, queue)?.unwrap_or(NO_MESSAGE_MS);
            return Ok(success().with_header(&EarliestStoreTimeResponse { timestamp_ms }));
        }
        _ => {
            let asked: SearchOffset = header(request)?;
            let (topic, queue) = queue_of(replica, &asked.topic, asked.queue_id)?;
            offset_at(replica, &topic, queue, asked.timestamp_ms, asked.boundary)?
        }
    };
    Ok(success().with_header(&OffsetResponse { offset: offset as i64 }))
}

fn queue_of(replica: &Replica, topic: &str, queue_id: i32) -> Result<(Arc<Topic>, u32), Refusal> {
    let found = topic_named(replica, topic)?;
    let queue = u32::try_from(queue_id).map_err(|_| {
        Refusal::new(ResponseCode::INVALID_PARAMETER, format!("queue id {queue_id} of topic {topic} is negative"))
    })?;
    Ok((found, queue))
}

/// Finds the offset in a queue that corresponds to a store time, given in ms since 1970. The upper
/// boundary is the last message stored at or before that time, or 0 if all are newer.
pub(crate) fn offset_at(
    replica: &Replica,
    topic: &Topic,
    queue: u32,
    timestamp_ms: i64,
    boundary: Boundary,
) -> Result<u64, Refusal> {
    let since = |time_ms: i64| first_offset_since(replica, (topic, queue), time_ms.max(0) as u64, Precision::Exact);
    match boundary {
        Boundary::Lower => since(timestamp_ms),
        Boundary::Upper => {
            let later = since(timestamp_ms.saturating_add(1))?;
            Ok(if later > topic.min_offset(queue) { later - 1 } else { 0 })
        }
    }
}

/// Returns the store time of a queue's first message in ms since 1970, or `None` if the queue is
/// empty.
pub(crate) fn first_store_time(replica: &Replica, topic: &Topic, queue: u32) -> Result<Option<i64>, Refusal> {
    let mut first = topic.min_offset(queue);
    loop {
        let found = store_time(replica, topic, queue, first)?;
        let now = topic.min_offset(queue);
        // Retry if retention deleted the queue's first message during the read, which shows as a
        // higher minimum offset.
        if found.is_some() || now == first {
            return Ok(found);
        }
        first = now;
    }
}
