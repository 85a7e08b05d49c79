//! One Raft group as a state machine without I/O: it takes inputs and the time, and returns outputs
//! that the raft loop carries out.
//!
//! ```text
//!   proposals, peer messages, ticks, WriteDone, ApplyDone, reads
//!        |                                                        (methods; nothing happens yet)
//!        v
//!   GroupCore::poll ---> messages that may leave now              (a leader's appends: before its own disk)
//!        |           \-> WriteTask for log-io, with the messages that may leave only when it is durable
//!        |            \-> ApplyTask: committed and locally durable frames
//!        |             \-> ended proposals, reached read barriers, the role
//! ```
//! The same code runs on the raft loop thread and in the simulator. The time and the random seed
//! are passed in. The only disk access is the bounded catch-up read in `storage.rs`.

mod catch_up;
mod change;
pub(crate) mod copying;
mod doubt;
mod election;
pub(crate) mod gathering;
mod health;
mod incoming;
mod leadership;
mod leap;
mod level;
mod measures;
mod members;
mod membership;
mod notice;
mod offline;
mod outputs;
mod prefix;
mod published;
mod reads;
mod ready;
mod repair;
mod report;
mod role;
mod snapshot;
mod stamping;
mod standby;
pub(crate) mod status;
mod tuning;
mod voters;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use raft::eraftpb::{HardState, Message};
use raft::{Config as RaftConfig, RawNode, StateRole};
use rand::SeedableRng;
use rand::rngs::SmallRng;

use crate::codec::PeerMessage;
use crate::log::frame::{HEADER_LEN, Layout};
use crate::log::manifest::conf_state;
use crate::log::meta::Meta;
use crate::log::run::Run;
use crate::log::view::LogView;
use crate::program::Program;
use crate::seam::{AppliedState, MemberInfo, Membership, Outcome, Proposal, Stamper};
use crate::storage::{GroupStorage, LogStart, StorageFailure};
use crate::types::{FrameKind, FramePos, GroupId, LogPos, RaftId};

pub use change::{ChangeError, MemberChange, PROMOTE_LAG_MAX, StepError};
pub use gathering::ROUND_INTERVAL_MAX;
pub use measures::{ElectionReason, Measures};
pub use members::at_birth;
pub(crate) use members::encode as encode_members;
pub use members::{ADDRESS_MAX, MEMBERS_MAX};
pub use offline::membership_after;
pub use outputs::{
    ApplyTask, CheckpointOrder, Clock, GroupError, Outputs, PullOrder, ReadError, ReadTicket, Restore, WriteTask,
};
pub use published::GroupClock;
pub(crate) use published::PublishedState;
pub use role::{Role, RoleView, Standing, Unfit};
pub use standby::StandbyLag;
pub use tuning::TICK;
pub use tuning::{Flush, GroupTuning};

/// An election timeout that never expires. raft-rs gets it because the random generator of raft-rs
/// cannot be seeded. [`GroupCore::tick`] draws its own timeouts and starts the campaigns.
const ELECTION_TICKS_NEVER: usize = 1 << 30;

/// The inputs for starting a group: the recovered log, the content of its meta file and the
/// position of the state machine.
pub struct GroupStart<S> {
    /// Content of the meta file, already updated for this run.
    pub meta: Meta,
    /// Last frame of the recovered log.
    pub tail: FramePos,
    /// First index and term of each sequence of entries with the same term in the recovered log.
    pub term_runs: Vec<(u64, u64)>,
    /// Read access to the log.
    pub view: LogView,
    /// Position and membership that the state machine has applied.
    pub applied: AppliedState,
    /// Damaged parts of the log, to be repaired from another member.
    pub damage: Vec<Run>,
    /// Raft indexes of unapplied membership changes. The set has at least every change that is
    /// above the commit index and not in a damaged part of the log.
    pub conf_indexes: BTreeSet<u64>,
    /// The application's hook that turns proposals into frame payloads.
    pub stamper: S,
    /// Random seed for the election timeouts.
    pub seed: u64,
    /// Member addresses from the config, used for members whose addresses are not in the log yet.
    pub addresses: BTreeMap<RaftId, MemberInfo>,
}

/// An appended proposal that waits for its commit.
struct PendingProposal<S: Stamper> {
    index: u64,
    term: u64,
    ticket: S::Ticket,
    /// Whether the answer acknowledges messages, for which the leader needs its standby's lease.
    has_messages: bool,
    answer: S::Answer,
}

