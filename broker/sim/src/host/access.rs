//! Simulates access control tables that reach a Raft group in any order. They are proposed even at
//! a data format level that does not allow them.

use ledgermq_dledger::RaftId;
use ledgermq_dledger_sim::Operation;
use ledgermq_state::command::{Command, SetAccess};
use ledgermq_state::stamp::{BrokerStamper, Item};
use rand::RngExt;

use super::{BrokerHost, SendReceipt};

impl BrokerHost {
    /// Occasionally proposes an access control table whose version is slightly below, at or above
    /// the applied one.
    pub(super) fn set_access(&mut self, node: RaftId) -> Option<Operation<BrokerStamper<u64>>> {
        let rng = &mut self.access_rng;
        if !rng.random_ratio(1, 60) {
            return None;
        }
        let stored = self.tables.get(&node)?.access().unwrap_or_default();
        let set = SetAccess {
            epoch: match rng.random_range(0..8) {
                0 => stored.epoch.saturating_sub(1),
                1 => stored.epoch + 1,
                _ => stored.epoch,
            },
            number: (stored.number + rng.random_range(0..4)).saturating_sub(1),
            ordering_group: if rng.random() { "broker-a" } else { "broker-b" }.to_owned(),
            table: rng.random::<[u8; 8]>().to_vec().into(),
        };
        Some(self.command(Item::Command(Command::SetAccess(set)), SendReceipt::Other))
    }
}
