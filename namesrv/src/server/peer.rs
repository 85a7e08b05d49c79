//! The other end of one connection, as the handlers see it.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use ledgermq_security::tls::Origin;

use super::admission::Slot;
use super::outbox::Outbox;
use crate::liveness::ConnectionId;
use crate::route_table::ListenerId;

/// Per-connection state that handlers use.
pub(crate) struct Peer {
    pub(crate) id: ConnectionId,
    pub(crate) address: SocketAddr,
    /// The facts that the connection's handshake has proved about the peer.
    pub(crate) origin: Origin,
    /// The listener that accepted the connection. It selects the broker addresses in responses.
    pub(crate) listener: ListenerId,
    pub(crate) slot: Slot,
    pub(crate) outbox: Outbox,
    /// Whether a broker has used this connection, so that its loss must be reported to the route
    /// table.
    pub(crate) is_broker: AtomicBool,
    /// Number of route watches (long polls) waiting on this connection.
    pub(crate) watches: AtomicUsize,
}