/// A Ready whose writes are not all durable yet.
struct UnsettledReady {
    number: u64,
    /// Whether all writes of this raft-rs `Ready` are durable. True if it has none.
    settled: bool,
    /// Messages to send once the writes of this raft-rs `Ready` are durable.
    after: Vec<PeerMessage>,
    /// The commit index that this `Ready`'s write job makes durable. Set only if that index covers
    /// a membership change (invariant R10).
    commit: Option<u64>,
    /// Last frame to keep, if the job replaces a suffix of the log.
    truncate_to: Option<FramePos>,
    bytes: u64,
}

/// This replica's progress from election to serving as leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Leadership {
    None,
    /// This replica was elected leader in `term`. It serves once its no-op entry, at index `noop`,
    /// is applied.
    Waiting {
        term: u64,
        noop: u64,
    },
    Serving {
        term: u64,
    },
}

/// One replica of one group.
pub struct GroupCore<S: Stamper> {
    group: GroupId,
    raft_id: RaftId,
    tuning: GroupTuning,
    raft: RawNode<GroupStorage>,
    stamper: S,
    rng: SmallRng,
    /// Current election timeout, in ticks. It is drawn at random whenever the term, role or leader
    /// changes.
    campaign_after: usize,
    drawn_for: (u64, StateRole, RaftId),
    /// Whether this replica has known any leader since its start.
    knew_leader: bool,
    /// Number of terms that have started since this replica last knew a leader.
    leaderless_terms: usize,
    candidacy: election::Candidacy,
    clock: Clock,

    leadership: Leadership,
    advance: leadership::Advance,
    /// Ticks since each member last answered this leader.
    unanswered: BTreeMap<RaftId, usize>,
    /// Time at which this replica stepped down for lack of a majority ([`RoleView::alone`]).
    alone_since: Option<Duration>,
    role: RoleView,
    /// Proposals that are not appended yet. Empty unless this replica serves as leader.
    queue: VecDeque<Proposal<S>>,
    /// Sum of the estimated sizes of the proposals in `queue`, in bytes.
    queue_bytes: usize,
    /// Appended proposals that wait for their commit, ascending by index.
    pending: VecDeque<PendingProposal<S>>,
    /// After this replica has lost its leadership: the time at which its pending proposals are
    /// answered with "outcome unknown".
    pending_until: Option<Duration>,
    /// Outcomes of rejected proposals, returned by the next poll.
    refused: Vec<(S::Ticket, Outcome<S::Answer>)>,
    reads: reads::Reads,
    health: health::Health,
    measuring: measures::MeasureRecorder,
    doubt: doubt::Doubt,
    repairs: repair::Repairs,
    snapshots: snapshot::Snapshots,
    standby: standby::Standby,

    prefix: prefix::Prefix,
    meta: Meta,
    hint_written: Duration,
    /// Durable index and commit index last written to the meta file as a hint.
    hinted: (u64, u64),
    durable: FramePos,
    unsettled: VecDeque<UnsettledReady>,
    unwritten_bytes: u64,
    /// Write jobs held back because a truncation must wait until all earlier jobs have finished.
    held: VecDeque<WriteTask>,
    in_flight: BTreeSet<u64>,
    /// Numbers of the in-flight write jobs that store a new term or vote.
    votes_in_flight: BTreeSet<u64>,
    /// Number of the last Ready.
    last_number: u64,
    /// Number of the last Ready that is durable together with all earlier ones.
    persisted_number: u64,
    /// Number of the last raft-rs `Ready` that was reported to raft-rs as persisted.
    reported_number: u64,

    applied: FramePos,
    committed_at: FramePos,
    handed_to_apply: u64,
    /// Committed entries not yet passed to the apply thread. They wait, for example, behind a
    /// membership change whose commit is not durable yet.
    backlog: ready::Backlog,
    /// Membership changes in the log that are not applied yet.
    conf_indexes: BTreeSet<u64>,
    conf_commit_durable: u64,
    /// The commit index that the meta file had at the start. It covers every membership change that
    /// an earlier run has applied (invariant R10).
    commit_at_start: u64,
    /// The applied membership. It is outdated unless [`GroupCore::knows_voters`] holds.
    membership: Membership,
    /// Index of the last applied membership change. Initially the state machine's position at
    /// start.
    changed_at: u64,
    /// Member addresses from the config.
    addresses: BTreeMap<RaftId, MemberInfo>,
    /// Time of the last message from each member.
    heard: BTreeMap<RaftId, Duration>,
    /// Whether a member has reported that this replica was removed.
    told_removed: bool,
    /// Whether a forced recovery has replaced the group. The replica then takes no part in it.
    retired: bool,
    /// Release and supported data format level of each connected peer.
    programs: BTreeMap<RaftId, Program>,
    /// Term and index of the last entry that this replica has proposed to raise the group's data
    /// format level.
    last_step: (u64, u64),

