//! One Remoting connection to a node or a name server, which carries many requests at a time.
//!
//! A task owns the socket. That task ends when the connection fails, when the server's host name
//! gets another address, or when the last [`Connection`] is dropped and its frames are written.

use std::collections::HashMap;
use std::io;
use std::sync::atomic::{AtomicI32, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use ledgermq_dledger::host_moved;
use ledgermq_protocol::extension::field;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::frame::{self, EncodeError, FrameError, FrameLimits};
use ledgermq_security::tls::{Dialer, Fallback, ReadHalf, WriteHalf};
use parking_lot::Mutex;
use thiserror::Error;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

/// Timeout for one write. The connection is closed when it expires.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of frames queued for the socket. Further senders wait.
const FRAMES_MAX: usize = 1_024;

/// Size of the write batch and of the read buffer, in bytes.
const CHUNK: usize = 64 << 10;

/// A request that got no response.
#[derive(Debug, Error)]
#[error("{cause}")]
pub struct Unanswered {
    /// Whether the server may have executed the request. If not, no byte of it was written.
    pub outcome_unknown: bool,
    /// What went wrong.
    pub cause: Cause,
}

/// The reason why a request got no response. Every cause but `Encode` ends the connection.
#[derive(Debug, Clone, Error)]
pub enum Cause {
    /// The request does not fit into a frame.
    #[error(transparent)]
    Encode(EncodeError),
    /// The socket has failed, a write has timed out, or the server has closed the connection.
    #[error(transparent)]
    Io(Arc<io::Error>),
    /// The server has sent something that is no frame, or a frame above the limits.
    #[error("the response is not a valid Remoting frame: {0}")]
    Frame(Arc<FrameError>),
    /// The server's host name leads to another address now.
    #[error("the host name has a new address")]
    Moved,
}

impl From<io::Error> for Cause {
    fn from(error: io::Error) -> Self {
        Self::Io(Arc::new(error))
    }
}

/// A connection that is not reopened after a failure. Clones share the socket.
#[derive(Clone)]
pub struct Connection {
    frames: mpsc::Sender<Bytes>,
    shared: Arc<Shared>,
    is_node: bool,
}

/// The state that the callers share with the socket's task.
#[derive(Default)]
struct Shared {
    /// The opaque (id) of the latest request.
    opaque: AtomicI32,
    /// The callers that are waiting for a response, by the opaque of their request.
    waiting: Mutex<HashMap<i32, oneshot::Sender<RemotingCommand>>>,
    /// The reason why the connection has ended.
    end: OnceLock<Cause>,
}

impl Connection {
    /// Connects to `address`, which is `host:port`. The connection uses mutual TLS if both sides
    /// have keys, and otherwise plain text if `fallback` allows that. A response above `limits`
    /// ends the connection.
    ///
    /// # Errors
    /// As for [`Dialer::connect`].
    pub async fn open(
        address: &str,
        dialer: &Dialer,
        fallback: Fallback,
        connect_timeout: Duration,
        limits: FrameLimits,
    ) -> io::Result<Self> {
        let socket = dialer.connect(address, fallback, connect_timeout).await?;
        let connected = socket.peer_addr()?.ip();
        let (reader, writer, origin) = socket.into_parts();
        let (frames, mut to_write) = mpsc::channel(FRAMES_MAX);
        let connection = Self { frames, shared: Arc::default(), is_node: origin.is_node() };
        let (address, shared) = (address.to_owned(), Arc::clone(&connection.shared));
        tokio::spawn(async move {
            let ended = tokio::select! {
                ended = write_requests(writer, &mut to_write) => ended,
                ended = read_responses(reader, limits, &shared) => ended,
                () = host_moved(&address, connected) => Err(Cause::Moved),
            };
            tracing::debug!(%address, ?ended, "the connection to another server ended");
            if let Err(cause) = ended {
                shared.end.get_or_init(|| cause);
            }
            // Close the queue first. Otherwise a request could enter it after the waiting callers
            // were woken, and would wait forever.
            drop(to_write);
            shared.waiting.lock().clear();
        });
        Ok(connection)
    }

    /// Whether the server has proved by mutual TLS that it belongs to the cluster.
    pub fn is_node(&self) -> bool {
        self.is_node
    }

    /// Whether the connection has ended.
    pub(super) fn is_closed(&self) -> bool {
        self.frames.is_closed()
    }

    /// Sends a request and waits for its response. The caller must limit that wait.
    ///
    /// # Errors
    /// [`Unanswered`], which says whether the server may have executed the request.
    pub async fn ask(&self, mut request: RemotingCommand) -> Result<RemotingCommand, Unanswered> {
        request.opaque = self.shared.opaque.fetch_add(1, Ordering::Relaxed).wrapping_add(1);
        let frame = self.encode(&mut request)?;
        let (answer, wait) = oneshot::channel();
        self.shared.waiting.lock().insert(request.opaque, answer);
        let _forget = WaitGuard(&self.shared, request.opaque);
        // If this fails, the socket's task has ended and no byte of the frame was written.
        self.frames.send(frame).await.map_err(|_| Unanswered { outcome_unknown: false, cause: self.end() })?;
        wait.await.map_err(|_| Unanswered { outcome_unknown: true, cause: self.end() })
    }

    /// Queues a one-way request for the socket.
    pub(super) async fn tell(&self, mut request: RemotingCommand) -> Result<(), Unanswered> {
        let frame = self.encode(&mut request)?;
        self.frames.send(frame).await.map_err(|_| Unanswered { outcome_unknown: false, cause: self.end() })
    }

    /// Encodes a request. Plain text never carries the name of a forwarded user.
    fn encode(&self, request: &mut RemotingCommand) -> Result<Bytes, Unanswered> {
        if !self.is_node {
            request.ext.remove(field::FORWARDED_USER);
        }
        let mut bytes = BytesMut::new();
        // A request can become too large for a frame once the forwarding field is added.
        frame::encode(request, &mut bytes)
            .map_err(|error| Unanswered { outcome_unknown: false, cause: Cause::Encode(error) })?;
        Ok(bytes.freeze())
    }

    /// Returns why the connection has ended. A runtime that shuts down leaves no reason.
    fn end(&self) -> Cause {
        self.shared.end.get().cloned().unwrap_or_else(|| io::Error::from(io::ErrorKind::ConnectionAborted).into())
    }
}

/// Guard that removes a request from the table of waiting callers when its caller stops waiting.
struct WaitGuard<'a>(&'a Shared, i32);

