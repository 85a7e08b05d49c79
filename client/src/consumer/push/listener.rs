//! The listener of a push consumer, and the verdict that it returns.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use crate::consumer::delivery::Delivery;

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

/// A listener's result for one message. [`Delivery::reject`] and [`Delivery::retry_after`] provide
/// two further outcomes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub enum Verdict {
    /// The message was processed successfully.
    Consumed,
    /// The message must be retried later. This member first retries it locally, with a delay that
    /// doubles from [`retry_delay_min`](crate::PushConsumerConfig::retry_delay_min) to
    /// [`retry_delay_max`](crate::PushConsumerConfig::retry_delay_max). After
    /// [`local_attempts`](crate::PushConsumerConfig::local_attempts), it sends the message back to
    /// the broker. The broker redelivers it to any member of the group, after 10 s, 30 s, 1 min and
    /// so on up to 2 h. After [`max_attempts`](crate::PushConsumerConfig::max_attempts), the
    /// message goes to the group's dead-letter queue. If sending it back fails, local retries
    /// continue until that succeeds.
    ///
    /// Other messages of the queue are delivered meanwhile. But while this member keeps the
    /// message, the committed offset cannot pass it, and prefetching stops
    /// [`span_max`](crate::PushConsumerConfig::span_max) offsets ahead of it.
    ///
    /// [Ordered](crate::PushConsumerConfig::ordered) and broadcasting consumers never send a
    /// message back: they retry it locally without limit. To give up after a number of
    /// [`attempts`](Delivery::attempt), their listener returns [`Delivery::reject`].
    Later,
}
