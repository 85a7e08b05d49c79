//! The dialing side of a connection from one node to another node or to a name server.
//!
//! A node that has `cluster_secret` or `peer_tls` tries mutual TLS first. If the other side refuses
//! that, the node may connect again in plain text. A running cluster can therefore switch to mutual
//! TLS node by node.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::BytesMut;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::node_keys::{NODE_PROTOCOL, WELCOME};
use super::provider::provider;
use super::reasons::reworded;
use super::verifier::AnyHost;
use super::{NodeKeys, Origin, Stream};

/// Time within which the other node must finish the TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

/// The rule for using plain text when mutual TLS is not possible.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fallback {
    /// Plain text is never allowed: both ends must prove by mutual TLS that they are nodes.
    Never,
    /// Plain text is allowed, unless rights are enforced and this node has keys for mutual TLS.
    UnlessEnforced,
    /// Falling back to plain text is always allowed. Used when connecting to name servers, which
    /// may run without keys for mutual TLS.
    Always,
}

/// Opens connections from this node to other nodes and name servers. Cheap to clone. The default
/// has no keys for mutual TLS, and uses plain text.
#[derive(Debug, Clone, Default)]
pub struct Dialer {
    keys: Option<NodeKeys>,
    enforced: Arc<AtomicBool>,
}

impl Dialer {
    /// Creates a dialer, which opens this node's connections. `enforced` must be true exactly while
    /// the access control mode is `enforce`.
    pub fn new(keys: Option<NodeKeys>, enforced: Arc<AtomicBool>) -> Self {
        Self { keys, enforced }
    }

    /// Whether this node has the keys to prove by mutual TLS that it belongs to the cluster.
    pub fn has_keys(&self) -> bool {
        self.keys.is_some()
    }

    /// Whether `fallback` allows plain text at this moment. The answer changes with the access
    /// control mode, so check again before reusing a plain connection.
    pub fn allows_plain(&self, fallback: Fallback) -> bool {
        match fallback {
            Fallback::Never => false,
            Fallback::UnlessEnforced => !(self.has_keys() && self.enforced.load(Ordering::Relaxed)),
            Fallback::Always => true,
        }
    }

    /// Connects to `address`, which is `host:port`. The stream's origin is [`Origin::Node`] or
    /// [`Origin::Plain`]. `connect_timeout` limits each TCP connect.
    ///
    /// # Errors
    /// `PermissionDenied` means that mutual TLS is not possible and plain text is not allowed.
    /// Other errors mean that the address cannot be reached.
    pub async fn connect(&self, address: &str, fallback: Fallback, connect_timeout: Duration) -> io::Result<Stream> {
        let obstacle = match &self.keys {
            Some(keys) => {
                let socket = open(address, connect_timeout).await?;
                // Do not fall back to plain text after a handshake timeout. Otherwise the
                // connection to a node that is merely slow would stay unencrypted.
                match timeout(HANDSHAKE_TIMEOUT, Box::pin(meet_node(keys, socket))).await? {
                    Ok(stream) => return Ok(stream),
                    Err(error) => format!(
                        "mutual TLS with {address} failed ({error}): if this repeats, give all nodes the same \
                         cluster_secret, or peer_tls files of one CA"
                    ),
                }
            }
            None => "this node has neither cluster_secret nor peer_tls".to_owned(),
        };
        if !self.allows_plain(fallback) {
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, obstacle));
        }
        tracing::debug!(address, obstacle, "connecting in plain text");
        Ok(Stream::plain(open(address, connect_timeout).await?))
    }
}

async fn open(address: &str, connect_timeout: Duration) -> io::Result<TcpStream> {
    let socket = timeout(connect_timeout, TcpStream::connect(address)).await??;
    // Disable Nagle's algorithm, so that small requests are not delayed. The socket still works if
    // this fails.
    let _ = socket.set_nodelay(true);
    Ok(socket)
}

async fn meet_node(keys: &NodeKeys, socket: TcpStream) -> io::Result<Stream> {
    let config = Arc::clone(&keys.current().client);
    let (socket, session) = handshake(config, socket).await?.into_inner();
    if session.alpn_protocol() != Some(NODE_PROTOCOL) {
        return Err(io::Error::other("it treats this node as a client"));
    }
    let (mut stream, mut first) = (Stream::secured(socket, session.into(), Origin::Node, None), BytesMut::new());
    stream.read_buf(&mut first).await?;
    if first != WELCOME {
        return Err(io::Error::other("it did not welcome this node"));
    }
    Ok(stream)
}

/// Begins TLS on a connection without verifying the server, as health probes do. The connection
/// must carry no secret, because anybody may be at its other end.
///
/// # Errors
/// Fails if the TLS handshake fails. The handshake has no timeout, so the caller must limit its
/// time.
pub async fn connect_unverified(socket: TcpStream) -> io::Result<impl AsyncRead + AsyncWrite + Unpin> {
    let config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("the provider supports the default versions")
        .dangerous()
        .with_custom_certificate_verifier(AnyHost::unverified())
        .with_no_client_auth();
    Box::pin(handshake(Arc::new(config), socket)).await
}

/// Performs a client's TLS handshake with the peer's IP address as the server name. `config` must
/// not verify host names.
async fn handshake(config: Arc<ClientConfig>, socket: TcpStream) -> io::Result<TlsStream<TcpStream>> {
    let host = ServerName::from(socket.peer_addr()?.ip());
    TlsConnector::from(config).connect(host, socket).await.map_err(reworded)
}
