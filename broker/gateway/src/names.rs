//! Checks the names of topics and consumer groups in gRPC requests, with the codes and texts of
//! RocketMQ's proxy. Like that proxy, LedgerMQ does not make the namespace a part of the name.

use ledgermq_broker::replica::namespaces::{NAMESPACE_FIELD, NAMESPACE_LEN_MAX};
use ledgermq_grpc::pb::{self, Code};
use ledgermq_protocol::names::{self, NameError};
use ledgermq_protocol::remoting::command::RemotingCommand;

use super::failure::Failure;

/// Prefix of the consumer groups that belong to the system.
const SYSTEM_GROUP_PREFIX: &str = "CID_RMQ_SYS_";

/// Maximum number of addresses, and of message types, in one list of a request. Without a limit, a
/// waiting call could hold far more memory than it is charged for: an empty address has 2 bytes on
/// the wire, but 32 in memory.
const LISTED_MAX: usize = 256;

/// Returns the name of a request's topic.
///
/// # Errors
/// Fails with ILLEGAL_TOPIC if the name is missing or invalid, or belongs to a system topic.
pub(crate) fn topic(resource: Option<&pb::Resource>) -> Result<&str, Failure> {
    let name = name_of(resource);
    names::check_topic(name).map_err(|error| Failure::new(Code::IllegalTopic, complaint("topic", &error)))?;
    if names::is_system_topic(name) {
        return Err(Failure::new(Code::IllegalTopic, "cannot access system topic"));
    }
    Ok(name)
}

/// Returns the name of a request's consumer group.
///
/// # Errors
/// Fails with ILLEGAL_CONSUMER_GROUP if the name is missing or invalid, or belongs to a system
/// group.
pub(crate) fn group(resource: Option<&pb::Resource>) -> Result<&str, Failure> {
    let name = name_of(resource);
    names::check_group(name).map_err(|error| Failure::new(Code::IllegalConsumerGroup, complaint("group", &error)))?;
    if name.starts_with(SYSTEM_GROUP_PREFIX) {
        return Err(Failure::new(Code::IllegalConsumerGroup, "cannot use system consumer group"));
    }
    Ok(name)
}

/// Labels a Remoting request with the namespace of a call's topic or group, if it has one.
pub(super) fn in_namespace(request: RemotingCommand, resource: Option<&pb::Resource>) -> RemotingCommand {
    match resource.map(|resource| resource.resource_namespace.as_str()).filter(|it| !it.is_empty()) {
        Some(it) => request.with_ext(NAMESPACE_FIELD, &it[..it.floor_char_boundary(NAMESPACE_LEN_MAX)]),
        None => request,
    }
}

/// Returns the broker name of a request's queue. It is the name of a Raft group.
///
/// # Errors
/// Fails with BAD_REQUEST if the broker name is missing, or if the queue lists too many addresses
/// or message types.
pub(crate) fn broker(queue: Option<&pb::MessageQueue>) -> Result<&str, Failure> {
    check_addresses(queue.and_then(|queue| queue.broker.as_ref()?.endpoints.as_ref()))?;
    check_listed("message types", queue.map_or(0, |queue| queue.accept_message_types.len()))?;
    let name = queue.and_then(|queue| queue.broker.as_ref()).map(|broker| broker.name.as_str());
    let missing = || Failure::new(Code::BadRequest, "message_queue.broker.name is missing: take it from the route");
    name.filter(|name| !name.is_empty()).ok_or_else(missing)
}

/// Checks the number of addresses in a request, before the call waits for anything.
///
/// # Errors
/// Fails with BAD_REQUEST if the request lists too many addresses.
pub(super) fn check_addresses(endpoints: Option<&pb::Endpoints>) -> Result<(), Failure> {
    check_listed("addresses", endpoints.map_or(0, |endpoints| endpoints.addresses.len()))
}

fn check_listed(what: &str, count: usize) -> Result<(), Failure> {
    if count > LISTED_MAX {
        return Err(Failure::new(
            Code::BadRequest,
            format!("the request lists {count} {what}, the limit is {LISTED_MAX}"),
        ));
    }
    Ok(())
}

fn name_of(resource: Option<&pb::Resource>) -> &str {
    resource.map_or("", |resource| &resource.name)
}

fn complaint(kind: &str, error: &NameError) -> String {
    match error {
        NameError::Empty { .. } => format!("The specified {kind} is blank"),
        NameError::TooLong { max, .. } => format!("The specified {kind} is longer than {kind} max length {max}."),
        NameError::Character { .. } => {
            format!("The specified {kind} contains illegal characters, allowing only ^[%|a-zA-Z0-9_-]+$")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resource(name: &str) -> pb::Resource {
        pb::Resource { name: name.to_owned(), resource_namespace: "ignored".to_owned() }
    }

    /// Invalid names must be refused because names become storage keys and folder names. System
    /// topics must be refused because they hold the messages of all users.
    #[test]
    fn invalid_names_and_system_names_are_refused() {
        assert_eq!(topic(Some(&resource("%DLQ%billing"))), Ok("%DLQ%billing"));
        assert_eq!(group(Some(&resource("billing"))), Ok("billing"));
        assert_eq!(topic(None), Err(Failure::new(Code::IllegalTopic, "The specified topic is blank")));
        for bad in ["a/b", &"t".repeat(128), "TBW102", names::TIMER_TOPIC, names::HALF_TOPIC] {
            assert_eq!(topic(Some(&resource(bad))).unwrap_err().code, Code::IllegalTopic, "{bad}");
        }
        for bad in ["", "a b", &"g".repeat(121), "CID_RMQ_SYS_TRANS"] {
            assert_eq!(group(Some(&resource(bad))).unwrap_err().code, Code::IllegalConsumerGroup, "{bad}");
        }
        assert_eq!(broker(Some(&pb::MessageQueue::default())).unwrap_err().code, Code::BadRequest);
    }
}
