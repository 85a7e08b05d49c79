//! RocksDB behind the key-value trait.
//!
//! The write-ahead log is off, because the CommitLog serves as one. `atomic_flush` keeps all column
//! families at the same batch in every flush, manual or automatic.

use std::path::{Path, PathBuf};
use std::sync::Once;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;

use ledgermq_dledger::background;
use ledgermq_dledger::fs::Fs;
use rocksdb::checkpoint::Checkpoint;
use rocksdb::{
    ColumnFamily, ColumnFamilyDescriptor, DB, Direction, Env, FlushOptions, IngestExternalFileOptions, IteratorMode,
    Options, ReadOptions, SstFileWriter, WriteOptions,
};

use super::{Family, Kv, KvError, NewValue, RocksBudget, Visitor, WriteBatch, rows};

/// Name prefix of files that are about to be ingested. RocksDB's own file names start with a digit
/// or a capital letter.
const RUN_FILE_PREFIX: &str = "ingest-";
/// File in a store's folder that holds the error passed to [`Kv::mark_damaged`]. RocksDB ignores
/// it.
const DAMAGE_FILE: &str = "damage";
/// Number of RocksDB info log files to keep.
const INFO_LOGS_KEPT: usize = 2;
/// Maximum size of one of RocksDB's own diagnostic log files, in bytes.
const INFO_LOG_BYTES_MAX: usize = 1 << 20;

/// Maximum number of files that stay open while a checkpoint is read from front to back.
const CHECKPOINT_FILES_MAX: i32 = 32;

/// A RocksDB in a folder of its own.
pub struct RocksKv {
    db: DB,
    dir: PathBuf,
    budget: RocksBudget,
    /// Sequence number for the names of files that are about to be ingested.
    run: AtomicU64,
}

impl RocksKv {
    /// Maximum number of files that one store keeps open.
    pub const OPEN_FILES_MAX: i32 = 512;

    /// Opens the store in `dir`, creating it when there is none.
    ///
    /// # Errors
    /// [`KvError`] if the store is damaged, was marked as damaged in its last use, has an unknown
    /// column family, or is in use by another process.
    pub fn open(dir: &Path, budget: &RocksBudget) -> Result<Self, KvError> {
        let mark = dir.join(DAMAGE_FILE);
        if let Ok(words) = std::fs::read_to_string(&mark) {
            // Remove the damage marker, so that it makes only this start fail and not the next. A
            // Raft group with a single member may have no other copy of the state, and the data may
            // be readable again.
            let _ = std::fs::remove_file(&mark);
            let reason = format!("Corruption was found while the state database was last in use: {words}");
            return Err(KvError { place: mark.display().to_string(), reason });
        }
        let mut options = budget.store_options();
        options.create_if_missing(true);
        options.create_missing_column_families(true);
        options.set_atomic_flush(true);
        options.set_max_open_files(Self::OPEN_FILES_MAX);
        options.set_keep_log_file_num(INFO_LOGS_KEPT);
        options.set_max_log_file_size(INFO_LOG_BYTES_MAX);
        options.set_max_background_jobs(2);
        let families = Family::ALL.map(|family| ColumnFamilyDescriptor::new(family.name(), budget.family_options()));
        let failed = |reason: String| KvError { place: dir.display().to_string(), reason };
        start_background_threads();
        let db = DB::open_cf_descriptors(&options, dir, families).map_err(|error| failed(error.to_string()))?;
        remove_left_runs(dir)?;
        Ok(RocksKv { db, dir: dir.to_owned(), budget: budget.clone(), run: AtomicU64::new(0) })
    }

    /// Reads a store's data format level without changing a file. Returns `None` for level 1. Also
    /// returns `None` on an error, leaving it to [`Self::open`] to report.
    pub fn peek_level(dir: &Path) -> Option<u32> {
        let dir = Some(dir).filter(|dir| dir.is_dir())?;
        start_background_threads();
        let mut options = Options::default();
        options.set_max_open_files(Self::OPEN_FILES_MAX);
        // Opening RocksDB read-only needs no complete list of column families, so this works even
        // if a newer release has added some.
        let db = DB::open_cf_for_read_only(&options, dir, [Family::Meta.name()], false).ok()?;
        let row = db.get_cf(db.cf_handle(Family::Meta.name())?, rows::meta::LEVEL).ok()??;
        Some(u32::from_be_bytes(row.try_into().ok()?))
    }

