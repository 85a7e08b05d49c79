//! Protects the cluster that has written the backup, in case it still runs.

use std::sync::Arc;

use anyhow::{Result, bail, ensure};
use ledgermq_admin::as_node::NodeClient;
use ledgermq_admin::moment;
use ledgermq_admin::nodes::Asker;
use ledgermq_archive::restore::{Source, is_growing};
use ledgermq_archive::store::Store;
use ledgermq_bootstrap::config::BrokerConfig;
use ledgermq_commands::admin::own_node::dialer;
use ledgermq_commands::terminal::note;
use tokio::task::JoinSet;

const WAY_OUT: &str = "stop all its nodes, or pass --rehearsal instead of --take-over";

/// Refuses a take-over while a leader of the original answers, or writes to the store.
pub(super) async fn require_end(config: &BrokerConfig, store: &Store, sources: &[Source]) -> Result<()> {
    let client = Arc::new(NodeClient::new(&dialer(config)?, Vec::new()));
    let ask = |address: String| {
        let (client, cluster_id) = (Arc::clone(&client), sources[0].card.cluster_id.to_string());
        async move {
            let mut leaders = client.node_status(&address).await.ok()?.groups.into_iter().filter(|it| it.is_leader());
            leaders.any(|it| it.birth.is_some_and(|birth| birth.cluster_id == cluster_id)).then_some(address)
        }
    };
    let listed = client.listed_leaders(&config.namesrv, &config.cluster).await;
    let addresses = sources.iter().flat_map(|source| source.all_clients.clone()).chain(listed);
    if let Some(address) = addresses.map(ask).collect::<JoinSet<_>>().join_all().await.into_iter().flatten().next() {
        bail!("the cluster is not lost, because a leader serves at {address}: {WAY_OUT}");
    }
    note("watching the store for up to 30 s, in case the old cluster still writes");
    let now_ms = moment::now_ms().unsigned_abs();
    ensure!(
        !is_growing(store, now_ms).await?,
        "the cluster is not lost, because it still writes its backup: {WAY_OUT}"
    );
    Ok(())
}

/// Refuses a rehearsal with the original's name servers. Through them, the copy would find the
/// original's groups, and exchange users and the catalogue with them.
pub(super) async fn keep_apart(config: &BrokerConfig) -> Result<()> {
    let client = NodeClient::new(&dialer(config)?, Vec::new());
    if let Some(address) = client.listed_leaders(&config.namesrv, &config.cluster).await.first() {
        bail!(
            "a name server in the config key namesrv lists the leader {address}: give the rehearsal name servers of its own"
        );
    }
    Ok(())
}
