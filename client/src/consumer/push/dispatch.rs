//! The task for one queue of a push consumer: passes prefetched messages to the listener, and sends
//! those that keep failing back to the broker.
//!
//! One task owns all state of the queue, and keeps prefetching while it waits until another
//! listener call is allowed. Each listener call runs in its own task, so that a panic affects
//! nothing else. Each send-back to the broker does too, so that other messages do not wait for it.

use std::sync::Arc;
use std::time::Duration;

use ledgermq_protocol::json::object_map::MessageQueue;
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::task::{Id, JoinError, JoinSet};
use tokio::time::Instant;
use tracing::{Instrument, debug, info, info_span, warn};

use super::Listening;
use super::give_back::give_back;
use super::in_hand::{InProgress, warn_of};
use super::lock::{self, Granted, QueueLock};
use crate::consumer::delivery::{Delivery, Next, Verdict};
use crate::consumer::member::config::ConsumeMode;
use crate::consumer::member::{Armed, Feed, Shared, Stop, Taken, finished, stopped};
use crate::error::CallError;

/// Maximum wait for the broker to release a queue's lock.
const UNLOCK_MAX: Duration = Duration::from_secs(1);

/// Maximum number of failed messages per queue that are being sent back to the broker for a retry.
/// At this limit the broker is struggling, so the consumer retries further messages locally.
///
/// Messages that must not be retried locally, such as dead letters, are sent back even above the
/// limit. The queue then calls no listener until it is within the limit again.
const GIVE_BACKS_MAX: usize = 64;

/// The sleep time of a queue's task when it has no timer to wait for.
const FAR_AWAY: Duration = Duration::from_secs(3600);

/// The result of a task that called the listener, or that sent a failed message back to the broker.
enum TaskOutcome {
    Listened(Verdict),
    TimedOut,
    GivenBack(Next, Result<(), CallError>),
}

/// The state of the task that consumes one queue.
pub(super) struct Dispatch {
    shared: Arc<Shared>,
    listening: Arc<Listening>,
    queue: MessageQueue,
    feed: Feed,
    slot: Armed<OwnedSemaphorePermit>,
    paused: watch::Receiver<bool>,
    /// The queue's lock at the broker. Only ordered consumers in clustering mode have one.
    lock: Option<QueueLock>,
    locking: Armed<Granted>,
    /// The running tasks that call the listener or send a failed message back to the broker.
    working: JoinSet<TaskOutcome>,
    in_hand: InProgress,
    /// Whether the queue is being released. Failed messages are then left for the next member,
    /// which receives them anyway.
    leaving: bool,
}

impl Dispatch {
    pub(super) fn new(shared: Arc<Shared>, listening: Arc<Listening>, taken: Taken) -> Self {
        let queue = taken.queue.clone();
        Self {
            feed: Feed::new(Arc::clone(&shared), taken, true),
            slot: None,
            paused: listening.paused.clone(),
            lock: shared.config.locks().then(QueueLock::new),
            locking: None,
            working: JoinSet::new(),
            in_hand: InProgress::new(Arc::clone(&shared.core)),
            leaving: false,
            shared,
            listening,
            queue,
        }
    }

    /// Consumes until `stop` is signalled, its sender is dropped, or the queue's lock is lost.
    pub(super) async fn run(mut self, mut stop: watch::Receiver<Stop>) {
        if !self.begin(&mut stop).await {
            // Unlock the queue anyway: the broker may have granted its lock after this task stopped
            // waiting for it.
            return self.unlock().await;
        }
        let how = loop {
            // A queue forgets its position when its topic is deleted. Its start offset must then be
            // looked up again.
            let has_begun = self.feed.held().has_begun();
            if !has_begun && !self.begin(&mut stop).await {
                break stopped(&mut stop).await;
            }
            if self.lock_is_lost() {
                warn!(
                    topic = self.queue.topic,
                    queue = self.queue.queue_id,
                    "the queue's lock is lost, restarting the queue"
                );
                break Stop::LockLost;
            }
            let wake_at = self.arm();
            tokio::select! {
                // Check for a stop before starting new work, and rare events before frequent ones.
                biased;
                how = stopped(&mut stop) => break how,
                Ok(()) = self.paused.changed() => {}
                granted = finished(&mut self.locking) => self.locked(&granted),
                () = self.feed.progress() => {}
                Some(ended) = self.working.join_next_with_id() => self.worked(ended),
                permit = finished(&mut self.slot) => self.start_listener(permit),
                () = tokio::time::sleep_until(wake_at) => {}
            }
        };
        self.end(how, stop).await;
    }

