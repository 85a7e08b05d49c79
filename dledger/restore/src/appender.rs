//! Writes frames to the end of a log that no replica has open, for a restore.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ledgermq_dledger::fs::{File, Fs, OpenMode};
use ledgermq_dledger::log::frame::{HEADER_LEN, Layout, blank_header, make_header};
use ledgermq_dledger::log::segment::segment_path;
use ledgermq_dledger::{FrameKind, FramePos, LogPos};

/// Size of one write of zeros.
const ZEROS_BYTES: u64 = 1 << 20;

/// The end of a log. The frames are durable only after [`Self::close`].
pub(crate) struct Appender {
    fs: Arc<dyn Fs>,
    dir: PathBuf,
    layout: Layout,
    /// The segment that holds `tail`.
    segment: Option<Arc<dyn File>>,
    tail: FramePos,
}

impl Appender {
    /// Begins a log without a segment, whose first frame will follow `before`.
    pub(crate) fn begin(fs: &Arc<dyn Fs>, dir: &Path, layout: Layout, before: FramePos) -> Appender {
        Appender { fs: Arc::clone(fs), dir: dir.to_owned(), layout, segment: None, tail: before }
    }

    /// Continues the log whose last frame is `tail`.
    pub(crate) fn resume(fs: &Arc<dyn Fs>, dir: &Path, layout: Layout, tail: FramePos) -> io::Result<Appender> {
        let segment = fs.open(&segment_path(dir, layout.base_of(tail.pos)), OpenMode::ReadWrite)?;
        Ok(Appender { segment: Some(segment), ..Appender::begin(fs, dir, layout, tail) })
    }

    /// Returns the log's last frame.
    pub(crate) fn tail(&self) -> FramePos {
        self.tail
    }

    /// Appends a no-op frame of `len` bytes.
    pub(crate) fn add_filler(&mut self, len: u32, term: u64) -> io::Result<()> {
        let (index, mut frame) = (self.tail.index + 1, vec![0; len as usize]);
        let (at, header, _) =
            make_header(&self.layout, &self.tail, index, term, FrameKind::Noop, 0, &frame[HEADER_LEN..]);
        frame[..HEADER_LEN].copy_from_slice(&header);
        self.write(&frame, at)
    }

    /// Writes frames of one segment that end with the frame `last`.
    pub(crate) fn write(&mut self, frames: &[u8], last: FramePos) -> io::Result<()> {
        let base = self.layout.base_of(last.pos);
        if base != self.layout.base_of(self.tail.pos) {
            self.fill_segment(true)?;
        }
        let segment = match &self.segment {
            Some(segment) => segment,
            None => self.segment.insert(self.fs.open(&segment_path(&self.dir, base), OpenMode::CreateNew)?),
        };
        segment.write_at(&[frames], last.end().0 - frames.len() as u64 - base.0)?;
        self.tail = last;
        Ok(())
    }

    /// Syncs the last segment, and returns the log's last frame. The caller syncs the folder.
    pub(crate) fn close(mut self) -> io::Result<FramePos> {
        self.fill_segment(false)?;
        Ok(self.tail)
    }

    /// Writes zeros up to the end of the open segment, and closes it. A full segment gets a blank.
    fn fill_segment(&mut self, is_full: bool) -> io::Result<()> {
        let Some(segment) = self.segment.take() else { return Ok(()) };
        let (segment_size, LogPos(base)) = (self.layout.segment_size, self.layout.base_of(self.tail.pos));
        let (used, zeros) = (self.tail.end().0 - base, vec![0; ZEROS_BYTES as usize]);
        for offset in (used..segment_size).step_by(zeros.len()) {
            segment.write_at(&[&zeros[..(segment_size - offset).min(ZEROS_BYTES) as usize]], offset)?;
        }
        if is_full && let Some(header) = blank_header((self.tail.end(), segment_size - used)) {
            segment.write_at(&[&header], used)?;
        }
        segment.sync_data()
    }
}
