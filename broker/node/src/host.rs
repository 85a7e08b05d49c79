//! Opens and closes the replicas of a running node.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ledgermq_bootstrap::config::{BrokerConfig, GROUPS_MAX, GroupConfig};
use ledgermq_broker::connection::ticket::Ticket;
use ledgermq_broker::identity::{Identity, resolve};
use ledgermq_broker::live_list::LiveList;
use ledgermq_broker::members::MemberLinks;
use ledgermq_broker::members::hand_over::hand_over_to_any;
use ledgermq_broker::replica::Replica;
use ledgermq_broker::replica::room::Room;
use ledgermq_broker::replica::service::Stage;
use ledgermq_broker_control::ordering::Keeper;
use ledgermq_dledger::{GroupId, Groups};
use ledgermq_security::tls::Dialer;
use ledgermq_state::apply::BrokerMachine;
use ledgermq_state::stamp::BrokerStamper;
use ledgermq_state::store::RocksBudget;
use tokio::sync::{Mutex, watch};
use tokio::task::spawn_blocking;

use super::boxed::Boxed;
use super::error::StartError;
use super::hosted::{Hosted, Servers};
use super::opening::{Opened, Prepared, SharedByReplicas};
use super::stoppable::Stoppable;
use super::{leading, levels, security};

/// Longest time for which a drain waits for a replica that opens or closes. A new replica may fill
/// large segment files for so long that the node would be killed before its drain ends.
const CHANGE_WAIT_MAX: Duration = Duration::from_secs(5);

/// The handle with which a running node receives and gives up replicas. Cheap to clone.
#[derive(Clone)]
pub struct Host(pub(super) Arc<HostParts>);

/// What a node needs to run any replica.
pub(super) struct HostParts {
    /// The node's config. Its groups are those of the start.
    pub(super) config: BrokerConfig,
    pub(super) logs: Groups<BrokerStamper<Ticket>, BrokerMachine>,
    pub(super) stores: RocksBudget,
    pub(super) identities: LiveList<Identity>,
    pub(super) shared: SharedByReplicas,
    pub(super) servers: Servers,
    /// Whether the node is about to stop.
    pub(super) is_stopping: Arc<AtomicBool>,
    /// The running replicas. The lock lets one replica open or close at a time.
    pub(super) hosted: Mutex<Vec<Hosted>>,
}

impl Host {
    /// Opens a replica whose folder exists, with its ports, tasks and registrations. The work goes
    /// on if the caller drops the future.
    ///
    /// # Errors
    /// [`StartError`], whose message says how to fix the problem. The node stays as it was.
    pub fn open(&self, group: GroupConfig) -> Boxed<'static, Result<(), StartError>> {
        let parts = Arc::clone(&self.0);
        Box::pin(to_the_end(async move { parts.open(group).await }))
    }

    /// Closes the replica of the group `name`, and frees its ports and files. The caller deletes
    /// its folder, and must hold no part of the replica. The work goes on if the caller drops the
    /// future.
    ///
    /// # Errors
    /// [`StartError::NotOpen`] or [`StartError::Stopping`] if nothing was done. After any other
    /// error the replica is closed too.
    pub async fn close(&self, name: &str) -> Result<(), StartError> {
        let (parts, name) = (Arc::clone(&self.0), name.to_owned());
        to_the_end(async move { parts.close(name).await }).await
    }

    /// Returns the open replicas, including those that still copy and the removed ones.
    pub fn replicas(&self) -> Vec<Arc<Replica>> {
        self.0.shared.replicas.to_vec()
    }

    /// Returns a receiver that is notified when a replica has opened, or begins to close.
    pub fn watch_replicas(&self) -> watch::Receiver<()> {
        self.0.shared.replicas.watch()
    }

    /// Returns the configs of the open replicas.
    pub async fn groups(&self) -> Vec<GroupConfig> {
        self.0.hosted.lock().await.iter().map(|hosted| hosted.group.clone()).collect()
    }

    /// Returns the connections of the node's replica of the group `name` to the other members.
    pub fn links(&self, name: &str) -> Option<Arc<MemberLinks>> {
        let forwarder = self.0.servers.forwarders.find(|it| it.links().replica().identity().broker_name == name)?;
        Some(Arc::clone(forwarder.links()))
    }

    /// Returns the keeper of the node's table of users.
    pub fn keeper(&self) -> &Arc<Keeper> {
        &self.0.servers.keeper
    }

    /// Returns the dialer with which this node connects to other nodes.
    pub fn dialer(&self) -> &Dialer {
        &self.0.shared.dialer
    }

    /// Returns the free space on the node's disk.
    pub fn room(&self) -> &Arc<Room> {
        &self.0.shared.room
    }

    /// Limits the rate at which this node sends copies of its replicas to new members.
    pub fn set_copy_rate(&self, bytes_per_second: u64) {
        self.0.logs.set_copy_rate(bytes_per_second);
    }
}

/// Runs a change in its own task, because a cancelled change would leave half a replica.
async fn to_the_end(change: impl Future<Output = Result<(), StartError>> + Send + 'static) -> Result<(), StartError> {
    match tokio::spawn(change).await {
        Ok(result) => result,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        Err(_) => Err(StartError::Stopping),
    }
}

