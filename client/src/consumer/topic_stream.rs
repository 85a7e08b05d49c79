//! The messages of several queues as one stream.
//!
//! Each queue has at most one running pull; the next starts once its messages have been read. Pulls
//! run as tasks, because the reader may pause for a long time, and a future that is not polled
//! would miss its deadline.

use std::collections::{HashSet, VecDeque};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_core::Stream;
use ledgermq_protocol::json::object_map::MessageQueue;
use tokio::task::JoinSet;
use tracing::debug;

use super::delivery::Delivery;
use super::pull::PullConsumer;
use super::start_at::StartAt;
use super::stream::{Pulled, pull};
use crate::clock::now_ms;
use crate::error::{CallError, PullError};
use crate::message::ReceivedMessage;

/// Interval at which the cached route is checked for new queues.
const NEW_QUEUES_INTERVAL: Duration = Duration::from_secs(1);

/// A stream of the messages of a topic's queues, in order within each queue. Created by
/// [`PullConsumer::topic_stream`], [`PullConsumer::resume_topic_stream`] and
/// [`PullConsumer::stream_of_queues`].
///
/// The stream waits for new messages until its client is shut down, unless [`Self::until_now`]
/// gives it an end. An error does not end it: the queue that failed is pulled again after one
/// second. Nothing is committed automatically.
#[derive(Debug)]
pub struct TopicStream {
    consumer: PullConsumer,
    /// The topic to watch for new queues; `None` if the set of queues is fixed.
    source: Option<Source>,
    cursors: Vec<Cursor>,
    /// The pull response whose messages are currently being returned.
    batch: Option<Batch>,
    tasks: JoinSet<Event>,
    /// Whether the stream's background pulls have been started, which happens when the stream is
    /// first polled.
    started: bool,
}

/// A topic, and where to start reading its queues.
#[derive(Debug, Clone)]
pub(super) struct Source {
    pub(super) topic: String,
    pub(super) start_at: StartAt,
    /// Whether the group's committed offset takes precedence over `start_at`.
    pub(super) resumes: bool,
}

/// The read position in one queue.
#[derive(Debug)]
struct Cursor {
    queue: Arc<MessageQueue>,
    /// The offset after the last returned message.
    next_offset: i64,
    end_offset: Option<i64>,
    /// The offset that this stream last committed.
    committed: Option<i64>,
}

#[derive(Debug)]
struct Batch {
    cursor: usize,
    messages: VecDeque<ReceivedMessage>,
    /// Offset for the next pull.
    next_offset: i64,
}

/// The result of a topic stream's background task: a pull, or a search for new queues.
#[derive(Debug)]
enum Event {
    Pulled { cursor: usize, pulled: Pulled },
    Shrunk { cursor: usize, end_offset: i64 },
    NewQueues(Vec<(MessageQueue, i64)>),
    Closing,
}

impl TopicStream {
    pub(super) fn of_queues(consumer: PullConsumer, starts: impl IntoIterator<Item = (MessageQueue, i64)>) -> Self {
        let cursors = starts.into_iter().map(Cursor::new).collect();
        Self { consumer, source: None, cursors, batch: None, tasks: JoinSet::new(), started: false }
    }

    pub(super) async fn of_topic(consumer: PullConsumer, mut source: Source) -> Result<Self, CallError> {
        let opened_ms = now_ms();
        let starts = source.starts(&consumer, &HashSet::new()).await?;
        if source.start_at == StartAt::End {
            // Start queues that are added later at the time when the stream was opened. Starting at
            // their end would skip messages that arrived before the stream noticed the queue.
            source.start_at = StartAt::Time(opened_ms);
        }
        Ok(Self { source: Some(source), ..Self::of_queues(consumer, starts) })
    }

    /// Ends the stream after the messages that are stored now. Dropping this future drops the
    /// stream.
    ///
    /// # Errors
    /// As [`PullConsumer::max_offset`].
    pub async fn until_now(mut self) -> Result<Self, CallError> {
        (self.source, self.batch, self.tasks, self.started) = (None, None, JoinSet::new(), false);
        for cursor in &mut self.cursors {
            cursor.end_offset = Some(self.consumer.max_offset(&cursor.queue).await?);
        }
        Ok(self)
    }

    /// Waits for the next message. Returns `None` at the end of the stream. Cancel safe: no message
    /// is lost when this future is dropped.
    ///
    /// # Errors
    /// As [`PullConsumer::pull`].
    pub async fn next(&mut self) -> Option<Result<Delivery, PullError>> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    /// Commits all returned messages for the consumer's group. If this future fails or is dropped,
    /// only some queues may be committed. The next call commits the others.
    ///
    /// # Errors
    /// As [`PullConsumer::commit_offset`].
    pub async fn commit(&mut self) -> Result<(), CallError> {
        for cursor in self.cursors.iter_mut().filter(|cursor| cursor.committed != Some(cursor.next_offset)) {
            self.consumer.commit_offset(&cursor.queue, cursor.next_offset).await?;
            cursor.committed = Some(cursor.next_offset);
        }
        Ok(())
    }

