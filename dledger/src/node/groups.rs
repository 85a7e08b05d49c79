//! Opens and closes the groups of a running node.
//!
//! ```text
//! open:   recover (caller) --> log-io, apply --> raft loop --> snapshot server, scrubber
//! close:  refuse proposals --> raft loop --> log-io, apply --> flush, sync, meta file (caller)
//! ```
//! All slow work runs on the caller's thread. The raft loop only takes a group over or hands it
//! back, so the other groups never pause.

use std::collections::HashMap;
use std::io;
use std::panic::resume_unwind;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::Builder;
use std::time::{Duration, Instant};

use crossbeam_channel::bounded;
use parking_lot::Mutex;
use tokio::sync::watch;
use uuid::Uuid;

use super::workers::{IdleWorkers, Workers};
use super::{GroupSetup, MemberAddress, NodeError};
use crate::apply::FlushBy;
use crate::doorbell::Inbox;
use crate::faults::Faults;
use crate::fs::Fs;
use crate::group::PublishedState;
use crate::group::copying::Copies;
use crate::handle::GroupHandle;
use crate::inbox::{LoopEvent, LoopInput, QueuedBytes};
use crate::log::meta::{Meta, MetaFile};
use crate::log::segment::SegmentSupply;
use crate::log::staged::left_over;
use crate::peer::handshake::GROUPS_MAX;
use crate::peer::{LocalGroup, LocalNode};
use crate::raft_loop::{GroupSlot, LoopChange, clock};
use crate::replica::{self, OpenReplica, Supply};
use crate::scrub::{ScrubTarget, ScrubTargets};
use crate::seam::{MemberInfo, Stamper, StateMachine};
use crate::snapshot::server::SnapshotServer;
use crate::snapshot::throttle::Throttle;
use crate::snapshot_worker::{Connector, PullLock, SnapshotWork, Threads};
use crate::types::{GroupId, RaftId, Slot};

/// Bytes per second at which a node sends copies, until [`Groups::set_copy_rate`] is called.
pub const COPY_RATE_DEFAULT: u64 = 100 << 20;

/// Lowest rate for copies, in bytes per second. Below it, the receivers of snapshots would time out
/// while they wait for one response.
pub const COPY_RATE_MIN: u64 = 256 << 10;

/// Bytes per second at which spare segment files are filled with zeros. The rate is limited because
/// all groups start a new segment at about the same time, and the log's syncs wait behind these
/// writes. The rate is raised for a log that grows faster.
const SPARE_PACE: u64 = 8 << 20;

/// Rate in bytes per second at which a joining replica fills its first segment files. Its node may
/// copy another replica meanwhile.
const JOINING_PACE: u64 = 32 << 20;

/// Longest time for that. Larger segments are filled faster, or the leader would give the replica
/// up.
const JOINING_SECONDS_MAX: u64 = 20;

/// Interval at which a closing group checks whether the raft loop has taken its last proposals.
const PROPOSALS_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Opens and closes the groups of a running node, one at a time. Cheap to clone.
pub struct Groups<S: Stamper, M: StateMachine>(pub(super) Arc<Shared<S, M>>);

/// The parts of a node that all its groups use, and the queues to its threads.
pub(super) struct Shared<S: Stamper, M: StateMachine> {
    pub(super) fs: Arc<dyn Fs>,
    /// Origin of the node's monotonic clock.
    pub(super) started: Instant,
    pub(super) local: Arc<LocalNode>,
    pub(super) connect: Connector,
    pub(super) pull_turn: Arc<PullLock>,
    pub(super) snapshot_server: Arc<SnapshotServer>,
    pub(super) throttle: Arc<Throttle>,
    pub(super) scrubbed: Arc<ScrubTargets>,
    pub(super) requests: Inbox<LoopInput<S>>,
    pub(super) events: Inbox<LoopEvent>,
    pub(super) loop_changes: Inbox<LoopChange<S>>,
    pub(super) faults: Arc<Faults>,
    /// `None` once the node stops. The lock is held for a whole opening or closing. Until the node
    /// stops, its threads run, so no send to them fails.
    pub(super) open: Mutex<Option<OpenGroups<M>>>,
}

