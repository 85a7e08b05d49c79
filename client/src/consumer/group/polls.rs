//! The buffered queues of a group consumer. One task per queue fills the buffer, and polls take
//! messages from it.
//!
//! ```text
//! feed, one task a queue --> process queue <-- polls, seeks, commits of the caller
//! ```
//! Polled messages stay in the process queue until the next poll starts, so an automatic commit
//! never passes them.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use ledgermq_protocol::json::object_map::MessageQueue;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::consumer::delivery::Delivery;
use crate::consumer::member::{Feed, ProcessQueue, Shared, Stop, Taken, stopped};

/// The sleep time of a queue's task when it has no timer to wait for.
const FAR_AWAY: Duration = Duration::from_secs(3600);

/// State shared by the caller's polls and the queues' tasks.
#[derive(Debug, Default)]
pub(super) struct Polls {
    buffers: Mutex<QueueBuffers>,
    /// Wakes a waiting poll when messages may be available.
    arrived: Notify,
}

#[derive(Debug, Default)]
struct QueueBuffers {
    by_queue: BTreeMap<MessageQueue, QueueBuffer>,
    /// Queues that polls skip, whether or not they are currently assigned.
    paused: HashSet<MessageQueue>,
    /// Index of the queue that the next poll reads first.
    turn: usize,
}

/// The buffer of one queue. Lock order: first `Polls::buffers`, then `held`.
#[derive(Debug, Clone)]
struct QueueBuffer {
    held: Arc<Mutex<ProcessQueue>>,
    /// Wakes the task that fills this queue's buffer.
    changed: Arc<Notify>,
    /// Whether the queue is moving to another member. Messages that were already polled can still
    /// be finished.
    leaving: bool,
}

impl Polls {
    /// Takes up to `max` buffered messages, in order within each queue. Each call starts at the
    /// next queue in rotation.
    pub(super) fn take(&self, max: usize) -> Vec<Delivery> {
        let mut buffers = self.buffers.lock();
        let QueueBuffers { by_queue, paused, turn } = &mut *buffers;
        let first = *turn % by_queue.len().max(1);
        let in_turn = by_queue.iter().skip(first).chain(by_queue.iter().take(first));
        let now = Instant::now();
        let mut taken = Vec::new();
        for (_, buffer) in in_turn.filter(|(queue, buffer)| !buffer.leaving && !paused.contains(*queue)) {
            let mut held = buffer.held.lock();
            taken.extend(std::iter::from_fn(|| held.start(now)).take(max - taken.len()));
        }
        if !taken.is_empty() {
            *turn = first + 1;
        }
        taken
    }

    /// Waits until messages may be available. Cancel safe.
    pub(super) async fn arrived(&self) {
        self.arrived.notified().await;
    }

    /// Marks all polled messages as consumed.
    pub(super) fn finish_given(&self) {
        for buffer in self.buffers.lock().by_queue.values() {
            if buffer.held.lock().finish_given() {
                buffer.changed.notify_one();
            }
        }
    }

    /// Returns the offset to commit for each queue whose offset has changed.
    pub(super) fn to_commit(&self) -> Vec<(MessageQueue, i64)> {
        let buffers = self.buffers.lock();
        let each = buffers.by_queue.iter().filter_map(|(queue, buffer)| Some((queue, buffer.held.lock().to_commit()?)));
        each.map(|(queue, offset)| (queue.clone(), offset)).collect()
    }

    /// Records that an offset was committed.
    pub(super) fn committed(&self, queue: &MessageQueue, offset: i64) {
        if let Some(buffer) = self.buffers.lock().by_queue.get(queue) {
            buffer.held.lock().committed(offset);
        }
    }

    /// Makes polls of a queue continue at `offset`. Returns `false` if the queue is not assigned or
    /// is moving to another member.
    pub(super) fn seek(&self, queue: &MessageQueue, offset: i64) -> bool {
        let buffers = self.buffers.lock();
        let Some(buffer) = buffers.by_queue.get(queue).filter(|buffer| !buffer.leaving) else { return false };
        buffer.held.lock().seek(offset);
        buffer.changed.notify_one();
        true
    }

