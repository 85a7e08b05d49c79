//! Classifies the bytes after the last valid frame: clean, a torn write job, or damage to
//! acknowledged data.

use super::super::frame::{ALIGN, HEADER_LEN, Header, Layout, PAGE};
use super::super::scan::{Check, READ_CHUNK, Scanner, SegmentFiles};
use super::{Place, RecoveryError, TailState};
use crate::types::{FrameKind, FramePos, LogPos};

/// How many bytes after the last valid frame are searched for further frames.
pub const EVIDENCE_WINDOW: u64 = 64 * 1024 * 1024;

/// Maximum bytes of log that one write job spans, including segment-end fillers (invariant R11).
/// The writer obeys this limit, so after a power cut no frame lies more than this many bytes beyond
/// an unwritten range.
pub const TORN_JOB_SPAN: u64 = 8 * 1024 * 1024;

/// The state of the log's tail, and the range that must be zeroed.
pub(super) struct Verdict {
    pub(super) state: TailState,
    /// Start and length of the leftover bytes after the log's last valid frame, which must be
    /// zeroed.
    pub(super) zero: Option<(LogPos, u64)>,
}

/// What the search of the bytes after the log's last valid frame has found.
#[derive(Default)]
struct Findings {
    /// Start of the first, and end of the last, page that has a non-zero byte.
    dirty: Option<(LogPos, LogPos)>,
    /// End of the last frame found beyond the valid log whose header names the position at which it
    /// was found.
    at_home: Option<LogPos>,
    /// End of the last frame found beyond the valid log that suggests lost entries. Such a frame
    /// lies at the position named in its header and is not a leftover of a truncation.
    evidence: Option<LogPos>,
    /// Whether the file is recycled: it has a header from its earlier use as another segment.
    recycled: bool,
}

/// Classifies the bytes after `tail`. Frames below `stale_until` do not count as evidence of lost
/// entries, because a truncation left them there.
pub(super) fn judge(
    place: &Place<'_>,
    files: &SegmentFiles,
    tail: &FramePos,
    stale_until: LogPos,
) -> Result<Verdict, RecoveryError> {
    let hole = tail.end();
    let mut scanner = place.scanner(files, true, READ_CHUNK);
    // If a valid header precedes a torn payload, skip that payload: anything in it that looks like
    // a frame is user data.
    let torn = scanner.next(tail, Check::Header).map_err(|error| place.io_error(error))?.ok();
    let torn = torn.map(|(header, _)| (header.pos, header.at().end()));
    let files_end = files.last_key_value().map_or(hole, |(base, _)| *base + place.layout.segment_size);
    let window_end = LogPos(hole.0.saturating_add(EVIDENCE_WINDOW)).max(stale_until).min(files_end);

    let dirty = dirty_range(place, &mut scanner, hole, window_end)?;
    let mut findings = Findings { dirty, ..Findings::default() };
    if let Some((begin, end)) = findings.dirty {
        let mut pos = LogPos(begin.0.next_multiple_of(ALIGN));
        while pos < end {
            if let Some((from, to)) = torn
                && (from..to).contains(&pos)
            {
                pos = to;
                continue;
            }
            let room = place.layout.room(pos);
            if room < HEADER_LEN as u64 {
                pos = pos + room;
                continue;
            }
            let bytes = scanner.bytes(pos, HEADER_LEN).map_err(|error| place.io_error(error))?;
            pos = match bytes.and_then(|bytes| Header::decode(bytes).ok()) {
                Some(header) if is_in_place(&place.layout, &header, pos) => {
                    let (frame_end, next) = measure(place, &mut scanner, &header)?;
                    findings.at_home = Some(frame_end);
                    if pos > hole && pos >= stale_until {
                        findings.evidence = Some(frame_end);
                    }
                    next
                }
                Some(header) => {
                    findings.recycled |= was_in_place(&place.layout, &header, pos);
                    pos + ALIGN
                }
                None => pos + ALIGN,
            };
        }
    }
    // A recycled segment file still holds bytes from its earlier use, which may stay. Zero only
    // what could be mistaken for frames of this log. That includes leftovers of a truncation,
    // because the meta file forgets their range (`stale_until`) after this start.
    let torn_end = torn.map(|(_, end)| end.min(files_end));
    let traces = if findings.recycled { findings.at_home.max(torn_end).map(|end| (hole, end)) } else { findings.dirty };
    let state = match (findings.evidence, traces) {
        (Some(evidence), _) if evidence.0 > hole.0 + TORN_JOB_SPAN => TailState::Hole,
        (Some(_), _) => TailState::TornJob,
        (None, Some(_)) => TailState::TornTail,
        (None, None) => TailState::Clean,
    };
    Ok(Verdict { state, zero: traces.map(|(begin, end)| (begin, end.0 - begin.0)) })
}

/// Whether this header is a leftover from the file's earlier use as another segment: it names an
/// earlier log position with the same file offset.
fn was_in_place(layout: &Layout, header: &Header, pos: LogPos) -> bool {
    let offset = |pos: LogPos| pos.0 % layout.segment_size;
    header.pos < pos && offset(header.pos) == offset(pos)
}

/// Whether this is the header of a non-blank frame that names `pos` as its position and fits there.
fn is_in_place(layout: &Layout, header: &Header, pos: LogPos) -> bool {
    header.kind != FrameKind::Blank
        && header.pos == pos
        && header.frame_len <= layout.max_frame_len()
        && u64::from(header.frame_len) <= layout.room(pos)
}

/// Returns two log positions for a frame found beyond the valid log: how far the frame was
/// certainly written, and where the search for frames continues. If its payload is intact, both are
/// the frame's end. Otherwise they are its header's end, and the next aligned position after the
/// frame's start.
fn measure(place: &Place<'_>, scanner: &mut Scanner<'_>, header: &Header) -> Result<(LogPos, LogPos), RecoveryError> {
    let body = header.pos + HEADER_LEN as u64;
    let rest = scanner.bytes(body, header.frame_len as usize - HEADER_LEN).map_err(|error| place.io_error(error))?;
    let whole = rest.is_some_and(|rest| header.check_payload(rest).is_ok());
    let end = header.at().end();
    Ok(if whole { (end, end) } else { (body, header.pos + ALIGN) })
}

/// Returns the start of the first and the end of the last page in `from..to` that is not all zero.
fn dirty_range(
    place: &Place<'_>,
    scanner: &mut Scanner<'_>,
    from: LogPos,
    to: LogPos,
) -> Result<Option<(LogPos, LogPos)>, RecoveryError> {
    let mut dirty: Option<(LogPos, LogPos)> = None;
    let mut at = from;
    while at < to {
        // From the second iteration on, `at` is page-aligned.
        let len = place.layout.room(at).min(to.0 - at.0).min(scanner.chunk_len() as u64 - at.0 % PAGE);
        let Some(bytes) = scanner.bytes(at, len as usize).map_err(|error| place.io_error(error))? else { break };
        let mut done = 0;
        while done < bytes.len() {
            let page_at = at + done as u64;
            let page_len = ((PAGE - page_at.0 % PAGE) as usize).min(bytes.len() - done);
            if !is_zero(&bytes[done..done + page_len]) {
                let begin = dirty.map_or(page_at, |(begin, _)| begin);
                dirty = Some((begin, page_at + page_len as u64));
            }
            done += page_len;
        }
        at = at + len;
    }
    Ok(dirty)
}

fn is_zero(bytes: &[u8]) -> bool {
    // The loop has no early exit, so that the compiler can vectorise it. A page is small enough to
    // be read whole.
    bytes.iter().fold(0u8, |sum, byte| sum | byte) == 0
}
