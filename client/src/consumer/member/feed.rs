//! The feed of one queue: prefetches messages into the process queue, and commits the queue's
//! offset.
//!
//! At most one pull and one commit run at a time; the two may overlap. A feed has no task of its
//! own: its owner starts work with [`Feed::arm`] and drives it with [`Feed::progress`]. The process
//! queue is behind a lock because polls take from it while a pull fills it.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use ledgermq_protocol::json::object_map::MessageQueue;
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;
use tracing::{debug, info, warn};

use super::process_queue::ProcessQueue;
use super::{Shared, Taken};
use crate::consumer::pull::{PullConsumer, PullResult, PullStatus};
use crate::denial::DENIED_PAUSE;
use crate::error::{CallError, PullError};

/// Pause after a pull, or a lookup of the start offset, has failed despite all retries.
const ERROR_PAUSE: Duration = Duration::from_secs(1);

/// Minimum interval between pulls that return nothing. Some brokers answer immediately instead of
/// holding the pull.
const EMPTY_PULL_MIN: Duration = Duration::from_millis(50);

/// Interval at which a queue that cannot buffer more messages checks whether the group's offset was
/// reset, for example to skip a message that always fails.
const RESET_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Maximum wait for the final commit of a queue.
const LAST_COMMIT_MAX: Duration = Duration::from_secs(3);

/// An asynchronous operation in progress, such as a pull. It is kept across iterations of a
/// `select!` loop, so that other events do not cancel it.
pub(in crate::consumer) type Armed<T> = Option<Pin<Box<dyn Future<Output = T> + Send>>>;

/// The prefetched messages of one queue, with its running pull and commit.
pub(in crate::consumer) struct Feed {
    shared: Arc<Shared>,
    queue: MessageQueue,
    puller: PullConsumer,
    /// The queue's buffered messages. Locked only briefly, never across an `await`.
    process_queue: Arc<Mutex<ProcessQueue>>,
    /// The time at which this member took the queue over from another live member, as in [`Taken`].
    /// Cleared once the wait for that member's last commit is over.
    handed_over_at: Option<Instant>,
    /// Whether the queue's offset is committed automatically.
    commits: bool,
    pulling: Armed<Result<PullResult, PullError>>,
    /// The queue's number of seeks ([`ProcessQueue::seeks`]) when the running pull started. If
    /// another seek happens before the pull ends, the pull's result is discarded.
    pulling_for: u64,
    /// Whether the running pull only checks if an operator has reset the group's offset. Such a
    /// pull is made when no messages can be buffered.
    only_checks_reset: bool,
    /// Earliest time for the next pull.
    pull_at: Instant,
    /// The offset that the broker suggested after a pull was out of range. Pulling continues there
    /// once the buffer is empty.
    jump: Option<i64>,
    committing: Armed<(i64, Result<(), CallError>)>,
    commit_at: Instant,
}

impl Feed {
    pub(in crate::consumer) fn new(shared: Arc<Shared>, taken: Taken, commits: bool) -> Self {
        let Taken { queue, handed_over_at } = taken;
        let now = Instant::now();
        // Jitter keeps queues that were assigned together from committing at the same time.
        let commit_at = now + shared.config.commit_interval.mul_f64(rand::random_range(0.5..1.0));
        Self {
            puller: shared.pullers[&queue.topic].clone(),
            process_queue: Arc::new(Mutex::new(ProcessQueue::new(queue.clone(), &shared.config))),
            shared,
            queue,
            handed_over_at,
            commits,
            pulling: None,
            pulling_for: 0,
            only_checks_reset: false,
            pull_at: now,
            jump: None,
            committing: None,
            commit_at,
        }
    }

