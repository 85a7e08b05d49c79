//! Validates a config: value ranges and conflicts between keys.

use ledgermq_protocol::delay_levels::DelayLevels;
use ledgermq_protocol::message::record::MAX_BODY_LEN;

use super::group::{GROUPS_MAX, MEMBERS_MAX};
use super::{BrokerConfig, ConfigError};

/// Maximum number of name servers: one beside each seed. Each costs one connection and one
/// heartbeat per second for every group.
const NAMESRV_MAX: usize = MEMBERS_MAX;

/// Smallest [`BrokerConfig::disk_keep_bytes`] other than 0.
const DISK_KEEP_MIN: u64 = 64 << 20;

/// Largest [`BrokerConfig::disk_keep_bytes`].
const DISK_KEEP_MAX: u64 = 1 << 50;

/// Smallest [`BrokerConfig::retention_ms`] other than 0.
const RETENTION_MIN_MS: u64 = 1_000;

/// Smallest [`BrokerConfig::retention_bytes`] other than 0.
const RETENTION_BYTES_MIN: u64 = 1 << 20;

/// Largest [`BrokerConfig::retention_bytes`].
const RETENTION_BYTES_MAX: u64 = 1 << 50;

/// Smallest allowed [`BrokerConfig::delay_max_ms`].
const DELAY_MAX_MIN_MS: u64 = 1_000;
const DELAY_MAX_MAX_MS: u64 = 10 * 365 * 86_400_000;

/// Smallest allowed [`BrokerConfig::message_max_bytes`].
const MESSAGE_MAX_MIN_BYTES: u64 = 1_024;
const MESSAGE_MAX_MAX_BYTES: u64 = MAX_BODY_LEN as u64;

/// Smallest allowed [`BrokerConfig::transaction_timeout_ms`] and
/// [`BrokerConfig::transaction_check_interval_ms`].
const TRANSACTION_MIN_MS: u64 = 100;
const TRANSACTION_MAX_MS: u64 = 86_400_000;

/// Largest [`BrokerConfig::transaction_check_max`].
const TRANSACTION_CHECKS_MAX: u32 = 1_000_000;

/// Longest [`BrokerConfig::drain_linger_ms`].
const DRAIN_LINGER_MAX_MS: u64 = 600_000;

/// Smallest allowed [`BrokerConfig::snapshot_linger_ms`].
const SNAPSHOT_LINGER_MIN_MS: u64 = 1_000;
const SNAPSHOT_LINGER_MAX_MS: u64 = 3_600_000;

impl BrokerConfig {
    /// Refuses values out of range and keys that contradict each other.
    ///
    /// # Errors
    /// The first invalid value or conflict in the config.
    pub fn validate(&self) -> Result<(), ConfigError> {
        // System topics are named after the cluster, so its name must be a valid topic name.
        check(
            is_name(&self.cluster, b"_-"),
            "cluster",
            format!("{:?}", self.cluster),
            "use 1 to 127 letters, digits, '_' and '-'",
        )?;
        check(self.node_id >= 1, "node_id", self.node_id, "give each node a number of 1 or higher")?;
        check(self.namesrv.len() <= NAMESRV_MAX, "namesrv", self.namesrv.len(), "list at most 9 name servers")?;
        for address in &self.namesrv {
            check_host_port("namesrv", address)?;
        }
        check(
            self.drain_linger_ms <= DRAIN_LINGER_MAX_MS,
            "drain_linger_ms",
            self.drain_linger_ms,
            "must be from 0 to 600000",
        )?;
        check(
            self.disk_keep_bytes == 0 || (DISK_KEEP_MIN..=DISK_KEEP_MAX).contains(&self.disk_keep_bytes),
            "disk_keep_bytes",
            self.disk_keep_bytes,
            "must be 0, or from 67108864 (64 MiB) to 1125899906842624 (1 PiB)",
        )?;
        check(
            self.retention_ms == 0 || self.retention_ms >= RETENTION_MIN_MS,
            "retention_ms",
            self.retention_ms,
            "must be 0, or at least 1000",
        )?;
        check(
            self.retention_bytes == 0 || (RETENTION_BYTES_MIN..=RETENTION_BYTES_MAX).contains(&self.retention_bytes),
            "retention_bytes",
            self.retention_bytes,
            "must be 0, or from 1048576 (1 MiB) to 1125899906842624 (1 PiB)",
        )?;
        check(
            (DELAY_MAX_MIN_MS..=DELAY_MAX_MAX_MS).contains(&self.delay_max_ms),
            "delay_max_ms",
            self.delay_max_ms,
            "must be from 1000 to 315360000000 (10 years)",
        )?;
        if let Err(error) = self.delay_levels.parse().and_then(|it: DelayLevels| it.check_limit(self.delay_max_ms)) {
            let shown = format!("{:.128}", self.delay_levels);
            return check(false, "delay_levels", format!("{shown:?}"), &error.to_string());
        }
        check(
            (MESSAGE_MAX_MIN_BYTES..=MESSAGE_MAX_MAX_BYTES).contains(&self.message_max_bytes),
            "message_max_bytes",
            self.message_max_bytes,
            "must be from 1024 to 15728640 (15 MiB)",
        )?;
        for (key, ms) in [
            ("transaction_timeout_ms", self.transaction_timeout_ms),
            ("transaction_check_interval_ms", self.transaction_check_interval_ms),
        ] {
            let right = (TRANSACTION_MIN_MS..=TRANSACTION_MAX_MS).contains(&ms);
            check(right, key, ms, "must be from 100 to 86400000 (1 day)")?;
        }
        check(
            (1..=TRANSACTION_CHECKS_MAX).contains(&self.transaction_check_max),
            "transaction_check_max",
            self.transaction_check_max,
            "must be from 1 to 1000000",
        )?;
        check(
            self.lag_hold_bytes <= RETENTION_BYTES_MAX,
            "lag_hold_bytes",
            self.lag_hold_bytes,
            "must be from 0 to 1125899906842624 (1 PiB)",
        )?;
        check(self.lag_hold_ms >= RETENTION_MIN_MS, "lag_hold_ms", self.lag_hold_ms, "must be at least 1000")?;
        check(
            (SNAPSHOT_LINGER_MIN_MS..=SNAPSHOT_LINGER_MAX_MS).contains(&self.snapshot_linger_ms),
            "snapshot_linger_ms",
            self.snapshot_linger_ms,
            "must be from 1000 to 3600000",
        )?;
        self.grpc.validate()?;
        self.limits.validate()?;
        if let Some(store) = &self.store {
            store.validate()?;
            store.check_outside(&self.data_dir)?;
        }
        // Only a seeded node can receive replicas later.
        let groups_min = usize::from(self.first_slot.is_none());
        check(
            (groups_min..=GROUPS_MAX).contains(&self.groups.len()),
            "groups",
            self.groups.len(),
            "configure 1 to 16 [[groups]]",
        )?;
        for (n, group) in self.groups.iter().enumerate() {
            group.validate(n)?;
        }
        self.check_distinct()?;
        self.validate_security()
    }

