//! A sparse index that locates frames without reading the log: one sampled frame per 64 KiB, and
//! the first index of each term.
//!
//! The index of the whole log is kept in memory (about 512 KiB per GiB). Each full segment also has
//! an `.idx` file, with the segment's last frame as its seal record. The files can be rebuilt from
//! the log, so they are never synced, and a checksum detects a torn one. They must never list
//! frames that the log lacks, so a truncation deletes them first.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::frame::{Layout, payload_crc};
use super::meta::{decode_frame_pos, encode_frame_pos};
use crate::types::{FramePos, LogPos};

/// Bytes of log between two samples, the frames that the sparse index lists. A lookup walks at most
/// this far from header to header.
pub const STRIDE: u64 = 64 * 1024;

/// First four bytes of an `.idx` file: three letters and the format version.
pub const MAGIC: [u8; 4] = *b"LMI\x01";

/// Length of an `.idx` file's header, which precedes the samples.
const HEAD_LEN: usize = 96;
/// Bytes of one sample: a [`FramePos`].
const SAMPLE_LEN: usize = 32;
/// Bytes of one record that gives a term and its first index.
const RUN_LEN: usize = 16;

/// Returns the maximum length of a segment's `.idx` file: one sample per `STRIDE` bytes, and at
/// most one change of term per smallest frame.
pub fn idx_len_max(layout: &Layout) -> u64 {
    let samples = layout.segment_size / STRIDE + 1;
    let runs = layout.segment_size / super::frame::HEADER_LEN as u64;
    HEAD_LEN as u64 + samples * SAMPLE_LEN as u64 + runs * RUN_LEN as u64
}

/// The index of one segment that holds at least one frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentIndex {
    /// Position of the segment's first byte.
    pub base: LogPos,
    /// The frame before the segment's first one.
    pub prev: FramePos,
    /// Sampled frames, ascending; the first frame of the segment is always one.
    pub samples: Vec<FramePos>,
    /// Last frame in the segment.
    pub last: FramePos,
    /// First index and term of each sequence of frames with the same term. The first sequence
    /// begins with the segment's first frame.
    pub runs: Vec<(u64, u64)>,
}

impl SegmentIndex {
    fn new(base: LogPos, prev: FramePos, first: FramePos) -> SegmentIndex {
        SegmentIndex { base, prev, samples: vec![first], last: first, runs: vec![(first.index, first.term)] }
    }

    fn push(&mut self, at: FramePos) {
        assert!(at.index == self.last.index + 1, "{at:?} cannot follow {:?} in the index", self.last);
        if at.term != self.last.term {
            self.runs.push((at.index, at.term));
        }
        if self.samples.last().is_none_or(|sample| at.pos.0 >= sample.pos.0 + STRIDE) {
            self.samples.push(at);
        }
        self.last = at;
    }

    /// Whether this index knows the segment's first frame and the frame before it. It does not
    /// while damage reaches from the previous segment into this one.
    pub(super) fn knows_its_start(&self) -> bool {
        self.samples.first().is_some_and(|first| first.index == self.prev.index + 1)
    }

    /// Encodes the content of the `.idx` file.
    pub fn encode(&self, layout: &Layout) -> Vec<u8> {
        let mut out = Vec::with_capacity(HEAD_LEN + self.samples.len() * SAMPLE_LEN + self.runs.len() * RUN_LEN);
        out.extend_from_slice(&MAGIC);
        out.extend_from_slice(&[0; 4]);
        out.extend_from_slice(&self.base.0.to_le_bytes());
        out.extend_from_slice(&layout.segment_size.to_le_bytes());
        out.extend_from_slice(&(self.samples.len() as u32).to_le_bytes());
        out.extend_from_slice(&(self.runs.len() as u32).to_le_bytes());
        out.extend_from_slice(&encode_frame_pos(&self.prev));
        out.extend_from_slice(&encode_frame_pos(&self.last));
        for sample in &self.samples {
            out.extend_from_slice(&encode_frame_pos(sample));
        }
        for (first_index, term) in &self.runs {
            out.extend_from_slice(&first_index.to_le_bytes());
            out.extend_from_slice(&term.to_le_bytes());
        }
        let crc = payload_crc(&out[8..]);
        out[4..8].copy_from_slice(&crc.to_le_bytes());
        out
    }

