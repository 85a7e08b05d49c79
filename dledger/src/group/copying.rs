//! Paces the log that a leader sends to a learner which is far behind. Voters are never paced.
//!
//! Left alone, raft-rs reads megabytes in one iteration of the raft loop and keeps 64 MiB in
//! flight. All groups of both nodes would wait behind those reads and writes. So the learner's
//! window in raft-rs stays shut, and this module opens it for one small append at a time.
//!
//! The node's rate limit covers only the backlog. Bytes that the log gains meanwhile are free, so a
//! learner catches up under any load.
//!
//! A learner that lacks nearly all of a long log gets a snapshot first. A snapshot has threads of
//! its own, is not applied entry by entry, and needs no segments filled with zeros.

use std::collections::BTreeMap;
use std::time::Duration;

use raft::{ProgressState, StateRole};

use super::{GroupCore, TICK};
use crate::seam::Stamper;
use crate::snapshot::throttle::Allowance;
use crate::storage::log_len;
use crate::types::{LogPos, RaftId};

/// Maximum bytes in one paced append, unless a single entry is larger. The raft loop reads,
/// verifies and sends that much in a fraction of a millisecond.
const PIECE_BYTES: u64 = 256 << 10;

/// Maximum number of appends in flight under the rate limit. It bounds the write that the other
/// groups of the learner's node wait for.
const PIECES_IN_FLIGHT_MAX: usize = 8;

/// Bytes that the kernel reads ahead of the copy, so that the raft loop does not wait for the disk.
const FETCH_AHEAD_BYTES: u64 = 4 << 20;

/// The learners that a leader serves at a limited rate.
#[derive(Debug, Default)]
pub(crate) struct Copies(BTreeMap<RaftId, LogCopy>);

/// The progress of the log's copy to one learner.
#[derive(Debug, Default)]
struct LogCopy {
    /// Time at which the rate limit allows the next append.
    due: Duration,
    allowance: Allowance,
    /// End of the prefetched part of the log.
    fetched: LogPos,
    /// Time before which nothing is tried, while the log or a checkpoint is not to be had.
    retry_at: Duration,
    /// Time for which the leader has neither had nor made a checkpoint for this learner.
    without_checkpoint: Duration,
    /// Last index of the snapshot that was last sent to the learner.
    snapshot_index: Option<u64>,
}

impl<S: Stamper> GroupCore<S> {
    /// Sends each paced learner its next append, if that is due. `charge` takes bytes from the
    /// node's rate limit and returns the pause for them. Call it before each poll.
    pub(crate) fn copy_to_learners(&mut self, Copies(copies): &mut Copies, mut charge: impl FnMut(u64) -> Duration) {
        if copies.is_empty() && self.membership.learners.is_empty() {
            return;
        }
        self.choose_copies(copies);
        let (now, log_end) = (self.clock.mono, self.raft.store().tail().end());
        for (id, copy) in copies {
            copy.allowance.grow_to(log_end);
            if self.copy_due_at(*id, copy).is_none_or(|at| at > now) {
                continue;
            }
            let sent = if self.try_snapshot(*id, copy) { None } else { self.send_piece(*id, copy) };
            match sent {
                None => copy.retry_at = now + TICK,
                Some(bytes) => {
                    let unpaid = if copy.allowance.covers(PIECE_BYTES) { copy.allowance.spend(bytes) } else { bytes };
                    if unpaid > 0 {
                        copy.due = now + charge(unpaid);
                    }
                }
            }
        }
    }

    /// Returns the time at which [`Self::copy_to_learners`] has work without a further input.
    pub(crate) fn next_copy_at(&self, Copies(copies): &Copies) -> Option<Duration> {
        copies.iter().filter_map(|(id, copy)| self.copy_due_at(*id, copy)).min()
    }

    /// Starts to pace each learner that needs entries from the disk. Stops when the learner is near
    /// the log's end, has left or was promoted, or when this replica no longer leads.
    fn choose_copies(&mut self, copies: &mut BTreeMap<RaftId, LogCopy>) {
        copies.retain(|id, _| {
            let goes_on = self.next_index_if_far_behind(*id).is_some();
            if !goes_on {
                self.raft.raft.adjust_max_inflight_msgs(*id, self.tuning.inflight_max);
            }
            goes_on
        });
        for &id in &self.membership.learners {
            let store = self.raft.store();
            if !copies.contains_key(&id) && self.next_index_if_far_behind(id).is_some_and(|next| store.is_cold(next)) {
                copies.insert(id, LogCopy::default());
                self.raft.raft.adjust_max_inflight_msgs(id, 0);
            }
        }
    }

