//! Collects a node's metrics for one scrape. Each file adds the metrics of one subject.

mod accounts;
mod highest;
mod measures;
mod members;
mod placement;
mod quotas;
mod replicas;
mod store;
mod traffic;
mod transactions;

use std::sync::Arc;
use std::time::Duration;

use ledgermq_archive::store::Store;
use ledgermq_broker::connection;
use ledgermq_broker::connection::accept::ServerSettings;
use ledgermq_broker::replica::Replica;
use ledgermq_dledger::{CertificateExpiry, GroupStatus};
use ledgermq_net::http::{GroupProbe, Readiness, ReadyReport};
use ledgermq_net::metrics::{Metrics, process};
use ledgermq_security::Mode;
use ledgermq_state::store::RocksBudget;
use tokio::sync::Mutex;

use super::health::Health;

/// Longest wait for the raft loop's status of all replicas. The other metrics are worth more than
/// a scrape that times out.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// The source of a node's readiness report and metrics.
pub(super) struct Probes(pub(super) Arc<Sources>);

impl Readiness for Probes {
    async fn report(&self) -> ReadyReport {
        self.0.health.report()
    }

    fn probe(&self, probe: GroupProbe, group: &str) -> ReadyReport {
        self.0.health.probe(probe, group)
    }

    async fn metrics(&self) -> Option<Metrics> {
        Arc::clone(&self.0).collect().await
    }
}

/// The parts of a node that have metrics.
pub(super) struct Sources {
    pub(super) health: Health,
    pub(super) server: ServerSettings,
    pub(super) grpc: Arc<ledgermq_gateway::Metrics>,
    pub(super) stores: RocksBudget,
    /// The bucket or folder for backups and history.
    pub(super) archive: Option<Store>,
    pub(super) expiry: Option<CertificateExpiry>,
    /// The value of `limits.metric_series_max`.
    pub(super) series_max: usize,
    /// The time at which the node had opened its logs, in seconds since 1970.
    pub(super) started_seconds: u64,
    /// Held during a collection, so that many scrapes at once occupy only one thread.
    pub(super) turn: Arc<Mutex<()>>,
}

impl Sources {
    /// Returns the node's metrics, or `None` if the runtime shuts down.
    pub(super) async fn collect(self: Arc<Self>) -> Option<Metrics> {
        let turn = Arc::clone(&self.turn).lock_owned().await;
        let deadline = tokio::time::Instant::now() + STATUS_TIMEOUT;
        let replicas = self.health.replicas.to_vec();
        let mut statuses = Vec::new();
        for replica in &replicas {
            statuses.push(tokio::time::timeout_at(deadline, replica.log.handle.status()).await.ok().flatten());
        }
        // A collection visits every topic and offset, so it must not delay the clients' tasks.
        let collected = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            self.read(&replicas, statuses)
        });
        collected.await.ok()
    }

    fn read(&self, replicas: &[Arc<Replica>], statuses: Vec<Option<GroupStatus>>) -> Metrics {
        let statuses = replicas.iter().zip(statuses).filter_map(|(replica, status)| Some((&**replica, status?)));
        let mut metrics = process::metrics();
        self.add_node(replicas, &mut metrics);
        replicas::add(replicas, &mut metrics);
        measures::add(replicas, &mut metrics);
        members::add(&statuses.collect::<Vec<_>>(), &mut metrics);
        traffic::add(replicas, self.series_max, &mut metrics);
        transactions::add(replicas, self.series_max, &mut metrics);
        placement::add(replicas, &mut metrics);
        if let Some(archive) = &self.archive {
            store::add(archive, replicas, &mut metrics);
        }
        connection::metrics::add(&self.server, &mut metrics);
        self.grpc.add(&mut metrics);
        metrics
    }

    fn add_node(&self, replicas: &[Arc<Replica>], metrics: &mut Metrics) {
        metrics.add_birth(false);
        let crashed = replicas.iter().any(|replica| replica.log.handle.follows_crash());
        let help = "Time at which this node had recovered from a crash, a kill or a power loss, in seconds since \
            1970. It is 0 if the previous process stopped cleanly.";
        let recovered_seconds = if crashed { self.started_seconds } else { 0 };
        metrics.add_single("ledgermq_crash_recovery_timestamp_seconds", help, recovered_seconds);

        let written = self.stores.writes();
        let help = "Number of table files that the state database (RocksDB) has created for all Raft groups of this \
            node since startup.";
        metrics.add_single("ledgermq_store_files_total", help, written.files);
        let help = "Bytes that the state database (RocksDB) has written to table files for all Raft groups of this \
            node since startup.";
        metrics.add_single("ledgermq_store_written_bytes_total", help, written.bytes);

        let guard = &self.health.guard;
        let help = "1 while this node enforces the rights of users, otherwise 0.";
        metrics.add_single("ledgermq_acl_enforced", help, guard.mode() == Mode::Enforce);
        let help = "Number of the table of users that this node has in force; 0 if there is none. A node with a \
            lower number than the others has missed a change.";
        metrics.add_single("ledgermq_acl_table_number", help, guard.version().number);
        quotas::add(guard, self.series_max, metrics);
        if let Some(expiry) = &self.expiry {
            let help = "Expiry time of this node's TLS certificate for Raft traffic, in seconds since 1970. Present \
                only with peer_tls.";
            metrics.add_single("ledgermq_peer_certificate_expiry_timestamp_seconds", help, expiry.unix_seconds());
            let help = "1 while the Raft port cannot use the files of peer_tls, so that older ones stay in use, \
                otherwise 0. Present only with peer_tls.";
            metrics.add_single("ledgermq_peer_certificate_reload_failed", help, expiry.is_renewal_refused());
        }
    }
}
