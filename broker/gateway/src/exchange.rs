//! The future of one gRPC call: reads the request, lets the service answer it, and queues the
//! response. If the client cancels the call, the future is dropped at once.

use std::sync::Arc;

use ledgermq_broker::connection::multiplexed::Outbox;
use ledgermq_grpc::pb::Code;
use tokio::sync::SemaphorePermit;
use tokio::time::sleep_until;
use tonic::Status;

use super::call::Call;
use super::failure::Failure;
use super::gateway::Gateway;
use super::metrics::Counted;
use super::open_calls::CallFuture;
use super::reply::Reply;
use super::response::Response;
use super::rpc::{Kind, Rpc};
use super::service::{self, Handler};
use super::upload::{Upload, UploadError};

/// A call's part of the node's limit on open calls, and of their metric.
type Held<'a> = (Option<SemaphorePermit<'a>>, Counted<'a>);

/// Returns the future that serves a call to its end. The call's sender is already identified.
pub(super) fn serve<'a>(
    gateway: &'a Arc<Gateway>,
    rpc: &'static Rpc,
    call: Call,
    upload: Box<Upload>,
    mut reply: Reply<'a>,
    held: Held<'a>,
) -> CallFuture<'a> {
    let Some(handler) = rpc.handler else {
        let commands = service::telemetry(gateway, call, upload.commands());
        return Box::pin(async move {
            reply.send(Response::Stream(commands)).await;
            drop(held);
        });
    };
    Box::pin(async move {
        let outbox = reply.outbox();
        let expired = async {
            match call.deadline {
                Some(deadline) => sleep_until(deadline).await,
                None => std::future::pending().await,
            }
        };
        let response = tokio::select! {
            biased;
            response = answer(gateway, rpc.kind, handler, &call, outbox, upload) => response,
            () = expired => Err(Failure::new(Code::ProxyTimeout, "the call did not finish before its deadline")),
            // Consumers treat MESSAGE_NOT_FOUND as an empty poll, and poll again without reporting
            // an error.
            () = outbox.connection.closed(), if rpc.kind == Kind::Poll => {
                Err(Failure::new(Code::MessageNotFound, "this node is stopping"))
            }
        };
        match response {
            Ok(response) => reply.send(response).await,
            Err(failure) => reply.refuse(failure),
        }
        drop(held);
    })
}

/// Reads the request, and returns the handler's response.
async fn answer(
    gateway: &Arc<Gateway>,
    kind: Kind,
    handler: Handler,
    call: &Call,
    outbox: &Outbox,
    upload: Box<Upload>,
) -> Result<Response, Failure> {
    if kind == Kind::Poll {
        outbox.room().await;
    }
    let (answering, _share) = {
        let request = match upload.only().await {
            Ok(request) => request,
            Err(UploadError::Refused(failure)) => return Err(failure),
            Err(UploadError::Invalid(status)) => return Ok(Response::Invalid(status)),
        };
        *call.claim.lock() = request.claim;
        // A long poll must not keep its part of the connection's request budget, or the client's
        // acks would have to wait.
        (handler(gateway, call, request.message), (kind != Kind::Poll).then_some(request.share))
    };
    Ok(match answering {
        Ok(answering) => answering.await,
        Err(error) => Response::Invalid(Status::internal(error.to_string())),
    })
}
