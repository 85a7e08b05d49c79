//! The error with which a request or a proposal is refused, as the client gets it.

use std::fmt;

use ledgermq_protocol::remoting::response_code::ResponseCode;

/// Why a request or a proposal was refused, as reported to the client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// RocketMQ's response code.
    pub code: i32,
    /// Explanation of the refusal, sent to the client as the response's remark.
    pub remark: String,
    /// The leader that can serve the request instead. The box keeps every `Result` small.
    pub leader: Option<Box<LeaderHint>>,
}

/// The leader that a member names when it refuses a request which only the leader can serve.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaderHint {
    /// The address at which clients reach the leader.
    pub address: String,
    /// The leader's Raft term.
    pub term: u64,
}

impl Refusal {
    /// Creates a refusal with this code and remark.
    pub fn new(code: i32, remark: impl Into<String>) -> Self {
        Refusal { code, remark: remark.into(), leader: None }
    }
}

/// Logs why stored messages cannot be read, and returns the refusal for the client.
pub fn unreadable(error: &dyn fmt::Display) -> Refusal {
    tracing::error!(%error, "stored messages cannot be read");
    Refusal::new(ResponseCode::SYSTEM_ERROR, format!("stored messages cannot be read: {error}"))
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "code {}: {}", self.code, self.remark)
    }
}
