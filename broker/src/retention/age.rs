//! How old the segments of a log are, and the clock that judges it.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ledgermq_dledger::log::view::ViewError;
use ledgermq_dledger::log::{FirstFrame, LogView};
use ledgermq_dledger::{Frame, FrameKind, LogPos};
use ledgermq_protocol::message::record::RecordRef;

/// Entries of a segment among which its last message is looked for at a time, from the end on. One that ends with more commands than
/// that, as when producers rest and consumers go on, takes several looks.
const ENTRIES_SEARCHED_MAX: u64 = 256;

/// By how much the time may run away from the monotonic clock between two looks.
const CLOCK_STEP_MAX_MS: u64 = 2_000;

/// For how long nothing is given up by age after the time has jumped: whoever has set a clock wrong has seen it by then.
const CLOCK_REST: Duration = Duration::from_secs(60);

/// Reads the frame of an entry; `None` behind the readable range.
type FrameAt<'a> = &'a dyn Fn(u64) -> Result<Option<Frame>, ViewError>;

/// The last message of a full segment.
#[derive(Clone, Copy)]
enum LastMessage {
    /// It lies in front of this entry, if there is any.
    Before(u64),
    /// When it was stored, ms since 1970. A segment without a message has the least time: it goes with those in front of it.
    StoredAt(i64),
}

/// The last messages of full segments, by the segment's base; each is looked for once.
#[derive(Default)]
pub(super) struct Ages {
    last: BTreeMap<LogPos, LastMessage>,
}

impl Ages {
    /// How many of the segments at `starts`, from the first one on, have no message that was stored at `young_ms` or later.
    pub(super) fn count_old(&mut self, log: &LogView, starts: &[FirstFrame], young_ms: i64) -> usize {
        let Some(begin) = starts.first() else { return 0 };
        self.last = self.last.split_off(&begin.pos);
        let frame_at = |index| log.frames(index, 0).map(|frames| frames.into_iter().next());
        let is_old = |pair: &&[FirstFrame]| match self.last_ms(&frame_at, &pair[0], &pair[1]) {
            Ok(last_ms) => last_ms.is_some_and(|last_ms| last_ms < young_ms),
            // Damage is for others to mend, and no reason to give anything up.
            Err(error) => {
                tracing::debug!(%error, "the age of a segment cannot be told");
                false
            }
        };
        starts.windows(2).take_while(is_old).count()
    }

    /// When the last message of the segment `old` was stored; `None` while it is still looked for.
    fn last_ms(
        &mut self,
        frame_at: FrameAt<'_>,
        old: &FirstFrame,
        next: &FirstFrame,
    ) -> Result<Option<i64>, ViewError> {
        let last = self.last.entry(old.pos).or_insert(LastMessage::Before(next.index));
        if let LastMessage::Before(to) = *last {
            *last = search(frame_at, old.index, to)?;
        }
        Ok(match *last {
            LastMessage::Before(_) => None,
            LastMessage::StoredAt(ms) => Some(ms),
        })
    }
}

/// Looks for the last message among the entries `from..to`, a part of the way.
fn search(frame_at: FrameAt<'_>, from: u64, to: u64) -> Result<LastMessage, ViewError> {
    let until = from.max(to.saturating_sub(ENTRIES_SEARCHED_MAX));
    for index in (until..to).rev() {
        let Some(frame) = frame_at(index)? else { return Ok(LastMessage::Before(index + 1)) };
        let records_at = match frame.kind {
            FrameKind::Messages => 0,
            FrameKind::Transition => frame.split_transition().map_or(frame.payload.len(), |(_, records_at)| records_at),
            _ => continue,
        };
        // All messages of an entry are stamped at one time.
        if let Some(records) = frame.payload.get(records_at..).filter(|records| !records.is_empty()) {
            // One that cannot be read is never old.
            let stored_ms = RecordRef::decode(records).map_or(i64::MAX, |record| record.store_timestamp_ms());
            return Ok(LastMessage::StoredAt(stored_ms));
        }
    }
    Ok(if until == from { LastMessage::StoredAt(i64::MIN) } else { LastMessage::Before(until) })
}

/// A time that is not believed after a jump: what is old must not be told by a clock that somebody has just set. Only where no others can
/// tell, as in a group of one, does a single clock make it jump.
#[derive(Default)]
pub(super) struct SteadyClock {
    last: Option<(Instant, i64)>,
    rests_until: Option<Instant>,
}

impl SteadyClock {
    pub(super) fn read(&mut self, mono: Instant, wall_ms: i64) -> Option<i64> {
        let expected = self.last.map_or(wall_ms, |(at, ms)| ms + mono.duration_since(at).as_millis() as i64);
        if wall_ms.abs_diff(expected) > CLOCK_STEP_MAX_MS {
            self.rests_until = Some(mono + CLOCK_REST);
        }
        self.last = Some((mono, wall_ms));
        self.rests_until.is_none_or(|until| mono >= until).then_some(wall_ms)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::apply::harness::{Log, from_template, new_machine, send};

    /// A clock that jumps an hour ahead would give up an hour's messages early.
    #[test]
    fn a_jump_of_the_clock_makes_nothing_old() {
        let began = Instant::now();
        let at = |s: u64| began + Duration::from_secs(s);
        let mut clock = SteadyClock::default();
        assert_eq!(clock.read(began, 1_000_000), Some(1_000_000));
        assert_eq!(clock.read(at(1), 1_001_100), Some(1_001_100));
        assert_eq!(clock.read(at(2), 1_002_000 + 3_600_000), None);
        assert_eq!(clock.read(at(3), 1_003_000 + 3_600_000), None);
        assert_eq!(clock.read(at(4), 1_004_000), None, "and back");
        assert_eq!(clock.read(at(63), 1_063_000), None);
        assert_eq!(clock.read(at(64), 1_064_000), Some(1_064_000));
    }

    /// Producers rest at night while consumers go on. What each segment holds must go when it is old, not one segment per retention time
    /// and leader.
    #[test]
    fn a_segment_is_as_old_as_its_last_message_whatever_follows_it() {
        let mut machine = new_machine();
        let mut log = Log::born(&mut machine);
        let mut starts = Vec::new();
        for segment in 1..=5 {
            let index = log.last_index() + 1;
            starts.push(FirstFrame { index, pos: LogPos(segment), ..FirstFrame::ORIGIN });
            log.now_ms = segment * 10_000;
            if segment < 4 {
                log.propose(vec![send("A", 0, &["x"], "", from_template(1))]);
            }
            (0..300).for_each(|_| log.append(FrameKind::Command, 0, Bytes::new()));
        }
        let frame_at = |index: u64| -> Result<_, ViewError> { Ok(log.frames.get(index as usize - 1).cloned()) };
        let mut ages = Ages::default();
        let mut look = || -> Vec<Option<i64>> {
            let full = starts.windows(2);
            full.map(|pair| ages.last_ms(&frame_at, &pair[0], &pair[1]).unwrap()).collect()
        };
        assert_eq!(look(), [None; 4]);
        assert_eq!(look(), [Some(10_000), Some(20_000), Some(30_000), Some(i64::MIN)], "the last one has no message");
    }
}
