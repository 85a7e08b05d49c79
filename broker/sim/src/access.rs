//! The simulator's reference model of the access control table, derived from the log: of the tables
//! with the highest version, the first one applies.

use std::collections::BTreeMap;

use bytes::Bytes;
use ledgermq_state::command::SetAccess;
use ledgermq_state::tables::Tables;

/// The part of the simulator's reference model that covers the access control table.
#[derive(Debug, Clone, Default)]
pub(super) struct OracleAccess {
    /// The first access control table of each version in the log. A version consists of an epoch, a
    /// number and the name of the Raft group that issued it.
    tables: BTreeMap<(u64, u64, String), Bytes>,
    /// Number of access control tables that had no effect, because the log already had one of the
    /// same or a higher version.
    pub(super) skipped: u64,
}

impl OracleAccess {
    pub(super) fn take(&mut self, set: SetAccess) {
        let version = (set.epoch, set.number, set.ordering_group);
        self.skipped += u64::from(self.tables.range(version.clone()..).next().is_some());
        self.tables.entry(version).or_insert(set.table);
    }

    /// Compares a state machine's access control table with the one derived from the log.
    pub(super) fn check(&self, tables: &Tables) -> Result<(), String> {
        let by_log = self.tables.last_key_value().map(|((epoch, number, ordering_group), table)| SetAccess {
            epoch: *epoch,
            number: *number,
            ordering_group: ordering_group.clone(),
            table: table.clone(),
        });
        let stored = tables.access();
        if stored.as_deref() == by_log.as_ref() {
            Ok(())
        } else {
            Err(format!("the access table is {stored:?}, but the log says {by_log:?}"))
        }
    }
}
