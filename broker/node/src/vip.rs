//! Serves a node's [VIP ports](ledgermq_bootstrap::config::vip).
//!
//! No config lists the VIP ports, so another process may need one. A node therefore binds them
//! last, and skips any that is in use.
//!
//! Another member on the same host may also need such a port. So on its first start, a node waits
//! until those members are running. It then records its VIP ports in a file in the data folder, and
//! later starts do not wait.

use std::collections::BTreeSet;
use std::net::{SocketAddr, UdpSocket};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ledgermq_bootstrap::config::vip::{ADVICE, FILE_NAME, address_of, read_reserved, write_reserved};
use ledgermq_bootstrap::config::{BrokerConfig, GroupConfig};
use ledgermq_broker::connection::accept::{ServerSettings, serve};
use ledgermq_broker::identity::Identity;
use ledgermq_broker_server::dispatch::Dispatch;
use tokio::net::{TcpStream, lookup_host};
use tokio::sync::{Mutex, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::port::{BACKLOG, bind};

/// Interval at which the other members on this host are probed, to decide whether this node may
/// bind a VIP port.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// Timeout for resolving a name or connecting to a member on this host.
const LOOK_TIMEOUT: Duration = Duration::from_secs(2);

/// The VIP port of one client listener, which shares that listener's handlers and limits.
struct VipPort {
    address: SocketAddr,
    settings: ServerSettings,
    dispatch: Arc<Dispatch>,
}

/// The node's file of VIP ports, which all its replicas share.
pub(super) struct VipRecord {
    data_dir: PathBuf,
    /// The VIP addresses that the file listed at startup.
    reserved: BTreeSet<SocketAddr>,
    /// The addresses that the file should list, and those that it lists.
    addresses: Mutex<[BTreeSet<SocketAddr>; 2]>,
}

impl VipRecord {
    /// Reads the file. Its next version will lack the addresses that `config` does not use.
    pub(super) fn read(config: &BrokerConfig) -> Self {
        let reserved = read_reserved(&config.data_dir);
        let used = config.groups.iter().filter(|_| config.vip_channel).flat_map(addresses_of);
        let wanted = used.filter(|address| reserved.contains(address)).collect();
        Self { data_dir: config.data_dir.clone(), addresses: Mutex::new([wanted, reserved.clone()]), reserved }
    }

    /// Removes the addresses of a closed replica.
    pub(super) async fn forget(&self, group: &GroupConfig) {
        self.change(|wanted| addresses_of(group).for_each(|address| _ = wanted.remove(&address))).await;
    }

    async fn change(&self, change: impl FnOnce(&mut BTreeSet<SocketAddr>)) {
        let [wanted, written] = &mut *self.addresses.lock().await;
        change(wanted);
        if wanted != written {
            written.clone_from(wanted);
            let (data_dir, open) = (self.data_dir.clone(), wanted.clone());
            if let Ok(Err(error)) = tokio::task::spawn_blocking(move || write_reserved(&data_dir, &open)).await {
                tracing::warn!(%error, "cannot write {FILE_NAME}: the next start waits for the members of this host");
            }
        }
    }
}

fn addresses_of(group: &GroupConfig) -> impl Iterator<Item = SocketAddr> {
    group.binds().filter_map(|(_, listen)| address_of(listen))
}

/// The VIP ports of one replica.
pub(super) struct VipPorts {
    record: Arc<VipRecord>,
    namesrvs: Vec<String>,
    is_wanted: bool,
    /// All VIP addresses of the replica, served or not.
    own: BTreeSet<SocketAddr>,
    /// VIP ports that are not bound yet, because another process on this host may need them.
    doubtful: Vec<VipPort>,
    open: BTreeSet<SocketAddr>,
    servers: JoinSet<()>,
    stop: watch::Receiver<bool>,
}

impl VipPorts {
    /// Creates the set of VIP ports, with none open yet.
    pub(super) fn new(config: &BrokerConfig, record: Arc<VipRecord>, stop: watch::Receiver<bool>) -> Self {
        Self {
            record,
            namesrvs: config.namesrv.clone(),
            is_wanted: config.vip_channel,
            own: BTreeSet::new(),
            doubtful: Vec::new(),
            open: BTreeSet::new(),
            servers: JoinSet::new(),
            stop,
        }
    }

    /// Adds the VIP port of a listener. All configured ports of the node must already be listening,
    /// so that no VIP port can displace one.
    pub(super) fn add(&mut self, listen: SocketAddr, settings: ServerSettings, dispatch: Arc<Dispatch>) {
        let Some(address) = address_of(listen).filter(|_| self.is_wanted) else { return };
        let port = VipPort { address, settings, dispatch };
        self.own.insert(address);
        if self.record.reserved.contains(&address) {
            self.take(port);
        } else if let Err(error) = bind(address) {
            // Warn now that the VIP port is not served. The next attempt to bind it comes only once
            // the other members on this host run, which may never happen.
            warn_of(address, error);
        } else {
            self.doubtful.push(port);
        }
    }

    /// Binds the remaining VIP ports once no other member on this host can need them. Returns when
    /// the replica closes and all connections have ended.
    pub(super) async fn run(mut self, identities: Vec<Arc<Identity>>) {
        let mut stop = self.stop.clone();
        tokio::select! {
            () = self.take_doubtful(&identities) => {}
            _ = stop.wait_for(|stop| *stop) => {}
        }
        while self.servers.join_next().await.is_some() {}
    }

    async fn take_doubtful(&mut self, identities: &[Arc<Identity>]) {
        let mut ports = Vec::new();
        for port in std::mem::take(&mut self.doubtful) {
            match namesrv_at(port.address.port(), &self.namesrvs, identities).await {
                Some(namesrv) => warn_of(port.address, format_args!("the name server {namesrv} needs it")),
                None => ports.push(port),
            }
        }
        if !ports.is_empty() {
            wait_for_members(identities).await;
        }
        for port in ports {
            self.take(port);
        }
        let update = |wanted: &mut BTreeSet<SocketAddr>| {
            wanted.retain(|address| !self.own.contains(address));
            wanted.extend(&self.open);
        };
        self.record.change(update).await;
    }

    fn take(&mut self, VipPort { address, settings, dispatch }: VipPort) {
        match bind(address).and_then(|socket| socket.listen(BACKLOG)) {
            Ok(listener) => {
                self.servers.spawn(serve(listener, settings, dispatch, self.stop.clone()));
                self.open.insert(address);
            }
            Err(error) => warn_of(address, error),
        }
    }
}

fn warn_of(address: SocketAddr, reason: impl std::fmt::Display) {
    tracing::warn!("the VIP port {address} is not served: {reason}. {ADVICE}");
}

/// Returns the configured name server that uses this port on this host, if any.
async fn namesrv_at<'a>(port: u16, namesrvs: &'a [String], identities: &[Arc<Identity>]) -> Option<&'a str> {
    for namesrv in namesrvs {
        if namesrv.ends_with(&format!(":{port}")) && is_on_this_host(namesrv, identities).await {
            return Some(namesrv);
        }
    }
    None
}

