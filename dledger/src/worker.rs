//! A thread that serves one group from a queue, and hands its part of the group back at the end.

use std::io;
use std::thread::{Builder, JoinHandle};

use crate::background::AbortOnPanic;
use crate::queue::QueueSender;

/// A running thread that takes `Request`s and owns a `Part`. Dropping it ends the thread too.
pub(crate) struct Worker<Request, Part> {
    requests: QueueSender<Request>,
    thread: Option<JoinHandle<Part>>,
}

impl<Request, Part: Send + 'static> Worker<Request, Part> {
    /// Starts the thread. `run` must return once the queue of `requests` is closed and empty.
    pub(crate) fn start(
        name: &str,
        requests: QueueSender<Request>,
        run: impl FnOnce() -> Part + Send + 'static,
    ) -> io::Result<Self> {
        let thread = Builder::new().name(name.to_owned()).spawn(move || {
            let _guard = AbortOnPanic;
            run()
        })?;
        Ok(Worker { requests, thread: Some(thread) })
    }

    /// Waits until the queued requests are done, and returns the thread's part.
    pub(crate) fn finish(mut self) -> Part {
        self.end().expect("only this call and the drop end the thread")
    }
}

impl<Request, Part> Worker<Request, Part> {
    fn end(&mut self) -> Option<Part> {
        self.requests.close();
        self.thread.take().map(|thread| thread.join().expect("a panic ends the process"))
    }
}

impl<Request, Part> Drop for Worker<Request, Part> {
    fn drop(&mut self) {
        self.end();
    }
}