    fn family(&self, family: Family) -> &ColumnFamily {
        self.db.cf_handle(family.name()).expect("all families are opened")
    }

    fn failed(&self, family: Option<Family>, error: &rocksdb::Error) -> KvError {
        let family = family.map_or(String::new(), |family| format!(" family {}", family.name()));
        KvError { place: format!("{}{family}", self.dir.display()), reason: error.to_string() }
    }

    fn write_run<'a>(
        &self,
        path: &Path,
        first: &'a [u8],
        rest: &mut dyn Iterator<Item = &'a [u8]>,
    ) -> Result<(), rocksdb::Error> {
        let options = self.budget.family_options();
        let mut writer = SstFileWriter::create(&options);
        writer.open(path)?;
        writer.put(first, b"")?;
        for key in rest {
            writer.put(key, b"")?;
        }
        writer.finish()?;
        self.budget.count_ingested_file(writer.file_size());
        Ok(())
    }
}

/// Starts the flush thread and the compaction thread that all stores of the process share.
///
/// RocksDB's threads inherit the priority of the thread that starts them, so a low-priority thread
/// does that. A store opens at normal priority, because clients wait for the node's start.
fn start_background_threads() {
    static STARTED: Once = Once::new();
    STARTED.call_once(|| {
        let start = || {
            if let Ok(mut env) = Env::new() {
                env.set_high_priority_background_threads(1);
                env.set_background_threads(1);
            }
        };
        // After a failure, the first store starts these threads itself, at normal priority.
        let _ = background::spawn("rocksdb", start).map(JoinHandle::join);
    });
}

/// Removes files that were written for ingestion and left by a crash. Overwriting one would be
/// unsafe: if it was already ingested, it is a hard link to a live table file.
fn remove_left_runs(dir: &Path) -> Result<(), KvError> {
    let failed = |error: std::io::Error| KvError { place: dir.display().to_string(), reason: error.to_string() };
    for entry in std::fs::read_dir(dir).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        if entry.file_name().to_string_lossy().starts_with(RUN_FILE_PREFIX) {
            std::fs::remove_file(entry.path()).map_err(failed)?;
        }
    }
    Ok(())
}

