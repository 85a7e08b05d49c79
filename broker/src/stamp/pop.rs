//! What the leader decides over pops in log order: that their group, topic and queues are there, and when they are. Who gets which
//! message is decided by apply.

use ledgermq_protocol::remoting::response_code::ResponseCode;

use super::budget::over_budget;
use super::item::Refusal;
use super::projection::Projection;
use super::stamper::{check_offset, is_alive};
use crate::command::{ChangeInvisibleTime, HandOut, OffsetCommit, PopMessages, QueueOfTopic, SetRequestMode};
use crate::tables::{GroupTopic, Tables, TopicKey};

/// Messages that are handed out by one replica group from which on no new ones are: each costs some 200 bytes on every replica. Pops
/// in flight may pass it.
pub const HANDED_OUT_MAX: usize = 1 << 20;
/// Topics of groups of which it is said how they get their messages.
pub const MODES_MAX: usize = 1 << 16;

/// Stamps a pop, and checks it.
pub(super) fn check_pop(
    projection: &mut Projection,
    tables: &Tables,
    pop: &mut PopMessages,
    now_ms: u64,
) -> Result<(), Refusal> {
    pop.at_ms = stamp(projection, pop.at_ms, now_ms);
    if pop.queues.iter().any(|of| !of.fresh.is_empty()) && tables.handed_out_count() >= HANDED_OUT_MAX {
        let remark = format!("{HANDED_OUT_MAX} messages are handed out and not acknowledged, the limit");
        return Err(Refusal::new(ResponseCode::POLLING_FULL, remark));
    }
    pop.queues.iter().try_for_each(|of| {
        let goes_to = OffsetCommit {
            group: pop.group.clone(),
            topic: pop.topic.clone(),
            incarnation: pop.incarnation,
            queue: of.queue,
            offset: of.to,
        };
        check_offset(projection, tables, &goes_to)
    })
}

/// Stamps a change of an invisible time, and checks it.
pub(super) fn check_change(
    projection: &mut Projection,
    change: &mut ChangeInvisibleTime,
    now_ms: u64,
) -> Result<(), Refusal> {
    change.at_ms = stamp(projection, change.at_ms, now_ms);
    if lives(projection, &change.hand_out) {
        return Ok(());
    }
    let remark = format!("topic {} does not exist, or was deleted and made again", change.hand_out.topic);
    Err(Refusal::new(ResponseCode::TOPIC_NOT_EXIST, remark))
}

pub(super) fn check_mode(projection: &Projection, tables: &Tables, set: &SetRequestMode) -> Result<(), Refusal> {
    let topic = TopicKey { name: set.topic.as_str().into(), incarnation: set.incarnation };
    let of = GroupTopic { group: set.group.as_str().into(), topic };
    if tables.mode(&of).is_none() && tables.modes().len() >= MODES_MAX {
        let remark = format!("of {MODES_MAX} topics of groups it is said how they are consumed, the limit");
        return Err(over_budget(remark));
    }
    let (group, topic) = (set.group.clone(), set.topic.clone());
    let of = OffsetCommit { group, topic, incarnation: set.incarnation, queue: 0, offset: 0 };
    check_offset(projection, tables, &of)
}

/// Whether the queue that a message was handed out of is still there.
pub(super) fn lives(projection: &Projection, hand_out: &HandOut) -> bool {
    let HandOut { topic, incarnation, queue, .. } = hand_out;
    is_alive(projection, &QueueOfTopic { topic: topic.clone(), incarnation: *incarnation, queue: *queue })
}

/// Time as of this place in the log: never before what stands in front of it, whoever led then, nor before what was seen by who asks.
fn stamp(projection: &mut Projection, seen_ms: u64, now_ms: u64) -> u64 {
    projection.last_store_ms = seen_ms.max(now_ms).max(projection.last_store_ms);
    projection.last_store_ms
}
