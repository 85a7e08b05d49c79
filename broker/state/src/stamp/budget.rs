//! Limits on the number of topics and consumer groups in one Raft group. At a limit new ones are
//! refused, and existing ones keep working.
//!
//! Retry and dead-letter topics have their own limit, so that consumer groups cannot crowd out
//! ordinary topics.

use ledgermq_protocol::names;
use ledgermq_protocol::remoting::response_code::ResponseCode;

use super::projection::Projection;
use super::refusal::Refusal;

/// Maximum number of ordinary topics.
pub const TOPICS_MAX: usize = 65_536;
/// Maximum number of subscription groups.
pub const SUBSCRIPTION_GROUPS_MAX: usize = 65_536;
/// Maximum number of retry and dead-letter topics, including those of deleted groups. The sum of
/// this limit and [`TOPICS_MAX`] fits within a name server's default `topics_max`.
pub const GROUP_TOPICS_MAX: usize = 2 * SUBSCRIPTION_GROUPS_MAX;
/// Maximum number of queues over all topics. Each costs about 100 bytes on every replica, and a
/// file once it has a message.
pub const QUEUES_MAX: usize = 1 << 20;

/// Builds the refusal for a reached limit on topics, consumer groups or queues. The limit stays
/// reached until an operator deletes something, so the refusal has a code on which the Java, Go and
/// Rust clients do not retry.
pub(super) fn over_budget(remark: String) -> Refusal {
    Refusal::new(ResponseCode::ILLEGAL_OPERATION, remark)
}

/// Checks that a new subscription group and its retry topic fit within the limits, given the
/// current counts.
pub fn check_room_for_group(group: &str, groups: usize, group_topics: usize) -> Result<(), Refusal> {
    if groups >= SUBSCRIPTION_GROUPS_MAX {
        return Err(over_budget(format!(
            "consumer group {group} is not created: this broker name has {SUBSCRIPTION_GROUPS_MAX} groups, the limit; \
             delete unused ones with `ledgermq admin subscription delete --with-messages`"
        )));
    }
    check_room_for_group_topic(&names::retry_topic(group), group_topics)
}

pub(super) fn check_room_for_topic(projection: &Projection, topic: &str, queues: u32) -> Result<(), Refusal> {
    if names::is_group_topic(topic) {
        check_room_for_group_topic(topic, projection.group_topics)?;
    } else if projection.topics.len() - projection.group_topics >= TOPICS_MAX {
        return Err(no_topic(topic, TOPICS_MAX, "topics"));
    }
    check_room_for_queues(projection, queues)
}

pub(super) fn check_room_for_queues(projection: &Projection, more: u32) -> Result<(), Refusal> {
    if more > 0 && projection.queues + more as usize > QUEUES_MAX {
        return Err(over_budget(format!(
            "{more} more queues are refused: this broker name has {}, the limit is {QUEUES_MAX}; \
             delete unused topics with `ledgermq admin topic delete`",
            projection.queues
        )));
    }
    Ok(())
}

fn check_room_for_group_topic(topic: &str, group_topics: usize) -> Result<(), Refusal> {
    if group_topics >= GROUP_TOPICS_MAX {
        return Err(no_topic(topic, GROUP_TOPICS_MAX, "retry and dead-letter topics"));
    }
    Ok(())
}

fn no_topic(topic: &str, limit: usize, kind: &str) -> Refusal {
    over_budget(format!(
        "topic {topic} is not created: this broker name has {limit} {kind}, the limit; \
         delete unused ones with `ledgermq admin topic delete`"
    ))
}
