//! The clock of these tests, which does not count the time that a busy machine takes from them.
//!
//! Client, fakes and test share one thread. Tokio's clock is paused there, and a task of that thread moves it in small steps. So a stall
//! of any length costs a step or two, and ends no time-out. Tests measure with [`tokio::time::Instant`].

use std::cell::RefCell;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::mpsc;

const STEP: Duration = Duration::from_millis(2);

thread_local! {
    /// Alive as long as the runtime whose clock was taken over. A thread may run one test after the other.
    static TAKEN: RefCell<Weak<()>> = const { RefCell::new(Weak::new()) };
}

/// Takes the clock of this runtime over, unless that was done before.
pub(super) fn take_over() {
    if TAKEN.with_borrow(Weak::strong_count) > 0 {
        return;
    }
    let taken = Arc::new(());
    TAKEN.set(Arc::downgrade(&taken));
    tokio::time::pause();
    let (step, mut steps) = mpsc::channel(1);
    // A blocking task also keeps a paused clock from jumping to the next timer while bytes are on their way.
    tokio::task::spawn_blocking(move || {
        while step.blocking_send(()).is_ok() {
            std::thread::sleep(STEP);
        }
    });
    tokio::spawn(async move {
        let _taken = taken;
        while steps.recv().await.is_some() {
            tokio::time::advance(STEP).await;
        }
    });
}
