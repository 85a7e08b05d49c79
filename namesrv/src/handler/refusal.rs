//! The refusal of a request, and its response.

use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::FieldError;
use ledgermq_protocol::remoting::response_code::ResponseCode;

/// A rejected request: the response code and a human-readable remark.
#[derive(Debug)]
pub(super) struct Refusal {
    pub(super) code: i32,
    pub(super) remark: String,
}

impl Refusal {
    pub(super) fn new(code: i32, remark: impl Into<String>) -> Self {
        Self { code, remark: remark.into() }
    }

    pub(super) fn invalid(remark: impl Into<String>) -> Self {
        Self::new(ResponseCode::INVALID_PARAMETER, remark)
    }

    pub(super) fn not_ready() -> Self {
        Self::new(ResponseCode::SYSTEM_ERROR, "name server not ready: brokers are still to report, try again")
    }

    pub(super) fn answer(self, request: &RemotingCommand) -> RemotingCommand {
        RemotingCommand::response_to(request, self.code).with_remark(self.remark)
    }
}

impl From<FieldError> for Refusal {
    fn from(error: FieldError) -> Self {
        Self::invalid(error.to_string())
    }
}

impl From<ledgermq_security::Refusal> for Refusal {
    /// Converts an access control refusal. While the name server has no table of users, it responds
    /// with RocketMQ's code for "not ready", on which clients keep their routes.
    fn from(refusal: ledgermq_security::Refusal) -> Self {
        if refusal.is_not_ready() {
            return Self::new(ResponseCode::SYSTEM_ERROR, "name server not ready: it has no table of users, try again");
        }
        Self::new(refusal.code(), refusal.remark())
    }
}
