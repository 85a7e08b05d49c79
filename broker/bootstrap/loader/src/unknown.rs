//! Advice for an unknown key or word: what the operator probably meant.

use crate::shape::{Field, Shape, join};
use crate::spelling::{letters, nearest};

/// Keys of RocketMQ's `broker.conf`, each with the key that has its role here.
const ROCKETMQ_KEYS: [(&str, &str); 13] = [
    ("autoCreateSubscriptionGroup", "auto_create_groups"),
    ("autoCreateTopicEnable", "auto_create_topics"),
    ("brokerClusterName", "cluster"),
    ("brokerIP1", "advertise"),
    ("cleanFileForciblyEnable", "retention_forced"),
    ("fileReservedTime", "retention_ms"),
    ("flushDiskType", "flush"),
    ("listenPort", "listen"),
    ("maxMessageSize", "message_max_bytes"),
    ("messageDelayLevel", "delay_levels"),
    ("namesrvAddr", "namesrv"),
    ("storePathRootDir", "data_dir"),
    ("timerMaxDelaySec", "delay_max_ms"),
];

/// Describes the unknown key `spelt`. It stands in the table `table` of `root`, which has `fields`.
pub(crate) fn key(root: &Shape, fields: &[Field], table: &str, spelt: &str) -> String {
    let unknown = format!("unknown key `{}`", join(table, &spelt.escape_debug().to_string()));
    let keys: Vec<String> = root.keys().into_iter().map(|(key, _)| key).collect();
    let last_name = |key: &str| key.rsplit('.').next().unwrap_or_default().to_owned();
    let is_spelt = |name: &str| letters(name) == letters(spelt);

    // TOML puts a key into the table of the nearest heading above it.
    if let Some(meant) = keys.iter().find(|key| !table.is_empty() && is_spelt(key)) {
        return format!("{unknown}: did you mean `{meant}`? Move the line above the first [heading]");
    }
    let of_rocketmq = ROCKETMQ_KEYS.iter().find(|(theirs, ours)| is_spelt(theirs) && keys.iter().any(|it| it == ours));
    let elsewhere = || keys.iter().find(|key| is_spelt(&last_name(key)) || is_spelt(&key.replace('.', "_")));
    let meant = of_rocketmq
        .map(|(_, ours)| (*ours).to_owned())
        .or_else(|| elsewhere().cloned())
        .or_else(|| nearest(spelt, fields.iter().map(|field| field.name)).map(|name| join(table, name)))
        .or_else(|| nearest(spelt, keys.iter().map(String::as_str)).map(str::to_owned));
    match meant {
        Some(meant) => format!("{unknown}: did you mean `{meant}`?"),
        None => {
            let names: Vec<&str> = fields.iter().map(|field| field.name).collect();
            format!("{unknown}: remove it, or use one of {}", names.join(", "))
        }
    }
}

/// Returns the advice for a value that is none of `words`.
pub(crate) fn word(words: &[&str], written: &str) -> String {
    let expected = format!("expected one of {}", words.join(", "));
    match nearest(written, words.iter().copied()) {
        Some(meant) => format!("{expected}; did you mean `{meant}`?"),
        None => expected,
    }
}
