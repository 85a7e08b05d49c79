//! Configuration of the name server.
//!
//! `ledgermq namesrv` reads it once at start; `ledgermq dev` builds it in code.
//! [`NamesrvConfig::validate`] checks it before any port is bound. Unknown keys are rejected.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;

use ledgermq_protocol::extension::{LISTENERS_MAX, ListenerAddresses};
use ledgermq_security::tls::{PeerTlsConfig, TlsConfig, TlsError};
use ledgermq_security::{AuditConfig, Secret, SecretError, TrustedProxies, secret};
use serde::{Deserialize, Serialize};
use thiserror::Error;
use uuid::Uuid;

/// Maximum number of extra connections that are served beyond `connections_max`. Once there are
/// this many, a new connection closes an older extra one.
pub const GUESTS_MAX: usize = 256;

/// The name server's config file. `Default` gives production settings on a loopback address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct NamesrvConfig {
    /// Address on which the name server listens for nodes and clients. Default `127.0.0.1:9876`;
    /// port 0 picks a free port.
    pub listen: SocketAddr,
    /// Address of the HTTP endpoints `/healthz`, `/readyz` and `/metrics`; the usual port is 9878.
    /// They use the settings of `[tls]`, and check no users. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http_listen: Option<SocketAddr>,
    /// Allows `listen` and `listeners` to use addresses other than loopback without `acl.secured`.
    /// Anyone who can reach the name server can then redirect clients to other nodes. Default
    /// false.
    pub insecure: bool,
    /// IP addresses or networks of load balancers, such as `["10.0.0.0/24"]`. A connection from
    /// there may begin with a header of the PROXY protocol, version 1 or 2, which names the
    /// client's address. Default: none, so every connection with such a header is closed.
    #[serde(skip_serializing_if = "TrustedProxies::is_empty")]
    pub proxy_protocol_from: TrustedProxies,
    /// The nodes' cluster secret, by which nodes and name servers recognise each other. At least 24
    /// random bytes. Default: the environment variable `LEDGERMQ_CLUSTER_SECRET`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_secret: Option<Secret>,
    /// A file that holds the cluster secret, instead of `cluster_secret`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_secret_file: Option<PathBuf>,
    /// Time without a heartbeat after which a LedgerMQ node is removed from the routes, in
    /// milliseconds. Default 10,000; range 1,000 to 600,000. It does not apply to Apache RocketMQ
    /// brokers, which report every 30 s and get the timeout that they request, or 120,000 ms if
    /// they request none.
    pub expiry_ms: u64,
    /// Maximum time that a newly started name server waits for all Raft groups to register, in
    /// milliseconds from the first registration. While it waits, route requests get the error "not
    /// ready". Default 10,000; range 0 to 600,000; 0 disables the wait.
    pub ready_max_ms: u64,
    /// Minimum time after the name server's start during which a request for an unknown topic gets
    /// the error "not ready" instead of "does not exist", in milliseconds. Default 3,000 (three
    /// heartbeats of a LedgerMQ node); range 0 to `ready_max_ms`.
    pub ready_min_ms: u64,
    /// Maximum number of regular connections. Nodes can still connect beyond this limit. Other
    /// connections beyond it are served but cannot watch routes, and only the newest 256 of them
    /// stay open. Default 10,000; range 1 to 1,000,000.
    pub connections_max: usize,
    /// Time after which a connection is closed if the peer has sent nothing, in milliseconds.
    /// Default 120,000; range 1,000 to 3,600,000.
    pub idle_ms: u64,
    /// Maximum size of the responses queued for one connection, in bytes. If the peer reads too
    /// slowly and exceeds it, the connection is closed. Default 8 MiB; range 64 KiB to 1 GiB.
    pub unread_bytes_max: usize,
    /// Maximum total size of the large requests (over 64 KiB) that are being received at the same
    /// time on all connections, in bytes. Further large requests wait. Default 64 MiB; range 16 MiB
    /// to 4 GiB.
    pub inflight_bytes_max: usize,
    /// Maximum number of pending route watches, the long-poll requests with which LedgerMQ clients
    /// wait for a route change. Further watches are rejected with SYSTEM_BUSY. Default 100,000;
    /// range 0 to 10,000,000.
    pub watches_max: usize,
    /// Maximum number of registered node addresses, over all broker names. The registration of a
    /// further address is rejected. Default 4,096; range 1 to 100,000.
    pub members_max: usize,
    /// Maximum number of topics in the route table. A registration that would exceed it is
    /// rejected. Default 200,000; range 1 to 10,000,000.
    pub topics_max: usize,
    /// Additional listen addresses, by listener name. Clients that connect to one receive routes
    /// with the nodes' addresses for the listener of the same name (`groups.listeners` in the
    /// node's config). Use this when clients reach nodes at other addresses than the nodes use
    /// among themselves, for example from outside a container network. Default: none; at most 4.
    pub listeners: BTreeMap<String, SocketAddr>,
    /// Reserves cluster names, as in `{ prod = "UUID" }`. A node of that cluster name with another
    /// cluster id is refused. Default: none, so the first seeded cluster that registers keeps its
    /// name until the name server restarts.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub cluster_ids: BTreeMap<String, Uuid>,
    /// The `[acl]` table: whether the name server authenticates its callers and checks their
    /// rights. Default: no checks.
    #[serde(skip_serializing_if = "NamesrvAclConfig::is_default")]
    pub acl: NamesrvAclConfig,
    /// TLS for clients, with the same keys as a node's `[tls]`. Default: only plain text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<TlsConfig>,
    /// The certificate with which this name server identifies itself to nodes that use
    /// `[peer_tls]`. The table has the same settings as the nodes'. Default: a certificate that is
    /// derived from the cluster secret.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer_tls: Option<PeerTlsConfig>,
    /// The audit trail, with the same keys as a node's `[audit]`. A name server writes files only
    /// if `audit.dir` is set.
    #[serde(skip_serializing_if = "AuditConfig::is_default")]
    pub audit: AuditConfig,
}

