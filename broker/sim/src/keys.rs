//! Checks the key index against the log. A key must find exactly its own message, once, and nothing
//! from a deleted topic of the same name.

use std::ops::{ControlFlow, RangeInclusive};

use ledgermq_protocol::names;
use ledgermq_state::apply::BrokerMachine;
use ledgermq_state::tables::TopicKey;

use super::operations::ONCE;
use super::oracle::{Oracle, OracleTopic};

/// One message in this many is searched for in the whole key index. The others are searched for
/// only in the millisecond of their store time, because a search over a long time range is slow.
const WHOLE_ONE_IN: u64 = 16;

/// Returns all positions that the index has for a key in a time range.
fn find(
    machine: &BrokerMachine,
    topic: &TopicKey,
    key: &str,
    stored_ms: &RangeInclusive<u64>,
) -> Result<Vec<u64>, String> {
    let mut found = Vec::new();
    let visit = &mut |position| {
        found.push(position);
        ControlFlow::Continue(())
    };
    machine.key_index().search(topic, key, stored_ms, visit).map_err(|error| error.to_string())?;
    Ok(found)
}

/// Returns one of the two keys that [`super::operations::send`] gives a message: the user key for
/// even ids, the unique key for odd ones.
pub(super) fn key_of(id: u64) -> String {
    if id.is_multiple_of(2) { format!("key{id}") } else { format!("u{id}") }
}

/// Searches for every message of a topic, and for some messages of deleted topics of the same name.
pub(super) fn check(name: &str, topic: &OracleTopic, oracle: &Oracle, machine: &BrokerMachine) -> Result<(), String> {
    if names::is_waiting_topic(name) {
        // Do not check the timer and half topics: a message that was copied to the log's end is
        // stored there twice.
        return Ok(());
    }
    let here = TopicKey { name: name.into(), incarnation: topic.incarnation };
    let whole = 0..=u64::MAX;
    // Skip messages deleted by retention. The index may still list them for a while, but the broker
    // does not return them.
    let kept = topic.messages.values().flatten().filter(|stored| stored.physical_offset >= oracle.kept_pos);
    for stored in kept {
        let then = stored.store_ms as u64..=stored.store_ms as u64;
        let window = if stored.id.is_multiple_of(WHOLE_ONE_IN) { &whole } else { &then };
        let found = find(machine, &here, &key_of(stored.id), window)?;
        // A key may have a second hit in the topic with deduplication: a message is stored again
        // once its id is forgotten, which clock jumps can cause.
        let again = |at: &u64| name == ONCE && oracle.by_position.get(at).is_some_and(|(id, _)| *id == stored.id);
        let (own, others): (Vec<u64>, Vec<u64>) = found.iter().partition(|at| **at == stored.physical_offset);
        if own.len() != 1 || !others.iter().all(again) {
            let detail = format!("message {} at {}", stored.id, stored.physical_offset);
            return Err(format!("{detail} is found by key {} at {found:?}", key_of(stored.id)));
        }
    }
    for (position, (id, (of, incarnation, ..))) in &oracle.by_position {
        let former = of == name && *incarnation != topic.incarnation && id.is_multiple_of(WHOLE_ONE_IN);
        if former && !find(machine, &here, &key_of(*id), &whole)?.is_empty() {
            return Err(format!("message {id} at {position}, of its incarnation {incarnation}, is found by key"));
        }
    }
    Ok(())
}
