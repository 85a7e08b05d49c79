//! EndTransaction: a producer commits or rolls back a half message.
//!
//! The transaction id names the Raft group and the half message, so any node can serve the call. A
//! repeated decision succeeds, and a decision that contradicts an earlier decision fails.

use std::sync::Arc;

use ledgermq_broker::handler::send::transaction_id::TransactionId;
use ledgermq_grpc::pb::{self, Code, TransactionResolution};
use ledgermq_protocol::extension::field;
use ledgermq_protocol::message::sys_flag;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::transaction::EndTransaction;
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_security::{Action, Need};
use ledgermq_state::plant::{self, Bug};

use super::call::Call;
use super::failure::Failure;
use super::gateway::Gateway;
use super::handle::{self, Kind, group_of};
use super::names;

/// Responds once the producer's decision is applied. A producer that has not decided yet gets a
/// transaction check later.
pub(super) async fn end_transaction(
    gateway: &Arc<Gateway>,
    call: &Call,
    request: pb::EndTransactionRequest,
) -> Result<pb::EndTransactionResponse, Failure> {
    let topic = names::topic(request.topic.as_ref())?;
    if request.transaction_id.trim().is_empty() {
        return Err(Failure::new(Code::InvalidTransactionId, "transaction id cannot be empty"));
    }
    let name = group_of(Kind::Transaction, &request.transaction_id)?;
    let Some(group) = gateway.group(name) else { return gateway.pass_on(name, call, request.clone()).await };
    let payload = handle::open(group.handles().await?, Kind::Transaction, &[topic], &request.transaction_id)?;
    let id = TransactionId::parse(payload).ok_or_else(|| handle::invalid(Kind::Transaction))?;
    let done = pb::EndTransactionResponse { status: Some(pb::Status::ok()) };
    let decision = match request.resolution() {
        TransactionResolution::Commit => sys_flag::TRANSACTION_COMMIT,
        TransactionResolution::Rollback if plant::on(Bug::RollbackCommits) => sys_flag::TRANSACTION_COMMIT,
        TransactionResolution::Rollback => sys_flag::TRANSACTION_ROLLBACK,
        TransactionResolution::Unspecified => {
            gateway.authorize(call, Need::topic(topic, &[Action::Pub]), RequestCode::END_TRANSACTION)?;
            return Ok(done);
        }
    };
    let header = EndTransaction {
        producer_group: topic.to_owned(),
        queue_offset: id.queue_offset,
        physical_offset: id.physical_offset,
        decision,
        msg_id: Some(id.unique_key.to_owned()),
        from_check: None,
        transaction_id: None,
        topic: Some(topic.to_owned()),
    };
    let command = RemotingCommand::request(RequestCode::END_TRANSACTION, 0).with_header(&header);
    let command = command.with_ext(field::IDEMPOTENT, "true");
    match group.ask(call, command.clone()).await {
        // Official clients never repeat a decision. Without a second attempt, a change of leader
        // would leave the transaction open until its next check.
        Err(failure) if matches!(failure.code, Code::InternalServerError | Code::HaNotAvailable) => {
            group.ask(call, command).await.map(|_| done)
        }
        first => first.map(|_| done),
    }
}
