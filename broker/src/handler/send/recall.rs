//! RECALL_MESSAGE: cancels a delayed message before it is delivered.
//!
//! ```text
//! client --> the leader of the handle's Raft group --> drops the message and its copies
//!                 +--> the leaders of the topic's other Raft groups --> drop their copies
//! ```
//! The recall handle from the send's response identifies the message. Log order decides a race: the
//! delivery or the recall wins, whichever entry comes first. Any client that may send to the topic
//! may also recall, because only the send's response reveals the handle.

mod copies;

use std::pin::Pin;
use std::sync::Arc;

use ledgermq_protocol::extension::field;
use ledgermq_protocol::message::recall::RecallHandle;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::send::{RecallMessage, RecallMessageResponse};
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::stamp::{Refusal, too_late};

pub use self::copies::{Copies, Recalled};
use crate::connection::responder::Responder;
use crate::handler::answer::{Handled, confirm_leader, success};
use crate::handler::parse::header;
use crate::reading::checks::topic_named;
use crate::replica::Replica;

/// The names of a topic's other Raft groups, each with what a recall has found there. `None` means
/// that the group has not responded.
pub type Elsewhere = Vec<(String, Option<Copies>)>;

/// Drops the copies of a message in the other Raft groups of its topic. The gRPC gateway provides
/// this function, because only that higher layer reaches the Raft groups of other nodes.
pub type OtherGroups = Arc<dyn Fn(Arc<Recalled>) -> Pin<Box<dyn Future<Output = Elsewhere> + Send>> + Send + Sync>;

/// Recalls a delayed message. Responds with success only once no copy can be delivered.
pub async fn recall(
    replica: Arc<Replica>,
    others: Option<OtherGroups>,
    request: RemotingCommand,
    _: &Responder,
) -> Handled {
    // The read barrier stops a deposed leader from reporting that it is too late to recall. It also
    // waits for a just-acknowledged send, and its topic, to be applied.
    confirm_leader(&replica).await?;
    let handle = checked(&replica, &request)?;
    if let Some(described) = request.ext.get(field::RECALLED_COPIES) {
        let malformed = || illegal(format!("the field {} is malformed", field::RECALLED_COPIES));
        let recalled = Recalled::parse(handle, described).ok_or_else(malformed)?;
        return for_other_group(&replica, &Arc::new(recalled)).await;
    }
    let starting = || Refusal::new(ResponseCode::SERVICE_NOT_AVAILABLE, "this node is still starting, try again");
    for_client(&replica, &others.ok_or_else(starting)?, handle).await
}

fn illegal(remark: String) -> Refusal {
    Refusal::new(ResponseCode::ILLEGAL_OPERATION, format!("recall failed: {remark}"))
}

fn checked(replica: &Replica, request: &RemotingCommand) -> Result<RecallHandle, Refusal> {
    let asked: RecallMessage = header(request)?;
    topic_named(replica, &asked.topic)?;
    let handle = RecallHandle::decode(&asked.recall_handle).map_err(|error| illegal(error.to_string()))?;
    if handle.topic != asked.topic {
        return Err(illegal(format!("the handle is for topic {}, not {}", handle.topic, asked.topic)));
    }
    let broker_name = &replica.identity().broker_name;
    if handle.broker_name != *broker_name {
        return Err(illegal(format!(
            "the handle is for broker {}, but this broker is {broker_name}",
            handle.broker_name
        )));
    }
    Ok(handle)
}

/// Drops the copies of a message that a client has recalled in another Raft group.
pub async fn for_other_group(replica: &Arc<Replica>, recalled: &Arc<Recalled>) -> Handled {
    let copies = recalled.drop_copies(replica).await?;
    Ok(success().with_ext(field::RECALLED_COPIES, copies.name()))
}

async fn for_client(replica: &Arc<Replica>, others: &OtherGroups, handle: RecallHandle) -> Handled {
    if handle.due_ms <= replica.log.time_ms() as i64 {
        return Err(too_late());
    }
    let recalled = Arc::new(Recalled::named_by(replica, handle).await?.ok_or_else(too_late)?);
    // This group's copies go even if another group is down. That group rarely has a copy, so the
    // recall then fails but most likely has its effect.
    let (here, elsewhere) = tokio::join!(recalled.drop_copies(replica), others(Arc::clone(&recalled)));
    let found = elsewhere.iter().filter_map(|(_, copies)| *copies).fold(here?, Copies::max);
    let unfinished = &replica.clients.unfinished_recalls;
    let found = if unfinished.take(&recalled.handle) { found.max(Copies::Dropped) } else { found };
    let silent: Vec<&str> = elsewhere.iter().filter(|(_, it)| it.is_none()).map(|(name, _)| name.as_str()).collect();
    match found {
        Copies::Dropped if silent.is_empty() => {
            Ok(success().with_header(&RecallMessageResponse { msg_id: recalled.handle.unique_key.clone() }))
        }
        Copies::Dropped | Copies::None if !silent.is_empty() => {
            if found == Copies::Dropped {
                unfinished.add(recalled.handle.clone());
            }
            let remark = format!(
                "recall unfinished: the message is dropped in {}, but there is no response from {}, where a repeated \
                 send may have left a copy: repeat the recall",
                recalled.handle.broker_name,
                silent.join(", ")
            );
            Err(Refusal::new(ResponseCode::SYSTEM_ERROR, remark))
        }
        _ => Err(too_late()),
    }
}
