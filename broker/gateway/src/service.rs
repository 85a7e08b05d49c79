//! Connects the transport to the functions that serve the calls. Each handler here decodes one type
//! of request, calls its function, and encodes the result.

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use ledgermq_grpc::pb::{self, Code};
use prost::{DecodeError, Message};
use tokio_stream::{Stream, StreamExt};
use tonic::Status;

use super::call::Call;
use super::failure::Failure;
use super::gateway::Gateway;
use super::response::{Messages, Response, encoded_failure};
use super::upload::UploadError;
use super::{ack, assignment, dead_letter, delivery, offsets, pull, recall, receive, route, send, transaction};

/// The future of a decoded request. Each handler's future is boxed at its own size, so a waiting
/// long poll does not pay for the size of a send.
type Answering<'a> = Result<Pin<Box<dyn Future<Output = Response> + Send + 'a>>, DecodeError>;

/// A function that serves an encoded request message.
pub(super) type Handler = for<'a> fn(&'a Arc<Gateway>, &'a Call, Bytes) -> Answering<'a>;

/// Defines the handlers of methods that have one response message.
macro_rules! unary {
    ($($handler:ident = $function:path;)*) => {
        $(pub(super) fn $handler<'a>(gateway: &'a Arc<Gateway>, call: &'a Call, request: Bytes) -> Answering<'a> {
            let request = Message::decode(request)?;
            Ok(Box::pin(async move { Response::one($function(gateway, call, request).await) }))
        })*
    };
}

unary! {
    query_route = route::query_route;
    query_assignment = assignment::query_assignment;
    heartbeat = super::heartbeat::heartbeat;
    notify_client_termination = super::heartbeat::notify_client_termination;
    send_message = send::send_message;
    end_transaction = transaction::end_transaction;
    recall_message = recall::recall_message;
    ack_message = ack::ack_message;
    change_invisible_duration = ack::change_invisible_duration;
    forward_to_dead_letter_queue = dead_letter::forward_message_to_dead_letter_queue;
    update_offset = offsets::update_offset;
    get_offset = offsets::get_offset;
    query_offset = offsets::query_offset;
    sync_lite_subscription = refuse_lite;
}

pub(super) fn receive_message<'a>(gateway: &'a Arc<Gateway>, call: &'a Call, request: Bytes) -> Answering<'a> {
    let request = pb::ReceiveMessageRequest::decode(request)?;
    Ok(Box::pin(async move { Response::stream(receive::response(gateway, call, &request).await) }))
}

pub(super) fn pull_message<'a>(gateway: &'a Arc<Gateway>, call: &'a Call, request: Bytes) -> Answering<'a> {
    let request = pb::PullMessageRequest::decode(request)?;
    Ok(Box::pin(async move {
        match pull::pull_message(gateway, call, request).await {
            Ok(frames) => Response::stream(delivery::finished(frames)),
            Err(failure) => Response::One(encoded_failure(failure)),
        }
    }))
}

/// Returns the node's side of a telemetry stream, whose encoded commands from the client are
/// `incoming`.
pub(super) fn telemetry(
    gateway: &Arc<Gateway>,
    call: Call,
    incoming: impl Stream<Item = Result<Bytes, UploadError>> + Send + 'static,
) -> Pin<Box<dyn Messages>> {
    let commands = incoming.map(|command| {
        let command = command.map_err(|error| match error {
            UploadError::Refused(failure) => Status::invalid_argument(failure.text),
            UploadError::Invalid(status) => status,
        })?;
        pb::TelemetryCommand::decode(command).map_err(|error| Status::internal(error.to_string()))
    });
    Box::pin(super::telemetry::telemetry(Arc::clone(gateway), call, commands))
}

async fn refuse_lite(
    _: &Gateway,
    _: &Call,
    _: pb::SyncLiteSubscriptionRequest,
) -> Result<pb::SyncLiteSubscriptionResponse, Failure> {
    Err(Failure::new(Code::Unsupported, "lite topics are not supported: use an ordinary topic with tags or a filter"))
}