    /// Position, chained checksum and sender of each frame header received in an append, by
    /// `(index, term)`.
    expected: BTreeMap<(u64, u64), (LogPos, u32, RaftId)>,
    notices: notice::Notices,
    catch_up: catch_up::CatchUp,
    /// A command that the application issues without a client request. It is proposed before
    /// anything else.
    own_command: Option<Bytes>,
    gathering: gathering::Gathering,
    /// Target of a requested leadership transfer, and the deadline for appending the proposals
    /// queued before it.
    transfer_to: Option<(RaftId, Duration)>,
}

impl<S: Stamper> GroupCore<S> {
    /// Starts the group as a follower.
    ///
    /// # Errors
    /// [`GroupError::Start`] if the state machine is ahead of the log, or raft-rs rejects the
    /// state.
    pub fn new(start: GroupStart<S>, tuning: GroupTuning, clock: Clock) -> Result<Self, GroupError> {
        let GroupStart { mut meta, tail, term_runs, view, applied, damage, conf_indexes, stamper, seed, addresses } =
            start;
        let group = meta.identity.group;
        let raft_id = meta.identity.raft_id;
        let refuse = |reason: String| GroupError::Start { group, reason };
        // If there is a gap between the applied state and the start of the log, nothing can be
        // applied until another member sends a snapshot.
        let stateless = applied.at.index + 1 < meta.first.index;
        let applied = match stateless {
            true => AppliedState { at: meta.first.before(), membership: None },
            false => applied,
        };
        if applied.at.index > tail.index {
            return Err(refuse(format!(
                "the replica's applied state is at entry {} but its log ends at entry {}: the state folder belongs \
                 to another log; rebuild the replica under a new raft id",
                applied.at.index, tail.index
            )));
        }
        let membership = applied.membership.clone().unwrap_or_else(|| at_birth(&meta.birth_members));
        meta.joining &= !membership.contains(raft_id);
        // Clamp the stored commit index to the log's end (invariant R3). Also keep it below damaged
        // entries, which must be repaired before they are applied. The log may hold a newer term
        // than the meta file (invariant R9).
        let hold = if stateless { applied.at.index } else { repair::hold(damage.iter(), applied.at.index) };
        let commit_at_start = meta.commit_hint.min(tail.index);
        let commit = commit_at_start.min(hold).max(applied.at.index);
        let (term, vote) = if tail.term > meta.term { (tail.term, raft_id) } else { (meta.term, meta.vote) };
        let hard_state = HardState { term, vote, commit, ..HardState::default() };
        let layout = Layout { segment_size: meta.format.segment_size };
        let start_mark = LogStart { prev: meta.first.before() };
        let storage = GroupStorage::new(
            layout,
            hard_state,
            conf_state(&membership),
            start_mark,
            term_runs,
            tail,
            view,
            tuning.cache_bytes_max,
        );
        if applied.at.index > start_mark.prev.index {
            let there = storage.frame_at(applied.at.index).map_err(|failure| refuse(failure.to_string()))?;
            if there != applied.at {
                return Err(refuse(format!(
                    "the replica's applied state is at {:?} but its log has {there:?} at that index: the state \
                     folder belongs to another log; rebuild the replica under a new raft id",
                    applied.at
                )));
            }
        }
        let config = RaftConfig {
            id: raft_id,
            election_tick: tuning.election_ticks,
            heartbeat_tick: tuning.heartbeat_ticks,
            min_election_tick: ELECTION_TICKS_NEVER,
            max_election_tick: ELECTION_TICKS_NEVER + 1,
            applied: applied.at.index,
            max_size_per_msg: tuning.message_bytes_max,
            max_inflight_msgs: tuning.inflight_max,
            check_quorum: true,
            pre_vote: true,
            skip_bcast_commit: true,
            // The group limits uncommitted bytes itself before it proposes, so that raft-rs never
            // drops a proposal.
            max_uncommitted_size: u64::MAX,
            ..RaftConfig::default()
        };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let raft = RawNode::new(&config, storage, &logger).map_err(|error| refuse(error.to_string()))?;
        let conf_commit_durable = meta.commit_hint;
        let mut core = GroupCore {
            group,
            raft_id,
            raft,
            stamper,
            rng: SmallRng::seed_from_u64(seed),
            campaign_after: 0,
            drawn_for: (u64::MAX, StateRole::Follower, 0),
            knew_leader: false,
            leaderless_terms: 0,
            candidacy: election::Candidacy::default(),
            clock,
            leadership: Leadership::None,
            role: RoleView { role: Role::Follower, term, leader: None, alone: false },
            queue: VecDeque::new(),
            queue_bytes: 0,
            pending: VecDeque::new(),
            pending_until: None,
            refused: Vec::new(),
            reads: reads::Reads::default(),
            health: health::Health::default(),
            measuring: measures::MeasureRecorder::default(),
            prefix: prefix::Prefix::default(),
            doubt: doubt::Doubt::default(),
            repairs: repair::Repairs::default(),
            snapshots: snapshot::Snapshots::new(stateless),
            standby: standby::Standby::default(),
            meta,
            hint_written: clock.mono,
            advance: leadership::Advance::default(),
            unanswered: BTreeMap::new(),
            alone_since: None,
            hinted: (tail.index, commit),
            durable: tail,
            unsettled: VecDeque::new(),
            unwritten_bytes: 0,
            held: VecDeque::new(),
            in_flight: BTreeSet::new(),
            votes_in_flight: BTreeSet::new(),
            last_number: 0,
            persisted_number: 0,
            reported_number: 0,
            applied: applied.at,
            committed_at: applied.at,
            handed_to_apply: applied.at.index,
            backlog: VecDeque::new(),
            conf_indexes,
            conf_commit_durable,
            commit_at_start,
            membership,
            changed_at: applied.at.index,
            addresses,
            heard: BTreeMap::new(),
            told_removed: false,
            retired: false,
            programs: BTreeMap::new(),
            last_step: (0, 0),
            expected: BTreeMap::new(),
            notices: notice::Notices::new(commit, tail.index),
            catch_up: catch_up::CatchUp::default(),
            own_command: None,
            gathering: gathering::Gathering::default(),
            transfer_to: None,
            tuning,
        };
        damage.into_iter().for_each(|run| core.note_damage(run));
        core.draw_election_timeout();
        core.locate_commit()?;
        Ok(core)
    }

