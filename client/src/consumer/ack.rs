//! Ack consumer: the caller receives messages one by one, and acknowledges each later, from any
//! task.
//!
//! An ack consumer is a push consumer whose listener forwards the message and waits for the caller
//! to acknowledge or reject it. Limits, retries, moves of queues between members and metrics
//! therefore work as for push consumers.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};

use super::delivery::{Delivery, Next, Verdict};
use super::member::config::PushConsumerConfig;
use super::push::PushConsumer;
use crate::core::Core;
use crate::error::ConfigError;

/// A message for the caller, and the channel on which the caller reports whether it was consumed.
type Offer = (Delivery, oneshot::Sender<Verdict>);

/// A group member whose caller acknowledges each message explicitly. It runs until it is shut down
/// or dropped. Created by [`Client::ack_consumer`](crate::Client::ack_consumer).
///
/// The config's limits for listeners apply to unacknowledged messages.
/// [`PushConsumerConfig::concurrency`] and [`PushConsumerConfig::concurrency_per_queue`] limit
/// their number. [`PushConsumerConfig::listener_timeout`] limits the time until the caller
/// acknowledges, retries, rejects or releases a message. That time includes the wait before
/// [`Self::next`] returns the message.
///
/// ```no_run
/// # use ledgermq_client::{Client, ConfigError, Delivery, PushConsumerConfig};
/// # async fn bill(order: &Delivery) -> bool { true }
/// # async fn example(client: Client) -> Result<(), ConfigError> {
/// let mut consumer = client.ack_consumer(PushConsumerConfig::new("billing").with_subscription("OrderTopic", "*"))?;
/// while let Some(message) = consumer.next().await {
///     tokio::spawn(async move { if bill(&message).await { message.ack() } else { message.retry() } });
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct AckConsumer {
    consumer: PushConsumer,
    offers: mpsc::Receiver<Offer>,
}

/// A message that is not acknowledged yet. Dereferences to [`Delivery`]. Dropping it has the effect
/// of [`Self::retry`].
///
/// Its methods return immediately, and the offset is committed in the background. They have no
/// effect after a timeout, after the queue has moved to another member, or after the consumer's
/// shutdown. The message is then redelivered.
#[derive(Debug)]
#[must_use = "a message that is not acknowledged is redelivered"]
pub struct Unacked {
    delivery: Delivery,
    verdict: Option<oneshot::Sender<Verdict>>,
}

impl AckConsumer {
    pub(crate) fn start(core: Arc<Core>, config: PushConsumerConfig) -> Result<Self, ConfigError> {
        let (offer, offers) = mpsc::channel(1);
        let listener = move |delivery: Delivery| {
            let offer = offer.clone();
            async move {
                let (answer, verdict) = oneshot::channel();
                // If the application never receives this message, `answer` is dropped. The message
                // is then redelivered without counting the attempt.
                let _ = offer.send((delivery.clone(), answer)).await;
                verdict.await.unwrap_or_else(|_| delivery.later(Next::Release))
            }
        };
        Ok(Self { consumer: PushConsumer::start(core, config, listener)?, offers })
    }

    /// Waits for the next message. Returns `None` when the consumer has stopped. Cancel safe: no
    /// message is lost when this future is dropped.
    pub async fn next(&mut self) -> Option<Unacked> {
        loop {
            let (delivery, verdict) = self.offers.recv().await?;
            if !verdict.is_closed() {
                return Some(Unacked { delivery, verdict: Some(verdict) });
            }
        }
    }

    /// Returns the underlying push consumer, to pause it or to watch its assigned queues and its
    /// access denials.
    pub fn push_consumer(&self) -> &PushConsumer {
        &self.consumer
    }

    /// Shuts down like [`PushConsumer::shutdown`]. Waits at most `grace` for the verdicts on
    /// messages that the caller has already taken. Dropping this future stops the consumer without
    /// waiting for them.
    pub async fn shutdown(mut self, grace: Duration) {
        self.offers.close();
        while self.offers.recv().await.is_some() {}
        self.consumer.shutdown(grace).await;
    }
}

impl Unacked {
    /// Acknowledges the message as consumed.
    pub fn ack(mut self) {
        self.answer(|_| Verdict::Consumed);
    }

    /// Requests redelivery of the message, like [`Verdict::Later`].
    pub fn retry(mut self) {
        self.answer(|_| Verdict::Later);
    }

    /// Has the message redelivered after `delay`, like [`Delivery::retry_after`].
    pub fn retry_after(mut self, delay: Duration) {
        self.answer(|delivery| delivery.retry_after(delay));
    }

    /// Sends the message to the dead-letter queue, like [`Delivery::reject`].
    pub fn reject(mut self) {
        self.answer(Delivery::reject);
    }

    /// Has the message redelivered without counting this attempt. Use it when the caller currently
    /// cannot process any message.
    pub fn release(mut self) {
        self.answer(|delivery| delivery.later(Next::Release));
    }

    fn answer(&mut self, verdict: impl FnOnce(&Delivery) -> Verdict) {
        // Ignore a verdict for which the consumer no longer waits. If it were recorded on the
        // message, it would affect the message's next attempt.
        if let Some(sender) = self.verdict.take().filter(|sender| !sender.is_closed()) {
            let _ = sender.send(verdict(&self.delivery));
        }
    }
}

impl Drop for Unacked {
    fn drop(&mut self) {
        self.answer(|_| Verdict::Later);
    }
}

impl Deref for Unacked {
    type Target = Delivery;

    fn deref(&self) -> &Delivery {
        &self.delivery
    }
}
