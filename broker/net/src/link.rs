//! A multiplexed connection to another node's client port. It is opened on first use and reopened
//! after a failure.
//!
//! The connection uses mutual TLS if both nodes have keys, and may otherwise be plain text. A
//! request forwarded on behalf of an authenticated user is never sent in plain text.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use ledgermq_dledger::host_moved;
use ledgermq_protocol::extension::field;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::frame::{self, FrameLimits};
use ledgermq_security::tls::{Dialer, Fallback, Stream};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};

use crate::log_gate::LogGate;

/// Timeout for connecting.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// Pause after which [`Link::ask_node`] tries mutual TLS again although a plain connection is open.
/// The first handshake may have failed by accident.
const TLS_RETRY_PAUSE: Duration = Duration::from_secs(10);

/// Timeout for one write. The connection is closed when it expires.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of frames queued for the socket. Further senders wait.
const FRAMES_MAX: usize = 1_024;

/// Size of the write batch and of the read buffer, in bytes.
const CHUNK: usize = 64 << 10;

/// Rate limit for log lines about nodes with which mutual TLS fails.
static NO_TLS: LogGate = LogGate::new();

/// Reason why a forwarded request got no response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkError {
    /// The request was not sent, so it is safe to send it elsewhere.
    NotSent,
    /// The response to the forwarded request was lost. The request may have been executed.
    Lost,
    /// The request was not sent, because it needs mutual TLS and one of the two nodes lacks the
    /// keys. Only [`Link::ask_node`] returns this.
    NotNode,
}

/// The callers that are waiting for a response, by the opaque (id) of their request.
type PendingAnswers = Arc<Mutex<HashMap<i32, oneshot::Sender<RemotingCommand>>>>;

/// The connection to one member.
pub struct Link {
    address: String,
    dialer: Dialer,
    /// The open connection, if any. The lock is held while connecting, so that concurrent callers
    /// share one connection.
    open: tokio::sync::Mutex<Option<OpenLink>>,
    opaque: AtomicI32,
}

#[derive(Clone)]
struct OpenLink {
    frames: mpsc::Sender<Bytes>,
    waiting: PendingAnswers,
    /// For a plain connection, the time of the last attempt at mutual TLS.
    plain_since: Option<Instant>,
}

impl Link {
    /// Creates a link that connects at its first use.
    pub fn new(address: String, dialer: Dialer) -> Self {
        Self { address, dialer, open: tokio::sync::Mutex::new(None), opaque: AtomicI32::new(0) }
    }

    /// Sends a request and waits for its response.
    pub async fn ask(&self, request: RemotingCommand) -> Result<RemotingCommand, LinkError> {
        let open = self.open(false).await.map_err(|_| LinkError::NotSent)?;
        self.ask_on(&open, request).await
    }

    /// Works like [`Self::ask`], but sends the request only over mutual TLS.
    pub async fn ask_node(&self, request: RemotingCommand) -> Result<RemotingCommand, LinkError> {
        let open = self.open(true).await?;
        if open.plain_since.is_some() {
            return Err(LinkError::NotNode);
        }
        self.ask_on(&open, request).await
    }

    async fn ask_on(&self, open: &OpenLink, mut request: RemotingCommand) -> Result<RemotingCommand, LinkError> {
        request.opaque = self.opaque.fetch_add(1, Ordering::Relaxed);
        let frame = open.encode(&mut request)?;
        let (answer, wait) = oneshot::channel();
        open.waiting.lock().insert(request.opaque, answer);
        let _forget = PendingGuard(&open.waiting, request.opaque);
        // If this fails, the I/O task has ended and no byte of the frame was written.
        open.frames.send(frame).await.map_err(|_| LinkError::NotSent)?;
        wait.await.map_err(|_| LinkError::Lost)
    }

    /// Sends a one-way request.
    pub async fn tell(&self, mut request: RemotingCommand) -> Result<(), LinkError> {
        let open = self.open(false).await.map_err(|_| LinkError::NotSent)?;
        open.frames.send(open.encode(&mut request)?).await.map_err(|_| LinkError::NotSent)
    }

    /// Returns the open connection, or opens one. An open plain-text connection is dropped once
    /// access control is enforced. With `prefers_tls`, it is also replaced if mutual TLS now
    /// succeeds.
    async fn open(&self, prefers_tls: bool) -> Result<OpenLink, LinkError> {
        let mut slot = self.open.lock().await;
        let allows_plain = self.dialer.allows_plain(Fallback::UnlessEnforced);
        slot.take_if(|open| open.frames.is_closed() || (open.plain_since.is_some() && !allows_plain));
        // Boxing keeps the large future of a TLS handshake out of every waiting request.
        let Some(open) = slot.as_mut() else {
            return Ok(slot.insert(Box::pin(self.connect(Fallback::UnlessEnforced)).await?).clone());
        };
        if prefers_tls && self.dialer.has_keys() && open.plain_since.is_some_and(|at| at.elapsed() >= TLS_RETRY_PAUSE) {
            open.plain_since = Some(Instant::now());
            *open = Box::pin(self.connect(Fallback::Never)).await?;
        }
        Ok(open.clone())
    }

