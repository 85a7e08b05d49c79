//! All peer connections of a node. The raft loop owns them, sleeps on them, and reads and writes
//! them.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::task::AbortHandle;
use uuid::Uuid;

use super::incoming::IncomingLane;
use super::link::{PAUSES, PeerHints};
use super::outgoing::OutgoingLane;
use super::poller::{Poller, SocketEvent};
use super::{LANES, link};
use crate::codec::PeerMessage;
use crate::doorbell::{Doorbell, Inbox};
use crate::inbox::LoopEvent;
use crate::log::Lineage;
use crate::peer::{Handover, Hello, Lane, LocalGroup, LocalNode, PeerCheck, TLS_REQUIRED};
use crate::program::Program;
use crate::seam::Membership;
use crate::types::{GroupId, RaftId};

/// Maximum number of incoming connections. It allows two per peer, plus two per peer that are dead
/// but not yet detected as such.
const INCOMING_MAX: usize = 256;

/// A peer node: the outgoing connections to it, and the replicas that it hosts.
struct Peer {
    /// The peer's address according to the log or the config.
    address: String,
    /// The address at which the peer was last reached.
    place: String,
    replicas: Vec<(GroupId, RaftId)>,
    lanes: [OutgoingLane; LANES],
    /// Hints for the tasks that dial this peer, such as the address that it has announced.
    news: Arc<PeerHints>,
    /// Random ID of the peer's process that dialled last. It changes at each start.
    run: Option<Uuid>,
    dialers: [AbortHandle; LANES],
}

impl Drop for Peer {
    fn drop(&mut self) {
        self.dialers.iter().for_each(AbortHandle::abort);
    }
}

/// The connection that a socket's epoll number stands for. For an outgoing connection, the number's
/// parity tells its purpose (control or bulk). Outgoing and accepted connections never share a
/// number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Socket {
    OutgoingLane(u64, Lane),
    IncomingLane(u64),
}

impl Socket {
    const INCOMING: u64 = 1 << 62;

    fn number(self) -> u64 {
        match self {
            Socket::OutgoingLane(peer, lane) => peer * LANES as u64 + lane as u64,
            Socket::IncomingLane(serial) => Socket::INCOMING + serial,
        }
    }

    fn of(number: u64) -> Socket {
        if number >= Socket::INCOMING {
            return Socket::IncomingLane(number - Socket::INCOMING);
        }
        let lane = if number % LANES as u64 == Lane::Control as u64 { Lane::Control } else { Lane::Bulk };
        Socket::OutgoingLane(number / LANES as u64, lane)
    }
}

/// All peer connections of a node, owned by the raft loop.
pub(crate) struct Links {
    local: Arc<LocalNode>,
    events: Inbox<LoopEvent>,
    runtime: tokio::runtime::Handle,
    bell: Doorbell,
    poller: Poller,
    happened: Vec<SocketEvent>,
    /// Accepted connections with buffered input left over from their last read.
    unread: Vec<u64>,
    peers: BTreeMap<u64, Peer>,
    by_replica: HashMap<(GroupId, RaftId), u64>,
    incoming: BTreeMap<u64, IncomingLane>,
    /// Next key for a peer or an accepted connection. Keys are never reused.
    next_serial: u64,
    /// Replicas to which messages may have been lost since the last [`Links::take_lost`].
    lost: Vec<(GroupId, RaftId)>,
    /// Range of reconnect pauses for dialing tasks started from now on.
    pub(super) pauses: RangeInclusive<Duration>,
}

