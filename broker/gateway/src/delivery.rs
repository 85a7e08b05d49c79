//! Converts stored records to the messages that gRPC clients receive.
//!
//! ```text
//! record --> stored: fields and properties --> finish: decompressed body and its MD5 digest
//! ```
//! No compression format works with the clients of all languages, so bodies are delivered
//! decompressed. A small body can expand to 16 MiB, so a response decompresses one message at a
//! time.

use std::collections::HashMap;
use std::io::Read;

use bytes::Bytes;
use ledgermq_grpc::pb;
use ledgermq_grpc::time::timestamp;
use ledgermq_protocol::message::compressed;
use ledgermq_protocol::message::id::offset_id;
use ledgermq_protocol::message::properties::{self, name};
use ledgermq_protocol::message::record::{MAX_RECORD_LEN, RecordRef};
use ledgermq_protocol::message::sys_flag::{self, Compression};
use ledgermq_protocol::names;
use md5::{Digest, Md5};
use tokio::sync::Semaphore;
use tokio_stream::{Stream, StreamExt};

use super::failure::Failure;

/// Size of a body in bytes from which its digest is computed on a blocking thread. The digest of
/// such a body takes more than 0.1 ms.
const LARGE_BODY_BYTES: usize = 64 << 10;

/// Limits how many messages are decompressed and get their digest computed on blocking threads at
/// once. This bounds the memory of the decompressors.
static FINISHERS: Semaphore = Semaphore::const_new(4);

/// A frame of a response stream that may hold a message.
pub(super) trait Frame: Send + 'static {
    fn message(&mut self) -> Option<&mut pb::Message>;
}

/// Converts a stored record to a message whose body is as stored and has no digest.
///
/// # Errors
/// Fails if the record is damaged.
pub(super) fn stored(bytes: &Bytes, topic: pb::Resource) -> Result<pb::Message, Failure> {
    let record = RecordRef::decode(bytes).map_err(|error| Failure::from(ledgermq_state::stamp::unreadable(&error)))?;
    let is_compressed = record.sys_flag() & sys_flag::COMPRESSED != 0;
    let mut system = pb::SystemProperties {
        body_encoding: if is_compressed { pb::Encoding::Gzip } else { pb::Encoding::Identity }.into(),
        born_timestamp: Some(timestamp(record.born_timestamp_ms())),
        store_timestamp: Some(timestamp(record.store_timestamp_ms())),
        store_host: record.store_host().to_string(),
        queue_id: record.queue_id(),
        queue_offset: Some(record.queue_offset()),
        delivery_attempt: Some(record.reconsume_times().max(0).saturating_add(1)),
        ..pb::SystemProperties::default()
    };
    let user_properties = take_properties(&record, &mut system);
    if system.message_id.is_empty() {
        system.message_id = offset_id(record.store_host(), record.physical_offset());
    }
    if system.born_host.is_empty() {
        system.born_host = record.born_host().ip().to_string();
    }
    system.dead_letter_queue = origin_of_dead_letter(&record, &system.message_id);
    let body = bytes.slice_ref(record.body());
    Ok(pb::Message { topic: Some(topic), user_properties, system_properties: Some(system), body })
}

/// Fills in the fields that come from a record's properties, and returns the user's properties.
fn take_properties(record: &RecordRef<'_>, system: &mut pb::SystemProperties) -> HashMap<String, String> {
    let mut user_properties = HashMap::new();
    let (mut is_transactional, mut is_delayed) = (false, false);
    for (key, value) in properties::iter(record.properties()) {
        match key {
            name::TAGS => system.tag = Some(value.to_owned()),
            name::KEYS => system.keys = value.split(' ').filter(|key| !key.is_empty()).map(str::to_owned).collect(),
            name::UNIQ_KEY => system.message_id = value.to_owned(),
            name::BORN_HOST => system.born_host = value.to_owned(),
            name::SHARDING_KEY => system.message_group = Some(value.to_owned()),
            name::TRACE_CONTEXT => system.trace_context = Some(value.to_owned()),
            name::PRIORITY => system.priority = value.parse().ok(),
            name::TRAN_MSG => is_transactional = value == "true",
            name::DELAY | name::TIMER_DELAY_SEC | name::TIMER_DELAY_MS => is_delayed = true,
            name::TIMER_DELIVER_MS => {
                is_delayed = true;
                system.delivery_timestamp = value.parse().ok().map(timestamp);
            }
            _ => {}
        }
        if !name::is_reserved(key) {
            user_properties.insert(key.to_owned(), value.to_owned());
        }
    }
    system.set_message_type(if is_transactional {
        pb::MessageType::Transaction
    } else if is_delayed {
        pb::MessageType::Delay
    } else if system.message_group.is_some() {
        pb::MessageType::Fifo
    } else if system.priority.is_some() {
        pb::MessageType::Priority
    } else {
        pb::MessageType::Normal
    });
    user_properties
}

