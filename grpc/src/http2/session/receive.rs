//! Splits a client's bytes into frames, and handles the frames that control the connection.

use std::collections::VecDeque;

use bytes::Buf;

use super::super::credit::{CHEAP, COSTLY};
use super::super::frame::ErrorCode::{EnhanceYourCalm, FlowControl, FrameSize, NoError, Protocol};
use super::super::frame::{self, ACK, Error, Frame, HEADER_BYTES, PAYLOAD_BYTES_MAX, U31_MAX, require, u31};
use super::super::head::Head;
use super::super::stream_map::StreamMap;
use super::{Event, FAREWELL_PING, Farewell, PROBE_PING, Session, Stage};

/// Maximum bytes of acknowledgements and resets that may wait for a client that does not read.
const CONTROL_BYTES_MAX: usize = 64 << 10;

/// The largest value that a client may set for MAX_FRAME_SIZE.
const FRAME_SIZE_SETTING_MAX: u32 = (1 << 24) - 1;

impl<B: Buf> Session<B> {
    /// Consumes `input` up to the next event. Returns `None` once all of `input` is consumed. With
    /// [`Event::Opened`], `head` holds the headers of the new call.
    ///
    /// # Errors
    /// Fails if the connection must close. All streams are then gone, and [`Self::write`] returns
    /// a last GOAWAY.
    pub fn receive(&mut self, input: &mut &[u8], head: &mut Head) -> Result<Option<Event>, Error> {
        require(self.stage != Stage::Failed, Protocol, "the connection has failed before")?;
        self.next_event(input, head).inspect_err(|error| {
            let last_stream = if let Farewell::Final(id) = self.farewell { id } else { self.last_opened };
            frame::put_go_away(&mut self.control, last_stream, error.code, error.problem);
            (self.streams, self.writable, self.blocked) = (StreamMap::default(), VecDeque::new(), VecDeque::new());
            self.stage = Stage::Failed;
        })
    }

    fn next_event(&mut self, input: &mut &[u8], head: &mut Head) -> Result<Option<Event>, Error> {
        if let Stage::Greeting(expected) = &mut self.stage {
            let len = expected.len().min(input.len());
            require(input.split_off(..len) == expected.split_off(..len), Protocol, "this port speaks only HTTP/2")?;
        }
        loop {
            let event = if self.partial_frame.is_empty()
                && let Some(bytes) = Frame::len(input)?.and_then(|len| input.split_off(..len))
            {
                self.on_frame(Frame::parse(bytes), head)?
            } else if let Some(bytes) = self.complete_frame(input)? {
                self.on_frame(Frame::parse(&bytes), head)?
            } else {
                return Ok(None);
            };
            self.credit.check()?;
            require(self.control.len() <= CONTROL_BYTES_MAX, EnhanceYourCalm, "the client reads no acknowledgements")?;
            if event.is_some() {
                return Ok(event);
            }
        }
    }

    /// Moves bytes from `input` to the incomplete frame. Returns the frame if it is complete now.
    fn complete_frame(&mut self, input: &mut &[u8]) -> Result<Option<Vec<u8>>, Error> {
        loop {
            let missing = Frame::len(&self.partial_frame)?.unwrap_or(HEADER_BYTES) - self.partial_frame.len();
            if missing == 0 {
                return Ok(Some(std::mem::take(&mut self.partial_frame)));
            }
            if input.is_empty() {
                return Ok(None);
            }
            let (part, rest) = input.split_at(missing.min(input.len()));
            self.partial_frame.reserve_exact(missing);
            self.partial_frame.extend_from_slice(part);
            *input = rest;
        }
    }

