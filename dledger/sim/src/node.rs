//! One simulated node: its disk and store, which survive a crash, and the components of its running
//! process.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;

use ledgermq_dledger::fs::Fs;
use ledgermq_dledger::fs::sim::SimFs;
use ledgermq_dledger::group::{ApplyTask, GroupCore, WriteTask};
use ledgermq_dledger::log::meta::{FirstFrame, GroupFormat, Identity, Member, Meta, MetaFile};
use ledgermq_dledger::log::recovery::TailState;
use ledgermq_dledger::log::{Doubts, Lineage, LogView, LogWriter};
use ledgermq_dledger::replica::{self, OpenError, OpenReplica, Replica, Supply};
use ledgermq_dledger::snapshot::{Pull, SnapshotId, SnapshotSource};
use ledgermq_dledger::{Applier, FlushBy, GroupId, LogPos, MemberInfo, Membership, RaftId};
use rand::RngExt;
use rand::rngs::SmallRng;
use uuid::Uuid;

use super::clock::NodeClock;
use super::host::{Host, Place, Violation};
use super::plan::Plan;

/// The group's directory on each disk.
pub(super) const DIR: &str = "/data/group";

/// Returns the cluster id and the first group id for a seed.
pub(super) fn ids(seed: u64) -> (Uuid, GroupId) {
    (Uuid::from_u64_pair(0xc1, seed), GroupId(Uuid::from_u64_pair(0x60, seed)))
}

/// Returns the UUID of the replica on a simulated node.
pub(super) fn replica_uuid(seed: u64, id: RaftId) -> Uuid {
    Uuid::from_u64_pair(0xab, seed ^ id)
}

/// Returns a node's replica UUID and addresses. `moves` is the number of times that the node has
/// changed its address.
pub(super) fn info(seed: u64, id: RaftId, moves: u32) -> MemberInfo {
    MemberInfo {
        replica: replica_uuid(seed, id),
        peer: format!("n{id}:{}", moves + 1),
        client: format!("c{id}:{}", moves + 1),
    }
}

/// A snapshot download in progress.
pub(super) struct SimPull {
    pub(super) pull: Pull,
    pub(super) from: RaftId,
    pub(super) id: SnapshotId,
    pub(super) failures: u32,
}

/// The components and in-memory state of a running node.
pub(super) struct Live<H: Host> {
    pub(super) core: GroupCore<H::Stamper>,
    pub(super) writer: LogWriter,
    pub(super) applier: Applier<H::Machine>,
    pub(super) view: LogView,
    /// The membership that the node had before its raft loop was last polled.
    pub(super) members_before: Membership,
    /// Jobs queued for the log-io thread.
    pub(super) waiting: Vec<WriteTask>,
    /// The new start of the log. Earlier frames are deleted after the next sync.
    pub(super) remove_before: Option<FirstFrame>,
    /// Jobs that are written and not synced.
    pub(super) syncing: Vec<WriteTask>,
    /// Whether a write or a sync is in progress.
    pub(super) disk_busy: bool,
    pub(super) rounds: VecDeque<ApplyTask>,
    pub(super) apply_busy: bool,
    /// Whether the completion of a state machine flush is scheduled.
    pub(super) state_flush: bool,
    /// Whether a deferred log sync is scheduled (async flush mode).
    pub(super) flush_planned: bool,
    /// Position up to which the current scrub pass has verified the log.
    pub(super) scrubbed: LogPos,
    pub(super) snapshot_source: SnapshotSource,
    pub(super) meta: Meta,
    pub(super) lineage: Arc<Lineage>,
    /// The snapshot that is being downloaded.
    pub(super) pull: Option<SimPull>,
    /// Virtual time of the next scheduled poll of the raft loop.
    pub(super) poll_at: Option<u64>,
}

/// A node, alive or not.
pub(super) struct SimNode<H: Host> {
    pub(super) id: RaftId,
    /// The group of the node's replica, as its config names it.
    pub(super) group: GroupId,
    pub(super) disk: SimFs,
    pub(super) store: H::Store,
    pub(super) clock: NodeClock,
    /// Highest data format level that the node's installed program supports.
    pub(super) program_level: u32,
    pub(super) live: Option<Live<H>>,
    /// Incremented each time the node dies. Events scheduled before its last death are ignored.
    pub(super) run: u64,
    /// Virtual time until which the process is paused.
    pub(super) paused_until: u64,
    /// Virtual time until which the disk is blocked.
    pub(super) stalled_until: u64,
    /// Virtual time until which the disk is slow.
    pub(super) slow_until: u64,
    /// Extra delay of each log sync, in microseconds.
    pub(super) sync_delay_us: u64,
    /// Whether the node is permanently dead or out of disk space. The checks do not wait for it to
    /// converge.
    pub(super) written_off: bool,
    /// Whether the node may have lost acknowledged entries. The flag is cleared when the node
    /// reports that those entries are back.
    pub(super) lossy: bool,
    /// Whether the node had lost its applied state when it last died.
    pub(super) without_state: bool,
    /// Whether the simulator has deleted the node's state, and no snapshot has replaced it since.
    /// The replica reports a state earlier, as soon as it accepts a snapshot.
    pub(super) is_state_deleted: bool,
    /// Whether a sync failure is scheduled.
    pub(super) sync_will_fail: bool,
    /// Whether the node loses its unsynced writes (a power cut) when its disk reaches the scheduled
    /// power-off. If not, only the process is killed.
    pub(super) off_is_power_cut: bool,
}

