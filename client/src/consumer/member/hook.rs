//! The application's callback for a queue that its group member releases.

use std::fmt;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;

use ledgermq_protocol::json::object_map::MessageQueue;

type Call = dyn Fn(MessageQueue) -> Pin<Box<dyn Future<Output = ()> + Send>> + Send + Sync;

/// A callback that runs before a queue moves to another member. Two hooks are equal if one is a
/// clone of the other.
// `AssertUnwindSafe` lets configs that contain a hook stay unwind safe. That is sound, because a
// panic in the hook ends only the hook's own task.
pub struct HandOverHook(AssertUnwindSafe<Arc<Call>>);

impl HandOverHook {
    /// Creates a hook from an async function, which receives the queue being released.
    pub fn new<F, Fut>(hook: F) -> Self
    where
        F: Fn(MessageQueue) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = ()> + Send + 'static,
    {
        let call: Arc<Call> = Arc::new(move |queue| Box::pin(hook(queue)));
        Self(AssertUnwindSafe(call))
    }

    /// Runs the hook for a queue that is being released.
    pub(super) async fn call(self, queue: MessageQueue) {
        (self.0.0)(queue).await;
    }
}

impl Clone for HandOverHook {
    fn clone(&self) -> Self {
        Self(AssertUnwindSafe(Arc::clone(&self.0.0)))
    }
}

impl PartialEq for HandOverHook {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0.0, &other.0.0)
    }
}

impl Eq for HandOverHook {}

impl fmt::Debug for HandOverHook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("HandOverHook")
    }
}
