//! The state of one HTTP/2 connection, and the operations of its calls.

mod receive;
mod requests;
mod write;

use std::collections::VecDeque;
use std::task::Poll;

use bytes::Buf;

use self::requests::HeaderBlock;
use super::credit::{CHEAP, Credit};
use super::frame::{self, ErrorCode, PING, PREFACE, SETTINGS, U31_MAX, WINDOW_UPDATE};
use super::head::HEADERS_BYTES_MAX;
use super::response::HttpStatus;
use super::stream::{Inflow, Progress, Stream, WINDOW_BYTES};
use super::stream_map::StreamMap;
use super::{hpack, response};

/// Maximum number of open streams on one connection. A client holds further calls back.
pub const STREAMS_MAX: usize = 1_024;

/// The size of every flow-control window at the start of a connection.
const DEFAULT_WINDOW_BYTES: u32 = 65_535;

/// The payloads of the server's two kinds of pings.
const PROBE_PING: [u8; 8] = *b"alive?  ";
const FAREWELL_PING: [u8; 8] = *b"goodbye ";

/// A change that a client's frame has made to a stream. The number is the stream's id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// A call has begun. The caller must end it with [`Session::finish`], unless it is reset.
    Opened(u32),
    /// [`Session::take_data`] has a new result for the stream.
    Readable(u32),
    /// The stream is gone, because the client has cancelled the call or broken the stream's rules.
    Reset(u32),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The client has yet to send these bytes of the preface, and then its settings.
    Greeting(&'static [u8]),
    Open,
    Failed,
}

/// The steps of an orderly close.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Farewell {
    NotBegun,
    /// The first GOAWAY and a ping are queued. Calls that were already in transit are still served.
    Announced,
    /// The client has answered the ping. Streams after this id are refused.
    Final(u32),
}

/// The server's side of one connection. `B` is a chunk of a response's body. The session drops each
/// chunk when the chunk is framed, or when its stream is reset.
///
/// An operation on a stream that is gone has no effect.
pub struct Session<B> {
    stage: Stage,
    farewell: Farewell,
    credit: Credit,
    /// The start of a frame whose end has not arrived.
    partial_frame: Vec<u8>,
    /// The start of a header block that a CONTINUATION frame must continue.
    partial_block: Option<Box<(HeaderBlock, Vec<u8>)>>,
    decoder: hpack::Decoder,
    streams: StreamMap<Stream<B>>,
    /// The highest id of a stream that the client has opened.
    last_opened: u32,
    /// The highest id of a stream that the server has reset. Frames for closed streams up to this
    /// id are ignored, because the client may have sent them before it read the reset.
    last_reset: u32,
    /// The stream that [`Self::spare_from_reset`] has named last.
    spared: Option<u32>,
    inflow: Inflow,
    /// Bytes that the client allows the server to send on all streams together.
    send_window: i64,
    /// The `send_window` of a new stream.
    initial_send_window: i64,
    /// Encoded frames that are not part of a response. They are written first.
    control: Vec<u8>,
    /// The streams that have output, in the order of their turns.
    writable: VecDeque<u32>,
    /// The streams whose output waits for the connection's window.
    blocked: VecDeque<u32>,
    /// Whether the next header block must begin with [`response::NO_TABLE`].
    owes_table_size: bool,
    awaits_pong: bool,
}

impl<B: Buf> Default for Session<B> {
    /// Creates the session of a new connection. Its first output is the server's settings.
    fn default() -> Self {
        let settings = [
            // Clients would fill HPACK's dynamic table with request ids and timestamps, which would
            // cost an idle connection more memory than all its other state.
            (frame::HEADER_TABLE_SIZE, 0),
            (frame::MAX_CONCURRENT_STREAMS, STREAMS_MAX as u32),
            (frame::INITIAL_WINDOW_SIZE, WINDOW_BYTES),
            (frame::MAX_HEADER_LIST_SIZE, HEADERS_BYTES_MAX as u32),
        ];
        let settings = settings.map(|(id, value)| [&id.to_be_bytes()[..], &value.to_be_bytes()].concat());
        let mut control = Vec::new();
        frame::put(&mut control, SETTINGS, 0, 0, &[&settings.concat()]);
        frame::put(&mut control, WINDOW_UPDATE, 0, 0, &[&(WINDOW_BYTES - DEFAULT_WINDOW_BYTES).to_be_bytes()]);
        Self {
            stage: Stage::Greeting(PREFACE),
            farewell: Farewell::NotBegun,
            credit: Credit::new(),
            partial_frame: Vec::new(),
            partial_block: None,
            decoder: hpack::Decoder::new(),
            streams: StreamMap::default(),
            last_opened: 0,
            last_reset: 0,
            spared: None,
            inflow: Inflow::new(),
            send_window: DEFAULT_WINDOW_BYTES.into(),
            initial_send_window: DEFAULT_WINDOW_BYTES.into(),
            control,
            writable: VecDeque::new(),
            blocked: VecDeque::new(),
            owes_table_size: false,
            awaits_pong: false,
        }
    }
}

impl<B: Buf> Session<B> {
    /// Tells the session the time since any fixed moment. The limit on floods is a rate, so call
    /// this method before [`Self::receive`].
    pub fn set_time(&mut self, now_ms: u64) {
        self.credit.set_time(now_ms);
    }

    /// Whether the client has yet to complete its preface and first settings.
    pub fn awaits_greeting(&self) -> bool {
        matches!(self.stage, Stage::Greeting(_))
    }

