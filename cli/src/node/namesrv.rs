//! Derives the settings of a machine's name server from the config of the node on that machine.

use std::net::SocketAddr;

use anyhow::{Context, Result};
use ledgermq_bootstrap::birth;
use ledgermq_bootstrap::config::{NAMESRV_PORT, NodeIdentity, NodeSettings, SeededConfig};
use ledgermq_namesrv::{NamesrvAclConfig, NamesrvConfig};
use ledgermq_security::Mode;
use uuid::Uuid;

/// The port for a name server's probes and metrics.
const HTTP_PORT: u16 = 9_878;

/// Returns the name server's keys that follow from a node's settings, each as a dotted key with
/// its value.
pub(crate) fn namesrv_keys(settings: &NodeSettings) -> Result<Vec<(String, toml::Value)>> {
    let node = settings.shared();
    let cluster_id = match settings {
        NodeSettings::Listed(config) => Some(config.cluster_id),
        NodeSettings::Seeded(seeded) => born_cluster(seeded),
    };
    let secured = node.acl.initial_mode == Mode::Enforce;
    let config = NamesrvConfig {
        listen: SocketAddr::new(node.groups[0].listen.ip(), NAMESRV_PORT),
        http_listen: Some(SocketAddr::new(node.http_listen.ip(), HTTP_PORT)),
        insecure: node.insecure,
        cluster_secret: node.cluster_secret.clone(),
        cluster_secret_file: node.cluster_secret_file.clone(),
        cluster_ids: cluster_id.map(|id| (node.cluster.clone(), id)).into_iter().collect(),
        acl: NamesrvAclConfig {
            secured,
            cluster_id: cluster_id.filter(|_| secured),
            password_key_file: node.acl.password_key_file.clone(),
        },
        tls: node.tls.clone(),
        peer_tls: node.peer_tls.clone(),
        ..NamesrvConfig::default()
    };
    let table_of = |config| toml::Table::try_from(config).context("cannot derive the name server's settings");
    let (table, defaults) = (table_of(config)?, table_of(NamesrvConfig::default())?);
    let mut keys = Vec::new();
    for (key, value) in table.into_iter().filter(|(key, value)| defaults.get(key) != Some(value)) {
        match value {
            toml::Value::Table(inner) => keys.extend(inner.into_iter().map(|(name, it)| (format!("{key}.{name}"), it))),
            value => keys.push((key, value)),
        }
    }
    Ok(keys)
}

/// Returns the id of the cluster to which a seeded node belongs. The name server needs no data
/// disk, so the mark answers while that disk is missing or in trouble.
fn born_cluster(seeded: &SeededConfig) -> Option<Uuid> {
    match NodeIdentity::read(&seeded.shared.data_dir) {
        Ok(Some(identity)) => return Some(identity.cluster_id),
        Ok(None) => {}
        Err(error) => tracing::warn!(%error, "this name server takes its cluster's id from the birth mark"),
    }
    birth::marked_cluster(&seeded.birth_mark_file)
        .inspect_err(|error| tracing::warn!(%error, "this name server serves the first cluster that registers"))
        .unwrap_or_default()
}
