//! `broker.toml`: the configuration of one broker node.
//!
//! A [`BrokerConfig`] is all that a node runs with. The operator either lists it in full, or names
//! seeds and leaves the ids to the node's [`NodeIdentity`]. [`NodeSettings`] reads both forms.
//!
//! [`BrokerConfig::validate`] checks a config before any file or port is opened. The ids in a
//! config never create a Raft group: they only repeat the ids that were generated when the cluster
//! was created. An unknown key is an error.

mod error;
mod group;
mod grpc;
mod history;
mod limits;
mod live_keys;
mod node_identity;
mod security;
mod seed_keys;
mod seeded;
mod settings;
mod store;
mod validate;
pub mod vip;

use std::net::SocketAddr;
use std::path::PathBuf;

use ledgermq_protocol::delay_levels::DEFAULT_DELAY_LEVELS;
use ledgermq_protocol::message::record::DEFAULT_MAX_BODY_LEN;
use ledgermq_security::tls::TlsConfig;
use ledgermq_security::{AclConfig, AuditConfig, Secret, TrustedProxies};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use self::error::ConfigError;
pub use self::group::{GROUPS_MAX, GroupConfig, ListenerConfig, MEMBERS_MAX, MemberConfig};
pub use self::grpc::{GRPC_PORT, GrpcConfig};
pub use self::history::History;
pub use self::limits::{Limits, reserve_bytes};
pub use self::live_keys::{LIVE_KEYS, is_config_key};
pub use self::node_identity::{GroupIdentity, NodeIdentity, slots_of};
pub use self::seed_keys::{HostPort, JoinWord, SeedKeys};
pub use self::seeded::{NAMESRV_PORT, RAFT_PORT, SeededConfig, canonical, group_name};
pub use self::settings::NodeSettings;
pub use self::store::{AccessKey, StoreConfig, StoreCredentials, StoreEncryption, UploadChecksum};
pub use ledgermq_security::tls::PeerTlsConfig;

