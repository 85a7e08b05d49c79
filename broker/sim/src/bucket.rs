//! A simulated store that loses requests and answers, delays puts, and returns wrong bytes.

use std::collections::BTreeMap;

use bytes::Bytes;
use ledgermq_archive::history::{Bucket, Part};
use ledgermq_archive::store::{Object, StoreError};
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

/// The store of one simulated Raft group.
pub(super) struct SimBucket(Mutex<State>);

struct State {
    objects: BTreeMap<String, Bytes>,
    /// Puts that have failed for their caller, and take effect later.
    late: Vec<(String, Bytes)>,
    /// The probability of each fault.
    faults: f64,
    rng: SmallRng,
}

impl SimBucket {
    pub(super) fn new(seed: u64) -> SimBucket {
        let mut rng = SmallRng::seed_from_u64(seed ^ 0x6275_636b);
        let faults = rng.random_range(0.0..0.2);
        SimBucket(Mutex::new(State { objects: BTreeMap::new(), late: Vec::new(), faults, rng }))
    }

    /// Calls `run` while the store has no faults.
    pub(super) fn calmly<T>(&self, run: impl FnOnce() -> T) -> T {
        let faults = std::mem::take(&mut self.0.lock().faults);
        let result = run();
        self.0.lock().faults = faults;
        result
    }
}

impl State {
    /// Passes a request or an answer through the network.
    fn pass(&mut self, name: &str) -> Result<(), StoreError> {
        if self.rng.random_ratio(1, 100) {
            self.objects.extend(self.late.pop());
        }
        let lost = || StoreError::Failed { name: name.to_owned(), reason: "no answer".to_owned() };
        (!self.rng.random_bool(self.faults)).then_some(()).ok_or_else(lost)
    }

    /// Answers one request.
    fn read(&mut self, parts: &[Part]) -> Result<Vec<Bytes>, StoreError> {
        let (name, bytes) = (&parts[0].name, parts[0].bytes.start..parts[parts.len() - 1].bytes.end);
        self.pass(name)?;
        let object = self.objects.get(name).ok_or_else(|| StoreError::Missing(name.clone()))?;
        let mut read = object[bytes.start as usize..bytes.end as usize].to_vec();
        if self.rng.random_bool(self.faults) {
            let at = self.rng.random_range(0..read.len());
            if self.rng.random() { read[at] ^= 1 } else { read.truncate(at) }
        }
        let mut read = Bytes::from(read);
        Ok(parts
            .iter()
            .map(|part| read.split_to(read.len().min((part.bytes.end - part.bytes.start) as usize)))
            .collect())
    }
}

impl Bucket for SimBucket {
    fn put(&self, name: &str, parts: Vec<Bytes>) -> Result<(), StoreError> {
        let (mut state, object) = (self.0.lock(), Bytes::from(parts.concat()));
        state.pass(name).inspect_err(|_| state.late.push((name.to_owned(), object.clone())))?;
        assert!(state.objects.insert(name.to_owned(), object).is_none(), "{name} is written twice");
        state.pass(name)
    }

    fn read(&self, parts: &[Part]) -> Result<Vec<Bytes>, StoreError> {
        let answers: Result<Vec<_>, _> = Part::requests(parts).map(|parts| self.0.lock().read(parts)).collect();
        Ok(answers?.concat())
    }

    fn list(&self, folder: &str) -> Result<Vec<Object>, StoreError> {
        let mut state = self.0.lock();
        state.pass(folder)?;
        let inside = state.objects.iter().filter(|(name, _)| name.starts_with(folder));
        Ok(inside.map(|(name, bytes)| Object { name: name.clone(), bytes: bytes.len() as u64 }).collect())
    }

    fn delete(&self, name: &str) -> Result<(), StoreError> {
        let mut state = self.0.lock();
        state.pass(name)?;
        state.objects.remove(name);
        state.pass(name)
    }
}