pub(super) struct OpenGroups<M> {
    groups: HashMap<GroupId, OpenGroup<M>>,
    next_slot: Slot,
}

impl<M> Default for OpenGroups<M> {
    fn default() -> Self {
        OpenGroups { groups: HashMap::new(), next_slot: 0 }
    }
}

struct OpenGroup<M> {
    slot: Slot,
    queued_bytes: Arc<QueuedBytes>,
    workers: Workers<M>,
}

/// A recovered replica that no thread drives yet.
struct Recovered<S: Stamper, M> {
    handle: GroupHandle<S>,
    driven: GroupSlot<S>,
    workers: IdleWorkers<M>,
}

/// A replica that has left the raft loop. Its own threads may still have work.
pub(super) struct Closing<S: Stamper, M> {
    driven: GroupSlot<S>,
    meta: Meta,
    workers: Workers<M>,
}

impl<S: Stamper, M: StateMachine> Clone for Groups<S, M> {
    fn clone(&self) -> Self {
        Groups(Arc::clone(&self.0))
    }
}

/// Prepares the first segment files of a new replica.
fn stock_spares(fs: &Arc<dyn Fs>, dir: &Path, meta: &Meta) -> io::Result<()> {
    let layout = meta.format.layout();
    if !meta.joining {
        return SegmentSupply::stock(fs, dir, layout, 1, COPY_RATE_DEFAULT);
    }
    // The copy of the log would make the second file urgent at once, and urgent fills slow sends.
    SegmentSupply::stock(fs, dir, layout, 2, JOINING_PACE.max(2 * layout.segment_size / JOINING_SECONDS_MAX))
}

impl<S: Stamper, M: StateMachine> Groups<S, M> {
    /// Recovers a replica, and lets it take part in its group. Blocks until then.
    ///
    /// # Errors
    /// [`NodeError`]: the node is as it was.
    pub fn open(&self, setup: GroupSetup<S, M>) -> Result<GroupHandle<S>, NodeError> {
        // `log-io` would fill a new replica's first segment at full speed, which slows all groups.
        if let Some(meta) = MetaFile::peek(&self.0.fs, &setup.dir).ok().filter(|meta| meta.run == 0)
            && let Err(error) = stock_spares(&self.0.fs, &setup.dir, &meta)
        {
            tracing::warn!(group = %setup.group, %error, "cannot prepare the first log segment of a new replica yet");
        }
        Ok(self.open_together(vec![setup], |_| Ok(()))?.remove(0))
    }

    /// Makes a replica durable, records its clean shutdown, and ends all work in its folder. Blocks
    /// until then. Waiting proposals and reads fail as at the end of a leadership.
    ///
    /// The log's segments stay open for reading until the last [`GroupHandle`] and
    /// [`crate::log::view::LogView`] of the replica are dropped.
    ///
    /// # Errors
    /// [`NodeError::NotOpen`] or [`NodeError::Stopped`] if the group does not run. After
    /// [`NodeError::Stop`] the group is closed, and its next opening recovers as after a crash.
    pub fn close(&self, group: GroupId) -> Result<(), NodeError> {
        let mut open = self.0.open.lock();
        let groups = &mut open.as_mut().ok_or(NodeError::Stopped)?.groups;
        let open_group = groups.remove(&group).ok_or(NodeError::NotOpen { group })?;
        let snapshots = self.0.take_out(group, open_group).make_durable()?;
        if let Err(error) = snapshots.close() {
            tracing::warn!(%group, %error, "cannot remove the checkpoint of a closed replica");
        }
        Ok(())
    }

    /// Limits the total rate at which this node sends snapshots, and the backlog of its learners.
    /// The rate is at least [`COPY_RATE_MIN`]. Does not block.
    pub fn set_copy_rate(&self, bytes_per_second: u64) {
        self.0.throttle.set_rate(bytes_per_second.max(COPY_RATE_MIN));
    }