/// The top-level keys of `broker.toml`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BrokerConfig {
    /// Name of the RocketMQ cluster, as shown by `mqadmin clusterList`. Default `DefaultCluster`; 1
    /// to 127 characters of `A-Z a-z 0-9 _ -`.
    #[serde(default = "default_cluster")]
    pub cluster: String,
    /// UUID of the cluster, generated when the cluster is created and the same on all nodes. The
    /// node refuses a data folder that belongs to another cluster. Required, unless `seeds` is set.
    pub cluster_id: Uuid,
    /// Number that identifies this node to operators, for example in its log. Required, unless
    /// `seeds` is set; 1 or higher.
    pub node_id: u64,
    /// Folder that holds this node's logs and state. Each node needs its own, and locks it while
    /// running. Required.
    pub data_dir: PathBuf,
    /// Address (`ip:port`) on which this node accepts Raft traffic from the other nodes, for all
    /// its groups. Default `127.0.0.1:10912`; with `seeds`, the IP address of `listen` and the port
    /// of the seeds.
    #[serde(default = "default_raft_listen")]
    pub raft_listen: SocketAddr,
    /// Address (`ip:port`) on which this node serves `/healthz`, `/readyz` and `/metrics` over
    /// HTTP. Default `127.0.0.1:5557`; with `seeds`, port 5557 on the IP address of `listen`.
    #[serde(default = "default_http_listen")]
    pub http_listen: SocketAddr,
    /// Name servers, each as `host:port`. Every replica on this node registers with all of them.
    /// Default `["127.0.0.1:9876"]`; with `seeds`, port 9876 on the host of each seed. At most 9.
    #[serde(default = "default_namesrv")]
    pub namesrv: Vec<String>,
    /// When a send is acknowledged. `"sync"`: once a majority of the replicas has the message on
    /// disk. `"async"`: once a majority has it in the page cache; a simultaneous power loss on a
    /// majority can then lose the last 10 ms of messages. Applies to every Raft group without its
    /// own `flush` key. Default `"sync"`.
    #[serde(default)]
    pub flush: FlushMode,
    /// Whether a send to an unknown topic creates the topic (RocketMQ's `autoCreateTopicEnable`).
    /// If false, such a send is refused. Can be changed at run time. Default true.
    #[serde(default = "yes")]
    pub auto_create_topics: bool,
    /// Whether an unknown consumer group is created for its first consumer (RocketMQ's
    /// `autoCreateSubscriptionGroup`). If false, such a consumer gets no message, so a misspelt
    /// name cannot read a topic twice. Can be changed at run time. Default true.
    #[serde(default = "default_auto_create_groups", skip_serializing_if = "Clone::clone")]
    pub auto_create_groups: bool,
    /// Free space in bytes to keep on the disk that holds `data_dir`. With less free space, the
    /// node hands its leaderships to replicas that have enough. Sends are refused unless a majority
    /// of the replicas has enough. Default 0, which means two log segments per Raft group plus
    /// 256 MiB; otherwise 64 MiB to 1 PiB.
    #[serde(default)]
    pub disk_keep_bytes: u64,
    /// Age in milliseconds after which messages are deleted, whether or not they were consumed
    /// (RocketMQ's `fileReservedTime`). A log segment is deleted as a whole once its newest message
    /// is this old; the segment being written is never deleted. Can be changed at run time. Default
    /// 259,200,000 (72 hours); 0 turns deletion by age off; otherwise at least 1,000.
    #[serde(default = "default_retention_ms")]
    pub retention_ms: u64,
    /// Size limit of each Raft group's log in bytes. Above it the oldest segments are deleted,
    /// whether or not they were consumed. Pending delayed and half messages do not count towards
    /// the limit. Can be changed at run time. Default 0, which means no limit; otherwise 1 MiB to
    /// 1 PiB.
    #[serde(default)]
    pub retention_bytes: u64,
    /// Whether log segments are deleted early, even unconsumed ones, when the disks of a running
    /// majority are nearly full (RocketMQ's `cleanFileForciblyEnable`). Deletion starts when less
    /// than 1.5 times `disk_keep_bytes` is free, and continues until twice `disk_keep_bytes` is
    /// free. If false, the messages are kept and sends are refused once less than `disk_keep_bytes`
    /// is free. Can be changed at run time. Default true.
    #[serde(default = "yes")]
    pub retention_forced: bool,
    /// Maximum delay of a message in milliseconds (RocketMQ's `timerMaxDelaySec`). A send with a
    /// longer delay is refused; the default delay levels are not limited. Until it is delivered, a
    /// delayed message is exempt from `retention_ms` and `retention_bytes`. Can be changed at run
    /// time. Default 3,456,000,000 (40 days); 1,000 to 315,360,000,000 (10 years).
    #[serde(default = "default_delay_max_ms")]
    pub delay_max_ms: u64,
    /// The delay of each delay level, starting with level 1 (RocketMQ's `messageDelayLevel`). Each
    /// item is a whole number with `s`, `m`, `h` or `d`, and at most `delay_max_ms`. The first
    /// retry of a Remoting consumer waits for level 3, and each further one for the next level. Can
    /// be changed at run time. Default: RocketMQ's 18 levels from 1 s to 2 h. At most 1,024 bytes.
    #[serde(default = "default_delay_levels", skip_serializing_if = "is_default_delay_levels")]
    pub delay_levels: String,
    /// Whether a topic serves only one namespace (`setNamespaceV2`, or `setNamespace` of a gRPC
    /// client). If true, the first namespace that uses a topic becomes its attribute `namespace`,
    /// and clients of other namespaces are refused. If false, namespaces share the topic, and
    /// `admin health` reports that. Can be changed at run time. Default false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub one_namespace_per_topic: bool,
    /// Maximum size in bytes of a message body, and of a whole batch (RocketMQ's `maxMessageSize`).
    /// A larger send is refused, as is a message larger than a quarter of a log segment. Producers
    /// may have their own limit (Java's `setMaxMessageSize`). Can be changed at run time. Default
    /// 4,194,304 (4 MiB); 1,024 to 15,728,640 (15 MiB), because a request must fit a 16 MiB frame.
    #[serde(default = "default_message_max_bytes")]
    pub message_max_bytes: u64,
    /// Time in milliseconds after which the node first asks the producer about a half
    /// (transactional) message that is neither committed nor rolled back (RocketMQ's
    /// `transactionTimeOut`). The message property `CHECK_IMMUNITY_TIME_IN_SECONDS` overrides it.
    /// Default 6,000; 100 to 86,400,000 (1 day).
    #[serde(default = "default_transaction_timeout_ms")]
    pub transaction_timeout_ms: u64,
    /// Time in milliseconds between two checks of an undecided half (transactional) message. In
    /// each check the node asks the producer to commit or roll back. Default 30,000; 100 to
    /// 86,400,000 (1 day).
    #[serde(default = "default_transaction_check_interval_ms")]
    pub transaction_check_interval_ms: u64,
    /// Number of checks after which an undecided half (transactional) message is parked. A parked
    /// message is kept but no longer checked. `ledgermq admin transaction list` shows it, and an
    /// operator commits it or rolls it back. RocketMQ drops the message instead
    /// (`transactionCheckMax`). Default 15; 1 to 1,000,000.
    #[serde(default = "default_transaction_check_max")]
    pub transaction_check_max: u32,
    /// Maximum lag, in bytes of log, up to which retention keeps old segments for a replica that is
    /// slow or down. Beyond it the segments may be deleted, and the replica then catches up from a
    /// snapshot. Default 21,474,836,480 (20 GiB); 0 to 1 PiB.
    #[serde(default = "default_lag_hold_bytes")]
    pub lag_hold_bytes: u64,
    /// Maximum time in milliseconds for which retention keeps old segments for a replica that is
    /// not up to date. After it the segments may be deleted, and the replica then catches up from a
    /// snapshot. When disk space is short, the time is at most 3 s. Default 3,600,000 (1 hour); at
    /// least 1,000.
    #[serde(default = "default_lag_hold_ms")]
    pub lag_hold_ms: u64,
    /// Time in milliseconds for which a snapshot is kept after the last replica needed it, so that
    /// other replicas can reuse it. Retention deletes no log segment while the snapshot exists.
    /// Default 30,000; 1,000 to 3,600,000.
    #[serde(default = "default_snapshot_linger_ms")]
    pub snapshot_linger_ms: u64,
    /// Maximum time in milliseconds for which a node keeps forwarding requests to the new leaders
    /// after SIGTERM. It stops earlier once no client has sent a request for 5 s. RocketMQ clients
    /// may use an old address for up to 30 s. Default 35,000; 0 to 600,000.
    #[serde(default = "default_drain_linger_ms")]
    pub drain_linger_ms: u64,
    /// Whether the node may listen on addresses other than loopback without authenticating its
    /// callers. Anyone who can reach such an address can then send, consume and administer. If
    /// false, such an address needs a cluster secret (or `peer_tls`) and the access control mode
    /// `enforce`. As an exception, `peer_tls` alone is enough for `raft_listen`. Default false.
    #[serde(default)]
    pub insecure: bool,
    /// Whether `ledgermq drill` may make this node simulate temporary network, disk or clock
    /// faults. If true, anyone who can use the admin commands can trigger these faults. Default
    /// false; `ledgermq dev` sets it to true.
    #[serde(default)]
    pub drills: bool,
    /// Whether each client listener also serves at its port number minus 2 (RocketMQ's VIP
    /// channel). Java clients up to 4.5.0 and the RocketMQ dashboard connect there by default.
    /// Release 0.1.0 refuses this key, so generated files omit it while it has the default. Default
    /// true.
    #[serde(default = "yes", skip_serializing_if = "Clone::clone")]
    pub vip_channel: bool,
    /// IP addresses or networks of load balancers, such as `["10.0.0.0/24"]`. A connection from
    /// there may begin with a header of the PROXY protocol, version 1 or 2, which names the
    /// client's address. Default: none, so every connection with such a header is closed.
    #[serde(default, skip_serializing_if = "TrustedProxies::is_empty")]
    pub proxy_protocol_from: TrustedProxies,
    /// The secret from which nodes and name servers make their keys for mutual TLS. Passwords are
    /// encrypted with it too, unless `acl.password_key_file` is set. It must be random, have at
    /// least 24 bytes, and be the same on all nodes. Default: the environment variable
    /// `LEDGERMQ_CLUSTER_SECRET`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_secret: Option<Secret>,
    /// Path of a file that holds the cluster secret, instead of `cluster_secret`. It must be
    /// outside `data_dir`. Default: unset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_secret_file: Option<PathBuf>,
    /// Turns on mutual TLS between nodes with your own certificates:
    /// `{ cert = "…", key = "…", ca = "…" }`. Set it on all nodes or on none, with the same CA
    /// everywhere. The files are reloaded when they change. Default: unset, so only a cluster
    /// secret encrypts the traffic between nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer_tls: Option<PeerTlsConfig>,
    /// The `[acl]` table: the initial access control mode and the first user of a cluster, and the
    /// keys that encrypt passwords. Optional.
    #[serde(default, skip_serializing_if = "AclConfig::is_default")]
    pub acl: AclConfig,
    /// The `[tls]` table: TLS for clients, on the client ports and the HTTP port. Optional.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<TlsConfig>,
    /// The `[audit]` table: the audit log, which records changes and refused requests. Optional.
    #[serde(default, skip_serializing_if = "AuditConfig::is_default")]
    pub audit: AuditConfig,
    /// The `[grpc]` table: the port for RocketMQ 5's gRPC clients. Optional.
    #[serde(default, skip_serializing_if = "GrpcConfig::is_default")]
    pub grpc: GrpcConfig,
    /// The `[store]` table: the object store, which is a bucket or folder for backups and the
    /// history of topics. Set it on all nodes or on none. Optional.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store: Option<StoreConfig>,
    /// The `[limits]` table: bounds on this node's memory, connections and background disk reads.
    /// Optional.
    #[serde(default)]
    pub limits: Limits,
    /// The `[[groups]]` tables: one for each Raft group of which this node holds a replica.
    /// Required, unless `seeds` is set; 1 to 16.
    pub groups: Vec<GroupConfig>,
    /// The `host:port` at which the other nodes reach a seeded node. Empty if the config lists its
    /// groups, whose members name the address.
    #[serde(skip)]
    pub raft_address: String,
    /// The client addresses of a seeded node's first slot. A node without groups takes its gRPC
    /// address from them.
    #[serde(skip)]
    pub first_slot: Option<ListenerConfig>,
}

