//! A node runs one raft loop and one peer runtime for all its groups. The node starts those
//! threads, and stops them in an order that leaves everything durable.

mod groups;
mod workers;

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::{Builder, JoinHandle};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender};
use parking_lot::Mutex;
use tokio::runtime::Runtime;
use uuid::Uuid;

use self::groups::{OpenGroups, Shared};
use crate::background::AbortOnPanic;
use crate::doorbell::{Doorbell, Inbox};
use crate::faults::Faults;
use crate::fs::Fs;
use crate::group::GroupTuning;
use crate::handle::GroupHandle;
use crate::inbox::LoopEvent;
use crate::log::meta::Meta;
use crate::log::view::LogView;
use crate::peer::handshake::GROUPS_MAX;
use crate::peer::{CertificateExpiry, ClusterKeys, LocalNode, PeerTls, PeerTlsError, PeerTlsFiles, SideProtocol};
use crate::raft_loop::{Channels, REQUESTS_MAX, RaftLoop};
use crate::replica::OpenError;
use crate::scrub::{self, Scrub, ScrubTargets};
use crate::seam::{Completions, Stamper, StateMachine};
use crate::snapshot::server::SnapshotServer;
use crate::snapshot::throttle::Throttle;
use crate::snapshot_worker::Connector;
use crate::transport::{self, Links};
use crate::types::{GroupId, RaftId};

pub use groups::{COPY_RATE_DEFAULT, COPY_RATE_MIN, Groups};

/// The settings of a node that apply to all its groups.
pub struct NodeConfig {
    /// ID of the cluster.
    pub cluster_id: Uuid,
    /// Address on which the node listens for peers.
    pub listen: SocketAddr,
    /// `host:port` at which peers reach this node.
    pub address: String,
    /// TLS certificates that all peer connections must use.
    pub peer_tls: Option<PeerTlsFiles>,
    /// TLS keys derived from the cluster's shared secret, used if `peer_tls` is not set. Without
    /// either, peer connections are plaintext.
    pub cluster_keys: Option<ClusterKeys>,
    /// A protocol of the application that shares the peer port.
    pub side_protocol: Option<SideProtocol>,
    /// The file system.
    pub fs: Arc<dyn Fs>,
    /// Settings for the background verification of logs. `None` disables it.
    pub scrub: Option<Scrub>,
    /// The node's fault injection. Any holder of a clone can inject faults.
    pub faults: Arc<Faults>,
}

/// A member of a group and the addresses of its node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberAddress {
    /// Raft ID of the member.
    pub raft_id: RaftId,
    /// `host:port` at which the member's node listens for peers. Resolved at each connection
    /// attempt.
    pub peer: String,
    /// `host:port` that is advertised to clients.
    pub client: String,
}

/// A factory for one group's `Stamper` and state machine: see [`crate::replica::open`].
pub type Layer<S, M> = Box<dyn FnMut(&Meta, &LogView) -> Result<(S, M), String> + Send>;

/// A group to run on the node. Its folder must exist ([`crate::replica::create`]).
pub struct GroupSetup<S: Stamper, M: StateMachine> {
    /// ID of the group.
    pub group: GroupId,
    /// The folder that holds this replica's log and state.
    pub dir: PathBuf,
    /// All members in the config, including this one. Addresses in the log take precedence once it
    /// has them.
    pub members: Vec<MemberAddress>,
    /// Limits and timeouts.
    pub tuning: GroupTuning,
    /// Receiver of the proposals' outcomes.
    pub completions: Box<dyn Completions<S>>,
    /// Factory for the group's `Stamper`, which turns proposals into payloads, and its state
    /// machine.
    pub layer: Layer<S, M>,
}

