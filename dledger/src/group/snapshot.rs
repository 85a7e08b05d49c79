//! Snapshots within a group. A leader requests a checkpoint when a member needs entries from before
//! the log's start, and monitors each transfer. A follower holds the snapshot message back until
//! the files have arrived, then installs it through an ordinary Ready.
//!
//! raft-rs only pauses replication to the receiver, until that member responds or the snapshot is
//! reported as lost. This module reports every loss: a broken connection, or no read for
//! [`GroupTuning::snapshot_patience`](super::GroupTuning::snapshot_patience).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raft::eraftpb::{Message, MessageType, Snapshot};
use raft::{ProgressState, SnapshotStatus, StateRole};

use super::outputs::{CheckpointOrder, PullOrder, Restore};
use super::{ApplyTask, GroupCore, Outputs};
use crate::log::manifest::{Manifest, SnapshotId};
use crate::log::meta::FirstFrame;
use crate::log::staged::{StagedSnapshot, generation_name};
use crate::plant::{self, Bug};
use crate::seam::Stamper;
use crate::types::{FramePos, RaftId};

/// Number of failed transfers after which a checkpoint is no longer offered and a new one is made.
const LOSSES_MAX: u32 = 4;

/// A snapshot that this replica is downloading.
struct IncomingSnapshot {
    message: Message,
    id: SnapshotId,
    /// First frame of the snapshot's log.
    first: FirstFrame,
}

/// The group's state for sending and receiving snapshots.
#[derive(Default)]
pub(super) struct Snapshots {
    /// Whether a checkpoint is being made.
    asked: bool,
    /// Whether a checkpoint, or its remains, is on disk, even if it is no longer offered.
    on_disk: bool,
    /// Earliest time for making the next checkpoint (copy of the state for a snapshot). Ignored if
    /// a member needs a newer checkpoint than the existing one.
    not_before: Duration,
    /// Time at which a member last needed the current checkpoint.
    needed: Duration,
    /// Number of failed transfers of the current checkpoint.
    losses: u32,
    /// For each member, the time at which the snapshot sent to it counts as lost.
    sent: BTreeMap<RaftId, Duration>,
    incoming: Option<IncomingSnapshot>,
    order: Option<PullOrder>,
    /// Whether the running download is no longer needed.
    cancel: bool,
    /// A downloaded snapshot whose message was passed to raft-rs, which returns it in the next
    /// Ready.
    staged: Option<StagedSnapshot>,
    /// The number of the raft-rs `Ready` that installs a snapshot, and the restore task that the
    /// apply thread gets once that `Ready` is durable.
    installing: Option<(u64, Restore)>,
    /// Number of the state folder (`gen-<n>`) and the `joining` flag, as they were before the last
    /// snapshot.
    replaced: (u64, bool),
    /// Whether the apply thread has yet to finish restoring the snapshot's state.
    restoring: bool,
    /// Whether a snapshot has changed the membership since the last poll.
    members_changed: bool,
    /// Whether this replica has a log but has lost the state machine's data, so that it cannot
    /// apply entries.
    stateless: bool,
}

impl Snapshots {
    pub(super) fn new(stateless: bool) -> Snapshots {
        Snapshots { stateless, ..Snapshots::default() }
    }

    /// Returns the state folder's number and the `joining` flag from before the latest snapshot.
    /// The meta file must keep these values until that snapshot is installed.
    pub(super) fn replaced(&self) -> (u64, bool) {
        self.replaced
    }

    /// Whether a checkpoint is being made.
    pub(super) fn makes_checkpoint(&self) -> bool {
        self.asked
    }

    /// Whether a snapshot is being installed or restored, so that progress depends on apply.
    pub(super) fn waits(&self) -> bool {
        self.installing.is_some() || self.restoring
    }
}

impl<S: Stamper> GroupCore<S> {
    /// Whether this replica has a log but has lost the state machine's data. It then commits
    /// nothing until another member sends a snapshot, but still votes and accepts entries.
    pub fn is_stateless(&self) -> bool {
        self.snapshots.stateless
    }

