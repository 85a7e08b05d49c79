//! Remoting requests to other servers, as a node sends them.
//!
//! A [`Connection`] is one socket to a node or a name server. A [`Link`] is a connection to another
//! node's client port that is opened on first use and reopened after a failure.
//!
//! A link uses mutual TLS if both nodes have keys, and may otherwise be plain text. The name of a
//! user on whose behalf a request is forwarded is never sent in plain text.

mod connection;

use std::io;
use std::time::Duration;

use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::frame::FrameLimits;
use ledgermq_security::tls::{Dialer, Fallback};
use tokio::sync::Mutex;
use tokio::time::Instant;

pub use self::connection::{Cause, Connection, Unanswered};
use crate::log_gate::LogGate;

/// Timeout for connecting.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// Pause after which [`Link::ask_node`] tries mutual TLS again although a plain connection is open.
/// The first handshake may have failed by accident.
const TLS_RETRY_PAUSE: Duration = Duration::from_secs(10);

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

impl From<Unanswered> for LinkError {
    fn from(unanswered: Unanswered) -> Self {
        if unanswered.outcome_unknown { Self::Lost } else { Self::NotSent }
    }
}

/// The connection to one member.
pub struct Link {
    address: String,
    dialer: Dialer,
    /// The open connection, if any, with the time of the last attempt at mutual TLS. The lock is
    /// held while connecting, so that concurrent callers share one connection.
    open: Mutex<Option<(Connection, Instant)>>,
}

impl Link {
    /// Creates a link that connects at its first use.
    pub fn new(address: String, dialer: Dialer) -> Self {
        Self { address, dialer, open: Mutex::new(None) }
    }

    /// Sends a request and waits for its response.
    pub async fn ask(&self, request: RemotingCommand) -> Result<RemotingCommand, LinkError> {
        let connection = self.open(false).await.map_err(|_| LinkError::NotSent)?;
        Ok(connection.ask(request).await?)
    }

    /// Works like [`Self::ask`], but sends the request only over mutual TLS.
    pub async fn ask_node(&self, request: RemotingCommand) -> Result<RemotingCommand, LinkError> {
        let connection = self.open(true).await?;
        if !connection.is_node() {
            return Err(LinkError::NotNode);
        }
        Ok(connection.ask(request).await?)
    }

    /// Sends a one-way request.
    pub async fn tell(&self, request: RemotingCommand) -> Result<(), LinkError> {
        let connection = self.open(false).await.map_err(|_| LinkError::NotSent)?;
        Ok(connection.tell(request).await?)
    }

    /// Returns the open connection, or opens one. An open plain-text connection is dropped once
    /// access control is enforced. With `prefers_tls`, it is also replaced if mutual TLS now
    /// succeeds.
    async fn open(&self, prefers_tls: bool) -> Result<Connection, LinkError> {
        let mut slot = self.open.lock().await;
        let allows_plain = self.dialer.allows_plain(Fallback::UnlessEnforced);
        slot.take_if(|(open, _)| open.is_closed() || !(open.is_node() || allows_plain));
        // Boxing keeps the large future of a TLS handshake out of every waiting request.
        let Some((open, tried_tls)) = slot.as_mut() else {
            let open = Box::pin(self.connect(Fallback::UnlessEnforced)).await?;
            *slot = Some((open.clone(), Instant::now()));
            return Ok(open);
        };
        if prefers_tls && self.dialer.has_keys() && !open.is_node() && tried_tls.elapsed() >= TLS_RETRY_PAUSE {
            *tried_tls = Instant::now();
            *open = Box::pin(self.connect(Fallback::Never)).await?;
        }
        Ok(open.clone())
    }

    async fn connect(&self, fallback: Fallback) -> Result<Connection, LinkError> {
        let limits = FrameLimits::for_answers();
        Connection::open(&self.address, &self.dialer, fallback, CONNECT_TIMEOUT, limits).await.map_err(|error| {
            if error.kind() != io::ErrorKind::PermissionDenied {
                return LinkError::NotSent;
            }
            if let Some(held_back) = NO_TLS.pass() {
                tracing::warn!(%error, held_back, "cannot pass requests to a node");
            }
            LinkError::NotNode
        })
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use bytes::BytesMut;
    use ledgermq_protocol::extension::field;
    use ledgermq_protocol::remoting::frame;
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
