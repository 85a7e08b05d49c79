//! Low-priority threads for long work that no client waits for, such as flushing state, sorting
//! keys, compaction and copying a snapshot.
//!
//! All groups of a node, and all replicas of a group, start such work at the same log position. At
//! normal priority it could occupy every processor and delay commits and responses by more than a
//! second.

use std::io;
use std::thread::{Builder, JoinHandle};

/// Nice value of background threads, which Linux keeps per thread. Competing with a normal thread,
/// they get a tenth of a processor. With a higher value, a background thread could be stalled for
/// too long while it holds a lock.
const NICENESS: i32 = 10;

/// Starts a low-priority thread. Threads that it starts inherit the priority.
///
/// # Errors
/// Fails if the operating system cannot create a thread.
pub fn spawn<T: Send + 'static>(name: &str, run: impl FnOnce() -> T + Send + 'static) -> io::Result<JoinHandle<T>> {
    Builder::new().name(name.to_owned()).spawn(move || {
        give_way();
        run()
    })
}

/// Permanently lowers the priority of this thread and of the threads that it starts afterwards.
pub fn give_way() {
    // If the call is not permitted, the work runs at normal priority.
    let _ = rustix::process::nice(NICENESS);
}

/// A guard that aborts the process if its thread panics. After a broken invariant on one log
/// thread, the others must not keep answering.
pub(crate) struct AbortOnPanic;

impl Drop for AbortOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            std::process::abort();
        }
    }
}