    /// If this replica has lost the state machine's data, asks the leader for a snapshot that
    /// covers the whole local log. Runs once per tick. After the request raft-rs accepts no more
    /// entries, so the snapshot that replaces the log cannot drop acknowledged ones.
    pub(super) fn ask_for_state(&mut self) {
        let raft = &mut self.raft.raft;
        if self.snapshots.stateless && raft.state == StateRole::Follower && raft.leader_id != 0 {
            // Ignore the error: raft-rs refuses while a snapshot request is pending, and until the
            // log has an entry of the leader's term.
            let _ = raft.request_snapshot();
        }
    }

    /// Clears a member's snapshot request once it has acknowledged everything up to the requested
    /// index. Otherwise raft-rs would keep sending snapshots.
    pub(super) fn clear_state_request(&mut self, peer: RaftId, index: u64) {
        if let Some(progress) = self.raft.raft.mut_prs().get_mut(peer).filter(|it| it.pending_request_snapshot <= index)
        {
            progress.pending_request_snapshot = 0;
            // Resume replication here: raft-rs resumes it only when `matched` rises (0.7.0,
            // `handle_append_response`), but the snapshot may end exactly at `matched`.
            if progress.is_snapshot_caught_up() && index >= progress.pending_snapshot {
                progress.become_probe();
            }
        }
    }

    /// Withdraws this replica's snapshot request if raft-rs would otherwise send that request in
    /// place of the normal response to `message`. Returns whether it did.
    ///
    /// raft-rs does that for every heartbeat and append, even in later terms (0.7.0,
    /// `handle_heartbeat`, `become_follower`). But a leader needs heartbeat responses that do not
    /// wait for the disk, and a new leader commits nothing until a majority has an entry of its
    /// term.
    pub(super) fn withdraw_state_request(&mut self, message: &Message) -> bool {
        let raft = &mut self.raft.raft;
        if raft.pending_request_snapshot == 0 || plant::on(Bug::StateRequestBlocks) {
            return false;
        }
        let withdraws = match message.get_msg_type() {
            MessageType::MsgHeartbeat => true,
            MessageType::MsgAppend => message.term > raft.raft_log.last_term(),
            _ => false,
        };
        if withdraws {
            raft.pending_request_snapshot = 0;
        }
        withdraws
    }

    /// Counts a member's snapshot request as an acknowledgement of the member's last entry, because
    /// no snapshot can cover that entry until it is committed. The request names the entry (raft
    /// 0.7.0, `send_request_snapshot`) and is sent only after the member has written that entry.
    pub(super) fn count_state_request(&mut self, request: &Message) {
        let Message { from, to, term, reject_hint: index, log_term, .. } = *request;
        let raft = &self.raft.raft;
        let is_own_entry = term == raft.term && log_term == term && raft.raft_log.match_term(index, term);
        if is_own_entry && !plant::on(Bug::StateRequestBlocks) {
            let mut ack = Message { from, to, term, index, ..Message::default() };
            ack.set_msg_type(MessageType::MsgAppendResponse);
            // Ignore the error: raft-rs rejects the acknowledgement only if its sender is not a
            // member.
            let _ = self.raft.step(ack);
        }
    }

    /// Whether a replica that has lost the state machine's data must reject this snapshot. It must
    /// if the snapshot lacks locally acknowledged entries, or if raft-rs would only advance the
    /// commit index instead of restoring the snapshot.
    fn is_short_of_log(&self, index: u64, term: u64) -> bool {
        let log = &self.raft.raft.raft_log;
        let only_proof = self.raft.raft.pending_request_snapshot == 0 && log.match_term(index, term);
        self.snapshots.stateless && (index < log.last_index() || only_proof)
    }

    /// Reports the result of making a checkpoint: its manifest in the [`Manifest::announced`] form
    /// if it is ready to be read, or `None` if it could not be made.
    pub fn checkpoint_made(&mut self, made: Option<&Manifest>) {
        self.snapshots.asked = false;
        self.snapshots.needed = self.clock.mono;
        self.snapshots.not_before = self.clock.mono + self.tuning.snapshot_linger;
        self.snapshots.losses = 0;
        self.raft.mut_store().give(made.map(Manifest::to_raft));
    }

