//! The facts about one gRPC call that are not in its request: who sends it, and for how long the
//! sender waits.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ledgermq_broker::connection::Connection;
use ledgermq_broker::connection::budget::Claim;
use ledgermq_protocol::remoting::command::Language;
use ledgermq_security::Caller;
use parking_lot::Mutex;
use tokio::time::Instant;

/// The sender and the deadline of one gRPC call. A clone needs no allocation.
#[derive(Debug, Clone)]
pub(crate) struct Call {
    /// The id that the client has given itself: 1 to 255 ASCII characters.
    pub(crate) client_id: Arc<str>,
    /// The language of the client library.
    pub(crate) language: Language,
    /// The version of the client library, such as `5.2.1`. It is empty if the client sends none.
    pub(crate) version: Arc<str>,
    /// The client's address, even if another node has passed the call on.
    pub(crate) client: SocketAddr,
    /// The user whose signature or certificate is verified. The user's rights are not checked yet.
    pub(crate) caller: Caller,
    /// The time at which the client stops waiting for the response.
    pub(crate) deadline: Option<Instant>,
    /// The connection on which the call arrived: the client's, or that of the node that forwarded
    /// the call. No Remoting frame may be queued on a gRPC client's connection, because only the
    /// HTTP/2 layer writes to it.
    pub(crate) connection: Arc<Connection>,
    /// The request's reservation in the node's memory budget. It moves to the call's first Remoting
    /// request, so that a body stays charged while it waits for the Raft log, even if the client
    /// cancels the call.
    pub(crate) claim: Arc<Mutex<Claim>>,
    /// Whether another node has received the call from the client and passed it on.
    pub(crate) is_passed_on: bool,
    /// Whether the client has connected to `grpc.external_listen`, and so cannot reach the
    /// addresses that the nodes advertise.
    pub(crate) is_external: bool,
}

impl Call {
    /// Returns the time until the client's deadline, which is zero after the deadline.
    pub(crate) fn time_left(&self) -> Option<Duration> {
        self.deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()))
    }
}
