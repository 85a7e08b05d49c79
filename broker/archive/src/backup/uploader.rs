//! Uploads pieces and checkpoints of one replica.

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use ledgermq_dledger::log::view::Excerpt;
use ledgermq_dledger::{Export, GroupHandle, Stamper};
use ledgermq_net::blocking;
use parking_lot::Mutex;

use super::card::Card;
use super::error::BackupError;
use super::names::{Checkpoint, Piece};
use super::seal::{self, PARALLEL_MAX};
use super::timeline::{self, Timeline};
use crate::store::Store;

/// Size of a full piece, and of a part of a checkpoint. Only a larger frame makes a larger piece.
pub(super) const OBJECT_BYTES: u64 = 8 << 20;

/// When checkpoints come and go.
#[derive(Debug, Clone, Copy)]
pub struct Schedule {
    /// Time between two checkpoints of a group that changes.
    pub checkpoint_interval_ms: u64,
    /// How far back a restore can go.
    pub keep_ms: u64,
}

/// The backup of one replica. [`Uploader::run`] drives it.
pub struct Uploader<S: Stamper> {
    pub(super) store: Store,
    pub(super) log: GroupHandle<S>,
    pub(super) schedule: Schedule,
    pub(super) card: Box<dyn Fn() -> Card + Send + Sync>,
    timeline: Mutex<Timeline>,
}

impl<S: Stamper> Uploader<S> {
    /// Prepares the backup of `log`. `card` describes the group at the time of each call.
    pub fn new(
        store: Store,
        log: GroupHandle<S>,
        schedule: Schedule,
        card: impl Fn() -> Card + Send + Sync + 'static,
    ) -> Self {
        Self { store, log, schedule, card: Box::new(card), timeline: Mutex::default() }
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.log.clock().now_ms()
    }

    /// Returns the index of the first entry that the local log has.
    pub(super) fn local_first(&self) -> u64 {
        self.log.reader().first().0
    }

    /// Records that the entry `index` is committed by now.
    pub(super) fn note_commit(&self, index: u64) {
        let index = index.max(self.log.commit_index());
        self.timeline.lock().note(index, self.now_ms(), self.log.role().serves());
    }

    /// Uploads the applied entries from `first` to `last`. `done` gets each stored piece, in order.
    pub(super) async fn put_pieces(
        &self,
        term: u64,
        first: u64,
        last: u64,
        mut done: impl FnMut(Piece),
    ) -> Result<(), BackupError> {
        self.note_commit(last);
        let cut = |first: u64| async move {
            if first > last {
                return Ok::<_, BackupError>(None);
            }
            let excerpt = self.read_piece(first, last).await?;
            let next = excerpt.last.index + 1;
            Ok(Some((self.put_piece(term, first, excerpt), next)))
        };
        let mut puts = stream::try_unfold(first, cut).try_buffered(PARALLEL_MAX).boxed();
        while let Some(piece) = puts.next().await.transpose()? {
            done(piece);
        }
        Ok(())
    }

    /// Reads the frames of the piece that begins with the entry `first`.
    pub(super) async fn read_piece(&self, first: u64, last: u64) -> Result<Excerpt, BackupError> {
        let (view, needs_copy) = (self.log.reader().clone(), self.store.may_hold_puts());
        blocking::run(move || {
            let mut excerpt = view.excerpt(first, last, OBJECT_BYTES)?;
            if needs_copy {
                // A hanging put of mapped bytes would keep the disk space of a deleted segment.
                excerpt.bytes = Bytes::copy_from_slice(&excerpt.bytes);
            }
            Ok(excerpt)
        })
        .await
    }

    async fn put_piece(&self, term: u64, first: u64, frames: Excerpt) -> Result<Piece, BackupError> {
        let last = frames.last.index;
        let ticks = self.timeline.lock().of(first, last);
        let piece = Piece { first, last, term, ms: ticks.last().expect("each noted entry has a tick").by_ms };
        seal::put_frames(&self.store, &piece.name(self.log.group()), frames, timeline::encode(&ticks)).await?;
        Ok(piece)
    }

    /// Makes a checkpoint, and uploads its files as one stream in parts. The manifest goes last.
    pub(super) async fn put_checkpoint(&self, term: u64) -> Result<Checkpoint, BackupError> {
        let export = self.log.export().await.ok_or(BackupError::NoCheckpoint)?;
        let (group, manifest) = (self.log.group(), export.manifest());
        let bytes: u64 = manifest.files.iter().map(|file| file.size - file.from).sum();
        let (index, first, encoded) = (manifest.tail.index, manifest.first.index, manifest.encode());
        let checkpoint = Checkpoint { index, term, ms: self.now_ms(), first, parts: bytes.div_ceil(OBJECT_BYTES) };
        let read = |(mut export, part): (Export, u64)| async move {
            if part == checkpoint.parts {
                return Ok::<_, BackupError>(None);
            }
            let (content, export) =
                blocking::run(move || export.read(OBJECT_BYTES as usize).map(|it| (it, export))).await?;
            let name = checkpoint.part_name(group, part);
            let put = async move { Ok(seal::put(&self.store, &name, content.into()).await?) };
            Ok(Some((put, (export, part + 1))))
        };
        stream::try_unfold((export, 0), read).try_buffered(PARALLEL_MAX / 2).try_collect::<()>().boxed().await?;
        seal::put(&self.store, &checkpoint.name(group), encoded).await?;
        tracing::info!(%group, index, bytes, "uploaded a checkpoint");
        Ok(checkpoint)
    }
}
