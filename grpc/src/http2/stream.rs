//! The state of one stream, and the window for a client's bytes.

use std::borrow::Cow;
use std::collections::VecDeque;

use super::frame::{self, WINDOW_UPDATE};
use super::response::HttpStatus;

/// Bytes that a client may send before the calls have taken them, on one stream and on the whole
/// connection: HTTP/2's flow-control window.
pub const WINDOW_BYTES: u32 = 512 << 10;

/// The window that limits a client's bytes, on a stream or on the connection.
pub(super) struct Inflow {
    /// Bytes that the client may still send.
    open_bytes: usize,
    /// Bytes that have left the session, and for which the client has no WINDOW_UPDATE yet.
    freed_bytes: usize,
}

impl Inflow {
    pub(super) fn new() -> Self {
        Self { open_bytes: WINDOW_BYTES as usize, freed_bytes: 0 }
    }

    /// Counts received bytes. Returns false if they exceed the window.
    pub(super) fn admit(&mut self, bytes: usize) -> bool {
        self.open_bytes.checked_sub(bytes).map(|rest| self.open_bytes = rest).is_some()
    }

    /// Counts bytes that have left the session, and appends a WINDOW_UPDATE to `out` once that is
    /// worthwhile. The threshold falls with the open window. With a fixed threshold, one unread
    /// stream could stop all other streams before it has filled the connection's window.
    pub(super) fn free(&mut self, bytes: usize, stream: u32, out: &mut Vec<u8>) {
        self.freed_bytes += bytes;
        if self.freed_bytes > self.open_bytes / 2 {
            frame::put(out, WINDOW_UPDATE, 0, stream, &[&(self.freed_bytes as u32).to_be_bytes()]);
            self.open_bytes += std::mem::take(&mut self.freed_bytes);
        }
    }
}

/// The progress of a response's headers or trailers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    Unknown,
    Queued,
    Written,
}

/// The state of an open stream. A stream closes when both sides end, or when one side resets.
pub(super) struct Stream<B> {
    /// Request bytes that the call has not taken yet.
    pub(super) received: Vec<u8>,
    pub(super) inflow: Inflow,
    /// Request bytes that are still to come, if the client has sent `content-length`.
    pub(super) announced_bytes: Option<u64>,
    /// Whether the call still reads its request. Otherwise request bytes are discarded.
    pub(super) is_read: bool,
    pub(super) has_request_ended: bool,
    /// Bytes that the client allows the server to send. New settings can make the value negative.
    pub(super) send_window: i64,
    pub(super) status: HttpStatus,
    pub(super) head: Progress,
    /// The parts of the response's body that are not framed yet. No chunk is empty.
    pub(super) chunks: VecDeque<B>,
    pub(super) end: Progress,
    /// The encoded trailers, while `end` is `Queued`.
    pub(super) trailers: Cow<'static, [u8]>,
    /// Whether one of the session's lists of streams with output contains this stream.
    pub(super) is_listed: bool,
    /// Whether the response earns the client credit.
    pub(super) is_rewarded: bool,
    /// Bytes of the response that were written since the stream last counted as making progress.
    pub(super) progress_bytes: u32,
    /// Number of checks since then at which the response waited for the stream's own window.
    pub(super) stalled_checks: u8,
}

impl<B> Stream<B> {
    pub(super) fn new(send_window: i64, announced_bytes: Option<u64>) -> Self {
        Self {
            received: Vec::new(),
            inflow: Inflow::new(),
            announced_bytes,
            is_read: true,
            has_request_ended: false,
            send_window,
            status: HttpStatus::Ok,
            head: Progress::Unknown,
            chunks: VecDeque::new(),
            end: Progress::Unknown,
            trailers: Cow::default(),
            is_listed: false,
            is_rewarded: true,
            progress_bytes: 0,
            stalled_checks: 0,
        }
    }

    /// Counts request bytes. Returns false if they contradict `content-length`.
    pub(super) fn advance_request(&mut self, bytes: usize, is_end: bool) -> bool {
        self.has_request_ended = is_end;
        let Some(announced) = self.announced_bytes else { return true };
        self.announced_bytes = announced.checked_sub(bytes as u64);
        self.announced_bytes.is_some_and(|rest| rest == 0 || !is_end)
    }

    /// Adds the stream to `list` if the stream has output that its own window allows.
    pub(super) fn enlist(&mut self, id: u32, list: &mut VecDeque<u32>) {
        let has_body_or_end = if self.chunks.is_empty() { self.end == Progress::Queued } else { self.send_window > 0 };
        if !self.is_listed && (self.head == Progress::Queued || has_body_or_end) {
            self.is_listed = true;
            list.push_back(id);
        }
    }
}
