//! One TCP connection to a broker or name server. Concurrent requests are matched to their
//! responses by their `opaque` number.
//!
//! Callers encode and queue their requests. One task writes the queued frames; another reads
//! responses and passes each to its caller. A connection never retries and never chooses an
//! address. For every failed request it reports whether the bytes may have reached the peer.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use ledgermq_protocol::remoting::command::{Language, RemotingCommand};
use ledgermq_protocol::remoting::frame::{self, FrameLimits};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::Instant;
use tracing::debug;

use crate::config::ClientConfig;
use crate::error::RequestError;
use crate::inbound::Inbound;
use crate::race::first_success;
use crate::signature::RequestSigner;

/// Maximum bytes of unanswered requests on one connection. Further requests wait, at most until
/// their deadline.
const IN_FLIGHT_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Minimum bytes that a request counts towards the connection's in-flight limit. This also limits
/// the number of requests in flight, to 16,384.
const REQUEST_BYTES_MIN: usize = 4 * 1024;

/// Number of request bytes that one permit of the in-flight limit stands for. One permit per byte
/// could overflow the semaphore's 32-bit count.
const UNIT: usize = 64;

/// Maximum number of frames in one write call.
const FRAMES_PER_WRITE: usize = 256;

/// Least size of the buffer for responses.
const READ_BUFFER_BYTES: usize = 64 << 10;

/// Longest frame that gets its memory before its bytes have arrived. A full pull response fits.
const RESERVE_BYTES_MAX: usize = 2 << 20;

/// Room beyond a frame's end. The next frame begins there, and so tells its length early.
const NEXT_FRAME_BYTES: usize = 4 << 10;

/// Idle time after which the client closes a connection. Servers close it after 120 s, which could
/// cut off a request that is just being sent.
const IDLE_MAX: Duration = Duration::from_secs(100);

/// Number of consecutive timeouts, without a byte from the peer, after which the connection is
/// closed.
const SILENT_TIMEOUTS_MAX: u64 = 3;

/// Time for which the client tries to connect to one IP address of a host name before it also tries
/// the next, as RFC 8305 recommends.
const ADDRESS_HEAD_START: Duration = Duration::from_millis(250);

/// An open connection. It ends when it is closed, lost, or dropped by its last user.
#[derive(Debug)]
pub(crate) struct Connection {
    /// Distinguishes this connection from earlier or later ones to the same address.
    id: u64,
    addr: Arc<str>,
    next_opaque: AtomicI32,
    signer: Option<RequestSigner>,
    frames: mpsc::UnboundedSender<Frame>,
    in_flight: Arc<Semaphore>,
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    addr: Arc<str>,
    inbound: Arc<Inbound>,
    waiting: Mutex<Waiting>,
    closed: AtomicBool,
    closing: Notify,
    /// Number of requests that have timed out since the peer last sent a byte.
    silent_timeouts: AtomicU64,
}

#[derive(Debug, Default)]
struct Waiting {
    callers: HashMap<i32, Caller>,
    /// Why the connection ended; `None` while it is open. Once this is set, no further request may
    /// wait for a response.
    end: Option<Arc<str>>,
}

#[derive(Debug)]
struct Caller {
    answer: oneshot::Sender<Result<RemotingCommand, RequestError>>,
    /// Whether the writer task has taken the request's frame, so that it may have reached the peer.
    written: bool,
}

#[derive(Debug)]
struct Frame {
    bytes: Bytes,
    /// The request's `opaque` number; `None` for a one-way request.
    opaque: Option<i32>,
    /// This frame's share of the limit on in-flight bytes. Released once the frame is written and
    /// no caller waits for the response. `None` for the client's responses to a server.
    _claim: Option<Arc<OwnedSemaphorePermit>>,
}

