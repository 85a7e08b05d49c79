//! The error types, grouped by how the caller can react. Every error of a write says whether its
//! outcome is unknown.

mod remark;

use std::sync::Arc;

use ledgermq_protocol::json::object_map::MessageQueue;
use ledgermq_protocol::message::properties::PropertyError;
use ledgermq_protocol::message::recall;
use ledgermq_protocol::message::record::DecodeError;
use ledgermq_protocol::names::NameError;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use thiserror::Error;

use crate::decision::Decision;

pub(crate) use self::remark::is_denial;

/// A single request on a connection got no response.
#[derive(Debug, Clone, Error)]
#[non_exhaustive]
pub enum RequestError {
    /// Connecting to the address failed. Nothing was sent.
    #[error("cannot connect to {addr}: {why}")]
    Connect {
        /// The address of the broker or name server.
        addr: String,
        /// Why the connection failed.
        why: Arc<str>,
    },
    /// The connection ended, or the deadline passed, before the request was written. Nothing was
    /// sent.
    #[error("the request was not sent to {addr}: {why}")]
    NotSent {
        /// The address of the broker or name server.
        addr: String,
        /// Why the request was not sent.
        why: Arc<str>,
    },
    /// Too many bytes of requests are in flight to this address. Nothing was sent.
    #[error(
        "the request was not sent to {addr}: the limit of {bytes_max} bytes of requests in flight to that \
        address is reached"
    )]
    Busy {
        /// The address of the broker or name server.
        addr: String,
        /// The limit on the bytes of requests in flight to one address.
        bytes_max: usize,
    },
    /// The request does not fit in a frame. Nothing was sent.
    #[error("the request cannot be sent: {0}")]
    TooLarge(String),
    /// No response arrived in time. The request may have been carried out.
    #[error("no answer from {addr} within {after_ms} ms")]
    TimedOut {
        /// The address of the broker or name server.
        addr: String,
        /// How long the client waited, in ms.
        after_ms: u64,
    },
    /// The connection was lost after the request was written. The request may have been carried
    /// out.
    #[error("connection to {addr} lost while waiting for its answer: {why}")]
    Lost {
        /// The address of the broker or name server.
        addr: String,
        /// Why the connection was lost.
        why: Arc<str>,
    },
    /// Another leader became known while the request was in flight. The request may have been
    /// carried out.
    #[error("{addr} is no longer the leader, so the client stopped waiting for its response")]
    LeaderMoved {
        /// The address of the broker or name server.
        addr: String,
    },
    /// The client was shut down. Nothing was sent.
    #[error("the client is shut down")]
    Stopped,
}

impl RequestError {
    /// Whether the peer may have carried the request out.
    pub fn outcome_unknown(&self) -> bool {
        matches!(self, Self::TimedOut { .. } | Self::Lost { .. } | Self::LeaderMoved { .. })
    }

    /// Returns the address of the request, if the error has one.
    fn addr(&self) -> Option<&str> {
        match self {
            Self::Connect { addr, .. }
            | Self::NotSent { addr, .. }
            | Self::Busy { addr, .. }
            | Self::TimedOut { addr, .. }
            | Self::Lost { addr, .. }
            | Self::LeaderMoved { addr } => Some(addr),
            Self::TooLarge(_) | Self::Stopped => None,
        }
    }
}

/// Why the last attempt failed.
#[derive(Debug, Clone, Error)]
#[non_exhaustive]
pub enum Cause {
    /// The request got no response.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The server refused the request.
    #[error("{addr} answered {}: {remark}", CodeName(*code))]
    Refused {
        /// Address of the server.
        addr: String,
        /// The response code.
        code: i32,
        /// The server's explanation.
        remark: String,
    },
    /// No address is known for the broker name.
    #[error("no address of {broker_name} is known")]
    NoAddress {
        /// The broker name for which no address is known.
        broker_name: String,
    },
    /// The topic's route is unavailable, or no name server could be reached.
    #[error("{0}")]
    NoRoute(RouteProblem),
    /// The producer stayed at its limit of concurrent sends until the deadline. Nothing was sent.
    #[error("this producer already has {in_flight_max} sends in flight (its in_flight_max)")]
    NoPlace {
        /// The producer's limit of concurrent sends.
        in_flight_max: usize,
    },
    /// An ordered send timed out while it waited for earlier ordered sends to be acknowledged.
    /// Nothing was sent.
    #[error("the message was not sent: it timed out waiting for earlier ordered sends to be acknowledged")]
    NoTurn,
}

