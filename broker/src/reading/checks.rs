//! The checks of a read: whether the group may consume, and whether the topic and the queue exist.

use std::sync::Arc;

use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::command::GroupSettings;
use ledgermq_state::stamp::{Refusal, mirror_refusal};
use ledgermq_state::tables::Topic;

use crate::replica::Replica;

/// Looks up a topic in this replica's applied state, or fails with TOPIC_NOT_EXIST.
pub fn topic_named(replica: &Replica, name: &str) -> Result<Arc<Topic>, Refusal> {
    let not_there = || Refusal::new(ResponseCode::TOPIC_NOT_EXIST, format!("topic {name} does not exist"));
    replica.tables().topic(name).ok_or_else(not_there)
}

/// Checks that a group may consume, and returns its settings. For a group that does not exist yet,
/// starts its creation and returns `None`.
pub(crate) fn may_consume(replica: &Arc<Replica>, name: &str) -> Result<Option<Arc<GroupSettings>>, Refusal> {
    if replica.tables().is_mirror() && name != ledgermq_protocol::names::TOOLS_CONSUMER_GROUP {
        return Err(mirror_refusal(ResponseCode::NO_PERMISSION));
    }
    replica.note_use(name);
    let group = replica.tables().group(name);
    match &group {
        None => {
            ledgermq_protocol::names::check_group(name)
                .map_err(|error| Refusal::new(ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST, error.to_string()))?;
            replica.admit_group(name)?;
        }
        Some(group) if !group.consume_enable => {
            let remark = format!("subscription group {name} may not consume");
            return Err(Refusal::new(ResponseCode::NO_PERMISSION, remark));
        }
        Some(_) => {}
    }
    Ok(group)
}

/// Looks up a topic and checks that it is readable.
pub(crate) fn readable(replica: &Replica, name: &str) -> Result<Arc<Topic>, Refusal> {
    let topic = topic_named(replica, name)?;
    if !topic.settings().readable() {
        let remark = format!("pulling from topic {name} is forbidden");
        return Err(Refusal::new(ResponseCode::NO_PERMISSION, remark));
    }
    Ok(topic)
}

/// Checks that `queue_id` is one of the topic's read queues, and returns it.
pub(crate) fn queue_of(topic: &Topic, queue_id: i32) -> Result<u32, Refusal> {
    let queues = topic.settings().read_queues;
    u32::try_from(queue_id).ok().filter(|queue| *queue < queues).ok_or_else(|| {
        let remark = format!("queue id {queue_id} is illegal, topic {} has {queues} read queues", topic.name());
        Refusal::new(ResponseCode::INVALID_PARAMETER, remark)
    })
}

/// Whether the cause of `refusal` may be a topic creation or change that is committed but not yet
/// applied on this replica. The client that requested it may already have received a success
/// response.
pub(crate) fn is_early(refusal: &Refusal) -> bool {
    matches!(refusal.code, ResponseCode::TOPIC_NOT_EXIST | ResponseCode::INVALID_PARAMETER)
}

/// Whether a topic was deleted since it was looked up.
pub(crate) fn is_gone(replica: &Replica, topic: &Topic) -> bool {
    replica.tables().topic(topic.name()).is_none_or(|now| now.incarnation() != topic.incarnation())
}

/// A consumer group without an offset starts at a queue's first message as long as the queue has
/// fewer than this many messages. Otherwise it starts where its consumer is configured to. RocketMQ
/// instead checks whether the first message is still in memory.
const RECENT_MESSAGES: u64 = 1 << 20;

/// Whether the log still has a queue's first message, and the queue is shorter than
/// `RECENT_MESSAGES`. The history does not count, or a new consumer would replay it by accident.
pub(crate) fn is_young(topic: &Topic, queue: u32) -> bool {
    topic.local_offsets(queue).start == 0 && topic.next_offset(queue) < RECENT_MESSAGES
}
