//! Fillers: no-op frames that stand for the entries that a backup has lost.
//!
//! The frames after a gap keep their indexes and positions, because records and the state name
//! both. So a gap gets one filler for each lost index, and the fillers take up the lost bytes.
//! Each filler is as large as the later ones allow. It therefore ends no earlier than the lost
//! frame with its index, and the last filler reaches the frame after the gap.

use ledgermq_dledger::log::frame::{ALIGN, HEADER_LEN, Header, Layout, chained_crc};
use ledgermq_dledger::{FrameKind, FramePos, LogPos};

/// Length of a frame without a payload.
const EMPTY_LEN: u32 = HEADER_LEN as u32;

/// The polynomial of CRC-32C, with its lowest power in the highest bit.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// Yields the length of each filler between two frames.
#[derive(Clone)]
pub(crate) struct Fillers {
    layout: Layout,
    /// Index of the next filler.
    index: u64,
    /// End of the frame before the next filler.
    end: LogPos,
    /// The frame after the gap.
    next: FramePos,
}

impl Fillers {
    /// Returns `None` if no log can have both frames.
    pub(crate) fn between(layout: Layout, prev: &FramePos, next: &FramePos) -> Option<Fillers> {
        let count = next.index.checked_sub(prev.index + 1)?;
        let bytes = next.pos.0.checked_sub(prev.end().0)?;
        if count > bytes / u64::from(EMPTY_LEN) || next.term < prev.term.max(1) {
            return None;
        }
        let fillers = Fillers { layout, index: prev.index + 1, end: prev.end(), next: *next };
        let mut trial = fillers.clone();
        trial.by_ref().for_each(drop);
        (layout.place(trial.end, next.len).at == next.pos).then_some(fillers)
    }

    /// Entries 1 and 2 must fit into one frame, because [`merged_start`] joins them.
    fn len_max(&self) -> u32 {
        match self.index {
            1 => EMPTY_LEN,
            2 => self.layout.max_frame_len() - EMPTY_LEN,
            _ => self.layout.max_frame_len(),
        }
    }

    fn end_with(&self, len: u32) -> LogPos {
        self.layout.place(self.end, len).at + u64::from(len)
    }

    /// Whether the later fillers still fit into the gap if the next one has this length.
    fn leaves_room(&self, len: u32) -> bool {
        let later = self.next.index - self.index - 1;
        end_of_empty_frames(&self.layout, self.end_with(len), later) <= self.next.pos
    }
}

impl Iterator for Fillers {
    type Item = u32;

    fn next(&mut self) -> Option<u32> {
        if self.index == self.next.index {
            return None;
        }
        let step = ALIGN as u32;
        let (mut steps_min, mut steps_max) = (EMPTY_LEN / step, self.len_max() / step);
        while steps_min < steps_max {
            let middle = (steps_min + steps_max).div_ceil(2);
            if self.leaves_room(middle * step) {
                steps_min = middle;
            } else {
                steps_max = middle - 1;
            }
        }
        let len = steps_min * step;
        (self.index, self.end) = (self.index + 1, self.end_with(len));
        Some(len)
    }
}

/// Returns the length of a filler that follows `prev`, and brings the log closer to the byte at
/// `pos`. The filler has a payload, which tells it from a leader's no-op.
pub(crate) fn len_towards(layout: &Layout, prev: &FramePos, pos: LogPos) -> u32 {
    let len_min = EMPTY_LEN + ALIGN as u32;
    // Entries 1 and 2 must fit into one frame.
    let len_max = if prev.index == 1 { len_min } else { layout.max_frame_len() };
    let missing = (pos.0 + 1).saturating_sub(prev.end().0).next_multiple_of(ALIGN);
    missing.min(layout.room(prev.end())).clamp(len_min.into(), len_max.into()) as u32
}

/// Returns the end of `count` frames without a payload that follow the position `from`.
fn end_of_empty_frames(layout: &Layout, from: LogPos, count: u64) -> LogPos {
    let (len, room) = (u64::from(EMPTY_LEN), layout.room(from));
    if count <= room / len {
        return from + count * len;
    }
    let (later, per_segment) = (count - room / len, layout.segment_size / len);
    let full_segments = (later - 1) / per_segment;
    from + room + full_segments * layout.segment_size + (later - full_segments * per_segment) * len
}

/// Returns one filler in place of the entries 1 and 2, and the chain value that must precede it.
/// With that value the filler has the chain of entry 2, so no later frame changes.
pub(crate) fn merged_start(second: &FramePos) -> (Vec<u8>, u32) {
    let mut frame = vec![0; second.end().0 as usize];
    let header = Header {
        frame_len: frame.len() as u32,
        index: second.index,
        term: second.term,
        pos: LogPos(0),
        payload_len: (frame.len() - HEADER_LEN) as u32,
        records: 0,
        kind: FrameKind::Noop,
        payload_crc: chained_crc(0, &frame[HEADER_LEN..]),
        header_crc: second.chain,
    };
    frame[..HEADER_LEN].copy_from_slice(&header.to_bytes());
    let prev_chain = seed_for(&frame[..HEADER_LEN - size_of::<u32>()], second.chain);
    (frame, prev_chain)
}

/// Runs [`chained_crc`] backwards: returns the seed with which `bytes` have the checksum `crc`.
fn seed_for(bytes: &[u8], crc: u32) -> u32 {
    let mut state = !crc;
    for byte in bytes.iter().rev() {
        for _ in 0..u8::BITS {
            let was_odd = state >> 31 == 1;
            state = if was_odd { (state ^ POLYNOMIAL) << 1 | 1 } else { state << 1 };
        }
        state ^= u32::from(*byte);
    }
    !state
}
