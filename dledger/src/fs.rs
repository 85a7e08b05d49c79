//! The file system operations that the log needs, as traits with a real ([`OsFs`]) and a simulated
//! (`sim::SimFs`, with the feature `testing`) implementation.
//!
//! File content is durable after [`File::sync_data`]. A created, renamed or removed name is durable
//! after [`Fs::sync_dir`] of its folder. A failed sync must never be retried: the kernel marks the
//! failed pages clean, so a second sync would succeed without writing them. Callers end the process
//! instead.

mod direct;
mod mmap;
mod os;
pub(crate) mod pace;
#[cfg(feature = "testing")]
pub mod sim;

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

pub use os::OsFs;

/// How to open a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// Opens an existing file for reading.
    Read,
    /// Opens an existing file for reading and writing.
    ReadWrite,
    /// Creates a file for reading and writing. Fails if the file already exists.
    CreateNew,
}

/// A file system.
pub trait Fs: Send + Sync + 'static {
    /// Creates a folder and its missing parents. An existing folder is not an error. The new names
    /// are durable only after a [`Fs::sync_dir`] of each folder that contains one.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Returns the names in a folder, sorted.
    fn list(&self, path: &Path) -> io::Result<Vec<String>>;
    /// Whether the path exists.
    fn try_exists(&self, path: &Path) -> io::Result<bool>;
    /// Opens or creates a file.
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>>;
    /// Renames a file or folder, replacing a file of the new name.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Gives a file a second name, which must not exist yet.
    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file. Open handles and mappings stay valid.
    fn remove_file(&self, path: &Path) -> io::Result<()>;
    /// Removes a folder and everything in it.
    fn remove_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Makes the names in a folder durable.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;
    /// Makes everything on the file system that holds `path` durable (`syncfs`).
    fn sync_fs(&self, path: &Path) -> io::Result<()>;
    /// Returns the available bytes on the file system that holds `path`.
    fn free_bytes(&self, path: &Path) -> io::Result<u64>;
}

/// An open file. All methods take positions: there is no cursor.
pub trait File: Send + Sync {
    /// Writes all of `bufs` consecutively, starting at `offset`.
    fn write_at(&self, bufs: &[&[u8]], offset: u64) -> io::Result<()>;
    /// Reads into `buf` until it is full or the file ends; returns the number of bytes read.
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Like [`File::read_at`], but reads from the disk (`O_DIRECT`): after a failed sync the page
    /// cache can show bytes that the disk does not have. If [`File::can_bypass_cache`] is false,
    /// the bytes may still come from the cache.
    fn read_uncached_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Whether [`File::read_uncached_at`] really returns the disk's content. True on tmpfs, which
    /// has no disk that could differ from the cache.
    fn can_bypass_cache(&self) -> io::Result<bool>;
    /// Drops the whole file from the page cache. Dirty pages stay, and so do pages that any process
    /// maps.
    fn drop_cache(&self) -> io::Result<()>;
    /// Disables read-ahead for this file. Depending on the disk's settings, the kernel reads ahead
    /// by several MiB, and a sync queued behind such a read has to wait.
    fn read_nothing_ahead(&self) -> io::Result<()>;
    /// Asks the kernel to prefetch a range in the background, with as few disk operations as
    /// possible.
    fn fetch(&self, offset: u64, len: u64) -> io::Result<()>;
    /// Makes the content and the length durable (`fdatasync`). Never retry after an error: a second
    /// sync could succeed without writing.
    fn sync_data(&self) -> io::Result<()>;
    /// Returns the length in bytes.
    fn len(&self) -> io::Result<u64>;
    /// Returns the number of hard links to the file ([`Fs::hard_link`]).
    fn links(&self) -> io::Result<u64>;
    /// Whether the file has no bytes.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Truncates the file or extends it with zeros. Must not be called on a mapped file.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Frees the whole blocks within `len` bytes from `offset`, keeping the file's length. The
    /// range then reads as zeros, except that partial blocks may keep their content. Must not be
    /// called on a mapped file.
    ///
    /// # Errors
    /// Fails with [`io::ErrorKind::Unsupported`] if the file system does not support holes. The
    /// file is then unchanged.
    fn punch_hole(&self, offset: u64, len: u64) -> io::Result<()>;
    /// Maps the first `len` bytes for reading. The file must be at least that long and must never
    /// be truncated.
    fn map(&self, len: u64) -> io::Result<Arc<dyn Mapping>>;
}

/// A file mapped for reading.
pub trait Mapping: Send + Sync {
    /// Returns `len` bytes from `offset`, or an error if they are outside the mapping. The real
    /// implementation copies nothing and keeps the mapping alive until the last slice is dropped.
    /// The simulated one copies.
    fn slice(self: Arc<Self>, offset: u64, len: usize) -> io::Result<Bytes>;

    /// Brings a range into memory. A disk error fails this call, whereas a page fault in a slice
    /// would raise a signal. The call always fails before Linux 5.14.
    fn load(&self, offset: u64, len: usize) -> io::Result<()>;
}

/// Size of the buffer that [`copy`] uses.
const COPY_CHUNK_BYTES: u64 = 1 << 20;

/// Copies a range of `from`, as the page cache shows it, to an offset of `to`. Nothing is synced.
pub(crate) fn copy(from: &dyn File, range: Range<u64>, to: &dyn File, offset: u64) -> io::Result<()> {
    let mut chunk = Vec::new();
    for at in range.clone().step_by(COPY_CHUNK_BYTES as usize) {
        chunk.resize((range.end - at).min(COPY_CHUNK_BYTES) as usize, 0);
        if from.read_at(&mut chunk, at)? != chunk.len() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        to.write_at(&[&chunk], offset + (at - range.start))?;
    }
    Ok(())
}

/// Ensures that [`File::read_uncached_at`] returns the disk's content for a synced range. Without
/// `O_DIRECT`, the range is rewritten and synced. A sync alone would skip the pages of an earlier
/// failed sync, because they count as clean.
pub(crate) fn make_provable(file: &dyn File, range: Range<u64>) -> io::Result<()> {
    if file.can_bypass_cache()? {
        return Ok(());
    }
    copy(file, range.clone(), file, range.start)?;
    file.sync_data()
}
