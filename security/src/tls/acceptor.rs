//! The accepting side of a connection: tells plain text, clients' TLS and nodes apart, and does
//! the handshake.
//!
//! Anybody can begin a handshake, so handshakes are limited in time and number. rustls limits each
//! handshake message to 64 KiB. Plain connections and established ones never wait for a handshake.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use std::{fmt, io};

use parking_lot::Mutex;
use rustls::ServerConfig;
use rustls::pki_types::UnixTime;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::{LazyConfigAcceptor, StartHandshake};

use super::client_keys::{ClientKeys, unverifiable_http2};
use super::node_keys::{NODE_PROTOCOL, WELCOME};
use super::reasons::reworded;
use super::{ClientCertificates, NodeKeys, Origin, Stream, TlsConfig, TlsError, TlsMode, certificate};

/// The first byte of every TLS connection, which tells it from plain text. A Remoting frame that
/// began with this byte would exceed 350 MiB.
const TLS_FIRST_BYTE: u8 = 22;

/// Maximum number of concurrent TLS handshakes in a process. Further connections wait until one
/// ends.
const HANDSHAKES_MAX: usize = 512;

/// Time within which a TLS handshake must finish, including its wait at the limit of concurrent
/// handshakes.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Time after which an unfinished TLS handshake is aborted if the limit of concurrent handshakes is
/// reached. Otherwise stalled handshakes would lock out new connections until their timeout.
const HANDSHAKE_GRACE: Duration = Duration::from_millis(500);

/// Interval at which the certificate files are checked for changes.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);

/// Minimum pause between two log lines about refused connections.
const REFUSAL_LOG_PAUSE: Duration = Duration::from_secs(10);

const DAY_SECONDS: u64 = 86_400;

/// Daily warnings start this many seconds before the server's certificate expires.
const WARN_AHEAD_SECONDS: u64 = 21 * DAY_SECONDS;

/// Accepts plain and TLS connections for all ports of a process. Clones share their state. The
/// default accepts only plain text.
#[derive(Clone)]
pub struct Acceptor(Arc<Shared>);

struct Shared {
    config: TlsConfig,
    clients: Option<ClientKeys>,
    nodes: Option<NodeKeys>,
    /// Limits the number of concurrent TLS handshakes: each one holds a permit.
    slots: Semaphore,
    refused: AtomicUsize,
    refusal_logged_at: Mutex<Option<Instant>>,
}

/// Accepts TLS connections on a gRPC port, and announces HTTP/2 in the handshake. It treats every
/// peer as a client, never as a node.
#[derive(Clone)]
pub struct GrpcAcceptor {
    acceptor: Acceptor,
    /// TLS settings with a generated certificate, for a process that has no `tls.cert` and has not
    /// turned TLS off.
    fallback: Option<Arc<ServerConfig>>,
}

/// The kind of port on which a connection has arrived.
#[derive(Clone, Copy)]
enum Port<'a> {
    Remoting,
    /// A port that never requires a client certificate.
    Lenient,
    /// A gRPC port, with the TLS settings to use if `tls.cert` is not set.
    Grpc(Option<&'a Arc<ServerConfig>>),
}

/// Counts of a process's TLS handshakes, for the metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HandshakeCounts {
    /// Number of TLS handshakes that are in progress.
    pub unfinished: usize,
    /// Number of connections that were closed because their TLS handshake failed, or because they
    /// sent plain text where TLS is required.
    pub refused: usize,
}

impl Acceptor {
    /// Validates the `[tls]` config and loads its files. If `nodes` is given, the acceptor also
    /// accepts mutual TLS from other nodes. Spawn [`Self::follow`] once, so that renewed
    /// certificates are used.
    ///
    /// # Errors
    /// [`TlsError`], which says how to fix the config or a file.
    pub fn new(config: &TlsConfig, nodes: Option<NodeKeys>) -> Result<Self, TlsError> {
        config.validate()?;
        Ok(Self::with_keys(config.clone(), ClientKeys::load(config, nodes.as_ref())?, nodes))
    }

    fn with_keys(config: TlsConfig, clients: Option<ClientKeys>, nodes: Option<NodeKeys>) -> Self {
        let (slots, refused) = (Semaphore::new(HANDSHAKES_MAX), AtomicUsize::new(0));
        Self(Arc::new(Shared { config, clients, nodes, slots, refused, refusal_logged_at: Mutex::default() }))
    }

    /// Whether this process has the keys for mutual TLS with other nodes.
    pub fn has_node_keys(&self) -> bool {
        self.0.nodes.is_some()
    }

    /// Whether clients must use TLS.
    pub fn requires_tls(&self) -> bool {
        self.0.config.mode() == TlsMode::Required
    }

    /// Whether clients must show a certificate.
    pub fn requires_certificate(&self) -> bool {
        self.0.config.client_certificates() == ClientCertificates::Required
    }