impl<H: Host> SimNode<H> {
    /// Creates a node with a new replica of the group on its disk.
    pub(super) fn create(
        id: RaftId,
        seed: u64,
        group: GroupId,
        plan: &Plan,
        host: &mut H,
        rng: &mut SmallRng,
    ) -> Result<SimNode<H>, Violation> {
        let (cluster_id, _) = ids(seed);
        let disk = SimFs::new();
        let fs: Arc<dyn Fs> = Arc::new(disk.clone());
        let identity = Identity { cluster_id, group, replica: replica_uuid(seed, id), raft_id: id };
        let members =
            (1..=plan.birth as u64).map(|raft_id| Member { raft_id, replica: replica_uuid(seed, raft_id) }).collect();
        let format = GroupFormat { segment_size: plan.segment_size, level: plan.level };
        let born = if id <= plan.birth as u64 { replica::create } else { replica::join };
        born(&fs, &PathBuf::from(DIR), identity, format, members)
            .map_err(|error| Violation::new("create", error.to_string()))?;
        let skew = rng.random_range(0..=2 * plan.clock_skew);
        let clock = NodeClock::new(super::clock::TRUE_RATE + skew - plan.clock_skew, 0);
        Ok(SimNode {
            id,
            group,
            disk,
            store: host.store(id, rng),
            clock,
            program_level: plan.level,
            live: None,
            run: 0,
            paused_until: 0,
            stalled_until: 0,
            slow_until: 0,
            sync_delay_us: 0,
            written_off: false,
            lossy: false,
            without_state: false,
            is_state_deleted: false,
            sync_will_fail: false,
            off_is_power_cut: false,
        })
    }

    /// Opens the replica.
    pub(super) fn open(
        &mut self,
        now: u64,
        seed: u64,
        plan: &Plan,
        host: &mut H,
        election_seed: u64,
    ) -> Result<TailState, OpenError> {
        assert!(self.live.is_none(), "node {} is already running", self.id);
        self.clock.restart(now);
        let fs: Arc<dyn Fs> = Arc::new(self.disk.clone());
        let dir = PathBuf::from(DIR);
        let params = OpenReplica {
            fs: &fs,
            dir: &dir,
            expected: (ids(seed).0, self.group),
            supply: Supply::Inline,
            tuning: plan.tuning.clone(),
            seed: election_seed,
            clock: self.clock.read(now),
            addresses: (1..=plan.nodes as u64).map(|id| (id, info(seed, id, 0))).collect(),
        };
        let (node, store) = (self.id, &mut self.store);
        let layer = |meta: &_, view: &_| host.open(Place { node, fs: &fs, dir: &dir, meta, view }, store);
        let replica: Replica<H::Stamper, H::Machine> = replica::open(params, layer)?;
        let Replica { core, writer, mut applier, view, snapshot_source, meta, tail_state, lineage, .. } = replica;
        applier.flush_by(FlushBy::Waiter, plan.tuning.flush);
        self.live = Some(Live {
            members_before: core.membership().clone(),
            core,
            writer,
            applier,
            view,
            waiting: Vec::new(),
            remove_before: None,
            syncing: Vec::new(),
            disk_busy: false,
            rounds: VecDeque::new(),
            apply_busy: false,
            state_flush: false,
            flush_planned: false,
            scrubbed: LogPos(0),
            snapshot_source,
            meta,
            lineage,
            pull: None,
            poll_at: None,
        });
        Ok(tail_state)
    }

    /// Marks in a dead node's meta file that recovery cut frames off its log, so it may have lost
    /// acknowledged entries.
    pub(super) fn doubt_tail(&self) -> Result<(), Violation> {
        let fs: Arc<dyn Fs> = Arc::new(self.disk.clone());
        let cannot = |error: &dyn std::fmt::Display| Violation::new("scenario", error.to_string());
        let (mut file, mut meta) = MetaFile::open(&fs, &PathBuf::from(DIR)).map_err(|error| cannot(&error))?;
        meta.doubts |= Doubts::SUSPECT_TAIL;
        file.store_both(&meta).map_err(|error| cannot(&error))
    }

    /// Returns the number of file and directory syncs so far.
    pub(super) fn syncs(&self) -> u64 {
        let counters = self.disk.counters();
        counters.syncs + counters.dir_syncs
    }

    /// Whether the node has lost its state and has not installed a snapshot yet.
    pub(super) fn lacks_state(&self) -> bool {
        self.live.as_ref().map_or(self.without_state, |live| live.core.is_stateless())
    }
}
