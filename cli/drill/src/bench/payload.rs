//! Generates message bodies for benchmarks. They are incompressible and, for latency measurements,
//! carry their send time.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use rand::Rng;

/// Marker at the start of a body that carries its send time.
const MAGIC: &[u8; 4] = b"LMQB";

/// Length in bytes of the prefix of a benchmark message's body: a marker, the benchmark's run id,
/// and the send time in ns since the run started.
pub(crate) const STAMP_LEN: usize = 4 + 8 + 8;

/// Size in bytes of the random buffer from which message bodies are sliced. The buffer is allocated
/// one body longer than this. In a buffer near LZ4's window of 64 KiB, neighbouring bodies would
/// overlap, and a topic's history would shrink.
const POOL_LEN: usize = 4 << 20;

/// Distance in bytes between the starts of two consecutive bodies in the random pool. It is odd, so
/// that every position is used before one repeats.
const POOL_STEP: u64 = 7_919;

/// Generator of message bodies.
#[derive(Debug)]
pub(crate) struct Bodies {
    pool: Bytes,
    size: usize,
    next: AtomicU64,
    stamp: Option<Stamp>,
}

/// Identifies a benchmark run in message bodies, so that readers recognise its messages and their
/// send times.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Stamp {
    /// Id of the benchmark run.
    pub(crate) run: u64,
    /// Start time of the benchmark run.
    pub(crate) start: Instant,
}

impl Bodies {
    /// Creates a generator for bodies of `size` bytes. With `stamp`, each body starts with the run
    /// id and its send time, so `size` must be at least [`STAMP_LEN`].
    pub(crate) fn new(size: usize, stamp: Option<Stamp>) -> Bodies {
        assert!(
            stamp.is_none() || size >= STAMP_LEN,
            "a body of {size} bytes is too small to hold the run id and \
            the send time"
        );
        let mut pool = vec![0; size + POOL_LEN];
        rand::rng().fill_bytes(&mut pool);
        Bodies { pool: pool.into(), size, next: AtomicU64::new(0), stamp }
    }

    /// Returns the next body. `due` is the message's scheduled send time.
    pub(crate) fn next(&self, due: Instant) -> Bytes {
        let cut = (self.next.fetch_add(POOL_STEP, Ordering::Relaxed) % POOL_LEN as u64) as usize;
        let Some(stamp) = &self.stamp else { return self.pool.slice(cut..cut + self.size) };
        let mut body = Vec::with_capacity(self.size);
        body.extend_from_slice(MAGIC);
        body.extend_from_slice(&stamp.run.to_be_bytes());
        body.extend_from_slice(&(due.saturating_duration_since(stamp.start).as_nanos() as u64).to_be_bytes());
        body.extend_from_slice(&self.pool[cut..cut + self.size - STAMP_LEN]);
        body.into()
    }
}

impl Stamp {
    /// Returns the scheduled send time in a body from this benchmark run, or `None` for any other
    /// body.
    pub(crate) fn read(&self, body: &[u8]) -> Option<Instant> {
        let (head, _) = body.split_first_chunk::<STAMP_LEN>()?;
        let run = u64::from_be_bytes(head[4..12].try_into().ok()?);
        let since_ns = u64::from_be_bytes(head[12..20].try_into().ok()?);
        (&head[..4] == MAGIC && run == self.run).then(|| self.start.checked_add(Duration::from_nanos(since_ns)))?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The send time written into a body must be read back exactly, and only by the benchmark run
    /// that wrote it.
    #[test]
    fn a_stamp_is_read_back_by_its_own_run_only() {
        let start = Instant::now();
        let stamp = Stamp { run: 7, start };
        let due = start + Duration::from_micros(1_234);
        let body = Bodies::new(100, Some(stamp)).next(due);
        assert_eq!(body.len(), 100);
        assert_eq!(stamp.read(&body), Some(due));
        assert_eq!(Stamp { run: 8, start }.read(&body), None);
        assert_eq!(stamp.read(&body[..STAMP_LEN - 1]), None);
    }

    /// Bodies must differ, or a deduplicating disk or file system would look faster than it is.
    #[test]
    fn bodies_differ_and_have_their_size() {
        let bodies = Bodies::new(64, None);
        let (first, second) = (bodies.next(Instant::now()), bodies.next(Instant::now()));
        assert_ne!(first, second);
        assert!(first.len() == 64 && second.len() == 64);
    }
}
