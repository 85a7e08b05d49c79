//! The key index: which messages carry a key, for QUERY_MESSAGE.
//!
//! Each key (every word of KEYS, and UNIQ_KEY) is hashed with its topic's name and incarnation, the
//! Raft index that created the topic. The newest keys stay in memory. After every 64 MiB of log
//! they are sorted and ingested into the store as one *run*. Rows are prefixed with the log
//! position at which their run starts, so runs never overlap and need no compaction. After a crash,
//! the keys that were in memory are collected from the log again.
//!
//! A message that a link has copied has one more key: its position at the source, without a topic.
//!
//! A hit may be a hash collision, so the caller must check the message's keys.
//!
//! ```text
//! apply/machine --> index_writer --> keys in memory, runs in the store --> KeyIndex::search --> query_message
//! ```

use std::ops::{ControlFlow, RangeInclusive};
use std::sync::Arc;

use parking_lot::RwLock;

use crate::store::{Family, Kv, KvError};
use crate::tables::TopicKey;

/// Length in bytes of the key of a key index row in the key-value store.
pub(super) const ROW_LEN: usize = 32;

/// An entry of the key index: one key of one message in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Entry {
    pub(super) hash: u64,
    pub(super) store_ms: u64,
    pub(super) physical_offset: u64,
}

impl Entry {
    /// Returns the key of this key index entry's row in the store. `run` is the log position at
    /// which the entry's run (sorted batch of keys) starts.
    pub(super) fn row(&self, run: u64) -> [u8; ROW_LEN] {
        let mut row = [0; ROW_LEN];
        row.copy_from_slice([run, self.hash, self.store_ms, self.physical_offset].map(u64::to_be_bytes).as_flattened());
        row
    }

    fn from_row(row: &[u8]) -> Option<Self> {
        let row: &[u8; ROW_LEN] = row.try_into().ok()?;
        let number = |at: usize| u64::from_be_bytes(*row[at..].first_chunk().expect("a row has 32 bytes"));
        Some(Entry { hash: number(8), store_ms: number(16), physical_offset: number(24) })
    }
}

/// A sorted batch of index rows in the store: its start in the log and its range of store times.
#[derive(Debug, Clone, Copy)]
pub(super) struct Run {
    pub(super) start: u64,
    pub(super) first_ms: u64,
    pub(super) last_ms: u64,
}

/// The read side of the key index. Clones share the keys in memory.
#[derive(Clone)]
pub struct KeyIndex {
    pub(super) shared: Arc<Shared>,
}

pub(super) struct Shared {
    /// The key-value store that holds the key index rows. Replaced when a snapshot is installed.
    kv: RwLock<Arc<dyn Kv>>,
    pub(super) state: RwLock<State>,
}

impl Shared {
    pub(super) fn kv(&self) -> Arc<dyn Kv> {
        Arc::clone(&self.kv.read())
    }
}

/// The stored runs (sorted batches of keys) and in-memory keys that a search covers.
#[derive(Default)]
pub(super) struct State {
    /// The key index's runs (sorted batches of keys) in the store, ordered by the log position at
    /// which they start.
    pub(super) runs: Vec<Run>,
    /// The batch of message keys that is being written to the key-value store, in log order.
    pub(super) sealed: Option<Arc<Vec<Entry>>>,
    /// The newest message keys, in log order, which wait in memory to be stored as one batch.
    /// Exceeds a batch's key limit by at most the keys of one frame.
    pub(super) waiting: Vec<Entry>,
}

impl KeyIndex {
    pub(super) fn new(kv: Arc<dyn Kv>, runs: Vec<Run>) -> Self {
        let state = RwLock::new(State { runs, ..State::default() });
        KeyIndex { shared: Arc::new(Shared { kv: RwLock::new(kv), state }) }
    }

    /// Moves the contents of `other` into this index, leaving `other` empty.
    pub(super) fn take_over(&self, other: &KeyIndex) {
        let mut state = self.shared.state.write();
        *self.shared.kv.write() = other.shared.kv();
        *state = std::mem::take(&mut *other.shared.state.write());
    }

    /// Visits the physical offsets of the messages of `topic` that have `key` (or a key with the
    /// same hash) and were stored within `stored_ms`. Goes newest first, without duplicates, until
    /// `visit` breaks. Skips parts of the index outside the time range. Blocks on the disk.
    ///
    /// # Errors
    /// [`KvError`] when the store fails.
    pub fn search(
        &self,
        topic: &TopicKey,
        key: &str,
        stored_ms: &RangeInclusive<u64>,
        visit: &mut dyn FnMut(u64) -> ControlFlow<()>,
    ) -> Result<(), KvError> {
        self.search_hash(key_hash(topic, key), stored_ms, visit)
    }

