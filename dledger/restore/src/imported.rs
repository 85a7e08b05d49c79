//! The log of a finished [import](crate::Import), while the application brings its state to
//! the log's end. No Raft runs meanwhile, because a filler is no Raft entry.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ledgermq_dledger::fs::{Fs, OpenMode};
use ledgermq_dledger::group::{at_birth, membership_after};
use ledgermq_dledger::log::recovery::recover_offline;
use ledgermq_dledger::log::segment::segment_path;
use ledgermq_dledger::log::staged::generation_name;
use ledgermq_dledger::log::{FirstFrame, LogView, Meta, MetaError, MetaFile, RecoveryError, ViewError};
use ledgermq_dledger::{ApplyError, Frame, FramePos, LogPos, Membership};

use crate::appender::Appender;
use crate::fillers::{len_towards, merged_start};

/// An imported log, which is open for reading.
pub struct ImportedLog {
    fs: Arc<dyn Fs>,
    dir: PathBuf,
    meta: Meta,
    view: LogView,
}

/// Why an imported log cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ImportedError {
    /// The meta file cannot be used.
    #[error(transparent)]
    Meta(#[from] MetaError),
    /// The log cannot be opened.
    #[error(transparent)]
    Recovery(#[from] RecoveryError),
    /// The log cannot be read.
    #[error(transparent)]
    View(#[from] ViewError),
    /// The disk has failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The log has a gap, and does not begin as a group's log does.
    #[error("the log has a gap, and its first two entries do not fit into one frame")]
    Start,
}

impl ImportedLog {
    /// Opens the log in the replica's folder `dir`.
    ///
    /// # Errors
    /// [`ImportedError`] if the files cannot be read.
    pub fn open(fs: &Arc<dyn Fs>, dir: &Path) -> Result<ImportedLog, ImportedError> {
        let meta = MetaFile::peek(fs, dir)?;
        let view = LogView::offline(dir, &meta, recover_offline(fs, dir, &meta)?)?;
        Ok(ImportedLog { fs: Arc::clone(fs), dir: dir.to_owned(), meta, view })
    }

    /// Returns the log's read side.
    pub fn view(&self) -> &LogView {
        &self.view
    }

    /// Returns the folder with the state's files.
    pub fn state_dir(&self) -> PathBuf {
        self.dir.join(generation_name(self.meta.generation))
    }

    /// Returns the log's last frame.
    pub fn last(&self) -> FramePos {
        self.meta.durable
    }

    /// Returns the membership after the membership change in `frame`. `before` is `None` until the
    /// group's first change.
    ///
    /// # Errors
    /// [`ApplyError::Malformed`] if the change does not fit.
    pub fn membership_after(&self, before: Option<Membership>, frame: &Frame) -> Result<Membership, ApplyError> {
        let before = before.unwrap_or_else(|| at_birth(&self.meta.birth_members));
        membership_after(before, frame).map_err(|reason| ApplyError::Malformed { index: frame.at.index, reason })
    }

    /// Appends fillers until the log has the entry `index`, and the byte at `pos`. They stand for
    /// the lost entries at the end of a backup, of which no frame is known.
    ///
    /// # Errors
    /// [`ImportedError`]. The folder must then be imported again.
    pub fn extend_over(&mut self, index: u64, pos: LogPos) -> Result<(), ImportedError> {
        let is_short = |tail: FramePos| tail.index < index || tail.end() <= pos;
        if !is_short(self.last()) {
            return Ok(());
        }
        let (layout, term) = (self.view.layout(), self.last().term);
        let mut log = Appender::resume(&self.fs, &self.dir, layout, self.last())?;
        while is_short(log.tail()) {
            log.add_filler(len_towards(&layout, &log.tail(), pos), term)?;
        }
        self.meta.durable = log.close()?;
        self.meta.commit_hint = self.meta.durable.index;
        self.fs.sync_fs(&self.dir)?;
        MetaFile::replace(&self.fs, &self.dir, &self.meta)?;
        *self = ImportedLog::open(&self.fs, &self.dir)?;
        Ok(())
    }

    /// Makes the log begin after entry 1. A log with fillers needs that: no member then replays it
    /// from its start, and each new member gets a snapshot. The state must have applied entry 2.
    ///
    /// # Errors
    /// [`ImportedError`]. The folder must then be imported again.
    pub fn forbid_replay(&mut self) -> Result<(), ImportedError> {
        if self.meta.first.index > 1 {
            return Ok(());
        }
        let fits = |second: &FramePos| second.end().0 <= u64::from(self.view.layout().max_frame_len());
        let (Some(first), Some(second)) = (self.view.find(1)?, self.view.find(2)?.filter(fits)) else {
            return Err(ImportedError::Start);
        };
        let (filler, prev_chain) = merged_start(&second);
        let segment = self.fs.open(&segment_path(&self.dir, LogPos(0)), OpenMode::ReadWrite)?;
        segment.write_at(&[&filler], 0)?;
        segment.sync_data()?;
        self.meta.first = FirstFrame { index: 2, pos: LogPos(0), prev_term: first.term, prev_chain };
        if self.meta.durable == second {
            self.meta.durable = FramePos { pos: LogPos(0), len: filler.len() as u32, ..second };
        }
        Ok(())
    }

    /// Stores the log's start, and the level that the state has reached.
    ///
    /// # Errors
    /// [`ImportedError`]. The folder must then be imported again.
    pub fn close(mut self, level: u32) -> Result<(), ImportedError> {
        self.meta.format.level = self.meta.format.level.max(level);
        Ok(MetaFile::replace(&self.fs, &self.dir, &self.meta)?)
    }
}
