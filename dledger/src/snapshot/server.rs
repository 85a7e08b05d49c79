//! Serves snapshot files to receivers, with one thread per connection and one rate limit for all.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::throttle::{Allowance, Throttle};
use super::wire::{Answer, Request};
use super::{SnapshotSource, SourceError};
use crate::background;
use crate::peer::{LocalNode, PeerStream, TLS_REQUIRED};
use crate::types::{GroupId, RaftId, Slot};

/// Maximum number of receivers served at once. Further ones must retry.
const RECEIVERS_MAX: usize = 4;
/// Time after which a receiver that neither sends requests nor reads is disconnected.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// Interval at which a group hears that a receiver still waits for the rate limit.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// A node's snapshot server, which serves the checkpoints of all its groups.
pub(crate) struct SnapshotServer {
    sources: Mutex<HashMap<GroupId, (Slot, Arc<SnapshotSource>)>>,
    throttle: Arc<Throttle>,
    takers: AtomicUsize,
    /// Callback for each request for snapshot files that was served successfully.
    gives: Box<dyn Fn(Slot, RaftId) + Send + Sync>,
}

impl SnapshotServer {
    /// Creates a server without groups. All receivers share `throttle`.
    pub(crate) fn new(throttle: Arc<Throttle>, gives: Box<dyn Fn(Slot, RaftId) + Send + Sync>) -> SnapshotServer {
        SnapshotServer { sources: Mutex::default(), throttle, takers: AtomicUsize::new(0), gives }
    }

    /// Serves a group's checkpoints to the connections that are made from now on.
    pub(crate) fn add(&self, group: GroupId, slot: Slot, source: Arc<SnapshotSource>) {
        self.sources.lock().insert(group, (slot, source));
    }

    /// Tells a group's receivers, at their next request, that their snapshot is gone.
    pub(crate) fn remove(&self, group: GroupId) {
        self.sources.lock().remove(&group);
    }

    /// Serves a connection on its own thread. `replicas` are the replicas that the peer named in
    /// its handshake.
    pub(crate) fn serve(
        self: &Arc<Self>,
        stream: PeerStream,
        replicas: Vec<(GroupId, RaftId)>,
        local: Arc<LocalNode>,
    ) -> io::Result<()> {
        if self.takers.fetch_add(1, Ordering::AcqRel) >= RECEIVERS_MAX {
            self.takers.fetch_sub(1, Ordering::AcqRel);
            return Err(io::Error::other("too many members are downloading snapshots at once"));
        }
        let snapshot_server = Arc::clone(self);
        let spawned = background::spawn("snapshot-give", move || {
            if let Err(error) = snapshot_server.answer_all(stream, &replicas, &local) {
                tracing::info!(%error, "a snapshot receiver's connection ended");
            }
            snapshot_server.takers.fetch_sub(1, Ordering::AcqRel);
        });
        spawned.map(drop).inspect_err(|_| {
            self.takers.fetch_sub(1, Ordering::AcqRel);
        })
    }

    fn answer_all(&self, mut stream: PeerStream, replicas: &[(GroupId, RaftId)], local: &LocalNode) -> io::Result<()> {
        stream.socket().set_nonblocking(false)?;
        stream.socket().set_read_timeout(Some(SILENCE_MAX))?;
        stream.socket().set_write_timeout(Some(SILENCE_MAX))?;
        // The handshake has not checked the peer against a group that opens later.
        let checked: Vec<Slot> = self.sources.lock().values().map(|(slot, _)| *slot).collect();
        let mut allowance = Allowance::default();
        while let Some(request) = Request::read(&mut stream)? {
            if stream.is_plain() && local.requires_tls() {
                return Err(io::Error::other(TLS_REQUIRED));
            }
            if !replicas.contains(&(request.group, request.taker)) {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    "the request names a replica that the peer does not host",
                ));
            }
            let source = self.sources.lock().get(&request.group).filter(|(slot, _)| checked.contains(slot)).cloned();
            if let Some((_, source)) = &source {
                allowance.grow_to(source.log_end());
            }
            let answer = match source.map(|(slot, source)| (slot, source.read(request.id, &request.ranges))) {
                Some((slot, Ok(bytes))) => {
                    self.pause(allowance.spend(bytes.len() as u64), || (self.gives)(slot, request.taker));
                    Answer::Bytes(bytes)
                }
                Some((_, Err(error @ SourceError::Gone(_)))) => Answer::Gone(error.to_string()),
                Some((_, Err(error))) => Answer::Failed(error.to_string()),
                None => Answer::Gone(format!("group {} is not on this node", request.group)),
            };
            answer.write(&mut stream)?;
        }
        Ok(())
    }

    /// Waits until the rate limit allows `bytes`. Calls `still_gives` meanwhile and at the end, or
    /// the leader would consider a slow snapshot lost.
    fn pause(&self, bytes: u64, still_gives: impl Fn()) {
        let mut left = if bytes == 0 { Duration::ZERO } else { self.throttle.take(bytes, Instant::now()) };
        loop {
            std::thread::sleep(left.min(PAUSE_MAX));
            left = left.saturating_sub(PAUSE_MAX);
            still_gives();
            if left.is_zero() {
                return;
            }
        }
    }
}
