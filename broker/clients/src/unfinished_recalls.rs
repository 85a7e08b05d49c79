//! The recalls that have dropped their message, but have not reached all Raft groups of its topic.
//!
//! The client repeats such a recall. Without this list, the repeat would find no waiting message,
//! and would fail as too late. The list also has the handles of dropped copies, whose own recalls
//! may still come.

use std::collections::VecDeque;

use ledgermq_protocol::message::recall::RecallHandle;
use parking_lot::Mutex;

/// Maximum number of remembered recalls. A further one displaces the oldest.
const RECALLS_MAX: usize = 4_096;

/// The handles of a leader's unfinished recalls, oldest first.
#[derive(Debug, Default)]
pub struct UnfinishedRecalls(Mutex<VecDeque<RecallHandle>>);

impl UnfinishedRecalls {
    /// Remembers a recall. The oldest one makes room if the list is full.
    pub fn add(&self, handle: RecallHandle) {
        let mut handles = self.0.lock();
        if handles.len() == RECALLS_MAX {
            handles.pop_front();
        }
        handles.push_back(handle);
    }

    /// Removes a handle. Returns whether its recall was unfinished.
    pub fn take(&self, handle: &RecallHandle) -> bool {
        let mut handles = self.0.lock();
        let at = handles.iter().rposition(|known| known.due_ms == handle.due_ms && known == handle);
        at.and_then(|at| handles.remove(at)).is_some()
    }
}
