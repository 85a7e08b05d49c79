//! A replica's part in its group's stable address: the clients that came through that address, and
//! what the replica knows about it.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use ledgermq_placement::StableState;
use ledgermq_protocol::stable_claim::StableClaim;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::connection::{CloseReason, Connection};

/// Time for which a member without a leader keeps its clients. An election takes less.
const ELECTION_GRACE: Duration = Duration::from_secs(3);

/// The state that the node's task for the stable address shares with handlers, probes and reports.
#[derive(Debug, Default)]
pub struct Stable {
    /// The producers and consumers that came through the stable address, by connection id.
    clients: Mutex<HashMap<u64, Arc<Connection>>>,
    /// What the replica tells the name servers.
    pub claim: watch::Sender<Option<StableClaim>>,
    /// The replica's answer to the load balancer. `None` if the group has no stable address.
    pub state: Mutex<Option<StableState>>,
    /// A host of the stable address that the node's certificates lack.
    pub uncertified_host: Mutex<Option<String>>,
    /// When the replica was last seen to know a leader.
    led_at: Mutex<Option<Instant>>,
}

impl Stable {
    /// Counts the connection of a producer or consumer, if it came through the stable address.
    pub fn note_client(&self, connection: &Arc<Connection>) {
        if connection.is_new_at_stable_address.load(Ordering::Relaxed) {
            connection.is_new_at_stable_address.store(false, Ordering::Relaxed);
            self.clients.lock().insert(connection.id(), Arc::clone(connection));
        }
    }

    /// Forgets a connection that has ended.
    pub fn drop_connection(&self, connection: &Connection) {
        self.clients.lock().remove(&connection.id());
    }

    /// Whether a client of the stable address is connected.
    pub fn has_clients(&self) -> bool {
        !self.clients.lock().is_empty()
    }

    /// Closes the connections of those clients, and returns their number.
    pub fn dismiss_clients(&self) -> usize {
        let clients = std::mem::take(&mut *self.clients.lock());
        clients.values().for_each(|connection| connection.close(CloseReason::NotLeader));
        clients.len()
    }

    /// Records whether the replica knows a leader now. Returns whether it does, or did until an
    /// election that may still run.
    pub fn note_leader(&self, knows_leader: bool) -> bool {
        let mut led_at = self.led_at.lock();
        if knows_leader {
            *led_at = Some(Instant::now());
        }
        led_at.is_some_and(|at| at.elapsed() < ELECTION_GRACE)
    }
}