    /// Whether `tls.cert` or `tls.external_cert` is valid for `host`. An IPv6 address may have
    /// brackets. False if TLS for clients is off.
    pub fn has_certificate_for(&self, host: &str) -> bool {
        self.0.clients.as_ref().is_some_and(|keys| keys.current().own.names(host.trim_matches(['[', ']'])))
    }

    /// Returns the earlier expiry of `tls.cert` and `tls.external_cert`, as the last valid second
    /// since 1970. `None` if TLS for clients is off.
    pub fn certificate_expiry_seconds(&self) -> Option<u64> {
        self.0.clients.as_ref()?.current().expiry_seconds
    }

    /// Whether the files of `[tls]` or `peer_tls` are unusable, so that older ones stay in use.
    pub fn has_reload_failed(&self) -> bool {
        self.0.clients.as_ref().is_some_and(ClientKeys::has_reload_failed)
            || self.0.nodes.as_ref().is_some_and(NodeKeys::has_reload_failed)
    }

    /// Returns the numbers of unfinished TLS handshakes and of refused connections, for the
    /// metrics.
    pub fn handshakes(&self) -> HandshakeCounts {
        let unfinished = HANDSHAKES_MAX - self.0.slots.available_permits();
        HandshakeCounts { unfinished, refused: self.0.refused.load(Ordering::Relaxed) }
    }

    /// Detects whether a new connection to a Remoting port uses TLS, and performs the handshake if
    /// so. The wait for the connection's first byte has no timeout, so the caller must limit it.
    ///
    /// # Errors
    /// Fails if the connection breaks or is refused; it is then closed. The caller need not log a
    /// refusal, because the acceptor does.
    pub async fn accept(&self, socket: TcpStream) -> io::Result<Stream> {
        self.accept_strictly(socket, Port::Remoting).await
    }

    /// Returns the acceptor for a gRPC port. Most gRPC clients use TLS by default and trust any
    /// certificate, so a process without `tls.cert` makes one, unless `tls.mode` is `"off"`.
    ///
    /// # Errors
    /// [`TlsError::Make`].
    pub fn for_grpc(&self) -> Result<GrpcAcceptor, TlsError> {
        let needs_certificate = self.0.clients.is_none() && self.0.config.mode.is_none();
        Ok(GrpcAcceptor { acceptor: self.clone(), fallback: needs_certificate.then(unverifiable_http2).transpose()? })
    }

    async fn accept_strictly(&self, socket: TcpStream, port: Port<'_>) -> io::Result<Stream> {
        let peer = socket.peer_addr()?;
        let stream = self.open(socket, port).await?;
        if self.requires_tls() && *stream.origin() == Origin::Plain {
            return Err(self.refuse(peer, denied("it sent plain text, and tls.mode is \"required\"")));
        }
        Ok(stream)
    }

    /// Works like [`Self::accept`], but also admits plain text and clients without a certificate.
    /// The caller must enforce [`Self::requires_tls`] and [`Self::requires_certificate`].
    ///
    /// # Errors
    /// As for [`Self::accept`].
    pub async fn accept_leniently(&self, socket: TcpStream) -> io::Result<Stream> {
        self.open(socket, Port::Lenient).await
    }

    async fn open(&self, socket: TcpStream, port: Port<'_>) -> io::Result<Stream> {
        if self.0.clients.is_none() && self.0.nodes.is_none() && !matches!(port, Port::Grpc(_)) {
            return Ok(Stream::plain(socket));
        }
        let mut first = [0];
        if socket.peek(&mut first).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if first != [TLS_FIRST_BYTE] {
            return Ok(Stream::plain(socket));
        }
        let peer = socket.peer_addr()?;
        let in_slot = async {
            let _slot = self.0.slots.acquire().await.expect("the semaphore is never closed");
            tokio::select! {
                biased;
                // Box the handshake's large future, or it would enlarge every connection's task for
                // its whole lifetime.
                done = Box::pin(self.handshake(socket, port)) => done,
                () = self.slot_is_needed() => Err(denied("its handshake stalled while all slots were taken")),
            }
        };
        let done = timeout(HANDSHAKE_TIMEOUT, in_slot).await;
        done.unwrap_or_else(|_| Err(denied("its handshake timed out"))).map_err(|error| self.refuse(peer, error))
    }

    /// Completes when a TLS handshake that starts now must be aborted: it has had its grace period,
    /// and the limit of concurrent handshakes is reached.
    async fn slot_is_needed(&self) {
        loop {
            sleep(HANDSHAKE_GRACE).await;
            if self.0.slots.available_permits() == 0 {
                return;
            }
        }
    }

