//! Simulated clients of the topic that has deduplication turned on. They resend messages at random,
//! as after a lost response.

use ledgermq_dledger::{Proposal, RaftId};
use ledgermq_dledger_sim::{Operation, Violation};
use ledgermq_state::stamp::{AutoCreate, BrokerStamper, Item, SendReceipt as Told};
use operations::ONCE;
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IteratorRandom;

use super::{Acked, BrokerHost, SendReceipt, operations};

/// Number of recent messages that a client may resend.
const RESENDABLE_MAX: usize = 24;

impl BrokerHost {
    /// Sends a new message, or resends an earlier one regardless of its outcome, to a random queue.
    pub(super) fn once(&mut self, node: RaftId, rng: &mut SmallRng) -> Operation<BrokerStamper<u64>> {
        if self.tables.get(&node).is_none_or(|tables| tables.topic(ONCE).is_none()) {
            return self.command(operations::put_once(), SendReceipt::Other);
        }
        let known = self.repeated.iter().choose(rng).copied().filter(|_| rng.random_bool(0.6));
        let id = known.unwrap_or_else(|| {
            self.next += 1;
            self.ids.insert(self.next);
            self.repeated.push_back(self.next);
            if self.repeated.len() > RESENDABLE_MAX {
                self.repeated.pop_front();
            }
            self.next
        });
        // Derive the body from the message id, so that every resend of a message is identical.
        let send = operations::send(ONCE, rng.random_range(-1..2), &[(id, id as usize % 100)], AutoCreate::No);
        let size_hint = send.size();
        Operation::Propose(Proposal {
            item: Item::Send(send),
            ticket: self.ticket(SendReceipt::Once { id }),
            size_hint,
        })
    }

    /// Records the acknowledgement of a deduplicated message. Whichever attempt it answers, it must
    /// point to the one stored copy. The reference model checks that there is no second copy.
    pub(super) fn once_acked(&mut self, id: u64, told: &Told) -> Result<(), Violation> {
        let acked = Acked { topic: ONCE.to_owned(), id, queue: told.queue_id, offset: told.queue_offset };
        match self.acked.insert(told.physical_offset, acked) {
            Some(other) if other.id != id => {
                let detail = format!(
                    "messages {} and {id} were both acknowledged at position {}",
                    other.id, told.physical_offset
                );
                Err(Violation::new("one-message-per-position", detail))
            }
            Some(_) => {
                self.count("second copy answered");
                Ok(())
            }
            None => Ok(()),
        }
    }
}
