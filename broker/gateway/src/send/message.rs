//! Checks the message of a gRPC producer, and converts its fields to stored properties. The codes,
//! texts and limits are those of RocketMQ's proxy.

use std::collections::HashMap;

use bytes::Bytes;
use ledgermq_grpc::pb::{self, Code, MessageType};
use ledgermq_grpc::time::{duration_ms, timestamp_ms};
use ledgermq_protocol::message::properties::{self, name};

use super::body::check_digest;
use crate::failure::Failure;

/// Maximum number of user properties of a message.
const USER_PROPERTIES_MAX: usize = 128;

/// Maximum bytes of a message's user properties, tag and keys together.
const USER_TEXT_BYTES_MAX: usize = 16 << 10;

/// The name of a message group must be shorter than this many bytes.
const MESSAGE_GROUP_LEN_LIMIT: usize = 64;

/// Maximum length of a message id in bytes. Transaction ids and recall handles contain the id.
const MESSAGE_ID_LEN_MAX: usize = 255;

/// Maximum time in seconds that a producer may ask for before the first transaction check.
const RECOVERY_SECONDS_MAX: i64 = 3_600;

/// Bytes that the system properties of a usual message need.
const SYSTEM_TEXT_BYTES: usize = 160;

/// A message that has passed the checks which need no state.
#[derive(Debug)]
pub(super) struct Checked<'a> {
    pub(super) id: &'a str,
    /// The message type, derived from the message's fields. Only the type TRANSACTION must be
    /// declared by the producer.
    pub(super) kind: MessageType,
    pub(super) message_group: Option<&'a str>,
    /// Creation time by the producer's clock, in ms since 1970.
    pub(super) born_ms: Option<i64>,
    pub(super) is_compressed: bool,
    pub(super) properties: String,
    pub(super) body: Bytes,
}

/// Checks a message that the client with `client_id` has sent.
pub(super) fn check<'a>(message: &'a pb::Message, client_id: &str) -> Result<Checked<'a>, Failure> {
    if message.body.is_empty() {
        return Err(Failure::new(Code::MessageBodyEmpty, "message body cannot be empty"));
    }
    let system = message.system_properties.as_ref().ok_or_else(no_id)?;
    let kind = kind_of(system)?;
    let mut all = user_properties(&message.user_properties, system)?;
    if let Some(tag) = given(system.tag.as_deref()) {
        check_text("tag", tag, Code::IllegalMessageTag)?;
        if tag.contains('|') {
            return Err(Failure::new(Code::IllegalMessageTag, "tag cannot contain '|'"));
        }
        push(&mut all, name::TAGS, tag)?;
    }
    let keys: Vec<&str> = system.keys.iter().map(String::as_str).filter(|key| !key.is_empty()).collect();
    if !keys.is_empty() {
        keys.iter().try_for_each(|key| check_text("key", key, Code::IllegalMessageKey))?;
        push(&mut all, name::KEYS, &keys.join(" "))?;
    }
    let message_group = given(system.message_group.as_deref());
    if let Some(group) = message_group {
        check_text("message group", group, Code::IllegalMessageGroup)?;
        if group.len() >= MESSAGE_GROUP_LEN_LIMIT {
            let text = format!("message group exceed the max size {MESSAGE_GROUP_LEN_LIMIT}");
            return Err(Failure::new(Code::IllegalMessageGroup, text));
        }
        push(&mut all, name::SHARDING_KEY, group)?;
    }
    if let Some(delivery_ms) = system.delivery_timestamp.as_ref().map(timestamp_ms) {
        push(&mut all, name::TIMER_DELIVER_MS, &delivery_ms.to_string())?;
    }
    if let Some(priority) = system.priority.filter(|_| kind == MessageType::Priority) {
        if priority < 0 {
            return Err(Failure::new(Code::BadRequest, format!("priority is {priority}, but must be 0 or higher")));
        }
        push(&mut all, name::PRIORITY, &priority.to_string())?;
    }
    if kind == MessageType::Transaction {
        mark_as_half(&mut all, system, client_id)?;
    }
    for (name, value) in
        [(name::TRACE_CONTEXT, system.trace_context.as_deref()), (name::BORN_HOST, Some(&system.born_host))]
    {
        given(value).map_or(Ok(()), |value| push(&mut all, name, value))?;
    }
    push(&mut all, name::UNIQ_KEY, checked_id(&system.message_id)?)?;
    check_digest(system.body_digest.as_ref(), &message.body)?;
    Ok(Checked {
        id: &system.message_id,
        kind,
        message_group,
        born_ms: system.born_timestamp.as_ref().map(timestamp_ms),
        is_compressed: system.body_encoding() == pb::Encoding::Gzip,
        properties: all,
        body: message.body.clone(),
    })
}

/// Treats an empty text like an absent one, as RocketMQ does.
fn given(text: Option<&str>) -> Option<&str> {
    text.filter(|text| !text.is_empty())
}

