//! Reads the request messages of one gRPC call from its HTTP/2 stream, within the memory budget for
//! requests.
//!
//! A message's memory grows as its bytes arrive, whatever length the client has announced.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use ledgermq_broker::connection::budget::Claim;
use ledgermq_broker::connection::io::{FRAME_TIMEOUT, PACE_TIME};
use ledgermq_broker::connection::multiplexed::{CallIntake, Share};
use ledgermq_grpc::pb::Code;
use tokio::time::{Instant, timeout_at};
use tokio_stream::Stream;
use tonic::Status;

use super::failure::Failure;
use super::limits;
use super::response::PREFIX_BYTES;
use super::rpc::Kind;
use super::wire::SharedSession;

/// Timeout for the first byte of a request. Clients send it together with the headers.
const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(10);

/// Time for which a complete request waits for the end of its stream, which shows that no second
/// request follows. A client that leaves its stream open is served after this time.
const END_WAIT: Duration = Duration::from_secs(1);

/// The reason why a request is not served.
pub(super) enum UploadError {
    /// The request breaks a limit of the broker. The client gets RocketMQ's status.
    Refused(Failure),
    /// The request breaks a rule of gRPC. The client gets gRPC's status.
    Invalid(Status),
}

impl From<Failure> for UploadError {
    fn from(failure: Failure) -> Self {
        Self::Refused(failure)
    }
}

/// A complete request message without its prefix, and its memory reservation.
pub(super) struct Uploaded {
    pub(super) message: Bytes,
    pub(super) claim: Claim,
    pub(super) share: Share,
}

/// The receiving side of one call. Only the call's own future may read it: a waiting read has no
/// waker, because the connection polls that future whenever bytes arrive.
pub(super) struct Upload {
    session: SharedSession,
    stream: u32,
    kind: Kind,
    intake: CallIntake,
    /// Bytes that were taken from the stream and belong to no returned message yet.
    rest: Bytes,
}

impl Upload {
    pub(super) fn new(session: SharedSession, stream: u32, kind: Kind, intake: CallIntake) -> Box<Self> {
        Box::new(Self { session, stream, kind, intake, rest: Bytes::new() })
    }

    /// Reads the request of a call that has only one.
    pub(super) async fn only(mut self: Box<Self>) -> Result<Uploaded, UploadError> {
        let has_begun = match self.poll_fill() {
            Poll::Ready(has_begun) => Ok(has_begun),
            // Boxing this rare wait keeps the timer out of every other call.
            Poll::Pending => Box::pin(tokio::time::timeout(FIRST_BYTE_TIMEOUT, self.fill())).await,
        };
        if !has_begun.map_err(|_| Failure::new(Code::RequestTimeout, "the request did not follow its headers"))? {
            return Err(Failure::new(Code::BadRequest, "the call has no request").into());
        }
        let request = self.message().await?;
        let has_second = match self.poll_fill() {
            Poll::Ready(has_second) => has_second,
            Poll::Pending => Box::pin(tokio::time::timeout(END_WAIT, self.fill())).await.unwrap_or(false),
        };
        if has_second {
            return Err(UploadError::Invalid(Status::internal("this method takes one request, and the call has more")));
        }
        if self.kind == Kind::Send {
            limits::check_send(&request.message)?;
        }
        Ok(request)
    }

    /// Reads the requests of a telemetry stream.
    pub(super) fn commands(mut self: Box<Self>) -> Commands {
        Commands(Some(Box::pin(async move {
            if !self.fill().await {
                return None;
            }
            Some(self.message().await.map(|command| (command.message, self)))
        })))
    }

    /// Waits until `rest` has bytes. Returns false if the client has ended the stream.
    async fn fill(&mut self) -> bool {
        poll_fn(|_| self.poll_fill()).await
    }

    fn poll_fill(&mut self) -> Poll<bool> {
        if self.rest.is_empty() {
            self.rest = ready!(self.session.lock().take_data(self.stream)).unwrap_or_default().into();
        }
        Poll::Ready(!self.rest.is_empty())
    }

    /// Reads the next gRPC message, whose first bytes are in `self.rest`.
    async fn message(&mut self) -> Result<Uploaded, UploadError> {
        let mut message = match self.length(&self.rest)? {
            Some(len) if len <= self.rest.len() && self.intake.try_admit(len, len) => self.rest.split_to(len),
            // Box the future that assembles a request from several frames, so that this function's
            // future stays small for requests that arrive in one frame.
            _ => Box::pin(self.assemble()).await?,
        };
        let (claim, share) = self.intake.finish();
        message.advance(PREFIX_BYTES);
        Ok(Uploaded { message, claim, share })
    }

    /// Returns the length, including the prefix, of the gRPC message whose first bytes are `start`.
    /// Returns `None` while the prefix is incomplete.
    fn length(&self, start: &[u8]) -> Result<Option<usize>, UploadError> {
        let Some([is_compressed, len @ ..]) = start.first_chunk::<PREFIX_BYTES>() else { return Ok(None) };
        if *is_compressed != 0 {
            return Err(UploadError::Invalid(Status::unimplemented("gRPC compression is not supported: turn it off")));
        }
        let len = u32::from_be_bytes(*len) as usize;
        limits::check_length(self.kind, len)?;
        Ok(Some(PREFIX_BYTES + len))
    }

    /// Joins the HTTP/2 frames of a gRPC message, and reserves memory from the node's request
    /// budget as they arrive.
    async fn assemble(&mut self) -> Result<Bytes, UploadError> {
        let mut message = BytesMut::new();
        let began = Instant::now();
        let (mut pace_due, mut len_before) = (began + PACE_TIME, 0);
        loop {
            let wanted = self.length(&message)?.unwrap_or(PREFIX_BYTES) - message.len();
            message.extend_from_slice(&self.rest.split_to(wanted.min(self.rest.len())));
            if let Some(len) = self.length(&message)? {
                let asked = Instant::now();
                if !self.intake.admit(message.len(), len).await {
                    let problem = "too many bytes of requests are in flight on this broker, try again later";
                    return Err(Failure::new(Code::TooManyRequests, problem).into());
                }
                if message.len() == len {
                    return Ok(message.freeze());
                }
                // Time spent waiting for the node's memory budget does not count against the
                // client's upload speed.
                pace_due += asked.elapsed();
            }
            if let Ok(false) = timeout_at(pace_due, self.fill()).await {
                return Err(Failure::new(Code::BadRequest, "the request is shorter than its announced length").into());
            }
            let now = Instant::now();
            if now >= pace_due {
                if now - began >= FRAME_TIMEOUT || self.intake.evicts(len_before, message.len() + self.rest.len()) {
                    return Err(
                        Failure::new(Code::TooManyRequests, "the request stalled in transit, send it again").into()
                    );
                }
                (pace_due, len_before) = (now + PACE_TIME, message.len());
            }
        }
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        self.session.lock().stop_reading(self.stream);
    }
}

/// The future that reads the next command of a telemetry stream, and then returns the reader.
type NextCommand = Pin<Box<dyn Future<Output = Option<Result<(Bytes, Box<Upload>), UploadError>>> + Send>>;

/// The encoded commands that a client sends on its telemetry stream. A failure ends the stream.
pub(super) struct Commands(Option<NextCommand>);

impl Stream for Commands {
    type Item = Result<Bytes, UploadError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Some(reading) = &mut self.0 else { return Poll::Ready(None) };
        let read = ready!(reading.as_mut().poll(context));
        self.0 = None;
        Poll::Ready(read.map(|read| {
            let (command, upload) = read?;
            *self = upload.commands();
            Ok(command)
        }))
    }
}
