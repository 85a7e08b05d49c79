//! A member of a consumer group: the part that push consumers and group consumers have in common.
//! It shares the queues of its topics with the other members, and prefetches from its own queues.
//!
//! ```text
//! rebalance: assigns queues   <-- the group's members, routes, broker notifications
//!     |  starts and stops one task per queue
//!     v
//! feed: long poll --> process queue --> listener or poll
//!                          |
//!                          +--> committed offsets
//! ```
//! The consumer supplies each queue's task, which decides how the messages are processed.

mod allocation;
pub(super) mod config;
mod feed;
mod hand_over;
mod hook;
mod offsets;
mod process_queue;
mod rebalance;
pub(super) mod setters;

use std::collections::HashMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use ledgermq_protocol::heartbeat::{ConsumeType, ConsumerData};
use ledgermq_protocol::json::object_map::MessageQueue;
use ledgermq_protocol::names;
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use self::config::{ConsumeMode, PushConsumerConfig, Subscription};
use self::offsets::OffsetStore;
use self::rebalance::Rebalance;
use super::filter::Filter;
use super::pull::{PullConsumer, PullConsumerConfig};
use crate::clock::now_ms;
use crate::core::Core;
use crate::denial::Denials;
use crate::error::{CallError, ConfigError};
use crate::retry::WAIT_MAX;

pub(super) use self::feed::{Armed, Feed, finished};
pub use self::hook::HandOverHook;
pub(super) use self::process_queue::ProcessQueue;

/// State shared by the tasks of one member of a consumer group.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) core: Arc<Core>,
    /// The member's settings. Every kind of member uses the push consumer's config, which is a
    /// superset.
    pub(super) config: PushConsumerConfig,
    /// One pull consumer per topic, with that topic's filter.
    pullers: HashMap<String, PullConsumer>,
    offsets: OffsetStore,
    pub(super) denials: Arc<Denials>,
    /// Triggers a rebalance.
    wake: Arc<Notify>,
    /// Number of queues that are assigned to this group member.
    queue_count: AtomicUsize,
}

impl Shared {
    /// Returns one queue's share of the member's buffer limit. Equal shares keep a slow queue from
    /// starving the others.
    fn bytes_per_queue(&self) -> usize {
        self.config.buffer_bytes_total_max.div_ceil(self.queue_count.load(Ordering::Relaxed).max(1))
    }

    /// Commits a queue's offset.
    pub(super) async fn commit(&self, queue: &MessageQueue, offset: i64) -> Result<(), CallError> {
        self.offsets.keep(&self.pullers[&queue.topic], queue, offset).await
    }
}

/// A queue that was newly assigned to this member.
#[derive(Debug)]
pub(super) struct Taken {
    pub(super) queue: MessageQueue,
    /// The time at which this member took the queue over from a live member. This member must await
    /// that former owner's last commit. `None` if there is nothing to wait for.
    handed_over_at: Option<Instant>,
}

/// Creates the task that consumes one queue until the queue is released.
pub(super) type Consume =
    Box<dyn Fn(Taken, watch::Receiver<Stop>) -> Pin<Box<dyn Future<Output = ()> + Send>> + Send + Sync>;

/// Whether a queue's task must stop, and why.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stop {
    /// The queue's task keeps running, because the queue is still assigned to this consumer.
    No,
    /// The queue's task must stop, because the queue has moved to another member of the consumer
    /// group. Messages in progress may still be finished.
    HandOver,
    /// The queue's task must stop, because its lock on the queue is lost and another consumer may
    /// have the queue now.
    LockLost,
    /// The consumer is shutting down. Messages in progress must finish by the given time.
    Shutdown(Instant),
}

/// A consumer's membership in its group. Dropping it leaves the group in the background.
#[derive(Debug)]
pub(super) struct Member {
    shared: Arc<Shared>,
    /// The deadline for messages in progress, once a shutdown is requested.
    ending: watch::Sender<Option<Instant>>,
    /// The currently assigned queues. The sender is dropped when the consumer has stopped.
    assignment: watch::Receiver<Vec<MessageQueue>>,
}

