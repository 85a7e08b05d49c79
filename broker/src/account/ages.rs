//! Finds the store time of the oldest among some messages, with few reads of the log.

use ledgermq_state::stamp::Refusal;
use ledgermq_state::tables::Topic;

use crate::reading::time::store_time;
use crate::replica::Replica;

/// Maximum number of remembered store times. They take about 2 MiB.
const REMEMBERED_MAX: usize = 1 << 16;

/// A queue's id, and an offset in that queue.
type Place = (u32, u64);

/// Returns the store time of the oldest message at these places, in ms since 1970.
pub(super) fn oldest_store_ms(replica: &Replica, topic: &Topic, places: &[Place]) -> Result<Option<u64>, Refusal> {
    let stored_ms = remembered_oldest(replica, topic, places)?;
    Ok(stored_ms.map(|stored_ms| replica.tables().store_times(replica.log.time_ms()).counted_ms(stored_ms)))
}

/// Remembers each result, because each scrape asks again for every stopped consumer group.
fn remembered_oldest(replica: &Replica, topic: &Topic, places: &[Place]) -> Result<Option<u64>, Refusal> {
    if places.is_empty() {
        return Ok(None);
    }
    let question = topic.key().hash_of(places);
    if let Some(stored_ms) = replica.log.oldest_times.lock().get(&question) {
        return Ok(Some(*stored_ms));
    }
    let found = read_oldest(replica, topic, places)?;
    let mut remembered = replica.log.oldest_times.lock();
    if remembered.len() >= REMEMBERED_MAX {
        remembered.clear();
    }
    remembered.extend(found.map(|stored_ms| (question, stored_ms)));
    Ok(found)
}

fn read_oldest(replica: &Replica, topic: &Topic, places: &[Place]) -> Result<Option<u64>, Refusal> {
    let (mut in_log, mut candidates) = (Vec::new(), Vec::new());
    for &(queue, offset) in places {
        match replica.applied.queues.read(topic, queue, offset, 1)?.first() {
            Some(unit) => in_log.push((unit.physical_offset, (queue, offset))),
            None => candidates.push((queue, offset)),
        }
    }
    // The log is in the order of time, so one record gives the age for all its queues.
    candidates.extend(in_log.into_iter().min().map(|(_, place)| place));
    let mut times_ms = Vec::new();
    for (queue, offset) in candidates {
        times_ms.extend(store_time(replica, topic, queue, offset)?.map(i64::unsigned_abs));
    }
    Ok(times_ms.into_iter().min())
}

/// Returns the age of a message by the log's clock, or 0 if there is no message.
pub(crate) fn age_ms(replica: &Replica, topic: &Topic, place: Place) -> Result<u64, Refusal> {
    let stored_ms = oldest_store_ms(replica, topic, &[place])?;
    Ok(stored_ms.map_or(0, |stored_ms| replica.log.time_ms().saturating_sub(stored_ms)))
}
