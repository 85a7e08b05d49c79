//! Finds the settings that clients would notice if they were not carried over.

use serde::Serialize;

use crate::source::Broker;
use crate::target::Target;

/// A setting in which the target differs from the source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Carried {
    /// The source's broker names that have this value.
    pub broker_names: Vec<String>,
    /// The setting's name in RocketMQ.
    pub source_key: &'static str,
    /// The key in LedgerMQ's config.
    pub key: &'static str,
    /// The target's present value.
    pub now: String,
    /// The source's value, in the unit of `key`.
    pub wanted: String,
}

/// RocketMQ's name, LedgerMQ's key, and for a number the factor from the one unit to the other.
const KEYS: [(&str, &str, Option<u64>); 10] = [
    ("autoCreateSubscriptionGroup", "auto_create_groups", None),
    ("autoCreateTopicEnable", "auto_create_topics", None),
    ("cleanFileForciblyEnable", "retention_forced", None),
    ("fileReservedTime", "retention_ms", Some(3_600_000)),
    ("maxMessageSize", "message_max_bytes", Some(1)),
    ("messageDelayLevel", "delay_levels", None),
    ("timerMaxDelaySec", "delay_max_ms", Some(1_000)),
    ("transactionCheckInterval", "transaction_check_interval_ms", Some(1)),
    ("transactionCheckMax", "transaction_check_max", Some(1)),
    ("transactionTimeOut", "transaction_timeout_ms", Some(1)),
];

/// Adds the settings in which a broker differs from the Raft group of its name, or else from the
/// first Raft group.
pub(crate) fn compare(name: &str, broker: &Broker, target: &Target, carried: &mut Vec<Carried>) {
    let Some(group) = target.groups.get(name).or(target.groups.values().next()) else { return };
    for (source_key, key, factor) in KEYS {
        let text = broker.setting(source_key);
        let wanted = match factor {
            Some(factor) => text.parse::<u64>().ok().map(|number| number.saturating_mul(factor).to_string()),
            None => Some(text.to_owned()).filter(|text| !text.is_empty()),
        };
        let now = group.settings.get(&format!("ledgermq.{key}")).cloned().unwrap_or_default();
        let Some(wanted) = wanted.filter(|wanted| !suffices(key, &now, wanted)) else { continue };
        match carried.iter_mut().find(|other| (other.key, &other.now, &other.wanted) == (key, &now, &wanted)) {
            Some(other) => other.broker_names.push(name.to_owned()),
            None => carried.push(Carried { broker_names: vec![name.to_owned()], source_key, key, now, wanted }),
        }
    }
}

/// Whether the target's value serves the source's clients. A higher limit does.
fn suffices(key: &str, now: &str, wanted: &str) -> bool {
    match (key, now.parse::<u64>(), wanted.parse::<u64>()) {
        // This value turns the deletion by age off.
        ("retention_ms", Ok(0), _) => true,
        ("retention_ms" | "message_max_bytes" | "delay_max_ms", Ok(now), Ok(wanted)) => now >= wanted,
        _ => now == wanted,
    }
}
