//! Messages with an empty body. Java clients up to 5.3.1 fail on a pull that returns one, and then
//! receive nothing more from that queue.
//!
//! Those clients therefore get such a message with a compressed body, which decompresses to an
//! empty array.

use bytes::{Bytes, BytesMut};
use ledgermq_protocol::message::record::{self, Message, RecordRef};
use ledgermq_protocol::message::sys_flag;
use ledgermq_protocol::remoting::command::Language;

use super::records::split_records;
use super::responder::Responder;

/// Version ordinal of Java client 5.3.2, the first that can read a message with an empty body.
const JAVA_5_3_2: i32 = 477;

/// The zlib stream that decompresses to zero bytes.
const EMPTY_ZLIB_STREAM: [u8; 8] = [0x78, 0x9C, 0x03, 0x00, 0x00, 0x00, 0x00, 0x01];

/// Gives the empty messages in a response a compressed body, if the client cannot read empty
/// bodies.
pub fn make_readable(records: &mut Vec<Bytes>, responder: &Responder) {
    if !matches!(responder.library(), (Language::Java, ..JAVA_5_3_2)) {
        return;
    }
    *records = split_records(std::mem::take(records));
    for record in records.iter_mut().filter(|record| may_be_empty(record)) {
        if let Some(readable) = with_compressed_body(record) {
            *record = readable;
        }
    }
}

/// Whether a record's body checksum is 0, as it is for an empty body. This check avoids decoding
/// nearly all records.
fn may_be_empty(record: &[u8]) -> bool {
    record.get(record::BODY_CRC_AT..).is_some_and(|rest| rest.starts_with(&[0; 4]))
}

/// Returns the message with [`EMPTY_ZLIB_STREAM`] as its body, or `None` if its body is not empty.
fn with_compressed_body(bytes: &[u8]) -> Option<Bytes> {
    let stored = RecordRef::decode(bytes).ok().filter(|stored| stored.body().is_empty())?;
    let message = Message {
        // All client versions treat compression type 0 as zlib.
        sys_flag: (stored.sys_flag() & !sys_flag::COMPRESSION_TYPE_MASK) | sys_flag::COMPRESSED,
        body: &EMPTY_ZLIB_STREAM,
        ..stored.message()
    };
    let mut readable = BytesMut::new();
    record::encode(&message, &mut readable).ok()?;
    record::patch(&mut readable, stored.queue_offset(), stored.physical_offset(), stored.store_timestamp_ms());
    Some(readable.freeze())
}