impl Connection {
    /// Connects to `addr` ("host:port", resolved again on each call). The caller chooses `id`.
    /// Requests from the peer go to `inbound`.
    pub(crate) async fn open(
        id: u64,
        addr: &Arc<str>,
        config: &ClientConfig,
        inbound: &Arc<Inbound>,
    ) -> Result<Arc<Self>, RequestError> {
        let failed = |why: String| RequestError::Connect { addr: addr.to_string(), why: why.into() };
        let timeout = config.connect_timeout;
        let (reader, writer) = match tokio::time::timeout(timeout, connect(addr, config)).await {
            Ok(Ok(halves)) => halves,
            // Report a refused connection without the OS error number, which would tell the user
            // nothing more.
            Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => {
                return Err(failed(error.kind().to_string()));
            }
            Ok(Err(error)) => return Err(failed(error.to_string())),
            Err(_) => return Err(failed(format!("no answer within {} ms", timeout.as_millis()))),
        };
        let (frames, queued) = mpsc::unbounded_channel();
        let shared = Arc::new(Shared {
            addr: Arc::clone(addr),
            inbound: Arc::clone(inbound),
            waiting: Mutex::default(),
            closed: AtomicBool::new(false),
            closing: Notify::new(),
            silent_timeouts: AtomicU64::new(0),
        });
        tokio::spawn(write_frames(Arc::clone(&shared), queued, writer));
        tokio::spawn(read_answers(Arc::clone(&shared), frames.downgrade(), reader));
        let in_flight = Arc::new(Semaphore::new(IN_FLIGHT_BYTES_MAX / UNIT));
        Ok(Arc::new(Self {
            id,
            addr: Arc::clone(addr),
            next_opaque: AtomicI32::new(1),
            signer: config.signer.clone(),
            frames,
            in_flight,
            shared,
        }))
    }

    /// Returns the connection's id, which is unique within the client.
    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    /// Whether requests can still be sent.
    pub(crate) fn is_open(&self) -> bool {
        !self.shared.closed.load(Ordering::Acquire)
    }

    /// Assigns the request's `opaque` number, sends it, and waits for the response until
    /// `deadline`.
    pub(crate) async fn request(
        &self,
        mut request: RemotingCommand,
        deadline: Instant,
    ) -> Result<RemotingCommand, RequestError> {
        let started = Instant::now();
        let opaque = self.next_opaque.fetch_add(1, Ordering::Relaxed);
        request.opaque = opaque;
        request.language = Language::Rust;
        self.sign(&mut request)?;
        let bytes = encode(&request)?;
        drop(request);
        let claim = Arc::new(self.claim(bytes.len(), deadline).await?);
        let (answer, answered) = oneshot::channel();
        {
            let mut waiting = self.shared.waiting.lock();
            if let Some(why) = &waiting.end {
                return Err(RequestError::NotSent { addr: self.addr.to_string(), why: Arc::clone(why) });
            }
            waiting.callers.insert(opaque, Caller { answer, written: false });
        }
        // This guard removes the request from the table of waiting callers on every exit, including
        // cancellation.
        let _entry = Entry { shared: &self.shared, opaque };
        let frame = Frame { bytes, opaque: Some(opaque), _claim: Some(Arc::clone(&claim)) };
        if self.frames.send(frame).is_err() {
            return Err(self.shared.not_sent());
        }
        match tokio::time::timeout_at(deadline, answered).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_)) => Err(self.shared.lost("the connection ended")),
            Err(_) => Err(self.timed_out(opaque, started)),
        }
    }

    /// Queues a request that expects no response.
    pub(crate) async fn oneway(&self, mut request: RemotingCommand, deadline: Instant) -> Result<(), RequestError> {
        request.opaque = self.next_opaque.fetch_add(1, Ordering::Relaxed);
        request.language = Language::Rust;
        self.sign(&mut request)?;
        let bytes = encode(&request)?;
        let claim = self.claim(bytes.len(), deadline).await?;
        if !self.is_open() || self.frames.send(Frame { bytes, opaque: None, _claim: Some(Arc::new(claim)) }).is_err() {
            return Err(self.shared.not_sent());
        }
        Ok(())
    }

    /// Closes the connection and fails all waiting requests.
    pub(crate) fn close(&self, why: &str) {
        self.shared.end(why);
    }

    fn sign(&self, request: &mut RemotingCommand) -> Result<(), RequestError> {
        let signed = self.signer.as_ref().map_or(Ok(()), |signer| signer.sign(request));
        signed.map_err(|error| RequestError::TooLarge(format!("its signature does not fit: {error}")))
    }

    async fn claim(&self, len: usize, deadline: Instant) -> Result<OwnedSemaphorePermit, RequestError> {
        let units = len.max(REQUEST_BYTES_MIN).div_ceil(UNIT) as u32;
        let busy = || RequestError::Busy { addr: self.addr.to_string(), bytes_max: IN_FLIGHT_BYTES_MAX };
        let acquired = tokio::time::timeout_at(deadline, Arc::clone(&self.in_flight).acquire_many_owned(units)).await;
        acquired.map_err(|_| busy())?.map_err(|_| busy())
    }

    fn timed_out(&self, opaque: i32, started: Instant) -> RequestError {
        // Remove the timed-out request from the waiting callers. The writer task then skips its
        // frame, so a request that is still unwritten is never sent.
        let written = self.shared.waiting.lock().callers.remove(&opaque).is_none_or(|caller| caller.written);
        let silent = self.shared.silent_timeouts.fetch_add(1, Ordering::AcqRel) + 1;
        if silent >= SILENT_TIMEOUTS_MAX {
            self.shared.end("the peer does not answer");
        }
        let after_ms = started.elapsed().as_millis() as u64;
        if written {
            RequestError::TimedOut { addr: self.addr.to_string(), after_ms }
        } else {
            let why = format!("not written within {after_ms} ms");
            RequestError::NotSent { addr: self.addr.to_string(), why: why.into() }
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.shared.end("no longer used");
    }
}

