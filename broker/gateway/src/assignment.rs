//! QueryAssignment: the queues from which a push consumer receives. All members of a consumer group
//! get the same queues, because pops share the messages among them.

use std::sync::Arc;

use ledgermq_grpc::pb::{self, Code};
use ledgermq_protocol::remoting::headers::pop::ANY_QUEUE;
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_security::{Action, Need};

use super::call::Call;
use super::failure::Failure;
use super::gateway::Gateway;
use super::names;
use super::route::{permission, queue_template};

/// Returns one assignment for each Raft group of the topic. A FIFO consumer group gets one
/// assignment for each queue, and so consumes as many queues in parallel.
pub(crate) async fn query_assignment(
    gateway: &Arc<Gateway>,
    call: &Call,
    request: pb::QueryAssignmentRequest,
) -> Result<pb::QueryAssignmentResponse, Failure> {
    let (topic, consumers) = (names::topic(request.topic.as_ref())?, names::group(request.group.as_ref())?);
    names::check_addresses(request.endpoints.as_ref())?;
    gateway.authorize(call, Need::topic(topic, &[Action::Sub]), RequestCode::QUERY_ASSIGNMENT)?;
    gateway.authorize(call, Need::group(consumers, &[Action::Sub]), RequestCode::QUERY_ASSIGNMENT)?;
    let route = gateway.topic(topic).await?;
    let local = || route.groups.iter().filter_map(|group| gateway.group(&group.name));
    if local().next().is_none() {
        // This node has no replica with the topic. Pass the call on, because the consumer group's
        // settings may exist only in the Raft groups that have the topic.
        return gateway.pass_on(&route.groups[0].name, call, request).await;
    }
    let is_fifo =
        local().filter_map(|group| group.replica().tables().group(consumers)).any(|it| it.consume_message_orderly);

    let mut assignments = Vec::new();
    for group in route.groups.iter().filter(|group| group.read_queues > 0) {
        let mut template =
            queue_template(gateway, call, request.topic.as_ref(), request.endpoints.as_ref(), group).await?;
        template.set_permission(permission(group, 0));
        let ids = if is_fifo { 0..=group.read_queues as i32 - 1 } else { ANY_QUEUE..=ANY_QUEUE };
        assignments
            .extend(ids.map(|id| pb::Assignment { message_queue: Some(pb::MessageQueue { id, ..template.clone() }) }));
    }
    if assignments.is_empty() {
        return Err(Failure::new(Code::Forbidden, "no readable queue"));
    }
    Ok(pb::QueryAssignmentResponse { status: Some(pb::Status::ok()), assignments })
}
