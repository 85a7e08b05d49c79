//! The names of packs in the store: `groups/<group id>/packs/<term>-<number>`.

use ledgermq_dledger::GroupId;
use ledgermq_state::command::PackId;
use uuid::Uuid;

use crate::store::group_folder;

/// Returns the id that a pack's Raft group had at the upload.
pub fn group_of(id: &PackId) -> GroupId {
    // The log accepts only ids of the right length.
    GroupId(Uuid::from_slice(&id.group).unwrap_or_default())
}

pub(super) fn packs_folder(group: GroupId) -> String {
    format!("{}/packs", group_folder(group))
}

pub(super) fn name_of(id: &PackId) -> String {
    format!("{}/{}-{}", packs_folder(group_of(id)), id.term, id.number)
}

/// Returns the term in a pack's name, or `None` for a foreign object.
pub(super) fn term_in(name: &str) -> Option<u64> {
    let (term, number) = name.rsplit_once("/packs/")?.1.split_once('-')?;
    number.parse::<u64>().and(term.parse()).ok()
}
