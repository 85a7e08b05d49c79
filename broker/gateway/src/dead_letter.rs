//! ForwardMessageToDeadLetterQueue: a FIFO push consumer gives up on a message after its last local
//! attempt.

use std::sync::Arc;

use ledgermq_broker::handler::pop::receipts::Receipts;
use ledgermq_broker::replica::handles::Kind;
use ledgermq_grpc::pb::{self, Code};
use ledgermq_protocol::extension::code;

use super::call::Call;
use super::failure::Failure;
use super::gateway::Gateway;
use super::handle::group_of;
use super::receipt::{Receipt, Subscription};

/// Moves a message to its consumer group's dead-letter topic.
///
/// Clients repeat this call endlessly until it succeeds. It therefore also succeeds, without an
/// effect, if the message is gone or has a newer receipt.
pub(super) async fn forward_message_to_dead_letter_queue(
    gateway: &Arc<Gateway>,
    call: &Call,
    request: pb::ForwardMessageToDeadLetterQueueRequest,
) -> Result<pb::ForwardMessageToDeadLetterQueueResponse, Failure> {
    let of = Subscription::of(request.group.as_ref(), request.topic.as_ref())?;
    let broker = group_of(Kind::Receipt, &request.receipt_handle)?;
    let response = match gateway.group(broker) {
        Some(group) => {
            let receipt = Receipt::open(group.handles().await?, of, &request.receipt_handle)?;
            of.authorize_retry(gateway, call, receipt)?;
            let receipts = Receipts { receipts: vec![receipt.pop], invisible_ms: 0 };
            match group.ask(call, of.request(code::LEDGER_DEAD_LETTER, receipt.is_retry, &receipts)).await {
                Err(failure) if failure.code != Code::TopicNotFound => return Err(failure),
                _ => pb::ForwardMessageToDeadLetterQueueResponse { status: Some(pb::Status::ok()) },
            }
        }
        None => Box::pin(gateway.pass_on(broker, call, request.clone())).await?,
    };
    gateway.renewals.remove(&request.receipt_handle);
    Ok(response)
}
