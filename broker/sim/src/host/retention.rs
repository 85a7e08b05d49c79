//! Runs the broker's retention planner on a simulated leader, with settings derived from the seed.

use std::time::Duration;

use ledgermq_dledger::{Proposal, RaftId};
use ledgermq_dledger_sim::Operation;
use ledgermq_state::retention::{Conditions, Offer, Retention, choose_starts};
use ledgermq_state::stamp::{BrokerStamper, Item};
use rand::RngExt;
use rand::rngs::SmallRng;

use super::{BrokerHost, SendReceipt};

/// Retention settings and simulated disk capacity.
#[derive(Debug, Clone, Copy)]
pub struct LogLimits {
    /// The limits on the age and size of the simulated log.
    pub retention: Retention,
    /// Log size above which the disks count as too full.
    pub room_bytes: u64,
}

impl LogLimits {
    /// Chooses each retention limit randomly and independently, so that all combinations occur.
    pub(super) fn draw(segment_bytes: u64, rng: &mut SmallRng) -> LogLimits {
        let mut off_or_below = |most: u64| if rng.random() { rng.random_range(1..most) } else { 0 };
        let (ms, bytes) = (off_or_below(1_500), off_or_below(8 * segment_bytes));
        let retention = Retention { ms, bytes, forced: rng.random() };
        LogLimits { retention, room_bytes: rng.random_range(0..16 * segment_bytes) }
    }
}

/// Extent of the applied part of a replica's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogExtent {
    /// Log position of the first entry that retention has kept.
    pub begin: u64,
    /// Log position after the last applied entry.
    pub end: u64,
    /// Bytes of the pending delayed and half messages.
    pub waiting_bytes: u64,
}

impl BrokerHost {
    /// Returns the retention limits and disk capacity that were derived from the seed.
    pub fn limits(&self) -> LogLimits {
        self.limits
    }

    /// Returns the extent of a running node's log.
    pub fn extent(&self, node: RaftId) -> Option<LogExtent> {
        let waiting = self.waiting.get(&node)?;
        let (begin, end) = (waiting.tables.kept().pos, waiting.tables.applied().end().0);
        Some(LogExtent { begin, end, waiting_bytes: waiting.bytes_before(&[end]).ok()?[0] })
    }

    /// Lets a node's retention planner examine its log. [`Wish::Retain`](super::Wish::Retain)
    /// proposes the resulting steps.
    pub(super) fn look(&mut self, node: RaftId, now_ms: u64, reached_ms: Option<u64>) -> Option<()> {
        let tables = self.tables.get(&node)?;
        let kept = tables.kept().pos;
        let missing_bytes = (tables.applied().end().0 - kept).saturating_sub(self.limits.room_bytes);
        let candidates = self.stocks.get_mut(&node)?.candidates(kept, missing_bytes, tables.last_store_ms()).ok()?;
        let offer = Offer { retention_ms: self.limits.retention.ms, is_paused: false, candidates };
        let conditions = Conditions {
            retention: self.limits.retention,
            now: self.began + Duration::from_millis(now_ms),
            reached_ms,
            lacks_room: missing_bytes > 0,
            disk_start: choose_starts(&[offer], missing_bytes)[0],
        };
        self.planners.get_mut(&node)?.look(&conditions).ok()
    }

    /// Proposes the retention planner's next step.
    pub(super) fn retain(&mut self, node: RaftId) -> Option<Operation<BrokerStamper<u64>>> {
        let item = Item::from(self.planners.get_mut(&node)?.step().ok()??);
        self.count("step of retention");
        let size_hint = item.size_hint();
        Some(Operation::Propose(Proposal { item, ticket: self.ticket(SendReceipt::Retention), size_hint }))
    }
}
