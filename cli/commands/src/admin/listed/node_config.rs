//! Reads or makes the config of a node, adds a replica to it, and writes it back.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, ensure};
use clap::Args;
use ledgermq_admin::settings::OWN;
use ledgermq_bootstrap::Blueprint;
use ledgermq_bootstrap::config::{
    BrokerConfig, ConfigError, GroupConfig, LIVE_KEYS, NodeIdentity, NodeSettings, SeededConfig,
};
use ledgermq_client::{Admin, CallError};
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::settings_text::Settings;
use ledgermq_security::whole_file::{self, Readers};
use ledgermq_security::{AclConfig, Mode};
use serde_json::json;
use uuid::Uuid;

/// Node settings that are needed when the config file does not exist yet.
#[derive(Debug, Clone, Args)]
pub(crate) struct NewNode {
    /// Number of this node (used only if the config file does not exist yet). Defaults to the new
    /// replica's Raft id
    #[arg(long)]
    pub(crate) node_id: Option<u64>,
    /// Data folder of this node (used only if the config file does not exist yet)
    #[arg(long)]
    pub(crate) data_dir: Option<PathBuf>,
    /// Address to listen on for Raft traffic from other nodes (used only if the config file does
    /// not exist yet)
    #[arg(long)]
    pub(crate) raft_listen: Option<SocketAddr>,
    /// Address to listen on for health checks and metrics (used only if the config file does not
    /// exist yet)
    #[arg(long)]
    pub(crate) http_listen: Option<SocketAddr>,
    /// File with the secret that all servers of the cluster share (only for a new config file)
    #[arg(long, value_name = "FILE")]
    pub(crate) cluster_secret_file: Option<PathBuf>,
    /// Allow listening on addresses that other machines can reach, even if the cluster does not
    /// enforce access rights
    #[arg(long)]
    pub(crate) insecure: bool,
}

impl NewNode {
    /// Gives a new config, which has no group yet, the number of its node.
    pub(crate) fn number(&self, config: &mut BrokerConfig, raft_id: u64) {
        if config.groups.is_empty() {
            config.node_id = self.node_id.unwrap_or(raft_id);
        }
    }
}

/// Adds the group of `blueprint` to `config`, and creates the replica in the data folder.
pub(super) fn add_replica(
    config: &mut BrokerConfig,
    blueprint: &Blueprint,
    listen: SocketAddr,
    advertise: Option<String>,
) -> Result<()> {
    let name = &blueprint.name;
    ensure!(
        config.cluster_id == blueprint.cluster_id,
        "the config belongs to another cluster, not to the cluster of group {name}: the cluster ids differ"
    );
    ensure!(config.groups.iter().all(|group| group.name != *name), "the config already contains group {name}");
    config.groups.push(GroupConfig {
        name: name.clone(),
        id: blueprint.id,
        raft_id: blueprint.own.raft_id,
        listen,
        advertise,
        preferred_leader: blueprint.preferred_leader,
        flush: None,
        listeners: BTreeMap::new(),
        members: blueprint.members.clone(),
    });
    validate_with_new_group(config)?;
    Ok(blueprint.create(&config.data_dir)?)
}

/// Validates a node's config after a Raft group was added to it. If the config would expose an
/// unprotected address to other machines, the error also names the command-line options that secure
/// a new cluster.
fn validate_with_new_group(config: &BrokerConfig) -> Result<()> {
    config.validate().map_err(|error| {
        let is_exposed = matches!(&error, ConfigError::Conflict { second, .. } if second == "insecure");
        let options = "For a new cluster, --cluster-secret-file and --first-password-file write those lines";
        let error = if is_exposed { anyhow!("{error}. {options}") } else { error.into() };
        error.context("adding the group would make the config invalid")
    })
}

/// Stores the groups of `config` for the node whose config file is `path`: in the identity file of
/// a seeded node, or else in the config file.
pub(crate) fn save_groups(path: &Path, config: &BrokerConfig) -> Result<()> {
    let is_there = path.try_exists().context("cannot check whether the config file exists")?;
    match is_there.then(|| ledgermq_loader::load_settings(Some(path), true)).transpose()? {
        Some(NodeSettings::Seeded(seeded)) => save_identity(&seeded, config),
        _ => write_config(path, config),
    }
}

/// Stores the groups of `config` in the identity file of a seeded node.
fn save_identity(seeded: &SeededConfig, config: &BrokerConfig) -> Result<()> {
    let identity = seeded.identity_of(config, NodeIdentity::read(&config.data_dir)?.as_ref())?;
    seeded.resolve(&identity)?;
    Ok(identity.write(&config.data_dir)?)
}

