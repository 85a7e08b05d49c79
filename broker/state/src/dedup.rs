//! Deduplication: how duplicates are identified, and how stored messages are recorded.
//!
//! ```text
//! official client: the same UNIQ_KEY in all its attempts
//!   --> stamp/dedup: known?  no: stored, in flight --> apply: DedupWindow + row
//!                                --> expires by store time and memory limit
//!                            yes: nothing is stored; the response of the first copy, once that is committed
//! ```
//! A message's deduplication id is a hash of its UNIQ_KEY and its body's checksum. The body is
//! included because an application that changes a consumed message and sends it again keeps its
//! UNIQ_KEY. The hash is SHA-256, because a collision would lose a message.

use ledgermq_protocol::message::record::RecordRef;
use ring::digest::{Context, SHA256};

use crate::store::{Family, WriteBatch, rows};
use crate::tables::{CopyId, DedupWindow, FirstCopy};

/// Returns the deduplication id of a message, from its UNIQ_KEY and body checksum.
pub(crate) fn copy_id(unique_key: &str, record: &RecordRef<'_>) -> CopyId {
    let mut context = Context::new(&SHA256);
    context.update(&record.stored_body_crc().to_be_bytes());
    context.update(unique_key.as_bytes());
    CopyId(*context.finish().as_ref().first_chunk().expect("SHA-256 has 32 bytes"))
}

/// Adds a committed message's id to the deduplication window and the key-value store. Deletes the
/// rows of the ids that this pushes out of the window.
pub(crate) fn stored(window: &DedupWindow, unique_key: &str, record: &RecordRef<'_>, batch: &mut WriteBatch) {
    let id = copy_id(unique_key, record);
    let copy = FirstCopy {
        queue: record.queue_id() as u32,
        queue_offset: record.queue_offset() as u64,
        physical_offset: record.physical_offset() as u64,
        store_ms: record.store_timestamp_ms() as u64,
    };
    let since = window.since();
    let is_new = window.remember(id, copy, |pos| batch.delete(Family::Dedup, &rows::dedup_key(since, pos)));
    if is_new {
        batch.put(Family::Dedup, &rows::dedup_key(since, copy.physical_offset), &rows::dedup_value(id, &copy));
    }
}
