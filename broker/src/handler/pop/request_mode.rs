//! SET_MESSAGE_REQUEST_MODE: sets whether a consumer group pulls or pops a topic.
//!
//! Both modes share the group's offsets, so the group keeps its position. The members are notified
//! to rebalance, and learn the new mode from QUERY_ASSIGNMENT.

use std::sync::Arc;

use ledgermq_protocol::names;
use ledgermq_protocol::pop::{RequestMode, SetRequestMode};
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::command::{self, Command};
use ledgermq_state::stamp::Refusal;

use crate::connection::responder::Responder;
use crate::handler::admin::subscription_group::create_if_missing;
use crate::handler::answer::{Handled, carry_out, success};
use crate::handler::parse::body;
use crate::reading::checks::topic_named;
use crate::replica::Replica;

/// Sets the mode and responds once the change is applied. A missing group is created.
pub async fn set_request_mode(replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    let command = wanted(&replica, &request).await?;
    let group = command.group.clone();
    create_if_missing(&replica, &group).await?;
    carry_out(&replica, Command::SetRequestMode(command)).await?;
    replica.clients.consumers.rebalance(&group);
    Ok(success())
}

async fn wanted(replica: &Replica, request: &RemotingCommand) -> Result<command::SetRequestMode, Refusal> {
    let asked: SetRequestMode = body(request)?;
    if names::is_retry_topic(&asked.topic) {
        let remark = format!(
            "{} is a retry topic, and retry topics are always pulled: their request mode cannot be set",
            asked.topic
        );
        return Err(Refusal::new(ResponseCode::NO_PERMISSION, remark));
    }
    replica.catch_up().await;
    let topic = topic_named(replica, &asked.topic)?;
    Ok(command::SetRequestMode {
        group: asked.consumer_group,
        topic: asked.topic,
        incarnation: topic.incarnation(),
        pops: asked.mode == RequestMode::Pop,
        shared_by: u32::try_from(asked.pop_share_queue_num).unwrap_or(0),
    })
}
