//! One connection to a name server, and the ways in which it fails.

use std::time::Duration;

use bytes::BytesMut;
use ledgermq_dledger::host_moved;
use ledgermq_net::log_gate::LogGate;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::frame::{self, FrameLimits};
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_security::tls::{Dialer, Fallback, Stream};
use thiserror::Error;
use tokio::task::JoinSet;

/// Timeout for connecting and for one request. A slower name server is treated as unreachable.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// Rate limit for log lines about name servers without mutual TLS.
static UNPROVEN: LogGate = LogGate::new();

/// Reason why a request to a name server failed.
#[derive(Debug, Error)]
pub(crate) enum NameServerError {
    #[error("cannot connect: {0}")]
    Connect(std::io::Error),
    #[error("connection failed: {0}")]
    Io(#[from] std::io::Error),
    #[error("no response within {} ms", REQUEST_TIMEOUT.as_millis())]
    Timeout,
    #[error("the host name has a new address")]
    Moved,
    #[error("the response is not a valid Remoting frame: {0}")]
    Frame(#[from] frame::FrameError),
    #[error("the broker's registration is too large to send to the name server: {0}")]
    Encode(#[from] frame::EncodeError),
    #[error("refused with code {code}: {remark}")]
    Refused { code: i32, remark: String },
}

impl NameServerError {
    /// Whether the node has access to the name server despite this error. An open connection proves
    /// nothing, because a proxy without its target accepts connections too.
    pub(crate) fn leaves_access(&self) -> bool {
        match self {
            Self::Refused { code, .. } => *code != ResponseCode::NO_PERMISSION,
            // Every leader would have the same registration, so a hand-over would not help.
            Self::Encode(_) => true,
            Self::Connect(_) | Self::Io(_) | Self::Timeout | Self::Moved | Self::Frame(_) => false,
        }
    }
}

/// A connection to a name server, one request at a time.
pub(crate) struct Link {
    socket: Stream,
    is_fallback: bool,
    /// The dialer and the name server's address, kept to log one warning that this connection is
    /// plain text. `None` after that warning, or with TLS.
    unreported: Option<(Dialer, String)>,
    /// The task that ends when the name server's host name leads to another address.
    moved: JoinSet<()>,
    buffer: BytesMut,
    opaque: i32,
}

impl Link {
    /// Connects with mutual TLS if both sides have keys, and otherwise in plain text.
    pub(crate) async fn connect(address: &str, dialer: &Dialer) -> Result<Self, NameServerError> {
        let connected = dialer.connect(address, Fallback::Always, REQUEST_TIMEOUT).await;
        let socket = connected.map_err(NameServerError::Connect)?;
        let unreported = (!socket.origin().is_node()).then(|| (dialer.clone(), address.to_owned()));
        let is_fallback = dialer.has_keys() && !socket.origin().is_node();
        let (mut moved, address, connected) = (JoinSet::new(), address.to_owned(), socket.peer_addr()?.ip());
        moved.spawn(async move { host_moved(&address, connected).await });
        Ok(Self { socket, is_fallback, unreported, moved, buffer: BytesMut::new(), opaque: 0 })
    }

    /// Whether the name server has proved that it belongs to the cluster.
    pub(crate) fn is_node(&self) -> bool {
        self.socket.origin().is_node()
    }

    /// Whether this connection is plain text because the TLS handshake failed. If the name server
    /// then refuses a request, reconnect: one that checks access rights would refuse this
    /// connection forever.
    pub(crate) fn is_fallback(&self) -> bool {
        self.is_fallback
    }

    /// Logs one warning if this connection is plain text while access control is enforced.
    fn report_plain_text(&mut self) {
        if let Some((_, namesrv)) =
            self.unreported.take_if(|(dialer, _)| !dialer.allows_plain(Fallback::UnlessEnforced))
            && let Some(held_back) = UNPROVEN.pass()
        {
            tracing::warn!(
                namesrv,
                held_back,
                "rights are enforced, but this name server lacks the cluster's keys, so anybody can register false \
                 routes there: give it cluster_secret or peer_tls, and set acl.secured"
            );
        }
    }

    pub(crate) async fn ask(&mut self, mut request: RemotingCommand) -> Result<RemotingCommand, NameServerError> {
        if self.moved.try_join_next().is_some() || self.moved.is_empty() {
            return Err(NameServerError::Moved);
        }
        self.report_plain_text();
        self.opaque = self.opaque.wrapping_add(1);
        request.opaque = self.opaque;
        let mut out = BytesMut::new();
        frame::encode(&request, &mut out)?;
        self.socket.write_all(&out).await?;
        loop {
            while let Some(answer) = frame::decode(&mut self.buffer, &FrameLimits::default())? {
                // Skip late responses to abandoned requests, and requests from the name server.
                if answer.is_response() && answer.opaque == self.opaque {
                    return Ok(answer);
                }
            }
            if self.socket.read_buf(&mut self.buffer).await? == 0 {
                return Err(NameServerError::Io(std::io::ErrorKind::UnexpectedEof.into()));
            }
        }
    }
}
