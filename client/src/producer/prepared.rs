//! Prepares a message or batch once for all attempts: validates, encodes and compresses it.

use std::io::Write;

use bytes::{Bytes, BytesMut};
use flate2::write::ZlibEncoder;
use ledgermq_protocol::message::batch::{BatchElement, MAX_BATCH_MESSAGES, encode_element};
use ledgermq_protocol::message::properties::{self, name};
use ledgermq_protocol::message::sys_flag;
use ledgermq_protocol::names::AUTO_CREATE_TOPIC;
use ledgermq_protocol::remoting::request_code::RequestCode;
use tracing::{Span, info_span};

use super::sending::Writable;
use crate::clock::now_ms;
use crate::error::MessageError;
use crate::message::{Message, TRACE_PARENT, check_len};

/// The zlib compression level, the same as in the Java client.
const COMPRESSION_LEVEL: u32 = 5;

/// The bits that declare zlib compression in a message's system flag.
const ZLIB_TYPE: i32 = 0x300;

/// A validated and encoded message or batch.
pub(super) struct Prepared<'a> {
    pub(super) code: i32,
    /// Number of messages in this send: 1, or the size of the batch.
    pub(super) messages: usize,
    pub(super) topic: &'a str,
    pub(super) body: Bytes,
    pub(super) properties: String,
    pub(super) unique_key: &'a str,
    pub(super) flag: i32,
    pub(super) sys_flag: i32,
    pub(super) born_timestamp_ms: i64,
    /// The template topic (TBW102) from which the broker creates the target topic, if that does not
    /// exist yet; otherwise empty.
    pub(super) template: &'static str,
}

impl<'a> Prepared<'a> {
    /// Prepares one message, and compresses its body if it has at least `compress_from` bytes.
    pub(super) fn message(message: &'a Message, compress_from: Option<usize>) -> Result<Self, MessageError> {
        let properties = message.check()?;
        let compress = compress_from.is_some_and(|from| message.body().len() >= from);
        let (body, sys_flag) = if compress {
            (zip(message.body()), sys_flag::COMPRESSED | ZLIB_TYPE)
        } else {
            (message.body().clone(), 0)
        };
        Ok(Self {
            code: RequestCode::SEND_MESSAGE_V2,
            messages: 1,
            topic: message.topic(),
            body,
            properties,
            unique_key: message.unique_key(),
            flag: message.flag(),
            sys_flag,
            born_timestamp_ms: now_ms(),
            template: "",
        })
    }

    /// Prepares a batch. `order_key` is the key of an ordered send.
    pub(super) fn batch(messages: &'a [Message], order_key: Option<&str>) -> Result<Self, MessageError> {
        let Some(first) = messages.first().filter(|_| messages.len() <= MAX_BATCH_MESSAGES) else {
            return Err(MessageError::BatchSize { len: messages.len(), max: MAX_BATCH_MESSAGES });
        };
        let mut body = BytesMut::new();
        for message in messages {
            if message.topic() != first.topic() {
                let (first, other) = (first.topic().to_owned(), message.topic().to_owned());
                return Err(MessageError::BatchTopics { first, other });
            }
            if message.is_delayed() {
                return Err(MessageError::BatchDelay);
            }
            let mut properties = message.check()?;
            if let Some(key) = order_key {
                add_order_key(&mut properties, key)?;
            }
            encode_element(
                &BatchElement { flag: message.flag(), body: message.body(), properties: &properties },
                &mut body,
            );
            check_len("batch", body.len())?;
        }
        let mut properties = String::new();
        for (name, value) in [(name::UNIQ_KEY, first.unique_key()), (name::WAIT, "true")] {
            properties::push(&mut properties, name, value)
                .map_err(|error| MessageError::Property { name: name.to_owned(), error })?;
        }
        Ok(Self {
            code: RequestCode::SEND_BATCH_MESSAGE,
            messages: messages.len(),
            topic: first.topic(),
            body: body.freeze(),
            properties,
            unique_key: first.unique_key(),
            flag: 0,
            sys_flag: 0,
            born_timestamp_ms: now_ms(),
            template: "",
        })
    }

    /// Returns the tracing span that covers all attempts of the send.
    pub(super) fn span(&self) -> Span {
        let (topic, id) = (self.topic, self.unique_key);
        info_span!("send", topic, id, trace_parent = properties::get(&self.properties, TRACE_PARENT))
    }

    /// If the route shows that the topic does not exist yet, names the template topic (TBW102) in
    /// the send, so that the broker creates the topic.
    pub(super) fn on(mut self, route: &Writable) -> Self {
        if route.is_template {
            self.template = AUTO_CREATE_TOPIC;
        }
        self
    }
}

/// Adds the key of an ordered send to a message's properties as the sharding key, unless the caller
/// has set one.
pub(super) fn add_order_key(given: &mut String, key: &str) -> Result<(), MessageError> {
    if properties::get(given, name::SHARDING_KEY).is_some() {
        return Ok(());
    }
    properties::push(given, name::SHARDING_KEY, key)
        .map_err(|error| MessageError::Property { name: name::SHARDING_KEY.to_owned(), error })
}

fn zip(body: &[u8]) -> Bytes {
    let mut encoder = ZlibEncoder::new(Vec::new(), flate2::Compression::new(COMPRESSION_LEVEL));
    let packed = encoder.write_all(body).and_then(|()| encoder.finish());
    packed.expect("writing to memory cannot fail").into()
}