    fn on_frame(&mut self, frame: Frame<'_>, head: &mut Head) -> Result<Option<Event>, Error> {
        if self.awaits_greeting() {
            require(frame.kind == frame::SETTINGS && !frame.has(ACK), Protocol, "the first frame must be SETTINGS")?;
            self.stage = Stage::Open;
        }
        let is_in_order = self.partial_block.is_some() == (frame.kind == frame::CONTINUATION);
        require(is_in_order, Protocol, "CONTINUATION must follow exactly the frames without END_HEADERS")?;
        match frame.kind {
            frame::DATA => return self.on_data(frame),
            frame::HEADERS => return self.on_headers(frame, head),
            frame::CONTINUATION => return self.on_continuation(frame, head),
            _ => self.credit.spend(CHEAP),
        }
        if matches!(frame.kind, frame::SETTINGS | frame::PING | frame::GOAWAY) {
            require(frame.stream == 0, Protocol, "SETTINGS, PING and GOAWAY must have the stream id 0")?;
        }
        match frame.kind {
            frame::WINDOW_UPDATE => return self.on_window_update(frame),
            frame::RST_STREAM => {
                frame.fixed::<4>()?;
                self.require_opened(frame.stream)?;
                return Ok(self.remove(frame.stream));
            }
            frame::SETTINGS => self.on_settings(frame)?,
            frame::PING => self.on_ping(frame)?,
            frame::PRIORITY => {
                let [parent @ .., _weight] = frame.fixed::<5>()?;
                require(frame.stream != 0 && frame.stream != u31(parent), Protocol, "PRIORITY has a wrong stream id")?;
            }
            // A client that says GOAWAY closes the connection itself, after its open calls.
            frame::GOAWAY => require(frame.payload.len() >= 8, FrameSize, "GOAWAY has fewer than 8 bytes")?,
            // Frames of unknown types must be ignored.
            kind => require(kind != frame::PUSH_PROMISE, Protocol, "a client must not send PUSH_PROMISE")?,
        }
        Ok(None)
    }

    /// Checks that the client has opened a stream, which may be closed by now.
    pub(super) fn require_opened(&self, id: u32) -> Result<(), Error> {
        require(id % 2 == 1 && id <= self.last_opened, Protocol, "a frame names a stream that was never opened")
    }

    fn on_window_update(&mut self, frame: Frame<'_>) -> Result<Option<Event>, Error> {
        let (id, increment) = (frame.stream, i64::from(u31(frame.fixed()?)));
        if id == 0 {
            require(increment > 0, Protocol, "WINDOW_UPDATE adds nothing")?;
            self.send_window += increment;
            require(self.send_window <= U31_MAX.into(), FlowControl, "the connection's window overflows")?;
            return Ok(None);
        }
        self.require_opened(id)?;
        let Some(stream) = self.streams.get_mut(id) else { return Ok(None) };
        stream.send_window += increment;
        if increment == 0 || stream.send_window > U31_MAX.into() {
            return Ok(self.reset(id, if increment == 0 { Protocol } else { FlowControl }));
        }
        stream.enlist(id, &mut self.writable);
        Ok(None)
    }

    fn on_settings(&mut self, frame: Frame<'_>) -> Result<(), Error> {
        if frame.has(ACK) {
            return frame.fixed::<0>().map(drop);
        }
        let (settings, rest) = frame.payload.as_chunks::<6>();
        require(rest.is_empty(), FrameSize, "the length of SETTINGS is not a multiple of 6")?;
        let window_before = self.initial_send_window;
        for &[high, low, value @ ..] in settings {
            let value = u32::from_be_bytes(value);
            match u16::from_be_bytes([high, low]) {
                frame::HEADER_TABLE_SIZE => self.owes_table_size = true,
                frame::ENABLE_PUSH => require(value <= 1, Protocol, "ENABLE_PUSH must be 0 or 1")?,
                frame::INITIAL_WINDOW_SIZE => {
                    require(value <= U31_MAX, FlowControl, "INITIAL_WINDOW_SIZE is too large")?;
                    self.initial_send_window = value.into();
                }
                frame::MAX_FRAME_SIZE => {
                    let is_valid = (PAYLOAD_BYTES_MAX as u32..=FRAME_SIZE_SETTING_MAX).contains(&value);
                    require(is_valid, Protocol, "MAX_FRAME_SIZE is out of range")?;
                }
                _ => {}
            }
        }
        if self.initial_send_window != window_before {
            self.credit.spend(COSTLY);
            for (id, stream) in self.streams.iter_mut() {
                stream.send_window += self.initial_send_window - window_before;
                require(stream.send_window <= U31_MAX.into(), FlowControl, "a stream's window overflows")?;
                stream.enlist(id, &mut self.writable);
            }
        }
        frame::put(&mut self.control, frame::SETTINGS, ACK, 0, &[]);
        Ok(())
    }

    fn on_ping(&mut self, frame: Frame<'_>) -> Result<(), Error> {
        let payload = frame.fixed::<8>()?;
        if !frame.has(ACK) {
            frame::put(&mut self.control, frame::PING, ACK, 0, &[&payload]);
        } else if payload == PROBE_PING {
            self.awaits_pong = false;
        } else if payload == FAREWELL_PING && self.farewell == Farewell::Announced {
            self.farewell = Farewell::Final(self.last_opened);
            frame::put_go_away(&mut self.control, self.last_opened, NoError, "");
        }
        Ok(())
    }
}
