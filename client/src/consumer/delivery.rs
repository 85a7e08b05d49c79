//! A message with the queue that it came from, and a listener's verdict on the message.

use std::ops::Deref;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use ledgermq_protocol::json::object_map::MessageQueue;

use crate::message::ReceivedMessage;

/// The longest delay that brokers support for a message that is sent back for retry.
const DELAY_MAX: Duration = Duration::from_secs(2 * 3600);

/// A message and its queue, as a listener, a poll or a stream receives it. Dereferences to
/// [`ReceivedMessage`].
#[derive(Debug, Clone)]
pub struct Delivery {
    pub(super) queue: Arc<MessageQueue>,
    pub(super) parcel: Arc<Parcel>,
    pub(super) attempt: u32,
}

/// The message and its retry choice, which all clones of a `Delivery` share.
#[derive(Debug)]
pub(super) struct Parcel {
    pub(super) message: ReceivedMessage,
    /// How to retry the message if the listener returns `Verdict::Later`. It is stored here because
    /// [`Verdict`] is released API and cannot get new variants. The mutex is the standard
    /// library's, because that keeps `Delivery` unwind safe.
    next: Mutex<Next>,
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

/// How a message that was not consumed is handled.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Next {
    /// Retry the message in the normal way, as described for [`Verdict::Later`].
    #[default]
    Retry,
    /// Retry the message after this delay.
    RetryAfter(Duration),
    /// Send the message back to the broker without further local attempts.
    GiveBack,
    /// Send the message to the dead-letter queue.
    Reject,
    /// Retry without counting this attempt, because the message was not processed.
    Release,
}

impl Parcel {
    pub(super) fn new(message: ReceivedMessage) -> Arc<Self> {
        Arc::new(Self { message, next: Mutex::default() })
    }
}

impl Delivery {
    /// Creates the delivery for the first attempt at a message.
    pub(super) fn first(queue: Arc<MessageQueue>, message: ReceivedMessage) -> Self {
        Self { queue, parcel: Parcel::new(message), attempt: 1 }
    }

    /// Returns the queue that the message was pulled from. For a message that was sent back for
    /// retry, this is a queue of the group's retry topic, while [`topic`](ReceivedMessage::topic)
    /// is the original topic.
    pub fn message_queue(&self) -> &MessageQueue {
        &self.queue
    }

    /// Returns how many times the message has been passed to a listener, including this time. The
    /// first attempt is 1, and polled messages always report 1.
    ///
    /// The count continues after the message is sent back to the broker, even on another member.
    /// This needs the same [`local_attempts`](crate::PushConsumerConfig::local_attempts) on all
    /// members. The count restarts at 1 if the queue moves to another member during the local
    /// attempts.
    pub fn attempt(&self) -> u32 {
        self.attempt
    }

    /// Returns the verdict for a message that can never succeed: `return message.reject()`. The
    /// message goes to the group's dead-letter queue immediately, and its queue continues, even an
    /// ordered one. If the broker does not accept the message, the listener gets it again.
    /// Broadcasting mode has no dead-letter queue: the message is dropped, with a warning in the
    /// log.
    ///
    /// The call has an effect only if a push consumer's listener returns the resulting verdict.
    /// That verdict equals [`Verdict::Later`].
    pub fn reject(&self) -> Verdict {
        self.later(Next::Reject)
    }

    /// Returns [`Verdict::Later`] with a custom delay of at most 2 h:
    /// `return message.retry_after(delay)`.
    ///
    /// A delay above [`retry_delay_max`](crate::PushConsumerConfig::retry_delay_max) sends the
    /// message back to the broker immediately, and the remaining
    /// [`local_attempts`](crate::PushConsumerConfig::local_attempts) count as used. The broker
    /// rounds the delay up to the next [delay level](crate::Message::with_delay_level). Ordered and
    /// broadcasting consumers always keep the message locally.
    ///
    /// This call has an effect only if a push consumer's listener returns the resulting verdict.
    pub fn retry_after(&self, delay: Duration) -> Verdict {
        self.later(Next::RetryAfter(delay.min(DELAY_MAX)))
    }

    pub(super) fn later(&self, next: Next) -> Verdict {
        *self.parcel.next.lock().unwrap_or_else(PoisonError::into_inner) = next;
        Verdict::Later
    }

    /// Returns how the listener asked for the message to be retried, and resets that to the default
    /// for the next attempt.
    pub(super) fn take_next(&self) -> Next {
        std::mem::take(&mut *self.parcel.next.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Deref for Delivery {
    type Target = ReceivedMessage;

    fn deref(&self) -> &ReceivedMessage {
        &self.parcel.message
    }
}