    /// Waits for the queue's lock, if one is needed. Returns `false` if the task is stopped first.
    async fn obtain_lock(&mut self, stop: &mut watch::Receiver<Stop>) -> bool {
        while let Some(lock) = self.lock.filter(|lock| !lock.is_held(Instant::now())) {
            let (shared, queue) = (Arc::clone(&self.shared), self.queue.clone());
            let asking = async move {
                tokio::time::sleep_until(lock.ask_at()).await;
                lock::ask(shared, queue).await
            };
            tokio::select! {
                granted = asking => self.locked(&granted),
                _ = stopped(stop) => return false,
            }
        }
        true
    }

    /// Takes the queue's lock at the broker, if one is needed, and looks up the start offset.
    /// Returns `false` if the task is stopped first.
    async fn begin(&mut self, stop: &mut watch::Receiver<Stop>) -> bool {
        loop {
            // Lock the queue before reading its offset: the previous owner may still commit until
            // it releases the lock.
            if !self.obtain_lock(stop).await {
                return false;
            }
            tokio::select! {
                begun = self.feed.begin() => if begun { return true },
                _ = stopped(stop) => return false,
            }
        }
    }

    /// Starts whatever is due: a pull, a lock renewal, or a wait until another listener call is
    /// allowed. Returns when to wake up next.
    fn arm(&mut self) -> Instant {
        let now = Instant::now();
        let paused = *self.paused.borrow_and_update();
        if paused {
            self.slot = None;
        }
        let pull_at = self.feed.arm(now, paused);
        self.arm_lock(now);
        let config = &self.shared.config;
        // An ordered queue calls no listener while a rejected message is being sent back. If the
        // broker refuses to take the message back, that message must be retried before any other.
        let give_backs_max = if config.ordered { 0 } else { GIVE_BACKS_MAX };
        let may_listen = !paused
            && self.in_hand.listeners() < config.listeners_per_queue()
            && self.in_hand.give_backs() <= give_backs_max;
        if self.slot.is_none() && may_listen && self.feed.held().can_start(now) {
            let slots = Arc::clone(&self.listening.slots);
            let permit = async move { slots.acquire_owned().await.expect("the semaphore is never closed") };
            self.slot = Some(Box::pin(permit));
        }
        let again = self.feed.held().next_again().filter(|_| may_listen && self.slot.is_none());
        let look_at = self.in_hand.look(now);
        // Wake up at the earliest timer: a retry, a pull, a lock renewal or the check for slow
        // listeners.
        again.into_iter().chain(pull_at).chain(self.lock_at()).chain(look_at).min().unwrap_or(now + FAR_AWAY)
    }

    fn start_listener(&mut self, permit: OwnedSemaphorePermit) {
        let now = Instant::now();
        let mut held = self.feed.held();
        let (started, seeks) = (held.start(now), held.seeks());
        drop(held);
        let Some(delivery) = started else { return };
        let offset = delivery.queue_offset();
        let (listener, timeout) = (Arc::clone(&self.listening.listener), self.shared.config.listener_timeout);
        let trace_parent = delivery.trace_parent();
        let span = info_span!("consume", topic = delivery.topic(), id = &*delivery.id(), offset, trace_parent);
        let given = delivery.clone();
        let listening = async move {
            let _permit = permit;
            let verdict = listener(given);
            match timeout {
                Some(timeout) => {
                    tokio::time::timeout(timeout, verdict).await.map_or(TaskOutcome::TimedOut, TaskOutcome::Listened)
                }
                None => TaskOutcome::Listened(verdict.await),
            }
        };
        let task = self.working.spawn(listening.instrument(span));
        self.in_hand.add_listener(task.id(), delivery, seeks, now);
    }

