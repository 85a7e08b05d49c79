//! Read-only mappings of segment files: the only unsafe code of the workspace.
//!
//! Readers take slices of a mapping without copying. The mapping lives until the last slice is
//! dropped, even if the file is removed. Nothing is written through a mapping: a failed write would
//! be a SIGBUS without an error code, and such writes are unordered.
#![allow(unsafe_code, reason = "a file mapping has no safe constructor; the two conditions are stated below")]

use std::fs::File;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use memmap2::{Advice, Mmap, MmapOptions};

use super::Mapping;

/// Bytes per advice to read ahead. The kernel cuts each advice to the disk's largest request.
const ADVICE_BYTES: usize = 256 << 10;

struct FileMapping {
    map: Mmap,
}

/// A range of a memory-mapped file. It keeps the mapping alive for the [`Bytes`] that point into
/// it.
struct MappedRange {
    mapping: Arc<FileMapping>,
    start: usize,
    end: usize,
}

impl AsRef<[u8]> for MappedRange {
    fn as_ref(&self) -> &[u8] {
        &self.mapping.map[self.start..self.end]
    }
}

/// Maps the first `len` bytes of `file` for reading.
pub(super) fn map_file(file: &File, len: u64) -> io::Result<Arc<dyn Mapping>> {
    let present = file.metadata()?.len();
    if present < len {
        return Err(io::Error::new(
            io::ErrorKind::UnexpectedEof,
            format!("cannot map {len} bytes of a file that has {present}"),
        ));
    }
    let len = usize::try_from(len).map_err(|_| io::Error::from(io::ErrorKind::OutOfMemory))?;
    // SAFETY: two things would make a shared read-only mapping unsound. (1) The file shrinks.
    // Segments are created at full length and never truncated, only unlinked, and the length was
    // checked above. (2) Bytes change under a live slice. All writes go through `pwritev` beyond
    // the published end of the log, and slices are handed out only below it (`LogView`). A conflict
    // truncation lowers the published end before any byte after the cut changes. Committed bytes,
    // the only ones that outlive a call, are never truncated.
    let map = unsafe { MmapOptions::new().len(len).map(file)? };
    Ok(Arc::new(FileMapping { map }))
}

impl FileMapping {
    fn range(&self, offset: u64, len: usize) -> io::Result<Range<usize>> {
        let range = usize::try_from(offset).ok().and_then(|start| Some(start..start.checked_add(len)?));
        range.filter(|range| range.end <= self.map.len()).ok_or_else(|| {
            io::Error::new(
                io::ErrorKind::UnexpectedEof,
                format!("{len} bytes at {offset} lie outside of a mapping of {} bytes", self.map.len()),
            )
        })
    }
}

impl Mapping for FileMapping {
    fn slice(self: Arc<Self>, offset: u64, len: usize) -> io::Result<Bytes> {
        let Range { start, end } = self.range(offset, len)?;
        Ok(Bytes::from_owner(MappedRange { mapping: self, start, end }))
    }

    fn load(&self, offset: u64, len: usize) -> io::Result<()> {
        let Range { start, end } = self.range(offset, len)?;
        // This advice fetches the missing pages in large requests.
        for at in (start..end).step_by(ADVICE_BYTES) {
            self.map.advise_range(Advice::WillNeed, at, ADVICE_BYTES.min(end - at))?;
        }
        self.map.advise_range(Advice::PopulateRead, start, len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The kernel treats a page beyond the file's end like one that the disk cannot read.
    #[test]
    fn an_unreadable_page_is_an_error_and_no_signal() {
        let file = tempfile::tempfile().unwrap();
        file.set_len(1 << 20).unwrap();
        let mapping = map_file(&file, 1 << 20).unwrap();
        file.set_len(1 << 19).unwrap();
        assert!(mapping.load(1, 1 << 19).is_err());
    }
}
