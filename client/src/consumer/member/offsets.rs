//! Storage of a group's offsets. An offset is read when a queue is assigned, and saved periodically
//! and when the queue is released.

use std::collections::HashMap;

use ledgermq_protocol::json::object_map::MessageQueue;
use ledgermq_protocol::names;
use parking_lot::Mutex;

use crate::consumer::member::config::ConsumeMode;
use crate::consumer::pull::PullConsumer;
use crate::consumer::start_at::StartAt;
use crate::error::CallError;

/// Where a consumer stores its offsets.
#[derive(Debug)]
pub(super) enum OffsetStore {
    /// The broker stores the offsets, for the whole consumer group.
    Broker,
    /// The offsets are kept in memory, for the lifetime of this consumer.
    Memory(Mutex<HashMap<MessageQueue, i64>>),
}

impl OffsetStore {
    pub(super) fn new(mode: ConsumeMode) -> Self {
        match mode {
            ConsumeMode::Clustering => Self::Broker,
            ConsumeMode::Broadcasting => Self::Memory(Mutex::default()),
        }
    }

    /// Returns the offset at which to start a queue. If none is stored, derives one from `start_at`
    /// and stores it before anything is consumed. Otherwise a member that takes over before the
    /// first commit would derive a later offset and skip messages.
    pub(super) async fn start(
        &self,
        puller: &PullConsumer,
        queue: &MessageQueue,
        start_at: StartAt,
    ) -> Result<i64, CallError> {
        if let Some(offset) = self.kept(puller, queue).await? {
            return Ok(offset);
        }
        // Messages in a retry topic still await their retry, so they must never be skipped.
        let start_at = if names::is_retry_topic(&queue.topic) { StartAt::Begin } else { start_at };
        let chosen = puller.start_offset(queue, start_at).await?;
        self.keep(puller, queue, chosen).await?;
        Ok(chosen)
    }

    /// Returns the stored offset of the next message to consume, if there is one.
    pub(super) async fn kept(&self, puller: &PullConsumer, queue: &MessageQueue) -> Result<Option<i64>, CallError> {
        match self {
            Self::Broker => puller.group_offset(queue).await,
            Self::Memory(kept) => Ok(kept.lock().get(queue).copied()),
        }
    }

    /// Stores the offset of the next message to consume.
    pub(super) async fn keep(&self, puller: &PullConsumer, queue: &MessageQueue, offset: i64) -> Result<(), CallError> {
        match self {
            Self::Broker => puller.commit_offset(queue, offset).await,
            Self::Memory(kept) => {
                kept.lock().insert(queue.clone(), offset);
                Ok(())
            }
        }
    }
}
