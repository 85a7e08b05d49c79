//! A client that sends single frames to a session, and reads the session's frames.

use bytes::Bytes;

use crate::http2::{ErrorCode, Event, Head, Session};
use crate::law::{Frame, GREETING, frames};

pub(crate) const DATA: u8 = 0;
pub(crate) const HEADERS: u8 = 1;
pub(crate) const PRIORITY: u8 = 2;
pub(crate) const RST_STREAM: u8 = 3;
pub(crate) const SETTINGS: u8 = 4;
pub(crate) const PUSH_PROMISE: u8 = 5;
pub(crate) const PING: u8 = 6;
pub(crate) const GOAWAY: u8 = 7;
pub(crate) const WINDOW_UPDATE: u8 = 8;
pub(crate) const CONTINUATION: u8 = 9;

pub(crate) const END_STREAM: u8 = 1;
pub(crate) const ACK: u8 = 1;
pub(crate) const END_HEADERS: u8 = 4;
pub(crate) const PADDED: u8 = 8;
pub(crate) const HAS_PRIORITY: u8 = 0x20;

/// In HPACK's static table these are POST, http and the path "/".
pub(crate) const POST: &[u8] = b"\x83\x86\x84";

pub(crate) fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Encodes a header field with a short name and value.
pub(crate) fn field(name: &str, value: &str) -> Vec<u8> {
    [&[0, name.len() as u8], name.as_bytes(), &[value.len() as u8], value.as_bytes()].concat()
}

pub(crate) fn open(stream: u32) -> Vec<u8> {
    frame(HEADERS, END_HEADERS, stream, POST)
}

pub(crate) fn cancel(stream: u32) -> Vec<u8> {
    frame(RST_STREAM, 0, stream, &[0, 0, 0, 8])
}

pub(crate) fn widen(stream: u32, bytes: u32) -> Vec<u8> {
    frame(WINDOW_UPDATE, 0, stream, &bytes.to_be_bytes())
}

pub(crate) fn setting(id: u8, value: u32) -> Vec<u8> {
    frame(SETTINGS, 0, 0, &[&[0, id][..], &value.to_be_bytes()].concat())
}

pub(crate) fn initial_window(bytes: u32) -> Vec<u8> {
    setting(4, bytes)
}

/// Returns the frame with which a server resets a stream.
pub(crate) fn reset(stream: u32, code: ErrorCode) -> Frame {
    (RST_STREAM, 0, stream, (code as u32).to_be_bytes().to_vec())
}

#[derive(Default)]
pub(crate) struct Client {
    pub(crate) session: Session<Bytes>,
    pub(crate) head: Head,
}

impl Client {
    /// Greets a new session, opens these streams, and reads all output.
    pub(crate) fn with_streams(streams: &[u32]) -> Self {
        let mut client = Self::default();
        client.send(GREETING).unwrap();
        for stream in streams {
            assert_eq!(client.send(&open(*stream)), Ok(vec![Event::Opened(*stream)]));
        }
        client.read();
        client
    }

    pub(crate) fn send(&mut self, mut bytes: &[u8]) -> Result<Vec<Event>, ErrorCode> {
        let events = std::iter::from_fn(|| self.session.receive(&mut bytes, &mut self.head).transpose());
        events.collect::<Result<_, _>>().map_err(|error| error.code)
    }

    pub(crate) fn read(&mut self) -> Vec<Frame> {
        let mut output = Vec::new();
        self.session.write(&mut output, usize::MAX);
        frames(&output)
    }

    /// Sends bytes, and returns the stream and the length of each DATA frame that they release.
    pub(crate) fn released_by(&mut self, bytes: &[u8]) -> Vec<(u32, usize)> {
        self.send(bytes).unwrap();
        self.read().into_iter().filter(|frame| frame.0 == DATA).map(|frame| (frame.2, frame.3.len())).collect()
    }
}