    /// Opens all of these groups at one moment, or none. `check` can refuse the recovered replicas.
    pub(super) fn open_together(
        &self,
        setups: Vec<GroupSetup<S, M>>,
        check: impl FnOnce(Vec<LocalGroup>) -> Result<(), NodeError>,
    ) -> Result<Vec<GroupHandle<S>>, NodeError> {
        let mut open = self.0.open.lock();
        let OpenGroups { groups, next_slot } = open.as_mut().ok_or(NodeError::Stopped)?;
        if groups.len() + setups.len() > GROUPS_MAX {
            return Err(NodeError::TooManyGroups);
        }
        for (n, GroupSetup { group, .. }) in setups.iter().enumerate() {
            if groups.contains_key(group) || setups[..n].iter().any(|earlier| earlier.group == *group) {
                return Err(NodeError::AlreadyOpen { group: *group });
            }
        }
        // The clients of a crashed node wait for its last group, so all recover at the same time.
        let recovered: Vec<Recovered<S, M>> = std::thread::scope(|scope| {
            let start = |setup| {
                *next_slot += 1;
                let slot = *next_slot;
                Builder::new().name("recover".into()).spawn_scoped(scope, move || self.0.recover(slot, setup))
            };
            let threads: Vec<_> = setups.into_iter().map(start).collect::<io::Result<_>>()?;
            threads
                .into_iter()
                .map(|thread| thread.join().unwrap_or_else(|panic| resume_unwind(panic)))
                .collect::<Result<_, _>>()
        })?;
        check(recovered.iter().map(|it| it.driven.local_group()).collect())?;
        Ok(self.0.put_in(recovered, groups)?)
    }

    /// Takes all groups out of the threads, and refuses every later opening.
    pub(super) fn take_all(&self) -> Vec<Closing<S, M>> {
        let groups = self.0.open.lock().take().unwrap_or_default().groups;
        groups.into_iter().map(|(group, open_group)| self.0.take_out(group, open_group)).collect()
    }
}

impl<S: Stamper, M: StateMachine> Shared<S, M> {
    fn recover(&self, slot: Slot, setup: GroupSetup<S, M>) -> Result<Recovered<S, M>, NodeError> {
        let GroupSetup { group, dir, members, tuning, completions, layer } = setup;
        let flush = tuning.flush;
        let params = OpenReplica {
            fs: &self.fs,
            dir: &dir,
            expected: (self.local.cluster_id, group),
            supply: Supply::Background { pace: SPARE_PACE },
            tuning,
            seed: rand::random(),
            clock: clock(self.started),
            addresses: members.iter().map(by_config).collect(),
        };
        let mut replica = replica::open(params, layer)?;
        let (core, raft_id) = (replica.core, replica.identity.raft_id);
        if members.iter().all(|member| member.raft_id != raft_id) {
            return Err(NodeError::NotAMember { group, raft_id });
        }
        let published = Arc::new(PublishedState::default());
        core.publish_time(&published);
        published.applied.store(core.applied_index(), Ordering::Release);
        published.commit.store(core.commit_index(), Ordering::Release);
        let (membership, membership_watch) = watch::channel(Arc::new(core.membership().clone()));
        let (role, role_watch) = watch::channel(core.role());
        let log_counters = replica.writer.counters();
        replica.applier.flush_by(FlushBy::Thread, flush);
        let workers = IdleWorkers::new(replica.writer, replica.applier, Arc::clone(&published));
        let queues = workers.queues();
        let handle = GroupHandle {
            slot,
            group,
            raft_id,
            lineage: Arc::clone(&replica.lineage),
            follows_crash: replica.follows_crash,
            input: self.requests.clone(),
            apply: queues.apply.clone(),
            queued_bytes: Arc::default(),
            published: Arc::clone(&published),
            started: self.started,
            role: role_watch,
            membership: membership_watch,
            view: replica.view,
            log_counters,
            snapshots: Arc::default(),
            exports: Arc::new(replica.snapshot_source.for_exports()),
            measures: core.measures(),
        };
        let snapshots = SnapshotWork {
            download_index: left_over(&self.fs, &dir).map(|manifest| manifest.tail.index),
            fs: Arc::clone(&self.fs),
            dir,
            meta: replica.meta,
            snapshot_source: Arc::new(replica.snapshot_source),
            events: self.events.clone(),
            connect: Arc::clone(&self.connect),
            turn: Arc::clone(&self.pull_turn),
            progress: Arc::clone(&handle.snapshots),
            running: None,
            threads: Threads::default(),
        };
        let driven = GroupSlot {
            core,
            completions,
            queues,
            published,
            queued_bytes: Arc::clone(&handle.queued_bytes),
            role,
            membership,
            addresses: members.into_iter().map(|member| (member.raft_id, member.peer)).collect(),
            snapshots,
            copies: Copies::default(),
            lineage: replica.lineage,
            poll_at: Duration::ZERO,
        };
        Ok(Recovered { handle, driven, workers })
    }