    /// Advances the group by one tick of the monotonic clock. A replica that is far behind in
    /// applying does not campaign, because as leader it could not serve for seconds.
    pub fn tick(&mut self) {
        if self.retired {
            return;
        }
        let led = self.raft.raft.state == StateRole::Leader;
        // raft-rs never starts an election itself here, but it still needs ticks: they let this
        // replica vote for another candidate once the leader is silent.
        self.raft.tick();
        if led && self.raft.raft.state != StateRole::Leader {
            // Record that this leader lost its majority: the quorum check of raft-rs made it step
            // down before `step_down_if_isolated` did.
            self.alone_since = Some(self.clock.mono);
        }
        self.commit_proven_index();
        self.step_down_if_stalled();
        self.step_down_if_isolated();
        self.draw_election_timeout();
        self.note_spared();
        self.watch_standby();
        self.doubt_tick();
        self.repair_tick();
        self.ask_for_state();
        self.watch_snapshots();
        self.election_tick();
    }

    /// Whether the disk has space for `bytes` more bytes of log.
    fn has_room_for(&self, bytes: usize) -> bool {
        let store = self.raft.store();
        store.view().has_place(store.tail().end() + bytes as u64)
    }

    /// Queues a proposal. A later [`GroupCore::poll`] returns its outcome.
    pub fn propose(&mut self, proposal: Proposal<S>) {
        match self.leadership {
            Leadership::Serving { .. } if self.raft.raft.lead_transferee.is_none() => {
                let bytes = self.queue_bytes + proposal.size_hint;
                let full = self.queue.len() >= self.tuning.queue_max
                    || (bytes > self.tuning.queue_bytes_max && !self.queue.is_empty());
                // Count the disk space that the queued proposals will need too. The last free
                // space, enough for one batch, is reserved for proposals that release disk space.
                let kept = if self.stamper.makes_room(&proposal.item) { 0 } else { self.tuning.batch_bytes_max };
                let needed = bytes + (self.queue.len() + 2) * HEADER_LEN + kept;
                let has_messages = self.stamper.kind(&proposal.item) == FrameKind::Messages;
                if has_messages && self.standby.lease(self.clock.mono) == standby::Lease::Expired {
                    self.refused.push((proposal.ticket, Outcome::Busy("the standby site is too far behind")));
                } else if full {
                    self.refused.push((proposal.ticket, Outcome::Busy("too many proposals wait for their turn")));
                } else if !self.has_room_for(needed) {
                    self.refused.push((proposal.ticket, Outcome::Busy("the disk has no room for more of the log")));
                } else {
                    self.queue_bytes = bytes;
                    self.queue.push_back(proposal);
                }
            }
            _ => {
                let outcome = Outcome::NotLeader { leader: self.known_leader(), term: self.raft.raft.term };
                self.refused.push((proposal.ticket, outcome));
            }
        }
    }

