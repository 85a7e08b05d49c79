//! The messages that the threads of a node send to the raft loop and to the apply thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering, fence};
use std::time::Instant;

use tokio::sync::oneshot;

use crate::group::status::GroupStatus;
use crate::group::{ApplyTask, ChangeError, MemberChange, ReadError, StepError};
use crate::log::manifest::{Manifest, SnapshotId};
use crate::log::meta::FirstFrame;
use crate::log::run::Run;
use crate::peer::Handover;
use crate::seam::{Proposal, Stamper};
use crate::snapshot::pull::PullFailure;
use crate::snapshot::{Checkpoint, SnapshotSource, StagedSnapshot};
use crate::types::{FramePos, GroupId, LogPos, RaftId, Slot};

/// A request from a group handle to the raft loop.
pub(crate) enum LoopInput<S: Stamper> {
    Propose {
        slot: Slot,
        proposal: Proposal<S>,
    },
    Read {
        slot: Slot,
        answer: oneshot::Sender<Result<u64, ReadError>>,
    },
    Status {
        slot: Slot,
        answer: oneshot::Sender<GroupStatus>,
    },
    Transfer {
        slot: Slot,
        to: RaftId,
    },
    ChangeMembers {
        slot: Slot,
        steps: Vec<MemberChange>,
        two_voters: bool,
        answer: oneshot::Sender<Result<u64, ChangeError>>,
    },
    RaiseLevel {
        slot: Slot,
        level: u32,
        answer: oneshot::Sender<Result<u64, StepError>>,
    },
    MayChangeMembers {
        slot: Slot,
        steps: Vec<MemberChange>,
        two_voters: bool,
        answer: oneshot::Sender<Result<(), ChangeError>>,
    },
}

/// The bytes of one group's proposals that are on their way to the raft loop. The count also tells
/// whether the group is closed, so that no proposal slips in behind the closing.
#[derive(Debug, Default)]
pub(crate) struct QueuedBytes {
    count: AtomicUsize,
    /// The count from which proposals must wake the raft loop.
    wake_from: AtomicUsize,
}

impl QueuedBytes {
    const CLOSED: usize = 1 << (usize::BITS - 1);

    /// Counts a proposal. Returns `false` if more than `bytes_max` wait, or the group is closed.
    pub(crate) fn add(&self, size_hint: usize, bytes_max: usize) -> bool {
        // Refuse without a write if possible. Repeated refusals must not keep the count above zero.
        if self.count.load(Ordering::Relaxed) > bytes_max {
            return false;
        }
        let is_taken = self.count.fetch_add(size_hint.max(1), Ordering::Relaxed) <= bytes_max;
        if !is_taken {
            self.remove(size_hint);
        }
        is_taken
    }

    pub(crate) fn remove(&self, size_hint: usize) {
        self.count.fetch_sub(size_hint.max(1), Ordering::Relaxed);
    }

    /// Lets fewer than `bytes` wait without a wake-up. The raft loop must then check
    /// [`Self::needs_wake_up`] itself, because a proposer may have seen the former limit.
    pub(crate) fn wake_from(&self, bytes: usize) {
        self.wake_from.store(bytes, Ordering::Relaxed);
    }

    /// Whether the queued proposals must wake the raft loop. Because of the fence, a proposer sees
    /// the new limit, or the raft loop sees the new count.
    pub(crate) fn needs_wake_up(&self) -> bool {
        fence(Ordering::SeqCst);
        self.count.load(Ordering::Relaxed) & !Self::CLOSED >= self.wake_from.load(Ordering::Relaxed).max(1)
    }

    /// Refuses all further proposals.
    pub(crate) fn close(&self) {
        self.count.fetch_or(Self::CLOSED, Ordering::Relaxed);
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.count.load(Ordering::Relaxed) >= Self::CLOSED
    }

    /// Whether the raft loop has taken every proposal that was counted.
    pub(crate) fn is_empty(&self) -> bool {
        self.count.load(Ordering::Relaxed) & !Self::CLOSED == 0
    }
}

