//! Connections without a socket. A gRPC call enters the Remoting handlers through such a
//! connection, and takes their responses as values.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use ledgermq_protocol::remoting::command::RemotingCommand;

use super::answer_budget::AnswerAccount;
use super::budget::Claim;
use super::request_budget::OVERHEAD_BYTES;
use super::responder::Responder;
use super::{Connection, Outgoing, next_id};

/// A command that a handler has sent: a response, or a request to the client.
#[derive(Debug)]
pub struct Sent {
    /// The Remoting command without its body, which is in `slices`.
    pub command: RemotingCommand,
    /// The command's body, in pieces. A stored record may span several slices, and a slice may hold
    /// several records.
    pub slices: Vec<Bytes>,
}

impl Sent {
    fn of(item: Outgoing, account: &Arc<AnswerAccount>) -> Option<Self> {
        let (mut command, mut slices) = match item {
            Outgoing::Command(command) => (command, Vec::new()),
            Outgoing::Slices(command, slices) => (command, slices),
            Outgoing::Completed(completed) => (completed.into_answer(&mut Default::default())?, Vec::new()),
        };
        if !command.body.is_empty() {
            slices.insert(0, account.charge(command.body.len()).attach(std::mem::take(&mut command.body)));
        }
        Some(Self { command, slices })
    }

    /// Returns the body in one piece. Only a body of several slices is copied.
    pub fn body(&self) -> Bytes {
        match &self.slices[..] {
            [only] => only.clone(),
            slices => slices.concat().into(),
        }
    }
}

impl Connection {
    /// Creates a connection without a socket for the client at `peer`. The new connection can be
    /// closed separately, but uses this connection's share of the response budget.
    pub fn in_process(&self, peer: SocketAddr) -> Arc<Self> {
        let (answers, orphaned_pulls) = (Arc::clone(&self.answers), Arc::clone(&self.orphaned_pulls));
        Self::with_account((next_id(), self.socket_id), peer, self.unread_bytes_max, answers, orphaned_pulls)
    }

    /// Creates a connection without a socket that has a share of the response budget of its own.
    pub fn apart(&self) -> Arc<Self> {
        Self::of_node(next_id(), self.peer(), self.unread_bytes_max, Arc::clone(&self.answers.node))
    }

    /// Waits until handlers have sent commands on a connection without a socket, and takes them.
    /// Returns `None` once the connection has closed. A cancelled wait loses nothing.
    pub async fn receive(&self) -> Option<impl Iterator<Item = Sent> + use<>> {
        let items = self.take(Vec::new()).await?;
        self.written(0);
        let account = Arc::clone(&self.answers);
        Some(items.into_iter().filter_map(move |item| Sent::of(item, &account)))
    }
}

impl Responder {
    /// Creates the responder for a request on a connection without a socket. If `claim` reserves no
    /// bytes, the size of the request's header is used, so that a parked long poll still counts
    /// towards the memory limit.
    pub fn in_process(connection: Arc<Connection>, request: &RemotingCommand, claim: Claim) -> Self {
        let header_bytes = || request.ext.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>();
        let claim = if claim.bytes() == 0 { Claim::of_allowance(OVERHEAD_BYTES + header_bytes()) } else { claim };
        let mut responder = Self::new(connection, request, claim);
        responder.is_from_gateway = true;
        responder
    }
}

#[cfg(test)]
mod tests {
    use ledgermq_protocol::remoting::command::SerializeType;

    use super::*;

    /// A follower holds the leader's response until its gRPC client reads the messages. Clients
    /// that read nothing would fill the follower's memory if the response were not charged to the
    /// memory budget.
    #[tokio::test]
    async fn a_body_stays_charged_until_it_is_dropped() {
        let peer = SocketAddr::from(([127, 0, 0, 1], 1));
        let connection = Connection::new(1, peer, usize::MAX).in_process(peer);
        let response = RemotingCommand::response(0, 1, SerializeType::Json).with_body(vec![0u8; 50_000]);
        connection.send(Outgoing::Command(response));
        let sent = connection.receive().await.unwrap().next().unwrap();
        assert_eq!(connection.answers.node.used_bytes(), 50_000);
        drop(sent);
        assert_eq!(connection.answers.node.used_bytes(), 0);
    }
}
