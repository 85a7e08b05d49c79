//! Runs the futures of one connection's calls inside the connection's task.
//!
//! A task for each call would cost a spawn and two wake-ups of other threads. Here all calls that
//! were woken together finish in one turn, so their responses share one write.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::AcqRel;
use std::task::{Context, Poll, Wake, Waker};

use ledgermq_grpc::http2::StreamMap;
use parking_lot::Mutex;
use tokio::task::coop::unconstrained;

/// The future of one call.
pub(super) type CallFuture<'a> = Pin<Box<dyn Future<Output = ()> + Send + 'a>>;

/// The open calls of a connection, by the ids of their streams.
#[derive(Default)]
pub(super) struct OpenCalls<'a> {
    calls: StreamMap<(CallFuture<'a>, Arc<CallWaker>)>,
    woken: Arc<Mutex<Woken>>,
}

/// The calls that the next turn must poll.
#[derive(Default)]
struct Woken {
    ids: Vec<u32>,
    /// The connection's task, unless a call has woken it since its last turn.
    task: Option<Waker>,
}

struct CallWaker {
    id: u32,
    /// Whether [`Woken::ids`] contains the call, or the call has ended.
    is_marked: AtomicBool,
    woken: Arc<Mutex<Woken>>,
}

impl CallWaker {
    /// Adds the call to the next turn. Returns the task that must be woken for that turn.
    fn mark(&self) -> Option<Waker> {
        if self.is_marked.swap(true, AcqRel) {
            return None;
        }
        let mut woken = self.woken.lock();
        woken.ids.push(self.id);
        woken.task.take()
    }
}

impl Wake for CallWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if let Some(task) = self.mark() {
            task.wake();
        }
    }
}

impl<'a> OpenCalls<'a> {
    pub(super) fn len(&self) -> usize {
        self.calls.len()
    }

    /// Adds a call. The caller must call [`Self::poll`] before its task sleeps.
    pub(super) fn add(&mut self, id: u32, future: CallFuture<'a>) {
        let waker = Arc::new(CallWaker { id, is_marked: AtomicBool::new(false), woken: Arc::clone(&self.woken) });
        waker.mark();
        self.calls.push(id, (future, waker));
    }

    /// Lets [`Self::poll`] poll a call. The caller must call that method before its task sleeps.
    pub(super) fn mark(&mut self, id: u32) {
        if let Some((_, waker)) = self.calls.get_mut(id) {
            waker.mark();
        }
    }

    /// Drops the future of a call.
    pub(super) fn cancel(&mut self, id: u32) {
        if let Some((_future, waker)) = self.calls.remove(id) {
            waker.is_marked.swap(true, AcqRel);
        }
    }

    /// Polls each woken call once, in the order of the wake-ups. A call that panics ends alone, and
    /// `on_panic` gets its id.
    pub(super) fn poll(&mut self, context: &mut Context<'_>, on_panic: impl Fn(u32)) {
        let ids = {
            let mut woken = self.woken.lock();
            woken.task.get_or_insert_with(|| context.waker().clone());
            std::mem::take(&mut woken.ids)
        };
        for id in ids {
            let Some((future, waker)) = self.calls.get_mut(id) else { continue };
            waker.is_marked.swap(false, AcqRel);
            let waker = Waker::from(Arc::clone(waker));
            // The calls must not spend the task's share of tokio's operations, or none would remain
            // for writing their responses.
            let polling = || pin!(unconstrained(future.as_mut())).poll(&mut Context::from_waker(&waker));
            match catch_unwind(AssertUnwindSafe(polling)) {
                Ok(Poll::Pending) => continue,
                Ok(Poll::Ready(())) => {}
                Err(_) => on_panic(id),
            }
            self.cancel(id);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn calls_end_one_by_one_when_they_are_woken_or_cancelled_or_panic() {
        let (ended, mut open) = (&Mutex::new(Vec::new()), OpenCalls::default());
        let [first, second, third] = [1, 3, 5].map(|id| {
            let (sender, receiver) = oneshot::channel::<()>();
            open.add(
                id,
                Box::pin(async move {
                    receiver.await.expect("the test makes this call panic");
                    ended.lock().push(("finished", id));
                }),
            );
            sender
        });
        open.cancel(3);
        assert!(second.is_closed());
        tokio::spawn(async move {
            drop(third);
            first.send(()).unwrap();
        });
        poll_fn(|context| {
            open.poll(context, |id| ended.lock().push(("panicked", id)));
            if open.len() == 0 { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        assert_eq!(*ended.lock(), [("panicked", 5), ("finished", 1)]);
    }
}