/// The settings for checking undecided half messages with their producers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TransactionChecks {
    /// Time in ms between two checks of an undecided half message; see
    /// [`BrokerConfig::transaction_check_interval_ms`].
    pub interval_ms: u64,
    /// Number of checks after which an undecided half message is no longer checked; see
    /// [`BrokerConfig::transaction_check_max`].
    pub max: u32,
}

/// Durability of an acknowledged send.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FlushMode {
    /// A send is acknowledged once a majority of the replicas has it on disk.
    #[default]
    Sync,
    /// A send is acknowledged once a majority has it in the page cache, and reaches the disk within
    /// 10 ms or 4 MiB. Acknowledged messages survive any process crash and a power loss on a
    /// minority. A simultaneous power loss on a majority may lose some.
    Async,
}

impl BrokerConfig {
    /// Returns the `host:port` at which the other nodes reach this node.
    pub fn own_raft_address(&self) -> String {
        let listed = self.groups.last().and_then(|group| group.member(group.raft_id));
        listed.filter(|_| self.raft_address.is_empty()).map_or(&self.raft_address, |own| &own.raft).clone()
    }

    /// Returns the addresses that name this node's host to clients: those of its first group, or
    /// else of its first slot.
    pub fn first_listener(&self) -> Option<ListenerConfig> {
        let of_group = |group: &GroupConfig| ListenerConfig { listen: group.listen, advertise: group.advertised() };
        self.groups.first().map(of_group).or_else(|| self.first_slot.clone())
    }

