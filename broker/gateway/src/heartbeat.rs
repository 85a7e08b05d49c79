//! Heartbeat and NotifyClientTermination: a client shows that it is alive, or leaves.
//!
//! A heartbeat succeeds even if the client has not sent its telemetry settings. After a node's
//! restart, some clients send their settings only minutes later, and they avoid a node that refuses
//! their heartbeats.

use std::sync::Arc;

use ledgermq_broker_clients::grpc_report::Role;
use ledgermq_grpc::pb::{self, ClientType, Code};
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_security::{Action, Need};

use super::call::Call;
use super::failure::Failure;
use super::gateway::Gateway;
use super::names;
use super::settings::refuse_lite;

/// Keeps a client registered in its producer or consumer groups. An unknown consumer is registered
/// without subscriptions.
pub(super) async fn heartbeat(
    gateway: &Arc<Gateway>,
    call: &Call,
    request: pb::HeartbeatRequest,
) -> Result<pb::HeartbeatResponse, Failure> {
    let client_type = request.client_type();
    refuse_lite(client_type)?;
    match client_type {
        ClientType::Unspecified => return Err(Failure::new(Code::UnrecognizedClientType, client_type.as_str_name())),
        ClientType::Producer => {
            gateway.authorize(call, Need::User, RequestCode::HEART_BEAT)?;
            gateway.sessions.hear(call);
        }
        _ => {
            let group = names::group(request.group.as_ref())?;
            gateway.authorize(call, Need::group(group, &[Action::Sub]), RequestCode::HEART_BEAT)?;
            if !gateway.sessions.hear(call) {
                let is_push = client_type == ClientType::PushConsumer;
                let role = Role::Consumer { group: group.to_owned(), is_push, subscriptions: Vec::new() };
                let groups = gateway.home_groups().await;
                gateway.sessions.enter(call, role, groups, None);
            }
        }
    }
    Ok(pb::HeartbeatResponse { status: Some(pb::Status::ok()) })
}

/// Removes a client from its groups, and releases the messages that a push consumer still holds.
pub(super) async fn notify_client_termination(
    gateway: &Arc<Gateway>,
    call: &Call,
    request: pb::NotifyClientTerminationRequest,
) -> Result<pb::NotifyClientTerminationResponse, Failure> {
    // The Go producer sends a group with an empty name.
    let need = match request.group.as_ref().filter(|group| !group.name.is_empty()) {
        Some(group) => Need::group(names::group(Some(group))?, &[Action::Sub]),
        None => Need::User,
    };
    gateway.authorize(call, need, RequestCode::UNREGISTER_CLIENT)?;
    gateway.sessions.terminate(call);
    gateway.renewals.release(call);
    Ok(pb::NotifyClientTerminationResponse { status: Some(pb::Status::ok()) })
}
