//! The write side of the key index: collects message keys frame by frame into runs, which are
//! sorted batches of index rows. A run always ends at a frame boundary.
//!
//! The boundaries between key index runs depend only on the log (bytes and keys since the last
//! boundary), so all replicas agree on them. To keep this true, a replay counts the keys of deleted
//! topics, although it does not store them.
//!
//! ```text
//! keys of a round --> waiting --(end of a run)--> sealed: sorted and ingested by a thread of its own
//!                 --> a run, recorded with the effects of a later round
//! ```
//! Sorting and writing a run of keys takes tens of milliseconds, during which entries continue to
//! be applied. Only one run is written at a time.

use std::sync::Arc;
use std::thread::JoinHandle;

use ledgermq_dledger::{Frame, FramePos, background};

use super::key_index::{Entry, KeyHasher, KeyIndex, ROW_LEN, Run, source_position_hash};
use crate::store::rows::{self, IndexSyncedRow, RunRow};
use crate::store::{Family, Kv, KvError, WriteBatch};
use crate::tables::TopicKey;
use prost::Message;

/// Default number of log bytes after which a run (sorted batch) of the key index ends.
pub(super) const RUN_BYTES: u64 = 64 << 20;
/// Default number of keys after which a run (sorted batch) of the key index ends early. Bounds the
/// memory for pending keys and the time to sort them.
pub(super) const RUN_KEYS: usize = 131_072;
/// Number of message keys for which the key index's buffer keeps capacity between batches of
/// applied entries. Capacity beyond that, as left by the replay at startup, is released.
const KEY_BUFFER_CAPACITY: usize = 4_096;
/// Maximum number of keys indexed per message; queries do not find further entries of KEYS. A
/// client's trace message lists up to about 200 keys. Without a limit, one message could add
/// 16,000.
pub(super) const KEYS_PER_MESSAGE_MAX: usize = 256;

/// Collects the keys of applied messages and writes them to the key-value store in sorted batches,
/// called runs.
pub(super) struct IndexWriter {
    index: KeyIndex,
    run_bytes: u64,
    run_keys: usize,
    background: bool,
    /// Where in the log the last complete run (sorted batch of keys) of the key index ends, whether
    /// or not that run is stored yet.
    ended: IndexSyncedRow,
    /// Where in the log the last stored run (sorted batch of keys) of the key index ends. A run
    /// counts as stored once a write batch that records it has been prepared.
    recorded: IndexSyncedRow,
    /// Whether the key index must end its run (batch of keys) with the frame being applied, however
    /// short the run is.
    must_end: bool,
    /// Number of message keys collected for the key index's unfinished run (batch of keys).
    keys_in_run: usize,
    /// Message keys collected for the key index from the current batch of applied entries.
    fresh: Vec<Entry>,
    hasher: KeyHasher,
    /// The points within the current batch of applied entries at which a run (sorted batch of keys)
    /// of the key index ends.
    ends: Vec<RunEnd>,
    /// The run (sorted batch of keys) of the key index that is being written to the key-value
    /// store.
    writing: Option<PendingRun>,
}

#[derive(Clone, Copy)]
struct RunEnd {
    start: u64,
    /// Number of message keys that the current batch of applied entries had added to the key index
    /// when this run (batch of keys) ended.
    fresh: usize,
    synced: IndexSyncedRow,
}

/// A run (batch of keys) of the key index that is complete but not yet recorded in the key-value
/// store.
struct PendingRun {
    start: u64,
    synced: IndexSyncedRow,
    /// A batch of message keys for the key index, in log order. Searches read them here until the
    /// batch is recorded in the key-value store.
    entries: Arc<Vec<Entry>>,
    job: Job,
}

/// The job that writes a run (sorted batch of keys) of the key index to the store. Its result is
/// `None` if the run has no keys.
enum Job {
    Done(Result<Option<RunRow>, KvError>),
    Thread(JoinHandle<Result<Option<RunRow>, KvError>>),
}

impl Job {
    fn start(kv: Arc<dyn Kv>, start: u64, entries: Arc<Vec<Entry>>, background: bool) -> Result<Self, KvError> {
        if !background {
            return Ok(Job::Done(write_run(&*kv, start, &entries)));
        }
        let spawned = background::spawn("index-run", move || write_run(&*kv, start, &entries));
        spawned.map(Job::Thread).map_err(|error| KvError {
            place: "a thread that writes the key index".to_owned(),
            reason: error.to_string(),
        })
    }

    fn is_finished(&self) -> bool {
        match self {
            Job::Done(_) => true,
            Job::Thread(thread) => thread.is_finished(),
        }
    }

    fn wait(self) -> Result<Option<RunRow>, KvError> {
        match self {
            Job::Done(done) => done,
            Job::Thread(thread) => thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
        }
    }
}

