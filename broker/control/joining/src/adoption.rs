//! Compares a seeded config with the listed config whose data it adopts.
//!
//! Adoption takes only the ids and the groups. A setting that was not carried over must not cost
//! messages or users.

use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use ledgermq_admin::as_node::NodeClient;
use ledgermq_admin::nodes::status_at;
use ledgermq_bootstrap::config::{BrokerConfig, reserve_bytes};
use ledgermq_dledger::fs::{Fs, OsFs};
use ledgermq_dledger::log::MetaFile;

/// Fails if a node with the config `new` must not continue with the data of `old`.
pub(crate) fn check_successor(old: &BrokerConfig, new: &BrokerConfig) -> Result<()> {
    ensure!(
        old.data_dir.is_relative() || std::path::absolute(&new.data_dir)? == old.data_dir,
        "its data_dir is {}, and this node's is {}: two nodes must never run copies of one folder. If you have moved \
         the folder, correct data_dir in the old config",
        old.data_dir.display(),
        new.data_dir.display()
    );
    ensure!(
        !old.names_secret() || new.names_secret(),
        "it has a cluster secret, without which no user can sign in: give this node the same cluster_secret_file"
    );
    let limits = [
        ("retention_ms", old.retention_ms, new.retention_ms),
        ("retention_bytes", old.retention_bytes, new.retention_bytes),
    ];
    for (key, old, new) in limits {
        // 0 means no limit.
        ensure!(
            new == 0 || (1..=new).contains(&old),
            "it has {key} = {old}, and this node's {new} would delete messages: set {key} = {old} for the first start"
        );
    }
    ensure!(
        old.retention_forced || !new.retention_forced,
        "it has retention_forced = false, and this node could delete messages: set that key for the first start"
    );
    check_reserve(old, new)
}

/// Fails if `new` keeps more disk space free than `old`, and would delete messages for it.
fn check_reserve(old: &BrokerConfig, new: &BrokerConfig) -> Result<()> {
    if !new.retention_forced || old.disk_keep_bytes == new.disk_keep_bytes {
        return Ok(());
    }
    // The default reserve depends on the segment sizes, which only the replicas know.
    let (fs, mut sizes): (Arc<dyn Fs>, _) = (Arc::new(OsFs), Vec::new());
    let dirs = old.groups.iter().map(|group| new.data_dir.join(&group.name));
    for dir in dirs.filter(|dir| !matches!(dir.try_exists(), Ok(false))) {
        let meta =
            MetaFile::peek(&fs, &dir).with_context(|| format!("cannot read the replica in {}", dir.display()))?;
        sizes.push(meta.format.segment_size);
    }
    let [kept, wanted] = [old, new].map(|config| reserve_bytes(config.disk_keep_bytes, sizes.iter().copied()));
    ensure!(
        wanted <= kept,
        "it keeps {kept} bytes of the disk free, and this node's reserve of {wanted} could delete messages: set \
         disk_keep_bytes = {} for the first start",
        old.disk_keep_bytes
    );
    Ok(())
}

/// Fails if the node of the config `old` still runs at its address. Its data folder is then a copy,
/// although it may have the same path on another machine.
pub(crate) async fn refuse_twin(old: &BrokerConfig, client: &NodeClient) -> Result<()> {
    let Some(group) = old.groups.first() else { return Ok(()) };
    let Some(own) = group.member(group.raft_id) else { return Ok(()) };
    let there = status_at(client, &group.name, &own.broker).await;
    ensure!(
        !there.is_ok_and(|status| status.replica == own.replica.to_string()),
        "the node of the config in adopt runs at {}, so this data folder is a copy, which must never run: empty the \
         folder, and let this node join",
        own.broker
    );
    Ok(())
}