    /// Returns the settings for checks of half messages.
    pub fn transaction_checks(&self) -> TransactionChecks {
        TransactionChecks { interval_ms: self.transaction_check_interval_ms, max: self.transaction_check_max }
    }
}

fn default_cluster() -> String {
    "DefaultCluster".to_owned()
}

fn default_raft_listen() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 10912))
}

fn default_http_listen() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 5557))
}

fn default_namesrv() -> Vec<String> {
    vec!["127.0.0.1:9876".to_owned()]
}

fn default_retention_ms() -> u64 {
    72 * 3_600_000
}

fn default_lag_hold_bytes() -> u64 {
    20 << 30
}

fn default_snapshot_linger_ms() -> u64 {
    30_000
}

fn default_transaction_timeout_ms() -> u64 {
    6_000
}

fn default_transaction_check_interval_ms() -> u64 {
    30_000
}

fn default_transaction_check_max() -> u32 {
    15
}

fn default_delay_levels() -> String {
    DEFAULT_DELAY_LEVELS.to_owned()
}

fn is_default_delay_levels(levels: &str) -> bool {
    levels == DEFAULT_DELAY_LEVELS
}

fn default_auto_create_groups() -> bool {
    true
}

fn default_delay_max_ms() -> u64 {
    40 * 86_400_000
}

