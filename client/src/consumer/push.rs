//! Push consumer: a [member](super::member) of a group that hands every message of its queues to a
//! listener at least once.
//!
//! ```text
//! dispatch, one task per queue:  feed --> listener -- failed too often --> give_back --> broker, which redelivers it
//! ```

mod dispatch;
mod give_back;
mod in_hand;
mod listener;
mod lock;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use ledgermq_protocol::heartbeat::ConsumeType;
use ledgermq_protocol::json::object_map::MessageQueue;
use tokio::sync::{Semaphore, watch};

use self::dispatch::Dispatch;
use self::listener::Listener;
use super::delivery::{Delivery, Verdict};
use super::member::Member;
use super::member::config::PushConsumerConfig;
use crate::core::Core;
use crate::error::{CallError, ConfigError};

/// A group member that passes messages to a listener. It runs until it is shut down or its last
/// clone is dropped.
///
/// Every message of the subscribed topics is passed to a listener of the group at least once. It is
/// redelivered when a listener returns [`Verdict::Later`] or panics, when a member of the group
/// dies, and when queues move between members. A message that keeps failing ends up in the group's
/// dead-letter queue.
///
/// Dropping the last clone stops the consumer in the background, like [`Self::shutdown`] with no
/// grace period.
#[derive(Debug, Clone)]
pub struct PushConsumer {
    running: Arc<Running>,
}

#[derive(Debug)]
struct Running {
    member: Member,
    paused: watch::Sender<bool>,
}

/// The listener and its limits, which all queue tasks of one push consumer share.
struct Listening {
    listener: Listener,
    /// Limits the number of concurrent listener calls: each running call holds one permit.
    slots: Arc<Semaphore>,
    /// Whether the consumer is paused.
    paused: watch::Receiver<bool>,
}

impl PushConsumer {
    pub(crate) fn start<F, Fut>(core: Arc<Core>, config: PushConsumerConfig, listener: F) -> Result<Self, ConfigError>
    where
        F: Fn(Delivery) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Verdict> + Send + 'static,
    {
        let (paused, is_paused) = watch::channel(false);
        let slots = Arc::new(Semaphore::new(config.concurrency));
        let listening = Arc::new(Listening { listener: listener::boxed(listener), slots, paused: is_paused });
        let member = Member::join(core, config, ConsumeType::Passively, |shared| {
            let shared = Arc::clone(shared);
            Box::new(move |taken, stop| {
                Box::pin(Dispatch::new(Arc::clone(&shared), Arc::clone(&listening), taken).run(stop))
            })
        })?;
        Ok(Self { running: Arc::new(Running { member, paused }) })
    }

    /// Returns a watch of the queues currently assigned to this member, sorted. The receiver
    /// reports an error once the consumer has stopped.
    pub fn assignment(&self) -> watch::Receiver<Vec<MessageQueue>> {
        self.running.member.assignment()
    }

    /// Returns a watch of the latest [access denial](CallError::is_denied) of this member's
    /// requests. It holds `None` until the first one. A denied member logs an error and asks again
    /// every 10 s, so it starts to consume once its user is granted the right. To end the program
    /// instead:
    ///
    /// ```no_run
    /// # async fn example(consumer: ledgermq_client::PushConsumer) -> Result<(), Box<dyn std::error::Error>> {
    /// let mut denial = consumer.denial();
    /// tokio::select! {
    ///     signal = tokio::signal::ctrl_c() => Ok(signal?),
    ///     Ok(denied) = denial.wait_for(Option::is_some) => Err(denied.clone().expect("it is some").into()),
    /// }
    /// # }
    /// ```
    pub fn denial(&self) -> watch::Receiver<Option<CallError>> {
        self.running.member.shared().denials.watch()
    }

    /// Stops pulling and starts no further listener until [`Self::resume`]. Use it while a resource
    /// that the listener needs is unavailable. Returns immediately; running listeners finish, and
    /// offsets are still committed. The member keeps its queues, so no other member consumes them.
    /// For a long pause, shut the consumer down instead.
    pub fn pause(&self) {
        self.running.paused.send_replace(true);
    }

    /// Ends [`Self::pause`].
    pub fn resume(&self) {
        self.running.paused.send_replace(false);
    }

    /// Whether the consumer is paused.
    pub fn is_paused(&self) -> bool {
        *self.running.paused.borrow()
    }

    /// Shuts down gracefully: stops pulling, waits at most `grace` for running listeners, commits
    /// the offsets and leaves the group. Returns once all tasks have ended. Prefetched messages
    /// that no listener has received are left for the next member. A listener that exceeds `grace`
    /// is cancelled at its next `await`, and its message is redelivered. A listener that blocks its
    /// thread cannot be cancelled, so the call waits for it: see
    /// [`Client::push_consumer`](crate::Client::push_consumer).
    ///
    /// Cancel safe: the shutdown continues if this future is dropped. A second call waits for the
    /// same shutdown, and the earlier deadline applies.
    pub async fn shutdown(&self, grace: Duration) {
        self.running.member.shutdown(grace).await;
    }
}