/// The `[acl]` table of the name server's config: its access control settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct NamesrvAclConfig {
    /// Whether only nodes of the cluster may register, and clients are checked according to the
    /// cluster's access control mode. Clients get the error "not ready" until a node has sent the
    /// table of users. Needs the cluster secret or `[peer_tls]`. Default false.
    pub secured: bool,
    /// The `cluster_id` in the nodes' config. The name server accepts users only from that cluster.
    /// Default: the first cluster that sends its users after the name server starts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<Uuid>,
    /// A copy of the nodes' `acl.password_key_file`, if they have one. Default: a key that is
    /// derived from the cluster secret.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password_key_file: Option<PathBuf>,
}

impl NamesrvAclConfig {
    /// Whether the `[acl]` table has only default values. It is then not written to the config,
    /// because older releases refuse unknown keys.
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

impl Default for NamesrvConfig {
    fn default() -> Self {
        Self {
            listen: SocketAddr::from(([127, 0, 0, 1], 9876)),
            http_listen: None,
            insecure: false,
            proxy_protocol_from: TrustedProxies::default(),
            cluster_secret: None,
            cluster_secret_file: None,
            expiry_ms: 10_000,
            ready_max_ms: 10_000,
            ready_min_ms: 3_000,
            connections_max: 10_000,
            idle_ms: 120_000,
            unread_bytes_max: 8 << 20,
            inflight_bytes_max: 64 << 20,
            watches_max: 100_000,
            members_max: 4_096,
            topics_max: 200_000,
            listeners: BTreeMap::new(),
            cluster_ids: BTreeMap::new(),
            acl: NamesrvAclConfig::default(),
            tls: None,
            peer_tls: None,
            audit: AuditConfig::default(),
        }
    }
}

/// The reason why a config cannot be used. Each message names the key or file and says how to fix
/// it.
#[derive(Debug, Error)]
pub enum ConfigError {
    /// A number in the config is out of range.
    #[error("config key {key} is {value}: give {min} to {max}")]
    Range {
        /// The config key whose value is out of range.
        key: &'static str,
        /// The config key's rejected value.
        value: u64,
        /// Smallest value that the config key may have.
        min: u64,
        /// Largest value that the config key may have.
        max: u64,
    },
    /// A listener's name is invalid, or there are too many listeners.
    #[error(
        "config key listeners has {0:?}: give at most {LISTENERS_MAX} names of 1 to 32 letters, digits, '_' and '-'"
    )]
    Listener(String),
    /// A listen address is not loopback, and neither `acl.secured` nor `insecure` is set.
    #[error(
        "this name server is to listen on {0}, which other machines can reach, and it checks nobody's identity or \
         rights: add the two lines cluster_secret_file = \"FILE\" and acl.secured = true to its config, use a \
         loopback address, or allow it with insecure = true (--insecure)"
    )]
    NotLoopback(SocketAddr),
    /// `acl.secured` is set, but the name server can neither recognise nodes nor decrypt passwords.
    #[error(
        "config key acl.secured needs the brokers' keys: set cluster_secret_file, or both peer_tls and \
         acl.password_key_file"
    )]
    NoKeys,
    /// The cluster secret or a key file is unreadable or invalid.
    #[error(transparent)]
    Secret(#[from] SecretError),
    /// The keys of `[tls]` contradict each other.
    #[error(transparent)]
    Tls(#[from] TlsError),
}

impl NamesrvConfig {
    /// Returns the cluster secret from the config, its file or the environment.
    ///
    /// # Errors
    /// [`ConfigError::Secret`] if the secret cannot be read or is invalid.
    pub fn cluster_secret(&self) -> Result<Option<Secret>, ConfigError> {
        Ok(secret::cluster_secret(self.cluster_secret.as_ref(), self.cluster_secret_file.as_deref())?)
    }

    /// Checks the value ranges, listener names, listen addresses and security keys. It reads no
    /// file.
    ///
    /// # Errors
    /// The error for the first invalid key.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let range = |key, value: u64, min, max| {
            if (min..=max).contains(&value) { Ok(()) } else { Err(ConfigError::Range { key, value, min, max }) }
        };
        range("expiry_ms", self.expiry_ms, 1_000, 600_000)?;
        range("ready_max_ms", self.ready_max_ms, 0, 600_000)?;
        range("ready_min_ms", self.ready_min_ms, 0, self.ready_max_ms)?;
        range("connections_max", self.connections_max as u64, 1, 1_000_000)?;
        range("idle_ms", self.idle_ms, 1_000, 3_600_000)?;
        range("unread_bytes_max", self.unread_bytes_max as u64, 64 << 10, 1 << 30)?;
        range("inflight_bytes_max", self.inflight_bytes_max as u64, 16 << 20, 4 << 30)?;
        range("watches_max", self.watches_max as u64, 0, 10_000_000)?;
        range("members_max", self.members_max as u64, 1, 100_000)?;
        range("topics_max", self.topics_max as u64, 1, 10_000_000)?;
        let too_many = self.listeners.keys().nth(LISTENERS_MAX);
        if let Some(name) = too_many.or(self.listeners.keys().find(|name| !ListenerAddresses::is_name(name))) {
            return Err(ConfigError::Listener(name.clone()));
        }
        self.tls.as_ref().map_or(Ok(()), TlsConfig::validate)?;
        let has_secret = self.cluster_secret_file.is_some() || self.cluster_secret()?.is_some();
        let has_files = self.peer_tls.is_some() && self.acl.password_key_file.is_some();
        if self.acl.secured && !has_secret && !has_files {
            return Err(ConfigError::NoKeys);
        }
        let may_be_reached = self.insecure || self.acl.secured;
        let mut all = std::iter::once(&self.listen).chain(self.listeners.values());
        match all.find(|address| !address.ip().is_loopback() && !may_be_reached) {
            Some(address) => Err(ConfigError::NotLoopback(*address)),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An unknown key or an unusable value must fail the start, with an error that names it.
    #[test]
    fn bad_files_are_refused_by_name() {
        let load = |text: &str| -> Result<NamesrvConfig, Box<dyn std::error::Error>> {
            let config: NamesrvConfig = toml::from_str(text)?;
            config.validate()?;
            Ok(config)
        };
        assert_eq!(load("expiry_ms = 2000").unwrap().expiry_ms, 2000);
        assert!(load("expiry = 2000").unwrap_err().to_string().contains("expiry"));
        assert!(load("expiry_ms = 1").unwrap_err().to_string().contains("expiry_ms is 1: give 1000 to 600000"));
        assert!(load("listen = \"0.0.0.0:9876\"").unwrap_err().to_string().contains("insecure = true"));
        load("listen = \"0.0.0.0:9876\"\ninsecure = true").unwrap();
        load("listeners.external = \"127.0.0.1:19876\"").unwrap();
        assert!(load("listeners.external = \"0.0.0.0:19876\"").unwrap_err().to_string().contains("0.0.0.0:19876"));
        assert!(load("listeners.\"a b\" = \"127.0.0.1:1\"").unwrap_err().to_string().contains("a b"));
    }

    /// The error for an exposed listen address recommends two config lines. Both together must be
    /// accepted, and neither alone.
    #[test]
    fn a_reachable_address_needs_keys_and_checks() {
        let check = |lines: &str| {
            toml::from_str::<NamesrvConfig>(&format!("listen = \"0.0.0.0:9876\"\n{lines}")).unwrap().validate()
        };
        let (keys, secured) = ("cluster_secret_file = \"FILE\"", "acl.secured = true");
        let advice = check(keys).unwrap_err().to_string();
        assert!(advice.contains(keys) && advice.contains(secured), "{advice}");
        assert!(matches!(check(secured), Err(ConfigError::NoKeys)));
        check(&format!("{keys}\n{secured}")).unwrap();
    }

    /// An older release must be able to read a config that uses none of the security keys.
    #[test]
    fn unset_security_keys_are_not_written() {
        let text = toml::to_string(&NamesrvConfig::default()).unwrap();
        assert!(!["secret", "acl", "tls", "audit"].iter().any(|key| text.contains(key)), "{text}");
    }

    /// The default config must pass validation.
    #[test]
    fn the_default_is_valid() {
        NamesrvConfig::default().validate().unwrap();
    }
}
