//! SEND_REPLY_MESSAGE, its V2 form, and PUSH_REPLY_MESSAGE_TO_CLIENT: delivers the reply in
//! request-reply messaging to the requesting client.
//!
//! ```text
//! reply --> is the client REPLY_TO_CLIENT connected to a replica on this node?
//!             yes --> push the reply to it, and respond with the result
//!             no  --> ask the other members, one hop
//! ```
//! The requester is connected to the leaders of the topics that it sends to, but its replies may
//! arrive at any broker. Unlike RocketMQ by default, LedgerMQ only relays a reply and does not
//! store it. So any replica accepts replies, and the replier gets an error if the requester is
//! unreachable.

use std::sync::Arc;
use std::time::Duration;

use ledgermq_broker_clients::requesters::has_user;
use ledgermq_protocol::message::properties::{self, name};
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::send::{PushReply, SendMessage, SendMessageResponse};
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_security::Mode;
use ledgermq_state::stamp::Refusal;

use super::checks::{check_body, check_names, illegal, too_long};
use crate::connection::call::CallError;
use crate::connection::responder::Responder;
use crate::handler::answer::{Handled, success};
use crate::handler::parse::{bad_field, header};
use crate::members::MemberLinks;
use crate::replica::{Replica, wall_clock_ms};

/// Timeout for the requesting client to confirm that it received a reply. It equals the replier's
/// default send timeout.
const PUSH_TIMEOUT: Duration = Duration::from_secs(3);

/// Relays a reply to the client that sent the request.
pub async fn send_reply(
    replica: Arc<Replica>,
    node: Vec<Arc<Replica>>,
    links: Arc<MemberLinks>,
    request: RemotingCommand,
    responder: &Responder,
) -> Handled {
    let push = prepare(&replica, &request, responder)?;
    hand_over(&node, &links, &push).await?;
    // Fill in the message id, queue and offset although nothing is stored: the Java client reads
    // all three without a check.
    Ok(success().with_header(&SendMessageResponse {
        msg_id: "0".to_owned(),
        queue_id: push.queue_id,
        queue_offset: 0,
        transaction_id: None,
        batch_uniq_id: None,
        recall_handle: None,
        region: Some(SendMessageResponse::DEFAULT_REGION.to_owned()),
        trace_on: Some(true),
    }))
}

/// Delivers a reply that another member forwarded. Looks for the requester on this node only, and
/// does not forward again.
pub async fn push_reply(node: Vec<Arc<Replica>>, request: RemotingCommand, _: &Responder) -> Handled {
    let client_id = client_of(header::<PushReply>(&request)?.properties.as_deref())?;
    if push_here(&node, &client_id, &request).await? { Ok(success()) } else { Err(not_found(&client_id)) }
}

/// A reply message, ready to be pushed to the client that sent the request message.
struct Push {
    /// Id of the requesting client.
    client_id: String,
    /// The request that carries the reply to that client.
    request: RemotingCommand,
    /// The queue that the reply names.
    queue_id: i32,
}

fn prepare(replica: &Replica, request: &RemotingCommand, responder: &Responder) -> Result<Push, Refusal> {
    let reply = SendMessage::from_ext(request.code, &request.ext).map_err(bad_field)?;
    check_names(&reply)?;
    check_body(replica, reply.topic, request.body.len())?;
    names::check_topic(reply.default_topic).map_err(|error| illegal(format!("default topic: {error}")))?;
    let mut given = reply.properties.unwrap_or_default().to_owned();
    let client_id = client_of(Some(&given))?;
    // With access control enforced, the requester's client id must include a user name. Otherwise
    // any user could connect under that id and receive the reply.
    if !has_user(&client_id) && replica.guard.mode() == Mode::Enforce {
        let remark = format!(
            "the reply's property {} names no user: copy it unchanged from a request that was not sent in a batch",
            name::REPLY_TO_CLIENT
        );
        return Err(Refusal::new(ResponseCode::SYSTEM_ERROR, remark));
    }
    let now_ms = wall_clock_ms();
    properties::set(&mut given, name::PUSH_REPLY_TIME, &now_ms.to_string()).map_err(too_long)?;
    let push = PushReply {
        producer_group: reply.producer_group.to_owned(),
        topic: reply.topic.to_owned(),
        default_topic: reply.default_topic.to_owned(),
        default_topic_queue_nums: reply.default_topic_queue_nums,
        queue_id: reply.queue_id,
        sys_flag: reply.sys_flag,
        born_timestamp_ms: reply.born_timestamp_ms,
        flag: reply.flag,
        properties: Some(given),
        reconsume_times: reply.reconsume_times,
        unit_mode: reply.unit_mode,
        born_host: responder.client().to_string(),
        store_host: replica.identity().store_host.get().to_string(),
        store_timestamp_ms: now_ms,
    };
    let request = RemotingCommand::request(RequestCode::PUSH_REPLY_MESSAGE_TO_CLIENT, 0)
        .with_header(&push)
        .with_body(request.body.clone());
    Ok(Push { client_id, request, queue_id: reply.queue_id.max(0) })
}

/// Returns the id of the requesting client from a reply's properties.
fn client_of(given: Option<&str>) -> Result<String, Refusal> {
    let client = given.and_then(|given| properties::get(given, name::REPLY_TO_CLIENT));
    let nobodys = || {
        let remark =
            format!("the reply's property {} is missing: it must name the requesting client", name::REPLY_TO_CLIENT);
        Refusal::new(ResponseCode::SYSTEM_ERROR, remark)
    };
    client.map(str::to_owned).ok_or_else(nobodys)
}

async fn hand_over(node: &[Arc<Replica>], links: &MemberLinks, push: &Push) -> Result<(), Refusal> {
    let Push { client_id, request, .. } = push;
    if push_here(node, client_id, request).await? || links.ask_others(request, PUSH_TIMEOUT).await.is_some() {
        return Ok(());
    }
    Err(not_found(client_id))
}

/// Pushes a reply to its requester. Returns false if that client is not connected to any replica on
/// this node.
async fn push_here(node: &[Arc<Replica>], client_id: &str, push: &RemotingCommand) -> Result<bool, Refusal> {
    // A client may be connected to several replicas.
    let connections: Vec<_> =
        node.iter().filter_map(|replica| replica.clients.requesters.find(client_id, &replica.guard)).collect();
    for connection in connections {
        let failed = match connection.call(push.clone(), PUSH_TIMEOUT).await {
            Ok(answer) if answer.code == ResponseCode::SUCCESS => return Ok(true),
            // This connection has closed, so try the next one.
            Err(CallError::Closed) => continue,
            Ok(answer) => {
                format!("the client responded with code {}: {}", answer.code, answer.remark.unwrap_or_default())
            }
            Err(error) => error.to_string(),
        };
        let remark = format!("push reply message to <{client_id}> fail: {failed}");
        return Err(Refusal::new(ResponseCode::SYSTEM_ERROR, remark));
    }
    Ok(false)
}

fn not_found(client_id: &str) -> Refusal {
    let remark = format!("push reply message fail, channel of <{client_id:.255}> not found");
    Refusal::new(ResponseCode::SYSTEM_ERROR, remark)
}
