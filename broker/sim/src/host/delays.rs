//! Simulated operations on delayed messages, by clients and by the leader's timer.

use std::ops::ControlFlow;

use ledgermq_dledger::{Proposal, RaftId};
use ledgermq_dledger_sim::Operation;
use ledgermq_protocol::names;
use ledgermq_state::command::TimerRef;
use ledgermq_state::stamp::{AutoCreate, BrokerStamper, Item, Purpose, TimerItem, TimerMove};
use ledgermq_state::tables::TimerPlace;
use rand::RngExt;
use rand::rngs::SmallRng;

use super::{BrokerHost, SendReceipt, operations};

/// A delay that outlasts the simulation.
const LONG_DELAY_MS: u64 = 3_600_000;

impl BrokerHost {
    /// Builds the send of a delayed message. Most delays are short enough to expire during the
    /// simulation.
    pub(super) fn random_delayed(&mut self, topic: &str, rng: &mut SmallRng) -> Proposal<BrokerStamper<u64>> {
        self.next += 1;
        let id = self.next;
        self.ids.insert(id);
        let ms = if rng.random_ratio(1, 4) { LONG_DELAY_MS } else { rng.random_range(0..3_000) };
        let (queue, filler) = (rng.random_range(0..4), rng.random_range(0..120));
        let create = operations::creation(topic, rng);
        let item = Item::Send(operations::delayed(topic, queue, (id, filler), create, ms));
        let (size_hint, floor) = (item.size_hint(), self.acked_index);
        Proposal { item, ticket: self.ticket(SendReceipt::Waiting { topic: names::TIMER_TOPIC, id, floor }), size_hint }
    }

    /// Builds the send of a half or delayed message whose wait outlasts the simulation.
    pub(super) fn long_waiting(&mut self, is_half: bool, filler: usize) -> Proposal<BrokerStamper<u64>> {
        self.next += 1;
        let id = self.next;
        self.ids.insert(id);
        let send = if is_half { operations::half } else { operations::delayed };
        let topic = if is_half { names::HALF_TOPIC } else { names::TIMER_TOPIC };
        let item = Item::Send(send("%RETRY%billing", 0, (id, filler), AutoCreate::Plain { queues: 1 }, LONG_DELAY_MS));
        let (size_hint, floor) = (item.size_hint(), self.acked_index);
        Proposal { item, ticket: self.ticket(SendReceipt::Waiting { topic, id, floor }), size_hint }
    }

    pub(super) fn moved(&mut self, item: TimerItem) -> Operation<BrokerStamper<u64>> {
        let item = Item::Timers(item);
        let size_hint = item.size_hint();
        Operation::Propose(Proposal { item, ticket: self.ticket(SendReceipt::Other), size_hint })
    }

    /// Proposes the delivery of due messages as the leader's timer does, but without waiting for
    /// the previous proposal to finish.
    pub(super) fn deliver(&mut self, node: RaftId) -> Option<Operation<BrokerStamper<u64>>> {
        let waiting = self.waiting.get(&node)?;
        // Use the latest store time as the current time, although it is slightly behind the clock.
        let now_ms = waiting.tables.last_store_ms();
        let item = waiting.due(TimerRef::default(), now_ms).ok()?.item?;
        Some(self.moved(item))
    }

    /// Builds the recall of a random delayed message, as the handler does.
    pub(super) fn recall(&mut self, node: RaftId, rng: &mut SmallRng) -> Option<Operation<BrokerStamper<u64>>> {
        let waiting = self.waiting.get(&node)?;
        let seen = waiting.tables.applied_index();
        let (mut left, mut found) = (rng.random_range(0..8), None);
        let visit = &mut |timer: TimerRef, _: TimerPlace| {
            found = Some(timer);
            left -= 1;
            if left < 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        waiting.rows.each_due(TimerRef::default(), visit).ok()?;
        let recalled = TimerMove::dropped(found?);
        Some(self.moved(TimerItem::new(seen, Purpose::Recall, vec![recalled])))
    }
}