    fn check_distinct(&self) -> Result<(), ConfigError> {
        let mut binds =
            vec![("raft_listen".to_owned(), self.raft_listen), ("http_listen".to_owned(), self.http_listen)];
        binds.extend(self.grpc.binds());
        for (n, group) in self.groups.iter().enumerate() {
            binds.extend(group.binds().map(|(key, address)| (format!("groups[{n}].{key}"), address)));
            for (m, other) in self.groups[..n].iter().enumerate() {
                let same = |what: &str| ConfigError::Conflict {
                    first: format!("groups[{m}].{what}"),
                    second: format!("groups[{n}].{what}"),
                    mend: "two groups of one node must have different values".to_owned(),
                };
                if other.name == group.name {
                    return Err(same("name"));
                }
                if other.id == group.id {
                    return Err(same("id"));
                }
            }
        }
        for (n, (first, address)) in binds.iter().enumerate() {
            if let Some((second, _)) = binds[n + 1..].iter().find(|(_, other)| other == address && address.port() != 0)
            {
                return Err(ConfigError::Conflict {
                    first: first.clone(),
                    second: second.clone(),
                    mend: format!("both are {address}; give each its own port"),
                });
            }
        }
        Ok(())
    }
}

pub(super) fn check(right: bool, key: &str, value: impl ToString, mend: &str) -> Result<(), ConfigError> {
    if right {
        return Ok(());
    }
    Err(ConfigError::Value { key: key.to_owned(), value: value.to_string(), mend: mend.to_owned() })
}

/// Whether `name` has 1 to 127 characters, each a letter, a digit or one of `marks`.
pub(super) fn is_name(name: &str, marks: &[u8]) -> bool {
    (1..=127).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || marks.contains(&byte))
}

pub(super) fn check_host_port(key: &str, address: &str) -> Result<(), ConfigError> {
    let right = address.rsplit_once(':').is_some_and(|(host, port)| {
        // In `fd00::1`, the last number is no port.
        let ipv6 = host.trim_matches(['[', ']']).split('%').next().unwrap_or_default();
        let is_whole = !host.contains(':') || ipv6.parse::<std::net::Ipv6Addr>().is_ok();
        !host.is_empty() && port.parse::<u16>().is_ok() && !host.contains(char::is_whitespace) && is_whole
    });
    check(right, key, format!("{address:?}"), "expected host:port, for example 127.0.0.1:10911 or [::1]:10911")
}

#[cfg(test)]
mod tests {
    use crate::config::tests::{GOOD, parse};

    /// With `peer_tls` the Raft address may be public without `insecure`. Client addresses still
    /// need `insecure`.
    #[test]
    fn peer_tls_stands_for_insecure_on_the_raft_address() {
        let tls = "peer_tls = { cert = \"a.pem\", key = \"b.pem\", ca = \"c.pem\" }";
        let text = GOOD.replacen("node_id = 1", &format!("node_id = 1\nraft_listen = \"0.0.0.0:1\"\n{tls}"), 1);
        let config = parse(&text).unwrap();
        assert_eq!(parse(&toml::to_string(&config).unwrap()).unwrap(), config);
        let error = parse(&text.replacen("ca = \"c.pem\"", "ca = \"c.pem\", pin = 1", 1)).unwrap_err();
        assert!(error.contains("pin"), "{error}");
        let open = text.replacen("listen = \"127.0.0.1:10911\"", "listen = \"10.0.0.1:10911\"", 1);
        assert!(parse(&open).unwrap_err().contains("insecure"));
    }