impl Links {
    /// Creates an empty set of peer connections. The tasks that dial peers will run on `runtime`.
    ///
    /// # Errors
    /// Fails if the `epoll` instance cannot be created.
    pub(crate) fn new(
        local: Arc<LocalNode>,
        events: Inbox<LoopEvent>,
        runtime: tokio::runtime::Handle,
        bell: Doorbell,
    ) -> io::Result<Links> {
        let poller = Poller::new(bell.clone())?;
        Ok(Links {
            local,
            events,
            runtime,
            bell,
            poller,
            happened: Vec::new(),
            unread: Vec::new(),
            peers: BTreeMap::new(),
            by_replica: HashMap::new(),
            incoming: BTreeMap::new(),
            next_serial: 0,
            lost: Vec::new(),
            pauses: PAUSES,
        })
    }

    /// Adds one of this node's replicas. It can send to a peer once that connection is renewed.
    pub(crate) fn open(&mut self, ours: LocalGroup, lineage: Arc<Lineage>) {
        let group = ours.group;
        self.local.add(ours, lineage);
        self.replica_changed(group);
        // A replica learns its group's origin only during a handshake.
        let has_origin = |incoming: &&mut IncomingLane| incoming.hello().origins.iter().any(|(of, _)| *of == group);
        self.incoming.values_mut().filter(has_origin).for_each(IncomingLane::ask_to_redial);
    }

    /// Removes this node's replica of a group, and the connections that only this group uses.
    pub(crate) fn close(&mut self, group: GroupId) {
        self.local.remove(group);
        self.set_peers(group, &BTreeMap::new());
        self.lost.retain(|(of, _)| *of != group);
        self.replica_changed(group);
    }

    fn replica_changed(&mut self, group: GroupId) {
        self.peers.values_mut().flat_map(|peer| &mut peer.lanes).for_each(|lane| lane.replica_changed(group));
        self.judge_incoming();
    }

    /// Sets a group's other members and their addresses. Members that are not listed are dropped,
    /// as are the connections to a node that has no wanted replica left.
    pub(crate) fn set_peers(&mut self, group: GroupId, wanted: &BTreeMap<RaftId, String>) {
        let peers = &self.peers;
        let old = self.by_replica.iter().filter(|((of, _), _)| *of == group);
        let moved = old.filter(|((_, id), at)| wanted.get(id) != Some(&peers[at].address));
        let moved: Vec<((GroupId, RaftId), u64)> = moved.map(|(replica, at)| (*replica, *at)).collect();
        for (replica, at) in moved {
            self.by_replica.remove(&replica);
            let peer = self.peers.get_mut(&at).expect("every replica maps to a known peer");
            peer.replicas.retain(|it| *it != replica);
            if peer.replicas.is_empty() {
                self.peers.remove(&at);
            }
        }
        for (id, address) in wanted {
            let replica = (group, *id);
            if self.by_replica.contains_key(&replica) {
                continue;
            }
            let at = self.peers.iter().find(|(_, peer)| peer.address == *address).map(|(at, _)| *at);
            let at = at.unwrap_or_else(|| self.dial(address));
            self.peers.get_mut(&at).expect("the peer was just found or added").replicas.push(replica);
            self.by_replica.insert(replica, at);
            // A replica that catches up may get a former address of a peer that is connected
            // already. No further handshake would name the present address.
            let hellos = self.incoming.values().map(IncomingLane::hello);
            let mut own = hellos.filter(|hello| hello.replicas.iter().any(|(of, _, it)| (*of, *it) == replica));
            let Some(hello) = own.next_back() else { continue };
            self.peers.get_mut(&at).expect("the peer was just found or added").run.get_or_insert(hello.run_id);
            if !hello.address.is_empty() && hello.address != *address {
                self.met(group, *id, &hello.address);
            }
        }
    }

    /// Updates a group's membership, against which new and existing incoming connections are
    /// checked.
    pub(crate) fn set_membership(&mut self, group: GroupId, membership: &Arc<Membership>) {
        self.local.set_membership(group, membership);
        self.judge_incoming();
    }