/// The read half and the write half of a socket.
type Halves = (Box<dyn AsyncRead + Send + Unpin>, Box<dyn AsyncWrite + Send + Unpin>);

async fn connect(addr: &str, config: &ClientConfig) -> io::Result<Halves> {
    let resolved: Vec<SocketAddr> = tokio::net::lookup_host(addr).await?.collect();
    let socket = connect_any(resolved, config.connect_timeout).await?;
    // Latency matters more than packet count. The socket is still usable if this call fails.
    let _ = socket.set_nodelay(true);
    #[cfg(feature = "tls")]
    if let Some(tls) = &config.tls {
        let (reader, writer) = tokio::io::split(tls.connect(addr, socket).await?);
        return Ok((Box::new(reader), Box::new(writer)));
    }
    let (reader, writer) = socket.into_split();
    Ok((Box::new(reader), Box::new(writer)))
}

/// Connects to whichever of a host name's addresses answers first. Every address is tried within
/// `timeout`.
async fn connect_any(addrs: Vec<SocketAddr>, timeout: Duration) -> io::Result<TcpStream> {
    let head_start = ADDRESS_HEAD_START.min(timeout / addrs.len().max(1) as u32);
    let tries: Vec<_> = addrs.into_iter().map(TcpStream::connect).collect();
    let connected = first_success(tries, head_start).await;
    connected.map_err(|error| error.unwrap_or_else(|| io::Error::other("the host name resolves to no address")))
}

struct Entry<'a> {
    shared: &'a Shared,
    opaque: i32,
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        self.shared.waiting.lock().callers.remove(&self.opaque);
    }
}

fn encode(request: &RemotingCommand) -> Result<Bytes, RequestError> {
    let mut buf = BytesMut::with_capacity(512 + request.body.len());
    frame::encode(request, &mut buf).map_err(|error| RequestError::TooLarge(error.to_string()))?;
    Ok(buf.freeze())
}

impl Shared {
    /// Ends the connection, unless it has already ended. Waiting requests fail with `Lost` if the
    /// writer has taken their frame, otherwise with `NotSent`.
    fn end(&self, why: &str) {
        let why: Arc<str> = why.into();
        let callers = {
            let mut waiting = self.waiting.lock();
            if waiting.end.is_some() {
                return;
            }
            waiting.end = Some(Arc::clone(&why));
            std::mem::take(&mut waiting.callers)
        };
        debug!(addr = &*self.addr, why = &*why, waiting = callers.len(), "connection ended");
        self.closed.store(true, Ordering::Release);
        self.closing.notify_waiters();
        self.inbound.connection_changed();
        for caller in callers.into_values() {
            let (addr, why) = (self.addr.to_string(), Arc::clone(&why));
            let error =
                if caller.written { RequestError::Lost { addr, why } } else { RequestError::NotSent { addr, why } };
            // The channel send fails if the request's caller has stopped waiting, which is
            // harmless.
            let _ = caller.answer.send(Err(error));
        }
    }

