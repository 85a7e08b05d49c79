//! The folders in which a snapshot waits on this disk until it replaces the log and the state.
//!
//! `snapshot` fills the folders, and `install.rs` moves their files into place.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::manifest::{MANIFEST_LEN_MAX, MANIFEST_NAME, Manifest};
use super::recovery::RecoveredLog;
use crate::fs::{Fs, OpenMode};

/// Subfolder of a group's folder for outgoing checkpoints and incoming snapshots.
pub(crate) const SNAP_DIR: &str = "snap";

/// Subfolder of `SNAP_DIR` that holds this replica's own checkpoint.
pub(crate) const GIVE_DIR: &str = "give";

/// Subfolder of `SNAP_DIR` that holds the checkpoint of a backup.
pub(crate) const EXPORT_DIR: &str = "export";

/// Subfolder of `SNAP_DIR` that holds the snapshot being downloaded.
pub(crate) const TAKE_DIR: &str = "take";

/// Subfolder of [`TAKE_DIR`] for the state machine's files. It becomes the folder `gen-<n>` when
/// the snapshot is installed.
pub(crate) const STATE_DIR: &str = "state";

/// Returns the name of the folder (`gen-<n>`) that holds this generation of the state machine's
/// files. A new generation starts when the state is discarded or replaced by a snapshot.
pub fn generation_name(generation: u64) -> String {
    format!("gen-{generation}")
}

/// A snapshot that is completely downloaded, verified and synced, but not installed yet.
pub struct StagedSnapshot {
    pub(crate) fs: Arc<dyn Fs>,
    /// The group's folder.
    pub(crate) group_dir: PathBuf,
    /// The snapshot's manifest.
    pub manifest: Manifest,
    pub(crate) recovered: RecoveredLog,
}

impl fmt::Debug for StagedSnapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Staged({:?})", self.manifest.tail)
    }
}

/// Deletes the partly downloaded snapshot, if any.
pub(crate) fn discard(fs: &Arc<dyn Fs>, dir: &Path) -> io::Result<()> {
    let take = dir.join(SNAP_DIR).join(TAKE_DIR);
    if fs.try_exists(&take)? { fs.remove_dir_all(&take) } else { Ok(()) }
}

/// Returns the manifest of the snapshot that an earlier download left behind, if any.
pub(crate) fn left_over(fs: &Arc<dyn Fs>, dir: &Path) -> Option<Manifest> {
    read_manifest(fs, &dir.join(SNAP_DIR).join(TAKE_DIR))
}

pub(crate) fn read_manifest(fs: &Arc<dyn Fs>, take: &Path) -> Option<Manifest> {
    let file = fs.open(&take.join(MANIFEST_NAME), OpenMode::Read).ok()?;
    let len = usize::try_from(file.len().ok()?).ok().filter(|len| *len <= MANIFEST_LEN_MAX)?;
    let mut bytes = vec![0; len];
    let read = file.read_at(&mut bytes, 0).ok()?;
    Manifest::decode(&bytes[..read]).ok()
}
