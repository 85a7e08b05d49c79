//! The inputs and outputs of a group, and the errors that stop it.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::role::RoleView;
use crate::codec::PeerMessage;
use crate::fs::Fs;
use crate::log::manifest::Manifest;
use crate::log::meta::FirstFrame;
use crate::log::view::LogView;
use crate::log::writer::WriteJob;
use crate::seam::{Membership, Outcome, Stamper};
use crate::types::{Frame, FramePos, GroupId, RaftId};

/// The two clocks that a group sees.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Clock {
    /// Monotonic time since an arbitrary fixed moment.
    pub mono: Duration,
    /// Wall clock in ms since 1970. Used for store times only, never for timeouts.
    pub wall_ms: u64,
}

/// A job for the log-io thread. A group's tasks run in order, and [`super::GroupCore::written`]
/// reports their completion.
#[derive(Debug)]
pub struct WriteTask {
    /// Number by which log-io reports the task as done.
    pub number: u64,
    /// The writes to perform.
    pub job: WriteJob,
    /// Last frame of the job, or the log's last frame if the job has none.
    pub tail: FramePos,
}

/// Committed, locally durable frames for the state machine, in order.
#[derive(Debug)]
pub struct ApplyTask {
    /// The frames, each with the new membership if it is a membership change.
    pub frames: Vec<(Frame, Option<Membership>)>,
    /// The state from a snapshot, which replaces the current state. A task that restores a snapshot
    /// has no frames.
    pub restore: Option<Box<Restore>>,
}

impl ApplyTask {
    pub(crate) fn frame_bytes(&self) -> u64 {
        self.frames.iter().map(|(frame, _)| u64::from(frame.at.len)).sum()
    }
}

/// A request to switch the state machine to a received snapshot, whose state files and log are
/// already in place.
#[derive(Clone)]
pub struct Restore {
    pub(crate) fs: Arc<dyn Fs>,
    /// Folder of the state that is replaced.
    pub(crate) old: PathBuf,
    /// Folder of the snapshot's state.
    pub(crate) new: PathBuf,
    /// Last frame that the snapshot's state includes.
    pub tail: FramePos,
    /// Membership as of `tail`.
    pub(crate) membership: Membership,
    pub(crate) view: LogView,
}

impl std::fmt::Debug for Restore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Restore({:?}, {})", self.tail, self.new.display())
    }
}

/// A request to create or drop this replica's checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CheckpointOrder {
    /// Create a checkpoint (a copy of the state for a snapshot) whose log starts at this frame.
    /// [`super::GroupCore::checkpoint_made`] reports the result.
    Make(FirstFrame),
    /// Drop the checkpoint, which no member needs any more.
    Drop,
}

/// A request to download a snapshot, replacing any earlier request. [`super::GroupCore::pulled`]
/// reports the result.
#[derive(Debug, Clone)]
pub struct PullOrder {
    /// The member that has the snapshot.
    pub from: RaftId,
    /// The manifest as announced in the snapshot message.
    pub manifest: Manifest,
}

/// Identifies the caller that waits for a read barrier. Opaque to the group.
pub type ReadTicket = u64;

/// Why a linearizable read could not be confirmed by a quorum. Nothing was read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// This replica does not lead, or lost its leadership while it waited for the quorum.
    #[error("replica does not lead (leader: {leader:?}, term {term})")]
    NotLeader {
        /// Raft ID of the group's current leader, if known.
        leader: Option<RaftId>,
        /// Term of this replica.
        term: u64,
    },
    /// No quorum confirmed the leadership in time.
    #[error("no quorum confirmed the leadership within {0} ms")]
    TimedOut(u64),
    /// Too many linearizable reads are waiting for a quorum to confirm the leadership.
    #[error("too many reads are waiting for a quorum to confirm the leadership")]
    Busy,
}