    fn not_sent(&self) -> RequestError {
        let why = self.waiting.lock().end.clone().unwrap_or_else(|| "the connection is closed".into());
        RequestError::NotSent { addr: self.addr.to_string(), why }
    }

    fn lost(&self, otherwise: &str) -> RequestError {
        let why = self.waiting.lock().end.clone().unwrap_or_else(|| otherwise.into());
        RequestError::Lost { addr: self.addr.to_string(), why }
    }

    async fn until_closed(&self) {
        loop {
            let closing = self.closing.notified();
            if self.closed.load(Ordering::Acquire) {
                return;
            }
            closing.await;
        }
    }

    /// Drops the frames whose callers no longer wait, and marks the other requests as written. If
    /// the connection is lost after this, the outcome of those requests is unknown.
    fn take_for_writing(&self, frames: &mut Vec<Frame>) {
        let mut waiting = self.waiting.lock();
        frames.retain(|frame| {
            let Some(opaque) = frame.opaque else { return true };
            let caller = waiting.callers.get_mut(&opaque);
            caller.map(|caller| caller.written = true).is_some()
        });
    }
}

async fn write_frames(
    shared: Arc<Shared>,
    mut queued: mpsc::UnboundedReceiver<Frame>,
    mut socket: impl AsyncWrite + Unpin,
) {
    let mut batch = Vec::with_capacity(FRAMES_PER_WRITE);
    let mut joined = BytesMut::new();
    loop {
        tokio::select! {
            taken = queued.recv_many(&mut batch, FRAMES_PER_WRITE) => if taken == 0 { break },
            () = shared.until_closed() => break,
        }
        shared.take_for_writing(&mut batch);
        let bytes: &[u8] = if let [single] = batch.as_slice() {
            &single.bytes
        } else {
            joined.clear();
            batch.iter().for_each(|frame| joined.extend_from_slice(&frame.bytes));
            &joined
        };
        let writing = async {
            socket.write_all(bytes).await?;
            // Flush, because TLS buffers the bytes that the socket did not accept immediately.
            socket.flush().await
        };
        let written = tokio::select! {
            written = writing => written,
            () = shared.until_closed() => break,
        };
        if let Err(error) = written {
            shared.end(&format!("writing failed: {error}"));
            break;
        }
        batch.clear();
    }
    shared.end("no longer used");
    // A failed shutdown means that the peer is gone already.
    let _ = socket.shutdown().await;
}

async fn read_answers(
    shared: Arc<Shared>,
    frames: mpsc::WeakUnboundedSender<Frame>,
    mut socket: impl AsyncRead + Unpin,
) {
    let limits = FrameLimits::default();
    let mut buf = BytesMut::with_capacity(READ_BUFFER_BYTES);
    let why = loop {
        match frame::decode(&mut buf, &limits) {
            Ok(Some(command)) if command.is_response() => {
                let caller = shared.waiting.lock().callers.remove(&command.opaque);
                // A response without a waiting caller arrived after its timeout, and is dropped.
                if let Some(caller) = caller {
                    let _ = caller.answer.send(Ok(command));
                }
                continue;
            }
            Ok(Some(request)) => {
                let answer = shared.inbound.take(&request);
                if !request.is_oneway() {
                    respond(&answer, &frames);
                }
                continue;
            }
            Ok(None) => make_room(&mut buf, &limits),
            Err(error) => break format!("the peer sent an invalid Remoting frame: {error}"),
        }
        let read = tokio::select! {
            read = tokio::time::timeout(IDLE_MAX, socket.read_buf(&mut buf)) => read,
            () = shared.until_closed() => return,
        };
        match read {
            Ok(Ok(0)) if buf.is_empty() => break "the peer closed it".to_owned(),
            Ok(Ok(0)) => break "the peer closed it inside a frame".to_owned(),
            Ok(Ok(_)) => shared.silent_timeouts.store(0, Ordering::Release),
            Ok(Err(error)) => break format!("reading failed: {error}"),
            Err(_) if shared.waiting.lock().callers.is_empty() => break "idle".to_owned(),
            Err(_) => {}
        }
    };
    shared.end(&why);
}

