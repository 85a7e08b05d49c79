//! The sweeper deletes unlisted packs, and packs whose messages are all deleted.
//!
//! Each decision follows from applied state, and stays true for ever. A deposed leader that still
//! sweeps therefore does no harm.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use ledgermq_dledger::GroupId;
use ledgermq_state::apply::{DeadPack, PackRows};
use ledgermq_state::command::{HistoryStep, PackId};
use ledgermq_state::plant::{self, Bug};
use ledgermq_state::store::KvError;
use ledgermq_state::tables::Tables;

use super::bucket::{Bucket, Part};
use super::error::HistoryError;
use super::name::{Place, group_of, name_of, packs_folder, term_in};
use super::needed::is_needed;
use crate::store::StoreError;

/// Most packs that one search for dead packs examines. The next search continues behind them.
const EXAMINED_MAX: usize = 4_096;

/// Most packs that one call retires or deletes.
const STEPS_MAX: usize = 256;

/// Deletes the packs of one Raft group. Its calls fail if the list or the store cannot be read.
pub struct Sweeper {
    bucket: Arc<dyn Bucket>,
    tables: Arc<Tables>,
    rows: PackRows,
    /// The log position at which the search for dead packs continues, towards older packs.
    next_pos: u64,
}

impl Sweeper {
    /// Creates the sweeper of the replica with this applied state.
    pub fn new(bucket: Arc<dyn Bucket>, tables: Arc<Tables>, rows: PackRows) -> Sweeper {
        Sweeper { bucket, tables, rows, next_pos: u64::MAX }
    }

    /// Returns the steps that retire some of the packs whose messages are all deleted.
    pub fn retirements(&mut self) -> Result<Vec<HistoryStep>, HistoryError> {
        let (mut steps, mut examined) = (Vec::new(), 0);
        self.rows.each_contents(std::mem::replace(&mut self.next_pos, u64::MAX), |contents| {
            if examined == EXAMINED_MAX || steps.len() == STEPS_MAX {
                self.next_pos = contents.id.first_pos;
                return ControlFlow::Break(());
            }
            examined += 1;
            if !is_needed(&self.tables, &contents) {
                steps.push(HistoryStep::Retire(contents));
            }
            ControlFlow::Continue(())
        })?;
        Ok(steps)
    }

    /// Returns the group ids under which the deletable packs were uploaded.
    pub fn groups_with_deletable(&self) -> Result<BTreeSet<GroupId>, HistoryError> {
        let mut groups = BTreeSet::new();
        self.each_deletable(|dead| {
            groups.insert(group_of(&dead.id));
            ControlFlow::Continue(())
        })?;
        Ok(groups)
    }

    /// Deletes some of the dead packs that `may_go` selects. Returns the steps that forget them.
    pub fn delete_dead(&self, may_go: impl Fn(&DeadPack) -> bool) -> Result<Vec<HistoryStep>, HistoryError> {
        let mut ids = Vec::new();
        self.each_deletable(|dead| {
            ids.extend(may_go(&dead).then_some(dead.id));
            if ids.len() < STEPS_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        ids.iter().try_for_each(|id| self.delete_with_spare(id))?;
        Ok(ids.into_iter().map(HistoryStep::Forget).collect())
    }

    /// Deletes the packs that leaders of earlier terms have uploaded and never listed. No entry can
    /// list them any more (H2). Returns their number.
    pub fn delete_orphans(&self, group: GroupId) -> Result<usize, HistoryError> {
        // The term is read before the rows, so the rows show all entries of earlier terms.
        let term = self.tables.applied().term + u64::from(plant::on(Bug::OwnTermSwept));
        let stored = self.bucket.list(&packs_folder(group))?.into_iter().map(|object| object.name);
        let mut orphans: BTreeSet<String> = stored.filter(|name| term_in(name).is_some_and(|it| it < term)).collect();
        // A pack that dies between the two scans appears in both.
        self.rows.each_pack(u64::MAX, |pack| {
            orphans.remove(&name_of(&pack.id));
            ControlFlow::Continue(())
        })?;
        self.rows.each_dead(|dead| {
            orphans.remove(&name_of(&dead.id));
            ControlFlow::Continue(())
        })?;
        orphans.iter().try_for_each(|name| self.bucket.delete(name))?;
        Ok(orphans.len())
    }

    /// Visits the dead packs, except those that a restore has kept for an extraction.
    fn each_deletable(&self, mut visit: impl FnMut(DeadPack) -> ControlFlow<()>) -> Result<(), KvError> {
        let kept = BTreeSet::from_iter(self.rows.kept()?.iter().map(|pack| name_of(&pack.id)));
        self.rows.each_dead(|dead| {
            let is_kept = kept.contains(&name_of(&dead.id));
            if is_kept { ControlFlow::Continue(()) } else { visit(dead) }
        })
    }

    fn delete_with_spare(&self, id: &PackId) -> Result<(), StoreError> {
        self.bucket.delete(&name_of(id))?;
        // A bucket with versions would keep a marker for each deletion of an absent spare.
        let spare = Place::Spare.name(id);
        match self.bucket.read(&[Part { name: spare.clone(), bytes: 0..1 }]) {
            Err(StoreError::Missing(_)) => Ok(()),
            _ => self.bucket.delete(&spare),
        }
    }
}
