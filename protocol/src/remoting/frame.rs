//! The frame: a length, the header's encoding and length, the header, the body. Big-endian.
//!
//! ```text
//! 0        4      5             8                8 + header_len       4 + length
//! | length | type | header_len  | header         | body              |
//!   u32      u8     u24           JSON or binary
//! ```
//!
//! `length` counts the bytes after it. A connection calls [`decode`] on its read buffer until that
//! returns `None`, and writes the output of [`encode`] or [`encode_head`]. This module does no I/O
//! and never allocates based on an announced length, so the buffer grows only as bytes arrive.

use bytes::{Buf, BufMut, BytesMut};
use thiserror::Error;

use super::command::{RemotingCommand, SerializeType};
use super::ext_fields::ExtLimit;
use super::{header_binary, header_json};
use crate::json::MAX_JSON_LEN;

/// Maximum frame size including the length field, the same as for Java peers. It exceeds any
/// broker's message limit, so an oversized message gets code 13 instead of a closed connection.
pub const DEFAULT_MAX_FRAME_LEN: usize = 16 * 1024 * 1024;

/// Default maximum header size, in bytes. A longer header is handled as a
/// [`LongHeader`](super::long_header::LongHeader).
///
/// The longest legal field is the property string of 32,767 bytes, which JSON escapes can expand to
/// 196,602 bytes. The rest of the limit is for the other fields. That margin also lets slightly
/// oversized properties reach the handler, which rejects them with MESSAGE_ILLEGAL (13).
pub const DEFAULT_MAX_HEADER_LEN: usize = 256 * 1024;

/// Bytes before the header: length, type, header length.
pub const FRAME_PREFIX_LEN: usize = 8;

/// Maximum size of a header that is sent: the largest value of the 24-bit length field. The limit
/// is this high because the response to a batch of 50,000 messages lists as many ids in its header.
/// Java peers limit only the size of the frame.
pub const MAX_HEADER_LEN: usize = 0xFF_FFFF;

/// The size limits that [`decode`] enforces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FrameLimits {
    /// Largest frame in bytes, its length field included.
    pub max_frame_len: usize,
    /// Largest header in bytes.
    pub max_header_len: usize,
}

impl FrameLimits {
    /// Returns the limits for reading responses, which may have long headers (see
    /// [`MAX_HEADER_LEN`]).
    pub fn for_answers() -> Self {
        Self { max_header_len: MAX_HEADER_LEN, ..Self::default() }
    }
}

impl Default for FrameLimits {
    fn default() -> Self {
        Self { max_frame_len: DEFAULT_MAX_FRAME_LEN, max_header_len: DEFAULT_MAX_HEADER_LEN }
    }
}

/// The reason why bytes cannot be decoded into a command.
#[derive(Debug, Error)]
pub enum FrameError {
    /// The announced frame is longer than the limit (or its length is negative).
    #[error("the length field declares a frame of {len} bytes, the limit is {max}")]
    TooLong {
        /// The frame size that the peer announced, in bytes, including the length field.
        len: u64,
        /// The maximum frame size, in bytes.
        max: usize,
    },
    /// The announced length does not even cover the header's prefix.
    #[error("frame length {len} is too short for a header")]
    TooShort {
        /// The value of the frame's length field.
        len: u32,
    },
    /// The header would be longer than the limit or than its frame.
    #[error("the frame declares a header of {len} bytes, the limit is {max}")]
    HeaderTooLong {
        /// The header length that the frame announces, in bytes.
        len: usize,
        /// The longest header that would be valid: the configured limit, or the space in the frame
        /// if that is less.
        max: usize,
    },
    /// The frame is complete, but its header is malformed. The frame was consumed, so the
    /// connection can continue.
    #[error("bad header: {error}")]
    BadHeader {
        /// The problem with the header.
        error: HeaderError,
        /// The request with the malformed header, without fields or body, for sending an error
        /// response. `None` if its id is unreadable or it expects no response.
        stub: Option<Box<RemotingCommand>>,
    },
}

impl FrameError {
    /// Whether this error leaves the start of the next frame unknown, so that the connection must
    /// be closed.
    pub fn framing_is_lost(&self) -> bool {
        !matches!(self, FrameError::BadHeader { .. })
    }
}