    /// Reports that a member is reading the snapshot sent to it, which extends the transfer's
    /// deadline.
    pub fn gives(&mut self, peer: RaftId) {
        if let Some(until) = self.snapshots.sent.get_mut(&peer) {
            *until = self.clock.mono + self.tuning.snapshot_patience;
        }
    }

    /// Frees disk space for a requested snapshot that does not fit. Removes the applied segments
    /// before the snapshot's first frame, which the group has already deleted by retention.
    ///
    /// Normally the log is kept until the state no longer needs it (invariant R7). This is the only
    /// exception. If the replica restarts with a gap between its state and its log, it waits for
    /// the same snapshot. It cannot be elected meanwhile, because it lacks the committed entry that
    /// deleted those segments.
    pub fn make_room_for(&mut self, id: SnapshotId) {
        if let Some(incoming) = self.snapshots.incoming.as_ref().filter(|incoming| incoming.id == id) {
            self.keep_log_from(incoming.first.pos.min(self.applied.pos));
        }
    }

    /// Reports that a requested snapshot has been downloaded, or (`None`) that the download failed.
    /// Returns whether the snapshot was used. An obsolete one is ignored.
    pub fn pulled(&mut self, id: SnapshotId, staged: Option<StagedSnapshot>) -> bool {
        if self.snapshots.incoming.as_ref().is_none_or(|incoming| incoming.id != id) {
            return false;
        }
        let incoming = self.snapshots.incoming.take().expect("the incoming snapshot was just checked");
        let Some(staged) = staged else { return false };
        if self.is_short_of_log(staged.manifest.tail.index, staged.manifest.tail.term) {
            return false;
        }
        let from = incoming.message.from;
        if let Err(error) = self.raft.step(incoming.message) {
            tracing::debug!(group = %self.group, peer = from, %error, "raft-rs rejected a snapshot");
        }
        self.draw_election_timeout();
        // raft-rs ignores the snapshot if the local log has all of the snapshot's entries by now,
        // or if the sender's term is stale.
        let taken = self.raft.raft.raft_log.unstable.snapshot.is_some();
        if taken {
            self.snapshots.staged = Some(staged);
        }
        taken
    }

    /// Handles a snapshot message. If it is stale or already covered, raft-rs answers it at once.
    /// Otherwise it is held back until its files are downloaded.
    pub(super) fn hold_snapshot(&mut self, message: Message) {
        let from = message.from;
        let manifest = match Manifest::decode(&message.get_snapshot().data) {
            Ok(manifest) => manifest,
            Err(error) => {
                tracing::warn!(group = %self.group, peer = from, %error, "dropped a snapshot");
                return;
            }
        };
        if let Err(error) = manifest.check(self.group, &self.meta.format) {
            tracing::warn!(group = %self.group, peer = from, %error, "dropped a snapshot");
            return;
        }
        let log = &self.raft.raft.raft_log;
        let known = manifest.tail.index <= log.committed
            || (!self.snapshots.stateless && log.match_term(manifest.tail.index, manifest.tail.term));
        let member = manifest.membership.contains(self.raft_id);
        if message.term < self.raft.raft.term || known {
            let _ = self.raft.step(message);
            self.draw_election_timeout();
            return;
        }
        if self.is_short_of_log(manifest.tail.index, manifest.tail.term) {
            // Drop this snapshot, which is too old. The response to the next heartbeat tells the
            // leader which index the snapshot must cover.
            return;
        }
        if !member {
            tracing::warn!(group = %self.group, peer = from, "dropped a snapshot whose membership does not include \
                this replica");
            return;
        }
        if self.snapshots.installing.is_some() || self.snapshots.staged.is_some() || self.snapshots.restoring {
            // The previous snapshot is not fully installed yet. The leader will send this one
            // again.
            return;
        }
        let (id, first) = (manifest.id(), manifest.first);
        if self.snapshots.incoming.as_ref().is_none_or(|incoming| incoming.id != id || incoming.message.from != from) {
            tracing::info!(group = %self.group, peer = from, snapshot = ?id, "a snapshot is needed");
            self.snapshots.order = Some(PullOrder { from, manifest });
        }
        self.snapshots.incoming = Some(IncomingSnapshot { message, id, first });
    }

