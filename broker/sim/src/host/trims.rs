//! Simulates purges and the retention of single topics. The command is proposed even at a data
//! format level that does not allow it.

use ledgermq_dledger::RaftId;
use ledgermq_dledger_sim::Operation;
use ledgermq_state::command::{Command, TrimQueues};
use ledgermq_state::stamp::{BrokerStamper, Item};
use rand::RngExt;
use rand::seq::IndexedRandom;

use super::{BrokerHost, SendReceipt};
use crate::operations::TOPICS;

impl BrokerHost {
    /// Occasionally returns a trim of a topic. Some of its offsets lie beyond their queue's end.
    pub(super) fn trim(&mut self, node: RaftId) -> Option<Operation<BrokerStamper<u64>>> {
        let rng = &mut self.trim_rng;
        if !rng.random_ratio(1, 60) {
            return None;
        }
        let topic = self.tables.get(&node)?.topic(TOPICS.choose(rng)?)?;
        let first_offsets = (0..topic.queue_count()).map(|queue| rng.random_range(0..topic.next_offset(queue) + 2));
        let trim = TrimQueues {
            topic: topic.name().to_string(),
            incarnation: topic.incarnation(),
            first_offsets: first_offsets.collect(),
        };
        Some(self.command(Item::Command(Command::TrimQueues(trim)), SendReceipt::Other))
    }
}