/// Why a header is malformed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum HeaderError {
    /// The frame names an encoding that does not exist.
    #[error("unknown header encoding {0}, expected 0 (JSON) or 1 (ROCKETMQ)")]
    UnknownEncoding(u8),
    /// This error is never returned, because invalid UTF-8 is replaced. The variant is kept for
    /// programs written against release 0.1.0.
    #[error("{what} is not UTF-8")]
    NotUtf8 {
        /// Name of the header's part that is not UTF-8.
        what: &'static str,
    },
    /// The JSON text is malformed.
    #[error("malformed JSON at byte {at}: {problem}")]
    Json {
        /// Byte position of the syntax error in the JSON header.
        at: usize,
        /// Description of the syntax error.
        problem: &'static str,
    },
    /// A header field's value has the wrong type or range.
    #[error("{field} {problem}")]
    Field {
        /// The name of the header field whose value is invalid.
        field: &'static str,
        /// Description of the problem with the field's value.
        problem: &'static str,
    },
    /// A required header field is absent.
    #[error("{0} is missing")]
    Missing(&'static str),
    /// A length inside a binary header is negative or reaches past its end.
    #[error("malformed binary header: {what} of {len} bytes does not agree with the header's total length")]
    Length {
        /// Name of the binary header's part whose length is invalid.
        what: &'static str,
        /// The invalid length that the binary header announces, in bytes.
        len: i64,
    },
    /// The header has too many or too large `extFields`.
    #[error(transparent)]
    Ext(#[from] ExtLimit),
}

/// The reason why a command cannot be encoded. The output buffer is then unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum EncodeError {
    /// The frame exceeds the size that peers accept.
    #[error("frame of {len} bytes is too large to send: peers accept at most {DEFAULT_MAX_FRAME_LEN} bytes")]
    FrameTooLong {
        /// The frame's size, including the length field.
        len: usize,
    },
    /// The header is too long for its 24-bit length field.
    #[error("header of {len} bytes is too large, the limit is {MAX_HEADER_LEN}")]
    HeaderTooLong {
        /// The size of the encoded header, in bytes.
        len: usize,
    },
    /// The code cannot be represented in the 16 bits of the binary header.
    #[error("request or response code {0} is out of range for a binary header: use a JSON header")]
    CodeNotBinary(i32),
    /// A field's name is too long for its 16-bit length in the binary header.
    #[error("field name of {len} bytes is too long, the limit is 32767")]
    NameTooLong {
        /// The length of the header field's name, in bytes.
        len: usize,
    },
}

/// The sizes and encoding from a frame's prefix, available before the whole frame has arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FrameHead {
    /// Size of the whole frame in bytes, its length field included.
    pub frame_len: usize,
    /// Size of the header in bytes.
    pub header_len: usize,
    /// The byte that declares the header's encoding (JSON or binary). It is not validated yet.
    pub encoding: u8,
}

impl FrameHead {
    /// Size of the body in bytes.
    pub fn body_len(&self) -> usize {
        self.frame_len - FRAME_PREFIX_LEN - self.header_len
    }
}

/// Reads the prefix of the frame at the start of `buf`, or returns `None` if it is incomplete. Lets
/// the caller apply admission control before it buffers a body, and reserve buffer space in bounded
/// steps.
///
/// # Errors
/// Fails as soon as the available bytes show that the frame violates `limits`. The connection must
/// then be closed.
pub fn peek(buf: &[u8], limits: &FrameLimits) -> Result<Option<FrameHead>, FrameError> {
    let Some(length) = buf.first_chunk::<4>() else { return Ok(None) };
    let length = u32::from_be_bytes(*length);
    let frame_len = u64::from(length) + 4;
    if frame_len > limits.max_frame_len as u64 {
        return Err(FrameError::TooLong { len: frame_len, max: limits.max_frame_len });
    }
    if length < 4 {
        return Err(FrameError::TooShort { len: length });
    }
    let frame_len = frame_len as usize;
    let Some(prefix) = buf.first_chunk::<FRAME_PREFIX_LEN>() else { return Ok(None) };
    let header_len = u32::from_be_bytes([0, prefix[5], prefix[6], prefix[7]]) as usize;
    let max = limits.max_header_len.min(frame_len - FRAME_PREFIX_LEN);
    if header_len > max {
        return Err(FrameError::HeaderTooLong { len: header_len, max });
    }
    Ok(Some(FrameHead { frame_len, header_len, encoding: prefix[4] }))
}

