//! Hand-over of a queue from one live member to another.
//!
//! Without a queue lock, both members learn of the change at the same time, and they share only the
//! committed offset:
//!
//! ```text
//! former member:  commit, finish messages in progress, commit again, run the hook
//! next member:    wait for up to hand_over_wait ................................. start at the committed offset
//! ```

use std::time::Duration;

use ledgermq_protocol::json::object_map::MessageQueue;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::warn;

use super::Shared;
use crate::error::CallError;

/// Interval at which a queue's new owner checks the committed offset while it waits for the former
/// owner to finish.
const OFFSET_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Extra time that a queue's new owner waits, so that the former owner's final commit can arrive.
const COMMIT_MARGIN: Duration = Duration::from_millis(500);

/// A queue's new owner stops waiting for the former owner's last commit as soon as starting would
/// consume no more than this many messages twice.
const REPEATS_MAX: i64 = 32;

impl Shared {
    /// Returns the deadline for messages in progress if their queue starts moving to another member
    /// now. The `before_hand_over` hook, if set, gets the second half of `hand_over_wait`.
    pub(in crate::consumer) fn finish_by(&self) -> Instant {
        Instant::now() + self.config.hand_over_wait / if self.config.before_hand_over.is_some() { 2 } else { 1 }
    }

    /// Runs the application's `before_hand_over` hook, if set, for a queue that this member
    /// releases.
    pub(in crate::consumer) async fn before_hand_over(&self, queue: &MessageQueue) {
        let Some(hook) = self.config.before_hand_over.clone() else { return };
        let (mut task, given) = (JoinSet::new(), queue.clone());
        task.spawn(hook.call(given));
        let problem = match tokio::time::timeout(self.config.hand_over_wait / 2, task.join_next()).await {
            Ok(Some(Err(error))) => error.to_string(),
            Ok(_) => return,
            Err(_) => "it timed out after half of hand_over_wait".to_owned(),
        };
        let MessageQueue { topic, broker_name, queue_id } = queue;
        warn!(topic, broker_name, queue = queue_id, "the hook before_hand_over failed: {problem}");
    }

    /// Waits for the queue's former owner, which had it until `since`, to finish its messages in
    /// progress.
    pub(super) async fn await_former_member(&self, queue: &MessageQueue, since: Instant) {
        let until = since + self.config.hand_over_wait + COMMIT_MARGIN;
        // The committed offset does not show when the former owner's `before_hand_over` hook has
        // finished, so wait for the full time.
        if self.config.before_hand_over.is_some() {
            return tokio::time::sleep_until(until).await;
        }
        // If the offsets cannot be fetched, stop waiting for the queue's former owner. At worst,
        // some messages are delivered twice.
        let _ = tokio::time::timeout_at(until, self.until_few_would_repeat(queue)).await;
    }

    async fn until_few_would_repeat(&self, queue: &MessageQueue) -> Result<(), CallError> {
        let puller = &self.pullers[&queue.topic];
        let end = puller.max_offset(queue).await?;
        while puller.committed_offset(queue).await?.is_some_and(|offset| end.saturating_sub(offset) > REPEATS_MAX) {
            tokio::time::sleep(OFFSET_CHECK_INTERVAL).await;
        }
        Ok(())
    }
}
