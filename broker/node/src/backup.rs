//! The task that backs a replica's group up, if the node has a store.

use std::sync::Arc;

use ledgermq_archive::backup::{Card, Schedule, Uploader};
use ledgermq_broker::handler::raft::status::members;
use ledgermq_broker::replica::Replica;
use ledgermq_broker_control::balancer::StoredLayout;
use ledgermq_placement::GroupState;

/// Uploads while the replica leads. Runs until the task is aborted.
pub(super) async fn upload(replica: Arc<Replica>) {
    let Some((store, config)) = replica.store.clone().zip(replica.config().now().store) else { return };
    // A restore to a time before the genesis would record the wrong founders.
    if replica.applied.index.clone().wait_for(|_| replica.tables().genesis().is_some()).await.is_err() {
        return;
    }
    let schedule = Schedule { checkpoint_interval_ms: config.checkpoint_interval_ms, keep_ms: config.backup_keep_ms };
    let described = Arc::clone(&replica);
    Uploader::new(store, replica.log.handle.clone(), schedule, move || card(&described)).run(&replica.backup).await;
}

pub(super) fn card(replica: &Replica) -> Card {
    let (origin, membership) = (replica.log.handle.lineage().origin(), replica.log.handle.membership());
    let layout = StoredLayout::of(replica.tables()).decode().ok().flatten().unwrap_or_default();
    let (retired, living): (Vec<_>, _) = layout.groups.into_iter().partition(|(_, it)| it.state == GroupState::Retired);
    Card {
        cluster: replica.identity().cluster.clone(),
        cluster_id: replica.cluster_id,
        name: replica.identity().broker_name.clone(),
        replaces: origin.iter().flat_map(|origin| &origin.replaces).map(|group| group.0).collect(),
        recovered_ms: origin.map_or(0, |origin| origin.recovered_ms),
        clients: members(replica, &membership).into_iter().map(|member| member.client).collect(),
        voters: layout.settings.voters.max(membership.voters.len()),
        password_keys: replica.guard.status(false).used_key_ids,
        living: living.into_iter().map(|(name, _)| name).collect(),
        retired: retired.into_iter().flat_map(|(_, it)| it.former_ids.into_iter().chain([it.id])).collect(),
    }
}
