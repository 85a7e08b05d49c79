//! The sending side of one peer connection, on the raft loop: the queued messages, and the socket
//! once a dialing task has connected it.
//!
//! The messages of one iteration of the raft loop are sent in one `writev`. Bytes that the socket
//! does not accept wait in a bounded queue. If that is full, the message is dropped and the raft
//! loop is notified.
//!
//! A handshake names the node's replicas, so a connection is renewed when they change. The old one
//! serves until the new one is ready. It then sends its rest, and ends its half of the stream. The
//! new one starts when the peer has closed the old one. So no message is lost or overtaken.

use std::collections::VecDeque;
use std::io::{self, IoSlice, Read, Write};
use std::net::Shutdown;
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};
use tokio::sync::oneshot;

use super::poller::{Interest, Poller};
use crate::codec::{self, PeerMessage};
use crate::peer::{DialledPeer, NamedReplica, PeerStream, handshake};
use crate::types::GroupId;

/// Maximum number of messages queued on one connection. Raft keeps at most 64 appends of 1 MiB per
/// group in flight to a peer, and heartbeats and responses are small.
const MESSAGES_MAX: usize = 512;
/// Maximum bytes queued on one connection. Payloads are shared with the cached entries.
const BYTES_MAX: usize = 64 << 20;
/// Maximum bytes written in one flush, so that other connections get their turn.
const FLUSH_BYTES_MAX: usize = 4 << 20;
/// Maximum number of slices in one `writev` (`IOV_MAX` is 1,024).
const SLICES_MAX: usize = 128;
/// Time after which a peer that reads nothing is disconnected, so that Raft learns of it.
pub(super) const STALL_MAX: Duration = Duration::from_secs(5);

/// One outgoing connection (control or bulk) to one peer, with its queued messages.
#[derive(Default)]
pub(super) struct OutgoingLane {
    open: Option<OpenSocket>,
    /// Encoded messages, in pieces.
    pieces: VecDeque<Bytes>,
    /// End offset of each message that is not completely written, counted like
    /// [`OutgoingLane::queued`].
    ends: VecDeque<u64>,
    /// Total bytes ever queued on this connection, including those already sent.
    queued: u64,
    written: u64,
    /// The connection that `open` replaces, with its own queue. While it exists, only it is
    /// registered with the poller and written to.
    former: Option<Box<OutgoingLane>>,
}

struct OpenSocket {
    stream: PeerStream,
    number: u64,
    interest: Interest,
    /// Time since which the socket has been full without accepting a byte.
    stalled_since: Option<Instant>,
    /// The groups that may send, because the handshake has named their present replicas.
    groups: Vec<GroupId>,
    /// Whether a new handshake is needed.
    is_outdated: bool,
    /// Whether this node has ended its half of the stream.
    is_finished: bool,
    /// See [`DialledPeer::redial`]. `None` once a successor is requested.
    redial: Option<oneshot::Sender<()>>,
}

impl OutgoingLane {
    /// Takes over a connected, non-blocking socket, whose number in the poller is `number`.
    /// `replicas` are the node's present replicas.
    pub(super) fn connected(
        &mut self,
        dialled: DialledPeer,
        replicas: &[NamedReplica],
        number: u64,
        poller: &Poller,
    ) -> io::Result<()> {
        let DialledPeer { stream, named, redial } = dialled;
        if self.is_open() {
            self.former = Some(Box::new(std::mem::take(self)));
        } else {
            poller.add(&stream, number)?;
        }
        self.open = Some(OpenSocket {
            stream,
            number,
            interest: Interest::Readable,
            stalled_since: None,
            groups: named.iter().filter(|it| replicas.contains(it)).map(|(group, _, _)| *group).collect(),
            is_outdated: named != replicas,
            is_finished: false,
            redial: Some(redial),
        });
        self.renew_if_outdated();
        self.flush(poller)
    }

