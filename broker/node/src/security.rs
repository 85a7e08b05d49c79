//! Sets up a node's security from its config: keys, TLS, the audit trail and access control. This
//! runs before any port is opened, so that every connection is checked.

use std::sync::Arc;

use ledgermq_bootstrap::birth;
use ledgermq_bootstrap::config::{BrokerConfig, ConfigError};
use ledgermq_broker_control::ordering::InForce;
use ledgermq_dledger::{ClusterKeys, PeerTlsFiles, SideProtocol};
use ledgermq_security::encoding::Text;
use ledgermq_security::tls::{Acceptor, Dialer, NodeKeys, PeerTlsConfig};
use ledgermq_security::{Audit, Guard, Mode, secret};

use super::error::StartError;

/// Name of the default folder of the audit trail, in the data folder.
const AUDIT_DIR: &str = "audit";

/// The parts of a node that decide who may connect and what they may do.
pub(super) struct Security {
    pub(super) in_force: InForce,
    pub(super) acceptor: Acceptor,
    pub(super) dialer: Dialer,
    /// The TLS keys of the Raft port, if they are derived from the cluster secret.
    pub(super) cluster_keys: Option<ClusterKeys>,
    /// The Raft port's keys, if they come from files.
    pub(super) peer_tls: Option<PeerTlsFiles>,
    /// Tells the seeds that ask on the Raft port that this cluster lives.
    pub(super) birth_answers: SideProtocol,
}

impl Security {
    /// Reads the secrets, the certificates and the saved access table.
    ///
    /// # Errors
    /// A file is unusable, a key is missing, or the node would accept unauthenticated clients on an
    /// address that other machines can reach.
    pub(super) fn open(config: &BrokerConfig) -> Result<Self, StartError> {
        let (node_keys, password_keys, acceptor) = config.load_keys()?;
        let audit = Audit::start(&config.audit, Some(&config.data_dir.join(AUDIT_DIR))).map_err(StartError::Audit)?;
        let guard = Arc::new(Guard::new(config.acl.initial_mode, password_keys, audit));
        let in_force = InForce::open(Arc::clone(&guard), &config.data_dir, config.cluster_id, node_keys.is_some());

        check_exposure(config, &guard, node_keys.is_some())?;
        warn_of_exposure(config, &guard, &acceptor);

        let for_raft = node_keys.as_ref().and_then(NodeKeys::for_raft);
        let cluster_keys =
            for_raft.map(|(client, server)| ClusterKeys { client, server, required: guard.enforce_flag() });
        let peer_tls = config.peer_tls.clone().map(|PeerTlsConfig { cert, key, ca, allow_plain }| {
            if allow_plain {
                tracing::warn!(
                    "Raft traffic may be plain text: remove peer_tls.allow_plain once all nodes have peer_tls"
                );
            }
            let required = if allow_plain { guard.enforce_flag() } else { Arc::new(true.into()) };
            PeerTlsFiles { cert, key, ca, required, decode: |bytes| Text::new(bytes).decoded().into_bytes() }
        });
        let secret = secret::cluster_secret(config.cluster_secret.as_ref(), config.cluster_secret_file.as_deref());
        let birth_answers = birth::answers_of_running_node(config, secret.map_err(ConfigError::from)?.as_ref());
        let dialer = Dialer::new(node_keys, guard.enforce_flag());
        Ok(Self { in_force, acceptor, dialer, cluster_keys, peer_tls, birth_answers })
    }
}

/// Refuses to accept unauthenticated clients on an address that other machines can reach.
pub(super) fn check_exposure(config: &BrokerConfig, guard: &Guard, has_node_keys: bool) -> Result<(), ConfigError> {
    // The node counts as protected if either its config or its access table says `enforce`.
    // Otherwise, after an operator switches the table to `observe`, every node would refuse to
    // restart.
    let enforces = config.acl.initial_mode == Mode::Enforce || guard.mode() == Mode::Enforce;
    config.check_exposure(has_node_keys && enforces)
}

/// Logs warnings if the node listens on an address that other machines can reach, and does not
/// enforce access control or require TLS.
fn warn_of_exposure(config: &BrokerConfig, guard: &Guard, acceptor: &Acceptor) {
    let Some((_, address)) = config.reachable_address() else { return };
    if guard.mode() != Mode::Enforce {
        let mode = guard.mode();
        tracing::warn!(%address, %mode, "anybody who can reach this node may send, consume and administer");
    } else if !acceptor.requires_tls() {
        tracing::warn!(
            %address,
            "clients may use plain text, and their signatures never expire: anybody who can read the traffic can \
             replay requests; tls.mode = \"required\" prevents that"
        );
    }
}