impl Cause {
    /// Whether every further attempt would fail in the same way.
    pub(crate) fn is_hopeless(&self) -> bool {
        self.is_shutdown() || matches!(self, Self::Request(RequestError::TooLarge(_))) || self.denial(false).is_some()
    }

    /// If this cause is an access denial, returns the error with which the call ends.
    pub(crate) fn denial(&self, outcome_unknown: bool) -> Option<CallError> {
        match self {
            Self::Refused { addr, code, remark } => CallError::denial(addr, *code, remark, outcome_unknown),
            Self::NoRoute(problem) => problem.denial(outcome_unknown),
            _ => None,
        }
    }

    fn is_shutdown(&self) -> bool {
        matches!(
            self,
            Self::Request(RequestError::Stopped) | Self::NoRoute(RouteProblem::Unreachable(RequestError::Stopped))
        )
    }

    /// Returns the last address that was tried, if any.
    fn addr(&self) -> Option<&str> {
        match self {
            Self::Request(error) | Self::NoRoute(RouteProblem::Unreachable(error)) => error.addr(),
            Self::Refused { addr, .. }
            | Self::NoRoute(
                RouteProblem::Refused { addr, .. }
                | RouteProblem::Malformed { addr, .. }
                | RouteProblem::NoBroker { addr },
            ) => Some(addr),
            Self::NoAddress { .. } | Self::NoRoute(_) | Self::NoPlace { .. } | Self::NoTurn => None,
        }
    }
}

/// Why there is no route for a topic.
#[derive(Debug, Clone, Error)]
#[non_exhaustive]
pub enum RouteProblem {
    /// The name server does not know the topic.
    #[error("topic {0} does not exist")]
    TopicNotExist(String),
    /// No name server could be reached.
    #[error("{}", unreachable_text(.0))]
    Unreachable(RequestError),
    /// No name server has answered within the deadline.
    #[error("no name server has answered yet")]
    NoAnswer,
    /// A name server refused the request.
    #[error("name server {addr} answered {}: {remark}", CodeName(*code))]
    Refused {
        /// Address of the name server.
        addr: String,
        /// The response code.
        code: i32,
        /// The name server's explanation.
        remark: String,
    },
    /// A name server's response cannot be parsed.
    #[error("name server {addr} sent a route that cannot be read: {why}")]
    Malformed {
        /// Address of the name server.
        addr: String,
        /// Why the route cannot be parsed.
        why: String,
    },
    /// The topic has no queue that can be used.
    #[error("topic {topic} has no queue to {to}")]
    NoQueue {
        /// The topic that has no usable queue.
        topic: String,
        /// What the queue was needed for: "write" or "read".
        to: &'static str,
    },
    /// No broker has registered with the name servers, so they cannot tell whether the topic
    /// exists.
    #[error("name server {addr} knows no broker: it has just started, or the brokers are down")]
    NoBroker {
        /// Address of one of the name servers.
        addr: String,
    },
    /// An ordered send, which needs the topic's final set of queues, could not create the topic on
    /// all broker names.
    #[error("cannot create topic {topic}: {why}. Create it before you send ordered messages to it")]
    NotCreated {
        /// The topic that could not be created.
        topic: String,
        /// Why the creation of the topic failed.
        why: String,
    },
}

impl RouteProblem {
    /// If this route problem is an access denial, returns the error with which the call ends.
    pub(crate) fn denial(&self, outcome_unknown: bool) -> Option<CallError> {
        let Self::Refused { addr, code, remark } = self else { return None };
        CallError::denial(addr, *code, remark, outcome_unknown)
    }
}