/// An event that another thread reports to the raft loop.
pub(crate) enum LoopEvent {
    Written {
        slot: Slot,
        number: u64,
        durable: FramePos,
        /// When log-io has queued this event.
        at: Instant,
    },
    Applied {
        slot: Slot,
        at: FramePos,
        keep_from: LogPos,
    },
    /// A part of the log is damaged.
    Damaged {
        slot: Slot,
        run: Run,
    },
    /// A connection to or from a peer, ready for use.
    Connected(Box<Handover>),
    /// The peer's process has ended: nothing listens at its address, or a restarted process has
    /// connected.
    Ended {
        peer: u64,
    },
    /// A member reports that this node's replica `removed` was removed from the group.
    Removed {
        group: GroupId,
        removed: RaftId,
        by: RaftId,
    },
    /// A replica has connected that the group's membership does not list yet, or lists under
    /// another address. It can be reached at `address`.
    UnknownPeer {
        group: GroupId,
        peer: RaftId,
        address: String,
    },
    /// A checkpoint is ready to be sent, or (`None`) could not be made.
    Checkpointed {
        slot: Slot,
        manifest: Option<Box<Manifest>>,
    },
    /// A member is reading the files of a snapshot.
    SnapshotRead {
        slot: Slot,
        peer: RaftId,
    },
    /// A snapshot download has finished or failed.
    Pulled {
        slot: Slot,
        id: SnapshotId,
        staged: Result<Box<StagedSnapshot>, PullFailure>,
    },
    Stop,
}

/// A flag that tells the apply thread whether to wake the raft loop when it reports progress. It is
/// set only while the loop waits for that progress, which usually saves one wake-up per batch.
#[derive(Default)]
pub(crate) struct ApplyWakeFlag(AtomicBool);

impl ApplyWakeFlag {
    /// Sets whether the apply thread must wake the raft loop. The loop sets the flag before it goes
    /// to sleep, and must then check its inbox once more, because earlier events did not wake it.
    pub(crate) fn set(&self, wanted: bool) {
        self.0.store(wanted, Ordering::Relaxed);
        fence(Ordering::SeqCst);
    }

    /// Whether the apply thread must wake the raft loop after queuing an event. The fences here and
    /// in [`Self::set`] ensure that the apply thread sees the flag, or the raft loop sees the
    /// event.
    pub(crate) fn is_set(&self) -> bool {
        fence(Ordering::SeqCst);
        self.0.load(Ordering::Relaxed)
    }
}

/// A request to a group's apply thread.
pub(crate) enum ApplyRequest {
    Apply(ApplyTask),
    Digest(oneshot::Sender<Result<(u64, u64), String>>),
    /// Make a checkpoint and pass its description to the callback.
    Checkpoint(Arc<SnapshotSource>, FirstFrame, CheckpointDone),
    DropCheckpoint(Arc<SnapshotSource>),
    /// Like `Checkpoint`, for a backup. Replaces an earlier export, even an unfinished one.
    Export(Arc<SnapshotSource>, FirstFrame, CheckpointDone),
    DropExport(Arc<SnapshotSource>),
}

/// A callback that receives a finished checkpoint, or `None`. It may run on the apply thread and
/// must not block.
pub(crate) type CheckpointDone = Box<dyn FnOnce(Option<Checkpoint>) + Send>;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proposals_wake_the_loop_only_from_its_limit() {
        let queued = QueuedBytes::default();
        assert!(!queued.needs_wake_up());
        assert!(queued.add(0, 100) && queued.needs_wake_up());
        queued.wake_from(10);
        assert!(queued.add(8, 100) && !queued.needs_wake_up());
        assert!(queued.add(1, 100) && queued.needs_wake_up());
        queued.remove(8);
        queued.close();
        assert!(!queued.needs_wake_up());
        queued.wake_from(0);
        assert!(queued.needs_wake_up());
    }
}