    fn worked(&mut self, ended: Result<(Id, TaskOutcome), JoinError>) {
        let (delivery, seeks) = self.in_hand.remove(ended.as_ref().map_or_else(JoinError::id, |(id, _)| *id));
        let worked = ended.map(|(_, worked)| worked).unwrap_or_else(|error| {
            warn_of(&delivery, format_args!("a listener panicked: {error}"));
            TaskOutcome::Listened(delivery.later(Next::Retry))
        });
        if self.feed.held().seeks() != seeks {
            // Ignore the result: a seek has discarded the message from the buffer while its task
            // was running.
            return;
        }
        match worked {
            TaskOutcome::Listened(Verdict::Consumed) => {
                self.shared.core.counters.consumed();
                self.feed.held().finish(delivery.queue_offset());
            }
            TaskOutcome::Listened(Verdict::Later) => self.failed(delivery.take_next(), delivery, seeks),
            TaskOutcome::TimedOut => {
                warn_of(&delivery, "a listener was cancelled because it ran longer than listener_timeout");
                delivery.take_next();
                self.failed(Next::GiveBack, delivery, seeks);
            }
            TaskOutcome::GivenBack(next, given) => self.given_back(&delivery, next, given),
        }
    }

    /// Handles a message that a listener did not consume: retries it locally or sends it back to
    /// the broker.
    fn failed(&mut self, next: Next, delivery: Delivery, seeks: u64) {
        let (config, counters, offset) = (&self.shared.config, &self.shared.core.counters, delivery.queue_offset());
        let leaves_at_once = match next {
            Next::Reject if config.mode == ConsumeMode::Broadcasting => {
                warn_of(&delivery, "a rejected message is dropped: the broadcasting mode has no dead letters");
                counters.rejected();
                return self.feed.held().finish(offset);
            }
            Next::Reject => true,
            Next::GiveBack => config.local_attempts_max().is_some(),
            Next::RetryAfter(delay) => config.local_attempts_max().is_some() && delay > config.retry_delay_max,
            Next::Retry => false,
            Next::Release => return self.feed.held().release(offset, Instant::now()),
        };
        if next != Next::Reject {
            counters.again();
        }
        let may_leave = !self.leaving && self.in_hand.give_backs() < GIVE_BACKS_MAX;
        if leaves_at_once || (may_leave && self.feed.held().is_to_give_back(offset)) {
            let giving = give_back(Arc::clone(&self.shared), delivery.clone(), next);
            let task = self.working.spawn(async move { TaskOutcome::GivenBack(next, giving.await) });
            self.in_hand.add_give_back(task.id(), delivery, seeks);
        } else {
            self.retry_locally(offset, next);
        }
    }

    fn retry_locally(&self, offset: i64, next: Next) {
        debug!(topic = self.queue.topic, queue = self.queue.queue_id, offset, "local retry scheduled");
        match next {
            Next::RetryAfter(delay) => self.feed.held().retry_at(offset, Instant::now() + delay),
            _ => self.feed.held().retry(offset, Instant::now()),
        }
    }

    fn given_back(&mut self, delivery: &Delivery, next: Next, given: Result<(), CallError>) {
        let (counters, offset) = (&self.shared.core.counters, delivery.queue_offset());
        match given {
            Ok(()) => {
                debug!(topic = self.queue.topic, queue = self.queue.queue_id, offset, ?next, "sent back to the broker");
                if next == Next::Reject {
                    counters.rejected();
                } else {
                    counters.given_back();
                }
                self.feed.held().finish(offset);
            }
            Err(error) => {
                warn_of(
                    delivery,
                    format_args!("a message could not be sent back to the broker and is retried locally: {error}"),
                );
                self.retry_locally(offset, next);
            }
        }
    }

    fn arm_lock(&mut self, now: Instant) {
        if self.locking.is_none() && self.lock.is_some_and(|lock| lock.ask_at() <= now) {
            self.locking = Some(Box::pin(lock::ask(Arc::clone(&self.shared), self.queue.clone())));
        }
    }