    /// A message of `message_max_bytes` must fit into one Remoting frame. Otherwise an oversized
    /// send would close the connection instead of getting an error.
    #[test]
    fn the_longest_message_fits_a_frame() {
        let with =
            |bytes: u64| parse(&GOOD.replacen("node_id = 1", &format!("node_id = 1\nmessage_max_bytes = {bytes}"), 1));
        assert_eq!(parse(GOOD).unwrap().message_max_bytes, 4 << 20);
        for bytes in [1_024, 15 << 20] {
            assert_eq!(with(bytes).unwrap().message_max_bytes, bytes);
        }
        for bytes in [0, 1_023, (15 << 20) + 1] {
            let error = with(bytes).unwrap_err();
            let told = format!("message_max_bytes is {bytes}: must be from 1024 to 15728640");
            assert!(error.contains(&told), "{error}");
        }
    }

    /// An unknown key or a bad value must be refused by name, so that a typo never falls back to a
    /// default.
    #[test]
    fn each_bad_key_is_named() {
        let with_listener = |listener: &str| format!("listeners.{listener}\n        raft_id = 1\n        listen");
        let (no_port, same_port, no_name) = (
            with_listener("x = { listen = \"127.0.0.1:1\", advertise = \"host\" }"),
            with_listener("x = { listen = \"127.0.0.1:10911\", advertise = \"host:1\" }"),
            with_listener("\"a,b\" = { listen = \"127.0.0.1:1\", advertise = \"host:1\" }"),
        );
        let bad: [(&str, &str, &[&str]); 23] = [
            ("raft_id = 1\n        listen", &no_port, &["groups[0].listeners.x.advertise", "host:port"]),
            ("raft_id = 1\n        listen", &same_port, &["groups[0].listen", "groups[0].listeners.x.listen"]),
            ("raft_id = 1\n        listen", &no_name, &["groups[0].listeners", "a,b"]),
            ("node_id = 1", "node_id = 1\nnode_name = \"x\"", &["node_name"]),
            ("node_id = 1", "node_id = 0", &["node_id"]),
            ("node_id = 1", "node_id = 1\ncluster = \"a@b\"", &["cluster"]),
            ("node_id = 1", "node_id = 1\nflush = \"never\"", &["never", "sync", "async"]),
            ("node_id = 1", "node_id = 1\nlimits = { idle_ms = 5 }", &["limits.idle_ms", "1000"]),
            ("node_id = 1", "node_id = 1\nraft_listen = \"0.0.0.0:1\"", &["raft_listen", "insecure"]),
            ("node_id = 1", "node_id = 1\nhttp_listen = \"127.0.0.1:10911\"", &["http_listen", "groups[0].listen"]),
            ("name = \"broker-a\"", "name = \"../x\"", &["groups[0].name"]),
            ("raft_id = 1\n        listen", "raft_id = 7\n        listen", &["groups[0].raft_id", "members"]),
            (
                "raft_id = 1\n        listen",
                "raft_id = 1\n        preferred_leader = 9\n        listen",
                &["preferred_leader", "members"],
            ),
            ("node_id = 1", "node_id = 1\ndisk_keep_bytes = 5", &["disk_keep_bytes", "67108864"]),
            ("node_id = 1", "node_id = 1\nretention_ms = 999", &["retention_ms", "1000"]),
            ("node_id = 1", "node_id = 1\nretention_bytes = 7", &["retention_bytes", "1048576"]),
            ("node_id = 1", "node_id = 1\nlag_hold_ms = 7", &["lag_hold_ms", "1000"]),
            ("node_id = 1", "node_id = 1\ndelay_max_ms = 7", &["delay_max_ms", "1000"]),
            ("node_id = 1", "node_id = 1\ntransaction_timeout_ms = 7", &["transaction_timeout_ms", "100"]),
            ("node_id = 1", "node_id = 1\ntransaction_check_max = 0", &["transaction_check_max", "1000000"]),
            ("node_id = 1", "node_id = 1\ndrain_linger_ms = 600001", &["drain_linger_ms", "600000"]),
            ("node_id = 1", "node_id = 1\nsnapshot_linger_ms = 9", &["snapshot_linger_ms", "1000", "3600000"]),
            ("raft_id = 2,", "raft_id = 1,", &["groups[0].members[1].raft_id"]),
        ];
        for (from, to, names) in bad {
            let text = GOOD.replacen(from, to, 1);
            assert_ne!(text, GOOD);
            let error = parse(&text).expect_err(to);
            for name in names {
                assert!(error.contains(name), "{error} should name {name}");
            }
        }
    }
}
