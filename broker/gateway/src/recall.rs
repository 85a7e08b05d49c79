//! RecallMessage: cancels a delayed message before it is delivered.
//!
//! A recall handle names the Raft group, the due time and the message id, so any node can serve the
//! call.

use std::sync::Arc;

use ledgermq_grpc::pb;
use ledgermq_protocol::message::recall::RecallHandle;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::send::RecallMessage;
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;

use super::call::Call;
use super::failure::Failure;
use super::gateway::Gateway;
use super::handle::{self, Handles, Kind, group_of};
use super::names;

/// Converts the recall handle of a Remoting send to the recall handle for a gRPC producer.
pub(super) fn seal(handles: &Handles, remoting_handle: &str) -> Option<String> {
    let RecallHandle { topic, due_ms, unique_key, .. } = RecallHandle::decode(remoting_handle).ok()?;
    Some(handles.seal(Kind::Recall, &[&topic], &format!("{due_ms}:{unique_key}")))
}

/// Recalls a delayed message. Responds with success only once the message can never be delivered.
pub(super) async fn recall_message(
    gateway: &Arc<Gateway>,
    call: &Call,
    request: pb::RecallMessageRequest,
) -> Result<pb::RecallMessageResponse, Failure> {
    let topic = names::topic(request.topic.as_ref())?;
    let name = group_of(Kind::Recall, &request.recall_handle)?;
    let Some(group) = gateway.group(name) else { return gateway.pass_on(name, call, request.clone()).await };
    let payload = handle::open(group.handles().await?, Kind::Recall, &[topic], &request.recall_handle)?;
    let fields = payload.split_once(':').and_then(|(due_ms, id)| Some((due_ms.parse().ok()?, id.to_owned())));
    let (due_ms, unique_key) = fields.ok_or_else(|| handle::invalid(Kind::Recall))?;
    let handle = RecallHandle { topic: topic.to_owned(), broker_name: name.to_owned(), due_ms, unique_key };
    let header = RecallMessage { topic: topic.to_owned(), recall_handle: handle.encode(), producer_group: None };
    let command = RemotingCommand::request(RequestCode::RECALL_MESSAGE, 0).with_header(&header);
    let answer = group.exchange(call, command).await?.command;
    match answer.code {
        ResponseCode::SUCCESS => {
            Ok(pb::RecallMessageResponse { status: Some(pb::Status::ok()), message_id: handle.unique_key })
        }
        // The code and the start of the text are those of RocketMQ's proxy.
        ResponseCode::ILLEGAL_OPERATION => {
            Err(Failure::internal("recall failed, timestamp invalid: the message is delivered or recalled already"))
        }
        _ => Err(Failure::of_response(&answer)),
    }
}
