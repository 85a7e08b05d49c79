//! The simulation's reference model of a Raft group's gRPC data, derived from the log: the first
//! signing key and the last list of members.

use ledgermq_state::command::{GrpcMember, SetGrpc};
use ledgermq_state::tables::Tables;

/// The reference model of a Raft group's gRPC addresses, and of its key for signing receipt
/// handles.
#[derive(Debug, Clone, Default)]
pub(super) struct OracleGrpc {
    first_key: Option<Vec<u8>>,
    last_members: Vec<GrpcMember>,
    /// Number of `SetGrpc` commands whose signing key must be ignored, because the Raft group
    /// already had one.
    pub(super) skipped: u64,
}

impl OracleGrpc {
    pub(super) fn take(&mut self, set: SetGrpc) {
        self.skipped += u64::from(self.first_key.is_some());
        self.first_key.get_or_insert(set.key);
        self.last_members = set.members;
    }

    /// Compares a state machine's gRPC addresses and signing key with those derived from the log.
    pub(super) fn check(&self, tables: &Tables) -> Result<(), String> {
        let by_log = self.first_key.clone().map(|key| SetGrpc { key, members: self.last_members.clone() });
        let stored = tables.grpc();
        if stored.as_deref() == by_log.as_ref() {
            Ok(())
        } else {
            Err(format!("the key for handles differs, or the gRPC row is {stored:?} and the log says {by_log:?}"))
        }
    }
}
