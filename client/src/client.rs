//! The client: one set of connections and routes, shared by its producers, consumers and admin
//! calls.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use crate::admin::Admin;
use crate::config::ClientConfig;
use crate::consumer::{
    AckConsumer, Delivery, GroupConsumer, GroupConsumerConfig, PullConsumer, PullConsumerConfig, PushConsumer,
    PushConsumerConfig, Verdict,
};
use crate::core::Core;
use crate::decision::Decision;
use crate::error::{CallError, ConfigError};
use crate::message::ReceivedMessage;
use crate::metrics::Metrics;
use crate::ping::{Ping, ping};
use crate::producer::{Producer, ProducerConfig};
use crate::transaction::TransactionProducer;

/// A handle to a cluster, from which producers and consumers are created. Cheap to clone. Its
/// connections and tasks end at [`Client::shutdown`], or when all its clones, producers, consumers
/// and admin handles are dropped.
#[derive(Debug, Clone)]
pub struct Client {
    core: Arc<Core>,
}

impl Client {
    /// Creates a client. It connects on first use, and must be used on a tokio runtime.
    ///
    /// # Errors
    /// [`ConfigError`] naming the field that is out of range.
    pub fn new(config: ClientConfig) -> Result<Self, ConfigError> {
        config.validate()?;
        Ok(Self { core: Arc::new(Core::new(config)) })
    }

    /// Creates a producer.
    ///
    /// # Errors
    /// [`ConfigError`] naming the field that is out of range.
    pub fn producer(&self, config: ProducerConfig) -> Result<Producer, ConfigError> {
        Producer::new(Arc::clone(&self.core), config)
    }

    /// Creates a producer of transactional messages.
    ///
    /// The broker calls back `remember` when it lacks the decision for a half message, even one
    /// from another producer of the group. `remember` should look the decision up where the local
    /// transaction recorded it. If nothing is recorded, it must return [`Decision::Open`], not a
    /// rollback: another process may still be working.
    ///
    /// Each call of `remember` may take 30 s; after that the broker asks again later. Up to 64
    /// calls run concurrently.
    ///
    /// # Errors
    /// [`ConfigError`] if a field is out of range (the error names it), if this client already has
    /// a transaction producer for the group, or if called outside a tokio runtime.
    pub fn transaction_producer<F, Fut>(
        &self,
        config: ProducerConfig,
        remember: F,
    ) -> Result<TransactionProducer, ConfigError>
    where
        F: Fn(ReceivedMessage) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Decision> + Send + 'static,
    {
        TransactionProducer::start(Arc::clone(&self.core), config, remember)
    }

    /// Creates a pull consumer, whose caller chooses the queues to read.
    ///
    /// # Errors
    /// [`ConfigError`] naming the field that is out of range.
    pub fn pull_consumer(&self, config: PullConsumerConfig) -> Result<PullConsumer, ConfigError> {
        PullConsumer::new(Arc::clone(&self.core), config)
    }

    /// Creates a push consumer, which joins its group immediately. `listener` is called for every
    /// message in the consumer's share of the queues, for at most
    /// [`PushConsumerConfig::concurrency`] messages at a time. A panic in the listener counts as
    /// [`Verdict::Later`].
    ///
    /// A listener must not block its thread. A few blocked listeners can occupy all threads of the
    /// runtime. Heartbeats, commits, timers and signals then stall, and a shutdown exceeds its
    /// grace period. Run blocking work on a separate thread:
    ///
    /// ```no_run
    /// # use ledgermq_client::{Client, ConfigError, Delivery, PushConsumerConfig, Verdict};
    /// # fn write_to_disk(message: &Delivery) -> Verdict { Verdict::Consumed }
    /// # fn example(client: Client, config: PushConsumerConfig) -> Result<(), ConfigError> {
    /// let consumer = client.push_consumer(config, |message| async move {
    ///     tokio::task::spawn_blocking(move || write_to_disk(&message)).await.unwrap_or(Verdict::Later)
    /// })?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`ConfigError`] if a field is out of range (the error names it), if this client is already
    /// in the group, or if called outside a tokio runtime.
    pub fn push_consumer<F, Fut>(&self, config: PushConsumerConfig, listener: F) -> Result<PushConsumer, ConfigError>
    where
        F: Fn(Delivery) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Verdict> + Send + 'static,
    {
        PushConsumer::start(Arc::clone(&self.core), config, listener)
    }

    /// Creates an ack consumer, which joins its group immediately. The caller receives the messages
    /// in the consumer's share of the queues, and acknowledges each one later.
    ///
    /// # Errors
    /// As [`Self::push_consumer`].
    pub fn ack_consumer(&self, config: PushConsumerConfig) -> Result<AckConsumer, ConfigError> {
        AckConsumer::start(Arc::clone(&self.core), config)
    }

    /// Creates a group consumer, which joins its group immediately. The caller polls for the
    /// messages in the consumer's share of the queues.
    ///
    /// # Errors
    /// As [`Self::push_consumer`].
    pub fn group_consumer(&self, config: GroupConsumerConfig) -> Result<GroupConsumer, ConfigError> {
        GroupConsumer::start(Arc::clone(&self.core), config)
    }

    /// Returns the admin API.
    pub fn admin(&self) -> Admin {
        Admin::new(Arc::clone(&self.core))
    }

    /// Checks that the cluster is reachable, for a readiness probe. Succeeds when a name server and
    /// the leader of at least one broker name answer within `timeout`. [`Ping::failing`] lists the
    /// broker names that did not answer. Changes nothing, and is cancel safe.
    ///
    /// If the name server checks rights, the client's user needs the right Get on the cluster.
    ///
    /// ```no_run
    /// # async fn is_ready(client: ledgermq_client::Client) -> bool {
    /// client.ping(std::time::Duration::from_secs(1)).await.is_ok_and(|ping| ping.failing.is_empty())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The [`CallError`] of the name servers or, if no broker name is serving, of the first broker
    /// name. Sends to known topics can continue without name servers.
    pub async fn ping(&self, timeout: Duration) -> Result<Ping, CallError> {
        ping(&self.core, timeout).await
    }

    /// Returns this client's counters, for the application's own metrics. The call is cheap.
    pub fn metrics(&self) -> Metrics {
        self.core.counters.read()
    }

    /// Waits up to `grace` for running calls, then closes everything. Later calls on this client's
    /// producers and consumers fail. Push consumers stop as in [`PushConsumer::shutdown`], with
    /// three quarters of `grace` for their listeners. Group consumers stop without committing the
    /// messages that their last poll returned.
    ///
    /// # Cancel safety
    /// If the future is dropped, consumers continue to shut down, but connections stay open. Call
    /// this method again, or drop the client and everything created from it.
    pub async fn shutdown(&self, grace: Duration) {
        self.core.shutdown(grace).await;
    }
}