    /// Pauses or resumes polling of these queues.
    pub(super) fn pause(&self, queues: &[MessageQueue], pause: bool) {
        let mut buffers = self.buffers.lock();
        for queue in queues {
            if pause {
                buffers.paused.insert(queue.clone());
            } else {
                buffers.paused.remove(queue);
            }
            if let Some(buffer) = buffers.by_queue.get(queue) {
                buffer.changed.notify_one();
            }
        }
        drop(buffers);
        self.arrived.notify_one();
    }

    fn is_paused(&self, queue: &MessageQueue) -> bool {
        self.buffers.lock().paused.contains(queue)
    }

    /// Runs the task of one queue: keeps its buffer filled until the queue is released. Commits its
    /// offset if `auto_commit` is set.
    pub(super) async fn keep_filled(
        self: Arc<Self>,
        shared: Arc<Shared>,
        taken: Taken,
        auto_commit: bool,
        mut stop: watch::Receiver<Stop>,
    ) {
        let queue = taken.queue.clone();
        let mut feed = Feed::new(Arc::clone(&shared), taken, auto_commit);
        let changed = Arc::new(Notify::new());
        let buffer = QueueBuffer { held: feed.share(), changed: Arc::clone(&changed), leaving: false };
        // Register the queue for polls first, so that the application can seek in it before the
        // group's committed offset has been fetched.
        let registration = Registration::new(&self, &queue, buffer);
        loop {
            let has_begun = feed.held().has_begun();
            if !has_begun {
                tokio::select! {
                    _ = feed.begin() => continue,
                    _ = stopped(&mut stop) => break,
                }
            }
            let now = Instant::now();
            let wake_at = feed.arm(now, self.is_paused(&queue)).unwrap_or(now + FAR_AWAY);
            tokio::select! {
                biased;
                _ = stopped(&mut stop) => break,
                () = changed.notified() => {}
                () = feed.progress() => self.arrived.notify_one(),
                () = tokio::time::sleep_until(wake_at) => {}
            }
        }
        // Stop polls of this queue: the next member starts at the committed offset.
        registration.leave();
        let finish_by = shared.finish_by();
        feed.stop_pulling();
        feed.commit_last().await;
        while *stop.borrow_and_update() == Stop::HandOver && feed.held().has_given() {
            tokio::select! {
                () = changed.notified() => {}
                Ok(()) = stop.changed() => {}
                () = tokio::time::sleep_until(finish_by) => break,
            }
        }
        drop(registration);
        feed.commit_late().await;
        if feed.held().has_begun() {
            shared.before_hand_over(&queue).await;
        }
    }
}

/// Guard that keeps a queue registered for polls until it is dropped.
struct Registration<'a> {
    polls: &'a Polls,
    queue: &'a MessageQueue,
    held: Arc<Mutex<ProcessQueue>>,
}

impl<'a> Registration<'a> {
    fn new(polls: &'a Polls, queue: &'a MessageQueue, buffer: QueueBuffer) -> Self {
        let held = Arc::clone(&buffer.held);
        polls.buffers.lock().by_queue.insert(queue.clone(), buffer);
        Self { polls, queue, held }
    }

    /// Stops polls from taking further messages of this queue.
    fn leave(&self) {
        let mut buffers = self.polls.buffers.lock();
        if let Some(buffer) =
            buffers.by_queue.get_mut(self.queue).filter(|buffer| Arc::ptr_eq(&buffer.held, &self.held))
        {
            buffer.leaving = true;
        }
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        let mut buffers = self.polls.buffers.lock();
        // Remove only this task's own buffer: the queue may have been assigned again meanwhile, and
        // belong to a newer task.
        if buffers.by_queue.get(self.queue).is_some_and(|buffer| Arc::ptr_eq(&buffer.held, &self.held)) {
            buffers.by_queue.remove(self.queue);
        }
    }
}
