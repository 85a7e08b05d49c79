//! Handles the frames that carry requests: HEADERS, CONTINUATION and DATA.

use bytes::Buf;

use super::super::credit::{CHEAP, COSTLY, SMALL_DATA_BYTES};
use super::super::frame::ErrorCode::{EnhanceYourCalm, FlowControl, FrameSize, Protocol, RefusedStream, StreamClosed};
use super::super::frame::{END_HEADERS, END_STREAM, Error, ErrorCode, Frame, HAS_PRIORITY, require, u31};
use super::super::head::{HEADERS_BYTES_MAX, Head};
use super::super::stream::{Progress, Stream};
use super::{Event, Farewell, STREAMS_MAX, Session};

/// Maximum size of an encoded header block.
const BLOCK_BYTES_MAX: usize = 2 * HEADERS_BYTES_MAX;

/// Maximum number of CONTINUATION frames in one header block. The largest block fits one frame.
const CONTINUATIONS_MAX: u8 = 16;

/// The gRPC status code for a call whose headers are too large.
const RESOURCE_EXHAUSTED: u8 = 8;

/// The facts about a header block that are not in its fields.
#[derive(Clone, Copy)]
pub(super) struct HeaderBlock {
    stream: u32,
    ends_request: bool,
    /// Whether the block's priority makes the stream depend on itself, which is an error.
    is_own_parent: bool,
    continuations: u8,
}

impl<B: Buf> Session<B> {
    pub(super) fn on_headers(&mut self, frame: Frame<'_>, head: &mut Head) -> Result<Option<Event>, Error> {
        require(frame.stream % 2 == 1, Protocol, "a client's stream must have an odd id")?;
        let (mut fragment, mut is_own_parent) = (frame.unpadded()?, false);
        if frame.has(HAS_PRIORITY) {
            let too_short = Error { code: FrameSize, problem: "HEADERS is too short for its priority" };
            let (&[parent @ .., _weight], rest) = fragment.split_first_chunk::<5>().ok_or(too_short)?;
            (fragment, is_own_parent) = (rest, u31(parent) == frame.stream);
        }
        let block =
            HeaderBlock { stream: frame.stream, ends_request: frame.has(END_STREAM), is_own_parent, continuations: 0 };
        if frame.has(END_HEADERS) {
            return self.on_block(block, fragment, head);
        }
        self.partial_block = Some(Box::new((block, fragment.to_vec())));
        Ok(None)
    }

    pub(super) fn on_continuation(&mut self, frame: Frame<'_>, head: &mut Head) -> Result<Option<Event>, Error> {
        let mut partial = self.partial_block.take().expect("the order of frames is checked");
        let (block, bytes) = &mut *partial;
        require(frame.stream == block.stream, Protocol, "CONTINUATION names another stream than its HEADERS")?;
        self.credit.spend(CHEAP);
        block.continuations += 1;
        let fits = block.continuations <= CONTINUATIONS_MAX && bytes.len() + frame.payload.len() <= BLOCK_BYTES_MAX;
        require(fits, EnhanceYourCalm, "a header block has too many bytes or frames")?;
        bytes.reserve_exact(frame.payload.len());
        bytes.extend_from_slice(frame.payload);
        if frame.has(END_HEADERS) {
            return self.on_block(*block, bytes, head);
        }
        self.partial_block = Some(partial);
        Ok(None)
    }

    fn on_block(&mut self, block: HeaderBlock, bytes: &[u8], head: &mut Head) -> Result<Option<Event>, Error> {
        // Even the block of a refused stream must be decoded, because it changes the dynamic table.
        self.decoder.decode(bytes, head)?;
        let id = block.stream;
        if id <= self.last_opened {
            return self.on_trailers(block, head);
        }
        self.last_opened = id;
        if self.streams.len() >= STREAMS_MAX || matches!(self.farewell, Farewell::Final(_)) {
            return Ok(self.refuse(id, RefusedStream));
        }
        let Some(request) = head.request().filter(|_| !block.is_own_parent) else {
            return Ok(self.refuse(id, Protocol));
        };
        let mut stream = Stream::new(self.initial_send_window, request.content_bytes);
        if !stream.advance_request(0, block.ends_request) {
            return Ok(self.refuse(id, Protocol));
        }
        self.streams.push(id, stream);
        if head.list_bytes() > HEADERS_BYTES_MAX {
            self.credit.spend(COSTLY);
            let problem = format!("the headers have {} bytes, the limit is {HEADERS_BYTES_MAX}", head.list_bytes());
            self.finish(id, RESOURCE_EXHAUSTED, &problem);
            return Ok(None);
        }
        Ok(Some(Event::Opened(id)))
    }

    /// Handles a further header block of a stream. gRPC clients send none, but HTTP allows one.
    fn on_trailers(&mut self, block: HeaderBlock, head: &Head) -> Result<Option<Event>, Error> {
        let id = block.stream;
        self.credit.spend(CHEAP);
        let Some(stream) = self.streams.get_mut(id) else {
            let may_be_late = id <= self.last_reset && head.are_trailers();
            return require(may_be_late, Protocol, "a new stream must have a higher id than all before").map(|()| None);
        };
        if stream.has_request_ended {
            return Ok(self.refuse(id, StreamClosed));
        }
        if !block.ends_request || block.is_own_parent || !head.are_trailers() || !stream.advance_request(0, true) {
            return Ok(self.refuse(id, Protocol));
        }
        Ok(self.on_progress(id))
    }

    pub(super) fn on_data(&mut self, frame: Frame<'_>) -> Result<Option<Event>, Error> {
        let (id, is_end, frame_bytes) = (frame.stream, frame.has(END_STREAM), frame.payload.len());
        self.require_opened(id)?;
        let data = frame.unpadded()?;
        require(self.inflow.admit(frame_bytes), FlowControl, "DATA exceeds the connection's window")?;
        let stream = self.streams.get_mut(id);
        if data.len() < SMALL_DATA_BYTES && (!is_end || stream.is_none()) {
            self.credit.spend(CHEAP);
        }
        let mut kept_bytes = 0;
        let event = match stream {
            None if id <= self.last_reset => None,
            None | Some(Stream { has_request_ended: true, .. }) => self.refuse(id, StreamClosed),
            Some(stream) => {
                if !stream.inflow.admit(frame_bytes) {
                    self.refuse(id, FlowControl)
                } else if !stream.advance_request(data.len(), is_end) {
                    self.refuse(id, Protocol)
                } else {
                    if stream.is_read {
                        stream.received.extend_from_slice(data);
                        kept_bytes = data.len();
                    }
                    if !is_end {
                        stream.inflow.free(frame_bytes - kept_bytes, id, &mut self.control);
                    }
                    self.on_progress(id)
                }
            }
        };
        self.inflow.free(frame_bytes - kept_bytes, 0, &mut self.control);
        Ok(event)
    }

    /// Returns the event for a request that has grown or ended. Forgets a stream that both sides
    /// have ended.
    fn on_progress(&mut self, id: u32) -> Option<Event> {
        let stream = self.streams.get_mut(id)?;
        let event = stream.is_read.then_some(Event::Readable(id));
        if stream.has_request_ended && stream.end == Progress::Written {
            self.remove(id);
        }
        event
    }

    /// Resets a stream for a mistake of the client.
    fn refuse(&mut self, id: u32, code: ErrorCode) -> Option<Event> {
        self.credit.spend(CHEAP);
        self.reset(id, code)
    }
}
