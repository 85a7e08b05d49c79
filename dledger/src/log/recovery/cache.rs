//! Handles the page cache at start. After a failed sync it shows frames that the disk lacks, and no
//! later sync writes them.

use super::super::scan::{Check, READ_CHUNK, SegmentFiles};
use super::{Place, RecoveryError};
use crate::fs::make_provable;
use crate::types::FramePos;

/// Returns the last frame as the page cache shows it.
pub(super) fn tail(place: &Place<'_>, files: &SegmentFiles, durable: FramePos) -> Result<FramePos, RecoveryError> {
    let mut scanner = place.scanner(files, false, READ_CHUNK);
    let mut tail = durable;
    while let Ok((header, _)) = scanner.next(&tail, Check::Payload).map_err(|error| place.io_error(error))? {
        tail = header.at();
    }
    Ok(tail)
}

/// Drops the segments after `durable` from the page cache, so that later reads see the disk.
/// `in_cache` is the last frame that the cache may show. The segments must be synced, and not
/// mapped yet.
pub(super) fn give_up(
    place: &Place<'_>,
    files: &SegmentFiles,
    durable: FramePos,
    in_cache: FramePos,
) -> Result<(), RecoveryError> {
    for (base, file) in files.range(place.layout.base_of(durable.end())..) {
        let [from, to] = [durable, in_cache].map(|at| at.end().0.saturating_sub(base.0).min(place.layout.segment_size));
        let dropped = make_provable(&**file, from..to).and_then(|()| file.drop_cache());
        dropped.map_err(|source| RecoveryError::Io { path: place.path(*base), at: from, source })?;
    }
    Ok(())
}
