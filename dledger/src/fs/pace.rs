//! Lets long disk work share the disk with the logs, whose syncs clients wait for.
//!
//! A sync waits for the operations before it in the disk's queue, and one send needs several syncs.
//! Long work therefore runs in small pieces, and leaves the disk idle between them.

use std::time::{Duration, Instant};

/// Size of one piece. An SSD needs less than a millisecond for it.
pub(crate) const PIECE_BYTES: usize = 256 << 10;

/// A faster piece is followed by no rest, because a thread cannot sleep that briefly.
const REST_MIN: Duration = Duration::from_micros(100);

/// The longest rest. A disk that has stalled must not stop the work for the same time again.
const REST_MAX: Duration = Duration::from_millis(10);

/// Runs one piece of work, and then rests for as long as the piece took.
pub(crate) fn with_rest<T>(piece: impl FnOnce() -> T) -> T {
    let began = Instant::now();
    let result = piece();
    let took = began.elapsed();
    if took >= REST_MIN {
        std::thread::sleep(took.min(REST_MAX));
    }
    result
}
