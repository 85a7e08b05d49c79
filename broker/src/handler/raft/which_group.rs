//! LEDGER_WHICH_GROUP: a member asks who answers at its group's stable address.

use ledgermq_protocol::extension::field;
use ledgermq_protocol::remoting::command::RemotingCommand;

use crate::connection::responder::Responder;
use crate::handler::answer::{Handled, success};
use crate::replica::Replica;

/// Responds with the id and the broker name of this replica's group.
pub fn which_group(replica: &Replica, _: &RemotingCommand, _: &Responder) -> Handled {
    let answer = success().with_ext(field::GROUP, &replica.log.handle.group().to_string());
    Ok(answer.with_remark(replica.identity().broker_name.clone()))
}
