//! Opens the node's store for backups and history.
//!
//! The first start with a store must reach it, so that a wrong config shows at once. The node then
//! notes the store's address in its data folder. Later starts neither wait for that store nor claim
//! it again: an outage must not stop the node, and an empty mount point must not become the store.

use std::path::Path;
use std::time::Duration;

use ledgermq_archive::store::{ClaimError, Store};
use ledgermq_bootstrap::config::{BrokerConfig, NodeSettings};
use ledgermq_security::whole_file::{self, Readers};
use tokio::task::JoinSet;
use uuid::Uuid;

use super::error::StartError;

/// Name of the file with the address of the store that this node has reached before.
const KNOWN_STORE_FILE: &str = "store.known";

/// Pause between two looks at a store that was unusable at the start.
const RETRY_PAUSE: Duration = Duration::from_secs(30);

const UNUSABLE: &str = "the object store is unusable: this node can serve, but its backups and history must wait";

/// Checks the store for `--check-config`, and writes nothing.
///
/// # Errors
/// The store is new to this node, and is unusable or belongs to another cluster.
pub async fn check_store(settings: &NodeSettings) -> Result<(), StartError> {
    let Some(store) = settings.shared().store.as_ref().map(Store::open).transpose()? else { return Ok(()) };
    let cluster = settings.config()?.map(|config| config.cluster_id);
    match store.verify_claim(cluster.unwrap_or_default()).await {
        // The systemd unit runs this check before each start, and gives up if the check fails.
        Err(error) if is_known(settings.shared(), &store) => {
            tracing::warn!(%error, "{UNUSABLE}");
            Ok(())
        }
        Err(ClaimError::Unclaimed { .. }) => Ok(()),
        Err(ClaimError::Foreign { store, owner }) if cluster.is_none() => {
            tracing::warn!(store, %owner, "a cluster owns the store: this node must join or restore that cluster");
            Ok(())
        }
        verdict => Ok(verdict?),
    }
}

/// Returns the config's store, bound to the node's cluster.
pub(super) async fn open(config: &BrokerConfig, tasks: &mut JoinSet<()>) -> Result<Option<Store>, StartError> {
    let Some(store) = config.store.as_ref().map(Store::open).transpose()? else { return Ok(None) };
    let cluster = config.cluster_id;
    if !is_known(config, &store) {
        // A node without replicas joins a running cluster. If that node finds no claim, its folder
        // is probably not the cluster's.
        match if config.groups.is_empty() { store.verify_claim(cluster).await } else { store.claim(cluster).await } {
            Ok(()) | Err(ClaimError::Unclaimed { .. }) => {}
            Err(error) => return Err(error.into()),
        }
        remember(&config.data_dir, &store)?;
    }
    tasks.spawn(warn_until_usable(store.clone(), cluster));
    Ok(Some(store.for_cluster(cluster)))
}

/// Notes that the node in `data_dir` has reached this store.
pub(super) fn remember(data_dir: &Path, store: &Store) -> Result<(), StartError> {
    whole_file::replace(&data_dir.join(KNOWN_STORE_FILE), store.address(), Readers::Anybody)
        .map_err(|error| StartError::DataDir { path: data_dir.to_owned(), error })
}

fn is_known(config: &BrokerConfig, store: &Store) -> bool {
    std::fs::read_to_string(config.data_dir.join(KNOWN_STORE_FILE)).is_ok_and(|known| known == store.address())
}

async fn warn_until_usable(store: Store, cluster: Uuid) {
    while let Err(error) = store.verify_claim(cluster).await {
        tracing::warn!(%error, "{UNUSABLE}");
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    tracing::info!(store = store.address(), "the object store is usable");
}
