//! Turns an imported or a detached replica into a member of a new group.
//!
//! Every member does this by itself, on the same log. The appended entries depend only on that log
//! and on the [`NewGroup`], so all members end with the same bytes.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use raft::eraftpb::ConfChangeType;

use super::{EntryId, SalvageError, TERM_JUMP, apply_up_to, close_with, closing_entries, offline, removals, step};
use crate::fs::Fs;
use crate::log::meta::IMPORTED_ID;
use crate::log::{Doubts, Identity, Lineage, LogView, Meta, MetaFile, Origin};
use crate::replica::{self, Replica};
use crate::seam::{MemberInfo, Stamper, StateMachine};
use crate::types::{FramePos, GroupId, RaftId};

/// The group that a restore or a recovery makes.
#[derive(Debug, Clone)]
pub struct NewGroup {
    /// The group's new ID.
    pub id: GroupId,
    /// The groups that it replaces, or of which it is a copy.
    pub origin: Origin,
    /// The voters. They get consecutive Raft IDs, above all that the log has used.
    pub members: Vec<MemberInfo>,
    /// The application's commands, with which the closing entries end.
    pub commands: Vec<Bytes>,
}

/// Takes the survivor in `dir` out of its old group, and gives it the ID and the origin of `group`.
/// Like an import, the replica is then no member, and its whole log counts as committed. The log
/// must end with `last`.
///
/// # Errors
/// Fails with [`SalvageError`]. The replica is then either unchanged or detached.
pub fn detach(fs: &Arc<dyn Fs>, dir: &Path, group: &NewGroup, last: EntryId) -> Result<(), SalvageError> {
    let old = MetaFile::peek(fs, dir)?;
    if !old.clean_shutdown || EntryId::from(old.durable) != last {
        return Err(SalvageError::Diverged { dir: dir.to_owned() });
    }
    write_origin(fs, dir, group)?;
    let identity = Identity { group: group.id, raft_id: IMPORTED_ID, ..old.identity };
    let (term, commit_hint) = (last.term, last.index);
    let meta = Meta { identity, term, vote: 0, commit_hint, doubts: Doubts::NONE, joining: false, ..old };
    Ok(MetaFile::replace(fs, dir, &meta)?)
}

/// Applies the whole log of the imported or detached replica in `dir`. The application can then
/// derive its closing commands from its state.
///
/// # Errors
/// Fails with [`SalvageError`]. The call may be repeated.
pub fn apply_log<S: Stamper, M: StateMachine>(
    fs: &Arc<dyn Fs>,
    dir: &Path,
    layer: impl FnMut(&Meta, &LogView) -> Result<(S, M), String>,
) -> Result<(), SalvageError> {
    let mut opened = open_applied(fs, dir, layer)?;
    let meta = opened.core.closing_meta();
    close_with(opened, meta, Vec::new()).map(drop).map_err(SalvageError::io(dir))
}

/// Replaces the members of the imported or [detached](detach) replica in
/// `dir`, and makes it the member at position `own` of `group`. Returns the first member's Raft ID,
/// and the last entry.
///
/// # Errors
/// Fails with [`SalvageError`]. The folder must then be imported or detached again.
pub fn refound<S: Stamper, M: StateMachine>(
    fs: &Arc<dyn Fs>,
    dir: &Path,
    group: &NewGroup,
    own: usize,
    mut layer: impl FnMut(&Meta, &LogView) -> Result<(S, M), String>,
) -> Result<(RaftId, FramePos), SalvageError> {
    let mut opened = open_applied(fs, dir, &mut layer)?;
    let first_id = opened.core.membership().highest + 1;
    let members = Vec::from_iter((first_id..).zip(group.members.iter().cloned()));
    let mut changes = removals(opened.core.membership(), first_id);
    changes.extend(members[1..].iter().map(|(id, _)| step(ConfChangeType::AddNode, *id)));
    let meta = Meta { term: opened.writer.tail().term + TERM_JUMP, vote: 0, ..opened.core.closing_meta() };
    let entries = closing_entries(&changes, &members, &group.commands);
    let last = close_with(opened, meta, entries).map_err(SalvageError::io(dir))?;

    // Apply the changes now. The node would otherwise begin by dialling the old members.
    apply_log(fs, dir, layer)?;

    write_origin(fs, dir, group)?;
    let ((raft_id, MemberInfo { replica, .. }), meta) = (&members[own], MetaFile::peek(fs, dir)?);
    let identity = Identity { group: group.id, replica: *replica, raft_id: *raft_id, ..meta.identity };
    MetaFile::replace(fs, dir, &Meta { identity, ..meta })?;
    Ok((first_id, last))
}

/// Opens a replica whose whole log is committed, and applies that log.
fn open_applied<S: Stamper, M: StateMachine>(
    fs: &Arc<dyn Fs>,
    dir: &Path,
    layer: impl FnMut(&Meta, &LogView) -> Result<(S, M), String>,
) -> Result<Replica<S, M>, SalvageError> {
    let Meta { identity: Identity { cluster_id, group, .. }, durable, .. } = MetaFile::peek(fs, dir)?;
    let mut opened = replica::open(offline(fs, dir, (cluster_id, group)), layer)?;
    if opened.core.is_stateless() {
        return Err(SalvageError::Stateless { dir: dir.to_owned() });
    }
    apply_up_to(&mut opened, dir, durable.index)?;
    Ok(opened)
}

fn write_origin(fs: &Arc<dyn Fs>, dir: &Path, group: &NewGroup) -> Result<(), SalvageError> {
    Lineage::open(fs, dir, group.id).and_then(|lineage| lineage.inherit(&group.origin)).map_err(SalvageError::io(dir))
}
