//! Remembers where a connection's consumers have pulled while their topic did not exist.
//!
//! A consumer keeps its offset when its topic is deleted, and repeats its pull. If the topic is
//! created again, that offset would skip the first messages of the new topic. The replicated
//! state protects consumer groups with offsets. This table is for the others, such as broadcasting
//! groups.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};

use ledgermq_protocol::remoting::headers::pull::PullMessage;
use parking_lot::Mutex;

/// Most queues that one connection remembers. They take about 32 KiB.
const QUEUES_MAX: usize = 1_024;

/// The pulls of one connection that have found no topic.
#[derive(Debug, Default)]
pub struct OrphanedPulls {
    /// Spares all other pulls the lock.
    has_any: AtomicBool,
    /// The pulled offsets. The key is a hash of the names, so that long names cost no memory.
    offsets: Mutex<BTreeMap<u64, i64>>,
}

impl OrphanedPulls {
    /// Remembers a pull whose topic does not exist.
    pub fn note(&self, client: SocketAddr, pull: &PullMessage) {
        let mut offsets = self.offsets.lock();
        let key = key_of(client, pull);
        if offsets.len() == QUEUES_MAX && !offsets.contains_key(&key) {
            offsets.pop_first();
        }
        offsets.insert(key, pull.queue_offset);
        self.has_any.store(true, Ordering::Relaxed);
    }

    /// Forgets the pull's queue. Returns whether this pull repeats the remembered one.
    pub fn take(&self, client: SocketAddr, pull: &PullMessage) -> bool {
        if !self.has_any.load(Ordering::Relaxed) {
            return false;
        }
        let mut offsets = self.offsets.lock();
        let remembered = offsets.remove(&key_of(client, pull));
        self.has_any.store(!offsets.is_empty(), Ordering::Relaxed);
        remembered == Some(pull.queue_offset)
    }
}

/// A member forwards the pulls of many clients over one connection.
fn key_of(client: SocketAddr, pull: &PullMessage) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one((client, &pull.consumer_group, &pull.topic, pull.queue_id))
}
