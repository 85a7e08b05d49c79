//! Counts what a leader has deleted before its time, for the metrics and for `admin health`.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Time for which `admin health` reports an early deletion, so that a daily check sees it.
const REPORTED_FOR: Duration = Duration::from_secs(24 * 3_600);

/// The early deletions of one replica since its start.
#[derive(Debug, Default)]
pub struct EarlyDeletions(Mutex<Totals>);

/// Sums over all early deletions.
#[derive(Debug, Default, Clone, Copy)]
pub struct Totals {
    pub bytes: u64,
    pub unconsumed_messages: u64,
    last_at: Option<Instant>,
}

impl EarlyDeletions {
    pub fn add(&self, now: Instant, bytes: u64, unconsumed_messages: u64) {
        let mut totals = self.0.lock();
        totals.bytes += bytes;
        totals.unconsumed_messages += unconsumed_messages;
        totals.last_at = Some(now);
    }

    pub fn totals(&self) -> Totals {
        *self.0.lock()
    }

    /// Describes the early deletions, if the last one is recent.
    pub(crate) fn finding(&self, now: Instant) -> Option<String> {
        let Totals { bytes, unconsumed_messages, last_at } = self.totals();
        let ago = Some(now.saturating_duration_since(last_at?)).filter(|ago| *ago < REPORTED_FOR)?;
        Some(format!(
            "{} MiB with {unconsumed_messages} unconsumed messages since its start, last {} min ago",
            bytes.div_ceil(1 << 20),
            ago.as_secs() / 60
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_early_deletion_is_reported_for_a_day() {
        let (deletions, began) = (EarlyDeletions::default(), Instant::now());
        assert_eq!(deletions.finding(began), None);
        deletions.add(began, 1 << 20, 0);
        deletions.add(began, 2 << 20, 7);
        let finding = deletions.finding(began + Duration::from_secs(120)).unwrap();
        assert_eq!(finding, "3 MiB with 7 unconsumed messages since its start, last 2 min ago");
        assert_eq!(deletions.finding(began + REPORTED_FOR), None);
    }
}
