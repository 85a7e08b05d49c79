//! LEDGER_CONSUMED_BY: which consumer groups have consumed one message.
//!
//! An offset cannot tell that for a popping group, which acknowledges messages in any order.

use std::collections::BTreeMap;
use std::sync::Arc;

use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::stamp::Refusal;
use ledgermq_state::tables::GroupQueue;
use serde::Deserialize;

use crate::connection::responder::Responder;
use crate::handler::answer::{Handled, confirm_leader, success};
use crate::reading::checks::topic_named;
use crate::replica::Replica;

/// The body of the request.
#[derive(Debug, Deserialize)]
struct Place {
    topic: String,
    queue: u32,
    offset: u64,
}

/// Responds with the groups that read the message's topic, each with whether it has consumed the
/// message.
pub async fn consumed_by(replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    confirm_leader(&replica).await?;
    let groups = groups(&replica, &request)?;
    Ok(success().with_body(serde_json::to_vec(&groups).expect("strings and booleans serialize to JSON")))
}

fn groups(replica: &Replica, request: &RemotingCommand) -> Result<BTreeMap<String, bool>, Refusal> {
    let Place { topic, queue, offset } = serde_json::from_slice(&request.body)
        .map_err(|error| Refusal::new(ResponseCode::INVALID_PARAMETER, format!("the body cannot be read: {error}")))?;
    let (topic, tables) = (topic_named(replica, &topic)?, replica.tables());
    let readers = tables.readers(topic.key());
    let with_verdict = |group: Arc<str>| {
        let is_passed = tables.offset(&group, topic.key(), queue).is_some_and(|next| next > offset);
        let key = GroupQueue { group, topic: topic.key().clone(), queue };
        (key.group.to_string(), is_passed && tables.handed_out(&key, offset).is_none())
    };
    Ok(readers.into_iter().map(with_verdict).collect())
}