    /// Reports that the connection to a peer broke, or that a message to it was dropped.
    pub fn unreachable(&mut self, peer: RaftId) {
        self.heard.remove(&peer);
        self.raft.report_unreachable(peer);
        self.snapshot_unreachable(peer);
    }

    /// Transfers the leadership to `to`, if this replica leads. The transfer starts once the queued
    /// proposals are appended, or after [`GroupTuning::transfer_drain`]. New proposals are then
    /// rejected until it ends.
    pub fn transfer_leader(&mut self, to: RaftId) {
        // Only a leader may start the transfer. On a follower, raft-rs would forward the request to
        // the leader as if `to` had sent it.
        if self.raft.raft.state == StateRole::Leader {
            self.transfer_to = Some((to, self.clock.mono + self.tuning.transfer_drain));
        }
    }

    fn begin_transfer(&mut self) {
        let Some((to, until)) = self.transfer_to else { return };
        if self.raft.raft.state != StateRole::Leader {
            self.transfer_to = None;
        } else if self.queue.is_empty() || self.clock.mono >= until {
            self.transfer_to = None;
            self.raft.transfer_leader(to);
        }
    }

    /// Reports that log-io has made all tasks up to `number` durable. `durable` is the last durable
    /// frame.
    pub fn written(&mut self, number: u64, durable: FramePos) {
        // When the log-io thread merges write tasks, it reports only the last task's number.
        self.in_flight = self.in_flight.split_off(&(number + 1));
        self.votes_in_flight = self.votes_in_flight.split_off(&(number + 1));
        self.health.disk_answered(!self.in_flight.is_empty(), self.clock.mono);
        self.durable = durable;
        for entry in &mut self.unsettled {
            if entry.number <= number {
                entry.settled = true;
            } else if let Some(keep) = entry.truncate_to.filter(|keep| keep.index < self.durable.index) {
                // Lower the durable position to the pending truncation point, so that no commit
                // index is based on frames that are about to be removed.
                self.durable = keep;
            }
        }
        self.measuring.durable(self.durable.index, self.clock.mono);
    }

    /// Reports that the apply thread has applied everything up to this frame.
    pub fn applied(&mut self, at: FramePos) {
        assert!(at.index >= self.applied.index, "apply went back from {:?} to {at:?}", self.applied);
        self.applied = at;
        self.raft.advance_apply_to(at.index);
        self.snapshot_applied(&at);
    }

    /// Whether progress depends on the apply thread: a starting leadership, reads, a membership
    /// change, a snapshot, or a lag that holds back proposals or committed entries.
    pub(crate) fn waits_for_apply(&self) -> bool {
        matches!(self.leadership, Leadership::Waiting { .. })
            || !self.reads.is_empty()
            || !self.conf_indexes.is_empty()
            || !self.membership.voters_outgoing.is_empty()
            || self.raft.raft.has_pending_conf()
            || self.snapshots.waits()
            || self.apply_lag_bytes() > self.apply_ahead_max()
    }

    fn apply_lag_bytes(&self) -> u64 {
        self.committed_at.end().0.saturating_sub(self.applied.end().0)
    }

    /// Updates the log position of the commit index, from which the byte limits are measured.
    fn locate_commit(&mut self) -> Result<(), GroupError> {
        let committed = self.raft.raft.raft_log.committed;
        if committed != self.committed_at.index {
            self.committed_at = self.raft.store().frame_at(committed).map_err(|failure| self.placement(failure))?;
        }
        Ok(())
    }

