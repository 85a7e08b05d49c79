//! The rules for a connection to a name server: when plain text is allowed, and what a failure
//! means.

use std::time::Duration;

use ledgermq_net::link::{Cause, Connection};
use ledgermq_net::log_gate::LogGate;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::frame::{EncodeError, FrameLimits};
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_security::tls::{Dialer, Fallback};
use thiserror::Error;

/// Timeout for connecting and for one request. A slower name server is treated as unreachable.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// Rate limit for log lines about name servers without mutual TLS.
static UNPROVEN: LogGate = LogGate::new();

/// Reason why a request to a name server failed.
#[derive(Debug, Error)]
#[expect(missing_docs, reason = "the texts of the errors say it")]
pub enum NameServerError {
    #[error("cannot connect: {0}")]
    Connect(std::io::Error),
    #[error("connection failed: {0}")]
    Ended(Cause),
    #[error("no response within {} ms", REQUEST_TIMEOUT.as_millis())]
    Timeout,
    #[error("the broker's registration is too large to send to the name server: {0}")]
    Encode(EncodeError),
    #[error("refused with code {code}: {remark}")]
    Refused { code: i32, remark: String },
    #[error("the response cannot be read: {0}")]
    Malformed(String),
    #[error(
        "the broker at {address} has this broker name, and is no member of this Raft group: stop that broker, or \
         remove this name server from `namesrv`"
    )]
    NameTaken { address: String },
}

impl NameServerError {
    /// Whether the node has access to the name server despite this error. An open connection proves
    /// nothing, because a proxy without its target accepts connections too.
    pub fn leaves_access(&self) -> bool {
        match self {
            Self::Refused { code, .. } => *code != ResponseCode::NO_PERMISSION,
            // Every leader would have the same registration, so a hand-over would not help.
            Self::Encode(_) | Self::Malformed(_) | Self::NameTaken { .. } => true,
            Self::Connect(_) | Self::Ended(_) | Self::Timeout => false,
        }
    }
}

/// A connection to a name server.
pub struct Session {
    connection: Connection,
    is_fallback: bool,
    /// The dialer and the name server's address, kept to log one warning that this connection is
    /// plain text. `None` after that warning, or with TLS.
    unreported: Option<(Dialer, String)>,
}

impl Session {
    /// Connects with mutual TLS if both sides have keys, and otherwise in plain text.
    pub async fn connect(address: &str, dialer: &Dialer) -> Result<Self, NameServerError> {
        let opened = Connection::open(address, dialer, Fallback::Always, REQUEST_TIMEOUT, FrameLimits::default()).await;
        let connection = opened.map_err(NameServerError::Connect)?;
        let unreported = (!connection.is_node()).then(|| (dialer.clone(), address.to_owned()));
        let is_fallback = dialer.has_keys() && !connection.is_node();
        Ok(Self { connection, is_fallback, unreported })
    }

    /// Whether the name server has proved that it belongs to the cluster.
    pub fn is_node(&self) -> bool {
        self.connection.is_node()
    }

    /// Whether this connection is plain text because the TLS handshake failed. If the name server
    /// then refuses a request, reconnect: one that checks access rights would refuse this
    /// connection forever.
    pub fn is_fallback(&self) -> bool {
        self.is_fallback
    }

    /// Omits the warning about plain text, for a name server that can never have the cluster's
    /// keys.
    pub fn excuse_plain_text(&mut self) {
        self.unreported = None;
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

    /// Sends a request, and waits for its response.
    pub async fn ask(&mut self, request: RemotingCommand) -> Result<RemotingCommand, NameServerError> {
        self.report_plain_text();
        self.connection.ask(request).await.map_err(|unanswered| match unanswered.cause {
            Cause::Encode(error) => NameServerError::Encode(error),
            cause => NameServerError::Ended(cause),
        })
    }
}
