//! SendMessage: checks a producer's messages, chooses their Raft group, and stores them as one
//! Remoting send.
//!
//! Several messages become one batch, so all of them are stored or none.

mod body;
mod message;
mod placement;

use std::sync::Arc;

use bytes::BytesMut;
use ledgermq_broker::handler::send::transaction_id::TransactionId;
use ledgermq_broker::replica::wall_clock_ms;
use ledgermq_grpc::pb::{self, Code, MessageType};
use ledgermq_protocol::message::batch::{BatchElement, encode_element};
use ledgermq_protocol::message::id::parse_offset_id;
use ledgermq_protocol::message::record::MAX_BODY_LEN;
use ledgermq_protocol::message::sys_flag;
use ledgermq_protocol::remoting::command::{RemotingCommand, SerializeType};
use ledgermq_protocol::remoting::ext_fields::ExtFields;
use ledgermq_protocol::remoting::headers::send::{SendMessage, SendMessageResponse};
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_security::{Action, Need};

use self::message::Checked;
use self::placement::Place;
use super::call::Call;
use super::failure::Failure;
use super::gateway::Gateway;
use super::handle::Handles;
use super::local_group::LocalGroup;
use super::{names, recall};

/// Bytes that the header of a send needs besides the topic and the properties.
const HEADER_BYTES: usize = 64;

/// Stores the messages of a request, and responds with one entry for each message.
pub(super) async fn send_message(
    gateway: &Arc<Gateway>,
    call: &Call,
    request: pb::SendMessageRequest,
) -> Result<pb::SendMessageResponse, Failure> {
    let topic = topic_of(&request.messages)?;
    let messages = checked(&request.messages, &call.client_id)?;
    // A user without the right to send must not learn whether the topic exists, or its type.
    let authorize = || gateway.authorize(call, Need::topic(topic, &[Action::Pub]), RequestCode::SEND_MESSAGE_V2);
    let hide = |failure| authorize().err().unwrap_or(failure);
    let route = match messages[0].message_group {
        Some(_) => gateway.topics.keyed_route(topic).await.map_err(hide)?,
        None => gateway.topic(topic).await.map_err(hide)?,
    };
    let Place { group, queue_id } = placement::choose(gateway, topic, &route, &messages[0]).map_err(hide)?;
    // Record the half message's topic before storing the message. The producer must get transaction
    // checks even if its settings do not name the topic, or if it stops waiting for this response.
    if messages[0].kind == MessageType::Transaction {
        gateway.sessions.note_half_message(call, topic, group);
    }
    match gateway.group(group) {
        Some(local) => store(&local, call, (topic, queue_id), request.messages[0].topic.as_ref(), messages).await,
        None => {
            drop(messages);
            gateway.pass_on(group, call, request).await
        }
    }
}

/// Returns the topic that all messages of a request have in common.
fn topic_of(messages: &[pb::Message]) -> Result<&str, Failure> {
    let first = messages.first().ok_or_else(|| Failure::new(Code::MessageCorrupted, "no message to send"))?;
    let topic = names::topic(first.topic.as_ref())?;
    if messages[1..].iter().any(|other| other.topic.as_ref().is_none_or(|other| other.name != topic)) {
        return Err(Failure::new(Code::MessageCorrupted, "topic in message is not same"));
    }
    Ok(topic)
}

/// Checks each message, and that several messages can form one batch.
fn checked<'a>(messages: &'a [pb::Message], client_id: &str) -> Result<Vec<Checked<'a>>, Failure> {
    let all: Vec<_> = messages.iter().map(|message| message::check(message, client_id)).collect::<Result<_, _>>()?;
    let [first, others @ ..] = &all[..] else { return Ok(all) };
    for other in others {
        let kinds = [first.kind, other.kind];
        if let Some(kind) = kinds.into_iter().find(|kind| !matches!(kind, MessageType::Normal | MessageType::Fifo)) {
            let text = format!("a batch cannot have messages of type {}: send them one by one", kind.as_str_name());
            return Err(Failure::new(Code::BadRequest, text));
        }
        if (other.message_group, other.is_compressed) != (first.message_group, first.is_compressed) {
            let text = "all messages of a batch must have the same message group and the same body encoding";
            return Err(Failure::new(Code::BadRequest, text));
        }
    }
    Ok(all)
}