/// Makes room for the rest of the frame that `buf` begins with. A buffer that grew by itself would
/// copy a long response several times.
fn make_room(buf: &mut BytesMut, limits: &FrameLimits) {
    let Ok(Some(head)) = frame::peek(buf, limits) else { return };
    if head.frame_len <= RESERVE_BYTES_MAX && !buf.try_reclaim(head.frame_len - buf.len()) {
        let mut larger = BytesMut::with_capacity(READ_BUFFER_BYTES.max(head.frame_len + NEXT_FRAME_BYTES));
        larger.extend_from_slice(buf);
        *buf = larger;
    }
}

/// Queues the response to a server's request, so that the server does not wait for its timeout.
fn respond(answer: &RemotingCommand, frames: &mpsc::WeakUnboundedSender<Frame>) {
    if let (Ok(bytes), Some(frames)) = (encode(answer), frames.upgrade()) {
        // This fails only if the connection is closed, and then the server needs no response.
        let _ = frames.send(Frame { bytes, opaque: None, _claim: None });
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    /// Number of 1 MiB requests that is enough to fill the socket buffers when the peer does not
    /// read.
    const FULL: usize = 32;

    /// If the first address of a host name does not answer, the client must connect to the next
    /// one.
    #[tokio::test]
    async fn an_address_that_does_not_answer_is_passed_over() {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let full = socket.listen(0).unwrap();
        // This connection fills the listener's backlog, so Linux leaves further connection attempts
        // unanswered.
        let _waiting = TcpStream::connect(full.local_addr().unwrap()).await.unwrap();
        let open = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addrs = vec![full.local_addr().unwrap(), open.local_addr().unwrap()];
        let connecting = connect_any(addrs, Duration::from_millis(100));
        let connected = tokio::time::timeout(Duration::from_secs(60), connecting).await.unwrap().unwrap();
        assert_eq!(connected.peer_addr().unwrap(), open.local_addr().unwrap());
    }

    /// A request that failed with `NotSent` must never be written later, or the broker would store
    /// it after all.
    #[tokio::test]
    async fn what_was_not_written_in_time_never_is() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr: Arc<str> = listener.local_addr().unwrap().to_string().into();
        let config = ClientConfig::default().with_connect_timeout(Duration::from_secs(20));
        let inbound = Arc::new(Inbound::new());
        let (opened, accepted) = tokio::join!(Connection::open(1, &addr, &config, &inbound), listener.accept());
        let (connection, (mut peer, _)) = (opened.unwrap(), accepted.unwrap());
        let soon = Instant::now() + Duration::from_secs(20);
        for _ in 0..FULL {
            let full = RemotingCommand::request(1, 0).with_body(vec![0; 1 << 20]);
            connection.oneway(full, soon).await.unwrap();
        }
        // Let the connection's writer task take all queued frames and block on the socket.
        for _ in 0..8 {
            tokio::task::yield_now().await;
        }
        let late = connection.request(RemotingCommand::request(2, 0), Instant::now() + Duration::from_millis(50)).await;
        assert!(matches!(late, Err(RequestError::NotSent { .. })), "{late:?}");
        connection.oneway(RemotingCommand::request(3, 0), soon).await.unwrap();

        let (mut buf, mut codes) = (BytesMut::new(), Vec::new());
        while codes.last() != Some(&3) {
            match frame::decode(&mut buf, &FrameLimits::default()).unwrap() {
                Some(request) => codes.push(request.code),
                None => assert_ne!(peer.read_buf(&mut buf).await.unwrap(), 0),
            }
        }
        assert_eq!(codes.len(), FULL + 1, "{codes:?}");
    }
}