    /// Connects, and spawns the task that serves the connection.
    async fn connect(&self, fallback: Fallback) -> Result<OpenLink, LinkError> {
        let socket = self.dialer.connect(&self.address, fallback, CONNECT_TIMEOUT).await.map_err(|error| {
            if error.kind() != io::ErrorKind::PermissionDenied {
                return LinkError::NotSent;
            }
            if let Some(held_back) = NO_TLS.pass() {
                tracing::warn!(%error, held_back, "cannot pass requests to a node");
            }
            LinkError::NotNode
        })?;
        let connected = socket.peer_addr().map_err(|_| LinkError::NotSent)?.ip();
        let plain_since = (!socket.origin().is_node()).then(Instant::now);
        let (frames, to_write) = mpsc::channel(FRAMES_MAX);
        let waiting = PendingAnswers::default();
        let pumped = Arc::clone(&waiting);
        let address = self.address.clone();
        tokio::spawn(async move {
            let ended = tokio::select! {
                ended = pump(socket, to_write, &pumped) => ended,
                () = host_moved(&address, connected) => Ok(()),
            };
            tracing::debug!(%address, ?ended, "the connection for forwarded requests ended");
            // Dropping the senders reports `LinkError::Lost` to all waiting callers.
            pumped.lock().clear();
        });
        Ok(OpenLink { frames, waiting, plain_since })
    }
}

impl OpenLink {
    /// Encodes a request for this connection.
    fn encode(&self, request: &mut RemotingCommand) -> Result<Bytes, LinkError> {
        if self.plain_since.is_some() {
            request.ext.remove(field::FORWARDED_USER);
        }
        let mut bytes = BytesMut::new();
        // A request can become too large for a frame once the forwarding field is added.
        frame::encode(request, &mut bytes).map_err(|_| LinkError::NotSent)?;
        Ok(bytes.freeze())
    }
}

/// Guard that removes a request from the table of waiting callers when its caller stops waiting.
struct PendingGuard<'a>(&'a PendingAnswers, i32);

impl Drop for PendingGuard<'_> {
    fn drop(&mut self) {
        self.0.lock().remove(&self.1);
    }
}