/// An operation failed, after any retries that it allows.
#[derive(Debug, Clone, Error)]
#[non_exhaustive]
pub enum CallError {
    /// The server refused the request, and repeating it would not help.
    #[error("{addr} refused with {}: {remark}{}", CodeName(*code), unknown_note(*outcome_unknown))]
    Refused {
        /// Address of the server.
        addr: String,
        /// The response code.
        code: i32,
        /// The server's explanation.
        remark: String,
        /// Whether an earlier attempt may have been carried out.
        outcome_unknown: bool,
    },
    /// The deadline passed or the attempts are used up.
    #[error("{}{cause}{}", effort_note(cause, *attempts, *elapsed_ms), unknown_note(*outcome_unknown))]
    GaveUp {
        /// Why the last attempt failed.
        cause: Cause,
        /// Number of attempts made.
        attempts: u32,
        /// Total time spent, in ms.
        elapsed_ms: u64,
        /// Whether any attempt may have been carried out.
        outcome_unknown: bool,
    },
    /// The topic has no usable route, and retrying would not help.
    #[error("{0}")]
    NoRoute(RouteProblem),
    /// The server reported success, but its response cannot be parsed. The request was carried out.
    #[error("{addr} sent an answer that cannot be read: {why}")]
    Malformed {
        /// Address of the server.
        addr: String,
        /// Why the response cannot be parsed.
        why: String,
    },
}

impl CallError {
    /// Whether the operation may have been carried out. `false` means that it certainly was not.
    pub fn outcome_unknown(&self) -> bool {
        match self {
            Self::Refused { outcome_unknown, .. } | Self::GaveUp { outcome_unknown, .. } => *outcome_unknown,
            Self::NoRoute(_) => false,
            Self::Malformed { .. } => true,
        }
    }

    /// Whether a later retry is safe and may succeed: the operation was certainly not carried out,
    /// and the cause may be temporary.
    pub fn retry_is_safe(&self) -> bool {
        match self {
            Self::GaveUp { cause, outcome_unknown, .. } => !outcome_unknown && !cause.is_hopeless(),
            Self::Refused { .. } | Self::NoRoute(_) | Self::Malformed { .. } => false,
        }
    }

    /// Returns the last address that was tried, if any. That server's log may have details.
    pub fn addr(&self) -> Option<&str> {
        match self {
            Self::Refused { addr, .. } | Self::Malformed { addr, .. } => Some(addr),
            Self::GaveUp { cause, .. } => cause.addr(),
            Self::NoRoute(_) => None,
        }
    }

    /// Returns the response code if the request was refused. Compare it with the constants of
    /// [`ResponseCode`], such as `Some(ResponseCode::NO_PERMISSION)`.
    pub fn code(&self) -> Option<i32> {
        match self {
            Self::Refused { code, .. } | Self::GaveUp { cause: Cause::Refused { code, .. }, .. } => Some(*code),
            _ => None,
        }
    }

    /// Whether a server denied access: the user is missing, unknown or disabled, its password is
    /// wrong, or it lacks a right. The client never retries such a call.
    pub fn is_denied(&self) -> bool {
        matches!(self, Self::Refused { code, remark, .. } if is_denial(*code, remark))
    }

    /// If a response denies access to the user, returns the error for it.
    pub(crate) fn denial(addr: &str, code: i32, remark: &str, outcome_unknown: bool) -> Option<Self> {
        let refused = || Self::Refused { addr: addr.to_owned(), code, remark: remark.to_owned(), outcome_unknown };
        is_denial(code, remark).then(refused)
    }
}

