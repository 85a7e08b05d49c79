//! The checkpoint that a backup uploads. From level 4 on it is one file with the store's rows.
//!
//! It has no ConsumeQueue and no key index. A restore downloads the log, and [`super::rebuild()`]
//! makes both from it. So a checkpoint's size does not grow with the number of messages.
//!
//! ```text
//! file    "LMR" 1 | blocks
//! block   u32 compressed length | u32 length | rows in LZ4's block format     little-endian
//! row     u8 family | u32 length | key | u32 length | value
//! ```

use std::io;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use ledgermq_dledger::fs::{File, Fs, OpenMode};
use ledgermq_dledger::{ApplyError, CheckpointFile, CheckpointJob, StateMachine};

use super::machine::BrokerMachine;
use super::snapshot::KV_DIR;
use crate::store::rows::meta;
use crate::store::{Family, Kv, KvError, WriteBatch};

/// Name of the file with the rows.
pub(super) const ROWS_FILE: &str = "rows.lz4";

/// The format level from which a checkpoint is that file. Earlier releases could not restore it.
const ROWS_FILE_LEVEL: u32 = 4;

const MAGIC: [u8; 4] = *b"LMR\x01";

/// Bytes of rows after which a block ends.
const BLOCK_BYTES: usize = 1 << 20;

/// Most bytes of a block. Its last row may be as long as a few commands.
const BLOCK_BYTES_MAX: usize = 64 << 20;

impl BrokerMachine {
    /// Checkpoints the store. The returned job writes the checkpoint's rows into one file.
    pub(super) fn start_export(&mut self, dir: &Path) -> Result<CheckpointJob, ApplyError> {
        if self.live.level() < ROWS_FILE_LEVEL {
            return self.start_checkpoint(dir);
        }
        self.flush()?;
        let (index, fs, kv, dir) = (self.position, self.queues.fs(), Arc::clone(&self.kv), dir.to_owned());
        kv.checkpoint(&*fs, &dir.join(KV_DIR)).map_err(|error| self.store_failed(index, &error))?;
        Ok(Box::new(move || {
            let size = kv
                .open_checkpoint(&*fs, &dir.join(KV_DIR))
                .and_then(|copy| write_rows(&*copy, &*fs, &dir.join(ROWS_FILE)))
                .map_err(|KvError { place, reason }| ApplyError::Store { index, place, reason })?;
            Ok(vec![CheckpointFile { name: ROWS_FILE.to_owned(), from: 0, size }])
        }))
    }
}

/// Writes the rows that the log cannot rebuild into a new file, and returns the file's size.
pub(super) fn write_rows(kv: &dyn Kv, fs: &dyn Fs, path: &Path) -> Result<u64, KvError> {
    let failed = |error| file_failed(path, &error);
    let mut writer = BlockWriter::create(fs, path).map_err(failed)?;
    for family in Family::ALL.into_iter().filter(|family| *family != Family::Index) {
        let mut written = Ok(());
        kv.scan(family, b"", &mut |key, value| {
            if !describes_derived_files(family, key) {
                written = writer.add(family, key, value);
            }
            if written.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        written.map_err(failed)?;
    }
    writer.end_block().map_err(failed)?;
    Ok(writer.size)
}

fn describes_derived_files(family: Family, key: &[u8]) -> bool {
    family == Family::Meta
        && (key == meta::QUEUES_SYNCED || key == meta::INDEX_SYNCED || key.starts_with(meta::RUN_PREFIX))
}

struct BlockWriter {
    file: Arc<dyn File>,
    size: u64,
    rows: Vec<u8>,
}

impl BlockWriter {
    fn create(fs: &dyn Fs, path: &Path) -> io::Result<BlockWriter> {
        let file = fs.open(path, OpenMode::CreateNew)?;
        file.write_at(&[&MAGIC], 0)?;
        Ok(BlockWriter { file, size: MAGIC.len() as u64, rows: Vec::new() })
    }

    fn add(&mut self, family: Family, key: &[u8], value: &[u8]) -> io::Result<()> {
        self.rows.push(family as u8);
        for part in [key, value] {
            self.rows.extend_from_slice(&(part.len() as u32).to_le_bytes());
            self.rows.extend_from_slice(part);
        }
        if self.rows.len() >= BLOCK_BYTES { self.end_block() } else { Ok(()) }
    }

    fn end_block(&mut self) -> io::Result<()> {
        let compressed = lz4_flex::block::compress(&self.rows);
        let lengths = [compressed.len(), self.rows.len()].map(|len| (len as u32).to_le_bytes()).concat();
        self.file.write_at(&[&lengths, &compressed], self.size)?;
        self.size += (lengths.len() + compressed.len()) as u64;
        self.rows.clear();
        Ok(())
    }
}

/// Puts the rows of a file into a store.
pub(super) fn read_rows(fs: &dyn Fs, path: &Path, kv: &dyn Kv) -> Result<(), KvError> {
    let failed = |error| file_failed(path, &error);
    let mut reader = BlockReader::open(fs, path).map_err(failed)?;
    while let Some(block) = reader.next_block().map_err(failed)? {
        kv.write(&parse_rows(&block).ok_or_else(|| failed(malformed()))?)?;
    }
    Ok(())
}

struct BlockReader {
    file: Arc<dyn File>,
    offset: u64,
}

impl BlockReader {
    fn open(fs: &dyn Fs, path: &Path) -> io::Result<BlockReader> {
        let mut reader = BlockReader { file: fs.open(path, OpenMode::Read)?, offset: 0 };
        if reader.take(MAGIC.len())? == MAGIC { Ok(reader) } else { Err(malformed()) }
    }

    fn next_block(&mut self) -> io::Result<Option<Vec<u8>>> {
        if self.offset == self.file.len()? {
            return Ok(None);
        }
        let (compressed_len, len) = (self.take_length()?, self.take_length()?);
        lz4_flex::block::decompress(&self.take(compressed_len)?, len).map(Some).map_err(|_| malformed())
    }

    fn take_length(&mut self) -> io::Result<usize> {
        let len = self.take(size_of::<u32>())?.first_chunk().map(|bytes| u32::from_le_bytes(*bytes) as usize);
        len.filter(|len| *len <= BLOCK_BYTES_MAX).ok_or_else(malformed)
    }

    fn take(&mut self, len: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; len];
        if self.file.read_at(&mut bytes, self.offset)? < len {
            return Err(malformed());
        }
        self.offset += len as u64;
        Ok(bytes)
    }
}

fn parse_rows(mut rows: &[u8]) -> Option<WriteBatch> {
    fn part(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
        let (len, rest) = bytes.split_first_chunk()?;
        rest.split_at_checked(u32::from_le_bytes(*len) as usize)
    }
    let mut batch = WriteBatch::default();
    while let Some((number, rest)) = rows.split_first() {
        let (key, rest) = part(rest)?;
        let (value, rest) = part(rest)?;
        batch.put(Family::ALL.into_iter().find(|family| *family as u8 == *number)?, key, value);
        rows = rest;
    }
    Some(batch)
}

fn malformed() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the file is damaged, or a newer release has written it")
}

pub(super) fn file_failed(path: &Path, error: &io::Error) -> KvError {
    KvError { place: path.display().to_string(), reason: error.to_string() }
}
