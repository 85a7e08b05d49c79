//! The certificates of a local cluster, signed by its private CA.
//!
//! ```text
//! DIR/tls/ca.pem  ca-key.pem        the CA; its key stays there, so that certificates can be renewed
//! DIR/node-1/peer.pem  peer-key.pem with --tls: for the other nodes
//! DIR/tls/server.pem  server.key    with --secure: for clients
//! ```

use std::path::Path;

use anyhow::{Context, Result};
use ledgermq_bootstrap::config::PeerTlsConfig;
use ledgermq_commands::secrets::Secrets;
use ledgermq_commands::secrets::authority::{AUTHORITY, sign};

use super::plan::{Plan, node_dir};

/// Writes a new key and certificate for a node, replacing any old ones. Returns the paths for the
/// node's config.
pub(super) fn issue(dir: &Path, plan: &Plan, node: u64) -> Result<PeerTlsConfig> {
    let folder = node_dir(dir, node);
    std::fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
    let (cert, key) = (folder.join("peer.pem"), folder.join("peer-key.pem"));
    sign(dir, &[plan.raft(node).ip().to_string()], &cert, &key)?;
    Ok(PeerTlsConfig { cert, key, ca: dir.join(AUTHORITY), allow_plain: false })
}

/// Issues new certificates for all nodes (`ledgermq dev renew-tls`) and returns their number.
/// Running nodes reload them automatically.
pub(super) fn renew(dir: &Path) -> Result<usize> {
    let dir = std::fs::canonicalize(dir).with_context(|| format!("cannot use the folder {}", dir.display()))?;
    let plan = Plan::read(&dir)?.with_context(|| format!("there is no local cluster in {}", dir.display()))?;
    if Secrets(&dir).exist() {
        Secrets(&dir).certify(plan.all_hosts())?;
    } else {
        plan.node_ids().try_for_each(|node| issue(&dir, &plan, node).map(drop))?;
    }
    Ok(plan.node_ids().count())
}