    fn judge_incoming(&mut self) {
        self.incoming.retain(|_, incoming| match incoming.check_again(&self.local) {
            Ok(unknown) => {
                for (group, peer) in unknown {
                    let address = incoming.hello().address.clone();
                    // Ignore the error: sending this event fails only if the raft loop has ended.
                    let _ = self.events.try_send(LoopEvent::UnknownPeer { group, peer, address });
                }
                true
            }
            Err(reason) => {
                tracing::info!(peer = %incoming.from(), %reason, "peer connection ended");
                false
            }
        });
    }

    fn dial(&mut self, address: &str) -> u64 {
        let at = self.next_serial;
        self.next_serial += 1;
        let news: Arc<PeerHints> = Arc::default();
        let dialers = [Lane::Control, Lane::Bulk].map(|lane| {
            let (local, news) = (Arc::clone(&self.local), Arc::clone(&news));
            let task = link::run(local, at, address.to_owned(), news, lane, self.events.clone(), self.pauses.clone());
            self.runtime.spawn(task).abort_handle()
        });
        let peer = Peer {
            address: address.to_owned(),
            place: address.to_owned(),
            replicas: Vec::new(),
            lanes: Default::default(),
            news,
            run: None,
            dialers,
        };
        self.peers.insert(at, peer);
        at
    }

    /// Records that a member announced `address`, which differs from its address in the log. Tasks
    /// that reconnect to the member try the announced address. It is forgotten when the log gives
    /// the member a new one.
    pub(crate) fn met(&self, group: GroupId, id: RaftId, address: &str) {
        let at = self.by_replica.get(&(group, id));
        let Some(peer) = at.and_then(|at| self.peers.get(at)) else { return };
        for (_, said) in peer.lanes.iter().zip(&peer.news.said).filter(|(lane, _)| !lane.is_open()) {
            *said.lock() = Some(address.to_owned());
        }
    }

    /// Returns the release and data format level of a group's connected replicas. A connection from
    /// before a peer's restart may still look open, so the lowest level counts.
    pub(crate) fn programs(&self, group: GroupId) -> BTreeMap<RaftId, Program> {
        let mut programs = BTreeMap::<RaftId, Program>::new();
        for hello in self.incoming.values().filter(|incoming| incoming.hears(group)).map(IncomingLane::hello) {
            for (_, _, id) in hello.replicas.iter().filter(|(of, _, _)| *of == group) {
                if programs.get(id).is_none_or(|known| hello.program.level < known.level) {
                    programs.insert(*id, hello.program.clone());
                }
            }
        }
        programs
    }

    /// Returns the address at which a member was last reached, or its known address.
    pub(crate) fn place_of(&self, group: GroupId, id: RaftId) -> Option<String> {
        self.by_replica.get(&(group, id)).and_then(|at| self.peers.get(at)).map(|peer| peer.place.clone())
    }

    /// Sleeps until a peer socket or another thread wakes the raft loop, or the timeout expires.
    pub(crate) fn wait(&mut self, timeout: Duration) {
        let timeout = if self.unread.is_empty() { timeout } else { Duration::ZERO };
        self.poller.wait(timeout, &mut self.happened);
    }

    /// Takes over a connected socket.
    pub(crate) fn connected(&mut self, handover: Handover) {
        match handover {
            Handover::Dialled { peer: at, lane, place, dialled } => {
                // The peer was dropped meanwhile, and its dialing task has been aborted.
                let Some(peer) = self.peers.get_mut(&at) else { return };
                if place == peer.address {
                    *peer.news.said[lane as usize].lock() = None;
                }
                peer.place = place;
                let number = Socket::OutgoingLane(at, lane).number();
                let replicas = self.local.replicas();
                if let Err(error) = peer.lanes[lane as usize].connected(dialled, &replicas, number, &self.poller) {
                    self.broke(at, lane, &error);
                }
            }
            Handover::Accepted(accepted) => {
                if self.incoming.len() >= INCOMING_MAX {
                    tracing::warn!(peer = %accepted.from, limit = INCOMING_MAX, "too many peer connections");
                    return;
                }
                let serial = self.next_serial;
                self.next_serial += 1;
                let number = Socket::IncomingLane(serial).number();
                if let Err(error) = self.poller.add(&accepted.stream, number) {
                    tracing::info!(peer = %accepted.from, %error, "peer connection ended");
                    return;
                }
                self.heard_of(&accepted.hello, &accepted.peer_check);
                let incoming = IncomingLane::new(accepted);
                if incoming.holds_more() {
                    note_unread(&mut self.unread, serial);
                }
                self.incoming.insert(serial, incoming);
                // Check the incoming connections again: a group's membership may have changed since
                // the handshake was checked.
                self.judge_incoming();
            }
        }
    }

