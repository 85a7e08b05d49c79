//! LEDGER_CHANGE_ACCOUNT: an operator notes a consumer group's losses in a topic, or removes its
//! offsets there.

use std::sync::Arc;

use ledgermq_protocol::account::{AccountAction, AccountChange};
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_state::command::{AccountName, Command};

use crate::connection::responder::Responder;
use crate::handler::answer::{Handled, carry_out, success};
use crate::handler::parse::body;
use crate::handler::pull::offset::flush_group_offsets;
use crate::replica::Replica;

/// Makes the change, and responds once it is applied here. A missing account is no error.
pub async fn change(replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    let AccountChange { group, topic, action } = body(&request)?;
    // A buffered commit would bring a removed offset back.
    flush_group_offsets(&replica, &group).await?;
    let name = AccountName { group: group.clone(), topic: topic.clone() };
    let command = match action {
        AccountAction::Note => Command::NoteLosses(name),
        AccountAction::Remove => Command::RemoveOffsets(name),
    };
    carry_out(&replica, command).await?;
    tracing::info!(
        broker_name = replica.identity().broker_name,
        group,
        topic,
        ?action,
        "an operator changed an account"
    );
    Ok(success())
}
