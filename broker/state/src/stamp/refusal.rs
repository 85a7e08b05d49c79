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
    /// The cause of the refusal, where one response code stands for several.
    pub reason: Reason,
    /// The leader that can serve the request instead. The box keeps every `Result` small.
    pub leader: Option<Box<LeaderHint>>,
}

/// The causes of a refusal that have a gRPC code of their own, but no Remoting code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// Access control has not identified the sender, or the sender lacks a right.
    AccessDenied,
    /// A message body or a batch exceeds `message_max_bytes`.
    BodyTooLarge,
    /// A delay exceeds `delay_max_ms`.
    DelayTooLong,
    /// The response code says all that a program needs.
    Other,
}

impl Reason {
    /// Returns the name under which nodes tell each other this reason. All releases must agree on
    /// the names.
    pub fn name(self) -> &'static str {
        match self {
            Reason::AccessDenied => "access_denied",
            Reason::BodyTooLarge => "body_too_large",
            Reason::DelayTooLong => "delay_too_long",
            Reason::Other => "other",
        }
    }

    /// Returns the reason with this name. A name that only a later release knows gives `Other`.
    pub fn named(name: &str) -> Self {
        let known = [Reason::AccessDenied, Reason::BodyTooLarge, Reason::DelayTooLong];
        known.into_iter().find(|reason| reason.name() == name).unwrap_or(Reason::Other)
    }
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
        Refusal { code, remark: remark.into(), reason: Reason::Other, leader: None }
    }

    /// Sets the reason.
    pub fn because(self, reason: Reason) -> Self {
        Refusal { reason, ..self }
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