fn default_message_max_bytes() -> u64 {
    DEFAULT_MAX_BODY_LEN as u64
}

fn default_lag_hold_ms() -> u64 {
    3_600_000
}

fn default_drain_linger_ms() -> u64 {
    35_000
}

fn yes() -> bool {
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) const GOOD: &str = r#"
        cluster_id = "6f0f7d52-65b0-4a57-b1c2-0d7e3a5b1a01"
        node_id = 1
        data_dir = "/tmp/data"
        [[groups]]
        name = "broker-a"
        id = "6f0f7d52-65b0-4a57-b1c2-0d7e3a5b1a02"
        raft_id = 1
        listen = "127.0.0.1:10911"
        members = [
            { raft_id = 1, replica = "6f0f7d52-65b0-4a57-b1c2-0d7e3a5b1a03", raft = "127.0.0.1:10912", broker = "127.0.0.1:10911" },
            { raft_id = 2, replica = "6f0f7d52-65b0-4a57-b1c2-0d7e3a5b1a04", raft = "127.0.0.1:20912", broker = "127.0.0.1:20911" },
        ]
    "#;

    pub(super) fn parse(text: &str) -> Result<BrokerConfig, String> {
        let config: BrokerConfig = toml::from_str(text).map_err(|error| error.to_string())?;
        config.validate().map_err(|error| error.to_string())?;
        Ok(config)
    }

    /// A minimal config file must be accepted, and must survive being written and read again, as
    /// `ledgermq dev` does.
    #[test]
    fn a_minimal_file_gets_the_defaults_and_round_trips() {
        let config = parse(GOOD).unwrap();
        assert_eq!(config.http_listen.port(), 5557);
        assert_eq!(config.groups[0].advertised(), "127.0.0.1:10911");
        let again = parse(&toml::to_string(&config).unwrap()).unwrap();
        assert_eq!(config, again);
    }

    /// A config that this release writes must stay readable by release 0.1.0, or the node could not
    /// be downgraded. The command `admin birth` rewrites the config each time it runs.
    #[test]
    fn the_default_of_vip_channel_is_not_written() {
        let config = parse(GOOD).unwrap();
        assert!(config.vip_channel && !toml::to_string(&config).unwrap().contains("vip_channel"));
        let off = BrokerConfig { vip_channel: false, ..config };
        assert_eq!(parse(&toml::to_string(&off).unwrap()).unwrap(), off);
    }
}
