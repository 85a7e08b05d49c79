//! PEEK_MESSAGE: reads a group's next messages without popping them.

use std::sync::Arc;

use bytes::Bytes;
use ledgermq_protocol::message::tags::TagFilter;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::pop::{ANY_QUEUE, MESSAGES_MAX, PeekMessage, PopMessageResponse};
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::filter::Filter;
use ledgermq_state::stamp::Refusal;

use super::look::{BYTES_MAX, PopQuery, look};
use crate::connection::responder::{NO_ROOM_FOR_ANSWER, Responder};
use crate::handler::parse::header;
use crate::reading::checks::{queue_of, readable};
use crate::replica::Replica;

/// Responds with the messages that the next pops would get.
pub async fn peek(replica: Arc<Replica>, request: RemotingCommand, responder: Responder) {
    let (messages, rest) = match found(&replica, &request, &responder).await {
        Ok(found) => found,
        Err(refusal) => return responder.refuse(refusal),
    };
    let code = if messages.is_empty() { ResponseCode::PULL_NOT_FOUND } else { ResponseCode::SUCCESS };
    let header = PopMessageResponse {
        popped_ms: replica.log.clock_ms() as i64,
        invisible_ms: 0,
        revive_queue_id: 0,
        rest_num: rest as i64,
        start_offset_info: None,
        msg_offset_info: None,
        order_count_info: None,
    };
    let answer = responder.command(code).with_header(&header);
    responder.send_slices(answer, messages);
}

/// Returns the peeked messages and the number of messages that remain after them.
async fn found(
    replica: &Arc<Replica>,
    request: &RemotingCommand,
    responder: &Responder,
) -> Result<(Vec<Bytes>, u64), Refusal> {
    let peek: PeekMessage = header(request)?;
    replica.catch_up().await;
    let topic = readable(replica, &peek.topic)?;
    let queue = (peek.queue_id != ANY_QUEUE).then(|| queue_of(&topic, peek.queue_id)).transpose()?;
    let messages_max = peek.max_msg_nums.clamp(1, MESSAGES_MAX) as usize;
    let asked = Arc::new(PopQuery {
        group: peek.consumer_group.as_str().into(),
        topic,
        queue,
        filter: Arc::new(Filter::Tags(TagFilter::All)),
        exact_tags: None,
        member_filters: Vec::new(),
        messages_max,
        ordered: false,
        attempt: 0,
        tries_max: u32::MAX,
        only_again: false,
        retried_topic: None,
        account: Some(Arc::clone(&responder.connection().answers)),
    });
    let (mut messages, mut bytes, mut rest) = (Vec::new(), 0, 0);
    for queue in asked.queues(0) {
        let left = messages_max - messages.len().min(messages_max);
        if left == 0 || bytes >= BYTES_MAX {
            break;
        }
        let found = look(replica, &asked, queue, left).await?;
        if found.lacks_room && messages.is_empty() {
            return Err(Refusal::new(ResponseCode::SYSTEM_BUSY, NO_ROOM_FOR_ANSWER));
        }
        if found.lacks_room {
            break;
        }
        bytes += found.bytes();
        rest += asked.topic.next_offset(queue).saturating_sub(found.to);
        messages.extend(found.again.into_iter().chain(found.fresh).map(|(_, record)| record));
    }
    Ok((messages, rest))
}
