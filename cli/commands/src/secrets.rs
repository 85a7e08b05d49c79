//! The files that make a cluster secure, for clusters whose processes can all read one folder:
//! `ledgermq dev --secure` and `ledgermq admin birth --secrets`.
//!
//! ```text
//! FOLDER/cluster-secret     identifies the nodes to each other, and encrypts the passwords
//! FOLDER/credentials.toml   the first user, for the nodes and for tools
//! FOLDER/namesrv.toml       config of the name servers
//! FOLDER/tls/               a CA, and the certificate that all servers show to clients
//! ```
//! The folder with the secrets lies outside the nodes' data folders, so that a copy of a node's
//! data reveals no password.

pub mod authority;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use ledgermq_bootstrap::config::{BrokerConfig, group_name};
use ledgermq_security::tls::{TlsConfig, TlsMode};
use ledgermq_security::{Mode, secret};
use uuid::Uuid;

use crate::identity::{self, CredentialsFile};

/// Name of the first user, who is a Super user.
pub const FIRST_USER: &str = "admin";

/// The folder with a cluster's secrets.
#[derive(Debug, Clone, Copy)]
pub struct Secrets<'a>(pub &'a Path);

impl Secrets<'_> {
    /// Whether the cluster's secrets have been generated. Also true if the folder is unreadable, so
    /// that a secret in use is never overwritten.
    pub fn exist(self) -> bool {
        self.cluster_secret().try_exists().unwrap_or(true)
    }

    /// Generates the CA, the first user's password and the cluster secret. The cluster secret is
    /// written last, because its file marks the secrets as complete.
    pub fn draw(self) -> Result<()> {
        authority::create_authority(self.0)?;
        let user = CredentialsFile::new(FIRST_USER, secret::draw());
        let credentials = CredentialsFile { tls_ca: Some(authority::AUTHORITY.into()), ..user };
        let text = toml::to_string(&credentials).context("cannot encode the credentials")?;
        authority::write_private(&self.credentials(), &text)?;
        authority::write_private(&self.cluster_secret(), secret::draw().expose())
    }

    /// Writes a new TLS server certificate that is valid for `hosts` and for loopback.
    pub fn certify(self, hosts: impl IntoIterator<Item = String>) -> Result<()> {
        let mut hosts = Vec::from_iter(["127.0.0.1", "localhost"].map(str::to_owned).into_iter().chain(hosts));
        hosts.sort_unstable();
        hosts.dedup();
        let (cert, key) = self.server_files();
        authority::sign(self.0, &hosts, &cert, &key)
    }

    /// Changes a node's `config` so that it uses the secrets in this folder and enforces rights
    /// from its first start. Keeps a TLS certificate that the config already names.
    pub(crate) fn secure(self, config: &mut BrokerConfig) {
        config.cluster_secret_file = Some(self.cluster_secret());
        config.acl.initial_mode = Mode::Enforce;
        config.acl.first_password_file = Some(self.credentials());
        config.acl.ordering_group = config.groups.iter().map(|group| group.name.clone()).min();
        let tls = config.tls.get_or_insert_default();
        if tls.cert.is_none() {
            let (cert, key) = self.server_files();
            (tls.cert, tls.key) = (Some(cert), Some(key));
        }
    }

    /// Returns the keys of a seeded config that make a node use the secrets in this folder, and
    /// enforce rights from its first start. `mode` is the TLS mode for clients.
    pub fn node_keys(self, mode: TlsMode) -> serde_json::Value {
        let (cert, key) = self.server_files();
        serde_json::json!({
            "insecure": false,
            "cluster_secret_file": self.cluster_secret(),
            "acl": {
                "initial_mode": Mode::Enforce,
                "first_password_file": self.credentials(),
                "ordering_group": group_name(0),
            },
            "tls": { "mode": mode, "cert": cert, "key": key },
        })
    }

    /// Writes the name servers' config for a secure cluster. The TLS settings are copied from the
    /// node config `like`.
    pub fn configure_namesrvs(self, like: &BrokerConfig) -> Result<()> {
        self.write_namesrv_config(Some(like.cluster_id), like.tls.as_ref())
    }

    /// Writes the name servers' config. A cluster has no id until its nodes have founded it.
    pub fn write_namesrv_config(self, cluster_id: Option<Uuid>, tls: Option<&TlsConfig>) -> Result<()> {
        // Write only the keys that secure the name servers. All other keys then follow the defaults
        // of whichever release reads the file.
        let mut keys = serde_json::json!({ "cluster_secret_file": self.cluster_secret(), "acl": { "secured": true } });
        if let Some(cluster_id) = cluster_id {
            keys["acl"]["cluster_id"] = serde_json::json!(cluster_id);
        }
        if let Some(tls) = tls {
            keys["tls"] = serde_json::json!(tls);
        }
        let text = toml::to_string(&keys).context("cannot encode the config of the name servers")?;
        authority::write_private(&self.namesrv_config(), &text)
    }

    /// Path of the name servers' config.
    pub fn namesrv_config(self) -> PathBuf {
        self.0.join("namesrv.toml")
    }

    /// Path of the first user's credentials file.
    pub fn credentials(self) -> PathBuf {
        self.0.join(identity::FILE_NAME)
    }

    fn cluster_secret(self) -> PathBuf {
        self.0.join("cluster-secret")
    }

    /// Paths of the servers' certificate and its key.
    fn server_files(self) -> (PathBuf, PathBuf) {
        (self.0.join("tls/server.pem"), self.0.join("tls/server.key"))
    }
}
