//! The histograms and election counters of each replica.

use std::sync::Arc;

use ledgermq_broker::replica::Replica;
use ledgermq_dledger::Distribution;
use ledgermq_dledger::group::ElectionReason;
use ledgermq_net::metrics::{Metrics, Value};

/// Histogram buckets end just below 2 to the power of each of these exponents. 2^25 is half a
/// minute in microseconds, and more than the largest frame in bytes.
const POWERS: std::ops::RangeInclusive<u32> = 4..=25;

/// A histogram of a replica: its name, its help text, the number of recorded units in the unit of
/// its name, and a function that reads it.
type Figure = (&'static str, &'static str, f64, fn(&Replica) -> Distribution);

const HISTOGRAMS: [Figure; 5] = [
    (
        "ledgermq_append_latency_seconds",
        "Time from the leader's preparing a batch of entries until they are durable in its own log \
         (with async flush: written). High values point to the leader's disk.",
        1e6,
        |replica| replica.log.handle.measures().append_us.read(),
    ),
    (
        "ledgermq_replication_latency_seconds",
        "Time from the leader's sending a batch of entries until a majority has acknowledged them. \
         Values above the append latency point to the followers or the network.",
        1e6,
        |replica| replica.log.handle.measures().replicate_us.read(),
    ),
    ("ledgermq_fdatasync_seconds", "Duration of each fdatasync call on this replica's log segments.", 1e6, |replica| {
        replica.log.handle.sync_us()
    }),
    (
        "ledgermq_batch_records",
        "Number of messages in each log entry with messages that this replica created as leader.",
        1.0,
        |replica| replica.log.handle.measures().batch_records.read(),
    ),
    (
        "ledgermq_batch_bytes",
        "Payload size in bytes of each log entry that this replica created as leader, including commands.",
        1.0,
        |replica| replica.log.handle.measures().batch_bytes.read(),
    ),
];

/// An election counter of a replica: its name, its help text, and a function that returns its value
/// for an election reason.
type Elections = (&'static str, &'static str, fn(&Replica, ElectionReason) -> u64);

const ELECTIONS: [Elections; 2] = [
    (
        "ledgermq_elections_stood_total",
        "Number of elections that this replica has started since startup, including pre-votes, by reason.",
        |replica, reason| replica.log.handle.measures().stood(reason),
    ),
    (
        "ledgermq_elections_won_total",
        "Number of elections that this replica has won since startup, by reason.",
        |replica, reason| replica.log.handle.measures().won(reason),
    ),
];

/// Adds the histograms and election counters of all replicas.
pub(super) fn add(replicas: &[Arc<Replica>], metrics: &mut Metrics) {
    for (name, help, per_unit, read) in HISTOGRAMS {
        let family = metrics.add_histogram(name, help);
        for replica in replicas {
            let read = read(replica);
            let bucket = |power| (((1_u64 << power) - 1) as f64 / per_unit, read.below_power(power));
            let (buckets, sum) = (POWERS.map(bucket).collect(), read.sum as f64 / per_unit);
            let value = Value::Histogram { buckets, count: read.count, sum };
            family.put(&[("broker_name", &replica.identity().broker_name)], value);
        }
    }
    for (name, help, count) in ELECTIONS {
        let family = metrics.add(name, help);
        for replica in replicas {
            for reason in ElectionReason::ALL {
                let labels = [("broker_name", replica.identity().broker_name.as_str()), ("reason", reason.name())];
                family.put(&labels, count(replica, reason));
            }
        }
    }
}
