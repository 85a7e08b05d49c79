//! Locks that serialise the changes to the settings of a topic.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use tokio::sync::{Mutex, MutexGuard};

/// Number of locks in [`TopicLocks`]. It is large enough that concurrent topic creations rarely
/// wait for each other.
const CHANGE_LOCKS: u64 = 1_024;

/// Locks that serialise changes to a topic's settings. Each change writes all settings, so without
/// a lock the later of two concurrent changes would undo the earlier. Several topics may share a
/// lock.
pub struct TopicLocks(Vec<Mutex<()>>);

impl Default for TopicLocks {
    fn default() -> Self {
        Self((0..CHANGE_LOCKS).map(|_| Mutex::default()).collect())
    }
}

impl TopicLocks {
    /// Locks the settings of these topics until the returned guards are dropped.
    pub async fn lock(&self, topics: &[&str]) -> Vec<MutexGuard<'_, ()>> {
        // Take each lock once and in sorted order, to prevent deadlocks.
        let locks: BTreeSet<usize> = topics.iter().map(|topic| lock_of(topic)).collect();
        let mut held = Vec::with_capacity(locks.len());
        for lock in locks {
            held.push(self.0[lock].lock().await);
        }
        held
    }
}

/// Returns the index of a topic's lock.
fn lock_of(topic: &str) -> usize {
    let mut hasher = DefaultHasher::new();
    topic.hash(&mut hasher);
    (hasher.finish() % CHANGE_LOCKS) as usize
}
