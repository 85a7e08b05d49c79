//! Builds a node's settings from its sources, and shows them for `--check-config`.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow};
use ledgermq_broker::config::{BrokerConfig, ConfigError, NodeSettings, SeedKeys};
use toml::{Table, Value};
use uuid::Uuid;

use super::key_files::check_files;
use super::show::CheckArgs;
use super::sources::{Sources, place};
use super::variables::{CONFIG_VARIABLE, Server};

/// The keys of a group that birth decides.
const BORN_GROUP_KEYS: [&str; 5] = ["name", "id", "raft_id", "preferred_leader", "members"];

/// Returns the node's config file: the one that an option names, or else `LEDGERMQ_CONFIG`.
pub(crate) fn node_file(named: Option<&Path>) -> Option<PathBuf> {
    let of_variable = || std::env::var_os(CONFIG_VARIABLE).filter(|path| !path.is_empty()).map(PathBuf::from);
    named.map(Path::to_owned).or_else(of_variable)
}

impl Sources {
    /// Builds and validates a node's settings.
    pub(crate) fn node_settings(&self) -> Result<NodeSettings> {
        NodeSettings::from_table(self.table().clone(), self.path()).map_err(|error| match error {
            ConfigError::Parse { .. } => self.parse_node().err().unwrap_or_else(|| error.into()),
            ConfigError::Missing { key, .. } if self.path().is_none() => {
                anyhow!("{error}. Name a config file with --config, or set {}", Server::Broker.variable(key))
            }
            error => self.locate(error),
        })
    }

    /// Parses a node's keys again, for an error that names the line or the variable.
    fn parse_node(&self) -> Result<()> {
        let mut shared = self.table().clone();
        if self.has("seeds") {
            let own: Table = SeedKeys::NAMES.iter().filter_map(|key| shared.remove_entry(*key)).collect();
            self.parse_table::<SeedKeys>(own)?;
            shared.insert("cluster_id".to_owned(), Uuid::nil().to_string().into());
            shared.insert("node_id".to_owned(), 1.into());
            shared.insert("groups".to_owned(), Value::Array(Vec::new()));
        }
        self.parse_table::<BrokerConfig>(shared).map(drop)
    }

    /// Checks the files that a node's settings name, and prints the effective values.
    pub(crate) fn check_node(&self, args: &CheckArgs, settings: &NodeSettings) -> Result<()> {
        check_files(settings.shared()).map_err(|error| self.locate(error))?;
        let mut effective = Value::from(settings.to_table().context("cannot encode the config")?);
        let mut born = Vec::new();
        if let NodeSettings::Seeded(_) = settings
            && let Some(config) = settings.config().map_err(|error| self.locate(error))?
        {
            *place(&mut effective, "cluster_id") = config.cluster_id.to_string().into();
            *place(&mut effective, "node_id") = Value::try_from(config.node_id)?;
            *place(&mut effective, "groups") = Value::try_from(&config.groups)?;
            born = vec!["cluster_id".to_owned(), "node_id".to_owned()];
            born.extend((0..config.groups.len()).flat_map(|n| BORN_GROUP_KEYS.map(|key| format!("groups[{n}].{key}"))));
        }
        add_derived_defaults(settings.shared(), &mut effective)?;
        self.show(args, &effective, &born.iter().map(String::as_str).collect::<Vec<_>>())
    }
}

/// Adds the defaults that follow from other keys.
fn add_derived_defaults(config: &BrokerConfig, effective: &mut Value) -> Result<()> {
    if let Some(address) = config.grpc_listen() {
        *place(effective, "grpc.listen") = address.to_string().into();
    }
    if let Some(tls) = &config.tls {
        *place(effective, "tls.mode") = Value::try_from(tls.mode())?;
        *place(effective, "tls.client_certificates") = Value::try_from(tls.client_certificates())?;
    }
    Ok(())
}
