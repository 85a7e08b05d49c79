//! The simulator's store: in memory, with a separate durable copy to which a crash reverts.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ledgermq_dledger::fs::{Fs, OpenMode};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{Family, Kv, KvError, NewValue, Visitor, WriteBatch};

/// On average one in this many batches triggers an automatic flush, as in RocksDB when its buffer
/// is full.
const UNASKED_FLUSH_ONE_IN: u32 = 16;

type Map = BTreeMap<(Family, Vec<u8>), Vec<u8>>;

/// An in-memory store whose clones share their content. [`SimKv::crash`] reverts it to the durable
/// state. The seed decides which batches became durable without an explicit flush.
#[derive(Clone)]
pub struct SimKv {
    shared: Arc<Mutex<Shared>>,
}

struct Shared {
    live: Map,
    durable: Map,
    /// Write batches that are visible to readers but not yet flushed, and that a simulated crash
    /// loses.
    unflushed: Vec<WriteBatch>,
    random: StdRng,
    flushes: u64,
    /// Folder of the checkpoint from which the content was loaded.
    loaded: Option<PathBuf>,
}

/// Name of the one file of a checkpoint.
const CHECKPOINT_NAME: &str = "rows";

impl SimKv {
    /// Creates an empty store.
    pub fn new(seed: u64) -> Self {
        let random = StdRng::seed_from_u64(seed);
        let shared =
            Shared { live: Map::new(), durable: Map::new(), unflushed: Vec::new(), random, flushes: 0, loaded: None };
        SimKv { shared: Arc::new(Mutex::new(shared)) }
    }

    /// Simulates a process crash or a power cut. Without a write-ahead log, both lose all unflushed
    /// batches.
    pub fn crash(&self) {
        let mut shared = self.shared.lock();
        shared.live = shared.durable.clone();
        shared.unflushed.clear();
    }

    /// Whether the content was loaded from the checkpoint in this folder.
    pub fn began_with(&self, dir: &Path) -> bool {
        self.shared.lock().loaded.as_deref() == Some(dir)
    }

    /// Replaces the content with the checkpoint in `dir`, unless it was already loaded from there.
    ///
    /// # Errors
    /// The checkpoint is missing or incomplete.
    pub fn load(&self, fs: &dyn Fs, dir: &Path) -> Result<(), KvError> {
        let mut shared = self.shared.lock();
        if shared.loaded.as_deref() == Some(dir) {
            return Ok(());
        }
        let path = dir.join(CHECKPOINT_NAME);
        let failed = |reason: String| KvError { place: path.display().to_string(), reason };
        let read = fs.open(&path, OpenMode::Read).and_then(|file| {
            let mut bytes = vec![0; file.len()? as usize];
            file.read_at(&mut bytes, 0)?;
            Ok(bytes)
        });
        let bytes = read.map_err(|error| failed(error.to_string()))?;
        let map = decode(&bytes).ok_or_else(|| failed("it is damaged".to_owned()))?;
        shared.durable = map.clone();
        shared.live = map;
        shared.unflushed.clear();
        shared.loaded = Some(dir.to_owned());
        Ok(())
    }

    /// Returns the number of flushes so far, explicit or automatic.
    pub fn flushes(&self) -> u64 {
        self.shared.lock().flushes
    }
}

impl Shared {
    fn make_durable(&mut self) {
        for batch in self.unflushed.drain(..) {
            apply(&mut self.durable, &batch);
        }
        self.flushes += 1;
    }
}

fn encode(map: &Map) -> Vec<u8> {
    let mut out = Vec::new();
    let mut put = |bytes: &[u8]| {
        out.extend_from_slice(&(bytes.len() as u32).to_le_bytes());
        out.extend_from_slice(bytes);
    };
    for ((family, key), value) in map {
        [family.name().as_bytes(), key, value].into_iter().for_each(&mut put);
    }
    // End the checkpoint file with a marker, so that loading detects a truncated or zero-filled
    // file.
    put(b"end");
    out
}

