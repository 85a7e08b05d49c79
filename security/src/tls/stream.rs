//! An established connection, with or without TLS, whose halves two tasks can use.
//!
//! Without TLS, the only overhead is one branch: reads and vectored writes go straight to the
//! socket. With TLS, a read decrypts all complete records that it has received. No decryptable
//! input stays buffered in the TLS session, so a reader need only wait for the socket. This module
//! keeps no read buffer for an idle connection.

mod polled;

use std::cell::RefCell;
use std::future::poll_fn;
use std::io::{self, BufRead, IoSlice, Write};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BufMut, BytesMut};
use parking_lot::Mutex;
use rustls::Connection;
use rustls::pki_types::UnixTime;
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt, Interest};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::task::coop::consume_budget;

pub use self::polled::StreamIo;
use super::Origin;

/// Maximum encrypted bytes of one socket read. rustls itself would read only 4 KiB at a time.
const READ_BYTES_MAX: usize = 64 << 10;

/// Maximum number of encrypted bytes that a TLS session buffers until the socket accepts them.
const UNSENT_BYTES_MAX: usize = 64 << 10;

/// Maximum number of buffer slices in one vectored write. Each message of a response is a slice.
/// With tokio's own limit of 64, a full response would take four system calls.
const SLICES_MAX: usize = 256;

thread_local! {
    /// The buffer for encrypted input. All connections of a thread share it.
    static ENCRYPTED: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_BYTES_MAX]);
}

/// A TLS session, shared by the reading and the writing half of a connection. Its lock is never
/// held across an `await`.
type Session = Arc<Mutex<Connection>>;

/// A plain connection, or a TLS connection after its handshake.
pub struct Stream {
    reader: ReadHalf,
    writer: WriteHalf,
    origin: Origin,
}

/// The receiving half of a [`Stream`].
pub struct ReadHalf {
    socket: OwnedReadHalf,
    session: Option<Session>,
    /// The expiry of the client's certificate, as its last valid second since 1970. Reads fail
    /// after that time. Otherwise an open connection would keep the certificate's rights
    /// permanently.
    expiry_seconds: Option<u64>,
}

/// The sending half of a [`Stream`].
pub struct WriteHalf {
    socket: OwnedWriteHalf,
    session: Option<Session>,
}

impl Stream {
    /// Wraps a socket that carries plain text.
    pub fn plain(socket: TcpStream) -> Self {
        Self::new(socket, None, Origin::Plain, None)
    }

    pub(super) fn secured(socket: TcpStream, mut session: Connection, origin: Origin, expiry: Option<u64>) -> Self {
        session.set_buffer_limit(Some(UNSENT_BYTES_MAX));
        Self::new(socket, Some(Arc::new(Mutex::new(session))), origin, expiry)
    }

    fn new(socket: TcpStream, session: Option<Session>, origin: Origin, expiry_seconds: Option<u64>) -> Self {
        let (read, write) = socket.into_split();
        let reader = ReadHalf { socket: read, session: session.clone(), expiry_seconds };
        Self { reader, writer: WriteHalf { socket: write, session }, origin }
    }

    /// Returns what the TLS handshake has proved about the peer, such as that it is a node.
    pub fn origin(&self) -> &Origin {
        &self.origin
    }

    /// Returns the address of the connection's other end.
    ///
    /// # Errors
    /// Fails if the connection has ended.
    pub fn peer_addr(&self) -> io::Result<std::net::SocketAddr> {
        self.writer.socket.peer_addr()
    }

    /// Splits the stream, so that one task can read while another writes.
    pub fn into_parts(self) -> (ReadHalf, WriteHalf, Origin) {
        (self.reader, self.writer, self.origin)
    }

    /// Waits for bytes and appends them to `buffer`, as [`ReadHalf::read_buf`] does.
    ///
    /// # Errors
    /// Any error means that the connection has failed.
    pub async fn read_buf(&mut self, buffer: &mut BytesMut) -> io::Result<usize> {
        self.reader.read_buf(buffer).await
    }

