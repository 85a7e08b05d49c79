//! Turns the queued responses into frames, within the client's windows. Streams take turns frame by
//! frame, so a large response does not delay the other responses.

use std::collections::VecDeque;

use bytes::{Buf, BufMut};

use super::super::credit::{CHEAP, SMALL_DATA_BYTES};
use super::super::frame::{self, DATA, END_HEADERS, END_STREAM, ErrorCode, HEADERS, PAYLOAD_BYTES_MAX};
use super::super::response;
use super::super::stream::Progress;
use super::Session;

impl<B: Buf> Session<B> {
    /// Appends frames to `out` until `out` has `enough_bytes`, or until nothing more can be sent.
    /// The caller must send all of `out` before the output of the next call.
    pub fn write(&mut self, out: &mut Vec<u8>, enough_bytes: usize) {
        out.extend_from_slice(&std::mem::take(&mut self.control));
        while out.len() < enough_bytes {
            let unblocked = if self.send_window > 0 { self.blocked.pop_front() } else { None };
            let Some(id) = unblocked.or_else(|| self.writable.pop_front()) else { break };
            self.write_turn(id, out);
        }
        for list in [&mut self.writable, &mut self.blocked] {
            if list.is_empty() {
                *list = VecDeque::new();
            }
        }
    }

    /// Whether the client's window for the whole connection is used up.
    pub fn is_blocked(&self) -> bool {
        self.send_window <= 0
    }

    /// Returns the streams whose responses have waited for their own windows at `checks_max` calls
    /// of this method, and have advanced by less than `progress_bytes_min` meanwhile.
    pub fn check_stalls(&mut self, checks_max: u8, progress_bytes_min: usize) -> Vec<u32> {
        let mut stalled = Vec::new();
        for (id, stream) in self.streams.iter_mut() {
            if stream.chunks.is_empty() || stream.progress_bytes as usize >= progress_bytes_min {
                (stream.progress_bytes, stream.stalled_checks) = (0, 0);
            } else if stream.send_window <= 0 {
                stream.stalled_checks = stream.stalled_checks.saturating_add(1);
                stalled.extend((stream.stalled_checks >= checks_max).then_some(id));
            }
        }
        stalled
    }

    /// Writes a stream's headers, one DATA frame and its trailers, as far as they are due.
    fn write_turn(&mut self, id: u32, out: &mut Vec<u8>) {
        let stream = self.streams.get_mut(id).expect("a removed stream leaves the lists");
        stream.is_listed = false;
        let mut put_block = |out: &mut Vec<u8>, flags: u8, head: &[u8], trailers: &[u8]| {
            let table_size = if std::mem::take(&mut self.owes_table_size) { response::NO_TABLE } else { &[] };
            frame::put(out, HEADERS, END_HEADERS | flags, id, &[table_size, head, trailers]);
        };
        if stream.head == Progress::Queued {
            stream.head = Progress::Written;
            put_block(out, 0, stream.status.head(), &[]);
        }
        if let Some(chunk) = stream.chunks.front_mut()
            && let window @ 1.. = stream.send_window.min(self.send_window)
        {
            let len = chunk.remaining().min(PAYLOAD_BYTES_MAX).min(window as usize);
            frame::put_header(out, DATA, 0, id, len);
            out.put(Buf::take(&mut *chunk, len));
            stream.send_window -= len as i64;
            self.send_window -= len as i64;
            stream.progress_bytes = stream.progress_bytes.saturating_add(len as u32);
            if len >= SMALL_DATA_BYTES && stream.is_rewarded {
                self.credit.reward();
            } else if chunk.has_remaining() {
                self.credit.spend(CHEAP);
            }
            if !chunk.has_remaining() {
                stream.chunks.pop_front();
            }
        }
        if !stream.chunks.is_empty() {
            return stream.enlist(id, if self.send_window > 0 { &mut self.writable } else { &mut self.blocked });
        }
        stream.chunks = VecDeque::new();
        if stream.end != Progress::Queued {
            return;
        }
        // A response without a body has only one header block. gRPC calls that form Trailers-Only.
        let head = if stream.head == Progress::Unknown { stream.status.head() } else { &[] };
        put_block(out, END_STREAM, head, &std::mem::take(&mut stream.trailers));
        stream.end = Progress::Written;
        if stream.is_rewarded {
            self.credit.reward();
        }
        if !stream.has_request_ended {
            if self.spared == Some(id) {
                return;
            }
            frame::put_reset(out, id, ErrorCode::NoError);
            self.last_reset = self.last_reset.max(id);
        }
        self.remove(id);
    }
}
