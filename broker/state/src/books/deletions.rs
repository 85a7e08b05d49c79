//! The causes and times of the deletions in one topic.

use std::ops::Range;

use prost::Message;

use crate::command::Booking;

/// Maximum number of periods of a topic. More periods would make the times of old losses more
/// exact.
pub const PERIODS_MAX: usize = 12;

/// The offsets that one queue has lost in a deletion.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeletedRange {
    /// The id of the queue.
    pub queue: u32,
    /// The offsets of the deleted messages.
    pub offsets: Range<u64>,
}

/// The deleted offsets of a topic's queues, cut into periods. Each period begins where the one
/// before it ends.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Deletions {
    /// The offset at which the first period begins, by queue id.
    #[prost(uint64, repeated, tag = "1")]
    begins: Vec<u64>,
    #[prost(message, repeated, tag = "2")]
    periods: Vec<Period>,
    /// Raft index of the last deletion.
    #[prost(uint64, tag = "3")]
    pub index: u64,
}

/// One deletion, or several in a row that have the same cause.
#[derive(Clone, PartialEq, Eq, Message)]
struct Period {
    #[prost(message, required, tag = "1")]
    booking: Booking,
    /// The offset after the period's last message, by queue id.
    #[prost(uint64, repeated, tag = "2")]
    ends: Vec<u64>,
}

impl Deletions {
    /// Adds the deletion of entry `index`.
    pub(crate) fn add(&mut self, index: u64, booking: Booking, ranges: &[DeletedRange]) {
        let mut ends = self.periods.last().map_or(&self.begins, |last| &last.ends).clone();
        for DeletedRange { queue, offsets } in ranges {
            // The queue's earlier messages were gone before any period, so no period may claim
            // them.
            if offset_in(&ends, *queue) != offsets.start {
                set_offset(&mut self.begins, *queue, offsets.start);
                self.periods.iter_mut().for_each(|period| set_offset(&mut period.ends, *queue, offsets.start));
            }
            set_offset(&mut ends, *queue, offsets.end);
        }
        self.periods.push(Period { booking, ends });
        self.index = index;
    }

    /// Joins two periods if there is no room for another one. Returns false if that is impossible,
    /// because all neighbours differ in their causes.
    pub(crate) fn make_room(&mut self) -> bool {
        if self.periods.len() < PERIODS_MAX {
            return true;
        }
        let now_ms = self.periods[self.periods.len() - 1].booking.at_ms;
        let pairs = self.periods.windows(2).enumerate();
        let joinable = pairs.filter(|(_, pair)| pair[0].booking.cause == pair[1].booking.cause);
        let Some((at, _)) = joinable.min_by_key(|(_, pair)| blur(&pair[0].booking, &pair[1].booking, now_ms)) else {
            return false;
        };
        let earlier = self.periods.remove(at).booking;
        let later = &mut self.periods[at].booking;
        later.stored_from_ms = later.stored_from_ms.min(earlier.stored_from_ms);
        later.stored_to_ms = later.stored_to_ms.max(earlier.stored_to_ms);
        true
    }

    /// Returns the parts of `offsets` that lie in a period, each with that period's booking.
    pub(super) fn within(&self, queue: u32, offsets: Range<u64>) -> impl Iterator<Item = (Range<u64>, Booking)> {
        let mut begin = offset_in(&self.begins, queue);
        self.periods.iter().filter_map(move |period| {
            let end = offset_in(&period.ends, queue);
            let part = std::mem::replace(&mut begin, end).max(offsets.start)..end.min(offsets.end);
            (!part.is_empty()).then_some((part, period.booking))
        })
    }
}

/// Returns what the joining of two periods costs: the span of their store times, in thousandths of
/// their age. So recent periods stay short, and old ones grow.
fn blur(earlier: &Booking, later: &Booking, now_ms: u64) -> u64 {
    let span_ms = later.stored_to_ms.saturating_sub(earlier.stored_from_ms);
    span_ms.saturating_mul(1_000) / now_ms.saturating_sub(later.at_ms).max(1)
}

fn offset_in(offsets: &[u64], queue: u32) -> u64 {
    offsets.get(queue as usize).copied().unwrap_or(0)
}

fn set_offset(offsets: &mut Vec<u64>, queue: u32, offset: u64) {
    let at = queue as usize;
    offsets.resize(offsets.len().max(at + 1), 0);
    offsets[at] = offset;
}

#[cfg(test)]
mod tests {
    use ledgermq_protocol::account::Cause;

    use super::*;

    /// A topic is trimmed for years. Its periods must stay few, cover every offset, and still tell
    /// when a recently lost message was stored.
    #[test]
    fn recent_periods_stay_short() {
        let mut deletions = Deletions::default();
        for second in 1..=10_000 {
            let (stored_from_ms, stored_to_ms) = (second * 1_000, second * 1_000 + 999);
            let booking = Booking { stored_from_ms, stored_to_ms, ..Booking::of(Cause::TopicRetention) };
            assert!(deletions.make_room());
            let range = DeletedRange { queue: 1, offsets: second..second + 1 };
            deletions.add(second, booking.at(stored_to_ms + 60_000), &[range]);
        }
        let parts = Vec::from_iter(deletions.within(1, 0..u64::MAX));
        assert_eq!((parts.len(), parts[0].0.start, parts[PERIODS_MAX - 1].0.end), (PERIODS_MAX, 1, 10_001));
        assert!(parts.windows(2).all(|pair| pair[0].0.end == pair[1].0.start));
        for age in [1, 10, 100, 1_000] {
            let offset = 10_001 - age;
            let (_, booking) = deletions.within(1, offset..offset + 1).next().unwrap();
            let too_early_ms = offset * 1_000 - booking.stored_from_ms;
            assert!(too_early_ms <= 4 * age * 1_000, "{age}: {too_early_ms}");
        }
    }
}