    /// Decodes an `.idx` file. Returns `None` if it is torn, corrupt, inconsistent or belongs to
    /// another segment.
    pub fn decode(bytes: &[u8], base: LogPos, layout: &Layout) -> Option<SegmentIndex> {
        let head: &[u8; HEAD_LEN] = bytes.first_chunk()?;
        let u32_at = |at: usize| u32::from_le_bytes(head[at..at + 4].try_into().expect("four bytes"));
        let u64_at = |at: usize| u64::from_le_bytes(head[at..at + 8].try_into().expect("eight bytes"));
        let fits = head[0..4] == MAGIC && u64_at(8) == base.0 && u64_at(16) == layout.segment_size;
        if !fits || payload_crc(&bytes[8..]) != u32_at(4) {
            return None;
        }
        let samples_len = (u32_at(24) as usize).checked_mul(SAMPLE_LEN)?;
        let runs_len = (u32_at(28) as usize).checked_mul(RUN_LEN)?;
        let body = &bytes[HEAD_LEN..];
        if samples_len.checked_add(runs_len)? != body.len() {
            return None;
        }
        let (samples, runs) = body.split_at(samples_len);
        let (samples, runs) = (samples.as_chunks::<SAMPLE_LEN>().0, runs.as_chunks::<RUN_LEN>().0);
        let decode_run = |run: &[u8; RUN_LEN]| Some((u64_le(run.first_chunk()?), u64_le(run.last_chunk()?)));
        let index = SegmentIndex {
            base,
            prev: decode_frame_pos(&head[32..64])?,
            last: decode_frame_pos(&head[64..96])?,
            samples: samples.iter().map(|sample| decode_frame_pos(sample)).collect::<Option<_>>()?,
            runs: runs.iter().map(decode_run).collect::<Option<_>>()?,
        };
        index.is_consistent(layout).then_some(index)
    }

    fn is_consistent(&self, layout: &Layout) -> bool {
        let end = self.base + layout.segment_size;
        let (Some(first), Some(last_sample), Some(run)) =
            (self.samples.first(), self.samples.last(), self.runs.first())
        else {
            return false;
        };
        first.index == self.prev.index + 1
            && first.pos == self.base
            && *run == (first.index, first.term)
            && self.samples.windows(2).all(|pair| pair[0].index < pair[1].index && pair[0].end() <= pair[1].pos)
            && self.runs.windows(2).all(|pair| pair[0].0 < pair[1].0 && pair[0].1 < pair[1].1)
            && self.runs.last().is_some_and(|run| run.0 <= self.last.index && run.1 == self.last.term)
            && last_sample.index <= self.last.index
            && last_sample.pos <= self.last.pos
            && self.last.end() <= end
    }
}

fn u64_le(bytes: &[u8; 8]) -> u64 {
    u64::from_le_bytes(*bytes)
}

/// The index of the frames in all segments of a log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SparseIndex {
    segments: BTreeMap<LogPos, Arc<SegmentIndex>>,
    /// Positions of the frames that directly follow a gap: damaged bytes whose frames are unknown.
    gap_ends: BTreeSet<LogPos>,
}

impl SparseIndex {
    /// Appends a frame to the index. `prev` is the frame before it.
    pub fn push(&mut self, layout: &Layout, prev: &FramePos, at: FramePos) {
        let base = layout.base_of(at.pos);
        match self.segments.get_mut(&base) {
            Some(segment) => Arc::make_mut(segment).push(at),
            None => {
                self.segments.insert(base, Arc::new(SegmentIndex::new(base, *prev, at)));
            }
        }
    }

    /// Appends a frame that follows a damaged part of the log. The frames between `prev` and this
    /// frame are unknown and form a gap.
    pub fn push_behind_gap(&mut self, layout: &Layout, prev: &FramePos, at: FramePos) {
        self.gap_ends.insert(at.pos);
        let base = layout.base_of(at.pos);
        match self.segments.get_mut(&base) {
            Some(segment) => {
                let segment = Arc::make_mut(segment);
                segment.samples.push(at);
                segment.last = at;
            }
            None => {
                self.segments.insert(base, Arc::new(SegmentIndex::new(base, *prev, at)));
            }
        }
    }

    /// Adds to the index a frame that a repair has verified. The frames of a gap (damaged bytes
    /// whose frames are unknown) must be added in order. Adding a frame outside a gap changes
    /// nothing.
    pub(super) fn fill_gap(&mut self, layout: &Layout, prev: &FramePos, at: FramePos) {
        self.gap_ends.remove(&at.pos);
        let base = layout.base_of(at.pos);
        let segment = self.segments.entry(base).or_insert_with(|| Arc::new(SegmentIndex::new(base, *prev, at)));
        let segment = Arc::make_mut(segment);
        if at.pos == base {
            // The frames in a damaged range all have the same term. So the segment's first term
            // stays, and only its first index changes.
            (segment.prev, segment.runs[0].0) = (*prev, at.index);
        }
        if at.index > segment.last.index {
            segment.last = at;
        }
        let behind = segment.samples.partition_point(|sample| sample.pos <= at.pos);
        if segment.samples[..behind].last().is_none_or(|sample| at.pos.0 >= sample.pos.0 + STRIDE) {
            segment.samples.insert(behind, at);
        }
    }

