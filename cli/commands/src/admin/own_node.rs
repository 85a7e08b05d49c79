//! Reaches the node on this machine with the keys that its config names.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result};
use ledgermq_admin::as_node::AsNode;
use ledgermq_bootstrap::config::BrokerConfig;
use ledgermq_security::secret;
use ledgermq_security::tls::{Dialer, Fallback, NodeKeys};

/// Connects to the running node that has this config file, with that node's own keys.
pub(super) async fn connect(path: &Path) -> Result<AsNode> {
    // This command opens no ports, so it accepts a config that needs `broker --insecure`.
    let config = ledgermq_loader::load(path, true)?;
    let group = config.groups.first().with_context(|| {
        format!("the node of {} holds no replica: run this beside a node that does", path.display())
    })?;
    let address = reachable(group.listen).to_string();
    AsNode::open(&address, &dialer(&config)?, Fallback::Never).await.with_context(|| {
        format!("cannot connect to the node of {} at {address}: it must run on this machine", path.display())
    })
}

/// Returns a dialer with the keys of the node that has this config.
pub fn dialer(config: &BrokerConfig) -> Result<Dialer> {
    let secret = secret::cluster_secret(config.cluster_secret.as_ref(), config.cluster_secret_file.as_deref())?;
    let keys = NodeKeys::new(config.peer_tls.as_ref(), secret.as_ref().map(|it| it.expose().as_bytes()))?;
    Ok(Dialer::new(keys, Arc::default()))
}

/// Returns the address at which a listener is reached from its own machine.
fn reachable(listen: SocketAddr) -> SocketAddr {
    match listen {
        _ if !listen.ip().is_unspecified() => listen,
        SocketAddr::V4(_) => (Ipv4Addr::LOCALHOST, listen.port()).into(),
        SocketAddr::V6(_) => (Ipv6Addr::LOCALHOST, listen.port()).into(),
    }
}
