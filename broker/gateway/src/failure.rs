//! The failure of a gRPC call, and the gRPC code for each refusal by a Remoting handler.

use ledgermq_broker::handler::permission;
use ledgermq_grpc::pb::{self, Code};
use ledgermq_protocol::extension::field;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::stamp::{Reason, Refusal};

/// The prefix by which Remoting clients recognise overload. It means nothing to gRPC clients.
const OVERLOAD_PREFIX: &str = "[TIMEOUT_CLEAN_QUEUE] ";

/// A failed call. The client gets it as the `status` of an ordinary response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) code: Code,
    pub(crate) text: String,
}

impl Failure {
    pub(crate) fn new(code: Code, text: impl Into<String>) -> Self {
        Self { code, text: text.into() }
    }

    /// Creates the failure for a fault of the node. The client's request was not at fault.
    pub(crate) fn internal(text: impl Into<String>) -> Self {
        Self::new(Code::InternalServerError, text)
    }

    /// Converts the error response of a Remoting handler.
    pub(crate) fn of_response(response: &RemotingCommand) -> Self {
        let remark = response.remark.as_deref().unwrap_or_default();
        let told = response.ext.get(field::REASON).map(Reason::named);
        Self::of_code(response.code, told.unwrap_or_else(|| reason_of_older_leader(response.code, remark)), remark)
    }

    /// Returns the status that tells the client of this failure.
    pub(crate) fn status(self) -> pb::Status {
        pb::Status::new(self.code, self.text)
    }

    fn of_code(response_code: i32, reason: Reason, remark: &str) -> Self {
        let code = match response_code {
            // RocketMQ's proxy reports a missing right with the same code as a wrong password.
            _ if reason == Reason::AccessDenied => Code::Unauthorized,
            _ if reason == Reason::BodyTooLarge => Code::MessageBodyTooLarge,
            _ if reason == Reason::DelayTooLong => Code::IllegalDeliveryTime,
            ResponseCode::SYSTEM_BUSY | ResponseCode::POLLING_FULL | ResponseCode::FLOW_CONTROL => {
                Code::TooManyRequests
            }
            ResponseCode::SERVICE_NOT_AVAILABLE => Code::HaNotAvailable,
            ResponseCode::REQUEST_CODE_NOT_SUPPORTED => Code::NotImplemented,
            ResponseCode::NO_PERMISSION => Code::Forbidden,
            ResponseCode::TOPIC_NOT_EXIST => Code::TopicNotFound,
            ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST => Code::ConsumerGroupNotFound,
            ResponseCode::SUBSCRIPTION_PARSE_FAILED => Code::IllegalFilterExpression,
            ResponseCode::PULL_NOT_FOUND
            | ResponseCode::PULL_RETRY_IMMEDIATELY
            | ResponseCode::POLLING_TIMEOUT
            | ResponseCode::NO_MESSAGE => Code::MessageNotFound,
            ResponseCode::PULL_OFFSET_MOVED => Code::IllegalOffset,
            ResponseCode::QUERY_NOT_FOUND => Code::NotFound,
            ResponseCode::MESSAGE_ILLEGAL | ResponseCode::INVALID_PARAMETER | ResponseCode::ILLEGAL_OPERATION => {
                Code::BadRequest
            }
            _ => Code::InternalServerError,
        };
        let text = remark.strip_prefix(OVERLOAD_PREFIX).unwrap_or(remark);
        Self::new(code, if text.is_empty() { code.as_str_name() } else { text })
    }
}

/// Recognises the reason of a response without [`field::REASON`] by its remark. The leaders of
/// releases up to 0.2.0 send no such field. Their remarks cannot change any more.
fn reason_of_older_leader(response_code: i32, remark: &str) -> Reason {
    const DENIALS: [&str; 3] = [" has no permission to ", "check signature failed.", "username cannot be null."];
    match response_code {
        ResponseCode::NO_PERMISSION if DENIALS.iter().any(|part| remark.contains(part)) => Reason::AccessDenied,
        ResponseCode::MESSAGE_ILLEGAL if remark.contains("the limit (message_max_bytes)") => Reason::BodyTooLarge,
        ResponseCode::MESSAGE_ILLEGAL if remark.contains("the limit (delay_max_ms)") => Reason::DelayTooLong,
        _ => Reason::Other,
    }
}

