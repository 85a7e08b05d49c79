//! Plans the catalogue's deletion of an item. A group that learns of the deletion late keeps the
//! messages that it has acknowledged since.

use ledgermq_broker::handler::admin::items;
use ledgermq_broker::reading::queue::record_at_offset;
use ledgermq_broker::reading::time::store_time;
use ledgermq_broker::replica::Replica;
use ledgermq_catalogue::Item;
use ledgermq_protocol::message::record::RecordRef;
use ledgermq_protocol::names;
use ledgermq_state::command::{ItemNote, NotedChange};
use ledgermq_state::stamp::{Refusal, unreadable};
use ledgermq_state::tables::Topic;
use ledgermq_state::wait::sent_ms;

/// Time after an order in which a running group carries out a deletion. The deletion takes the
/// messages of that time along, because they were sent while the operator's command ran.
const DELETION_TIME_MS: u64 = 5_000;

/// Returns the step that carries out the deletion ordered at `deletion_ms`. A group that learns of
/// it late may have acknowledged messages since, and then keeps the item. So does a group that is
/// older than the catalogue, because the operator's command has changed it directly.
pub(super) fn deletion_step(
    replica: &Replica,
    item: &Item,
    deletion_ms: u64,
    is_recreated: bool,
    is_import: bool,
) -> NotedChange {
    let last_doomed_ms = deletion_ms.saturating_add(if is_recreated { 0 } else { DELETION_TIME_MS });
    let is_used = has_message_after(replica, item, last_doomed_ms);
    if is_used {
        let group = &replica.identity().broker_name;
        tracing::warn!(group, "{item} is not deleted here, because it has stored messages since that was ordered");
    }
    let command = if is_used || is_import { None } else { items::delete(replica, item) };
    NotedChange {
        command: command.map(|command| command.encode()).unwrap_or_default(),
        items: vec![item.key()],
        note: Some(ItemNote { deletion: deletion_ms, ..ItemNote::default() }),
        planned_index: None,
        // A message that arrives after the search must make the leader refuse, and plan again.
        spares_messages: is_recreated || replica.log.time_ms() > last_doomed_ms,
    }
}

/// Whether the deletion of an item would take a message that a client has sent after `time_ms`. A
/// message that cannot be read counts as such. The call reads from the disk.
fn has_message_after(replica: &Replica, item: &Item, time_ms: u64) -> bool {
    let name = match item {
        Item::Topic(name) => name.clone(),
        Item::ConsumerGroup(group) => names::retry_topic(group),
        Item::Setting(_) | Item::Mode { .. } => return false,
    };
    let Some(topic) = replica.tables().topic(&name) else { return false };
    // The delayed messages come first, or a message that falls due meanwhile would be missed.
    replica.applied.waiting.has_delayed_since(&name, time_ms).unwrap_or(true)
        || (0..topic.queue_count()).any(|queue| is_sent_to_after(replica, &topic, queue, time_ms).unwrap_or(true))
}

/// Searches the end of a queue. The broker itself stores a delayed message when it falls due, so
/// such a message counts from its send, if that time is known. The producer's clock may be wrong.
fn is_sent_to_after(replica: &Replica, topic: &Topic, queue: u32, time_ms: u64) -> Result<bool, Refusal> {
    let is_later = |ms: u64| ms > time_ms;
    // The time of the last message is known without the store, and mostly decides.
    let last_ms = store_time(replica, topic, queue, topic.next_offset(queue).saturating_sub(1))?;
    if !last_ms.map(i64::unsigned_abs).is_some_and(is_later) {
        return Ok(false);
    }
    for offset in (topic.min_offset(queue)..topic.next_offset(queue)).rev() {
        let Some(record) = record_at_offset(replica, topic, queue, offset)? else { break };
        let record = RecordRef::decode(&record).map_err(|error| unreadable(&error))?;
        if !is_later(record.store_timestamp_ms().unsigned_abs()) {
            break;
        }
        if sent_ms(topic.name(), record.properties()).is_none_or(is_later) {
            return Ok(true);
        }
    }
    Ok(false)
}