async fn store(
    group: &LocalGroup,
    call: &Call,
    (topic, queue_id): (&str, i32),
    resource: Option<&pb::Resource>,
    mut messages: Vec<Checked<'_>>,
) -> Result<pb::SendMessageResponse, Failure> {
    if messages[0].is_compressed {
        let bodies = messages.iter().map(|message| message.body.clone()).collect();
        let bytes_max = group.replica().config().rules().message_max_bytes;
        // Boxing this future keeps the futures of sends that need no conversion small.
        let converted = Box::pin(body::to_zlib(bodies, bytes_max)).await?;
        messages.iter_mut().zip(converted).for_each(|(message, body)| message.body = body);
    }
    let command = names::in_namespace(command_of(call, topic, queue_id, &messages), resource);
    // The leader checks the operator's limits. A request above the highest of them may not fit into
    // the frame that forwards it.
    if command.body.len() > MAX_BODY_LEN {
        let text = format!("a message body or a batch of {} bytes exceeds message_max_bytes", command.body.len());
        return Err(Failure::new(Code::MessageBodyTooLarge, text));
    }
    let handles = match messages[0].kind {
        MessageType::Delay | MessageType::Transaction => Some(group.handles().await?),
        _ => None,
    };
    let answer = group.ask(call, command).await?.command;
    let offset: i64 = answer.ext.get("queueOffset").and_then(|offset| offset.parse().ok()).ok_or_else(malformed)?;
    let entry = |(message, offset): (&Checked<'_>, i64)| pb::SendResultEntry {
        status: Some(pb::Status::ok()),
        message_id: message.id.to_owned(),
        offset,
        ..pb::SendResultEntry::default()
    };
    let mut entries: Vec<_> = messages.iter().zip(offset..).map(entry).collect();
    if let Some(handles) = handles {
        add_handle(&mut entries[0], handles, (topic, messages[0].kind), &answer).ok_or_else(malformed)?;
    }
    Ok(pb::SendMessageResponse { status: Some(pb::Status::ok()), entries })
}

/// Builds the Remoting request that stores the messages. The body of a single message is not
/// copied.
fn command_of(call: &Call, topic: &str, queue_id: i32, messages: &[Checked<'_>]) -> RemotingCommand {
    let first = &messages[0];
    let (code, properties, body) = if messages.len() == 1 {
        (RequestCode::SEND_MESSAGE_V2, Some(first.properties.as_str()), first.body.clone())
    } else {
        let bytes = messages.iter().map(|message| message.body.len() + message.properties.len() + HEADER_BYTES).sum();
        let mut batch = BytesMut::with_capacity(bytes);
        for Checked { body, properties, .. } in messages {
            encode_element(&BatchElement { flag: 0, body, properties }, &mut batch);
        }
        (RequestCode::SEND_BATCH_MESSAGE, None, batch.freeze())
    };
    let header = SendMessage {
        producer_group: topic,
        topic,
        // Naming the topic as its own template for auto-creation keeps a send from recreating a
        // deleted topic.
        default_topic: topic,
        default_topic_queue_nums: 1,
        queue_id,
        sys_flag: if first.is_compressed { sys_flag::COMPRESSED } else { 0 },
        born_timestamp_ms: first.born_ms.unwrap_or_else(wall_clock_ms),
        flag: 0,
        properties,
        reconsume_times: None,
        unit_mode: None,
        batch: None,
        max_reconsume_times: None,
        broker_name: None,
    };
    let mut ext = ExtFields::with_capacity(9, 3 * topic.len() + first.properties.len() + HEADER_BYTES);
    header.to_ext(code, &mut ext);
    let command = RemotingCommand::request(code, 0).with_serialize(SerializeType::RocketMq).with_body(body);
    RemotingCommand { ext, language: call.language, ..command }
}

/// Adds the transaction id or the recall handle to the entry of a stored message. A message whose
/// delivery time has passed gets no recall handle.
fn add_handle(
    entry: &mut pb::SendResultEntry,
    handles: &Handles,
    (topic, kind): (&str, MessageType),
    answer: &RemotingCommand,
) -> Option<()> {
    let stored: SendMessageResponse = answer.header().ok()?;
    if kind == MessageType::Transaction {
        let (_, physical_offset) = parse_offset_id(&stored.msg_id).ok()?;
        let id = TransactionId { physical_offset, queue_offset: stored.queue_offset, unique_key: &entry.message_id };
        entry.transaction_id = id.seal(handles, topic);
    } else if let Some(remoting_handle) = &stored.recall_handle {
        entry.recall_handle = recall::seal(handles, remoting_handle)?;
    }
    Some(())
}

fn malformed() -> Failure {
    Failure::internal("the message is stored, but the leader's response is malformed")
}
