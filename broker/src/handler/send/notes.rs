//! Records the connection of a sender that the broker must call later: to deliver a reply, or to
//! ask for a decision on a half message.

use std::time::Instant;

use ledgermq_broker_clients::group::{CLIENT_ID_LEN_MAX, ClientInfo};
use ledgermq_broker_clients::requesters::id_with_user;
use ledgermq_protocol::message::properties::{self, name};
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::send::SendMessage;
use ledgermq_security::Mode;
use ledgermq_state::stamp::Refusal;
use ledgermq_state::transaction::sender::Process;

use super::checks::too_long;
use crate::connection::responder::Responder;
use crate::replica::Replica;

/// Records the connection of a producer whose message expects a reply, so that the reply can reach
/// it before its first heartbeat, which may come 30 s later. For other messages this costs one
/// search of the properties.
pub(crate) fn note_requester(replica: &Replica, request: &RemotingCommand, responder: &Responder) {
    let given = SendMessage::properties_of(request.code, &request.ext).unwrap_or_default();
    // Skip forwarded sends: they arrive on another member's connection, not on the producer's.
    if !given.contains(name::REPLY_TO_CLIENT) || responder.forwarded().is_some() {
        return;
    }
    let Ok(send) = SendMessage::from_ext(request.code, &request.ext) else { return };
    match properties::get(given, name::REPLY_TO_CLIENT) {
        // A send to a retry topic comes from a consumer that returns another client's request
        // message for retry. Its sender must not be recorded as the requester.
        Some(client_id) if client_id.len() <= CLIENT_ID_LEN_MAX && !names::is_retry_topic(send.topic) => {
            replica.clients.requesters.asked(client_id, responder.caller(), responder.connection());
        }
        _ => {}
    }
}

/// In request-reply messaging, adds the sender's user name to the client id to which the reply will
/// go. Otherwise another user could connect under that id and receive the reply. This is also done
/// in the access control mode `observe`, so that switching to `enforce` loses no outstanding
/// replies.
pub(crate) fn name_requester(replica: &Replica, responder: &Responder, all: &mut String) -> Result<(), Refusal> {
    let Some(user) = responder.caller().name() else { return Ok(()) };
    if !all.contains(name::REPLY_TO_CLIENT) || replica.guard.mode() == Mode::Off {
        return Ok(());
    }
    let id = properties::get(all, name::REPLY_TO_CLIENT).and_then(|client_id| id_with_user(client_id, user));
    id.map_or(Ok(()), |id| properties::set(all, name::REPLY_TO_CLIENT, &id).map_err(too_long))
}

/// Registers the sender of a half message, so that it can receive transaction checks before its
/// next heartbeat.
pub(crate) fn note_producer(replica: &Replica, request: &RemotingCommand, responder: &Responder) {
    // A forwarded send arrives on another member's connection, not on the producer's.
    if responder.forwarded().is_some() {
        return;
    }
    let Ok(send) = SendMessage::from_ext(request.code, &request.ext) else { return };
    let given = send.properties.unwrap_or_default();
    // A gRPC producer is not registered here, because its node reports it to the leader
    // (`grpc/reports`).
    if properties::get(given, name::SENDER_ID).is_some() {
        return;
    }
    let group = properties::get(given, name::PGROUP).unwrap_or(send.producer_group);
    let client = || ClientInfo {
        client_id: responder.client().to_string(),
        language: request.language,
        version: request.version,
        is_grpc: false,
    };
    let (connection, caller) = (responder.connection(), responder.caller());
    replica.clients.producers.sends(connection, caller, group, Process::of(given), client, Instant::now());
}
