//! Keeps the access table (users, policies and mode) the same on all nodes.
//!
//! One Raft group, called the ordering group, creates and numbers all versions of the access table.
//! All other groups and servers copy whole tables, and accept only a higher version. Copies may
//! therefore arrive late, twice or in any order. See docs/internals/security.md.
//! The same group numbers the changes of the catalogue (`catalogue`, `poll`).
//!
//! ```text
//! change --> order: the ordering group's log --+--> in_force: the node's file, then its Guard
//!                                              |         ^                 |
//!            exchange: other nodes, name servers <-------+                 v
//!                                                          follow: the logs of the other groups
//! ```

mod catalogue;
mod exchange;
mod file;
mod follow;
mod in_force;
mod order;
mod ordering;
mod peers;
mod poll;

use std::sync::Arc;

use ledgermq_security::{AclConfig, Guard, Mode};

pub use self::catalogue::{Comparison, Copier};
pub use self::exchange::Exchange;
pub use self::in_force::InForce;
pub(crate) use self::order::{Author, Ordered};
pub(crate) use self::ordering::Errand;
pub use self::peers::Peers;
pub use self::poll::Answer as CatalogueAnswer;
use crate::live_list::LiveList;
use crate::replica::Replica;

/// Keeps a node's access table current, and makes changes to it if the node leads the Raft group
/// responsible for them.
pub struct Keeper {
    exchange: Arc<Exchange>,
    /// All replicas of the node.
    replicas: LiveList<Replica>,
    config: AclConfig,
    /// Serializes changes to the access table: held from reading the table until the changed one is
    /// in force. Otherwise two changes would get the same version.
    turn: tokio::sync::Mutex<()>,
    hearsay: parking_lot::Mutex<poll::Hearsay>,
}

impl Keeper {
    /// Creates the keeper for the replicas of a node.
    pub fn new(exchange: Arc<Exchange>, replicas: LiveList<Replica>, config: AclConfig) -> Arc<Self> {
        Arc::new(Self { exchange, replicas, config, turn: tokio::sync::Mutex::default(), hearsay: Default::default() })
    }

    pub(crate) fn guard(&self) -> &Arc<Guard> {
        self.exchange.in_force.guard()
    }

    pub(crate) fn exchange(&self) -> &Arc<Exchange> {
        &self.exchange
    }

    pub(crate) fn peers(&self) -> &Peers {
        &self.exchange.peers
    }

    pub(crate) fn replicas(&self) -> Vec<Arc<Replica>> {
        self.replicas.to_vec()
    }

    /// Returns this node's replica of `group`, if it leads and serves.
    pub(crate) fn leader_of(&self, group: &str) -> Option<Arc<Replica>> {
        self.replicas.find(|replica| replica.identity().broker_name == group && replica.serves())
    }
}

/// Returns the reason why this node's access control refuses every user, or `None` if it does not.
/// Such a node is not ready, and should not lead.
pub fn lockout(guard: &Guard) -> Option<&'static str> {
    if !guard.is_ready() {
        return Some("this node waits for the table of users");
    }
    let status = (guard.mode() == Mode::Enforce).then(|| guard.status(true))?;
    (status.unreadable_passwords == status.users)
        .then_some("this node cannot decrypt any password: check cluster_secret and acl.password_key_file")
}
