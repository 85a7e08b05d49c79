//! Describes the gaps after the checkpoint. Only a queue's next message shows what such a gap held.

use ledgermq_dledger::Frame;
use ledgermq_protocol::message::record::RecordRef;

use super::Rebuilder;

/// The time of a gap after the checkpoint, in ms since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BlindTime {
    /// Store time of the last message before the gap, or 0 if there is none.
    pub from_ms: u64,
    /// Store time of the first message after the gap, if there is one.
    pub to_ms: Option<u64>,
}

impl Rebuilder<'_> {
    /// Notes a frame that is about to be applied.
    pub(super) fn note_blind_time(&mut self, frame: &Frame, records: &[RecordRef<'_>]) {
        let touches_gap = self.gaps.last().is_some_and(|gap| gap.indexes.end >= frame.at.index);
        if touches_gap && self.blind_times.last().is_none_or(|time| time.to_ms.is_some()) {
            self.blind_times.push(BlindTime { from_ms: self.machine.live.last_store_ms, to_ms: None });
        }
        if let (Some(time), Some(record)) = (self.blind_times.last_mut(), records.first()) {
            time.to_ms.get_or_insert(record.store_timestamp_ms() as u64);
        }
    }

    /// Returns the sorted topics with a queue whose last messages a gap may hide.
    pub(super) fn quiet_topics(&self) -> Vec<String> {
        let Some(gap) = self.gaps.last().filter(|_| !self.blind_times.is_empty()) else { return Vec::new() };
        let older = self.machine.live.topics.values().filter(|live| live.topic.incarnation() < gap.indexes.end);
        let quiet = older.filter(|live| live.last_pos.iter().any(|pos| self.is_quiet(Some(*pos))));
        let mut names = Vec::from_iter(quiet.map(|live| live.topic.name().to_string()));
        names.sort_unstable();
        names
    }

    /// Whether a queue with this last position has no message after the last gap.
    pub(super) fn is_quiet(&self, last_pos: Option<u64>) -> bool {
        let after_gaps = self.gaps.last().map_or(0, |gap| gap.positions.end)..u64::MAX;
        last_pos.is_none_or(|pos| !after_gaps.contains(&pos))
    }
}