impl HostParts {
    async fn open(&self, group: GroupConfig) -> Result<(), StartError> {
        let mut hosted = self.hosted.lock().await;
        self.check_running()?;
        let (id, address) = (GroupId(group.id), group.advertised());
        let groups = hosted.iter().map(|hosted| hosted.group.clone()).chain([group]).collect();
        let config = BrokerConfig { groups, ..self.config.clone() };
        config.validate()?;
        security::check_exposure(&config, &self.shared.guard, self.shared.dialer.has_keys())?;
        let host = resolve(&address).await.map_err(|reason| StartError::Unresolved { address, reason })?;
        // The open stores keep their shares of memory, so a later one gets the smallest share.
        let (prepared, setup) =
            Prepared::new(&config, hosted.len(), host.into(), &self.stores.with_share_of(GROUPS_MAX))?;
        let (logs, dir) = (self.logs.clone(), setup.dir.clone());
        let opening = spawn_blocking(move || -> Result<_, StartError> {
            levels::check(&dir)?;
            Ok(logs.open(setup)?)
        });
        let handle = opening.await.expect("opening a replica does not panic on what it finds")?;
        let opened = match prepared.open(&config, handle, Stage::Arriving, &self.shared) {
            Ok(opened) => opened,
            Err(error) => return self.close_log(id).await.and(Err(error)),
        };
        tracing::info!(broker_name = opened.group.name, "replica opened");
        self.identities.add(Arc::clone(opened.replica.identity()));
        self.enlist(&opened);
        hosted.push(Hosted::start(opened, &self.servers));
        Ok(())
    }

    /// Shows a replica to the node's other replicas and node-wide tasks.
    pub(super) fn enlist(&self, opened: &Opened) {
        self.shared.replicas.add(Arc::clone(&opened.replica));
        self.fit_reserve();
    }

    async fn close(&self, name: String) -> Result<(), StartError> {
        let mut all = self.hosted.lock().await;
        self.check_running()?;
        let Some(at) = all.iter().position(|hosted| hosted.group.name == name) else {
            return Err(StartError::NotOpen { group: name });
        };
        let mut hosted = all.remove(at);
        self.step_down(&hosted.replica, "this replica closes").await;
        hosted.replica.service.advance(Stage::Closed);
        self.delist(&name);
        self.fit_reserve();
        Stoppable::stop_all(vec![&mut hosted.registrations]).await;
        Stoppable::stop_all(vec![&mut hosted.clients]).await;
        self.servers.vip_record.forget(&hosted.group).await;
        hosted.tasks.shutdown().await;
        let closed = self.close_log(GroupId(hosted.group.id)).await;
        let is_released = hosted.release().await;
        closed?;
        tracing::info!(broker_name = name, is_released, "replica closed");
        if is_released { Ok(()) } else { Err(StartError::StillInUse { group: name }) }
    }

    async fn close_log(&self, group: GroupId) -> Result<(), StartError> {
        let logs = self.logs.clone();
        Ok(spawn_blocking(move || logs.close(group)).await.expect("closing a replica does not panic")?)
    }

    /// Hands a replica's leadership over for good.
    async fn step_down(&self, replica: &Arc<Replica>, why: &str) {
        replica.draining.store(true, Ordering::Release);
        if let Some(forwarder) = self.servers.forwarders.find(|it| Arc::ptr_eq(it.links().replica(), replica)) {
            hand_over_to_any(replica, forwarder.links(), why).await;
        }
        // A replica without other members could not hand over and is still the leader, so it must
        // write its buffered consumer offsets now.
        replica.flush_all_offsets().await;
    }

    /// Takes the replica of the group `name` off all lists, which it holds itself too.
    fn delist(&self, name: &str) {
        self.servers.gateway.remove_group(name);
        self.servers.forwarders.remove(|it| it.links().replica().identity().broker_name == name);
        self.identities.remove(|identity| identity.broker_name == name);
        self.shared.replicas.remove(|replica| replica.identity().broker_name == name);
    }

    fn delist_all(&self) {
        self.identities.now().iter().for_each(|identity| self.delist(&identity.broker_name));
    }

    fn fit_reserve(&self) {
        let replicas = self.shared.replicas.now();
        self.shared.room.set_segments(replicas.iter().map(|it| it.log.handle.reader().layout().segment_size));
    }

    fn check_running(&self) -> Result<(), StartError> {
        if self.is_stopping.load(Ordering::Acquire) { Err(StartError::Stopping) } else { Ok(()) }
    }

    /// Hands all leaderships over, and forwards requests for at most `linger`.
    pub(super) async fn drain(&self, linger: Duration) {
        self.is_stopping.store(true, Ordering::Release);
        // Let a replica that is opening or closing finish first.
        drop(tokio::time::timeout(CHANGE_WAIT_MAX, self.hosted.lock()).await);
        leading::drain(&self.servers.forwarders.now(), linger).await;
    }

    /// Ends the servers and tasks of all replicas, and the server `grpc`. Returns the replicas,
    /// whose logs are still open.
    pub(super) async fn stop(&self, grpc: &mut Stoppable) -> Vec<Hosted> {
        self.is_stopping.store(true, Ordering::Release);
        let mut all = std::mem::take(&mut *self.hosted.lock().await);
        for hosted in &all {
            self.step_down(&hosted.replica, "this node stops").await;
        }
        Stoppable::stop_all(all.iter_mut().map(|hosted| &mut hosted.registrations).collect()).await;
        Stoppable::stop_all(all.iter_mut().map(|hosted| &mut hosted.clients).chain([grpc]).collect()).await;
        for hosted in &mut all {
            hosted.tasks.shutdown().await;
        }
        self.delist_all();
        all
    }
}

impl Drop for HostParts {
    fn drop(&mut self) {
        self.delist_all();
    }
}