/// The work that one [`super::GroupCore::poll`] hands to the raft loop.
#[derive(Debug)]
pub struct Outputs<S: Stamper> {
    /// Messages that may be sent now.
    pub messages: Vec<PeerMessage>,
    /// Jobs for log-io, in order.
    pub writes: Vec<WriteTask>,
    /// Committed frames for the apply thread, in order.
    pub applies: Vec<ApplyTask>,
    /// Finished proposals with their outcomes.
    pub done: Vec<(S::Ticket, Outcome<S::Answer>)>,
    /// Finished read barriers (ReadIndex requests), each with the index up to which everything is
    /// applied, or an error.
    pub reads: Vec<(ReadTicket, Result<u64, ReadError>)>,
    /// The new role, if it changed.
    pub role: Option<RoleView>,
    /// New first frame of the log. log-io removes everything before it, after the jobs queued so
    /// far.
    pub remove_before: Option<FirstFrame>,
    /// The new membership, if an applied entry changed it.
    pub membership: Option<Membership>,
    /// A request for the apply thread to create or drop a checkpoint.
    pub checkpoint: Option<CheckpointOrder>,
    /// A snapshot to download from a peer.
    pub pull: Option<PullOrder>,
    /// Whether the running snapshot download is no longer needed.
    pub cancel_pull: bool,
}

impl<S: Stamper> Default for Outputs<S> {
    fn default() -> Self {
        Outputs {
            messages: Vec::new(),
            writes: Vec::new(),
            applies: Vec::new(),
            done: Vec::new(),
            reads: Vec::new(),
            role: None,
            remove_before: None,
            membership: None,
            checkpoint: None,
            pull: None,
            cancel_pull: false,
        }
    }
}

/// Why a group cannot continue. The process (or the replica) stops without truncating or answering
/// anything more.
#[derive(Debug, thiserror::Error)]
pub enum GroupError {
    /// This replica's log and the leader's differ in bytes where they should be the same.
    #[error(
        "entry {index} of term {term} has frame position and checksum {ours} here and {theirs} on replica {peer}: \
         the logs of group {group} have diverged; stop this replica and compare the logs with `ledgermq inspect \
         compare`"
    )]
    Diverged {
        /// The Raft group whose logs have diverged.
        group: GroupId,
        /// Index of the entry at which the logs differ.
        index: u64,
        /// Term of the entry at which the logs differ.
        term: u64,
        /// Position and chained checksum of the frame, computed from the local log.
        ours: String,
        /// Position and chained checksum that the peer sent.
        theirs: String,
        /// The peer that sent the frame.
        peer: RaftId,
    },
    /// A membership change cannot be applied.
    #[error("cannot apply the membership change in entry {index} of group {group}: {reason}")]
    Membership {
        /// The Raft group whose membership change cannot be applied.
        group: GroupId,
        /// Index of the entry that holds the membership change.
        index: u64,
        /// Why the change cannot be applied.
        reason: String,
    },
    /// The group has raised its data format level above what this release supports.
    #[error(
        "group {group} has moved up to format level {level}, which this program cannot read: install the release \
         that its leader runs"
    )]
    Level {
        /// The Raft group whose data format level is too high for this release.
        group: GroupId,
        /// The group's new data format level.
        level: u32,
    },
    /// The leader lacks entries that this replica knows to be committed.
    #[error(
        "replica {leader} leads group {group} with a log that ends at entry {last}, but entry {committed} was \
         committed here: a majority has lost acknowledged entries. This replica stops and keeps its log; stop the \
         others too, compare the logs with `ledgermq inspect compare`, and continue with the replica whose log is \
         most complete"
    )]
    LeaderLacks {
        /// The Raft group whose leader lacks committed entries.
        group: GroupId,
        /// Raft ID of the leader that lacks committed entries.
        leader: RaftId,
        /// Commit index of this replica.
        committed: u64,
        /// Index of the leader's last entry.
        last: u64,
    },
    /// The log position of an entry cannot be assigned or found.
    #[error("cannot determine the position of an entry in the log of group {group}: {reason}")]
    Placement {
        /// The Raft group in whose log the entry's position cannot be determined.
        group: GroupId,
        /// Why the entry's position cannot be determined.
        reason: String,
    },
    /// The recovered state is inconsistent, or raft-rs rejected it.
    #[error("cannot start group {group}: {reason}")]
    Start {
        /// The Raft group that cannot start.
        group: GroupId,
        /// Why the group cannot start.
        reason: String,
    },
}
