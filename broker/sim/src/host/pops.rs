//! Simulated members of a consumer group in POP mode.

use ledgermq_dledger::RaftId;
use ledgermq_dledger_sim::Operation;
use ledgermq_state::command::{
    AckMessages, ChangeInvisibleTime, Command, FIRST_LEVEL, HandOut, PopMessages, PoppedQueue, RenewPops,
};
use ledgermq_state::stamp::{BrokerStamper, Item};
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;

use super::{BrokerHost, SendReceipt};
use crate::operations::POPPING;

impl BrokerHost {
    /// Builds a pop from this node's applied state as the request handler does, but without the
    /// queue's lock, so that pops can race.
    pub(super) fn pop(
        &mut self,
        node: RaftId,
        topic: &str,
        rng: &mut SmallRng,
    ) -> Option<Operation<BrokerStamper<u64>>> {
        let tables = self.tables.get(&node)?;
        let topic = tables.topic(topic)?;
        let queue = rng.random_range(0..topic.queue_count());
        let from = tables.offset(POPPING, topic.key(), queue).unwrap_or_else(|| topic.min_offset(queue));
        let first = from.max(topic.min_offset(queue));
        let to = topic.next_offset(queue).min(first + rng.random_range(0..4)).max(from);
        let held = tables.all_handed_out();
        let here = held.iter().filter(|(key, ..)| key.topic == *topic.key() && key.queue == queue);
        // Request popped messages again even if they are still invisible, to test that applying the
        // command refuses them.
        let again = here.map(|(_, offset, _)| *offset).take(3).collect();
        let pop = PopMessages {
            group: POPPING.to_owned(),
            topic: topic.name().to_string(),
            incarnation: topic.incarnation(),
            at_ms: 0,
            invisible_ms: rng.random_range(0..2_000),
            ordered: false,
            attempt: 0,
            queues: vec![PoppedQueue { queue, again, from, to, fresh: (first..to).collect() }],
        };
        Some(self.command(Item::Command(Command::PopMessages(pop)), SendReceipt::Other))
    }

    /// Acknowledges a popped message or changes its invisible time, sometimes with a stale receipt.
    pub(super) fn end_pop(&mut self, node: RaftId, rng: &mut SmallRng) -> Option<Operation<BrokerStamper<u64>>> {
        let held = self.tables.get(&node)?.all_handed_out();
        let (key, offset, held) = held.choose(rng)?;
        let hand_out = HandOut {
            group: key.group.to_string(),
            topic: key.topic.name.to_string(),
            incarnation: key.topic.incarnation,
            queue: key.queue,
            offset: *offset,
            popped_ms: if rng.random_ratio(1, 4) { held.popped_ms.saturating_sub(5) } else { held.popped_ms },
        };
        let command = match rng.random_ratio(3, 4) {
            true => Command::AckMessages(AckMessages { acks: vec![hand_out] }),
            false => match rng.random_range(0..2_000) {
                invisible_ms if invisible_ms % 2 == 0 && self.tables.get(&node)?.level() > FIRST_LEVEL => {
                    Command::RenewPops(RenewPops { hand_outs: vec![hand_out], at_ms: 0, invisible_ms })
                }
                invisible_ms => Command::ChangeInvisibleTime(ChangeInvisibleTime { hand_out, at_ms: 0, invisible_ms }),
            },
        };
        Some(self.command(Item::Command(command), SendReceipt::Other))
    }
}
