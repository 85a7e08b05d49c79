//! Simulates a consumer group that is created, becomes unused and is pruned (deleted as unused).
//! The commands are proposed at any data format level.

use ledgermq_dledger::RaftId;
use ledgermq_dledger_sim::Operation;
use ledgermq_protocol::names;
use ledgermq_state::command::{Command, MarkGroups, PruneGroups};
use ledgermq_state::stamp::{AutoCreate, BrokerStamper, Item};
use rand::RngExt;

use super::{BrokerHost, SendReceipt};
use crate::operations::{self, GROUPS, POPPING, TRANSIENT};

impl BrokerHost {
    /// Occasionally returns the next command in the life of the consumer group [`TRANSIENT`], which
    /// is created, becomes unused and is deleted.
    pub(super) fn transient(&mut self, node: RaftId) -> Option<Operation<BrokerStamper<u64>>> {
        if !self.prune_rng.random_ratio(1, 20) {
            return None;
        }
        let (tables, retry) = (self.tables.get(&node)?, names::retry_topic(TRANSIENT));
        let mark = |unused_since_ms| {
            let groups = [TRANSIENT, GROUPS[0], POPPING].map(str::to_owned).into();
            Item::Command(Command::MarkGroups(MarkGroups { groups, unused_since_ms }))
        };
        let item = match self.prune_rng.random_range(0..10) {
            0..3 => mark(Some(0)),
            _ if tables.group(TRANSIENT).is_none() => operations::put_group(TRANSIENT),
            3 => mark(None),
            4 => return Some(Operation::Propose(self.send(&retry, 0, &[0], AutoCreate::Plain { queues: 1 }))),
            5..7 => {
                let topic = tables.topic(&retry)?;
                operations::commit(TRANSIENT, &retry, topic.incarnation(), 0, topic.next_offset(0))
            }
            _ => {
                // Choose the cutoff time for deleting unused consumer groups at random. The group
                // was then marked as unused sometimes before the cutoff, and sometimes after it.
                let cutoff_ms = (tables.last_store_ms() + 400).saturating_sub(self.prune_rng.random_range(0..500));
                Item::Command(Command::PruneGroups(PruneGroups { groups: vec![TRANSIENT.to_owned()], cutoff_ms }))
            }
        };
        Some(self.command(item, SendReceipt::Other))
    }
}