fn kind_of(system: &pb::SystemProperties) -> Result<MessageType, Failure> {
    if system.message_type() == MessageType::Lite || given(system.lite_topic.as_deref()).is_some() {
        let text = "lite topics are not supported: use a FIFO topic, with one message group for each lite topic";
        return Err(Failure::new(Code::Unsupported, text));
    }
    let is_delayed = system.delivery_timestamp.is_some();
    Ok(match system.message_type() {
        // A transactional message cannot be delayed: its commit would deliver it at once, and thus
        // too early.
        MessageType::Transaction if is_delayed => {
            let text = "a transactional message cannot have a delivery time";
            return Err(Failure::new(Code::MessagePropertyConflictWithType, text));
        }
        MessageType::Transaction => MessageType::Transaction,
        _ if is_delayed => MessageType::Delay,
        _ if given(system.message_group.as_deref()).is_some() => MessageType::Fifo,
        _ if system.priority.is_some() => MessageType::Priority,
        _ => MessageType::Normal,
    })
}

/// Checks the user's properties, and returns them as the start of a property string.
fn user_properties(user: &HashMap<String, String>, system: &pb::SystemProperties) -> Result<String, Failure> {
    if user.len() > USER_PROPERTIES_MAX {
        let text = format!("too many user properties, max is {USER_PROPERTIES_MAX}");
        return Err(Failure::new(Code::MessagePropertiesTooLarge, text));
    }
    let texts = user.keys().chain(user.values()).chain(&system.tag).chain(&system.keys);
    let bytes: usize = texts.map(String::len).sum();
    if bytes > USER_TEXT_BYTES_MAX {
        let text = format!("the total size of user property is too large, max is {USER_TEXT_BYTES_MAX}");
        return Err(Failure::new(Code::MessagePropertiesTooLarge, text));
    }
    let mut all = String::with_capacity(bytes + 2 * user.len() + SYSTEM_TEXT_BYTES);
    for (key, value) in user {
        let illegal = |text: String| Err(Failure::new(Code::IllegalMessagePropertyKey, text));
        if name::is_reserved(key) {
            return illegal(format!("property is used by system: {key}"));
        }
        check_text("the key of property", key, Code::IllegalMessagePropertyKey)?;
        if value.contains(char::is_control) {
            return illegal(format!("the value of property {key:.64} cannot contain control character"));
        }
        // A property with an empty value is dropped, because RocketMQ's stored format cannot hold
        // it.
        if !value.is_empty() {
            push(&mut all, key, value)?;
        }
    }
    Ok(all)
}

/// Adds the properties of a half message.
fn mark_as_half(all: &mut String, system: &pb::SystemProperties, client_id: &str) -> Result<(), Failure> {
    if let Some(recovery) = &system.orphaned_transaction_recovery_duration {
        let seconds = duration_ms(recovery).max(0) / 1_000;
        if seconds > RECOVERY_SECONDS_MAX {
            let text =
                format!("the max transaction recovery time of message is too large, max is {RECOVERY_SECONDS_MAX}");
            return Err(Failure::new(Code::BadRequest, text));
        }
        push(all, name::CHECK_IMMUNITY_TIME_IN_SECONDS, &seconds.to_string())?;
    }
    push(all, name::TRAN_MSG, "true")?;
    push(all, name::SENDER_ID, client_id)
}

fn checked_id(id: &str) -> Result<&str, Failure> {
    if id.trim().is_empty() {
        return Err(no_id());
    }
    if id.len() > MESSAGE_ID_LEN_MAX || id.contains(|c: char| c.is_whitespace() || c.is_control()) {
        let text =
            format!("message id must have at most {MESSAGE_ID_LEN_MAX} bytes, and no space or control character");
        return Err(Failure::new(Code::IllegalMessageId, text));
    }
    Ok(id)
}

fn no_id() -> Failure {
    Failure::new(Code::IllegalMessageId, "message id cannot be empty")
}

/// Refuses a text that is blank or has control characters. The stored properties use two of the
/// control characters as separators.
fn check_text(what: &str, text: &str, code: Code) -> Result<(), Failure> {
    if text.contains(char::is_control) {
        return Err(Failure::new(code, format!("{what} cannot contain control character")));
    }
    if text.trim().is_empty() {
        return Err(Failure::new(code, format!("{what} cannot be the char sequence of whitespace")));
    }
    Ok(())
}

fn push(all: &mut String, name: &str, value: &str) -> Result<(), Failure> {
    properties::push(all, name, value).map_err(|error| {
        let is_too_long = matches!(error, properties::PropertyError::TooLong(_));
        let code = if is_too_long { Code::MessagePropertiesTooLarge } else { Code::BadRequest };
        Failure::new(code, format!("property {name:.64}: {error}"))
    })
}

#[cfg(test)]
mod tests {
    use ledgermq_grpc::time::{duration, timestamp};

    use super::*;

    type Change = fn(&mut pb::SystemProperties, &mut HashMap<String, String>);

