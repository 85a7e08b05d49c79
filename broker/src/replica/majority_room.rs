//! Holds a leader's latest [`Verdict`] on the disks of its group. A message commits only if a
//! majority can store it, whatever space the leader has.

use std::sync::atomic::{AtomicBool, Ordering};

use ledgermq_state::retention::Verdict;
use parking_lot::Mutex;

/// The result of the leader's last poll of the members' free disk space. On a follower it never
/// shows a shortage.
#[derive(Debug, Default)]
pub struct MajorityRoom {
    verdict: Mutex<Verdict>,
    /// Whether the verdict has a refusal. Every send reads this, so it needs no lock.
    refuses: AtomicBool,
}

impl MajorityRoom {
    pub fn verdict(&self) -> Verdict {
        self.verdict.lock().clone()
    }

    /// Returns the reason if no majority can store more messages.
    pub(crate) fn refusal(&self) -> Option<String> {
        self.refuses.load(Ordering::Relaxed).then(|| self.verdict.lock().refusal.clone()).flatten()
    }

    pub fn note(&self, verdict: Verdict) {
        let refuses = verdict.refusal.is_some();
        *self.verdict.lock() = verdict;
        if self.refuses.swap(refuses, Ordering::Relaxed) != refuses {
            tracing::warn!(
                refuses,
                "a majority's disk space has changed; sends are refused while no majority has enough"
            );
        }
    }
}
