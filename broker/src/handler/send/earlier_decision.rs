//! Compares a producer's decision with the decision that has already ended its transaction.
//!
//! A gRPC producer waits for the response to its commit or rollback, but its answer to a
//! transaction check often ends the transaction first. No table keeps ended transactions. Instead,
//! a commit stores a record that names its half message, and the key index finds that record.

use std::ops::ControlFlow;
use std::sync::Arc;

use ledgermq_protocol::message::record::RecordRef;
use ledgermq_protocol::message::sys_flag;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::transaction::EndTransaction;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_security::{Action, Need};
use ledgermq_state::stamp::{Refusal, unreadable};

use crate::connection::responder::Responder;
use crate::handler::lookup::query_message::record_at;
use crate::handler::parse::header;
use crate::handler::permission::require;
use crate::reading::checks::topic_named;
use crate::reading::lane::Lane;
use crate::replica::Replica;

/// Maximum number of records with the message's unique key that one search reads.
const SEARCHED_MAX: usize = 1_024;

/// Succeeds if the transaction of an END_TRANSACTION request has ended as the request asks. The
/// half message must not be pending any more.
pub(crate) async fn confirm(
    replica: &Arc<Replica>,
    request: &RemotingCommand,
    responder: &Responder,
) -> Result<(), Refusal> {
    let asked: EndTransaction = header(request)?;
    require(replica, responder, Need::topic(asked.topic.as_deref().unwrap_or_default(), &[Action::Pub]))?;
    // The earlier decision is committed, but may not be applied yet.
    let barrier = replica.log.read_barrier().await;
    barrier.map_err(|error| Refusal::new(ResponseCode::SERVICE_NOT_AVAILABLE, format!("{error}: try again")))?;
    let wants_commit = asked.decision == sys_flag::TRANSACTION_COMMIT;
    let is_recent = u64::try_from(asked.physical_offset).is_ok_and(|pos| pos >= replica.tables().kept().pos);
    let reader = Arc::clone(replica);
    let searching = Lane::LookUp.read("a search for a committed message", move || is_committed(&reader, &asked));
    let remark = match searching.await?? {
        true if wants_commit => return Ok(()),
        true => "the transaction is committed already",
        false if !is_recent => "the transaction has ended, and retention has deleted the record of its decision",
        false if wants_commit => "the transaction is rolled back already",
        false => return Ok(()),
    };
    Err(Refusal::new(ResponseCode::ILLEGAL_OPERATION, remark))
}

/// Whether the request's half message was committed, judged by whether its committed copy is in the
/// request's topic.
fn is_committed(replica: &Replica, asked: &EndTransaction) -> Result<bool, Refusal> {
    let topic = topic_named(replica, asked.topic.as_deref().unwrap_or_default())?;
    let mut positions = Vec::new();
    let unique_key = asked.msg_id.as_deref().unwrap_or_default();
    let searched = replica.applied.keys.search(topic.key(), unique_key, &(0..=u64::MAX), &mut |position| {
        let is_later = position as i64 > asked.physical_offset;
        positions.extend(is_later.then_some(position));
        if is_later && positions.len() < SEARCHED_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    searched.map_err(|error| unreadable(&error))?;
    let is_commit = |record: RecordRef<'_>| {
        record.sys_flag() & sys_flag::TRANSACTION_MASK == sys_flag::TRANSACTION_COMMIT
            && record.prepared_transaction_offset() == asked.physical_offset
    };
    for position in positions {
        if record_at(replica, position)?.is_some_and(|bytes| RecordRef::decode(&bytes).is_ok_and(is_commit)) {
            return Ok(true);
        }
    }
    Ok(false)
}
