//! The layout of HTTP/2 frames, and the protocol's errors.

/// The bytes with which a client begins a connection.
pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Length of a frame's header: the payload's length, the type, the flags and the stream id.
pub(super) const HEADER_BYTES: usize = 9;

/// Maximum payload of a frame in both directions. Every peer accepts this size.
pub(super) const PAYLOAD_BYTES_MAX: usize = 16 << 10;

/// The largest stream id, and also the largest flow-control window.
pub(super) const U31_MAX: u32 = u32::MAX >> 1;

// The types of frames.
pub(super) const DATA: u8 = 0;
pub(super) const HEADERS: u8 = 1;
pub(super) const PRIORITY: u8 = 2;
pub(super) const RST_STREAM: u8 = 3;
pub(super) const SETTINGS: u8 = 4;
pub(super) const PUSH_PROMISE: u8 = 5;
pub(super) const PING: u8 = 6;
pub(super) const GOAWAY: u8 = 7;
pub(super) const WINDOW_UPDATE: u8 = 8;
pub(super) const CONTINUATION: u8 = 9;

// The flags of frames.
pub(super) const END_STREAM: u8 = 0x1;
pub(super) const ACK: u8 = 0x1;
pub(super) const END_HEADERS: u8 = 0x4;
pub(super) const PADDED: u8 = 0x8;
pub(super) const HAS_PRIORITY: u8 = 0x20;

// The ids of settings.
pub(super) const HEADER_TABLE_SIZE: u16 = 1;
pub(super) const ENABLE_PUSH: u16 = 2;
pub(super) const MAX_CONCURRENT_STREAMS: u16 = 3;
pub(super) const INITIAL_WINDOW_SIZE: u16 = 4;
pub(super) const MAX_FRAME_SIZE: u16 = 5;
pub(super) const MAX_HEADER_LIST_SIZE: u16 = 6;

/// The code that RST_STREAM and GOAWAY carry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorCode {
    /// The stream or connection ends in an orderly way.
    NoError = 0,
    /// The peer has broken a rule that has no code of its own.
    Protocol = 1,
    /// The peer has exceeded or overflowed a window.
    FlowControl = 3,
    /// The peer has sent a frame on a stream that it had ended.
    StreamClosed = 5,
    /// A frame has the wrong length.
    FrameSize = 6,
    /// The server has not looked at the stream, so the client may repeat the call.
    RefusedStream = 7,
    /// The server has given up the stream.
    Cancel = 8,
    /// A header block cannot be decoded.
    Compression = 9,
    /// The peer causes too much work.
    EnhanceYourCalm = 11,
}

/// A client's mistake that ends its connection. The client gets both fields in a GOAWAY frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("HTTP/2 error {code:?}: {problem}")]
pub struct Error {
    /// The kind of mistake.
    pub code: ErrorCode,
    /// A description for the client's log.
    pub problem: &'static str,
}

/// Returns an error unless `holds` is true.
pub(super) fn require(holds: bool, code: ErrorCode, problem: &'static str) -> Result<(), Error> {
    if holds { Ok(()) } else { Err(Error { code, problem }) }
}

/// A complete frame from the client.
#[derive(Clone, Copy)]
pub(super) struct Frame<'a> {
    pub(super) kind: u8,
    flags: u8,
    pub(super) stream: u32,
    pub(super) payload: &'a [u8],
}

impl<'a> Frame<'a> {
    /// Returns the length of the frame that begins with `start`, or `None` while its header is
    /// incomplete.
    pub(super) fn len(start: &[u8]) -> Result<Option<usize>, Error> {
        let Some(&[a, b, c, ..]) = start.first_chunk::<HEADER_BYTES>() else { return Ok(None) };
        let payload_bytes = u32::from_be_bytes([0, a, b, c]) as usize;
        require(payload_bytes <= PAYLOAD_BYTES_MAX, ErrorCode::FrameSize, "a frame has more than 16384 bytes")?;
        Ok(Some(HEADER_BYTES + payload_bytes))
    }

    /// Reads a frame whose length [`Self::len`] has returned.
    pub(super) fn parse(bytes: &'a [u8]) -> Self {
        let (&[_, _, _, kind, flags, stream @ ..], payload) =
            bytes.split_first_chunk::<HEADER_BYTES>().expect("a complete frame has a header");
        Self { kind, flags, stream: u31(stream), payload }
    }

    pub(super) fn has(self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    /// Returns the payload of a frame whose type has a fixed length.
    pub(super) fn fixed<const LEN: usize>(self) -> Result<[u8; LEN], Error> {
        let problem = "a frame has the wrong length for its type";
        self.payload.try_into().map_err(|_| Error { code: ErrorCode::FrameSize, problem })
    }

    /// Returns the payload of a DATA or HEADERS frame without its padding.
    pub(super) fn unpadded(self) -> Result<&'a [u8], Error> {
        if !self.has(PADDED) {
            return Ok(self.payload);
        }
        let content = |(padding, rest): (&u8, &'a [u8])| rest.get(..rest.len().checked_sub(usize::from(*padding))?);
        let problem = "a frame is shorter than its padding";
        self.payload.split_first().and_then(content).ok_or(Error { code: ErrorCode::Protocol, problem })
    }
}

/// Reads a stream id or a window increment, whose highest bit is reserved.
pub(super) fn u31(bytes: [u8; 4]) -> u32 {
    u32::from_be_bytes(bytes) & U31_MAX
}

/// Appends the header of a frame.
pub(super) fn put_header(out: &mut Vec<u8>, kind: u8, flags: u8, stream: u32, payload_bytes: usize) {
    assert!(payload_bytes <= PAYLOAD_BYTES_MAX, "a frame must fit every client's limit");
    let ([_, a, b, c], [d, e, f, g]) = ((payload_bytes as u32).to_be_bytes(), stream.to_be_bytes());
    out.extend_from_slice(&[a, b, c, kind, flags, d, e, f, g]);
}

/// Appends a frame whose payload is the concatenation of `parts`.
pub(super) fn put(out: &mut Vec<u8>, kind: u8, flags: u8, stream: u32, parts: &[&[u8]]) {
    put_header(out, kind, flags, stream, parts.iter().map(|part| part.len()).sum());
    parts.iter().for_each(|part| out.extend_from_slice(part));
}

/// Appends RST_STREAM.
pub(super) fn put_reset(out: &mut Vec<u8>, stream: u32, code: ErrorCode) {
    put(out, RST_STREAM, 0, stream, &[&(code as u32).to_be_bytes()]);
}

/// Appends GOAWAY. The client may repeat the calls of all streams after `last_stream`.
pub(super) fn put_go_away(out: &mut Vec<u8>, last_stream: u32, code: ErrorCode, problem: &str) {
    put(out, GOAWAY, 0, 0, &[&last_stream.to_be_bytes(), &(code as u32).to_be_bytes(), problem.as_bytes()]);
}