    /// Returns the next index to send to `id`, if this replica leads and `id` is a learner that
    /// needs more than one further append.
    fn next_index_if_far_behind(&self, id: RaftId) -> Option<u64> {
        let raft = &self.raft.raft;
        let is_served = raft.state == StateRole::Leader && self.membership.learners.contains(&id);
        let next = raft.prs().get(id).filter(|_| is_served)?.next_idx;
        (self.lag_bytes(next) > PIECE_BYTES).then_some(next)
    }

    /// Returns when the learner may get its next append, or `None` while it must answer first.
    fn copy_due_at(&self, id: RaftId, copy: &LogCopy) -> Option<Duration> {
        let progress = self.raft.raft.prs().get(id).filter(|it| it.state == ProgressState::Replicate)?;
        let (due, window) = match copy.allowance.covers(PIECE_BYTES) {
            true => (Duration::ZERO, self.tuning.inflight_max),
            false => (copy.due, PIECES_IN_FLIGHT_MAX.min(self.tuning.inflight_max)),
        };
        (progress.ins.count() < window).then_some(due.max(copy.retry_at))
    }

    /// Sends the learner a snapshot, or asks for a checkpoint. Returns false if the log serves the
    /// learner better, or if no checkpoint can be made.
    fn try_snapshot(&mut self, id: RaftId, copy: &mut LogCopy) -> bool {
        let Some(next) = self.next_index_if_far_behind(id) else { return false };
        let (store, lag_bytes) = (self.raft.store(), self.lag_bytes(next));
        let is_long = lag_bytes > self.tuning.snapshot_from_bytes.max(store.view().layout().segment_size);
        // Deleted bytes count too. Retention may trim the log right up to a learner that copies it.
        let lacks_nearly_all = lag_bytes >= store.tail().end().0 / 10 * 9;
        // A second snapshot would never end the copy of a log that grows faster than the rate.
        let has_snapshot = copy.snapshot_index.is_some_and(|index| index < next);
        if !is_long || !lacks_nearly_all || has_snapshot || copy.without_checkpoint > self.tuning.snapshot_patience {
            return false;
        }
        // raft-rs sends a snapshot in place of entries only to a member that has requested one.
        let raft = &mut self.raft.raft;
        let progress = raft.mut_prs().get_mut(id).expect("a learner that is behind has a progress");
        let requested = progress.pending_request_snapshot;
        progress.pending_request_snapshot = requested.max(next);
        raft.adjust_max_inflight_msgs(id, self.tuning.inflight_max);
        raft.send_append(id);
        raft.adjust_max_inflight_msgs(id, 0);
        let progress = raft.mut_prs().get_mut(id).expect("sending removes no member");
        progress.pending_request_snapshot = requested;
        if progress.state == ProgressState::Snapshot {
            (copy.snapshot_index, copy.without_checkpoint) = (Some(progress.pending_snapshot), Duration::ZERO);
        } else if !self.snapshots.makes_checkpoint() {
            copy.without_checkpoint += TICK;
        }
        true
    }

    /// Sends one append and returns its bytes, or `None` if no entry could be read.
    fn send_piece(&mut self, id: RaftId, copy: &mut LogCopy) -> Option<u64> {
        let raft = &mut self.raft.raft;
        let queued = raft.msgs.len();
        raft.max_msg_size = PIECE_BYTES.min(self.tuning.message_bytes_max);
        raft.adjust_max_inflight_msgs(id, self.tuning.inflight_max);
        raft.send_append(id);
        raft.adjust_max_inflight_msgs(id, 0);
        raft.max_msg_size = self.tuning.message_bytes_max;

        let entries = &self.raft.raft.msgs.get(queued)?.entries;
        let view = self.raft.store().view();
        if let Some(reached) = view.near(entries.last()?.index) {
            copy.fetched = view.fetch_range(copy.fetched.max(reached.pos), reached.pos + FETCH_AHEAD_BYTES);
        }
        Some(entries.iter().map(log_len).sum())
    }
}
