//! Counts the requests to the store, for the metrics.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// A kind of request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// Writes an object.
    Put,
    /// Reads an object, or a range of its bytes.
    Get,
    /// Lists a folder.
    List,
    /// Deletes an object.
    Delete,
}

impl Operation {
    /// All kinds, with their names in the metrics.
    pub const NAMED: [(Operation, &str); 4] =
        [(Self::Put, "put"), (Self::Get, "get"), (Self::List, "list"), (Self::Delete, "delete")];
}

/// The counters of one connection. A request counts once, however often it was retried.
#[derive(Debug, Default)]
pub struct Traffic([Counters; Operation::NAMED.len()]);

#[derive(Debug, Default)]
struct Counters {
    requests: AtomicU64,
    failures: AtomicU64,
    bytes: AtomicU64,
}

impl Traffic {
    /// Returns the number of finished requests, including the failed ones.
    pub fn requests(&self, operation: Operation) -> u64 {
        self.0[operation as usize].requests.load(Relaxed)
    }

    /// Returns the number of failed requests.
    pub fn failures(&self, operation: Operation) -> u64 {
        self.0[operation as usize].failures.load(Relaxed)
    }

    /// Returns the bytes of objects that the successful requests have carried.
    pub fn bytes(&self, operation: Operation) -> u64 {
        self.0[operation as usize].bytes.load(Relaxed)
    }

    pub(super) fn add_request(&self, operation: Operation) {
        self.0[operation as usize].requests.fetch_add(1, Relaxed);
    }

    pub(super) fn add_failure(&self, operation: Operation) {
        self.0[operation as usize].failures.fetch_add(1, Relaxed);
    }

    pub(super) fn add_bytes(&self, operation: Operation, bytes: u64) {
        self.0[operation as usize].bytes.fetch_add(bytes, Relaxed);
    }
}