    /// Returns the leader known to this replica, which may be itself.
    pub(crate) fn known_leader(&self) -> Option<RaftId> {
        Some(self.raft.raft.leader_id).filter(|id| *id != 0)
    }

    /// Sets the time for the inputs that follow. After a pause of the process, waiting inputs must
    /// not be judged by the time before the pause.
    pub fn set_clock(&mut self, clock: Clock) {
        assert!(clock.mono >= self.clock.mono, "the monotonic clock went back");
        self.read_clock(clock);
    }

    /// Processes the effects of all inputs since the last call and adds the resulting work to
    /// `out`.
    ///
    /// # Errors
    /// [`GroupError`]: this replica must stop.
    pub fn poll(&mut self, clock: Clock, out: &mut Outputs<S>) -> Result<(), GroupError> {
        self.set_clock(clock);

        // 1. Assign log positions to all entries that raft-rs holds, including the one that leaves
        //    a joint configuration. New entries get their positions from the log's tail, so the
        //    tail must be final.
        self.leave_joint();
        self.drive(out)?;
        // A replica that has just lost its leadership must not turn proposals into entries.
        self.lead(out);

        // 2. Give raft-rs new work. Append the queued proposals before a leadership transfer, which
        //    waits for an empty queue: raft-rs drops proposals during a transfer.
        self.stamp_queue(out);
        self.begin_transfer();
        self.ask_quorum();

        // 3. Hand out the writes and messages for the new proposals now. Otherwise they wait for
        //    the next input.
        self.drive(out)?;
        self.lead(out);
        // Send followers the commit index in a separate message, unless the appends just sent have
        // carried it.
        self.give_commit_notice(out)?;

        // 4. Answer proposals and reads. No later step moves the commit index or confirms a read.
        self.complete(out);
        self.poll_reads(out);

        // 5. Maintain the files. These writes queue behind the appends, so they do not delay the
        //    commit of the new entries. Remove the log's prefix before requesting a checkpoint,
        //    which starts at the log's first frame.
        self.end_doubt(out)?;
        self.emit_repairs(out);
        self.write_hints(out);
        self.remove_prefix(out);
        self.order_snapshots(out);

        // 6. Publish the role that this poll ends with. Free cached entries last, because the steps
        //    above read them.
        self.publish_role(out);
        self.forget_expected();
        let (settled, replicated) = (self.durable.index.min(self.applied.index), self.replicated_index());
        self.raft.mut_store().end_round(settled, replicated);
        Ok(())
    }

    /// Returns the index up to which no member needs entries from this replica.
    fn replicated_index(&self) -> u64 {
        let raft = &self.raft.raft;
        let served = raft.prs().iter().filter(|_| raft.state == StateRole::Leader);
        served.map(|(_, progress)| progress.matched).min().unwrap_or(u64::MAX)
    }

    /// Returns the time at which [`GroupCore::poll`] must be called even if no input arrives.
    pub fn wake_at(&self) -> Option<Duration> {
        let transfer = self.transfer_to.map(|(_, until)| until);
        [self.notices.due_at, self.pending_until, self.reads.wake_at(), transfer, self.gathers_until()]
            .into_iter()
            .flatten()
            .min()
    }

    fn placement(&self, failure: StorageFailure) -> GroupError {
        GroupError::Placement { group: self.group, reason: failure.to_string() }
    }

    /// Reports that the application has a reader, which wants each commit at once.
    pub fn note_reader(&mut self) {
        self.notices.note_reader(self.clock.mono);
    }

    /// Whether anybody may wait for this follower to apply its committed entries.
    pub(crate) fn is_awaited(&self) -> bool {
        self.notices.is_awaited(self.applied.index, self.clock.mono)
    }

    /// Wraps a raft-rs message together with the raw frames of its entries.
    fn peer_message(&self, mut raft: Message) -> Result<PeerMessage, GroupError> {
        self.notices.tell_readers(&mut raft, self.clock.mono);
        self.standby.stamp(&mut raft, self.clock.mono);
        let frames: Result<Vec<_>, _> = raft.entries.iter().map(|entry| self.raft.store().wire_frame(entry)).collect();
        let frames = frames.map_err(|failure| self.placement(failure))?;
        Ok(PeerMessage::new(self.group, self.meta.run, raft, frames, self.clock.wall_ms))
    }
}