/// Sorts keys and ingests them into the store as the key index run that starts at log position
/// `start`.
fn write_run(kv: &dyn Kv, start: u64, entries: &[Entry]) -> Result<Option<RunRow>, KvError> {
    let mut sorted = entries.to_vec();
    sorted.sort_unstable();
    sorted.dedup();
    let mut keys = Vec::with_capacity(sorted.len() * ROW_LEN);
    sorted.iter().for_each(|entry| keys.extend_from_slice(&entry.row(start)));
    kv.ingest(Family::Index, &mut keys.as_chunks::<ROW_LEN>().0.iter().map(|row| row.as_slice()))?;
    // Store times start anew with a link, so the first entry may not be the oldest.
    let times_ms = entries.iter().map(|entry| entry.store_ms);
    Ok(times_ms.clone().min().zip(times_ms.max()).map(|(first_ms, last_ms)| RunRow { first_ms, last_ms }))
}

impl IndexWriter {
    /// Creates a key index writer. A run (sorted batch of keys) ends with the frame that brings it
    /// to `run_bytes` of log or `run_keys` keys. If `background` is set, a separate thread writes
    /// the runs. Otherwise the caller's thread does, as simulations require.
    pub(super) fn new(
        index: KeyIndex,
        run_bytes: u64,
        run_keys: usize,
        background: bool,
        synced: IndexSyncedRow,
    ) -> Self {
        IndexWriter {
            index,
            run_bytes,
            run_keys,
            background,
            ended: synced,
            recorded: synced,
            must_end: false,
            keys_in_run: 0,
            fresh: Vec::new(),
            hasher: KeyHasher::default(),
            ends: Vec::new(),
            writing: None,
        }
    }

    /// Replaces this writer with `fresh`, and redirects existing readers to the new key index.
    /// Waits for any write of keys that is in progress.
    pub(super) fn take_over(&mut self, mut fresh: IndexWriter) {
        self.index.take_over(&fresh.index);
        fresh.index = self.index.clone();
        *self = fresh;
    }

    pub(super) fn reader(&self) -> &KeyIndex {
        &self.index
    }

    /// Returns the Raft index up to which all message keys belong to complete runs (sorted batches)
    /// of the key index.
    pub(super) fn synced(&self) -> u64 {
        self.ended.index
    }

    /// Whether the message keys of this frame still have to be added to the key index.
    pub(super) fn wants(&self, frame_index: u64) -> bool {
        frame_index > self.ended.index
    }