    /// Returns the index of the segment that starts at `base`, unless some of its frames are
    /// unknown because of damage.
    pub(super) fn segment_without_gaps(&self, base: LogPos) -> Option<&Arc<SegmentIndex>> {
        let knows_its_end = self.segments.range(base..).nth(1).is_none_or(|(_, next)| next.knows_its_start());
        self.segment(base).filter(|it| knows_its_end && self.gap_ends.range(base..=it.last.pos).next().is_none())
    }

    /// Adds the index of a full segment, read from its file.
    pub fn insert(&mut self, segment: SegmentIndex) {
        self.segments.insert(segment.base, Arc::new(segment));
    }

    /// Returns the index of the segment that starts at `base`.
    pub fn segment(&self, base: LogPos) -> Option<&Arc<SegmentIndex>> {
        self.segments.get(&base)
    }

    /// Drops every frame after `cut`. If `cut` precedes the first frame, the index becomes empty.
    pub fn truncate(&mut self, cut: &FramePos) {
        self.gap_ends.retain(|pos| *pos < cut.end());
        self.segments.retain(|_, segment| segment.samples[0].index <= cut.index);
        let Some(mut entry) = self.segments.last_entry() else { return };
        if entry.get().last.index <= cut.index {
            return;
        }
        let segment = Arc::make_mut(entry.get_mut());
        segment.samples.retain(|sample| sample.index <= cut.index);
        segment.runs.retain(|run| run.0 <= cut.index);
        segment.last = *cut;
    }

    /// Drops the segments before the one that starts at `base`.
    pub fn remove_before(&mut self, base: LogPos) {
        self.segments = self.segments.split_off(&base);
    }

    /// Returns the nearest frame of the sparse index at or before Raft index `index`. A lookup
    /// walks the headers from there.
    pub fn floor(&self, index: u64) -> Option<FramePos> {
        let candidates = self.segments.values();
        // The map of segments is keyed by log position and cannot be searched by Raft index. Walk
        // from the back: most lookups are near the end, and a log has few segments.
        let segment = candidates.rev().find(|segment| segment.samples[0].index <= index)?;
        let at = segment.samples.partition_point(|sample| sample.index <= index);
        segment.samples.get(at.checked_sub(1)?).copied()
    }

    /// Returns the nearest sampled frame at or before `pos`.
    pub fn floor_pos(&self, pos: LogPos) -> Option<FramePos> {
        let (_, segment) = self.segments.range(..=pos).next_back()?;
        let at = segment.samples.partition_point(|sample| sample.pos <= pos);
        segment.samples.get(at.checked_sub(1)?).copied()
    }

    /// Returns the range between two neighbouring frames of the sparse index that contains `pos`,
    /// or else the next such range. The result is the frame before the range, the range's start
    /// position, and its last frame.
    pub fn run_around(&self, pos: LogPos) -> Option<(FramePos, LogPos, FramePos)> {
        // Retention may have deleted the segments up to `pos`.
        let (_, segment) = self.segments.range(..=pos).next_back().or_else(|| self.segments.first_key_value())?;
        let segment = if segment.last.end() > pos { segment } else { self.segments.range(pos..).next()?.1 };
        let at = segment.samples.partition_point(|sample| sample.end() <= pos);
        let end = segment.samples.get(at).copied().unwrap_or(segment.last);
        Some(match at.checked_sub(1) {
            None => (segment.prev, segment.base, end),
            Some(before) => (segment.samples[before], segment.samples[before].end(), end),
        })
    }

    /// Returns the last frame.
    pub fn last(&self) -> Option<FramePos> {
        self.segments.last_key_value().map(|(_, segment)| segment.last)
    }

    /// Returns the first index and the term of each sequence of frames with the same term in the
    /// whole log, ascending.
    pub fn term_runs(&self) -> Vec<(u64, u64)> {
        let mut runs: Vec<(u64, u64)> = Vec::new();
        for &(first_index, term) in self.segments.values().flat_map(|segment| &segment.runs) {
            if runs.last().is_none_or(|last| last.1 != term) {
                runs.push((first_index, term));
            }
        }
        runs
    }

    /// Returns the indexes of all segments that hold at least one frame.
    pub fn segments(&self) -> impl DoubleEndedIterator<Item = &Arc<SegmentIndex>> {
        self.segments.values()
    }
}

#[cfg(test)]
mod tests;
