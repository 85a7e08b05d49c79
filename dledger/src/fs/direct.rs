//! Reads that bypass the page cache (`O_DIRECT`).
//!
//! `fadvise(DONTNEED)` before a read is no substitute. The kernel keeps partial pages at both ends
//! of the range, large folios that reach beyond the range, and mapped pages (`mm/fadvise.c`).

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;

use rustix::fs::{AtFlags, FsWord, Mode, OFlags, StatxFlags};
use rustix::io::Errno;

/// Alignment of offsets, lengths and buffers, unless the kernel asks for more.
const ALIGN_BYTES_MIN: usize = 4096;

/// File system type of tmpfs, from `linux/magic.h`.
const TMPFS_MAGIC: FsWord = 0x0102_1994;

/// A second descriptor of an open file, opened with `O_DIRECT`. Setting the flag on the original
/// descriptor would affect the other threads that use it.
pub(super) struct DirectFile {
    file: File,
    align_bytes: usize,
}

impl DirectFile {
    /// Opens `file` again with `O_DIRECT`. Returns `None` if the file system does not support that,
    /// or `/proc` is not mounted.
    pub(super) fn open(file: &File) -> io::Result<Option<DirectFile>> {
        // ext4 may accept the flag and read through the cache anyway, as with `data=journal`
        // (`ext4_should_use_dio` in `fs/ext4/file.c`). Since Linux 6.1 `statx` reports the
        // alignment 0 for such a file.
        let stat = rustix::fs::statx(file, "", AtFlags::EMPTY_PATH, StatxFlags::DIOALIGN).ok();
        let align_bytes = match stat.filter(|stat| stat.stx_mask & StatxFlags::DIOALIGN.bits() != 0) {
            Some(stat) if stat.stx_dio_offset_align == 0 => return Ok(None),
            Some(stat) => ALIGN_BYTES_MIN.max(stat.stx_dio_offset_align.max(stat.stx_dio_mem_align) as usize),
            // btrfs serves a read from the cache unless it is aligned to a block, at most a page.
            None => ALIGN_BYTES_MIN.max(rustix::param::page_size()),
        };
        // Open through `/proc`, because the file may have been renamed or removed since it was
        // opened.
        let path = format!("/proc/self/fd/{}", file.as_raw_fd());
        match rustix::fs::open(path, OFlags::RDONLY | OFlags::DIRECT | OFlags::CLOEXEC, Mode::empty()) {
            Ok(fd) => Ok(Some(DirectFile { file: fd.into(), align_bytes })),
            Err(Errno::INVAL | Errno::OPNOTSUPP | Errno::NOENT) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Reads until `buf` is full or the file ends. Neither `buf` nor `offset` needs an alignment.
    pub(super) fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let align = self.align_bytes;
        let skipped = (offset % align as u64) as usize;
        let len = (skipped + buf.len()).next_multiple_of(align);
        let mut memory = vec![0u8; len + align];
        let address = memory.as_ptr().addr();
        let blocks = &mut memory[address.next_multiple_of(align) - address..][..len];
        let mut done = 0;
        // Only the end of the file makes a read stop inside a block.
        while done < len && done.is_multiple_of(align) {
            match self.file.read_at(&mut blocks[done..], offset - skipped as u64 + done as u64) {
                Ok(0) => break,
                Ok(read) => done += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        let read = done.saturating_sub(skipped).min(buf.len());
        buf[..read].copy_from_slice(&blocks[skipped..][..read]);
        Ok(read)
    }
}

pub(super) fn is_on_tmpfs(file: &File) -> io::Result<bool> {
    Ok(rustix::fs::fstatfs(file)?.f_type == TMPFS_MAGIC)
}
