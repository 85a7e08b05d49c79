//! The failure of a gRPC call, and the gRPC code for each response code of Remoting.

use ledgermq_grpc::pb::{self, Code};
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::stamp::Refusal;

/// The prefix by which Remoting clients recognise overload. It means nothing to gRPC clients.
const OVERLOAD_PREFIX: &str = "[TIMEOUT_CLEAN_QUEUE] ";

/// Fragments of the error texts with which access control refuses a caller.
const GUARD_REMARKS: [&str; 3] = [" has no permission to ", "check signature failed.", "username cannot be null."];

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
        Self::of_code(response.code, response.remark.as_deref().unwrap_or_default())
    }

    /// Returns the status that tells the client of this failure.
    pub(crate) fn status(self) -> pb::Status {
        pb::Status::new(self.code, self.text)
    }

    fn of_code(response_code: i32, remark: &str) -> Self {
        let code = match response_code {
            ResponseCode::SYSTEM_BUSY | ResponseCode::POLLING_FULL | ResponseCode::FLOW_CONTROL => {
                Code::TooManyRequests
            }
            ResponseCode::SERVICE_NOT_AVAILABLE => Code::HaNotAvailable,
            ResponseCode::REQUEST_CODE_NOT_SUPPORTED => Code::NotImplemented,
            // RocketMQ's proxy reports a missing right with the same code as a wrong password.
            ResponseCode::NO_PERMISSION if GUARD_REMARKS.iter().any(|part| remark.contains(part)) => Code::Unauthorized,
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

impl From<Failure> for pb::Status {
    fn from(failure: Failure) -> Self {
        failure.status()
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        Self::of_code(refusal.code, &refusal.remark)
    }
}

impl From<ledgermq_security::Refusal> for Failure {
    fn from(refusal: ledgermq_security::Refusal) -> Self {
        Self::of_code(refusal.code(), refusal.remark())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each Remoting error must map to the right gRPC code, which decides whether a client retries,
    /// waits or gives up. The error's text must never be empty.
    #[test]
    fn each_refusal_has_its_code() {
        for (response_code, remark, code, text) in [
            (ResponseCode::SYSTEM_BUSY, "[TIMEOUT_CLEAN_QUEUE] full", Code::TooManyRequests, "full"),
            (ResponseCode::SERVICE_NOT_AVAILABLE, "no leader", Code::HaNotAvailable, "no leader"),
            (ResponseCode::NO_PERMISSION, "check signature failed.", Code::Unauthorized, "check signature failed."),
            (ResponseCode::NO_PERMISSION, "not readable", Code::Forbidden, "not readable"),
            (ResponseCode::POLLING_TIMEOUT, "", Code::MessageNotFound, "MESSAGE_NOT_FOUND"),
            (-7, "odd", Code::InternalServerError, "odd"),
        ] {
            assert_eq!(Failure::from(Refusal::new(response_code, remark)), Failure::new(code, text));
        }
    }
}
