//! The readers of a benchmark over gRPC. They work as simple consumers do: each reader receives a
//! batch, and then acknowledges every message with a call of its own.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use bytes::Bytes;
use ledgermq_client::PullConsumerConfig;
use ledgermq_protocol::subscription_group::SubscriptionGroupConfig;
use tokio::task::JoinSet;

use super::target::Target;
use crate::grpc::{AccessPoints, GrpcClient};

/// How long a broker may hold a receive call while it has no message.
const RECEIVE_WAIT: Duration = Duration::from_secs(15);

/// The messages of one receive, after all of them are acknowledged.
pub(super) struct Batch {
    pub(super) bodies: Vec<Bytes>,
    /// Start of the receive call.
    pub(super) asked: Instant,
    /// End of the receive call, before the acknowledgements.
    pub(super) received: Instant,
}

/// A new consumer group that is ready to read.
pub(super) struct Receivers {
    client: GrpcClient,
    group: Arc<str>,
    batch: u32,
    /// The broker name from which each reader receives. There is one reader for each queue.
    broker_names: Vec<String>,
}

impl Receivers {
    /// Creates the consumer group. `starts` has the group's first offset in each queue of `target`.
    pub(super) async fn prepare(
        target: &Target,
        access_points: &AccessPoints,
        group: &str,
        starts: &[i64],
        batch: u32,
    ) -> Result<Receivers> {
        let remoting = target.client()?;
        for broker_name in target.broker_names() {
            remoting.admin().put_subscription_group(&broker_name, &SubscriptionGroupConfig::new(group)).await?;
        }
        // Commit the start offsets first. Without committed offsets, a simple consumer would start
        // at the end of each queue.
        let consumer = remoting.pull_consumer(PullConsumerConfig::new(group))?;
        for (queue, start) in target.queues.iter().zip(starts) {
            consumer.commit_offset(queue, *start).await?;
        }
        let client = GrpcClient::connect(access_points, &target.queues).await?;
        let broker_names = target.queues.iter().map(|queue| queue.broker_name.clone()).collect();
        Ok(Receivers { client, group: group.into(), batch, broker_names })
    }

    /// Starts the readers as `tasks`, which pass each batch to `count`. A reader ends only on an
    /// error.
    pub(super) fn start(self, tasks: &mut JoinSet<Result<()>>, count: impl Fn(Batch) + Clone + Send + 'static) {
        let shared = Arc::new(self);
        let read = |reader| {
            let (shared, count) = (Arc::clone(&shared), count.clone());
            async move {
                loop {
                    let batch = shared.receive_and_ack(reader).await?;
                    if !batch.bodies.is_empty() {
                        count(batch);
                    }
                }
            }
        };
        for reader in 0..shared.broker_names.len() {
            tasks.spawn(read(reader));
        }
    }

    async fn receive_and_ack(self: &Arc<Self>, reader: usize) -> Result<Batch> {
        let asked = Instant::now();
        let messages = self.client.receive(&self.group, &self.broker_names[reader], self.batch, RECEIVE_WAIT).await?;
        let mut batch = Batch { bodies: Vec::with_capacity(messages.len()), asked, received: Instant::now() };
        let mut acks = JoinSet::new();
        for message in messages {
            let (shared, properties) = (Arc::clone(self), message.system_properties.unwrap_or_default());
            acks.spawn(async move { shared.client.ack(&shared.group, &shared.broker_names[reader], properties).await });
            batch.bodies.push(message.body);
        }
        while let Some(acked) = acks.join_next().await {
            acked.context("an acknowledging task failed")??;
        }
        Ok(batch)
    }
}
