//! LEDGER_ROOM: a leader asks how much space is free on this member's disk.

use ledgermq_protocol::remoting::command::RemotingCommand;

use crate::connection::responder::Responder;
use crate::handler::answer::{Handled, success};
use crate::members::room::{calls_for_room, write_report};
use crate::replica::Replica;

/// Reports this node's disk space to the leader of the group.
pub fn room(replica: &Replica, request: &RemotingCommand, _: &Responder) -> Handled {
    let report = replica.disk.report(calls_for_room(request), replica.config().rules().retention);
    Ok(write_report(report, success()))
}
