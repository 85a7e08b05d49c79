//! CLONE_GROUP_OFFSET copies the offsets of one consumer group to another. QUERY_CORRECTION_OFFSET
//! compares the offsets of groups.

use std::collections::BTreeMap;
use std::sync::Arc;

use ledgermq_broker_clients::group::Lookup;
use ledgermq_protocol::json::Body;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::admin::{CloneGroupOffset, QueryCorrectionOffset};
use ledgermq_protocol::stats::{CorrectionOffsets, QueueOffsets};
use ledgermq_security::{Action, Need};
use ledgermq_state::stamp::Refusal;
use ledgermq_state::tables::Topic;

use super::consume_stats::committed_topics;
use super::reset_offset::{Popped, Target, put};
use super::subscription_group::create_if_missing;
use crate::connection::responder::Responder;
use crate::handler::answer::{Handled, confirm_leader, success};
use crate::handler::parse::header;
use crate::handler::permission::require;
use crate::handler::pull::offset::flush_group_offsets;
use crate::reading::checks::topic_named;
use crate::replica::Replica;

/// Copies a group's offsets to another group. The copy is an offset reset, so commits from running
/// consumers do not undo it. A missing destination group is created if there are offsets to copy.
pub async fn clone_offset(replica: Arc<Replica>, request: RemotingCommand, responder: &Responder) -> Handled {
    let CloneGroupOffset { src_group, dest_group, topic, offline } = header(&request)?;
    flush_group_offsets(&replica, &src_group).await?;
    let topics = match topic {
        Some(name) => vec![topic_named(&replica, &name)?],
        None => {
            let topics = committed_topics(replica.tables(), &src_group);
            for topic in &topics {
                require(&replica, responder, Need::topic(topic.name(), &[Action::Update]))?;
            }
            topics
        }
    };
    for topic in topics {
        // Skip topics that the source group's online members no longer subscribe to: the group's
        // offsets there are stale.
        let given_up = replica.clients.consumers.subscription(&src_group, topic.name()) == Lookup::NotSubscribed;
        if given_up && offline != Some(true) {
            continue;
        }
        let offsets = offsets_of(&replica, &src_group, &topic);
        if offsets.is_empty() {
            continue;
        }
        create_if_missing(&replica, &dest_group).await?;
        put(&replica, &dest_group, &topic, &offsets, Popped::KeptByReplay).await?;
    }
    Ok(success())
}

/// Returns a group's first unconsumed message for each queue of a topic in which it has an offset.
fn offsets_of(replica: &Replica, group: &str, topic: &Topic) -> Vec<Target> {
    let of_queue = |queue| Some((queue, replica.tables().first_unconsumed(group, topic.key(), queue)?));
    (0..topic.queue_count()).filter_map(of_queue).collect()
}

/// Responds with the smallest offset in each queue among the groups that consume a topic.
pub async fn correction_offset(replica: Arc<Replica>, request: RemotingCommand, _: &Responder) -> Handled {
    confirm_leader(&replica).await?;
    let correction_offsets = correct(&replica, &header(&request)?)?;
    Ok(success().with_body(CorrectionOffsets { correction_offsets }.to_json()))
}

fn correct(replica: &Replica, asked: &QueryCorrectionOffset) -> Result<QueueOffsets, Refusal> {
    let topic = topic_named(replica, &asked.topic)?;
    let filtered: Vec<&str> = asked.filter_groups.as_deref().unwrap_or_default().split(',').collect();
    let mut smallest = BTreeMap::new();
    for group in replica.tables().groups_of_topic(topic.key()) {
        if filtered.contains(&&*group) {
            continue;
        }
        for (queue, offset) in offsets_of(replica, &group, &topic) {
            let smallest = smallest.entry(queue).or_insert(offset as i64);
            *smallest = (*smallest).min(offset as i64);
        }
    }
    for (queue, compared) in offsets_of(replica, &asked.compare_group, &topic) {
        if let Some(smallest) = smallest.get_mut(&queue).filter(|smallest| **smallest > compared as i64) {
            *smallest = i64::MAX;
        }
    }
    Ok(QueueOffsets(smallest))
}