/// A message is invalid. Nothing was sent.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum MessageError {
    /// The topic name is invalid.
    #[error(transparent)]
    Topic(#[from] NameError),
    /// The message body is empty.
    #[error("the body is empty")]
    EmptyBody,
    /// The body, or the batch, is too long.
    #[error("{what} of {len} bytes is too large, the limit is {max}")]
    TooLong {
        /// What is too long: "body" or "batch".
        what: &'static str,
        /// The length of the message body or batch, in bytes.
        len: usize,
        /// The maximum length, in bytes.
        max: usize,
    },
    /// A property cannot be encoded.
    #[error("property {name}: {error}")]
    Property {
        /// The name of the property that cannot be encoded.
        name: String,
        /// Why the property cannot be encoded.
        error: PropertyError,
    },
    /// A batch is empty or has too many messages.
    #[error("a batch of {len} messages is not allowed: give 1 to {max} messages")]
    BatchSize {
        /// Number of messages in the batch.
        len: usize,
        /// The maximum number of messages in a batch.
        max: usize,
    },
    /// The messages of a batch name different topics.
    #[error("all messages of a batch must have the same topic, but this batch has {first} and {other}")]
    BatchTopics {
        /// The topic of the batch's first message.
        first: String,
        /// The topic of another message in the batch, which differs from the first one's.
        other: String,
    },
    /// A batch contains a delayed message. Brokers would deliver the whole batch immediately.
    #[error("a message of a batch cannot be delayed: send it alone")]
    BatchDelay,
    /// The application tried to reply to a message that is not a request, or to a request to which
    /// the broker did not add its cluster name.
    #[error(
        "cannot reply: message {0} is not a request; a request has the properties CLUSTER, CORRELATION_ID and \
         REPLY_TO_CLIENT"
    )]
    NoRequest(String),
    /// The selector returned a queue of another topic, or no queue.
    #[error("the queue selector returned no queue, or a queue that does not belong to topic {0}")]
    NoQueueChosen(String),
}

/// A send failed.
#[derive(Debug, Clone, Error)]
#[non_exhaustive]
pub enum SendError {
    /// The message is invalid. Nothing was sent.
    #[error(transparent)]
    Message(#[from] MessageError),
    /// The request failed at the broker or on the way there.
    #[error(transparent)]
    Call(#[from] CallError),
    /// The local transaction has finished, but the broker refused its decision. Usually the half
    /// message was already decided, by an operator or by a producer that answered a transaction
    /// check. An earlier attempt of this call may also have succeeded without a response. Check
    /// whether consumers receive the message.
    #[error(
        "the half message is stored, but the broker refused the decision {decision:?} for its transaction: \
        {error}"
    )]
    DecisionRefused {
        /// The decision of the local transaction.
        decision: Decision,
        /// The broker's refusal of the transaction's decision.
        error: CallError,
    },
}

impl SendError {
    /// Whether the message may have been stored despite the error. `false` means that it certainly
    /// was not; with `true`, sending it again may store it twice.
    pub fn outcome_unknown(&self) -> bool {
        match self {
            Self::Message(_) => false,
            Self::Call(error) => error.outcome_unknown(),
            Self::DecisionRefused { .. } => true,
        }
    }

    /// Whether sending the message again later may help and cannot store it twice, as
    /// [`CallError::retry_is_safe`].
    pub fn retry_is_safe(&self) -> bool {
        matches!(self, Self::Call(error) if error.retry_is_safe())
    }

    /// Whether a server denied access, as [`CallError::is_denied`].
    pub fn is_denied(&self) -> bool {
        matches!(self, Self::Call(error) | Self::DecisionRefused { error, .. } if error.is_denied())
    }
}

