//! Simulated operations on half messages, by producers, operators and the leader.

use std::ops::ControlFlow;

use ledgermq_dledger::{Proposal, RaftId};
use ledgermq_dledger_sim::Operation;
use ledgermq_protocol::names;
use ledgermq_state::command::{CheckHalves, Command, HalfCheck};
use ledgermq_state::stamp::{BrokerStamper, Item};
use ledgermq_state::transaction::{Decision, FoundHalf};
use rand::RngExt;
use rand::rngs::SmallRng;

use super::{BrokerHost, SendReceipt, operations};

/// Interval between two transaction checks, in ms.
const CHECK_INTERVAL_MS: u64 = 100;

impl BrokerHost {
    pub(super) fn random_half(&mut self, topic: &str, rng: &mut SmallRng) -> Proposal<BrokerStamper<u64>> {
        self.next += 1;
        let id = self.next;
        self.ids.insert(id);
        let (queue, filler) = (rng.random_range(0..4), rng.random_range(0..120));
        let create = operations::creation(topic, rng);
        let item = Item::Send(operations::half(topic, queue, (id, filler), create, rng.random_range(0..200)));
        let (size_hint, floor) = (item.size_hint(), self.acked_index);
        let ticket = self.ticket(SendReceipt::Waiting { topic: names::HALF_TOPIC, id, floor });
        Proposal { item, ticket, size_hint }
    }

    /// Picks one of the oldest half messages that this node has applied, so that decisions often
    /// race.
    fn any_half(&self, node: RaftId, rng: &mut SmallRng) -> Option<FoundHalf> {
        let (mut left, mut found) = (rng.random_range(0..6), None);
        let visit = &mut |half| {
            found = Some(half);
            left -= 1;
            if left < 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        self.waiting.get(&node)?.each_half(0, visit).ok()?;
        found
    }

    /// Proposes a random decision (commit or rollback) on a half message, as the handler does.
    pub(super) fn decide(&mut self, node: RaftId, rng: &mut SmallRng) -> Option<Operation<BrokerStamper<u64>>> {
        let found = self.any_half(node, rng)?;
        let word = if rng.random_ratio(3, 4) { Decision::Commit } else { Decision::Rollback };
        let item = self.waiting.get(&node)?.decided(&found, word)?;
        Some(self.moved(item))
    }

    /// Proposes to count a transaction check of a half message, to park the message (stop checking
    /// it), or to resume its checks.
    pub(super) fn check_halves(
        &mut self,
        node: RaftId,
        now_ms: u64,
        rng: &mut SmallRng,
    ) -> Option<Operation<BrokerStamper<u64>>> {
        let FoundHalf { first_pos, half, .. } = self.any_half(node, rng)?;
        let (count, next_ms) = match half.is_parked() {
            true => (0, now_ms),
            false if rng.random_ratio(1, 3) => (half.checks, 0),
            false => (half.checks + 1, now_ms + CHECK_INTERVAL_MS),
        };
        let check = HalfCheck { first_pos, due_ms: half.next_check_ms, count, next_ms };
        let command = Command::CheckHalves(CheckHalves { checks: vec![check] });
        Some(self.command(Item::Command(command), SendReceipt::Other))
    }
}