/// Takes one command off the front of `buf`, or returns `None` while its frame is incomplete. The
/// body is a slice of `buf`'s memory, not a copy.
///
/// # Errors
/// [`FrameError::BadHeader`] consumes the frame; any other error means that the framing is lost
/// ([`FrameError::framing_is_lost`]).
pub fn decode(buf: &mut BytesMut, limits: &FrameLimits) -> Result<Option<RemotingCommand>, FrameError> {
    let Some(head) = peek(buf, limits)? else { return Ok(None) };
    if buf.len() < head.frame_len {
        return Ok(None);
    }
    let mut frame = buf.split_to(head.frame_len).freeze();
    frame.advance(FRAME_PREFIX_LEN);
    let header = frame.split_to(head.header_len);
    let body = frame;

    let Some(serialize) = SerializeType::from_byte(head.encoding) else {
        return Err(FrameError::BadHeader { error: HeaderError::UnknownEncoding(head.encoding), stub: None });
    };
    let mut command = RemotingCommand { serialize, ..RemotingCommand::default() };
    let decoded = match serialize {
        SerializeType::Json => header_json::decode(&header, &mut command),
        SerializeType::RocketMq => header_binary::decode(&header, &mut command),
    };
    match decoded {
        Ok(()) => {
            command.body = body;
            Ok(Some(command))
        }
        Err(Rejected { error, opaque_known }) => {
            let answerable = opaque_known && !command.is_response() && !command.is_oneway();
            command.ext = Default::default();
            command.remark = None;
            Err(FrameError::BadHeader { error, stub: answerable.then(|| Box::new(command)) })
        }
    }
}

/// A header decoding error, and whether the request's id had been read by then.
pub(super) struct Rejected {
    pub(super) error: HeaderError,
    pub(super) opaque_known: bool,
}

/// Appends the frame of `command` to `dst`.
///
/// # Errors
/// [`EncodeError`] when no peer would accept the frame; `dst` is then unchanged.
pub fn encode(command: &RemotingCommand, dst: &mut BytesMut) -> Result<(), EncodeError> {
    encode_head(command, command.body.len(), dst)?;
    dst.extend_from_slice(&command.body);
    Ok(())
}

/// Appends the frame of `command` to `dst` without its body, ignoring `command.body`. The caller
/// must send `body_len` bytes right after it. A pull response uses this to send slices of the
/// CommitLog in one vectored write.
///
/// # Errors
/// [`EncodeError`] when no peer would accept the frame; `dst` is then unchanged.
pub fn encode_head(command: &RemotingCommand, body_len: usize, dst: &mut BytesMut) -> Result<(), EncodeError> {
    let start = dst.len();
    let written = write_head(command, body_len, dst, start);
    if written.is_err() {
        dst.truncate(start);
    }
    written
}

fn write_head(command: &RemotingCommand, body_len: usize, dst: &mut BytesMut, start: usize) -> Result<(), EncodeError> {
    dst.put_bytes(0, FRAME_PREFIX_LEN);
    match command.serialize {
        SerializeType::Json => header_json::encode(command, dst),
        SerializeType::RocketMq => header_binary::encode(command, dst)?,
    }
    let header_len = dst.len() - start - FRAME_PREFIX_LEN;
    if header_len > MAX_HEADER_LEN {
        return Err(EncodeError::HeaderTooLong { len: header_len });
    }
    let frame_len = (FRAME_PREFIX_LEN + header_len).saturating_add(body_len);
    if frame_len > DEFAULT_MAX_FRAME_LEN {
        return Err(EncodeError::FrameTooLong { len: frame_len });
    }
    let length = (frame_len - 4) as u32;
    dst[start..start + 4].copy_from_slice(&length.to_be_bytes());
    let typed_header_len = u32::from(command.serialize.byte()) << 24 | header_len as u32;
    dst[start + 4..start + FRAME_PREFIX_LEN].copy_from_slice(&typed_header_len.to_be_bytes());
    Ok(())
}

const _: () = assert!(DEFAULT_MAX_HEADER_LEN <= MAX_HEADER_LEN, "a header length is 24 bits");
const _: () = assert!(DEFAULT_MAX_FRAME_LEN <= i32::MAX as usize, "Java reads the length as a signed int");
const _: () = assert!(DEFAULT_MAX_FRAME_LEN == MAX_JSON_LEN, "a JSON body may fill a frame");

#[cfg(test)]
mod tests;