    async fn handshake(&self, socket: TcpStream, port: Port<'_>) -> io::Result<Stream> {
        let start = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), socket).await?;
        let is_node = start.client_hello().alpn().is_some_and(|mut offered| offered.any(|name| name == NODE_PROTOCOL));
        if is_node && !matches!(port, Port::Grpc(_)) {
            self.meet_node(start).await
        } else {
            self.meet_client(start, port).await
        }
    }

    async fn meet_node(&self, start: StartHandshake<TcpStream>) -> io::Result<Stream> {
        let no_keys = || denied("it is a node, and this process has neither cluster_secret nor peer_tls");
        let config = Arc::clone(&self.0.nodes.as_ref().ok_or_else(no_keys)?.current().server);
        let (socket, session) = start.into_stream(config).await?.into_inner();
        let chain = session.peer_certificates().ok_or_else(|| denied("it showed no certificate"))?;
        // Refuse a would-be node whose certificate is also valid as a client's. The check at
        // startup cannot see a link between the two CAs that only this certificate chain shows.
        if self.0.clients.as_ref().is_some_and(|clients| clients.current().is_of_a_user(chain)) {
            return Err(denied("it claims to be a node, but tls.client_ca vouches for its certificate"));
        }
        let mut stream = Stream::secured(socket, session.into(), Origin::Node, None);
        stream.write_all(WELCOME).await?;
        Ok(stream)
    }

    async fn meet_client(&self, start: StartHandshake<TcpStream>, port: Port<'_>) -> io::Result<Stream> {
        let no_keys = || denied("it asked for TLS, which is off: set tls.cert and tls.key");
        let config = match (port, self.0.clients.as_ref().map(ClientKeys::current)) {
            (Port::Remoting, Some(configs)) => Arc::clone(&configs.strict),
            (Port::Lenient, Some(configs)) => Arc::clone(&configs.lenient),
            (Port::Grpc(_), Some(configs)) => Arc::clone(&configs.http2),
            (Port::Grpc(Some(fallback)), None) => Arc::clone(fallback),
            (_, None) => return Err(no_keys()),
        };
        let (socket, session) = start.into_stream(config).await?.into_inner();
        let shown = session.peer_certificates().and_then(<[_]>::first);
        let origin = Origin::Tls { certificate_names: shown.map(certificate::names).unwrap_or_default() };
        let expiry_seconds = shown.and_then(certificate::expiry_seconds);
        Ok(Stream::secured(socket, session.into(), origin, expiry_seconds))
    }

    /// Counts a refused connection, logs it at a limited rate, and returns `error`.
    fn refuse(&self, peer: std::net::SocketAddr, error: io::Error) -> io::Error {
        let error = reworded(error);
        let refused_total = self.0.refused.fetch_add(1, Ordering::Relaxed) + 1;
        let mut logged_at = self.0.refusal_logged_at.lock();
        if logged_at.is_none_or(|at| at.elapsed() >= REFUSAL_LOG_PAUSE) {
            *logged_at = Some(Instant::now());
            drop(logged_at);
            tracing::warn!(%peer, %error, refused_total, "connection refused by the rules for TLS");
        }
        error
    }

    /// Reloads changed files of `[tls]` and `peer_tls` until the task is aborted, and warns before
    /// `tls.cert` expires. Established connections keep their keys.
    pub async fn follow(self) {
        if self.0.clients.is_none() && self.0.nodes.is_none() {
            return;
        }
        let mut warned_seconds = 0;
        loop {
            let now_seconds = UnixTime::now().as_secs();
            if let Some(expiry_seconds) = self.certificate_expiry_seconds()
                && now_seconds + WARN_AHEAD_SECONDS >= expiry_seconds
                && now_seconds.abs_diff(warned_seconds) >= DAY_SECONDS
            {
                warned_seconds = now_seconds;
                let hours_left = expiry_seconds.saturating_sub(now_seconds) / 3_600;
                let keys =
                    if self.0.config.external_cert.is_some() { "tls.cert or tls.external_cert" } else { "tls.cert" };
                tracing::warn!(hours_left, "clients refuse new connections once {keys} has expired: renew it");
            }
            sleep(RELOAD_INTERVAL).await;
            let this = self.clone();
            // A panic during the certificate reload is ignored: the panic hook has reported it, and
            // the old certificates stay in use.
            let _ = tokio::task::spawn_blocking(move || this.reload()).await;
        }
    }

    /// Reads all certificate and key files again, with blocking I/O.
    pub(super) fn reload(&self) {
        if let Some(nodes) = &self.0.nodes {
            nodes.reload();
        }
        if let Some(clients) = &self.0.clients {
            clients.reload(self.0.nodes.as_ref());
        }
    }
}

impl GrpcAcceptor {
    /// Works like [`Acceptor::accept`].
    ///
    /// # Errors
    /// Fails, and closes the connection, if the connection breaks or is refused.
    pub async fn accept(&self, socket: TcpStream) -> io::Result<Stream> {
        self.acceptor.accept_strictly(socket, Port::Grpc(self.fallback.as_ref())).await
    }
}

fn denied(reason: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, reason)
}

impl Default for Acceptor {
    fn default() -> Self {
        Self::with_keys(TlsConfig::default(), None, None)
    }
}

impl fmt::Debug for Acceptor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Acceptor").field("config", &self.0.config).field("nodes", &self.0.nodes).finish()
    }
}