    /// Like [`Self::search`], for the copies of the message that a link's source had at a position.
    ///
    /// # Errors
    /// [`KvError`] when the store fails.
    pub fn search_source_position(
        &self,
        source_position: u64,
        visit: &mut dyn FnMut(u64) -> ControlFlow<()>,
    ) -> Result<(), KvError> {
        self.search_hash(source_position_hash(source_position), &(0..=u64::MAX), visit)
    }

    fn search_hash(
        &self,
        hash: u64,
        stored_ms: &RangeInclusive<u64>,
        visit: &mut dyn FnMut(u64) -> ControlFlow<()>,
    ) -> Result<(), KvError> {
        let (waiting, runs) = self.candidates(hash, stored_ms);
        if waiting.into_iter().rev().try_for_each(&mut *visit).is_break() {
            return Ok(());
        }
        for run in runs.iter().rev() {
            let found = self.search_run(run, hash, stored_ms)?;
            if found.into_iter().rev().try_for_each(&mut *visit).is_break() {
                break;
            }
        }
        Ok(())
    }

    /// Looks up a key's hash. Returns the physical offsets that match in memory, and the stored
    /// runs (sorted batches of keys) that may hold more matches. Both lists are ascending and are
    /// read under one lock.
    fn candidates(&self, hash: u64, stored_ms: &RangeInclusive<u64>) -> (Vec<u64>, Vec<Run>) {
        let state = self.shared.state.read();
        let in_memory = state.sealed.iter().flat_map(|sealed| sealed.iter()).chain(&state.waiting);
        let wanted = in_memory.filter(|entry| entry.hash == hash && stored_ms.contains(&entry.store_ms));
        let mut waiting: Vec<u64> = wanted.map(|entry| entry.physical_offset).collect();
        // A message may list a key twice, which gives adjacent entries in memory. The stored rows
        // have no duplicates.
        waiting.dedup();
        let may_hold = |run: &&Run| run.first_ms <= *stored_ms.end() && run.last_ms >= *stored_ms.start();
        let runs = state.runs.iter().filter(may_hold).copied().collect();
        (waiting, runs)
    }

    fn search_run(&self, run: &Run, hash: u64, stored_ms: &RangeInclusive<u64>) -> Result<Vec<u64>, KvError> {
        let mut found = Vec::new();
        let from = Entry { hash, store_ms: *stored_ms.start(), physical_offset: 0 }.row(run.start);
        self.shared.kv().scan(Family::Index, &from, &mut |row, _| {
            // Within one sorted batch of the key index, the rows with the same hash are ordered by
            // store time, which is also log order.
            let entry = row.starts_with(&from[..16]).then(|| Entry::from_row(row)).flatten();
            match entry.filter(|entry| stored_ms.contains(&entry.store_ms)) {
                Some(entry) => found.push(entry.physical_offset),
                None => return ControlFlow::Break(()),
            }
            ControlFlow::Continue(())
        })?;
        Ok(found)
    }
}

/// Hash of a key in a topic: CRC-64/NVME over the topic name, a zero byte, the Raft index that
/// created the topic (u64) and the key.
pub(super) fn key_hash(topic: &TopicKey, key: &str) -> u64 {
    KeyHasher::default().of_topic(topic).hash(key)
}

/// Hash of a position at a link's source: CRC-64/NVME over the position (u64). The input of
/// [`key_hash`] is always longer.
pub(super) fn source_position_hash(source_position: u64) -> u64 {
    crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Nvme, &source_position.to_be_bytes())
}

/// Hashes message keys for the key index, using one reused buffer. In measurements, this took half
/// as long as computing the CRC piece by piece.
#[derive(Default)]
pub(super) struct KeyHasher {
    bytes: Vec<u8>,
    topic_len: usize,
}

impl KeyHasher {
    /// Sets the topic for the following calls of `hash`.
    pub(super) fn of_topic(&mut self, topic: &TopicKey) -> &mut Self {
        self.bytes.clear();
        self.bytes.extend_from_slice(topic.name.as_bytes());
        self.bytes.push(0);
        self.bytes.extend_from_slice(&topic.incarnation.to_be_bytes());
        self.topic_len = self.bytes.len();
        self
    }

    /// Returns the hash of a message key in the current topic, as defined by [`key_hash`].
    pub(super) fn hash(&mut self, key: &str) -> u64 {
        self.bytes.truncate(self.topic_len);
        self.bytes.extend_from_slice(key.as_bytes());
        crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Nvme, &self.bytes)
    }
}