    /// Handles a peer's incoming handshake. A new process ID in it (`run_id`) shows that the peer's
    /// old process has ended, even if no connection was refused in between.
    fn heard_of(&mut self, hello: &Hello, peer_check: &PeerCheck) {
        for (group, _, id) in hello.replicas.iter().filter(|(group, _, _)| peer_check.hears(*group)) {
            let Some(at) = self.by_replica.get(&(*group, *id)) else { continue };
            let peer = self.peers.get_mut(at).expect("every replica maps to a known peer");
            peer.news.dialled.notify_waiters();
            if peer.run.replace(hello.run_id).is_some_and(|run| run != hello.run_id) {
                // Ignore the error: sending this event fails only if the raft loop has ended.
                let _ = self.events.try_send(LoopEvent::Ended { peer: *at });
            }
        }
    }

    /// Reads and writes the sockets that are ready. Votes, heartbeats and responses are handled
    /// before appends.
    pub(crate) fn receive(&mut self, mut deliver: impl FnMut(PeerMessage)) {
        let mut happened = std::mem::take(&mut self.happened);
        let again =
            |serial| SocketEvent { number: Socket::IncomingLane(serial).number(), readable: true, writable: false };
        happened.extend(self.unread.drain(..).map(again));
        for lane in [Lane::Control, Lane::Bulk] {
            for &SocketEvent { number, readable, writable } in &happened {
                match Socket::of(number) {
                    Socket::OutgoingLane(at, of) if of == lane => self.outgoing_happened(at, lane, readable, writable),
                    Socket::IncomingLane(serial) => self.incoming_happened(serial, lane, &mut deliver),
                    Socket::OutgoingLane(..) => {}
                }
            }
        }
        self.happened = happened;
        self.happened.clear();
    }

    fn outgoing_happened(&mut self, at: u64, lane: Lane, readable: bool, writable: bool) {
        let Some(peer) = self.peers.get_mut(&at) else { return };
        let outgoing = &mut peer.lanes[lane as usize];
        let mut result = if readable { outgoing.readable(&self.poller) } else { Ok(()) };
        if result.is_ok() && writable {
            result = outgoing.flush(&self.poller);
        }
        if let Err(error) = result {
            self.broke(at, lane, &error);
        }
    }

    fn incoming_happened(&mut self, serial: u64, lane: Lane, deliver: &mut impl FnMut(PeerMessage)) {
        let Some(incoming) = self.incoming.get_mut(&serial).filter(|incoming| incoming.lane() == lane) else { return };
        let Err(error) = incoming.receive(deliver) else {
            if incoming.holds_more() {
                note_unread(&mut self.unread, serial);
            }
            return;
        };
        if error.kind() != io::ErrorKind::UnexpectedEof {
            tracing::info!(peer = %incoming.from(), %error, "peer connection ended");
        }
        self.incoming.remove(&serial);
    }

