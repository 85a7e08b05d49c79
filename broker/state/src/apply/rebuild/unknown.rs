//! Finds the packs that the store has, and that the state has no row of.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::ops::ControlFlow;

use ledgermq_dledger::ApplyError;

use super::super::machine::BrokerMachine;
use super::super::pack_rows::{PackLimit, PackRows};
use super::RebuildError;
use crate::command::{Pack, PackId, PackedTopic};

/// A pack's term and number, which grow with each upload.
pub type Upload = (u64, u64);

/// Why the store has not answered.
pub type StoreFailure = Box<dyn Error + Send + Sync>;

/// The packs that the store has under the id whose log is restored.
pub trait StoredPacks {
    /// Returns all packs, in any order.
    fn list(&self) -> Result<Vec<Upload>, StoreFailure>;

    /// Reads a whole pack. Returns `None` if no part of it can be trusted.
    fn describe(&self, upload: Upload) -> Result<Option<FoundPack>, StoreFailure>;
}

/// What the object of a pack tells without the step that has listed it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundPack {
    /// The pack's row.
    pub pack: Pack,
    /// The pack's topics, without their marks.
    pub topics: Vec<PackedTopic>,
    /// By the id of each topic's history: the log position of its first record in the pack.
    pub first_positions: BTreeMap<u64, u64>,
    /// Whether some blocks are damaged. The other fields then describe the intact ones.
    pub is_damaged: bool,
}

/// Returns the packs without a row that begin within `limit`. Any upload can be one of them,
/// because the first packs of a new history go back in the log.
pub(super) fn read_unknown_packs(
    stored_packs: &dyn StoredPacks,
    machine: &BrokerMachine,
    limit: PackLimit,
) -> Result<BTreeMap<Upload, FoundPack>, RebuildError> {
    let stored = BTreeSet::from_iter(stored_packs.list().map_err(RebuildError::Packs)?);
    let mut packs = BTreeMap::new();
    for upload in stored.difference(&known_uploads(machine)?) {
        let Some(found) = stored_packs.describe(*upload).map_err(RebuildError::Packs)? else { continue };
        if limit.admits(found.pack.id.first_pos, found.pack.first_ms) {
            packs.insert(*upload, found);
        }
    }
    Ok(packs)
}

/// Returns the packs that have a row. The rows of an open round do not count yet.
pub(super) fn known_uploads(machine: &BrokerMachine) -> Result<BTreeSet<Upload>, ApplyError> {
    let mut known = BTreeSet::new();
    let mut note = |id: &PackId| {
        known.insert(upload_of(id));
        ControlFlow::Continue(())
    };
    let rows = PackRows(machine.timers.clone());
    let living = rows.each_pack(u64::MAX, |pack| note(&pack.id));
    let all = living.and_then(|()| rows.each_dead(|dead| note(&dead.id)));
    all.map_err(|error| machine.store_failed(machine.applied.at.index, &error))?;
    Ok(known)
}

pub(super) fn upload_of(id: &PackId) -> Upload {
    (id.term, id.number)
}