    /// Collects the keys of one message of `topic` for the key index.
    pub(super) fn push<'a>(
        &mut self,
        topic: &TopicKey,
        keys: impl Iterator<Item = &'a str>,
        store_ms: u64,
        physical_offset: u64,
    ) {
        self.hasher.of_topic(topic);
        for key in keys {
            self.fresh.push(Entry { hash: self.hasher.hash(key), store_ms, physical_offset });
            self.keys_in_run += 1;
        }
    }

    /// Collects the position that a copied message had at its source.
    pub(super) fn push_source_position(&mut self, source_position: u64, store_ms: u64, physical_offset: u64) {
        self.fresh.push(Entry { hash: source_position_hash(source_position), store_ms, physical_offset });
        self.keys_in_run += 1;
    }

    /// Tells the key index that the current frame deletes the log before `pos`. If the unfinished
    /// run (batch of keys) starts before `pos`, it ends with this frame and gets stored, because a
    /// restart could no longer read its keys from the log. All replicas end the run at the same
    /// frame.
    pub(super) fn give_up_before(&mut self, frame_index: u64, pos: u64) {
        self.must_end |= self.wants(frame_index) && pos > self.ended.pos;
    }

    /// Returns the Raft index up to which the key index is recorded in the key-value store.
    pub(super) fn recorded(&self) -> u64 {
        self.recorded.index
    }

    /// Whether a batch of keys is being written to the key index right now.
    pub(super) fn is_writing(&self) -> bool {
        self.writing.as_ref().is_some_and(|writing| !writing.job.is_finished())
    }

    /// Waits until the key index's current write of a run (sorted batch of keys) has finished, and
    /// records the run in `batch`. A flush calls this between batches of applied entries.
    pub(super) fn finish_run(&mut self, batch: &mut WriteBatch) -> Result<(), KvError> {
        let run = self.record_run(batch)?;
        let mut state = self.index.shared.state.write();
        state.sealed = None;
        state.runs.extend(run);
        Ok(())
    }

    /// Drops the key index's runs (sorted batches of keys) that lie entirely before log position
    /// `pos`. Returns the log position at which the first remaining run starts.
    pub(super) fn forget_before(&mut self, pos: u64, batch: &mut WriteBatch) -> u64 {
        let mut state = self.index.shared.state.write();
        let starts = state.runs.iter().map(|run| run.start);
        let starts = starts.chain(self.writing.iter().map(|writing| writing.start)).chain([self.recorded.pos]);
        let first = starts.filter(|start| *start <= pos).max().unwrap_or(0);
        for run in state.runs.iter().filter(|run| run.start < first) {
            batch.delete(Family::Meta, &rows::run_key(run.start));
        }
        state.runs.retain(|run| run.start >= first);
        first
    }

    /// Counts message keys of a deleted topic without indexing them. The count decides where the
    /// key index ends a run (batch of keys), which must be the same on all replicas.
    pub(super) fn pass_over(&mut self, keys: usize) {
        self.keys_in_run += keys;
    }

    /// Ends the key index's current run (batch of keys) with this frame if the run is long enough.
    pub(super) fn end_frame(&mut self, frame: &Frame) {
        if !self.wants(frame.at.index) {
            return;
        }
        let end = frame.at.end().0;
        let must_end = std::mem::take(&mut self.must_end);
        if !must_end && end - self.ended.pos < self.run_bytes && self.keys_in_run < self.run_keys {
            return;
        }
        self.end_run_at(&frame.at);
    }

    /// Ends the current run with the frame `at`, so that no start replays that frame.
    pub(super) fn end_run_at(&mut self, at: &FramePos) {
        if !self.wants(at.index) {
            return;
        }
        let synced = IndexSyncedRow { index: at.index, pos: at.end().0 };
        self.ends.push(RunEnd { start: self.ended.pos, fresh: self.fresh.len(), synced });
        self.ended = synced;
        self.keys_in_run = 0;
    }

    /// Starts writing the key index's runs (sorted batches of keys) that ended in the current batch
    /// of applied entries. Records fully written runs in `batch`.
    ///
    /// A run's keys are stored before the run is recorded. After a crash between the two, the same
    /// keys are stored again.
    pub(super) fn store_runs(&mut self, batch: &mut WriteBatch) -> Result<Vec<Run>, KvError> {
        let mut runs = Vec::new();
        if !self.is_writing() {
            runs.extend(self.record_run(batch)?);
        }
        let mut from = 0;
        for n in 0..self.ends.len() {
            runs.extend(self.record_run(batch)?);
            let RunEnd { start, fresh, synced } = self.ends[n];
            let mut entries = if n == 0 { self.index.shared.state.read().waiting.clone() } else { Vec::new() };
            entries.extend_from_slice(&self.fresh[from..fresh]);
            from = fresh;
            let entries = Arc::new(entries);
            let kv = self.index.shared.kv();
            let job = Job::start(kv, start, Arc::clone(&entries), self.background)?;
            self.writing = Some(PendingRun { start, synced, entries, job });
        }
        Ok(runs)
    }

    /// Waits until the key index's current write of a run (sorted batch of keys) has finished, and
    /// records the run in `batch`. An empty run gets no row, but the next run still starts after
    /// it.
    fn record_run(&mut self, batch: &mut WriteBatch) -> Result<Option<Run>, KvError> {
        let Some(PendingRun { start, synced, job, .. }) = self.writing.take() else { return Ok(None) };
        let written = job.wait()?;
        batch.put(Family::Meta, rows::meta::INDEX_SYNCED, &synced.encode_to_vec());
        self.recorded = synced;
        Ok(written.map(|row| {
            batch.put(Family::Meta, &rows::run_key(start), &row.encode_to_vec());
            Run { start, first_ms: row.first_ms, last_ms: row.last_ms }
        }))
    }

    /// Makes the message keys from the current batch of applied entries visible to searches.
    pub(super) fn publish(&mut self, runs: Vec<Run>) {
        let mut state = self.index.shared.state.write();
        let kept = self.ends.last().map_or(0, |end| end.fresh);
        if !self.ends.is_empty() {
            // Free the buffer of index keys instead of clearing it: it may be large, and few new
            // keys may arrive for days.
            state.waiting = Vec::new();
        }
        state.waiting.extend_from_slice(&self.fresh[kept..]);
        state.sealed = self.writing.as_ref().map(|writing| Arc::clone(&writing.entries));
        state.runs.extend(runs);
        self.fresh.clear();
        self.fresh.shrink_to(KEY_BUFFER_CAPACITY);
        self.ends.clear();
    }
}

impl Drop for IndexWriter {
    /// Waits for the key index's writer thread to finish, because that thread uses the key-value
    /// store.
    fn drop(&mut self) {
        if let Some(PendingRun { job: Job::Thread(thread), .. }) = self.writing.take() {
            // A failed write of the key index can be ignored: the next start collects the unwritten
            // keys from the log again.
            let _ = thread.join();
        }
    }
}
