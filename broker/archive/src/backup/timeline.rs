//! The times at which entries were committed. Commands carry no time, so each replica watches its
//! commit index. A piece ends with the *ticks* of its frames.

use bytes::{Buf, BufMut, Bytes};

/// Maximum number of ticks in memory. The newer half, over eight minutes, keeps its precision.
const TICKS_MAX: usize = 4_096;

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
}

impl Timeline {
    /// Records the commit index. The caller has read the index before the clock.
    pub(super) fn note(&mut self, index: u64, now_ms: u64, leads: bool) {
        if self.ticks.last().is_none_or(|last| last.index < index) {
            if self.ticks.len() == TICKS_MAX {
                let pairs = self.ticks[..TICKS_MAX / 2].chunks_exact(2);
                let merged = Vec::from_iter(pairs.map(|pair| Tick { after_ms: pair[0].after_ms, ..pair[1] }));
                self.ticks.splice(..TICKS_MAX / 2, merged);
            }
            self.ticks.push(Tick { index, after_ms: self.current_ms, by_ms: now_ms });
        }
        if leads {
            self.current_ms = now_ms;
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
    let tick = |mut it: &[u8]| Tick { index: it.get_u64_le(), after_ms: it.get_u64_le(), by_ms: it.get_u64_le() };
    Some((piece.slice(..frames_len), rest[frames_len..].chunks_exact(TICK_LEN).map(tick).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A tick that is too early would bring a deletion into a restore to the time before it.
    #[test]
    fn a_full_timeline_gets_coarser_and_stays_true() {
        let mut timeline = Timeline::default();
        (1..=20_000).for_each(|index| timeline.note(index, index * 10, true));
        assert!(timeline.ticks.len() <= TICKS_MAX);
        for index in 1..=20_000 {
            let [tick] = timeline.of(index, index)[..] else { panic!("entry {index} has several ticks") };
            assert!(tick.index == index && tick.after_ms < index * 10 && index * 10 <= tick.by_ms, "{tick:?}");
            assert!(index < 18_000 || tick.by_ms - tick.after_ms == 10, "{tick:?}");
        }
    }
}