    /// Queues a message on the peer's control or bulk connection for [`Links::flush`]. Returns
    /// `false` if it had to be dropped.
    pub(crate) fn send(&mut self, message: &PeerMessage) -> bool {
        let Some(&at) = self.by_replica.get(&(message.group, message.raft.to)) else { return false };
        let Some(peer) = self.peers.get_mut(&at) else { return false };
        let lane = if message.is_bulk() { Lane::Bulk } else { Lane::Control };
        let outgoing = &mut peer.lanes[lane as usize];
        let is_queued = outgoing.queue(message);
        // Many groups together could otherwise fill the queue before the socket gets a byte.
        if outgoing.fills_a_write()
            && let Err(error) = outgoing.flush_new(&self.poller)
        {
            self.broke(at, lane, &error);
        }
        is_queued
    }

    /// Writes the queued messages, as far as the sockets accept them.
    pub(crate) fn flush(&mut self) {
        self.each_lane(OutgoingLane::flush_new);
    }

    /// Disconnects peers that have stopped reading, and plaintext ones once TLS is required. Runs
    /// once per tick.
    pub(crate) fn tick(&mut self, now: Instant) {
        let requires_tls = self.local.requires_tls();
        self.each_lane(|lane, poller| {
            if requires_tls && lane.is_plain() {
                return Err(io::Error::other(TLS_REQUIRED));
            }
            lane.check_progress(now, poller)
        });
        if requires_tls && self.incoming.values().any(IncomingLane::is_plain) {
            self.judge_incoming();
        }
    }

    /// Runs `step` on every outgoing connection, and closes those on which it fails.
    fn each_lane(&mut self, step: impl Fn(&mut OutgoingLane, &Poller) -> io::Result<()>) {
        let mut broken = Vec::new();
        for (at, peer) in &mut self.peers {
            for lane in [Lane::Control, Lane::Bulk] {
                if let Err(error) = step(&mut peer.lanes[lane as usize], &self.poller) {
                    broken.push((*at, lane, error));
                }
            }
        }
        for (at, lane, error) in broken {
            self.broke(at, lane, &error);
        }
    }

    fn broke(&mut self, at: u64, lane: Lane, error: &io::Error) {
        let Some(peer) = self.peers.get_mut(&at) else { return };
        tracing::info!(peer = %peer.address, ?lane, %error, "connection to peer broke");
        peer.lanes[lane as usize].close();
        self.lost.extend(&peer.replicas);
        // Wake the raft loop, which notifies the groups in its next iteration.
        self.bell.ring();
    }

    /// Returns the replicas to which messages may have been lost since the last call.
    pub(crate) fn take_lost(&mut self) -> Vec<(GroupId, RaftId)> {
        std::mem::take(&mut self.lost)
    }

    /// Returns the replicas that a peer hosts.
    pub(crate) fn replicas_of(&self, peer: u64) -> Vec<(GroupId, RaftId)> {
        self.peers.get(&peer).map_or_else(Vec::new, |peer| peer.replicas.clone())
    }

    /// Returns the replicas of each connected peer except `peer`.
    pub(crate) fn connected_except(&self, peer: u64) -> impl Iterator<Item = &[(GroupId, RaftId)]> {
        let connected =
            self.peers.iter().filter(move |(at, it)| **at != peer && it.lanes[Lane::Control as usize].is_open());
        connected.map(|(_, it)| it.replicas.as_slice())
    }

    #[cfg(test)]
    pub(super) fn forget_incoming(&mut self) {
        self.incoming.clear();
    }

    /// Writes raw bytes to the control connection's socket, bypassing TLS.
    #[cfg(test)]
    pub(super) fn write_raw(&mut self, to: RaftId, group: GroupId, bytes: &[u8]) {
        let peer = &self.peers[&self.by_replica[&(group, to)]];
        peer.lanes[Lane::Control as usize].write_raw(bytes);
    }

    pub(crate) fn bell(&self) -> &Doorbell {
        &self.bell
    }
}

/// Adds a connection to the list of those with buffered input, unless it is already listed. Without
/// that check the list would keep growing, because a connection can be read twice in one iteration
/// of the raft loop.
fn note_unread(unread: &mut Vec<u64>, serial: u64) {
    if !unread.contains(&serial) {
        unread.push(serial);
    }
}