    /// Locks and returns the buffered messages.
    pub(in crate::consumer) fn held(&self) -> MutexGuard<'_, ProcessQueue> {
        self.process_queue.lock()
    }

    /// Returns a handle to the buffered messages, for polls that run outside the queue's task.
    pub(in crate::consumer) fn share(&self) -> Arc<Mutex<ProcessQueue>> {
        Arc::clone(&self.process_queue)
    }

    /// Looks up the offset at which this queue starts to be consumed. If that fails, sleeps briefly
    /// and returns `false`. Cancel safe.
    pub(in crate::consumer) async fn begin(&mut self) -> bool {
        if let Some(since) = self.handed_over_at {
            self.shared.await_former_member(&self.queue, since).await;
            self.handed_over_at = None;
        }
        let MessageQueue { topic, broker_name, queue_id } = &self.queue;
        match self.shared.offsets.start(&self.puller, &self.queue, self.shared.config.start_at).await {
            Ok(offset) => {
                debug!(topic, broker_name, queue = queue_id, offset, "queue taken");
                let mut held = self.held();
                // Apply the start offset only if the application has not called `seek` during the
                // lookup.
                if !held.has_begun() {
                    held.jump(offset);
                }
                true
            }
            Err(error) if self.shared.denials.report(&error) => {
                tokio::time::sleep(DENIED_PAUSE).await;
                false
            }
            Err(error) => {
                warn!(topic, broker_name, queue = queue_id, %error, "cannot look up the queue's start offset yet, retrying");
                tokio::time::sleep(ERROR_PAUSE).await;
                false
            }
        }
    }

    /// Starts the queue's next pull, unless `paused`. If the pull is not due yet, returns when it
    /// will be. After an out-of-range pull, first moves to the offset that the broker suggested.
    pub(in crate::consumer) fn arm(&mut self, now: Instant, paused: bool) -> Option<Instant> {
        let mut held = self.process_queue.lock();
        if held.seeks() != self.pulling_for {
            (self.pulling, self.jump) = (None, None);
            (self.pulling_for, self.pull_at) = (held.seeks(), now);
        }
        let jump = self.jump.take_if(|_| held.is_empty());
        if let Some(offset) = jump {
            held.jump(offset);
        }
        let room = if held.bytes() < self.shared.bytes_per_queue() { held.room() } else { 0 };
        let offset = held.next_pull();
        drop(held);
        if jump.is_some() {
            self.arm_commit();
        }
        // Pausing the consumer does not cancel a running pull: its result is limited in size and
        // stays in the buffer.
        if paused || self.pulling.is_some() {
            return None;
        }
        self.only_checks_reset = self.jump.is_some() || room == 0;
        let pull_at = self.pull_at + if self.only_checks_reset { RESET_CHECK_INTERVAL } else { Duration::ZERO };
        if pull_at > now {
            return Some(pull_at);
        }
        let (puller, queue, config) = (self.puller.clone(), self.queue.clone(), &self.shared.config);
        let (max, wait) = if self.only_checks_reset { (1, Duration::ZERO) } else { (room as u32, config.pull_wait) };
        self.pull_at = now + EMPTY_PULL_MIN;
        self.pulling = Some(Box::pin(async move { puller.pull(&queue, offset, max, wait).await }));
        None
    }

    /// Waits until a pull or commit finishes or a commit is due, and handles that event. Cancel
    /// safe.
    pub(in crate::consumer) async fn progress(&mut self) {
        tokio::select! {
            // Check rare events first, so that frequent pulls cannot starve them.
            biased;
            () = tokio::time::sleep_until(self.commit_at) => {
                self.arm_commit();
                self.commit_at = Instant::now() + self.shared.config.commit_interval;
            }
            committed = finished(&mut self.committing) => self.committed(committed),
            pulled = finished(&mut self.pulling) => self.pulled(pulled),
        }
    }

    fn pulled(&mut self, outcome: Result<PullResult, PullError>) {
        let mut held = self.process_queue.lock();
        if held.seeks() != self.pulling_for {
            return;
        }
        let next_pull = held.next_pull();
        let MessageQueue { topic, broker_name, queue_id } = &self.queue;
        match outcome {
            Ok(pulled) if pulled.status == PullStatus::OffsetReset => {
                let (from, to) = (next_pull, pulled.next_offset);
                info!(
                    topic,
                    broker_name,
                    queue = queue_id,
                    from,
                    to,
                    "the group's offset was reset, continuing from the new offset"
                );
                held.seek(to);
            }
            Ok(_) if self.only_checks_reset => {}
            Ok(pulled) if pulled.status == PullStatus::OffsetOutOfRange => {
                let to = pulled.next_offset;
                if to == next_pull {
                    self.pull_at = Instant::now() + ERROR_PAUSE;
                    return;
                }
                let from = next_pull;
                warn!(
                    topic,
                    broker_name,
                    queue = queue_id,
                    from,
                    to,
                    "the offset is out of range, continuing from the offset that the broker suggests"
                );
                self.jump = Some(to);
            }
            Ok(pulled) => {
                if pulled.next_offset > next_pull || !pulled.messages.is_empty() {
                    self.pull_at = Instant::now();
                }
                let mut messages = pulled.messages;
                if names::is_retry_topic(topic) {
                    messages = messages.into_iter().map(|message| message.with_original_topic()).collect();
                }
                held.put(messages, pulled.next_offset);
            }
            Err(PullError::Call(error)) if self.shared.denials.report(&error) => {
                self.pull_at = Instant::now() + DENIED_PAUSE;
            }
            Err(error) => {
                let what = match error {
                    PullError::Call(_) => "a pull failed and will be retried",
                    _ => "the queue is blocked by a damaged message; set skip_damaged to skip it",
                };
                warn!(topic, broker_name, queue = queue_id, offset = next_pull, %error, "{what}");
                self.pull_at = Instant::now() + ERROR_PAUSE;
                if matches!(&error, PullError::Call(error) if error.code() == Some(ResponseCode::TOPIC_NOT_EXIST)) {
                    // The topic was deleted. A recreated topic restarts its offsets, so discard the
                    // buffered messages and the position.
                    held.restart();
                }
            }
        }
        if held.seeks() != self.pulling_for {
            // The queue's position has changed. Cancel a running commit, so that its retries cannot
            // store the old offset.
            (self.pulling_for, self.jump, self.committing) = (held.seeks(), None, None);
        }
    }

    fn arm_commit(&mut self) {
        if !self.commits || self.committing.is_some() {
            return;
        }
        let to_commit = self.held().to_commit();
        let Some(offset) = to_commit else { return };
        let (shared, puller, queue) = (Arc::clone(&self.shared), self.puller.clone(), self.queue.clone());
        let keep = async move { (offset, shared.offsets.keep(&puller, &queue, offset).await) };
        self.committing = Some(Box::pin(keep));
    }

    fn committed(&mut self, (offset, outcome): (i64, Result<(), CallError>)) {
        match outcome {
            Ok(()) => self.held().committed(offset),
            Err(error) if self.shared.denials.report(&error) => self.commit_at = Instant::now() + DENIED_PAUSE,
            Err(error) => {
                let MessageQueue { topic, broker_name, queue_id } = &self.queue;
                warn!(topic, broker_name, queue = queue_id, offset, %error, "an offset could not be committed");
            }
        }
    }

    /// Cancels the running pull.
    pub(in crate::consumer) fn stop_pulling(&mut self) {
        self.pulling = None;
    }

    /// Commits the current offset, for the member that gets the queue next.
    pub(in crate::consumer) async fn commit_last(&mut self) {
        let last = async {
            // Finish a running commit first, or it could overwrite the final one.
            if let Some(committing) = self.committing.take() {
                let committed = committing.await;
                self.committed(committed);
            }
            self.arm_commit();
            if let Some(committing) = self.committing.take() {
                let committed = committing.await;
                self.committed(committed);
            }
        };
        if tokio::time::timeout(LAST_COMMIT_MAX, last).await.is_err() {
            let MessageQueue { topic, queue_id, .. } = &self.queue;
            warn!(
                topic,
                queue = queue_id,
                "the final commit timed out: messages consumed since the previous commit will be redelivered"
            );
        }
    }

    /// Commits the messages finished since [`Self::commit_last`], unless another member has moved
    /// the offset meanwhile. The queue's next owner may have started already (RocketMQ's clients do
    /// not wait), and its offset must not be moved back.
    pub(in crate::consumer) async fn commit_late(&mut self) {
        let (to_commit, ours) = {
            let held = self.held();
            (held.to_commit(), held.last_committed())
        };
        if !self.commits || to_commit.is_none() {
            return;
        }
        let kept = tokio::time::timeout(LAST_COMMIT_MAX, self.shared.offsets.kept(&self.puller, &self.queue)).await;
        if matches!(kept, Ok(Ok(kept)) if kept == ours) {
            self.commit_last().await;
        }
    }
}

