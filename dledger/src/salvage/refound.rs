//! Turns an imported replica into a member of a new group.
//!
//! Every member does this by itself, on an import of the same log. The appended entries depend only
//! on that log and on the list of members, so all members end with the same bytes.

use std::path::Path;
use std::sync::Arc;

use raft::eraftpb::ConfChangeType;

use super::{SalvageError, TERM_JUMP, apply_up_to, close_with, offline, removals, step};
use crate::fs::Fs;
use crate::log::{Identity, Lineage, LogView, Meta, MetaFile, Origin};
use crate::replica;
use crate::seam::{MemberInfo, Stamper, StateMachine};
use crate::types::{FramePos, GroupId, RaftId};

/// The group that a restore makes.
#[derive(Debug, Clone)]
pub struct NewGroup {
    /// The group's new ID.
    pub id: GroupId,
    /// The groups that it replaces, or of which it is a copy.
    pub origin: Origin,
    /// The voters. They get consecutive Raft IDs, above all that the log has used.
    pub members: Vec<MemberInfo>,
}

/// Replaces the members of the [imported](crate::log::import) replica in `dir`, and makes it the
/// member at position `own` of `group`. Returns the first member's Raft ID, and the last entry.
///
/// # Errors
/// Fails with [`SalvageError`]. The folder must then be imported again.
pub fn refound<S: Stamper, M: StateMachine>(
    fs: &Arc<dyn Fs>,
    dir: &Path,
    group: &NewGroup,
    own: usize,
    mut layer: impl FnMut(&Meta, &LogView) -> Result<(S, M), String>,
) -> Result<(RaftId, FramePos), SalvageError> {
    let io = |source| SalvageError::Io { dir: dir.to_owned(), source };
    let Meta { identity: Identity { cluster_id, group: old_id, .. }, durable, .. } = MetaFile::peek(fs, dir)?;
    let mut opened = replica::open(offline(fs, dir, (cluster_id, old_id)), &mut layer)?;
    if opened.core.is_stateless() {
        return Err(SalvageError::Stateless { dir: dir.to_owned() });
    }
    apply_up_to(&mut opened, dir, durable.index)?;

    let first_id = opened.core.membership().highest + 1;
    let members = Vec::from_iter((first_id..).zip(group.members.iter().cloned()));
    let mut changes = removals(opened.core.membership(), first_id);
    changes.extend(members[1..].iter().map(|(id, _)| step(ConfChangeType::AddNode, *id)));
    let meta = Meta { term: durable.term + TERM_JUMP, vote: 0, ..opened.core.closing_meta() };
    let last = close_with(opened, meta, &changes, &members).map_err(io)?;

    // Apply the changes now. The node would otherwise begin by dialling the old members.
    let mut opened = replica::open(offline(fs, dir, (cluster_id, old_id)), layer)?;
    apply_up_to(&mut opened, dir, last.index)?;
    let meta = opened.core.closing_meta();
    close_with(opened, meta, &[], &[]).map_err(io)?;

    Lineage::open(fs, dir, group.id).and_then(|lineage| lineage.inherit(&group.origin)).map_err(io)?;
    let (raft_id, MemberInfo { replica, .. }) = members[own];
    let identity = Identity { cluster_id, group: group.id, replica, raft_id };
    MetaFile::replace(fs, dir, &Meta { identity, ..MetaFile::peek(fs, dir)? })?;
    Ok((first_id, last))
}