    /// Writes all of `bytes`, as [`WriteHalf::write_all`] does.
    ///
    /// # Errors
    /// Any error means that the connection has failed.
    pub async fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.writer.write_all(bytes).await
    }

    /// Ends the sending side of the connection, as [`WriteHalf::shutdown`] does.
    pub async fn shutdown(&mut self) {
        self.writer.shutdown().await;
    }
}

impl ReadHalf {
    /// Returns the TCP socket.
    pub fn socket(&self) -> &TcpStream {
        self.socket.as_ref()
    }

    /// Waits for bytes, appends them to `buffer`, and returns their number. Returns 0 at the end of
    /// the stream. Cancelling it loses nothing.
    ///
    /// # Errors
    /// Any error means that the connection has failed.
    pub async fn read_buf(&mut self, buffer: &mut BytesMut) -> io::Result<usize> {
        if self.session.is_none() {
            return self.socket.read_buf(buffer).await;
        }
        loop {
            consume_budget().await;
            match self.try_read_buf(buffer, READ_BYTES_MAX) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.readable().await?,
                done => return done,
            }
        }
    }

    /// Works like [`Self::read_buf`], but does not wait. It reads at most `bytes_max` bytes from
    /// the socket. With TLS it may append up to 16 KiB more, because those bytes can complete an
    /// earlier TLS record.
    ///
    /// # Errors
    /// After `WouldBlock`, wait for [`Self::readable`]. Other errors end the connection.
    pub fn try_read_buf(&mut self, buffer: &mut BytesMut, bytes_max: usize) -> io::Result<usize> {
        let Some(session) = &self.session else { return self.try_read_plain(buffer, bytes_max) };
        if self.expiry_seconds.is_some_and(|expiry| UnixTime::now().as_secs() > expiry) {
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, "the client's certificate has expired"));
        }
        let len_before = buffer.len();
        // First take what the TLS session has already decrypted: requests may have arrived together
        // with the end of the handshake.
        let mut has_ended = take_decrypted(&mut session.lock(), buffer)?;
        if !has_ended && buffer.len() == len_before {
            has_ended = ENCRYPTED.with_borrow_mut(|encrypted| {
                let len = self.socket.try_read(&mut encrypted[..bytes_max.min(READ_BYTES_MAX)])?;
                // A TCP close without TLS's `close_notify` counts as a normal end. Remoting frames
                // carry their lengths, so a truncated frame is still detected.
                if len == 0 { Ok(true) } else { decrypt(&mut session.lock(), &encrypted[..len], buffer) }
            })?;
        }
        match buffer.len() - len_before {
            0 if !has_ended => Err(io::ErrorKind::WouldBlock.into()),
            len => Ok(len),
        }
    }

    /// Reads from the socket. A read that leaves room has emptied the socket. The next call then
    /// returns `WouldBlock` without a system call, unless more bytes have arrived.
    fn try_read_plain(&self, buffer: &mut BytesMut, bytes_max: usize) -> io::Result<usize> {
        let (room, mut len) = (bytes_max.min(buffer.chunk_mut().len()), None);
        // This closure's `WouldBlock` makes tokio forget that the socket is readable.
        let read = self.socket.as_ref().try_io(Interest::READABLE, || {
            let read = *len.insert(self.socket.try_read_buf(&mut buffer.limit(room))?);
            if (1..room).contains(&read) { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(read) }
        });
        len.map_or(read, Ok)
    }

    /// Waits until [`Self::try_read_buf`] may succeed, after it has returned `WouldBlock`.
    ///
    /// # Errors
    /// Any error means that the connection has failed.
    pub async fn readable(&self) -> io::Result<()> {
        if self.session.is_some() {
            // Yield to the runtime regularly: a flood of empty TLS records keeps the socket ready,
            // and must not starve other tasks.
            consume_budget().await;
        }
        self.socket.readable().await
    }
}

