//! Moves bytes between a gRPC client's socket and its HTTP/2 session.
//!
//! All connections of a thread share one read buffer and one write buffer. A connection keeps only
//! the output that its socket has not accepted, and that output counts as an unread response.

use std::cell::RefCell;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use ledgermq_broker::connection::CloseReason;
use ledgermq_broker::connection::multiplexed::{Chunk, Outbox};
use ledgermq_grpc::http2::{Event, Head, Session};
use ledgermq_security::tls::StreamIo;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

/// Maximum size of one socket read.
const READ_BYTES: usize = 64 << 10;

/// Number of reads after which the calls are served and other tasks may run.
const READS_PER_TURN: usize = 4;

/// Number of bytes from which frames are written to the socket without collecting more.
const WRITE_BYTES: usize = 64 << 10;

thread_local! {
    static INPUT: RefCell<(Vec<u8>, Head)> = RefCell::new((vec![0; READ_BYTES], Head::default()));
    static OUTPUT: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// The session of a connection, which its calls share. Only the connection's task takes the lock.
pub(super) type SharedSession = Arc<Mutex<Session<Chunk>>>;

/// The socket of a connection.
pub(super) struct Wire<'a> {
    socket: StreamIo,
    session: &'a SharedSession,
    outbox: &'a Arc<Outbox>,
    unsent: Option<Chunk>,
    opened_at: Instant,
}

impl<'a> Wire<'a> {
    pub(super) fn new(socket: StreamIo, session: &'a SharedSession, outbox: &'a Arc<Outbox>) -> Self {
        Self { socket, session, outbox, unsent: None, opened_at: Instant::now() }
    }

    /// Reads the bytes that have arrived, and passes each event with its time to `on_event`. The
    /// task is woken when more bytes can be read.
    ///
    /// # Errors
    /// Returns the reason why the connection must close.
    pub(super) fn read(
        &mut self,
        context: &mut Context<'_>,
        mut on_event: impl FnMut(Event, &Head, Instant),
    ) -> Result<(), CloseReason> {
        INPUT.with_borrow_mut(|(buffer, head)| {
            for _ in 0..READS_PER_TURN {
                let mut buffer = ReadBuf::new(buffer);
                let Poll::Ready(read) = Pin::new(&mut self.socket).poll_read(context, &mut buffer) else {
                    return Ok(());
                };
                read.map_err(|_| CloseReason::Peer)?;
                let (mut input, now) = (buffer.filled(), Instant::now());
                if input.is_empty() {
                    return Err(CloseReason::EndOfStream);
                }
                self.session.lock().set_time((now - self.opened_at).as_millis() as u64);
                while !input.is_empty() {
                    // The lock must be free during `on_event`, because calls use the session.
                    let received = self.session.lock().receive(&mut input, head);
                    match received {
                        Ok(Some(event)) => on_event(event, head, now),
                        Ok(None) => {}
                        Err(error) => {
                            let peer = self.outbox.connection.peer();
                            tracing::debug!(%peer, %error, "a gRPC client has broken the rules of HTTP/2");
                            return Err(CloseReason::FramingLost);
                        }
                    }
                }
            }
            context.waker().wake_by_ref();
            Ok(())
        })
    }

    /// Writes the session's output. If the socket is full, the task is woken when it has space.
    ///
    /// # Errors
    /// Returns the reason why the connection must close, also at the end of an orderly close.
    pub(super) fn write(&mut self, context: &mut Context<'_>) -> Result<(), CloseReason> {
        match self.poll_write(context) {
            Poll::Ready(Err(_)) => Err(CloseReason::Peer),
            Poll::Ready(Ok(())) if self.session.lock().is_done() => {
                // The client has all responses, so a failure to end TLS politely loses nothing.
                let _ = Pin::new(&mut self.socket).poll_shutdown(context);
                Err(CloseReason::EndOfStream)
            }
            _ => Ok(()),
        }
    }

    /// Whether no stream can be written, because the socket or the connection's window is full.
    pub(super) fn is_blocked(&self) -> bool {
        self.unsent.is_some() || self.session.lock().is_blocked()
    }

    fn poll_write(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Some(unsent) = &mut self.unsent {
            ready!(poll_write_all(&mut self.socket, unsent, context))?;
            self.unsent = None;
        }
        OUTPUT.with_borrow_mut(|output| {
            loop {
                output.clear();
                self.session.lock().write(output, WRITE_BYTES);
                let mut rest = &output[..];
                if poll_write_all(&mut self.socket, &mut rest, context)?.is_pending() {
                    self.unsent = Some(self.outbox.hold(Bytes::copy_from_slice(rest)));
                    return Poll::Pending;
                }
                if output.len() < WRITE_BYTES {
                    return Pin::new(&mut self.socket).poll_flush(context);
                }
            }
        })
    }
}

fn poll_write_all(socket: &mut StreamIo, bytes: &mut impl Buf, context: &mut Context<'_>) -> Poll<io::Result<()>> {
    while bytes.has_remaining() {
        match ready!(Pin::new(&mut *socket).poll_write(context, bytes.chunk()))? {
            0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
            written => bytes.advance(written),
        }
    }
    Poll::Ready(Ok(()))
}
