//! Finds the message that a consumer names by its log position and its id.
//!
//! The position alone can lead to another message. The consumer may have got it from another log:
//! from RocketMQ before a move, or from a Raft group that a forced recovery has replaced.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use ledgermq_protocol::message::id::parse_offset_id;
use ledgermq_protocol::message::properties::{self, name};
use ledgermq_protocol::message::record::RecordRef;
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::headers::send::ConsumerSendMsgBack;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::stamp::{Refusal, unreadable};

use crate::handler::lookup::view_message;
use crate::reading::from_disk;
use crate::replica::Replica;

/// Maximum number of records in one topic that are compared with an id. Other messages can have the
/// id as a key.
const CANDIDATES_MAX: usize = 32;

/// Length of the shortest id that an official client makes, in hex digits.
const ID_DIGITS_MIN: usize = 32;

/// Returns the record that a consumer sends back, if the log has it.
pub(crate) async fn find(replica: &Arc<Replica>, asked: &ConsumerSendMsgBack) -> Result<Option<Bytes>, Refusal> {
    let (position, id) = (asked.physical_offset, asked.origin_msg_id.as_deref().unwrap_or_default());
    let is_named = |record: &Bytes| id.is_empty() || has_id(record, id);
    if let Some(record) = view_message::read(replica, position).await?.filter(is_named) {
        return Ok(Some(record));
    }
    // The consumer may have got the message from a replica that is ahead of this one.
    replica.log.read_barrier().await.map_err(|error| {
        let remark = format!("the message at physical offset {position} is not known here yet: {error}, try again");
        Refusal::new(ResponseCode::SERVICE_NOT_AVAILABLE, remark)
    })?;
    let at_position = view_message::read(replica, position).await?;
    if id.is_empty() || at_position.as_ref().is_some_and(is_named) {
        return Ok(at_position);
    }
    // A retry keeps the id of its original, and has the higher number of tries.
    for topic in [names::retry_topic(&asked.group)].into_iter().chain(asked.origin_topic.clone()) {
        if let Some(record) = newest_with_id(replica, topic, id).await? {
            return Ok(Some(record));
        }
    }
    // A hand-written client may send any text as the id.
    let is_real_id = id.len() >= ID_DIGITS_MIN && id.bytes().all(|digit| digit.is_ascii_hexdigit());
    Ok(at_position.filter(|_| !is_real_id))
}

/// Whether `id` is the unique key or the offset id of a record.
fn has_id(record: &[u8], id: &str) -> bool {
    let Ok(record) = RecordRef::decode(record) else { return false };
    let unique_key = properties::get(record.properties(), name::UNIQ_KEY);
    // Without a unique key, the client builds the id itself. Its way of writing the host must not
    // decide whether a message is retried.
    let is_offset_id = |(host, position)| {
        position == record.physical_offset() && (host == record.store_host() || unique_key.is_none())
    };
    unique_key == Some(id) || parse_offset_id(id).is_ok_and(is_offset_id)
}

async fn newest_with_id(replica: &Arc<Replica>, topic: String, id: &str) -> Result<Option<Bytes>, Refusal> {
    let Some(topic) = replica.tables().topic(&topic) else { return Ok(None) };
    let (searcher, key) = (Arc::clone(replica), id.to_owned());
    let positions = from_disk("a search by id", move || {
        let mut positions = Vec::new();
        let searched = searcher.applied.keys.search(topic.key(), &key, &(0..=u64::MAX), &mut |position| {
            positions.push(position);
            if positions.len() < CANDIDATES_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        searched.map(|()| positions).map_err(|error| unreadable(&error))
    });
    for position in positions.await?? {
        if let Some(record) = view_message::read(replica, position as i64).await?.filter(|record| has_id(record, id)) {
            return Ok(Some(record));
        }
    }
    Ok(None)
}