impl Kv for RocksKv {
    fn write(&self, batch: &WriteBatch) -> Result<(), KvError> {
        let mut rocks = rocksdb::WriteBatch::default();
        for (family, key, to) in batch.iter() {
            match to {
                NewValue::Value(value) => rocks.put_cf(self.family(family), key, value),
                NewValue::Nothing => rocks.delete_cf(self.family(family), key),
                NewValue::NothingUpTo(end) => rocks.delete_range_cf(self.family(family), key, end),
            }
        }
        let mut options = WriteOptions::default();
        options.disable_wal(true);
        self.db.write_opt(rocks, &options).map_err(|error| self.failed(None, &error))
    }

    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        self.db.get_cf(self.family(family), key).map_err(|error| self.failed(Some(family), &error))
    }

    fn scan(&self, family: Family, from: &[u8], visit: &mut Visitor<'_>) -> Result<(), KvError> {
        // Scans read rows only once, so they must not fill the cache or evict offsets and locks
        // from it.
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        let from = IteratorMode::From(from, Direction::Forward);
        for row in self.db.iterator_cf_opt(self.family(family), options, from) {
            let (key, value) = row.map_err(|error| self.failed(Some(family), &error))?;
            if visit(&key, &value).is_break() {
                break;
            }
        }
        Ok(())
    }

    fn ingest(&self, family: Family, keys: &mut dyn Iterator<Item = &[u8]>) -> Result<(), KvError> {
        let Some(first) = keys.next() else { return Ok(()) };
        let name = format!("{RUN_FILE_PREFIX}{}.sst", self.run.fetch_add(1, Ordering::Relaxed));
        let path = self.dir.join(name);
        self.write_run(&path, first, keys).map_err(|error| self.failed(Some(family), &error))?;
        let mut options = IngestExternalFileOptions::default();
        options.set_move_files(true);
        self.db
            .ingest_external_file_cf_opts(self.family(family), &options, vec![path])
            .map_err(|error| self.failed(Some(family), &error))
    }

    fn drop_ingested(&self, family: Family, end: &[u8]) -> Result<(), KvError> {
        // Each ingested file goes straight to RocksDB's bottom level, because their key ranges
        // never overlap.
        self.db
            .delete_file_in_range_cf(self.family(family), &b""[..], end)
            .map_err(|error| self.failed(Some(family), &error))
    }

    fn checkpoint(&self, _fs: &dyn Fs, dir: &Path) -> Result<Vec<(String, u64)>, KvError> {
        let checkpoint = Checkpoint::new(&self.db).map_err(|error| self.failed(None, &error))?;
        checkpoint.create_checkpoint(dir).map_err(|error| self.failed(None, &error))?;
        let failed = |error: std::io::Error| KvError { place: dir.display().to_string(), reason: error.to_string() };
        let mut files = Vec::new();
        for entry in std::fs::read_dir(dir).map_err(failed)? {
            let entry = entry.map_err(failed)?;
            files.push((entry.file_name().to_string_lossy().into_owned(), entry.metadata().map_err(failed)?.len()));
        }
        files.sort_unstable();
        Ok(files)
    }

    fn open_checkpoint(&self, _fs: &dyn Fs, dir: &Path) -> Result<Box<dyn Kv>, KvError> {
        let budget = self.budget.clone();
        let mut options = Options::default();
        options.set_max_open_files(CHECKPOINT_FILES_MAX);
        let families = Family::ALL.map(|family| ColumnFamilyDescriptor::new(family.name(), budget.family_options()));
        let db = DB::open_cf_descriptors_read_only(&options, dir, families, false);
        let db = db.map_err(|error| KvError { place: dir.display().to_string(), reason: error.to_string() })?;
        Ok(Box::new(RocksKv { db, dir: dir.to_owned(), budget, run: AtomicU64::new(0) }))
    }

    fn mark_damaged(&self, error: &KvError) {
        let mark = self.dir.join(DAMAGE_FILE);
        if let Err(failure) = std::fs::write(&mark, &error.reason) {
            tracing::error!(mark = %mark.display(), error = %failure, "cannot mark the state database as damaged");
        }
    }

    fn flush(&self) -> Result<(), KvError> {
        let families = Family::ALL.map(|family| self.family(family));
        let families: Vec<&&ColumnFamily> = families.iter().collect();
        self.db.flush_cfs_opt(&families, &FlushOptions::default()).map_err(|error| self.failed(None, &error))
    }
}

#[cfg(test)]
mod tests {
    use rustix::process::{Pid, getpriority_process};

    use super::*;

    /// A flush or a compaction at normal priority would delay commits.
    #[test]
    fn flushes_and_compactions_run_at_low_priority() {
        let dir = tempfile::tempdir().unwrap();
        let _store = RocksKv::open(dir.path(), &RocksBudget::default()).unwrap();
        let own = getpriority_process(None).unwrap();
        let mut lowered = Vec::new();
        for thread in std::fs::read_dir("/proc/self/task").unwrap().flatten() {
            let name = std::fs::read_to_string(thread.path().join("comm")).unwrap_or_default();
            let id = Pid::from_raw(thread.file_name().to_str().unwrap().parse().unwrap());
            if name.starts_with("rocksdb:") {
                // 19 is the lowest priority, at which the test itself may run.
                lowered.push(getpriority_process(id).unwrap() > own.min(18));
            }
        }
        assert_eq!(lowered, [true, true]);
    }
}