    fn message(change: Change) -> pb::Message {
        let mut system = pb::SystemProperties { message_id: "ID".into(), ..pb::SystemProperties::default() };
        let mut user_properties = HashMap::new();
        change(&mut system, &mut user_properties);
        pb::Message { topic: None, user_properties, system_properties: Some(system), body: "body".into() }
    }

    fn half(system: &mut pb::SystemProperties) -> &mut pb::SystemProperties {
        system.set_message_type(MessageType::Transaction);
        system
    }

    /// Each field of a gRPC message must be stored under RocketMQ's property name, where Remoting
    /// consumers and filters look for it.
    #[test]
    fn fields_become_properties() {
        let cases: [(Change, MessageType, &str); 6] = [
            (|it, _| (it.tag, it.message_group) = (Some(String::new()), Some(String::new())), MessageType::Normal, ""),
            (
                |it, user| {
                    user.extend([("color".into(), "red".into()), ("empty".into(), String::new())]);
                    (it.tag, it.keys) = (Some("paid".into()), vec!["a".into(), "b".into()]);
                    (it.trace_context, it.born_host) = (Some("00-ab".into()), "shop".into());
                },
                MessageType::Normal,
                "color=red,TAGS=paid,KEYS=a b,TRACE_CONTEXT=00-ab,__BORNHOST=shop,",
            ),
            (|it, _| it.message_group = Some("g".into()), MessageType::Fifo, "__SHARDINGKEY=g,"),
            (|it, _| it.delivery_timestamp = Some(timestamp(1_500)), MessageType::Delay, "TIMER_DELIVER_MS=1500,"),
            (|it, _| it.priority = Some(0), MessageType::Priority, "_SYS_MSG_PRIORITY_=0,"),
            (
                |it, _| half(it).orphaned_transaction_recovery_duration = Some(duration(7_000)),
                MessageType::Transaction,
                "CHECK_IMMUNITY_TIME_IN_SECONDS=7,TRAN_MSG=true,__ledgermqSenderId=client,",
            ),
        ];
        for (change, kind, properties) in cases {
            let message = message(change);
            let checked = check(&message, "client").unwrap();
            let shown = checked.properties.replace('\u{1}', "=").replace('\u{2}', ",");
            assert_eq!((checked.kind, shown), (kind, format!("{properties}UNIQ_KEY=ID,")));
        }
    }

    /// Each invalid field must be refused with its own code, by which clients choose their
    /// exception. A property separator inside a field would let a producer set system properties.
    #[test]
    fn each_mistake_has_its_code() {
        let cases: [(Change, Code); 20] = [
            (|it, _| it.tag = Some("a|b".into()), Code::IllegalMessageTag),
            (|it, _| it.tag = Some(" ".into()), Code::IllegalMessageTag),
            (|it, _| it.keys = vec!["a\u{2}DELAY\u{1}3".into()], Code::IllegalMessageKey),
            (|it, _| it.message_group = Some("g".repeat(64)), Code::IllegalMessageGroup),
            (|it, _| it.message_group = Some("\u{85}".into()), Code::IllegalMessageGroup),
            (|it, _| it.message_id.clear(), Code::IllegalMessageId),
            (|it, _| it.message_id = "a b".into(), Code::IllegalMessageId),
            (|it, _| it.message_id = "a".repeat(256), Code::IllegalMessageId),
            (|it, _| it.born_host = "h\u{2}DELAY\u{1}3".into(), Code::BadRequest),
            (|it, _| it.trace_context = Some("t".repeat(40_000)), Code::MessagePropertiesTooLarge),
            (|it, _| it.priority = Some(-1), Code::BadRequest),
            (|it, _| it.lite_topic = Some("lite".into()), Code::Unsupported),
            (|it, _| half(it).delivery_timestamp = Some(timestamp(1)), Code::MessagePropertyConflictWithType),
            (|it, _| half(it).orphaned_transaction_recovery_duration = Some(duration(3_601_000)), Code::BadRequest),
            (|_, user| user.extend([("TRAN_MSG".into(), "true".into())]), Code::IllegalMessagePropertyKey),
            (|_, user| user.extend([(name::SENDER_ID.into(), "x".into())]), Code::IllegalMessagePropertyKey),
            (|_, user| user.extend([(String::new(), "v".into())]), Code::IllegalMessagePropertyKey),
            (|_, user| user.extend([("k".into(), "v\u{2}".into())]), Code::IllegalMessagePropertyKey),
            (|_, user| user.extend([("k".into(), "v".repeat(16_384))]), Code::MessagePropertiesTooLarge),
            (|_, user| user.extend((0..129).map(|n| (n.to_string(), "v".into()))), Code::MessagePropertiesTooLarge),
        ];
        for (n, (change, code)) in cases.into_iter().enumerate() {
            assert_eq!(check(&message(change), "client").unwrap_err().code, code, "case {n}");
        }
        let empty = pb::Message { body: Bytes::new(), ..message(|_, _| {}) };
        assert_eq!(check(&empty, "client").unwrap_err().code, Code::MessageBodyEmpty);
    }
}
