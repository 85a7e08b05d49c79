//! Wakes the leader's delivery timer when a new delayed message is due before the timer's next
//! wake-up.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Notify;

/// Lets the apply thread wake the timer that delivers delayed messages.
#[derive(Debug)]
pub struct TimerBell {
    /// Earliest due time of the messages stored since the last [`TimerBell::take`].
    earliest_ms: AtomicU64,
    rung: Notify,
}

impl Default for TimerBell {
    fn default() -> Self {
        Self { earliest_ms: AtomicU64::new(u64::MAX), rung: Notify::new() }
    }
}

impl TimerBell {
    /// Notifies the delivery timer of a newly stored delayed message that is due at `due_ms`.
    pub fn ring(&self, due_ms: u64) {
        if self.earliest_ms.fetch_min(due_ms, Ordering::AcqRel) > due_ms {
            self.rung.notify_one();
        }
    }

    /// Returns the earliest due time of the delayed messages reported since the last call, or
    /// `u64::MAX` if there were none. Messages reported before that call are already in the
    /// key-value store.
    pub fn take(&self) -> u64 {
        self.earliest_ms.swap(u64::MAX, Ordering::AcqRel)
    }

    /// Waits until a delayed message is stored that is due before `due_ms`.
    pub async fn before(&self, due_ms: u64) {
        while self.earliest_ms.load(Ordering::Acquire) >= due_ms {
            self.rung.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// A new delayed message wakes the delivery timer only if it is due before the timer's next
    /// wake-up. A missed wake-up delays a message, and a needless one makes the timer spin.
    #[tokio::test]
    async fn only_what_is_due_earlier_wakes() {
        let bell = TimerBell::default();
        bell.ring(50);
        let quiet = tokio::time::timeout(Duration::from_millis(20), bell.before(50)).await;
        assert!(quiet.is_err());
        let (woken, ()) = tokio::join!(tokio::time::timeout(Duration::from_secs(20), bell.before(50)), async {
            bell.ring(60);
            bell.ring(49);
        });
        assert!(woken.is_ok());
        assert_eq!((bell.take(), bell.take()), (49, u64::MAX));
        bell.ring(u64::MAX - 1);
        bell.before(u64::MAX).await;
    }
}