impl Drop for WaitGuard<'_> {
    fn drop(&mut self) {
        self.0.waiting.lock().remove(&self.1);
    }
}

/// Writes the queued frames in batches, until the last sender is dropped.
async fn write_requests(mut writer: WriteHalf, frames: &mut mpsc::Receiver<Bytes>) -> Result<(), Cause> {
    let mut gathered = BytesMut::with_capacity(CHUNK);
    while let Some(first) = frames.recv().await {
        // A large frame is not copied, because the buffer would keep that size.
        let batch: &[u8] = if first.len() >= CHUNK {
            &first
        } else {
            gathered.clear();
            gathered.extend_from_slice(&first);
            while gathered.len() < CHUNK
                && let Ok(next) = frames.try_recv()
            {
                gathered.extend_from_slice(&next);
            }
            &gathered
        };
        timeout(WRITE_TIMEOUT, writer.write_all(batch)).await.map_err(io::Error::from)??;
    }
    Ok(())
}

/// Passes responses to their waiting callers, until the connection fails.
async fn read_responses(mut reader: ReadHalf, limits: FrameLimits, shared: &Shared) -> Result<(), Cause> {
    let mut buffer = BytesMut::with_capacity(CHUNK);
    loop {
        while let Some(command) = frame::decode(&mut buffer, &limits).map_err(|error| Cause::Frame(Arc::new(error)))? {
            // The server numbers its own requests, so their opaques mean nothing here.
            if !command.is_response() {
                continue;
            }
            let caller = shared.waiting.lock().remove(&command.opaque);
            if let Some(caller) = caller {
                // Ignore a send error: the caller may have just stopped waiting for this response.
                let _ = caller.send(command);
            }
        }
        if reader.read_buf(&mut buffer).await? == 0 {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
    }
}

#[cfg(test)]
mod tests {
    use ledgermq_protocol::remoting::frame::{DEFAULT_MAX_FRAME_LEN, DEFAULT_MAX_HEADER_LEN};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    /// The server's end of a connection.
    struct Server(TcpStream, BytesMut);

    impl Server {
        /// Returns the next request, or `None` once the connection is closed.
        async fn receive(&mut self) -> Option<RemotingCommand> {
            loop {
                if let Some(request) = frame::decode(&mut self.1, &FrameLimits::default()).unwrap() {
                    return Some(request);
                }
                if self.0.read_buf(&mut self.1).await.unwrap() == 0 {
                    return None;
                }
            }
        }

        async fn send(&mut self, command: &RemotingCommand) {
            let mut bytes = BytesMut::new();
            frame::encode(command, &mut bytes).unwrap();
            // Ignore a write error: the other end may refuse a frame before its last byte.
            let _ = self.0.write_all(&bytes).await;
        }
    }

    async fn connect(limits: FrameLimits) -> (Connection, Server) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, dialer) = (listener.local_addr().unwrap().to_string(), Dialer::default());
        let opened = Connection::open(&address, &dialer, Fallback::Always, Duration::from_secs(60), limits).await;
        (opened.unwrap(), Server(listener.accept().await.unwrap().0, BytesMut::new()))
    }

    fn request() -> RemotingCommand {
        RemotingCommand::request(1, 0)
    }

    /// A request of the server, or the response to an abandoned request, must not reach a caller.
    /// An abandoned request must leave nothing behind.
    #[tokio::test]
    async fn only_its_own_response_reaches_a_caller() {
        let (connection, mut server) = connect(FrameLimits::default()).await;
        let abandoned = tokio::select! {
            answer = connection.ask(request()) => panic!("{answer:?}"),
            received = server.receive() => received.unwrap(),
        };
        assert!(connection.shared.waiting.lock().is_empty());
        let serve = async {
            let asked = server.receive().await.unwrap();
            server.send(&RemotingCommand::response_to(&abandoned, 7)).await;
            server.send(&RemotingCommand::request(8, asked.opaque)).await;
            server.send(&RemotingCommand::response_to(&asked, 9)).await;
        };
        assert_eq!(tokio::join!(connection.ask(request()), serve).0.unwrap().code, 9);
    }

    /// Only a request that was queued for the socket may have been executed. Every caller must
    /// learn why the connection has ended.
    #[tokio::test]
    async fn a_failure_says_whether_the_outcome_is_unknown() {
        let (connection, mut server) = connect(FrameLimits::default()).await;
        let oversized = connection.ask(request().with_body(vec![0; DEFAULT_MAX_FRAME_LEN])).await;
        assert!(matches!(oversized, Err(Unanswered { outcome_unknown: false, cause: Cause::Encode(_) })));
        let hang_up = async move { server.receive().await.unwrap() };
        let (lost, _) = tokio::join!(connection.ask(request()), hang_up);
        assert!(matches!(lost, Err(Unanswered { outcome_unknown: true, cause: Cause::Io(_) })), "{lost:?}");
        let late = connection.ask(request()).await.unwrap_err();
        assert_eq!((late.outcome_unknown, late.to_string()), (false, lost.unwrap_err().to_string()));
    }

    /// The response to a large batch has a long header. Only a connection with such limits may
    /// accept it.
    #[tokio::test]
    async fn responses_are_read_within_the_given_limits() {
        for (limits, fits) in [(FrameLimits::for_answers(), true), (FrameLimits::default(), false)] {
            let (connection, mut server) = connect(limits).await;
            let serve = async {
                let response = RemotingCommand::response_to(&server.receive().await.unwrap(), 0);
                server.send(&response.with_remark("x".repeat(DEFAULT_MAX_HEADER_LEN))).await;
            };
            match tokio::join!(connection.ask(request()), serve).0 {
                Ok(_) => assert!(fits),
                Err(error) => assert!(!fits && matches!(error.cause, Cause::Frame(_)), "{error}"),
            }
        }
    }

    /// Small and large frames must arrive once and in order, even if their sender is gone by then.
    #[tokio::test]
    async fn a_dropped_connection_writes_its_queue_and_closes() {
        let (connection, mut server) = connect(FrameLimits::default()).await;
        let sizes = [CHUNK, 1, 2, 3 * CHUNK, 2 * CHUNK, 3];
        for size in sizes {
            connection.tell(request().with_body(vec![0; size])).await.unwrap();
        }
        drop(connection);
        for size in sizes {
            assert_eq!(server.receive().await.unwrap().body.len(), size);
        }
        assert_eq!(server.receive().await, None);
    }
}
