//! PullMessage: reads one queue from an offset that the consumer manages itself.
//!
//! ```text
//! response stream:  status, one frame for each message, the offset of the next pull
//! ```
//! The leader serves the pull. Only the leader can complete an offset reset, or tell that an offset
//! lies beyond the end of the queue.

use std::sync::Arc;

use ledgermq_broker::connection::records::split_records;
use ledgermq_broker::reading::filter::has_tag_of;
use ledgermq_grpc::pb::pull_message_response::Content;
use ledgermq_grpc::pb::{self, Code};
use ledgermq_protocol::extension::code;
use ledgermq_protocol::heartbeat::TYPE_TAG;
use ledgermq_protocol::message::tags;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::pull::{FLAG_SUBSCRIPTION, FLAG_SUSPEND, PullMessage, PullMessageResponse};
use ledgermq_protocol::remoting::response_code::ResponseCode;

use super::call::Call;
use super::delivery::{self, Frame};
use super::failure::Failure;
use super::gateway::Gateway;
use super::offsets::Queue;
use super::{names, receive};

impl Frame for pb::PullMessageResponse {
    fn message(&mut self) -> Option<&mut pb::Message> {
        match &mut self.content {
            Some(Content::Message(message)) => Some(message),
            _ => None,
        }
    }
}

/// Waits for messages, and returns the frames of the response. [`delivery::finished`] must be
/// applied to the frames.
///
/// A pull without messages has the status OK. After ILLEGAL_OFFSET, the last frame has the offset
/// at which the consumer must continue.
pub(super) async fn pull_message(
    gateway: &Arc<Gateway>,
    call: &Call,
    request: pb::PullMessageRequest,
) -> Result<Vec<pb::PullMessageResponse>, Failure> {
    let queue = Queue::of(request.message_queue.as_ref())?;
    let consumer_group = names::group(request.group.as_ref())?;
    let (expression_type, expression) = receive::filter(request.filter_expression.as_ref())?;
    let Some(group) = gateway.group(queue.broker) else {
        return Box::pin(gateway.pass_on(queue.broker, call, request.clone())).await;
    };
    let pull = RemotingCommand::request(code::LEDGER_PULL_AT_LEADER, 0).with_header(&PullMessage {
        consumer_group: consumer_group.to_owned(),
        topic: queue.topic.to_owned(),
        queue_id: queue.id,
        queue_offset: request.offset,
        max_msg_nums: request.batch_size,
        sys_flag: FLAG_SUBSCRIPTION | FLAG_SUSPEND,
        commit_offset: 0,
        suspend_timeout_ms: receive::poll_ms(request.long_polling_timeout.as_ref(), call.time_left())?,
        subscription: Some(expression.to_owned()),
        sub_version: 0,
        expression_type: Some(expression_type.to_owned()),
        max_msg_bytes: None,
    });
    let answer = group.exchange(call, names::in_namespace(pull, request.group.as_ref())).await?;
    let header = answer.command.header::<PullMessageResponse>();
    let next_offset = header.map_err(|_| Failure::of_response(&answer.command))?.next_begin_offset;
    let status = if answer.command.code == ResponseCode::PULL_OFFSET_MOVED {
        let cause = answer.command.remark.as_deref().unwrap_or_default();
        let text = format!("cannot pull at offset {} ({cause}): continue at offset {next_offset}", request.offset);
        pb::Status::new(Code::IllegalOffset, text)
    } else {
        pb::Status::ok()
    };
    let mut records = split_records(answer.slices);
    // The Remoting pull handler compares only the hashes of tags, so the tags themselves are
    // compared here.
    if expression_type == TYPE_TAG && !tags::is_all(expression) {
        records.retain(|record| has_tag_of(expression, record));
    }
    let mut contents = vec![Content::Status(status)];
    let topic = request.message_queue.as_ref().and_then(|queue| queue.topic.clone()).unwrap_or_default();
    for record in &records {
        contents.push(Content::Message(delivery::stored(record, topic.clone())?));
    }
    contents.push(Content::NextOffset(next_offset));
    Ok(contents.into_iter().map(|content| pb::PullMessageResponse { content: Some(content) }).collect())
}
