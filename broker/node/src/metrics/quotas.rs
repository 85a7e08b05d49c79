//! The metrics of the users and topics that have a quota.

use ledgermq_net::metrics::Metrics;
use ledgermq_security::{Guard, Usage};

/// A metric's name, its help text, and its value.
type Figure = (&'static str, &'static str, fn(Usage) -> u64);

const FIGURES: [Figure; 4] = [
    (
        "ledgermq_quota_messages_total",
        "Number of messages that this node has charged to the quota of a user or topic.",
        |usage| usage.passed.messages,
    ),
    ("ledgermq_quota_bytes_total", "Bytes that this node has charged to the quota of a user or topic.", |usage| {
        usage.passed.bytes
    }),
    (
        "ledgermq_quota_slowed_total",
        "Number of requests that have waited at this node because a user or topic was over its quota.",
        |usage| usage.slowed,
    ),
    (
        "ledgermq_quota_refused_total",
        "Number of requests that this node has refused, or dropped if one-way, because a user or topic was over its \
         quota.",
        |usage| usage.refused,
    ),
];

/// Adds the metrics of at most `series_max` quotas. Those that have limited a request come first.
pub(super) fn add(guard: &Guard, series_max: usize, metrics: &mut Metrics) {
    let meters = guard.all_meters();
    let mut all = Vec::from_iter(meters.iter().map(|it| (it.usage(), it.subject.to_string(), it.direction.word())));
    all.sort_by_cached_key(|(usage, subject, direction)| {
        (usage.slowed + usage.refused == 0, subject.clone(), *direction)
    });
    all.truncate(series_max);
    for (name, help, value) in FIGURES {
        let family = metrics.add(name, help);
        for (usage, subject, direction) in &all {
            family.put(&[("direction", direction), ("subject", subject)], value(*usage));
        }
    }
}