/// Writes a config atomically: a crash leaves either the old file or the new one. Only the owner
/// can read a config that holds a secret.
pub fn write_config(path: &Path, config: &BrokerConfig) -> Result<()> {
    write_config_text(path, config, &toml::to_string(config).context("cannot encode the config")?)
}

/// Like [`write_config`], but writes `text`, so that the operator's comments are kept. `text` must
/// have the same secrets as `config`.
pub(crate) fn write_config_text(path: &Path, config: &BrokerConfig, text: &str) -> Result<()> {
    let readers = if *config == config.without_secrets() { Readers::Anybody } else { Readers::Owner };
    whole_file::replace(path, text, readers).with_context(|| format!("cannot write {}", path.display()))
}

/// The settings that a new node's config copies from the running cluster.
#[derive(Debug, Default)]
pub(crate) struct Inherited {
    /// The cluster's runtime settings, such as retention. They are copied so that they do not
    /// change when the new node becomes the leader.
    pub(crate) settings: Settings,
    /// The `[acl]` table with the cluster's ACL mode. If the cluster enforces rights, the new node
    /// can then listen on a public address without the `insecure` setting.
    pub(crate) acl: AclConfig,
}

impl Inherited {
    /// Fetches the settings that a new node inherits from the leader of the running Raft group
    /// `group`.
    pub(crate) async fn from_group(admin: &Admin, group: &str) -> Result<Inherited> {
        let settings = admin.settings(group).await?;
        let initial_mode = mode_or_off(admin.acl_mode().await)?;
        Ok(Inherited { settings, acl: AclConfig { initial_mode, ..AclConfig::default() } })
    }
}

/// Returns the cluster's access control mode, or `off` for a release without users. Any other
/// failure stays an error, because a wrong `off` would give the new node of a secure cluster a
/// config without access control.
fn mode_or_off(asked: Result<Mode, CallError>) -> Result<Mode> {
    match asked {
        Err(error) if error.code() == Some(ResponseCode::REQUEST_CODE_NOT_SUPPORTED) => Ok(Mode::Off),
        asked => asked.context("cannot find out whether the cluster enforces rights"),
    }
}

/// Loads the node's config. If the file does not exist, builds a new config from `args`, the
/// settings inherited from the cluster, and the defaults. [`NewNode::number`] completes it.
pub(crate) fn load_or_make(
    path: &Path,
    args: &NewNode,
    (cluster_id, cluster): (Uuid, &str),
    namesrv: &[String],
    inherited: &Inherited,
) -> Result<BrokerConfig> {
    if path.try_exists().context("cannot check whether the config file exists")? {
        if let NodeSettings::Seeded(_) = ledgermq_loader::load_settings(Some(path), true)? {
            return ledgermq_loader::load(path, args.insecure);
        }
        // A listed config is written back, so values from the environment must stay out of it.
        let mut config: BrokerConfig = ledgermq_loader::read(path)?;
        config.insecure |= args.insecure;
        config.validate()?;
        return Ok(config);
    }
    let missing = |flag: &str| format!("{} does not exist: pass {flag} to create it", path.display());
    let mut said = json!({
        "cluster": cluster,
        "cluster_id": cluster_id,
        "node_id": 0,
        "data_dir": args.data_dir.clone().with_context(|| missing("--data-dir"))?,
        "raft_listen": args.raft_listen.with_context(|| missing("--raft-listen"))?,
        "http_listen": args.http_listen.with_context(|| missing("--http-listen"))?,
        "namesrv": namesrv,
        "insecure": args.insecure,
        "cluster_secret_file": args.cluster_secret_file.as_deref().map(std::path::absolute).transpose()?,
        "acl": inherited.acl,
        "groups": [],
    });
    for key in LIVE_KEYS {
        if let Some(value) = inherited.settings.get(&format!("{OWN}{key}")) {
            // All other live settings are numbers or switches.
            let parsed = if key == "delay_levels" { Ok(value.as_str().into()) } else { serde_json::from_str(value) };
            said[key] = parsed.with_context(|| format!("cannot parse the cluster's value {value:?} for {key}"))?;
        }
    }
    serde_json::from_value(said).context("cannot build the new config")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_release_without_users_counts_as_the_mode_off() {
        let refused =
            |code| Err(CallError::Refused { addr: String::new(), code, remark: String::new(), outcome_unknown: false });
        assert_eq!(mode_or_off(Ok(Mode::Enforce)).unwrap(), Mode::Enforce);
        assert_eq!(mode_or_off(refused(ResponseCode::REQUEST_CODE_NOT_SUPPORTED)).unwrap(), Mode::Off);
        for code in [ResponseCode::NO_PERMISSION, ResponseCode::SERVICE_NOT_AVAILABLE, ResponseCode::SYSTEM_BUSY] {
            assert!(mode_or_off(refused(code)).is_err(), "{code}");
        }
    }
}