    /// Starts the replicas' threads, hands the replicas to the node's threads, and adds them to
    /// `groups`.
    fn put_in(
        &self,
        recovered: Vec<Recovered<S, M>>,
        groups: &mut HashMap<GroupId, OpenGroup<M>>,
    ) -> io::Result<Vec<GroupHandle<S>>> {
        let (mut handles, mut slots, mut sources, mut started) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        for Recovered { handle, driven, workers } in recovered {
            let (slot, queued_bytes) = (handle.slot, Arc::clone(&handle.queued_bytes));
            let workers = workers.start(slot, &self.events, &self.faults)?;
            started.push((handle.group, OpenGroup { slot, queued_bytes, workers }));
            sources.push(Arc::clone(&driven.snapshots.snapshot_source));
            slots.push((slot, driven));
            handles.push(handle);
        }
        groups.extend(started);
        let (done, is_done) = bounded(1);
        let _ = self.loop_changes.try_send(LoopChange::Open(slots, done));
        is_done.recv().expect(THREADS_RUN);
        for (handle, source) in handles.iter().zip(sources) {
            self.snapshot_server.add(handle.group, handle.slot, source);
            let target = ScrubTarget { view: handle.view.clone(), published: Arc::clone(&handle.published) };
            self.scrubbed.lock().insert(handle.slot, target);
        }
        Ok(handles)
    }

    /// Takes a replica out of the node's threads.
    fn take_out(&self, group: GroupId, OpenGroup { slot, queued_bytes, workers }: OpenGroup<M>) -> Closing<S, M> {
        // Only the open group can answer a proposal, so it must get all that were accepted.
        queued_bytes.close();
        while !queued_bytes.is_empty() {
            self.requests.ring();
            std::thread::sleep(PROPOSALS_POLL_INTERVAL);
        }
        self.scrubbed.lock().remove(&slot);
        self.snapshot_server.remove(group);
        let (back, from_loop) = bounded(1);
        let _ = self.loop_changes.try_send(LoopChange::Close(slot, back));
        let (driven, meta) = from_loop.recv().expect(THREADS_RUN);
        Closing { driven, meta, workers }
    }
}

const THREADS_RUN: &str = "a failure of one of the node's threads ends the process";

impl<S: Stamper, M: StateMachine> Closing<S, M> {
    /// Flushes the state, syncs the log and records a clean shutdown. Returns the replica's
    /// snapshot work, whose threads may still run.
    pub(super) fn make_durable(self) -> Result<SnapshotWork, NodeError> {
        let group = self.meta.identity.group;
        let unclean = |what: &dyn std::fmt::Display| NodeError::Stop(format!("group {group}: {what}"));
        let writer = self.workers.log_io.finish();
        self.workers.apply.finish().flush().map_err(|error| unclean(&error))?;
        writer.close(&self.meta).map_err(|error| unclean(&error))?;
        Ok(self.driven.snapshots)
    }
}

fn by_config(member: &MemberAddress) -> (RaftId, MemberInfo) {
    let info = MemberInfo { replica: Uuid::nil(), peer: member.peer.clone(), client: member.client.clone() };
    (member.raft_id, info)
}
