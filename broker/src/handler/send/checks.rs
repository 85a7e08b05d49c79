//! The checks of a message that need no state: its names, its flags, its body and its properties.

use ledgermq_protocol::message::properties::{self, PropertyError, name};
use ledgermq_protocol::message::{record, sys_flag};
use ledgermq_protocol::names::{self, NameError};
use ledgermq_protocol::remoting::headers::send::SendMessage;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::stamp::{Reason, Refusal};
use ledgermq_state::system_topics;

use crate::replica::Replica;

/// The property in which a send lists its light message queues (LMQ).
const MULTI_DISPATCH: &str = "INNER_MULTI_DISPATCH";

/// Validates the producer group and topic of a send.
pub(crate) fn check_names(header: &SendMessage<'_>) -> Result<(), Refusal> {
    names::check_producer_group(header.producer_group)
        .map_err(|error| Refusal::new(ResponseCode::INVALID_PARAMETER, error.to_string()))?;
    let topic = header.topic;
    names::check_topic(topic).map_err(|error| {
        let code = match error {
            NameError::TooLong { .. } => ResponseCode::MESSAGE_ILLEGAL,
            NameError::Empty { .. } | NameError::Character { .. } => ResponseCode::INVALID_PARAMETER,
        };
        Refusal::new(code, error.to_string())
    })?;
    let is_internal = topic.starts_with(names::SYSTEM_PREFIX) && !system_topics::is_open(topic);
    if !names::is_sendable_topic(topic) || is_internal {
        return Err(Refusal::new(ResponseCode::NO_PERMISSION, format!("sending to system topic {topic} is forbidden")));
    }
    Ok(())
}

/// Rejects a system flag that requests an unsupported feature, or that marks a transaction although
/// the properties do not.
pub(crate) fn check_sys_flag(flag: i32, is_half: bool) -> Result<(), Refusal> {
    if flag & sys_flag::TRANSACTION_MASK != 0 && !is_half {
        return Err(illegal(
            "the system flag marks a transactional message, but the property TRAN_MSG=true is missing",
        ));
    }
    if flag & (sys_flag::NEED_UNWRAP | sys_flag::INNER_BATCH) != 0 {
        return Err(illegal("inner batches are not supported: send an ordinary batch"));
    }
    Ok(())
}

/// Checks the length of a body.
pub(crate) fn check_body(replica: &Replica, topic: &str, len: usize) -> Result<(), Refusal> {
    // Retries are exempt from the configured limit: lowering it must not block a message that was
    // already accepted.
    let limit = if names::is_retry_topic(topic) {
        record::MAX_BODY_LEN as u64
    } else {
        replica.config().rules().message_max_bytes
    };
    if len as u64 > limit {
        let remark = format!("message body of {len} bytes is too large: the limit (message_max_bytes) is {limit}");
        return Err(illegal(remark).because(Reason::BodyTooLarge));
    }
    Ok(())
}

/// The features that a message's properties request.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Marks {
    /// Whether the message is delayed.
    pub(crate) delay: bool,
    /// Whether the message is transactional: consumers get it only after its producer commits it.
    pub(crate) is_half: bool,
    /// Whether the message has a priority, which selects its queue.
    pub(crate) priority: bool,
    /// Whether the message has a sharding key, which keeps it in order with related messages.
    pub(crate) order: bool,
    /// Whether the message names light message queues (LMQ), which LedgerMQ does not build.
    pub(crate) is_for_lmq: bool,
}

/// Checks the length of a message's properties, rejects unsupported ones, and returns the features
/// that they request.
pub(crate) fn check_properties(given: &str) -> Result<Marks, Refusal> {
    if given.len() > properties::MAX_PROPERTIES_LEN {
        let limit = properties::MAX_PROPERTIES_LEN;
        return Err(illegal(format!(
            "message properties of {} bytes are too large: the limit is {limit}",
            given.len()
        )));
    }
    let mut marks = Marks::default();
    for (key, value) in properties::iter(given) {
        match key {
            name::TRAN_MSG => marks.is_half = value.eq_ignore_ascii_case("true"),
            name::DELAY | name::TIMER_DELAY_SEC | name::TIMER_DELAY_MS | name::TIMER_DELIVER_MS => marks.delay = true,
            name::PRIORITY => marks.priority = true,
            name::SHARDING_KEY => marks.order = true,
            MULTI_DISPATCH => marks.is_for_lmq = !value.is_empty(),
            name::TIMER_DEL_UNIQKEY => {
                return Err(illegal(format!(
                    "the property {key} is not supported in a send: recall with RECALL_MESSAGE"
                )));
            }
            _ => {}
        }
    }
    Ok(marks)
}

/// Validates the name of the producer group that will commit or roll back a half message. The
/// broker uses that name as a lookup key.
pub(crate) fn check_transaction_group(given: &str) -> Result<(), Refusal> {
    let Some(group) = properties::get(given, name::PGROUP) else { return Ok(()) };
    names::check_producer_group(group).map_err(|error| illegal(format!("property {}: {error}", name::PGROUP)))
}

pub(crate) fn too_long(error: PropertyError) -> Refusal {
    illegal(format!("the properties are invalid once the broker adds its own: {error}"))
}

/// Returns a MESSAGE_ILLEGAL error, which no client retries.
pub(crate) fn illegal(remark: impl Into<String>) -> Refusal {
    Refusal::new(ResponseCode::MESSAGE_ILLEGAL, remark)
}
