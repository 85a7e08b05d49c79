//! The gate that holds back leader-only requests during a leadership hand-over.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::watch;

/// Controls whether leader-only requests are served. Requests that arrive while the gate is closed
/// wait, and then go to the new leader.
#[derive(Debug)]
pub struct Gate {
    /// Whether leader-only requests are served now. A copy of the value in `watch` that can be read
    /// without a lock.
    open: AtomicBool,
    watch: watch::Sender<bool>,
}

impl Default for Gate {
    fn default() -> Self {
        Self { open: AtomicBool::new(true), watch: watch::Sender::new(true) }
    }
}

impl Gate {
    /// Holds leader-only requests back until the returned guard is dropped.
    pub(crate) fn close(&self) -> ClosedGate<'_> {
        self.set_open(false);
        ClosedGate(self)
    }

    pub(crate) fn is_open(&self) -> bool {
        self.open.load(Ordering::Acquire)
    }

    /// Returns a watch on whether leader-only requests are served (true) or held back.
    pub fn watch(&self) -> watch::Receiver<bool> {
        self.watch.subscribe()
    }

    fn set_open(&self, open: bool) {
        self.open.store(open, Ordering::Release);
        self.watch.send_replace(open);
    }
}

/// Guard that keeps a [`Gate`] closed, so that leader-only requests are held back.
#[derive(Debug)]
pub(crate) struct ClosedGate<'a>(&'a Gate);

impl Drop for ClosedGate<'_> {
    fn drop(&mut self) {
        self.0.set_open(true);
    }
}
