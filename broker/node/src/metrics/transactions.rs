//! The metric of half messages that have no producer.

use std::sync::Arc;

use ledgermq_broker::replica::Replica;
use ledgermq_net::metrics::Metrics;

/// Adds the `series_max` longest waits of each Raft group.
pub(super) fn add(replicas: &[Arc<Replica>], series_max: usize, metrics: &mut Metrics) {
    let help = "Seconds for which the oldest check of a half (transactional) message has been due. Present only while \
        the producer group has no producer. Exported by the leader.";
    let family = metrics.add("ledgermq_transaction_oldest_unattended_seconds", help);
    for replica in replicas {
        for unattended in replica.unattended_transactions().iter().take(series_max) {
            let labels = [("broker_name", &*replica.identity().broker_name), ("producer_group", &unattended.group)];
            family.put(&labels, unattended.overdue_ms / 1_000);
        }
    }
}
