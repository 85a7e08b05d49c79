//! WIPE_WRITE_PERM_OF_BROKER and ADD_WRITE_PERM_OF_BROKER: an operator stops routing new messages
//! to a broker name in order to drain it, and resumes later.
//!
//! Removing a broker name's write permission changes only the routes, which producers follow; the
//! broker still accepts whatever it receives. Each name server keeps the setting only in memory, so
//! tools send the request to all of them.

use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::route::{AddedWritePerm, WipedWritePerm, WritePermOfBroker};
use ledgermq_protocol::remoting::response_code::ResponseCode;
use tracing::info;

use super::refusal::Refusal;
use crate::server::{Peer, Server};

pub(super) fn wipe(server: &Server, _: &Peer, request: &RemotingCommand) -> Result<RemotingCommand, Refusal> {
    let topics = set_read_only(server, request, true)?;
    Ok(RemotingCommand::response_to(request, ResponseCode::SUCCESS).with_header(&WipedWritePerm { topics }))
}

pub(super) fn add(server: &Server, _: &Peer, request: &RemotingCommand) -> Result<RemotingCommand, Refusal> {
    let topics = set_read_only(server, request, false)?;
    Ok(RemotingCommand::response_to(request, ResponseCode::SUCCESS).with_header(&AddedWritePerm { topics }))
}

fn set_read_only(server: &Server, request: &RemotingCommand, read_only: bool) -> Result<i32, Refusal> {
    let WritePermOfBroker { broker_name } = request.header()?;
    let topics = server.change(|table, _| table.set_read_only(&broker_name, read_only));
    let topics = topics.map_err(|refused| Refusal::invalid(refused.to_string()))?;
    info!(broker_name, read_only, topics, "write permission changed by an operator");
    Ok(topics as i32)
}
