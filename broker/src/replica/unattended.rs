//! Half messages whose producer group has no producer. They get no checks and are never parked, so
//! `ledgermq admin health` and a gauge name them.

use ledgermq_state::transaction::Unattended;

use super::Replica;

/// Time for which a check must be overdue before `health` reports it. An idle RocketMQ client needs
/// up to a minute to reach a new leader.
const REPORTED_AFTER_MS: u64 = 90_000;

impl Replica {
    /// Returns the producer groups whose due checks find no producer, with the longest wait first.
    /// Only the leader knows all producers, so the list of any other replica is empty. The call
    /// blocks on the disk.
    pub fn unattended_transactions(&self) -> Vec<Unattended> {
        let waiting = self.tables().waiting();
        if !self.serves() || waiting.halves == waiting.parked {
            return Vec::new();
        }
        let is_live = |group: &str| self.clients.producers.is_live(group);
        self.applied.waiting.unattended(self.log.time_ms(), &is_live).unwrap_or_else(|error| {
            tracing::error!(%error, "half messages cannot be read");
            Vec::new()
        })
    }

    /// Describes at most `max` producer groups whose half messages have waited for long.
    pub(crate) fn unattended_problems(&self, max: usize) -> Vec<String> {
        let describe = |Unattended { group, overdue_ms }| {
            format!(
                "producer group {group} has no producer, and the check of an undecided transaction has been due for \
                 {} s: start a producer of the group, or see `ledgermq admin transaction list`",
                overdue_ms / 1_000
            )
        };
        let all = self.unattended_transactions().into_iter();
        all.filter(|it| it.overdue_ms >= REPORTED_AFTER_MS).take(max).map(describe).collect()
    }
}
