//! The listener of a push consumer.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use crate::consumer::delivery::{Delivery, Verdict};

/// The future of one listener call.
type Listening = Pin<Box<dyn Future<Output = Verdict> + Send>>;

/// A type-erased listener.
pub(super) type Listener = Arc<dyn Fn(Delivery) -> Listening + Send + Sync>;

/// Erases the type of the caller's listener.
pub(super) fn boxed<F, Fut>(listener: F) -> Listener
where
    F: Fn(Delivery) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Verdict> + Send + 'static,
{
    Arc::new(move |delivery| -> Listening { Box::pin(listener(delivery)) })
}