    /// Renews the connection, because the node has opened or closed its replica of `group`.
    pub(super) fn replica_changed(&mut self, group: GroupId) {
        if let Some(open) = &mut self.open {
            open.groups.retain(|it| *it != group);
            open.is_outdated = true;
        }
        self.renew_if_outdated();
    }

    /// Requests a successor for an outdated connection, once its own predecessor has ended.
    fn renew_if_outdated(&mut self) {
        let outdated = self.open.as_mut().filter(|open| open.is_outdated && self.former.is_none());
        if let Some(redial) = outdated.and_then(|open| open.redial.take()) {
            // The send fails only if the node is stopping.
            let _ = redial.send(());
        }
    }

    /// Whether there is a connection.
    pub(super) fn is_open(&self) -> bool {
        self.open.is_some()
    }

    /// Whether there is a connection, and it is plaintext.
    pub(super) fn is_plain(&self) -> bool {
        self.open.as_ref().is_some_and(|open| open.stream.is_plain())
    }

    /// Queues a message for [`OutgoingLane::flush`]. Returns `false` if it had to be dropped.
    pub(super) fn queue(&mut self, message: &PeerMessage) -> bool {
        let waiting = (self.queued - self.written) as usize;
        let may_send = self.open.as_ref().is_some_and(|open| open.groups.contains(&message.group));
        if !may_send || self.ends.len() >= MESSAGES_MAX || waiting >= BYTES_MAX {
            return false;
        }
        codec::encode(message, &mut self.pieces);
        self.queued += message.encoded_len() as u64;
        self.ends.push_back(self.queued);
        true
    }

    /// Whether one `writev` can take no more than the queued messages.
    pub(super) fn fills_a_write(&self) -> bool {
        self.pieces.len() >= SLICES_MAX
    }

    /// Like [`OutgoingLane::flush`], but does nothing while the socket is known to be full. The
    /// socket wakes the loop when it is writable again.
    ///
    /// # Errors
    /// Fails if the connection has broken.
    pub(super) fn flush_new(&mut self, poller: &Poller) -> io::Result<()> {
        let blocked = self.open.as_ref().is_some_and(|open| open.interest == Interest::ReadableOrWritable);
        if blocked || self.pieces.is_empty() || self.former.is_some() { Ok(()) } else { self.flush(poller) }
    }

    /// Writes the queued bytes, as far as the socket accepts them.
    ///
    /// # Errors
    /// Fails if the connection has broken.
    pub(super) fn flush(&mut self, poller: &Poller) -> io::Result<()> {
        if let Some(former) = &mut self.former {
            return former.finish(poller);
        }
        let Some(open) = &mut self.open else { return Ok(()) };
        let mut flushed = 0;
        let mut full = false;
        let sealed_before = open.stream.sealed_bytes_sent();
        while (!self.pieces.is_empty() || open.stream.holds_unsent()) && flushed < FLUSH_BYTES_MAX {
            let mut slices = [IoSlice::new(&[]); SLICES_MAX];
            let count = self.pieces.len().min(SLICES_MAX);
            for (slice, piece) in slices.iter_mut().zip(&self.pieces) {
                *slice = IoSlice::new(piece);
            }
            let wrote =
                if count == 0 { open.stream.flush().map(|()| 0) } else { open.stream.write_vectored(&slices[..count]) };
            let mut written = match wrote {
                Ok(0) if count > 0 => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => written,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    full = true;
                    break;
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(error),
            };
            open.stalled_since = None;
            flushed += written;
            self.written += written as u64;
            while let Some(front) = self.pieces.front_mut() {
                if written < front.len() {
                    front.advance(written);
                    break;
                }
                written -= front.len();
                self.pieces.pop_front();
            }
        }
        while self.ends.front().is_some_and(|end| *end <= self.written) {
            self.ends.pop_front();
        }
        if open.stream.sealed_bytes_sent() != sealed_before {
            open.stalled_since = None;
        }
        if full {
            open.stalled_since.get_or_insert_with(Instant::now);
        }
        let waits = !self.pieces.is_empty() || open.stream.holds_unsent();
        let wanted = if waits { Interest::ReadableOrWritable } else { Interest::Readable };
        if wanted != open.interest {
            open.interest = wanted;
            poller.change(&open.stream, open.number, wanted)?;
        }
        Ok(())
    }

