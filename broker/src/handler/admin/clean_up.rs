//! CLEAN_EXPIRED_CONSUMEQUEUE, CLEAN_UNUSED_TOPIC and DELETE_EXPIRED_COMMITLOG: these requests have
//! nothing to do, because cleanup is automatic.
//!
//! RocketMQ keeps the ConsumeQueues of deleted topics, and keeps expired log until a set hour.
//! LedgerMQ deletes the queues with their topic, and deletes log within a second of its expiry
//! unless it is still needed (`node/retention`).

use ledgermq_protocol::remoting::command::RemotingCommand;

use crate::connection::responder::Responder;
use crate::handler::answer::{Handled, success};
use crate::replica::Replica;

/// Responds with success, because there is nothing to clean up.
pub fn clean_up(_: &Replica, _: &RemotingCommand, _: &Responder) -> Handled {
    Ok(success().with_remark("nothing is left to clean: expired and deleted data is removed automatically"))
}
