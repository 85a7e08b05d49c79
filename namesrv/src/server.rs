//! The state that all connections and handlers of a name server share.
//!
//! One lock guards the route table. It is held only for table operations, never across an await.

use std::sync::atomic::AtomicU64;

use ledgermq_security::Guard;
use ledgermq_security::tls::Acceptor;
use parking_lot::RwLock;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;
use tracing::info;

use self::admission::Admission;
pub use self::figures::{BrokerName, Figures, Observer};
pub(crate) use self::peer::Peer;
use crate::config::NamesrvConfig;
use crate::kv::KvConfig;
use crate::liveness::ConnectionId;
use crate::owners::Owners;
use crate::route_table::{RouteTable, TableLimits};
use crate::succession::Succession;

pub(crate) mod admission;
mod figures;
pub(crate) mod outbox;
mod peer;

/// Bytes per semaphore permit of the memory budget for large requests.
pub(crate) const BUDGET_UNIT: usize = 1024;

/// State shared by all connections and handlers.
pub(crate) struct Server {
    pub(crate) config: NamesrvConfig,
    pub(crate) table: RwLock<RouteTable>,
    /// The key-value table that RocketMQ's tools use.
    pub(crate) kv: RwLock<KvConfig>,
    /// One permit for each further route watch (long poll) that may wait.
    pub(crate) watches: Semaphore,
    /// Memory budget for large requests, in permits of [`BUDGET_UNIT`] bytes.
    pub(crate) large_requests: Semaphore,
    started: Instant,
    stopped: watch::Receiver<bool>,
    pub(crate) admission: Admission,
    /// The rules and certificates for TLS.
    pub(crate) tls: Acceptor,
    /// The users and their rights.
    pub(crate) guard: Guard,
    /// The id of the only cluster whose table of users and rights this name server accepts, once
    /// that id is known.
    pub(crate) guarded_cluster: parking_lot::Mutex<Option<String>>,
    /// The cluster that uses each cluster name and broker name.
    pub(crate) owners: parking_lot::Mutex<Owners>,
    /// The Raft groups that have used each broker name.
    pub(crate) succession: parking_lot::Mutex<Succession>,
    pub(crate) next_connection: AtomicU64,
    /// Number of requests since the start.
    pub(crate) requests: AtomicU64,
}

impl Server {
    pub(crate) fn new(config: NamesrvConfig, tls: Acceptor, guard: Guard, stopped: watch::Receiver<bool>) -> Self {
        let limits = TableLimits {
            members_max: config.members_max,
            topics_max: config.topics_max,
            ready_max_ms: config.ready_max_ms,
        };
        Self {
            table: RwLock::new(RouteTable::new(limits, config.listeners.keys().cloned().collect())),
            kv: RwLock::default(),
            watches: Semaphore::new(config.watches_max),
            large_requests: Semaphore::new(config.inflight_bytes_max / BUDGET_UNIT),
            started: Instant::now(),
            stopped,
            admission: Admission::new(&config),
            tls,
            guard,
            guarded_cluster: parking_lot::Mutex::new(config.acl.cluster_id.map(|id| id.to_string())),
            owners: parking_lot::Mutex::new(Owners::new(&config)),
            succession: parking_lot::Mutex::new(Succession::new(config.members_max, config.expiry_ms)),
            next_connection: AtomicU64::new(1),
            requests: AtomicU64::new(0),
            config,
        }
    }

    /// Returns the milliseconds since the name server started, which the route table uses as its
    /// clock.
    pub(crate) fn now_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }

    /// Runs `change` on the route table under the write lock, passing it the current time.
    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut RouteTable, u64) -> T) -> T {
        let now_ms = self.now_ms();
        change(&mut self.table.write(), now_ms)
    }

    /// Whether brokers have had enough time to register, so that the name server may report an
    /// unknown topic as nonexistent.
    pub(crate) fn is_ready(&self, table: &RouteTable) -> bool {
        table.is_complete() && self.now_ms() >= self.config.ready_min_ms
    }

    pub(crate) fn sweep(&self) {
        for key in self.change(RouteTable::expire) {
            info!(broker_name = key.broker_name, addr = key.addr, "broker expired");
        }
    }

    pub(crate) fn lose_connection(&self, connection: ConnectionId) {
        for key in self.change(|table, _| table.lose_connection(connection)) {
            info!(broker_name = key.broker_name, addr = key.addr, "connection of a broker lost");
        }
    }

    /// Waits until the server is asked to stop.
    pub(crate) async fn stopped(&self) {
        // Ignore the error: a dropped sender of the stop signal also means stop.
        let _ = self.stopped.clone().wait_for(|stop| *stop).await;
    }
}