    /// Writes the rest of a replaced connection, and then ends this node's half of the stream.
    fn finish(&mut self, poller: &Poller) -> io::Result<()> {
        self.flush(poller)?;
        if let Some(open) = self.open.as_mut().filter(|open| open.interest == Interest::Readable && !open.is_finished) {
            open.stream.socket().shutdown(Shutdown::Write)?;
            // A peer that does not close the connection in time counts as stalled.
            (open.is_finished, open.stalled_since) = (true, Some(Instant::now()));
        }
        Ok(())
    }

    /// Handles a readable socket. After its handshake response, a peer only asks for a new
    /// handshake or disconnects.
    ///
    /// # Errors
    /// Fails if the connection has broken.
    pub(super) fn readable(&mut self, poller: &Poller) -> io::Result<()> {
        let polled = self.former.as_mut().map_or(&mut self.open, |former| &mut former.open);
        let Some(open) = polled else { return Ok(()) };
        let mut byte = [0];
        match open.stream.read(&mut byte) {
            Ok(0) if open.is_finished => return self.succeed_former(poller),
            Ok(0) => return Err(io::ErrorKind::ConnectionReset.into()),
            Ok(_) if byte == [handshake::REDIAL] => open.is_outdated = true,
            Ok(_) => {
                let what = "the peer sent data on a connection on which it may only receive";
                return Err(io::Error::new(io::ErrorKind::InvalidData, what));
            }
            Err(error) if [io::ErrorKind::WouldBlock, io::ErrorKind::Interrupted].contains(&error.kind()) => {}
            Err(error) => return Err(error),
        }
        self.renew_if_outdated();
        Ok(())
    }

    /// Starts to use the new connection, after the peer has read the former one to its end.
    fn succeed_former(&mut self, poller: &Poller) -> io::Result<()> {
        self.former = None;
        let open = self.open.as_ref().expect("a former connection has a successor");
        poller.add(&open.stream, open.number)?;
        self.renew_if_outdated();
        self.flush(poller)
    }

    /// Distinguishes a slow peer from a stalled one, once the socket has been full for
    /// [`STALL_MAX`].
    ///
    /// This function tries a write, which succeeds as soon as the send buffer has any free space.
    /// Waiting for the socket to become writable could take too long on a slow link: Linux reports
    /// that only when a third of the buffer is free (`sk_stream_is_writeable`).
    ///
    /// # Errors
    /// Fails if the peer has stopped reading, or the connection has broken.
    pub(super) fn check_progress(&mut self, now: Instant, poller: &Poller) -> io::Result<()> {
        let since = self.stalled_since();
        if since.is_some_and(|since| now.saturating_duration_since(since) > STALL_MAX) {
            self.flush(poller)?;
            if self.stalled_since() == since {
                return Err(io::Error::new(io::ErrorKind::TimedOut, "the peer has stopped reading"));
            }
        }
        Ok(())
    }

    fn stalled_since(&self) -> Option<Instant> {
        self.former.as_deref().unwrap_or(self).open.as_ref()?.stalled_since
    }

    #[cfg(test)]
    pub(super) fn write_raw(&self, bytes: &[u8]) {
        use std::os::fd::AsFd;
        let stream = &self.open.as_ref().expect("a connection").stream;
        rustix::io::write(stream.as_fd(), bytes).expect("the socket has room");
    }

    /// Closes the connection and drops the queued messages.
    pub(super) fn close(&mut self) {
        (self.open, self.former) = (None, None);
        self.pieces.clear();
        self.ends.clear();
        self.written = self.queued;
    }
}
