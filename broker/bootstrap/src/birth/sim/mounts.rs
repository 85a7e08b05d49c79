//! A simulated machine's two file systems: the root, and a data disk that may be mounted late.

use std::io;
use std::path::Path;
use std::sync::Arc;

use ledgermq_dledger::fs::sim::SimFs;
use ledgermq_dledger::fs::{File, Fs, OpenMode};
use parking_lot::Mutex;

pub(super) const MOUNT_POINT: &str = "/disk";
pub(super) const DATA_DIR: &str = "/disk/data";
pub(super) const MARK_FILE: &str = "/born/mark";

/// The file systems as a process sees them. A mount takes effect under a running process.
pub(super) struct Mounts {
    pub(super) root: SimFs,
    /// The file system at [`MOUNT_POINT`]. `None` leaves the root's own folder visible there.
    pub(super) mounted: Mutex<Option<SimFs>>,
}

/// Returns a file system with an empty [`MOUNT_POINT`].
pub(super) fn formatted() -> SimFs {
    let fs = SimFs::new();
    fs.create_dir_all(Path::new(MOUNT_POINT)).unwrap();
    fs.sync_fs(Path::new("/")).unwrap();
    fs
}

/// Returns a new data disk with a copy of the files that a reader of `from` sees.
pub(super) fn copy_of(from: &SimFs) -> SimFs {
    let to = formatted();
    for path in from.paths() {
        to.create_dir_all(path.parent().unwrap()).unwrap();
        to.open(&path, OpenMode::CreateNew).unwrap().write_at(&[&from.contents(&path).unwrap()], 0).unwrap();
    }
    to.sync_fs(Path::new("/")).unwrap();
    to
}

/// Deletes a file or a folder durably. Returns whether it existed.
pub(super) fn delete(fs: &SimFs, path: &Path) -> bool {
    let existed = fs.remove_file(path).or_else(|_| fs.remove_dir_all(path)).is_ok();
    fs.sync_fs(Path::new("/")).unwrap();
    existed
}

impl Mounts {
    fn at(&self, path: &Path) -> SimFs {
        self.mounted.lock().clone().filter(|_| path.starts_with(MOUNT_POINT)).unwrap_or_else(|| self.root.clone())
    }
}

impl Fs for Mounts {
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.at(path).create_dir_all(path)
    }
    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        self.at(path).list(path)
    }
    fn try_exists(&self, path: &Path) -> io::Result<bool> {
        self.at(path).try_exists(path)
    }
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        self.at(path).open(path, mode)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.at(from).rename(from, to)
    }
    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.at(from).hard_link(from, to)
    }
    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.at(path).remove_file(path)
    }
    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.at(path).remove_dir_all(path)
    }
    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.at(path).sync_dir(path)
    }
    fn sync_fs(&self, path: &Path) -> io::Result<()> {
        self.at(path).sync_fs(path)
    }
    fn free_bytes(&self, path: &Path) -> io::Result<u64> {
        self.at(path).free_bytes(path)
    }
}
