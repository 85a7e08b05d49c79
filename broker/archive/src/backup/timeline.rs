//! The times at which entries were committed. Commands carry no time, so each replica watches its
//! commit index. A piece ends with the *ticks* of its frames.

use std::collections::VecDeque;

use bytes::{Buf, BufMut, Bytes};
use ledgermq_dledger::GroupId;

use super::error::BackupError;
use super::names::Piece;
use super::seal;
use crate::store::Store;

/// Maximum number of ticks in memory. A year of constant commits fits with a precision of 1/512.
const TICKS_MAX: usize = 16_384;

/// A merge first lets a tick span 1/1,024 of its age, and then twice as much until the ticks fit.
const AGE_BITS_PER_SPAN: u32 = 10;

/// A deposed leader still seems to lead after a freeze or in a partition. Its last notes, which
/// fill about 5 s of its running time, therefore do not count once it knows that.
const DOUBTED_NOTES: usize = 20;

const TICK_LEN: usize = 24;

/// Says that the entries after the previous tick, up to `index`, were committed between two times.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Tick {
    pub(crate) index: u64,
    /// The earlier time, or 0 if it is unknown.
    pub(crate) after_ms: u64,
    pub(crate) by_ms: u64,
}

/// The ticks of one replica since its start.
#[derive(Debug, Default)]
pub(super) struct Timeline {
    ticks: Vec<Tick>,
    /// The last time at which this replica has known of all commits.
    current_ms: u64,
    /// The last values of `current_ms` in the present leadership, oldest first.
    recent_ms: VecDeque<u64>,
}

impl Timeline {
    /// Records the commit index. The caller has read the index before the clock.
    pub(super) fn note(&mut self, index: u64, now_ms: u64, leads: bool) {
        if !leads && let Some(trusted_ms) = self.recent_ms.drain(..).next() {
            self.current_ms = trusted_ms;
        }
        if self.ticks.last().is_none_or(|last| last.index < index) {
            if self.ticks.len() == TICKS_MAX {
                self.thin_out(now_ms);
            }
            self.ticks.push(Tick { index, after_ms: self.current_ms, by_ms: now_ms });
        }
        if leads {
            if self.recent_ms.len() == DOUBTED_NOTES {
                self.recent_ms.pop_front();
            }
            self.recent_ms.push_back(now_ms);
            self.current_ms = now_ms;
        }
    }

    /// Frees a quarter of the list. Each tick may span a share of its age, so the ticks of a
    /// store's outage stay precise however long the replica has run before.
    fn thin_out(&mut self, now_ms: u64) {
        let mut doublings = 0;
        while self.ticks.len() > TICKS_MAX / 4 * 3 {
            self.ticks.dedup_by(|later, kept| {
                let age_bits = now_ms.abs_diff(later.by_ms).max(1).ilog2();
                let span_bits = (age_bits + doublings).saturating_sub(AGE_BITS_PER_SPAN);
                // The spans are aligned, so repeated merges do not add their errors up.
                let shares_span = (later.by_ms ^ kept.by_ms).unbounded_shr(span_bits) == 0;
                if shares_span {
                    (kept.index, kept.by_ms) = (later.index, later.by_ms.max(kept.by_ms));
                }
                shares_span
            });
            doublings += 1;
        }
    }

    /// Returns the ticks of the entries from `first` to `last`, which must have been noted.
    pub(super) fn of(&self, first: u64, last: u64) -> Vec<Tick> {
        let place = |index| self.ticks.partition_point(|tick| tick.index < index);
        self.ticks[place(first)..=place(last)]
            .iter()
            .map(|tick| Tick { index: tick.index.min(last), ..*tick })
            .collect()
    }
}

/// Returns the bytes that follow the frames in a piece.
pub(super) fn encode(ticks: &[Tick]) -> Bytes {
    let mut out = Vec::new();
    ticks.iter().flat_map(|tick| [tick.index, tick.after_ms, tick.by_ms]).for_each(|number| out.put_u64_le(number));
    out.put_u32_le(ticks.len() as u32);
    out.into()
}

/// Splits a piece into its frames and their ticks.
pub(crate) fn split(piece: &Bytes) -> Option<(Bytes, Vec<Tick>)> {
    let (rest, count) = piece.split_last_chunk()?;
    let frames_len = rest.len().checked_sub((u32::from_le_bytes(*count) as usize).checked_mul(TICK_LEN)?)?;
    let (ticks, _) = rest[frames_len..].as_chunks::<TICK_LEN>();
    let tick = |mut it: &[u8]| Tick { index: it.get_u64_le(), after_ms: it.get_u64_le(), by_ms: it.get_u64_le() };
    Some((piece.slice(..frames_len), ticks.iter().map(|it| tick(it)).collect()))
}

/// Returns the frames and the ticks of a piece.
pub(crate) async fn read_piece(store: &Store, group: GroupId, piece: Piece) -> Result<(Bytes, Vec<Tick>), BackupError> {
    let name = piece.name(group);
    split(&seal::get_surely(store, &name).await?).ok_or(BackupError::Damaged(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frozen_leader_does_not_date_its_successors_commits_by_its_waking() {
        let mut timeline = Timeline::default();
        for (index, now_ms, leads) in [(5, 1_000, true), (5, 8_750, true), (5, 9_000, true), (8, 9_250, false)] {
            timeline.note(index, now_ms, leads);
        }
        assert_eq!(timeline.of(6, 8), [Tick { index: 8, after_ms: 1_000, by_ms: 9_250 }]);
    }

    /// A tick that is too early would bring a deletion into a restore to the time before it. A tick
    /// that is too late would leave acknowledged messages out.
    #[test]
    fn a_full_timeline_gets_coarser_and_stays_true() {
        // A year with one commit an hour and a week with one a minute precede three busy hours.
        let steps_ms = [(8_760, 3_600_000), (10_080, 60_000), (43_200, 250)];
        let steps_ms = steps_ms.into_iter().flat_map(|(count, step_ms)| std::iter::repeat_n(step_ms, count));
        let (mut timeline, mut commits, mut now_ms) = (Timeline::default(), Vec::new(), 0);
        for (index, step_ms) in (1..).zip(steps_ms) {
            now_ms += step_ms;
            timeline.note(index, now_ms, true);
            commits.push((index, now_ms));
        }
        assert!(timeline.ticks.len() <= TICKS_MAX);
        for (index, ms) in commits {
            let [tick] = timeline.of(index, index)[..] else { panic!("entry {index} has several ticks") };
            assert!(tick.index == index && tick.after_ms < ms && ms <= tick.by_ms, "{tick:?}");
            assert!(tick.by_ms - ms <= (now_ms - ms) / 512, "{tick:?} is late for {ms}");
            assert!(now_ms - ms > 120_000 || tick.by_ms - tick.after_ms == 250, "{tick:?} is not exact");
        }
    }
}