/// Writes request frames to the socket and passes responses to their waiting callers, until reading
/// or writing ends. Returning drops `frames`, so later senders see a closed channel.
async fn pump(socket: Stream, mut frames: mpsc::Receiver<Bytes>, waiting: &PendingAnswers) -> io::Result<()> {
    let (mut reader, mut writer, _) = socket.into_parts();
    let write = async {
        let mut gathered = BytesMut::with_capacity(CHUNK);
        while let Some(first) = frames.recv().await {
            gathered.extend_from_slice(&first);
            while gathered.len() < CHUNK
                && let Ok(next) = frames.try_recv()
            {
                gathered.extend_from_slice(&next);
            }
            let stalled = |_| io::Error::from(io::ErrorKind::TimedOut);
            timeout(WRITE_TIMEOUT, writer.write_all(&gathered)).await.map_err(stalled)??;
            gathered.clear();
        }
        Ok::<(), io::Error>(())
    };
    let read = async {
        let mut buffer = BytesMut::with_capacity(CHUNK);
        loop {
            let invalid = |error: frame::FrameError| io::Error::new(io::ErrorKind::InvalidData, error);
            while let Some(answer) = frame::decode(&mut buffer, &FrameLimits::for_answers()).map_err(invalid)? {
                let waits = waiting.lock().remove(&answer.opaque).filter(|_| answer.is_response());
                if let Some(waits) = waits {
                    // Ignore a send error: the caller may have just stopped waiting for this
                    // response.
                    let _ = waits.send(answer);
                }
            }
            if reader.read_buf(&mut buffer).await? == 0 {
                return Err::<(), io::Error>(io::ErrorKind::UnexpectedEof.into());
            }
        }
    };
    tokio::select! {
        ended = write => ended,
        ended = read => ended,
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::sync::atomic::AtomicBool;

    use ledgermq_security::tls::{Acceptor, NodeKeys, TlsConfig};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    /// Starts a mock member that responds to `answers` requests per connection and then
    /// disconnects.
    async fn member(answers: usize) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            while let Ok((mut socket, _)) = listener.accept().await {
                let mut buffer = BytesMut::new();
                let mut left = answers;
                while left > 0 {
                    if socket.read_buf(&mut buffer).await.unwrap() == 0 {
                        break;
                    }
                    while let Some(request) = frame::decode(&mut buffer, &FrameLimits::default()).unwrap() {
                        if left == 0 {
                            break;
                        }
                        left -= 1;
                        let answer = RemotingCommand::response(request.code, request.opaque, request.serialize);
                        let mut out = BytesMut::new();
                        frame::encode(&answer, &mut out).unwrap();
                        socket.write_all(&out).await.unwrap();
                    }
                }
            }
        });
        address
    }

    fn keys() -> Option<NodeKeys> {
        NodeKeys::new(None, Some(b"a secret of the tests' cluster")).unwrap()
    }

    /// Starts a mock member whose responses have the forwarded user as their remark.
    async fn member_with(keys: Option<NodeKeys>) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let acceptor = Acceptor::new(&TlsConfig::default(), keys).unwrap();
        let serve = |acceptor: Acceptor, socket| async move {
            let (mut stream, mut buffer) = (acceptor.accept(socket).await.ok()?, BytesMut::new());
            while stream.read_buf(&mut buffer).await.ok()? > 0 {
                while let Some(request) = frame::decode(&mut buffer, &FrameLimits::default()).ok()? {
                    let user = request.ext.get(field::FORWARDED_USER).unwrap_or("nobody");
                    let mut out = BytesMut::new();
                    frame::encode(&RemotingCommand::response_to(&request, 0).with_remark(user), &mut out).unwrap();
                    stream.write_all(&out).await.ok()?;
                }
            }
            Some(())
        };
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                tokio::spawn(serve(acceptor.clone(), socket));
            }
        });
        address
    }

    /// Plain text must never carry a forwarded user name, or a request that only nodes may send.
    /// Once access control is enforced, an open plain-text connection must not be used at all.
    #[tokio::test]
    async fn plain_text_carries_no_user_and_ends_with_enforce() {
        let enforced = Arc::new(AtomicBool::new(false));
        let dialer = Dialer::new(keys(), Arc::clone(&enforced));
        let secured = Link::new(member_with(keys()).await, dialer.clone());
        let plain = Link::new(member_with(None).await, dialer);
        let request = || RemotingCommand::request(1, 0).with_ext(field::FORWARDED_USER, "orders");
        assert_eq!(secured.ask(request()).await.unwrap().remark.unwrap(), "orders");
        assert_eq!(plain.ask(request()).await.unwrap().remark.unwrap(), "nobody");
        assert_eq!(plain.ask_node(request()).await, Err(LinkError::NotNode));

        enforced.store(true, Ordering::Relaxed);
        assert_eq!(secured.ask_node(request()).await.unwrap().remark.unwrap(), "orders");
        assert_eq!(plain.ask(request()).await, Err(LinkError::NotSent));
        assert_eq!(plain.ask_node(request()).await, Err(LinkError::NotNode));
    }

    /// Concurrent requests must each get their own response. Otherwise a client would receive
    /// another client's offset.
    #[tokio::test]
    async fn each_request_gets_its_own_answer() {
        let link = Arc::new(Link::new(member(1_000).await.to_string(), Dialer::default()));
        let asks: Vec<_> = (0..100)
            .map(|code| {
                let link = Arc::clone(&link);
                tokio::spawn(async move { link.ask(RemotingCommand::request(code, 5)).await })
            })
            .collect();
        for (code, ask) in (0..).zip(asks) {
            assert_eq!(ask.await.unwrap().unwrap().code, code);
        }
        assert!(link.open.lock().await.as_ref().unwrap().waiting.lock().is_empty());
    }

    /// A request that may have been executed must not count as unsent, or it would be sent twice. A
    /// broken link must reconnect.
    #[tokio::test]
    async fn a_lost_answer_is_told_from_a_request_that_never_left() {
        let link = Link::new(member(1).await.to_string(), Dialer::default());
        // The member disconnects after each response. A request that hits the closed connection
        // fails, and a later one reconnects.
        let mut answered = 0;
        for code in 0..1_000 {
            answered += u32::from(link.ask(RemotingCommand::request(code, 0)).await.is_ok());
            if answered == 3 {
                break;
            }
        }
        assert_eq!(answered, 3, "the link did not reconnect");
        // Keep the port bound without listening, so that connections fail and no other test can
        // take the port.
        let nobody = TcpSocket::new_v4().unwrap();
        nobody.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let link = Link::new(nobody.local_addr().unwrap().to_string(), Dialer::default());
        assert_eq!(link.ask(RemotingCommand::request(1, 0)).await, Err(LinkError::NotSent));
        let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let link = Link::new(silent.local_addr().unwrap().to_string(), Dialer::default());
        let hang_up = async {
            let (mut socket, _) = silent.accept().await.unwrap();
            let mut byte = [0; 1];
            socket.read_exact(&mut byte).await.unwrap();
        };
        let (answer, ()) = tokio::join!(link.ask(RemotingCommand::request(1, 0)), hang_up);
        assert_eq!(answer, Err(LinkError::Lost));
    }
}