impl From<Failure> for pb::Status {
    fn from(failure: Failure) -> Self {
        failure.status()
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        Self::of_code(refusal.code, refusal.reason, &refusal.remark)
    }
}

impl From<ledgermq_security::Refusal> for Failure {
    fn from(refusal: ledgermq_security::Refusal) -> Self {
        permission::refusal(refusal).into()
    }
}

#[cfg(test)]
mod tests {
    use ledgermq_protocol::remoting::command::SerializeType;

    use super::*;

    /// Each Remoting error must map to the right gRPC code, which decides whether a client retries,
    /// waits or gives up. The error's text must never be empty.
    #[test]
    fn each_refusal_has_its_code() {
        for (response_code, remark, code, text) in [
            (ResponseCode::SYSTEM_BUSY, "[TIMEOUT_CLEAN_QUEUE] full", Code::TooManyRequests, "full"),
            (ResponseCode::SERVICE_NOT_AVAILABLE, "no leader", Code::HaNotAvailable, "no leader"),
            (ResponseCode::NO_PERMISSION, "not readable", Code::Forbidden, "not readable"),
            (ResponseCode::POLLING_TIMEOUT, "", Code::MessageNotFound, "MESSAGE_NOT_FOUND"),
            (-7, "odd", Code::InternalServerError, "odd"),
        ] {
            assert_eq!(Failure::from(Refusal::new(response_code, remark)), Failure::new(code, text));
        }
    }

    fn response(code: i32, remark: &str) -> RemotingCommand {
        RemotingCommand::response(code, 0, SerializeType::Json).with_remark(remark)
    }

    /// The reason must decide the code, whatever the remark says. Nodes of other releases send the
    /// same names.
    #[test]
    fn the_reason_decides_and_not_the_remark() {
        for (response_code, name, code) in [
            (ResponseCode::NO_PERMISSION, "access_denied", Code::Unauthorized),
            (ResponseCode::NO_PERMISSION, "other", Code::Forbidden),
            (ResponseCode::MESSAGE_ILLEGAL, "body_too_large", Code::MessageBodyTooLarge),
            (ResponseCode::MESSAGE_ILLEGAL, "delay_too_long", Code::IllegalDeliveryTime),
            (ResponseCode::MESSAGE_ILLEGAL, "of_a_later_release", Code::BadRequest),
        ] {
            for remark in ["refused", "check signature failed. the limit (delay_max_ms)"] {
                let refusal = response(response_code, remark).with_ext(field::REASON, name);
                assert_eq!(Failure::of_response(&refusal), Failure::new(code, remark), "{name}");
            }
        }
    }

    /// During an upgrade, a follower forwards to a leader that names no reason. Its gRPC clients
    /// must get the same codes. The remarks are those of release 0.2.0.
    #[test]
    fn the_refusals_of_an_older_leader_keep_their_codes() {
        let denied = "User:u has no permission to access Topic:T from 127.0.0.1, no matched policies.";
        let large = "message body of 4097 bytes is too large: the limit (message_max_bytes) is 4096";
        let late = "property TIMER_DELIVER_MS asks for a delay of 7200000 ms, the limit (delay_max_ms) is 3600000";
        for (response_code, remark, code) in [
            (ResponseCode::NO_PERMISSION, denied, Code::Unauthorized),
            (ResponseCode::NO_PERMISSION, "check signature failed.", Code::Unauthorized),
            (ResponseCode::NO_PERMISSION, "username cannot be null.", Code::Unauthorized),
            (ResponseCode::NO_PERMISSION, "sending to topic T is forbidden", Code::Forbidden),
            (ResponseCode::MESSAGE_ILLEGAL, large, Code::MessageBodyTooLarge),
            (ResponseCode::MESSAGE_ILLEGAL, late, Code::IllegalDeliveryTime),
            (ResponseCode::MESSAGE_ILLEGAL, "a batch cannot be sent to a retry topic", Code::BadRequest),
        ] {
            assert_eq!(Failure::of_response(&response(response_code, remark)), Failure::new(code, remark));
        }
    }
}