/// A request-reply call got no reply.
#[derive(Debug, Clone, Error)]
#[non_exhaustive]
pub enum ReplyError {
    /// Sending the request message failed, and it was certainly not sent.
    #[error(transparent)]
    Send(#[from] SendError),
    /// No reply arrived in time. A consumer may or may not have received the request.
    #[error("no reply to the request message arrived within {after_ms} ms")]
    TimedOut {
        /// How long the client waited, in ms.
        after_ms: u64,
    },
    /// The client was shut down while it waited for the reply.
    #[error("the client was shut down before the reply arrived")]
    Stopped,
}

/// Recalling a delayed message failed, or its outcome is unknown.
#[derive(Debug, Clone, Error)]
#[non_exhaustive]
pub enum RecallError {
    /// The string is not a valid recall handle. Nothing was sent.
    #[error(transparent)]
    Handle(#[from] recall::RecallError),
    /// The request failed at the broker or on the way there. If the outcome is unknown, the message
    /// may still have been recalled.
    #[error(transparent)]
    Call(#[from] CallError),
}

/// A pull failed. No message is lost: pull again.
#[derive(Debug, Clone, Error)]
#[non_exhaustive]
pub enum PullError {
    /// The request failed at the broker or on the way there.
    #[error(transparent)]
    Call(#[from] CallError),
    /// A record in the response is damaged.
    #[error("message record {index} in the response from {addr} is damaged: {error}")]
    Record {
        /// Address of the broker.
        addr: String,
        /// Index of the record in the response, from 0.
        index: usize,
        /// Why the record cannot be decoded.
        error: DecodeError,
    },
    /// A record's body does not match its checksum.
    #[error("the body at queue offset {queue_offset} from {addr} does not match its checksum")]
    Checksum {
        /// Address of the broker.
        addr: String,
        /// The record's offset in its queue.
        queue_offset: i64,
    },
}

impl PullError {
    /// Whether a server denied access, as [`CallError::is_denied`].
    pub fn is_denied(&self) -> bool {
        matches!(self, Self::Call(error) if error.is_denied())
    }
}

/// A queue is not currently assigned to this member: it has moved to another member, or is not
/// assigned yet.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("queue {} of {} on {} is not currently assigned to this member of the consumer group", .0.queue_id, .0.topic, .0.broker_name)]
pub struct NotAssigned(pub MessageQueue);

/// A config cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// A value in the config is out of range.
    #[error("{}", wrong_value_text(key, value, mend))]
    Value {
        /// The name of the config field whose value is out of range.
        key: &'static str,
        /// The invalid value of the config field.
        value: String,
        /// How to correct the value.
        mend: &'static str,
    },
    /// The group name is invalid.
    #[error(transparent)]
    Group(#[from] NameError),
    /// The client is already in this group. A client can have only one group member per consumer
    /// group, and one transaction producer per producer group.
    #[error(
        "this client is in group {0} already: first shut down the consumer or producer that it has in that group, \
         or use another client"
    )]
    GroupInUse(String),
    /// The TLS settings are invalid.
    #[error("invalid TLS settings: {0}")]
    Tls(String),
    /// There is no tokio runtime. Push consumers and transaction producers need one, because they
    /// start their tasks when they are created.
    #[error("no tokio runtime: create this consumer or producer inside a tokio runtime")]
    NoRuntime,
}

/// The start of the error text of a failed handshake.
pub(crate) const HANDSHAKE_FAILED: &str = "the TLS handshake failed";

/// The advice in the error for a name server address without a port.
pub(crate) const PORT_MISSING: &str = "add the port";

fn wrong_value_text(key: &str, value: &str, mend: &str) -> String {
    match mend {
        PORT_MISSING => format!("name server {value} has no port: write {value}:9876"),
        _ => format!("client config {key} is {value}: {mend}"),
    }
}

fn unreachable_text(error: &RequestError) -> String {
    match error {
        RequestError::Connect { addr, why } if why.starts_with(HANDSHAKE_FAILED) => {
            format!("cannot use the name server {addr}: {why}")
        }
        RequestError::Connect { addr, why } => format!("cannot reach the name server {addr} ({why}). Is it running?"),
        RequestError::Stopped => error.to_string(),
        _ => format!("no name server answers: {error}"),
    }
}

/// Returns the "gave up after N attempts" prefix of an error message. It is empty if the client has
/// shut down or cannot connect to a name server.
fn effort_note(cause: &Cause, attempts: u32, elapsed_ms: u64) -> String {
    if cause.is_shutdown() || matches!(cause, Cause::NoRoute(RouteProblem::Unreachable(RequestError::Connect { .. }))) {
        return String::new();
    }
    match attempts {
        0 => format!("gave up after {elapsed_ms} ms: "),
        1 => format!("gave up after 1 attempt in {elapsed_ms} ms: "),
        _ => format!("gave up after {attempts} attempts in {elapsed_ms} ms: "),
    }
}

fn unknown_note(outcome_unknown: bool) -> &'static str {
    if outcome_unknown { " (the outcome is unknown: it may have been carried out)" } else { "" }
}

/// Displays a response code with its name.
struct CodeName(i32);

impl std::fmt::Display for CodeName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match ResponseCode::name(self.0) {
            Some(name) => write!(f, "{name} ({})", self.0),
            None => write!(f, "code {}", self.0),
        }
    }
}