    /// Whether this member's lock on the queue has ended, so that another member may have it.
    fn lock_is_lost(&self) -> bool {
        self.lock.is_some_and(|lock| !lock.is_held(Instant::now()))
    }

    /// Returns when the queue's lock must next be renewed or checked for expiry.
    fn lock_at(&self) -> Option<Instant> {
        self.lock.map(|lock| {
            let ask_at = self.locking.is_none().then_some(lock.ask_at());
            ask_at.map_or(lock.valid_until(), |at| at.min(lock.valid_until()))
        })
    }

    fn locked(&mut self, (asked_at, granted): &Granted) {
        if let Err(error) = granted {
            let MessageQueue { topic, broker_name, queue_id } = &self.queue;
            warn!(topic, broker_name, queue = queue_id, %error, "the queue could not be locked");
        }
        if let Some(lock) = &mut self.lock {
            lock.answered(*asked_at, granted);
        }
    }

    /// Releases the queue and commits its offset, at which the next owner starts.
    ///
    /// Normally the commit follows once the listeners have finished. But if a queue without a lock
    /// moves, its next owner may start at once. The offset is then committed immediately, and again
    /// after a short wait for the listeners.
    async fn end(&mut self, how: Stop, mut stop: watch::Receiver<Stop>) {
        self.feed.stop_pulling();
        self.slot = None;
        self.leaving = true;
        if how == Stop::HandOver && self.lock.is_none() {
            let finish_by = self.shared.finish_by();
            self.feed.commit_last().await;
            self.await_work(&mut stop, Some(finish_by)).await;
            self.feed.commit_late().await;
            self.shared.before_hand_over(&self.queue).await;
            self.await_work(&mut stop, None).await;
            return self.cut_off().await;
        }
        self.await_work(&mut stop, None).await;
        self.cut_off().await;
        // If the queue's lock is lost, another member may be consuming, and a commit could move its
        // offset back.
        if !self.lock_is_lost() {
            self.feed.commit_last().await;
        }
        self.shared.before_hand_over(&self.queue).await;
        if !self.lock_is_lost() {
            self.unlock().await;
        }
    }

    /// Waits for running listeners and for messages being sent back to the broker, at most until
    /// `limit` or the end of a shutdown's grace period.
    async fn await_work(&mut self, stop: &mut watch::Receiver<Stop>, limit: Option<Instant>) {
        while !self.working.is_empty() {
            let now = Instant::now();
            let grace_ends = match *stop.borrow_and_update() {
                Stop::Shutdown(until) => Some(until),
                _ => None,
            };
            let until = grace_ends.into_iter().chain(limit).min().unwrap_or(now + FAR_AWAY);
            if until <= now {
                break;
            }
            let mut wake_at = self.in_hand.look(now).map_or(until, |at| at.min(until));
            if !self.lock_is_lost() {
                self.arm_lock(now);
                wake_at = self.lock_at().map_or(wake_at, |at| at.min(wake_at));
            }
            tokio::select! {
                Some(ended) = self.working.join_next_with_id() => self.worked(ended),
                granted = finished(&mut self.locking) => self.locked(&granted),
                () = tokio::time::sleep_until(wake_at) => {}
                changed = stop.changed() => if changed.is_err() { break },
            }
        }
        while let Some(ended) = self.working.try_join_next_with_id() {
            self.worked(ended);
        }
    }

    async fn cut_off(&mut self) {
        if !self.working.is_empty() {
            let MessageQueue { topic, queue_id, .. } = &self.queue;
            info!(topic, queue = queue_id, count = self.working.len(), "cancelling running listeners");
            self.working.shutdown().await;
        }
    }

    async fn unlock(&mut self) {
        if self.lock.is_none() {
            return;
        }
        match tokio::time::timeout(UNLOCK_MAX, lock::give_back(&self.shared, &self.queue)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => debug!(%error, "could not release a queue lock, it will expire"),
            Err(_) => debug!("releasing a queue lock timed out, it will expire"),
        }
    }
}
