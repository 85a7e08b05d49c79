//! A map of async locks that removes its unused entries.

use std::borrow::Borrow;
use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;

use parking_lot::Mutex;

/// One lock of type `L` for each key. A lock that a caller still holds or waits for is never
/// removed, so all concurrent callers with one key get the same lock.
#[derive(Debug)]
pub(super) struct LockMap<K, L> {
    locks: Mutex<HashMap<K, Arc<L>>>,
    /// From this number of locks on, each new key first removes the unused locks.
    sweep_len: usize,
}

impl<K: Eq + Hash, L: Default> LockMap<K, L> {
    pub(super) fn new(sweep_len: usize) -> Self {
        Self { locks: Mutex::default(), sweep_len }
    }

    /// Returns the lock of `key`, and creates it if the key has none.
    pub(super) fn lock_of<Q>(&self, key: &Q) -> Arc<L>
    where
        K: Borrow<Q>,
        Q: Eq + Hash + ToOwned<Owned = K> + ?Sized,
    {
        let mut locks = self.locks.lock();
        if let Some(lock) = locks.get(key) {
            return Arc::clone(lock);
        }
        if locks.len() >= self.sweep_len {
            locks.retain(|_, lock| Arc::strong_count(lock) > 1);
        }
        Arc::clone(locks.entry(key.to_owned()).or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A second lock for a key in use would let two ordered sends overtake each other.
    #[test]
    fn the_map_stays_small_and_keeps_the_locks_in_use() {
        let map = LockMap::<String, tokio::sync::Mutex<()>>::new(4);
        let in_use = map.lock_of("in use");
        for n in 0..100 {
            let other = map.lock_of(n.to_string().as_str());
            assert!(!Arc::ptr_eq(&other, &in_use));
            assert!(map.locks.lock().len() <= 4);
        }
        assert!(Arc::ptr_eq(&map.lock_of("in use"), &in_use));
    }
}