/// Decrypts the complete records of `encrypted` into `buffer`. Returns whether the peer has ended
/// the session.
fn decrypt(session: &mut Connection, mut encrypted: &[u8], buffer: &mut BytesMut) -> io::Result<bool> {
    while !encrypted.is_empty() {
        let taken = session.read_tls(&mut encrypted)?;
        session.process_new_packets().map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        if take_decrypted(session, buffer)? || taken == 0 {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Moves the session's decrypted bytes into `buffer`. Returns whether the peer has ended the
/// session.
fn take_decrypted(session: &mut Connection, buffer: &mut BytesMut) -> io::Result<bool> {
    let mut reader = session.reader();
    loop {
        let len = match reader.fill_buf() {
            Ok([]) => return Ok(true),
            Ok(chunk) => {
                buffer.extend_from_slice(chunk);
                chunk.len()
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(false),
            Err(error) => return Err(error),
        };
        reader.consume(len);
    }
}

impl WriteHalf {
    /// Returns the socket, for setting its options.
    pub fn socket(&self) -> &TcpStream {
        self.socket.as_ref()
    }

    /// Whether anything is left to send: the rest of `bytes`, or encrypted data that the socket has
    /// not accepted yet.
    pub fn has_unsent(&self, bytes: &impl Buf) -> bool {
        bytes.has_remaining() || self.session.as_ref().is_some_and(|session| session.lock().wants_write())
    }

    /// Waits until the socket has taken some bytes, and advances `bytes`. Call it while
    /// [`Self::has_unsent`] is true. Cancelling it loses nothing.
    ///
    /// # Errors
    /// Any error means that the connection has failed.
    pub async fn write_some(&mut self, bytes: &mut impl Buf) -> io::Result<()> {
        let sent = match &self.session {
            None => poll_fn(|context| send_plain(&mut self.socket, context, bytes)).await?,
            Some(session) => loop {
                consume_budget().await;
                self.socket.writable().await?;
                match encrypt_and_send(&mut session.lock(), bytes, &self.socket) {
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    sent => break sent?,
                }
            },
        };
        if sent == 0 { Err(io::ErrorKind::WriteZero.into()) } else { Ok(()) }
    }

    /// Waits until the socket has taken all of `bytes`.
    ///
    /// # Errors
    /// Any error means that the connection has failed.
    pub async fn write_all(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while self.has_unsent(&bytes) {
            self.write_some(&mut bytes).await?;
        }
        Ok(())
    }

    /// Ends the sending side. It does not wait for the peer, and ignores that the peer may be gone.
    pub async fn shutdown(&mut self) {
        if let Some(session) = &self.session {
            let mut session = session.lock();
            session.send_close_notify();
            let _ = session.write_tls(&mut NonBlocking(&self.socket));
        }
        let _ = self.socket.shutdown().await;
    }
}

/// Offers the start of `bytes` to the socket. The slices live on the stack, and not in the task of
/// each connection.
fn send_plain(socket: &mut OwnedWriteHalf, context: &mut Context<'_>, bytes: &mut impl Buf) -> Poll<io::Result<usize>> {
    let mut slices = [IoSlice::new(&[]); SLICES_MAX];
    let count = bytes.chunks_vectored(&mut slices);
    let sent = ready!(Pin::new(socket).poll_write_vectored(context, &slices[..count]))?;
    bytes.advance(sent);
    Poll::Ready(Ok(sent))
}

/// Writes to the socket once, and returns the number of bytes that it accepted. First encrypts more
/// of `bytes`, unless encrypted data is still waiting to be sent.
fn encrypt_and_send(session: &mut Connection, bytes: &mut impl Buf, socket: &OwnedWriteHalf) -> io::Result<usize> {
    if !session.wants_write() {
        let mut slices = [IoSlice::new(&[]); SLICES_MAX];
        let count = bytes.chunks_vectored(&mut slices);
        let encrypted = session.writer().write_vectored(&slices[..count])?;
        bytes.advance(encrypted);
    }
    session.write_tls(&mut NonBlocking(socket))
}

/// A socket as the [`Write`] that rustls needs. A full socket gives `WouldBlock`.
struct NonBlocking<'a>(&'a OwnedWriteHalf);

impl Write for NonBlocking<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_write_vectored(slices)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