/// Awaits the operation in `armed` and clears it; stays pending if there is none. Cancel safe: the
/// operation stays in `armed`.
pub(in crate::consumer) async fn finished<T>(armed: &mut Armed<T>) -> T {
    let Some(future) = armed else { return std::future::pending().await };
    let outcome = future.as_mut().await;
    *armed = None;
    outcome
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use super::*;
    use crate::config::ClientConfig;
    use crate::consumer::member::config::{ConsumeMode, PushConsumerConfig};
    use crate::consumer::member::offsets::OffsetStore;
    use crate::consumer::pull::PullConsumerConfig;
    use crate::core::Core;
    use crate::denial::Denials;

    /// Returns a `Feed` (one queue's prefetcher) whose buffer is always full.
    fn full() -> Feed {
        let core = Arc::new(Core::new(ClientConfig::default()));
        let queue = MessageQueue { broker_name: "broker-a".to_owned(), queue_id: 0, topic: "T".to_owned() };
        let puller = PullConsumer::new(Arc::clone(&core), PullConsumerConfig::new("CG")).unwrap();
        let shared = Shared {
            core,
            config: PushConsumerConfig { buffer_messages_max: 0, ..PushConsumerConfig::new("CG") },
            pullers: HashMap::from([(queue.topic.clone(), puller)]),
            offsets: OffsetStore::new(ConsumeMode::Clustering),
            denials: Arc::new(Denials::new("CG")),
            wake: Arc::default(),
            queue_count: 1.into(),
        };
        Feed::new(Arc::new(shared), Taken { queue, handed_over_at: None }, true)
    }

    fn answer(status: PullStatus, next_offset: i64) -> Result<PullResult, PullError> {
        Ok(PullResult { status, messages: Vec::new(), next_offset, min_offset: 0, max_offset: 100 })
    }

    /// A queue with a full buffer must still notice an offset reset, so that an operator can skip a
    /// message that always fails.
    #[tokio::test(start_paused = true)]
    async fn a_full_queue_hears_that_its_group_was_put_elsewhere() {
        let mut feed = full();
        feed.held().jump(5);
        let now = Instant::now();
        assert_eq!(feed.arm(now, false), Some(now + RESET_CHECK_INTERVAL));
        assert!(feed.pulling.is_none());
        assert_eq!(feed.arm(now + RESET_CHECK_INTERVAL, false), None);
        assert!(feed.pulling.take().is_some());
        feed.pulled(answer(PullStatus::Found, 40));
        assert_eq!(feed.held().next_pull(), 5, "nothing is taken");
        feed.pulled(answer(PullStatus::OffsetReset, 70));
        assert_eq!(feed.held().next_pull(), 70);
    }
}