    /// Starts the pulls of the queues from index `first` on, and the search for new queues.
    fn start_from(&mut self, first: usize) {
        (first..self.cursors.len()).for_each(|cursor| self.start_pull(cursor, false));
        if let Some(source) = self.source.clone() {
            let known = self.cursors.iter().map(|cursor| Arc::clone(&cursor.queue)).collect();
            self.tasks.spawn(source.new_queues(self.consumer.clone(), known));
        }
    }

    fn start_pull(&mut self, cursor: usize, failed: bool) {
        let Cursor { ref queue, next_offset, end_offset, .. } = self.cursors[cursor];
        if end_offset.is_some_and(|end_offset| next_offset >= end_offset) {
            return;
        }
        let (consumer, queue) = (self.consumer.clone(), Arc::clone(queue));
        self.tasks.spawn(async move {
            let pulled = pull(consumer.clone(), MessageQueue::clone(&queue), next_offset, end_offset, failed).await;
            // A topic that was deleted and created again may never reach the stream's end.
            if let Ok(Some((messages, reached))) = &pulled
                && messages.is_empty()
                && Some(*reached) < end_offset
                && consumer.max_offset(&queue).await.is_ok_and(|max_offset| max_offset <= *reached)
            {
                return Event::Shrunk { cursor, end_offset: *reached };
            }
            Event::Pulled { cursor, pulled }
        });
    }

    /// Takes the next message of the current pull response. After the last one, starts the queue's
    /// next pull.
    fn take(&mut self) -> Option<Delivery> {
        let batch = self.batch.as_mut()?;
        let message = batch.messages.pop_front();
        let cursor = &mut self.cursors[batch.cursor];
        cursor.next_offset = batch.messages.front().map_or(batch.next_offset, ReceivedMessage::queue_offset);
        let delivery = message.map(|message| Delivery::first(Arc::clone(&cursor.queue), message));
        if let Some(empty) = self.batch.take_if(|batch| batch.messages.is_empty()) {
            self.start_pull(empty.cursor, false);
        }
        delivery
    }
}

impl Stream for TopicStream {
    type Item = Result<Delivery, PullError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = &mut *self;
        if !std::mem::replace(&mut this.started, true) {
            this.start_from(0);
        }
        loop {
            if let Some(delivery) = this.take() {
                return Poll::Ready(Some(Ok(delivery)));
            }
            let event = match ready!(this.tasks.poll_join_next(cx)) {
                Some(Ok(event)) => event,
                Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                // End the stream if no task is left, or if one was cancelled, which happens only
                // when the runtime shuts down.
                Some(Err(_)) | None => return Poll::Ready(None),
            };
            match event {
                Event::Pulled { cursor, pulled: Ok(Some((messages, next_offset))) } => {
                    this.batch = Some(Batch { cursor, messages, next_offset });
                }
                Event::Pulled { cursor, pulled: Err(error) } => {
                    this.start_pull(cursor, true);
                    return Poll::Ready(Some(Err(error)));
                }
                Event::Shrunk { cursor, end_offset } => {
                    let cursor = &mut this.cursors[cursor];
                    (cursor.next_offset, cursor.end_offset) = (end_offset, Some(end_offset));
                }
                Event::NewQueues(starts) => {
                    let first = this.cursors.len();
                    this.cursors.extend(starts.into_iter().map(Cursor::new));
                    this.start_from(first);
                }
                Event::Pulled { pulled: Ok(None), .. } | Event::Closing => {}
            }
        }
    }
}

impl Cursor {
    fn new((queue, next_offset): (MessageQueue, i64)) -> Self {
        Self { queue: Arc::new(queue), next_offset, end_offset: None, committed: None }
    }
}

impl Source {
    /// Returns the topic's queues that are not in `known`, each with its start offset.
    async fn starts(
        &self,
        consumer: &PullConsumer,
        known: &HashSet<Arc<MessageQueue>>,
    ) -> Result<Vec<(MessageQueue, i64)>, CallError> {
        let mut starts = Vec::new();
        for queue in consumer.queues(&self.topic).await? {
            if known.contains(&queue) {
                continue;
            }
            let committed = if self.resumes { consumer.committed_offset(&queue).await? } else { None };
            let offset = match committed {
                Some(offset) => offset,
                None => consumer.start_offset(&queue, self.start_at).await?,
            };
            starts.push((queue, offset));
        }
        Ok(starts)
    }

    /// Waits until the topic has new queues, or the client shuts down.
    async fn new_queues(self, consumer: PullConsumer, known: HashSet<Arc<MessageQueue>>) -> Event {
        let mut closing = consumer.closing();
        while tokio::time::timeout(NEW_QUEUES_INTERVAL, closing.wait_for(Option::is_some)).await.is_err() {
            match self.starts(&consumer, &known).await {
                Ok(starts) if starts.is_empty() => {}
                Ok(starts) => return Event::NewQueues(starts),
                Err(error) => {
                    debug!(topic = self.topic, %error, "the search for new queues failed and will be retried")
                }
            }
        }
        Event::Closing
    }
}
