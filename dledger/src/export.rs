//! A checkpoint of a running replica's state, made on request for a backup.
//!
//! Unlike a snapshot, an export never holds the log back. `dledger/restore` is its reverse.

use std::sync::Arc;

use tokio::sync::oneshot;

use crate::fs::pace::{PIECE_BYTES, with_rest};
use crate::inbox::ApplyRequest;
use crate::log::FirstFrame;
use crate::queue::QueueSender;
use crate::snapshot::{Manifest, SnapshotSource, SourceError};

/// An unchanging copy of the applied state. Dropping it deletes its files.
pub struct Export {
    folder: Folder,
    manifest: Manifest,
    /// Number of the files that are read completely.
    files_done: usize,
    /// Number of the bytes that are read of the next file.
    bytes_done: u64,
}

/// Deletes the checkpoint when it is dropped, even if the checkpoint is not finished yet.
struct Folder {
    source: Arc<SnapshotSource>,
    apply: QueueSender<ApplyRequest>,
}

impl Drop for Folder {
    fn drop(&mut self) {
        // The next start deletes the files of a closed group.
        let _ = self.apply.send(ApplyRequest::DropExport(Arc::clone(&self.source)));
    }
}

impl Export {
    pub(crate) async fn make(
        source: Arc<SnapshotSource>,
        apply: QueueSender<ApplyRequest>,
        first: FirstFrame,
    ) -> Option<Export> {
        let (folder, (tell, made)) = (Folder { source, apply }, oneshot::channel());
        let done = Box::new(move |checkpoint| drop(tell.send(checkpoint)));
        folder.apply.send(ApplyRequest::Export(Arc::clone(&folder.source), first, done)).ok()?;
        let manifest = folder.source.describe_export(made.await.ok()??);
        (manifest.tail.index >= first.index).then_some(Export { folder, manifest, files_done: 0, bytes_done: 0 })
    }

    /// Returns the list of the files, and the range of the log that belongs to them. The files have
    /// no checksums. The members are the group's founders, because the state has the present ones.
    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// Reads the next `len` bytes of the concatenated files, or fewer at their end. Blocks, and
    /// leaves half of the disk's time to the logs.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn read(&mut self, len: usize) -> Result<Vec<u8>, SourceError> {
        let mut out = Vec::with_capacity(len);
        while out.len() < len
            && let Some(file) = self.manifest.files.get(self.files_done)
        {
            let offset = file.from + self.bytes_done;
            let step = (file.size - offset).min(PIECE_BYTES.min(len - out.len()) as u64);
            with_rest(|| self.folder.source.read_file(&file.name, offset, step as usize, &mut out))?;
            self.bytes_done += step;
            if offset + step == file.size {
                (self.files_done, self.bytes_done) = (self.files_done + 1, 0);
            }
        }
        Ok(out)
    }
}