/// Returns the original topic and message id of a dead letter, or `None` for any other message.
fn origin_of_dead_letter(record: &RecordRef<'_>, message_id: &str) -> Option<pb::DeadLetterQueue> {
    if !names::is_dlq_topic(record.topic()) {
        return None;
    }
    let property = |key| properties::get(record.properties(), key);
    let topic = property(name::DLQ_ORIGIN_TOPIC).or_else(|| property(name::RETRY_TOPIC))?;
    let message_id = property(name::DLQ_ORIGIN_MESSAGE_ID).unwrap_or(message_id);
    Some(pb::DeadLetterQueue { topic: topic.to_owned(), message_id: message_id.to_owned() })
}

/// Returns the frames of a response as a stream. Each message is decompressed and gets its digest
/// only when the stream reaches it.
pub(super) fn finished<F: Frame>(frames: Vec<F>) -> impl Stream<Item = F> + Send + 'static {
    tokio_stream::iter(frames).then(|mut frame| async move {
        let Some(message) = frame.message() else { return frame };
        if !is_compressed(message) && message.body.len() < LARGE_BODY_BYTES {
            finish(message);
            return frame;
        }
        let mut moved = message.clone();
        // A task waits for the permit, because this stream is not polled while its client does not
        // read. The stream would keep the permit from all other clients. The task ends with the
        // stream.
        let mut finishing = tokio::task::JoinSet::new();
        finishing.spawn(async move {
            let permit = FINISHERS.acquire().await;
            let work = move || {
                let _permit = permit;
                finish(&mut moved);
                moved
            };
            tokio::task::spawn_blocking(work).await
        });
        match finishing.join_next().await {
            Some(Ok(Ok(done))) => *message = done,
            // A decompressor has panicked. The client gets the body as it is stored.
            _ => set_digest(message),
        }
        frame
    })
}

fn is_compressed(message: &pb::Message) -> bool {
    message.system_properties.as_ref().is_some_and(|system| system.body_encoding() == pb::Encoding::Gzip)
}

/// Decompresses a message's body, and sets its digest. A body that cannot be decompressed stays as
/// it is. The client then counts the message as corrupted, and it becomes a dead letter.
fn finish(message: &mut pb::Message) {
    if is_compressed(message)
        && let Some(plain) = decompressed(&message.body)
    {
        message.body = plain.into();
        message.system_properties.get_or_insert_default().set_body_encoding(pb::Encoding::Identity);
    }
    set_digest(message);
}

fn set_digest(message: &mut pb::Message) {
    let checksum = format!("{:032X}", u128::from_be_bytes(Md5::digest(&message.body).into()));
    let digest = pb::Digest { r#type: pb::DigestType::Md5.into(), checksum };
    message.system_properties.get_or_insert_default().body_digest = Some(digest);
}

/// Decompresses a body of at most [`MAX_RECORD_LEN`] plain bytes. The format is recognised by the
/// first bytes, because a record has the same flag for gzip and for zlib.
fn decompressed(packed: &[u8]) -> Option<Vec<u8>> {
    let decoder: Box<dyn Read + '_> = match packed {
        [0x1F, 0x8B, ..] => Box::new(flate2::read::MultiGzDecoder::new(packed)),
        [0x04, 0x22, 0x4D, 0x18, ..] => compressed::decoder(packed, Compression::Lz4).ok()?,
        [0x28, 0xB5, 0x2F, 0xFD, ..] => compressed::decoder(packed, Compression::Zstd).ok()?,
        _ => compressed::decoder(packed, Compression::Zlib).ok()?,
    };
    let mut plain = Vec::new();
    decoder.take(MAX_RECORD_LEN as u64 + 1).read_to_end(&mut plain).ok()?;
    (plain.len() <= MAX_RECORD_LEN).then_some(plain)
}

#[cfg(test)]
mod tests;
