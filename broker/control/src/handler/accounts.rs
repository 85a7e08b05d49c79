//! LEDGER_INHERIT_BOOKS: the ordering group keeps the accounts of a Raft group that retires.

use std::sync::Arc;

use bytes::Bytes;
use ledgermq_broker::connection::responder::Responder;
use ledgermq_broker::handler::admin::items::illegal;
use ledgermq_broker::handler::answer::{Handled, carry_out, success};
use ledgermq_broker::replica::Replica;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_state::command::Command;

use crate::ordering::Keeper;

/// Stores the books, and responds once they are committed.
pub async fn inherit(keeper: Arc<Keeper>, request: RemotingCommand, _: &Responder) -> Handled {
    take_books(&*keeper.ordering_leader_for(&request)?, request.body.clone()).await
}

pub(crate) async fn take_books(leader: &Replica, body: Bytes) -> Handled {
    let Ok(command @ Command::InheritBooks(_)) = Command::decode(0, body) else {
        return Err(illegal("the body holds no books".to_owned()));
    };
    carry_out(leader, command).await.map(|_| success())
}
