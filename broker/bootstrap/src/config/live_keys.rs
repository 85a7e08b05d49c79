//! Which keys of `broker.toml` an operator can change while a node runs.

/// The `broker.toml` keys that can be changed at run time.
pub const LIVE_KEYS: [&str; 9] = [
    "auto_create_groups",
    "auto_create_topics",
    "delay_levels",
    "delay_max_ms",
    "message_max_bytes",
    "one_namespace_per_topic",
    "retention_bytes",
    "retention_forced",
    "retention_ms",
];

/// Whether `key` names a setting or section of `broker.toml`. `shown` lists the keys that
/// GET_BROKER_CONFIG reports; that response omits unset keys.
pub fn is_config_key<'a>(key: &str, shown: impl IntoIterator<Item = &'a str>) -> bool {
    const MAY_BE_UNSET: [&str; 9] = [
        "acl",
        "audit",
        "cluster_secret",
        "cluster_secret_file",
        "groups",
        "peer_tls",
        "proxy_protocol_from",
        "store",
        "tls",
    ];
    const DEFAULT_NOT_SHOWN: [&str; 3] = ["limits.answer_bytes_max", "limits.metric_series_max", "vip_channel"];
    let lies_in =
        |key: &str, table: &str| key.strip_prefix(table).is_some_and(|it| it.is_empty() || it.starts_with('.'));
    DEFAULT_NOT_SHOWN.contains(&key)
        || MAY_BE_UNSET.iter().any(|table| lies_in(key, table))
        || shown.into_iter().any(|shown| lies_in(shown, key))
}