    /// Takes the request bytes that have arrived on a stream, and lets the client send more.
    /// Returns `None` at the end of the request. After `Pending`, wait for [`Event::Readable`].
    pub fn take_data(&mut self, id: u32) -> Poll<Option<Vec<u8>>> {
        let Some(stream) = self.streams.get_mut(id) else { return Poll::Ready(None) };
        let data = std::mem::take(&mut stream.received);
        if data.is_empty() {
            return if stream.has_request_ended { Poll::Ready(None) } else { Poll::Pending };
        }
        if !stream.has_request_ended {
            stream.inflow.free(data.len(), id, &mut self.control);
        }
        self.inflow.free(data.len(), 0, &mut self.control);
        Poll::Ready(Some(data))
    }

    /// Discards the rest of a request, which would otherwise occupy the connection's window.
    pub fn stop_reading(&mut self, id: u32) {
        if let Some(stream) = self.streams.get_mut(id) {
            stream.is_read = false;
            let _ = self.take_data(id);
        }
    }

    /// Sets the HTTP status of a response that has not begun. The default is [`HttpStatus::Ok`].
    pub fn set_status(&mut self, id: u32, status: HttpStatus) {
        if let Some(stream) = self.streams.get_mut(id) {
            stream.status = status;
        }
    }

    /// Queues the headers of a response, unless they are queued or written already.
    pub fn begin_response(&mut self, id: u32) {
        self.send(id, None);
    }

    /// Queues a chunk of a response's body, after the response's headers.
    pub fn send_data(&mut self, id: u32, chunk: B) {
        self.send(id, Some(chunk).filter(Buf::has_remaining));
    }

    fn send(&mut self, id: u32, chunk: Option<B>) {
        let Some(stream) = self.streams.get_mut(id).filter(|stream| stream.end == Progress::Unknown) else { return };
        if stream.head == Progress::Unknown {
            stream.head = Progress::Queued;
        }
        stream.chunks.extend(chunk);
        stream.enlist(id, &mut self.writable);
    }

    /// Ends a response with a gRPC status code and its message, after all queued chunks. If the
    /// client has not ended its request by then, the stream is also reset with NO_ERROR.
    pub fn finish(&mut self, id: u32, status: u8, message: &str) {
        self.stop_reading(id);
        let Some(stream) = self.streams.get_mut(id).filter(|stream| stream.end == Progress::Unknown) else { return };
        (stream.end, stream.trailers) = (Progress::Queued, response::trailers(status, message));
        stream.enlist(id, &mut self.writable);
    }

    /// Leaves a stream open for the client after its response has ended. Only one stream has this
    /// privilege, so the previous such stream loses it.
    pub fn spare_from_reset(&mut self, id: u32) {
        if let Some(previous) = self.spared.replace(id).filter(|previous| *previous != id)
            && self.streams.get_mut(previous).is_some_and(|stream| stream.end == Progress::Written)
        {
            self.reset(previous, ErrorCode::NoError);
        }
    }

    /// Lets a call cost credit like a useless frame. Its response earns none.
    pub fn penalize(&mut self, id: u32) {
        if let Some(stream) = self.streams.get_mut(id) {
            stream.is_rewarded = false;
            self.credit.spend(CHEAP);
        }
    }

    /// Whether a part of a response's body still waits to be written.
    pub fn has_unsent(&mut self, id: u32) -> bool {
        self.streams.get_mut(id).is_some_and(|stream| !stream.chunks.is_empty())
    }

    /// Resets a stream, and drops its unsent response. The reset causes no [`Event`].
    pub fn abort(&mut self, id: u32, code: ErrorCode) {
        if self.streams.get_mut(id).is_some() {
            self.reset(id, code);
        }
    }

    /// Pings the client. Returns false instead if the client has not answered the previous ping.
    pub fn ping(&mut self) -> bool {
        if std::mem::replace(&mut self.awaits_pong, true) {
            return false;
        }
        frame::put(&mut self.control, PING, 0, 0, &[&PROBE_PING]);
        true
    }

    /// Tells the client to begin no further calls. [`Self::is_done`] says when all calls have
    /// ended.
    pub fn go_away(&mut self) {
        if self.farewell == Farewell::NotBegun && self.stage != Stage::Failed {
            self.farewell = Farewell::Announced;
            frame::put_go_away(&mut self.control, U31_MAX, ErrorCode::NoError, "");
            frame::put(&mut self.control, PING, 0, 0, &[&FAREWELL_PING]);
        }
    }

    /// Whether the close that [`Self::go_away`] has begun is complete, and all output is taken.
    pub fn is_done(&self) -> bool {
        matches!(self.farewell, Farewell::Final(_)) && self.streams.is_empty() && self.control.is_empty()
    }

    /// Queues RST_STREAM, and forgets the stream.
    fn reset(&mut self, id: u32, code: ErrorCode) -> Option<Event> {
        frame::put_reset(&mut self.control, id, code);
        self.last_reset = self.last_reset.max(id);
        self.remove(id)
    }

    /// Forgets a stream. Returns the event for a reset if the stream existed.
    fn remove(&mut self, id: u32) -> Option<Event> {
        let stream = self.streams.remove(id)?;
        self.inflow.free(stream.received.len(), 0, &mut self.control);
        if stream.is_listed {
            self.writable.retain(|other| *other != id);
            self.blocked.retain(|other| *other != id);
        }
        Some(Event::Reset(id))
    }
}