    /// Treats the snapshot sent to a member as lost, because the connection broke or a message to
    /// it was dropped.
    pub(super) fn snapshot_unreachable(&mut self, peer: RaftId) {
        if self.snapshots.sent.remove(&peer).is_some() {
            self.snapshot_lost(peer);
        }
    }

    fn snapshot_lost(&mut self, peer: RaftId) {
        self.snapshots.losses += 1;
        if self.snapshots.losses >= LOSSES_MAX {
            // After repeated failed transfers, stop offering this checkpoint, which may itself be
            // faulty. The next snapshot request creates a new one.
            self.raft.mut_store().give(None);
        }
        if !plant::on(Bug::SnapshotNotReported) {
            self.raft.report_snapshot(peer, SnapshotStatus::Failure);
        }
    }

    /// Runs once per tick: fails the snapshot transfers that have timed out, and records whether
    /// the checkpoint is still needed.
    pub(super) fn watch_snapshots(&mut self) {
        let now = self.clock.mono;
        let late: Vec<RaftId> =
            self.snapshots.sent.iter().filter(|(_, until)| **until <= now).map(|(peer, _)| *peer).collect();
        for peer in late {
            self.snapshots.sent.remove(&peer);
            tracing::info!(group = %self.group, peer, "the peer has stopped reading the snapshot sent to it");
            self.snapshot_lost(peer);
        }
        let raft = &self.raft.raft;
        let prs = raft.prs();
        let in_snapshot = |peer: RaftId| prs.get(peer).is_some_and(|pr| pr.state == ProgressState::Snapshot);
        self.snapshots.sent.retain(|peer, _| raft.state == StateRole::Leader && in_snapshot(*peer));
        if !self.snapshots.sent.is_empty() {
            self.snapshots.needed = now;
        }
    }

    /// Adds to `out` the checkpoint and download requests that result from the latest inputs.
    pub(super) fn order_snapshots(&mut self, out: &mut Outputs<S>) {
        let now = self.clock.mono;
        // A member's snapshot request names an index. Make no checkpoint until that index is
        // applied: it may be uncommitted, and its commit may depend on another member that is still
        // downloading the current checkpoint.
        let applied = self.applied.index;
        let wanted = self.raft.mut_store().snapshot_wanted().is_some_and(|index| index <= applied);
        let given = self.raft.store().gives();
        // Make a new checkpoint at once if a member wants a snapshot although one is on offer
        // (`given`): the offered one is too old for that member.
        if wanted && !self.snapshots.asked && (given || now >= self.snapshots.not_before) {
            (self.snapshots.asked, self.snapshots.on_disk) = (true, true);
            // A member that is reading the old checkpoint gets the new one next.
            self.raft.mut_store().give(None);
            // Start the checkpoint's log at the first frame in the Raft storage. Earlier segments
            // may be about to be removed, but that frame's segment is kept until the checkpoint is
            // dropped.
            out.checkpoint = Some(CheckpointOrder::Make(self.raft.store().first()));
        } else if self.snapshots.on_disk
            && !self.snapshots.asked
            && now >= self.snapshots.needed + self.tuning.snapshot_linger
        {
            self.snapshots.on_disk = false;
            self.raft.mut_store().give(None);
            out.checkpoint = Some(CheckpointOrder::Drop);
        }
        let known = self.snapshots.incoming.as_ref().is_some_and(|incoming| {
            let index = incoming.message.get_snapshot().get_metadata().index;
            index <= self.raft.raft.raft_log.committed || incoming.message.term < self.raft.raft.term
        });
        if known {
            self.snapshots.incoming = None;
            self.snapshots.order = None;
            self.snapshots.cancel = true;
        }
        if self.snapshots.order.is_some() {
            self.snapshots.cancel = false;
        }
        if std::mem::take(&mut self.snapshots.members_changed) {
            out.membership = Some(self.membership.clone());
        }
        out.pull = self.snapshots.order.take().or(out.pull.take());
        out.cancel_pull |= std::mem::take(&mut self.snapshots.cancel);
    }

