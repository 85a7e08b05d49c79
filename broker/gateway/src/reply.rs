//! Queues the response of one gRPC call on its HTTP/2 stream, within the response budget.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use ledgermq_broker::connection::multiplexed::{Chunk, Outbox};
use ledgermq_grpc::pb::Code;
use tokio::sync::oneshot;
use tonic::Status;

use super::failure::Failure;
use super::metrics::{CANCELLED, Metrics};
use super::response::{Messages, Response, encoded_failure, first_code};
use super::rpc::{Kind, Rpc};
use super::wire::SharedSession;

/// Number of encoded bytes from which the messages of a stream are queued without encoding more.
const CHUNK_BYTES: usize = 64 << 10;

/// The sending side of one gRPC call. The metrics count the call once: by the code of its first
/// response message, or as cancelled if the reply is dropped before that message.
pub(super) struct Reply<'a> {
    rpc: &'static Rpc,
    session: &'a SharedSession,
    stream: u32,
    outbox: &'a Arc<Outbox>,
    /// The metrics that will count this call. `None` once the call is counted.
    metrics: Option<&'a Metrics>,
}

impl<'a> Reply<'a> {
    pub(super) fn new(
        rpc: &'static Rpc,
        session: &'a SharedSession,
        stream: u32,
        outbox: &'a Arc<Outbox>,
        metrics: &'a Metrics,
    ) -> Self {
        Self { rpc, session, stream, outbox, metrics: Some(metrics) }
    }

    pub(super) fn outbox(&self) -> &'a Outbox {
        self.outbox
    }

    /// Ends the call with a response that has only a status.
    pub(super) fn refuse(&mut self, failure: Failure) {
        self.count(failure.code.as_str_name());
        // Report a failed ChangeInvisibleDuration as a gRPC-level error. An ordinary response would
        // make the client replace its receipt handle by an empty one.
        if self.rpc.kind == Kind::ChangeOfHandle && failure.code != Code::Unauthorized {
            return self.end(Err(Status::unavailable(failure.text)));
        }
        let queued = self.queue(encoded_failure(failure));
        self.end(queued);
    }

    /// Ends the call with a handler's response.
    pub(super) async fn send(&mut self, response: Response) {
        let result = match response {
            Response::One(message) => self.queue(message),
            Response::Stream(messages) => self.queue_stream(messages).await,
            Response::Invalid(status) => Err(status),
        };
        self.end(result);
    }

    /// Queues the messages of a stream. The stream advances only once its previous chunk is
    /// written, so a call still owns its popped messages if its client stops reading.
    async fn queue_stream(&mut self, mut messages: Pin<Box<dyn Messages>>) -> Result<(), Status> {
        self.session.lock().begin_response(self.stream);
        let mut departure: Option<oneshot::Receiver<()>> = None;
        loop {
            let (outbox, mut chunk) = (self.outbox, Vec::new());
            let filling = async {
                if let Some(departure) = departure.take() {
                    let _ = departure.await;
                }
                outbox.room().await;
                poll_fn(|context| poll_chunk(messages.as_mut(), context, &mut chunk)).await
            };
            let end = tokio::select! {
                biased;
                end = filling => end,
                () = outbox.connection.closed(), if self.rpc.kind == Kind::Telemetry => {
                    Some(Err(Status::unavailable("this node is stopping")))
                }
            };
            if !chunk.is_empty() {
                let mut chunk = self.charge(chunk.into())?;
                departure = Some(chunk.departure());
                self.session.lock().send_data(self.stream, chunk);
            }
            if let Some(result) = end {
                return result;
            }
        }
    }

    /// Queues whole messages for the client. Fails if the response budget has no space for them.
    fn queue(&mut self, messages: Bytes) -> Result<(), Status> {
        let chunk = self.charge(messages)?;
        self.session.lock().send_data(self.stream, chunk);
        Ok(())
    }

    /// Charges whole messages to the response budget, and counts the call by the first of them.
    fn charge(&mut self, messages: Bytes) -> Result<Chunk, Status> {
        let code = self.metrics.is_some().then(|| first_code(&messages));
        let Some(chunk) = self.outbox.charge(messages) else {
            self.count(Code::TooManyRequests.as_str_name());
            let problem =
                "too many unread responses are queued on this node (limits.answer_bytes_max), try again later";
            return Err(Status::resource_exhausted(problem));
        };
        if let Some(code) = code {
            self.count(code.as_str_name());
        }
        Ok(chunk)
    }

    fn end(&mut self, result: Result<(), Status>) {
        // Only an invalid request, or a telemetry stream without good settings, ends uncounted.
        self.count(Code::BadRequest.as_str_name());
        match result {
            Ok(()) => self.session.lock().finish(self.stream, tonic::Code::Ok as u8, ""),
            Err(status) => end(self.session, self.stream, &status),
        }
    }

    fn count(&mut self, outcome: &'static str) {
        if let Some(metrics) = self.metrics.take() {
            metrics.count(self.rpc, outcome);
        }
    }
}

impl Drop for Reply<'_> {
    fn drop(&mut self) {
        self.count(CANCELLED);
    }
}

/// Ends a stream with a gRPC status in the trailers, as opposed to a RocketMQ status in a message.
pub(super) fn end(session: &SharedSession, stream: u32, status: &Status) {
    session.lock().finish(stream, status.code() as u8, status.message());
}

/// Encodes the messages that are ready into `chunk`, and waits only for the first. Returns the
/// stream's result if the stream has ended.
fn poll_chunk(
    mut messages: Pin<&mut dyn Messages>,
    context: &mut Context<'_>,
    chunk: &mut Vec<u8>,
) -> Poll<Option<Result<(), Status>>> {
    while chunk.len() < CHUNK_BYTES {
        match messages.as_mut().poll_encode(context, chunk) {
            Poll::Ready(Some(Ok(()))) => {}
            Poll::Ready(end) => return Poll::Ready(Some(end.unwrap_or(Ok(())))),
            Poll::Pending if chunk.is_empty() => return Poll::Pending,
            Poll::Pending => break,
        }
    }
    Poll::Ready(None)
}
