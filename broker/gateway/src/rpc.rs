//! The table of gRPC methods, with their handlers and the facts that the transport needs.

use ledgermq_protocol::remoting::request_code::RequestCode;

use super::service::{self, Handler};

/// The way in which a method is served.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// The gRPC method takes one small request and returns one response.
    Unary,
    /// The gRPC method takes one request with message bodies and returns one response.
    Send,
    /// The gRPC method takes one small request and returns one response. The client overwrites its
    /// receipt handle with the one in the response, even after a failure.
    ChangeOfHandle,
    /// The gRPC method takes one small request, may wait for messages, and returns a stream of
    /// responses.
    Poll,
    /// The gRPC method has streams in both directions, which stay open while the client runs.
    Telemetry,
}

/// One method of `MessagingService`.
#[derive(Debug)]
pub(super) struct Rpc {
    pub(super) name: &'static str,
    /// The HTTP/2 path of the method's calls.
    pub(super) path: &'static str,
    pub(super) kind: Kind,
    /// The Remoting request with the same purpose, which the audit trail names for a refused call.
    pub(super) request_code: i32,
    /// The function that serves the method's only request. Telemetry has a stream of requests.
    pub(super) handler: Option<Handler>,
}

macro_rules! rpc {
    ($name:literal, $kind:expr, $request_code:expr, $handler:expr) => {{
        let path = concat!("/apache.rocketmq.v2.MessagingService/", $name);
        Rpc { name: $name, path, kind: $kind, request_code: $request_code, handler: $handler }
    }};
}

/// All methods, the most frequent first.
pub(super) static RPCS: [Rpc; 17] = [
    rpc!("SendMessage", Kind::Send, RequestCode::SEND_MESSAGE_V2, Some(service::send_message)),
    rpc!("AckMessage", Kind::Unary, RequestCode::ACK_MESSAGE, Some(service::ack_message)),
    rpc!("ReceiveMessage", Kind::Poll, RequestCode::POP_MESSAGE, Some(service::receive_message)),
    rpc!("Heartbeat", Kind::Unary, RequestCode::HEART_BEAT, Some(service::heartbeat)),
    rpc!("QueryRoute", Kind::Unary, RequestCode::GET_ROUTEINFO_BY_TOPIC, Some(service::query_route)),
    rpc!("QueryAssignment", Kind::Unary, RequestCode::QUERY_ASSIGNMENT, Some(service::query_assignment)),
    rpc!(
        "ChangeInvisibleDuration",
        Kind::ChangeOfHandle,
        RequestCode::CHANGE_MESSAGE_INVISIBLETIME,
        Some(service::change_invisible_duration)
    ),
    rpc!("EndTransaction", Kind::Unary, RequestCode::END_TRANSACTION, Some(service::end_transaction)),
    rpc!(
        "ForwardMessageToDeadLetterQueue",
        Kind::Unary,
        RequestCode::CONSUMER_SEND_MSG_BACK,
        Some(service::forward_to_dead_letter_queue)
    ),
    rpc!("RecallMessage", Kind::Unary, RequestCode::RECALL_MESSAGE, Some(service::recall_message)),
    rpc!("PullMessage", Kind::Poll, RequestCode::PULL_MESSAGE, Some(service::pull_message)),
    rpc!("UpdateOffset", Kind::Unary, RequestCode::UPDATE_CONSUMER_OFFSET, Some(service::update_offset)),
    rpc!("GetOffset", Kind::Unary, RequestCode::QUERY_CONSUMER_OFFSET, Some(service::get_offset)),
    rpc!("QueryOffset", Kind::Unary, RequestCode::SEARCH_OFFSET_BY_TIMESTAMP, Some(service::query_offset)),
    rpc!("Telemetry", Kind::Telemetry, RequestCode::HEART_BEAT, None),
    rpc!(
        "NotifyClientTermination",
        Kind::Unary,
        RequestCode::UNREGISTER_CLIENT,
        Some(service::notify_client_termination)
    ),
    rpc!("SyncLiteSubscription", Kind::Unary, RequestCode::HEART_BEAT, Some(service::sync_lite_subscription)),
];

impl Rpc {
    /// Returns the method that an HTTP/2 path names.
    pub(super) fn of_path(path: &str) -> Option<&'static Self> {
        RPCS.iter().find(|rpc| rpc.path == path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every gRPC method must have a row in `RPCS`, or its calls would be answered with
    /// UNIMPLEMENTED.
    #[test]
    fn every_method_of_the_schema_has_a_row() {
        let schema = include_str!("../../../grpc/proto/service.proto");
        let names: Vec<_> = schema.split(" rpc ").skip(1).filter_map(|rest| rest.split('(').next()).collect();
        assert_eq!(names.len(), RPCS.len());
        for name in names {
            assert!(Rpc::of_path(&format!("/apache.rocketmq.v2.MessagingService/{name}")).is_some(), "{name}");
        }
    }
}