/// Waits until all other members on this host are running.
async fn wait_for_members(identities: &[Arc<Identity>]) {
    let mut awaited = None;
    while let Some(member) = absent_member(identities).await {
        if awaited.as_ref() != Some(&member) {
            tracing::info!("the VIP ports stay closed until the member {member} runs: it may need them. {ADVICE}");
            awaited = Some(member);
        }
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
}

/// Returns the client address of a member on this host that is not running, if any. A node opens
/// its client port last, so a member that accepts connections there has already bound all its
/// ports.
async fn absent_member(identities: &[Arc<Identity>]) -> Option<String> {
    for identity in identities {
        for raft_id in identity.members.ids().into_iter().filter(|id| *id != identity.raft_id) {
            let Some(address) = identity.address_of(raft_id) else { continue };
            if is_on_this_host(&address, identities).await
                && !matches!(timeout(LOOK_TIMEOUT, TcpStream::connect(&address)).await, Ok(Ok(_)))
            {
                return Some(address);
            }
        }
    }
    None
}

/// Whether a `host:port` names the host that this node advertises, or an address of this machine.
async fn is_on_this_host(address: &str, identities: &[Arc<Identity>]) -> bool {
    if identities.iter().any(|identity| host(&identity.advertised) == host(address)) {
        return true;
    }
    let Ok(Ok(mut found)) = timeout(LOOK_TIMEOUT, lookup_host(address)).await else { return false };
    // Test whether the IP address belongs to this machine by trying to bind it.
    found.any(|address| UdpSocket::bind((address.ip(), 0)).is_ok())
}

fn host(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}
