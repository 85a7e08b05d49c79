//! Decides which unused consumer groups a `PruneGroups` command deletes. The leader does this in
//! log order, because later sends depend on which topics were deleted.

use ledgermq_protocol::names;

use super::projection::Projection;
use crate::command::PruneGroups;
use crate::tables::Tables;

/// Removes from the command `prune` the consumer groups that must be kept. Deletes the other groups
/// from `projection`, the state that the leader expects once all proposed entries are applied.
pub(super) fn retain_prunable(projection: &mut Projection, tables: &Tables, prune: &mut PruneGroups) {
    prune.groups.retain(|group| {
        let topics = [names::retry_topic(group), names::dlq_topic(group)];
        // Only the applied state is used to judge whether a consumer group may be deleted. So
        // delete the group only if no unapplied entry touches it or its topics.
        let goes = projection.groups.get(group.as_str()).is_some_and(|last| *last <= tables.applied_index())
            && topics.iter().all(|topic| is_applied(projection, tables, topic))
            && tables.is_prunable(group, prune.cutoff_ms);
        if goes {
            projection.groups.remove(group.as_str());
            topics.iter().for_each(|topic| projection.drop_topic(topic));
        }
        goes
    });
}

/// Whether all proposed messages of a topic are already applied.
fn is_applied(projection: &Projection, tables: &Tables, topic: &str) -> bool {
    let Some(projected) = projection.topics.get(topic) else { return true };
    tables.topic(topic).is_some_and(|applied| {
        applied.incarnation() == projected.incarnation && applied.messages() == projected.next.iter().sum::<u64>()
    })
}
