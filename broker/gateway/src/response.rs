//! The response of a gRPC handler, and its encoding as gRPC messages.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{BufMut, Bytes};
use ledgermq_grpc::pb::{self, Code};
use prost::Message;
use tokio_stream::{Stream, StreamExt};
use tonic::Status;

use super::failure::Failure;

/// Length of the prefix of each gRPC message: a flag for compression, then the message's length.
pub(super) const PREFIX_BYTES: usize = 5;

/// The result of a call, without the type of its messages.
pub(super) enum Response {
    /// One encoded message, with its prefix.
    One(Bytes),
    Stream(Pin<Box<dyn Messages>>),
    /// The request breaks a rule of gRPC, or is not a valid message of its type.
    Invalid(Status),
}

/// Any response of the protocol, reduced to its status. The status is field 1 of every response.
#[derive(Message)]
struct StatusOnly {
    #[prost(message, optional, tag = "1")]
    status: Option<pb::Status>,
}

/// Like [`StatusOnly`], without the status's text. Decoding this message needs no allocation.
#[derive(Message)]
struct CodeOnly {
    #[prost(message, optional, tag = "1")]
    status: Option<StatusCode>,
}

#[derive(Message)]
struct StatusCode {
    #[prost(int32, tag = "1")]
    code: i32,
}

impl Response {
    /// Encodes a handler's only message. A failure becomes a message that has only a status.
    pub(super) fn one(result: Result<impl Message, Failure>) -> Self {
        Self::One(result.map_or_else(encoded_failure, |message| encoded(&message)))
    }

    /// Wraps a stream of messages that cannot fail.
    pub(super) fn stream(messages: impl Stream<Item: Message> + Send + 'static) -> Self {
        Self::Stream(Box::pin(messages.map(Ok)))
    }
}

/// A stream of response messages of any type.
pub(super) trait Messages: Send {
    /// Appends the next message to `out`, with its prefix. An error ends the stream.
    fn poll_encode(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        out: &mut Vec<u8>,
    ) -> Poll<Option<Result<(), Status>>>;
}

impl<M: Message, S: Stream<Item = Result<M, Status>> + Send> Messages for S {
    fn poll_encode(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        out: &mut Vec<u8>,
    ) -> Poll<Option<Result<(), Status>>> {
        self.poll_next(context).map_ok(|message| put(out, &message))
    }
}

/// Encodes a failure as a response message of any method.
pub(super) fn encoded_failure(failure: Failure) -> Bytes {
    encoded(&StatusOnly { status: Some(failure.status()) })
}

/// Encodes a message with its prefix.
pub(super) fn encoded(message: &impl Message) -> Bytes {
    let mut bytes = Vec::new();
    put(&mut bytes, message);
    bytes.into()
}

fn put(out: &mut Vec<u8>, message: &impl Message) {
    let len = message.encoded_len();
    out.reserve(PREFIX_BYTES + len);
    out.put_u8(0);
    out.put_u32(len as u32);
    // `encode` would compute the length a second time.
    message.encode_raw(out);
}

/// Returns the status code of the first response message that is encoded in `messages`.
pub(super) fn first_code(messages: &[u8]) -> Code {
    let code = || {
        let ([_, len @ ..], rest) = messages.split_first_chunk::<PREFIX_BYTES>()?;
        Code::try_from(CodeOnly::decode(rest.get(..u32::from_be_bytes(*len) as usize)?).ok()?.status?.code).ok()
    };
    code().unwrap_or(Code::Unspecified)
}