    /// Whether the log's prefix must be kept for now: a checkpoint lists its segments (invariant
    /// R7), or a snapshot is about to replace the log.
    pub(super) fn snapshot_holds_prefix(&self) -> bool {
        self.snapshots.asked || self.raft.store().gives() || self.snapshots.waits()
    }

    /// Starts the transfer deadline for each snapshot among the outgoing messages.
    pub(super) fn note_snapshots_sent(&mut self, messages: &[Message]) {
        for message in messages.iter().filter(|message| message.get_msg_type() == MessageType::MsgSnapshot) {
            let index = message.get_snapshot().get_metadata().index;
            tracing::info!(group = %self.group, peer = message.to, index, "sends a snapshot");
            self.snapshots.sent.insert(message.to, self.clock.mono + self.tuning.snapshot_patience);
            // The checkpoint could otherwise be dropped before the next tick sees this transfer.
            self.snapshots.needed = self.clock.mono;
        }
    }

    /// Switches the in-memory state to the snapshot in a raft-rs `Ready`. Returns the snapshot, for
    /// the log-io thread to install, and the last frame of the old log that remains valid if the
    /// node crashes before the install.
    pub(super) fn take_snapshot(&mut self, number: u64, snapshot: &Snapshot) -> (Arc<StagedSnapshot>, FramePos) {
        let staged = self.snapshots.staged.take().expect("raft-rs restores only a snapshot that was staged");
        let manifest = &staged.manifest;
        assert_eq!(
            snapshot.get_metadata().index,
            manifest.tail.index,
            "raft-rs restores a different snapshot than the staged one"
        );
        let keep = self.committed_at;
        self.snapshots.replaced = (self.meta.generation, self.meta.joining);
        self.raft.mut_store().install(&staged.manifest, &staged.recovered);
        self.conf_indexes.clear();
        self.damage_gone();
        self.backlog.clear();
        let changed = self.membership != manifest.membership;
        self.membership = manifest.membership.clone();
        self.changed_at = manifest.tail.index;
        self.heard.retain(|id, _| self.membership.contains(*id));
        self.meta.joining &= !self.membership.contains(self.raft_id);
        self.snapshots.members_changed |= changed;
        self.snapshots.stateless = false;
        self.handed_to_apply = manifest.tail.index;
        self.committed_at = manifest.tail;
        self.conf_commit_durable = self.conf_commit_durable.max(manifest.tail.index);
        self.expected.retain(|(index, _), _| *index > manifest.tail.index);
        tracing::info!(group = %self.group, at = ?manifest.tail, "installs a snapshot");
        let generation = |n| staged.group_dir.join(generation_name(n));
        let restore = Restore {
            fs: staged.fs.clone(),
            old: generation(self.meta.generation),
            new: generation(self.meta.generation + 1),
            tail: manifest.tail,
            membership: manifest.membership.clone(),
            view: self.raft.store().view().clone(),
        };
        (self.meta.first, self.meta.generation) = (manifest.first, self.meta.generation + 1);
        self.snapshots.installing = Some((number, restore));
        (Arc::new(staged), keep)
    }

    /// Passes a received snapshot to the apply thread for restoring, if the `Ready` that installs
    /// it is durable. `number` is the last durable `Ready`.
    pub(super) fn snapshot_installed(&mut self, number: u64, out: &mut Outputs<S>) {
        if let Some((_, restore)) = self.snapshots.installing.take_if(|(of, _)| *of <= number) {
            self.snapshots.restoring = true;
            out.applies.push(ApplyTask { frames: Vec::new(), restore: Some(Box::new(restore)) });
        }
    }

    /// Marks the restore as finished once apply has reached the snapshot's index.
    pub(super) fn snapshot_applied(&mut self, at: &FramePos) {
        if self.snapshots.restoring && at.index >= self.raft.store().restored_at() {
            self.snapshots.restoring = false;
        }
    }
}
