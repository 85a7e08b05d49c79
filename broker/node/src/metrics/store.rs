//! The metrics of the backup, and of the requests to the store. A node without a store has none.

use std::sync::Arc;

use ledgermq_archive::store::{Operation, Store, Traffic};
use ledgermq_broker::replica::Replica;
use ledgermq_net::metrics::Metrics;

/// A metric's name, its help text, and its value.
type Counter = (&'static str, &'static str, fn(&Traffic, Operation) -> u64);

const COUNTERS: [Counter; 3] = [
    (
        "ledgermq_archive_requests_total",
        "Number of requests that this node has sent to its bucket or folder. Present only with an object store.",
        Traffic::requests,
    ),
    (
        "ledgermq_archive_failures_total",
        "Number of requests to the bucket or folder that have failed despite retries. Present only with an object \
         store.",
        Traffic::failures,
    ),
    (
        "ledgermq_archive_bytes_total",
        "Bytes that this node has written to its bucket or folder, or read from there. Present only with an object \
         store.",
        Traffic::bytes,
    ),
];

pub(super) fn add(store: &Store, replicas: &[Arc<Replica>], metrics: &mut Metrics) {
    let help = "Age in seconds of the newest backup that this replica has made as leader. The age is infinite if \
        the replica has made none since its start. The minimum over a Raft group's replicas is the age of the group's \
        backup. Present only with an object store.";
    let family = metrics.add("ledgermq_backup_age_seconds", help);
    for replica in replicas {
        let Some(backup) = replica.backup_status() else { continue };
        // With any finite value, each restart would make a failing backup look young.
        let seconds = backup.age_ms.map_or(f64::INFINITY, |ms| (ms / 1_000) as f64);
        family.put(&[("broker_name", &replica.identity().broker_name)], seconds);
    }
    for (name, help, value) in COUNTERS {
        let family = metrics.add(name, help);
        for (operation, label) in Operation::NAMED {
            family.put(&[("operation", label)], value(store.traffic(), operation));
        }
    }
}