impl Member {
    /// Joins the consumer group and starts consuming. `consume` returns the function that creates
    /// the task for each assigned queue.
    pub(super) fn join(
        core: Arc<Core>,
        config: PushConsumerConfig,
        consume_type: ConsumeType,
        consume: impl FnOnce(&Arc<Shared>) -> Consume,
    ) -> Result<Self, ConfigError> {
        config.validate()?;
        let runtime = Handle::try_current().map_err(|_| ConfigError::NoRuntime)?;
        let mut subscriptions = config.subscriptions.clone();
        if config.mode == ConsumeMode::Clustering && consume_type == ConsumeType::Passively {
            // Also subscribe to the group's retry topic, to which members send failed messages. All
            // members of a group must have the same subscriptions.
            subscriptions.push(Subscription { topic: names::retry_topic(&config.group), filter: Filter::all() });
        }
        let mut pullers = HashMap::new();
        let mut told = Vec::new();
        for subscription in subscriptions {
            told.push(subscription.filter.subscription(config::SUBSCRIPTIONS, &subscription.topic, now_ms())?);
            let pulls = PullConsumerConfig::new(&config.group)
                .with_filter(subscription.filter)
                .with_skip_damaged(config.skip_damaged);
            pullers.insert(subscription.topic, PullConsumer::new(Arc::clone(&core), pulls)?);
        }
        let data = ConsumerData {
            consume_from_where: config.start_at.on_the_wire(),
            consume_type,
            group_name: config.group.clone(),
            message_model: config.mode.on_the_wire(),
            subscription_data_set: told,
            ..ConsumerData::default()
        };
        let denials = Arc::new(Denials::new(&config.group));
        if !core.membership.join_consumer(data, Arc::clone(&denials)) {
            return Err(ConfigError::GroupInUse(config.group));
        }
        let wake = Arc::new(Notify::new());
        core.inbound.watch_group(&config.group, Arc::clone(&wake));
        let (offsets, queue_count) = (OffsetStore::new(config.mode), AtomicUsize::new(0));
        let shared = Arc::new(Shared { core, config, pullers, offsets, denials, wake, queue_count });
        let (ending, end) = watch::channel(None);
        let (assigned, assignment) = watch::channel(Vec::new());
        let consume = consume(&shared);
        runtime.spawn(Rebalance::new(Arc::clone(&shared), consume, assigned).run(end));
        Ok(Self { shared, ending, assignment })
    }

    /// Returns the state that the member's tasks share.
    pub(super) fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    /// Returns a watch of the currently assigned queues, sorted. The receiver reports an error once
    /// the consumer has stopped.
    pub(super) fn assignment(&self) -> watch::Receiver<Vec<MessageQueue>> {
        self.assignment.clone()
    }

    /// Shuts down, allowing `grace` for messages in progress, and returns once all tasks have
    /// ended. Cancel safe: the shutdown continues if the future is dropped.
    pub(super) async fn shutdown(&self, grace: Duration) {
        self.end(Instant::now() + grace.min(WAIT_MAX));
        let mut assignment = self.assignment();
        while assignment.changed().await.is_ok() {}
    }

    fn end(&self, until: Instant) {
        self.ending.send_if_modified(|ending| {
            let sooner = ending.is_none_or(|held| until < held);
            if sooner {
                *ending = Some(until);
            }
            sooner
        });
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.end(Instant::now());
    }
}

/// Waits until the queue's task must stop, and returns why.
pub(super) async fn stopped(stop: &mut watch::Receiver<Stop>) -> Stop {
    loop {
        let how = *stop.borrow_and_update();
        if how != Stop::No {
            return how;
        }
        if stop.changed().await.is_err() {
            // The sender is gone because the rebalance task has ended, so treat this as a shutdown.
            return Stop::Shutdown(Instant::now());
        }
    }
}
