//! A queue from the raft loop to a group's log-io or apply thread.
//!
//! The receiver sleeps at once when the queue is empty, and is woken only while it sleeps. Common
//! channel crates spin and yield first, which causes needless context switches when threads
//! outnumber processors. The queue has no count limit, because it must never block the loop. The
//! groups' limits on unwritten and unapplied bytes bound it.

use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Creates a queue and returns its two ends.
pub(crate) fn queue<T>() -> (QueueSender<T>, QueueReceiver<T>) {
    let state = State { items: VecDeque::new(), asleep: false, is_closed: false, received: true };
    let shared = Arc::new(Shared { state: Mutex::new(state), arrived: Condvar::new() });
    (QueueSender(Arc::clone(&shared)), QueueReceiver(shared))
}

struct Shared<T> {
    state: Mutex<State<T>>,
    arrived: Condvar,
}

struct State<T> {
    items: VecDeque<T>,
    /// Whether the receiver waits to be woken.
    asleep: bool,
    /// Whether the receiver is to end once it has taken the queued items.
    is_closed: bool,
    /// Whether the receiver still exists.
    received: bool,
}

impl<T> Shared<T> {
    /// Locks the state, ignoring poisoning: no code here can panic in the middle of an update.
    fn lock(&self) -> MutexGuard<'_, State<T>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wake(&self, mut state: MutexGuard<'_, State<T>>) {
        let asleep = std::mem::take(&mut state.asleep);
        drop(state);
        if asleep {
            self.arrived.notify_one();
        }
    }
}

/// The sending end of the queue.
pub(crate) struct QueueSender<T>(Arc<Shared<T>>);

impl<T> QueueSender<T> {
    /// Queues an item and wakes the receiver. Returns the item if the queue is closed or the
    /// receiver is gone.
    pub(crate) fn send(&self, item: T) -> Result<(), T> {
        self.put(item)?;
        self.wake();
        Ok(())
    }

    /// Like [`QueueSender::send`], but leaves the receiver asleep until [`QueueSender::wake`].
    pub(crate) fn put(&self, item: T) -> Result<(), T> {
        let mut state = self.0.lock();
        if state.is_closed || !state.received {
            return Err(item);
        }
        state.items.push_back(item);
        Ok(())
    }

    /// Wakes the receiver, if it sleeps.
    pub(crate) fn wake(&self) {
        self.0.wake(self.0.lock());
    }

    /// Refuses further items from all senders. The receiver still gets the queued ones.
    pub(crate) fn close(&self) {
        let mut state = self.0.lock();
        state.is_closed = true;
        self.0.wake(state);
    }
}

impl<T> Clone for QueueSender<T> {
    fn clone(&self) -> Self {
        QueueSender(Arc::clone(&self.0))
    }
}

/// Why nothing was received.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RecvError {
    /// Nothing was received from the queue before the timeout expired.
    Late,
    /// The queue is empty and closed.
    Ended,
}

/// The receiving end of the queue.
pub(crate) struct QueueReceiver<T>(Arc<Shared<T>>);

impl<T> QueueReceiver<T> {
    /// Takes the first item, waiting up to `timeout` for one, or indefinitely with `None`.
    pub(crate) fn recv(&self, timeout: Option<Duration>) -> Result<T, RecvError> {
        let deadline = timeout.map(|timeout| Instant::now() + timeout);
        let mut state = self.0.lock();
        loop {
            if let Some(item) = state.items.pop_front() {
                state.asleep = false;
                return Ok(item);
            }
            if state.is_closed {
                return Err(RecvError::Ended);
            }
            let left = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
            if left == Some(Duration::ZERO) {
                state.asleep = false;
                return Err(RecvError::Late);
            }
            state.asleep = true;
            state = match left {
                None => self.0.arrived.wait(state).unwrap_or_else(PoisonError::into_inner),
                Some(left) => self.0.arrived.wait_timeout(state, left).unwrap_or_else(PoisonError::into_inner).0,
            };
        }
    }

    /// Takes the first item, if any, without waiting.
    pub(crate) fn try_recv(&self) -> Option<T> {
        self.0.lock().items.pop_front()
    }
}

impl<T> Drop for QueueReceiver<T> {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.received = false;
        state.items.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All items must arrive in order, whether the sender is faster or slower than the receiver.
    #[test]
    fn what_is_sent_arrives_in_order() {
        let (sender, receiver) = queue();
        let thread = std::thread::spawn(move || {
            let mut got = Vec::new();
            while let Ok(item) = receiver.recv(None) {
                got.push(item);
                got.extend(std::iter::from_fn(|| receiver.try_recv()));
            }
            got
        });
        for n in 0..100_000u32 {
            sender.send(n).unwrap();
            if n % 100 == 0 {
                std::thread::yield_now();
            }
        }
        sender.close();
        assert_eq!(thread.join().unwrap(), (0..100_000).collect::<Vec<_>>());
    }

    /// An item queued without a wake-up must be received at the next wake-up, before later items.
    #[test]
    fn what_is_put_waits_for_a_wake() {
        let (sender, receiver) = queue();
        let thread = std::thread::spawn(move || [receiver.recv(None), receiver.recv(None)]);
        sender.put(1).unwrap();
        sender.send(2).unwrap();
        assert_eq!(thread.join().unwrap(), [Ok(1), Ok(2)]);
    }

    /// A waiting receiver must notice that the queue is closed, and a sender that the receiver is
    /// gone.
    #[test]
    fn an_end_that_is_gone_is_noticed() {
        let (sender, receiver) = queue::<u32>();
        assert_eq!(receiver.recv(Some(Duration::from_millis(1))), Err(RecvError::Late));
        let thread = std::thread::spawn(move || receiver.recv(None));
        sender.close();
        assert_eq!(sender.send(1), Err(1));
        assert_eq!(thread.join().unwrap(), Err(RecvError::Ended));
        let (sender, receiver) = queue();
        drop(receiver);
        assert_eq!(sender.send(1), Err(1));
    }
}
