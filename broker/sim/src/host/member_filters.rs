//! Simulates leaders that store the filters of a consumer group's members. The command is proposed
//! even at a data format level that does not allow it.

use ledgermq_dledger::RaftId;
use ledgermq_dledger_sim::Operation;
use ledgermq_state::command::{Command, MemberFilter, SetMemberFilters};
use ledgermq_state::stamp::{BrokerStamper, Item};
use rand::RngExt;
use rand::seq::IndexedRandom;

use super::{BrokerHost, SendReceipt};
use crate::operations::{POPPING, TOPICS};

impl BrokerHost {
    /// Occasionally returns a command that stores up to two filters, or deletes the stored ones.
    pub(super) fn set_member_filters(&mut self, node: RaftId) -> Option<Operation<BrokerStamper<u64>>> {
        let rng = &mut self.grpc_rng;
        if !rng.random_ratio(1, 50) {
            return None;
        }
        let topic = self.tables.get(&node)?.topic(TOPICS.choose(rng)?)?;
        let filter = |tag: u32| MemberFilter { is_sql: false, expression: format!("tag-{tag}") };
        let set = SetMemberFilters {
            group: POPPING.to_owned(),
            topic: topic.name().to_string(),
            incarnation: topic.incarnation(),
            filters: (0..rng.random_range(0..3)).map(filter).collect(),
        };
        Some(self.command(Item::Command(Command::SetMemberFilters(set)), SendReceipt::Other))
    }
}
