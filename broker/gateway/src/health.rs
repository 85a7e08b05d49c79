//! gRPC's standard health check, which Kubernetes and load balancers call. It answers like
//! `/readyz`.
//!
//! A check needs no user, so it takes nothing from the node's budgets for requests and open calls.

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use ledgermq_broker::connection::multiplexed::Outbox;
use prost::Message;
use tokio::time::timeout;
use tonic::Status;

use super::reply;
use super::response::{PREFIX_BYTES, encoded};
use super::wire::SharedSession;

/// The HTTP/2 path of a check.
pub(super) const PATH: &str = "/grpc.health.v1.Health/Check";

/// The services that a check may name. The empty name stands for the whole server.
const SERVICES: [&str; 2] = ["", "apache.rocketmq.v2.MessagingService"];

/// Maximum size of a check's request, which holds only the name of a service.
const REQUEST_BYTES_MAX: usize = 1 << 10;

/// Time within which the request must follow its headers.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The values of `HealthCheckResponse.status`.
const SERVING: i32 = 1;
const NOT_SERVING: i32 = 2;

/// Returns whether the node is ready for clients.
pub type Readiness = Arc<dyn Fn() -> bool + Send + Sync>;

#[derive(Message)]
struct HealthCheckRequest {
    #[prost(string, tag = "1")]
    service: String,
}

#[derive(Message)]
struct HealthCheckResponse {
    #[prost(int32, tag = "1")]
    status: i32,
}

/// Serves the check on a stream. Returns only when the response is written, so that the limit on a
/// connection's open checks also bounds its unread responses.
pub(super) async fn check(is_ready: &Readiness, session: &SharedSession, stream: u32, outbox: &Arc<Outbox>) {
    let request = timeout(REQUEST_TIMEOUT, read_request(session, stream)).await;
    match request.unwrap_or_else(|_| Err(Status::deadline_exceeded("the request did not follow its headers"))) {
        Ok(request) if SERVICES.contains(&request.service.as_str()) => {
            let status = if is_ready() { SERVING } else { NOT_SERVING };
            let mut chunk = outbox.hold(encoded(&HealthCheckResponse { status }));
            let departure = chunk.departure();
            session.lock().send_data(stream, chunk);
            reply::end(session, stream, &Status::ok(""));
            let _ = departure.await;
        }
        Ok(_) => {
            let problem = format!("unknown service: name none, or {}", SERVICES[1]);
            reply::end(session, stream, &Status::not_found(problem));
        }
        Err(status) => reply::end(session, stream, &status),
    }
}

async fn read_request(session: &SharedSession, stream: u32) -> Result<HealthCheckRequest, Status> {
    let mut bytes = Vec::new();
    // The wait needs no waker, because the connection polls a call whenever its bytes arrive.
    while let Some(data) = poll_fn(|_| session.lock().take_data(stream)).await {
        if bytes.len() + data.len() > REQUEST_BYTES_MAX {
            return Err(Status::resource_exhausted(format!("a health check may have {REQUEST_BYTES_MAX} bytes")));
        }
        bytes.extend(data);
    }
    match bytes.split_first_chunk::<PREFIX_BYTES>() {
        Some(([0, len @ ..], message)) if u32::from_be_bytes(*len) as usize == message.len() => {
            HealthCheckRequest::decode(message).map_err(|error| Status::internal(error.to_string()))
        }
        _ => Err(Status::internal("a health check must have exactly one request, without compression")),
    }
}