fn decode(mut bytes: &[u8]) -> Option<Map> {
    let mut take = || {
        let len = u32::from_le_bytes(*bytes.first_chunk()?) as usize;
        let taken = bytes.get(4..4 + len)?;
        bytes = &bytes[4 + len..];
        Some(taken)
    };
    let mut map = Map::new();
    loop {
        let name = take()?;
        if name == b"end" {
            return Some(map);
        }
        let family = Family::ALL.into_iter().find(|family| family.name().as_bytes() == name)?;
        let key = take()?.to_vec();
        map.insert((family, key), take()?.to_vec());
    }
}

fn apply(map: &mut Map, batch: &WriteBatch) {
    for (family, key, to) in batch.iter() {
        match to {
            NewValue::Value(value) => {
                map.insert((family, key.to_vec()), value.to_vec());
            }
            NewValue::Nothing => {
                map.remove(&(family, key.to_vec()));
            }
            NewValue::NothingUpTo(end) => {
                let gone = map.range((family, key.to_vec())..(family, end.to_vec()));
                let gone: Vec<(Family, Vec<u8>)> = gone.map(|(key, _)| key.clone()).collect();
                for key in gone {
                    map.remove(&key);
                }
            }
        }
    }
}

impl Kv for SimKv {
    fn write(&self, batch: &WriteBatch) -> Result<(), KvError> {
        let mut shared = self.shared.lock();
        apply(&mut shared.live, batch);
        shared.unflushed.push(batch.clone());
        if shared.random.random_ratio(1, UNASKED_FLUSH_ONE_IN) {
            shared.make_durable();
        }
        Ok(())
    }

    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        Ok(self.shared.lock().live.get(&(family, key.to_vec())).cloned())
    }

    fn scan(&self, family: Family, from: &[u8], visit: &mut Visitor<'_>) -> Result<(), KvError> {
        let mut next = Bound::Included((family, from.to_vec()));
        // The lock is not held while the visitor runs: it may use the store.
        loop {
            let row = {
                let shared = self.shared.lock();
                shared.live.range((next, Bound::Unbounded)).next().map(|(key, value)| (key.clone(), value.clone()))
            };
            let Some((key, value)) = row.filter(|((in_family, _), _)| *in_family == family) else { return Ok(()) };
            if visit(&key.1, &value).is_break() {
                return Ok(());
            }
            next = Bound::Excluded(key);
        }
    }

    fn ingest(&self, family: Family, keys: &mut dyn Iterator<Item = &[u8]>) -> Result<(), KvError> {
        let mut shared = self.shared.lock();
        for key in keys {
            shared.live.insert((family, key.to_vec()), Vec::new());
            shared.durable.insert((family, key.to_vec()), Vec::new());
        }
        Ok(())
    }

    fn drop_ingested(&self, family: Family, end: &[u8]) -> Result<(), KvError> {
        let mut shared = self.shared.lock();
        let kept = |(of, key): &(Family, Vec<u8>), _: &mut Vec<u8>| *of != family || key.as_slice() >= end;
        shared.live.retain(kept);
        shared.durable.retain(kept);
        Ok(())
    }

    fn checkpoint(&self, fs: &dyn Fs, dir: &Path) -> Result<Vec<(String, u64)>, KvError> {
        let bytes = encode(&self.shared.lock().live);
        let path = dir.join(CHECKPOINT_NAME);
        let write = || {
            fs.create_dir_all(dir)?;
            fs.open(&path, OpenMode::CreateNew)?.write_at(&[&bytes], 0)
        };
        write().map_err(|error| KvError { place: path.display().to_string(), reason: error.to_string() })?;
        Ok(vec![(CHECKPOINT_NAME.to_owned(), bytes.len() as u64)])
    }

    fn open_checkpoint(&self, fs: &dyn Fs, dir: &Path) -> Result<Box<dyn Kv>, KvError> {
        let copy = SimKv::new(0);
        copy.load(fs, dir)?;
        Ok(Box::new(copy))
    }

    fn flush(&self) -> Result<(), KvError> {
        self.shared.lock().make_durable();
        Ok(())
    }
}