/// Why a node or one of its groups cannot start, or did not stop cleanly.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// A replica cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The peer port cannot be bound.
    #[error("cannot listen for peers on {address}: {source}; choose another `raft_listen`")]
    Listen {
        /// The address on which the node was configured to listen for peers.
        address: SocketAddr,
        /// The operating system's error.
        source: io::Error,
    },
    /// The peer certificates cannot be used.
    #[error(transparent)]
    PeerTls(#[from] PeerTlsError),
    /// A thread or the async runtime cannot be started.
    #[error("cannot start the threads or the networking of this Raft node: {0}")]
    Start(#[from] io::Error),
    /// The configured members do not contain this replica.
    #[error("replica {raft_id} of group {group} is not among its configured members: correct the list of members")]
    NotAMember {
        /// The Raft group whose configured members do not include this replica.
        group: GroupId,
        /// This replica's Raft ID, as stored in its folder.
        raft_id: RaftId,
    },
    /// The node already runs a replica of the group.
    #[error("this node already runs a replica of group {group}: close that replica first")]
    AlreadyOpen {
        /// The Raft group that was to be opened.
        group: GroupId,
    },
    /// The node runs no replica of the group.
    #[error("this node runs no replica of group {group}")]
    NotOpen {
        /// The Raft group that was to be closed.
        group: GroupId,
    },
    /// The peer handshake cannot name another group.
    #[error("a node can run at most {GROUPS_MAX} groups: use another node")]
    TooManyGroups,
    /// The node has stopped, so it opens and closes no group.
    #[error("the node has stopped")]
    Stopped,
    /// The node or a group stopped, but not cleanly.
    #[error("the node did not stop cleanly: {0}")]
    Stop(String),
}

/// A running node.
pub struct Node<S: Stamper, M: StateMachine> {
    groups: Groups<S, M>,
    /// The raft loop and the scrubber.
    threads: Vec<JoinHandle<()>>,
    /// Stops the scrubber when dropped.
    stop_scrub: Sender<()>,
    runtime: Runtime,
    expiry: Option<CertificateExpiry>,
}

impl<S: Stamper, M: StateMachine> Node<S, M> {
    /// Opens every group and starts serving peers. `groups` may be empty.
    ///
    /// # Errors
    /// Fails with a [`NodeError`] whose text says how to fix the problem. No thread is left
    /// running.
    pub fn start(config: NodeConfig, groups: Vec<GroupSetup<S, M>>) -> Result<(Self, Vec<GroupHandle<S>>), NodeError> {
        let listener = TcpListener::bind(config.listen)
            .and_then(|listener| listener.set_nonblocking(true).map(|()| listener))
            .map_err(|source| NodeError::Listen { address: config.listen, source })?;
        let node = Node::start_threads(config)?;
        match node.serve(listener, groups) {
            Ok(handles) => Ok((node, handles)),
            Err(error) => {
                // The first error says more than an unclean stop.
                let _ = node.stop();
                Err(error)
            }
        }
    }

    /// Starts a node that has no group and accepts no peer.
    fn start_threads(config: NodeConfig) -> Result<Self, NodeError> {
        let NodeConfig { cluster_id, address, peer_tls, cluster_keys, side_protocol, fs, scrub, faults, .. } = config;
        let started = Instant::now();
        let peer_tls = peer_tls.map(PeerTls::load).transpose()?.map(Arc::new);
        let expiry = peer_tls.as_deref().map(PeerTls::expiry);
        let local = LocalNode { side_protocol, ..LocalNode::new(cluster_id, address, Vec::new()) };
        let local = Arc::new(local.secured(peer_tls).with_cluster_keys(cluster_keys));
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("peer-io")
            .enable_io()
            .enable_time()
            .build()?;

        let bell = Doorbell::new()?;
        let (requests, requests_in) = crossbeam_channel::unbounded();
        // Sending an event must never block, so this queue has no count limit. The groups' limits
        // on unwritten and unapplied bytes bound it.
        let (events, events_in) = crossbeam_channel::unbounded();
        // The number of a node's groups bounds this queue.
        let (loop_changes, changes) = crossbeam_channel::unbounded();
        let (stop_scrub, scrub_stopped) = crossbeam_channel::bounded(0);
        let events = Inbox::new(events, bell.clone());
        let throttle = Arc::new(Throttle::new(COPY_RATE_DEFAULT));
        let told = events.clone();
        // Here and in the threads below, an event's send fails only if the raft loop has ended.
        let gives = Box::new(move |slot, peer| drop(told.try_send(LoopEvent::SnapshotRead { slot, peer })));
        let shared = Shared {
            fs,
            started,
            connect: connector(&runtime, &local),
            local: Arc::clone(&local),
            pull_turn: Arc::default(),
            snapshot_server: Arc::new(SnapshotServer::new(Arc::clone(&throttle), gives)),
            throttle: Arc::clone(&throttle),
            scrubbed: Arc::default(),
            requests: Inbox::bounded(requests, bell.clone(), REQUESTS_MAX),
            events: events.clone(),
            loop_changes: Inbox::new(loop_changes, bell.clone()),
            faults: Arc::clone(&faults),
            open: Mutex::new(Some(OpenGroups::default())),
        };

        let links = Links::new(local, events.clone(), runtime.handle().clone(), bell)?;
        let mut threads = vec![start_scrub(Arc::clone(&shared.scrubbed), scrub, scrub_stopped, events)?];
        let channels = Channels { requests: requests_in, events: events_in, changes };
        threads.push(Builder::new().name("raft-loop".into()).spawn(move || {
            let _guard = AbortOnPanic;
            let raft_loop = RaftLoop::new(channels, links, throttle, faults, started);
            raft_loop.run().unwrap_or_else(|error| fatal(&error.to_string()));
        })?);
        Ok(Node { groups: Groups(Arc::new(shared)), threads, stop_scrub, runtime, expiry })
    }

    /// Opens the first groups, and then accepts peers. An earlier handshake would reject a peer
    /// whose group is still being recovered.
    fn serve(&self, listener: TcpListener, groups: Vec<GroupSetup<S, M>>) -> Result<Vec<GroupHandle<S>>, NodeError> {
        let Shared { local, events, snapshot_server, .. } = &*self.groups.0;
        let handles = self.groups.open_together(groups, |replicas| {
            let planned = LocalNode::new(local.cluster_id, local.address.clone(), replicas);
            Ok(local.tls.iter().try_for_each(|certificates| certificates.check_host(&planned))?)
        })?;
        let _in_runtime = self.runtime.enter();
        if let Some(certificates) = local.tls.clone() {
            tokio::spawn(certificates.follow(Arc::clone(local)));
        }
        let listener = tokio::net::TcpListener::from_std(listener)?;
        tokio::spawn(transport::listen(listener, Arc::clone(local), events.clone(), Arc::clone(snapshot_server)));
        Ok(handles)
    }

    /// Returns the handle that opens and closes groups while the node runs.
    pub fn groups(&self) -> Groups<S, M> {
        self.groups.clone()
    }

    /// Returns the expiry of the peer certificate in use, or `None` without TLS.
    pub fn certificate_expiry(&self) -> Option<CertificateExpiry> {
        self.expiry.clone()
    }

    /// Stops the node: ends all messaging, syncs the logs, flushes the applied state, and records a
    /// clean shutdown in the meta files.
    ///
    /// # Errors
    /// [`NodeError::Stop`] if the shutdown was not clean. The next start then recovers as after a
    /// crash.
    pub fn stop(self) -> Result<(), NodeError> {
        /// Maximum wait for the peer runtime, so that a hanging name lookup cannot block the
        /// shutdown.
        const PEERS_END_WITHIN: Duration = Duration::from_secs(5);
        let closing = self.groups.take_all();
        // A failed send means that the thread has already ended, which the join below reports.
        let _ = self.groups.0.events.try_send(LoopEvent::Stop);
        drop(self.stop_scrub);
        for thread in self.threads {
            let name = thread.thread().name().unwrap_or_default().to_owned();
            thread.join().map_err(|_| NodeError::Stop(format!("the thread {name} panicked")))?;
        }
        // Shut the runtime down now: that closes the listener, whose address the next start needs.
        self.runtime.shutdown_timeout(PEERS_END_WITHIN);
        // Do not wait for snapshot threads. They may verify for minutes, and survive any crash.
        closing.into_iter().try_for_each(|group| group.make_durable().map(drop))
    }
}

/// Returns the function with which the node connects to a peer to download snapshot files.
fn connector(runtime: &Runtime, local: &Arc<LocalNode>) -> Connector {
    let (runtime, local) = (runtime.handle().clone(), Arc::clone(local));
    Arc::new(move |address| runtime.block_on(transport::connect_for_files(&local, address)))
}

fn start_scrub(
    logs: Arc<ScrubTargets>,
    pace: Option<Scrub>,
    stop: Receiver<()>,
    events: Inbox<LoopEvent>,
) -> io::Result<JoinHandle<()>> {
    let report = move |slot, run| drop(events.try_send(LoopEvent::Damaged { slot, run }));
    Builder::new().name("scrub".into()).spawn(move || scrub::run(&logs, pace, &stop, report))
}

/// Aborts the process before another message is sent. No cleanup runs, because recovery relies only
/// on durable data.
fn fatal(reason: &str) -> ! {
    tracing::error!(%reason, "stopping at once");
    std::process::abort()
}
