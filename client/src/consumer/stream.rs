//! The messages of one queue as a stream.
//!
//! The stream has no background task. It pulls only when its buffer is empty, and only while the
//! caller waits for a message. Nothing is committed automatically.

use std::collections::VecDeque;
use std::fmt;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_core::Stream;
use ledgermq_protocol::json::object_map::MessageQueue;
use tokio::time::Instant;

use super::pull::PullConsumer;
use crate::error::{CallError, PullError};
use crate::message::ReceivedMessage;

/// Maximum number of messages per pull.
const PULL_BATCH: u32 = 32;

/// How long a broker holds a pull while it waits for a message.
const PULL_WAIT: Duration = Duration::from_secs(15);

/// Minimum interval between pulls that return nothing. Some brokers answer immediately instead of
/// holding the pull.
const EMPTY_PULL_MIN: Duration = Duration::from_millis(50);

/// Pause after a failed pull.
const ERROR_PAUSE: Duration = Duration::from_secs(1);

/// The messages of a pull and the offset for the next pull; `None` when the client is shutting
/// down.
pub(super) type Pulled = Result<Option<(VecDeque<ReceivedMessage>, i64)>, PullError>;

/// A stream of a queue's messages from a given offset on, including future messages. Created by
/// [`PullConsumer::stream`].
///
/// The stream ends at the offset given to [`Self::until`], or when its client is shut down. An
/// error does not end it: the next call retries the same offset after one second. If the messages
/// at that offset were deleted, the stream continues at the offset that the broker suggests.
///
/// Use [`Self::next`] to read messages without the `Stream` trait.
pub struct MessageStream {
    consumer: PullConsumer,
    queue: MessageQueue,
    buffered: VecDeque<ReceivedMessage>,
    /// Offset for the next pull.
    pull_offset: i64,
    /// The queue offset before which the stream ends, if it has an end.
    end_offset: Option<i64>,
    pulling: Option<Pin<Box<dyn Future<Output = Pulled> + Send>>>,
    /// Whether the last pull failed.
    failed: bool,
}

impl MessageStream {
    pub(super) fn new(consumer: PullConsumer, queue: MessageQueue, offset: i64) -> Self {
        Self {
            consumer,
            queue,
            buffered: VecDeque::new(),
            pull_offset: offset,
            end_offset: None,
            pulling: None,
            failed: false,
        }
    }

    /// Ends the stream before `end_offset`. Pass [`PullConsumer::max_offset`] to read only the
    /// messages that exist now. The stream ends even if none of the last messages match the filter.
    pub fn until(mut self, end_offset: i64) -> Self {
        self.seek(self.next_offset());
        self.end_offset = Some(end_offset);
        self
    }

    /// Waits for the next message. Returns `None` at the end of the stream. Cancel safe: no message
    /// is lost when this future is dropped.
    ///
    /// # Errors
    /// As [`PullConsumer::pull`].
    pub async fn next(&mut self) -> Option<Result<ReceivedMessage, PullError>> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }

    /// Returns the offset after the last returned message. Commit it once all returned messages are
    /// processed.
    pub fn next_offset(&self) -> i64 {
        self.buffered.front().map_or(self.pull_offset, ReceivedMessage::queue_offset)
    }

    /// Moves the stream forward or back to `offset`.
    pub fn seek(&mut self, offset: i64) {
        self.buffered.clear();
        self.pulling = None;
        self.pull_offset = offset;
    }

    /// Commits [`Self::next_offset`] for the consumer's group. If this future is dropped, the
    /// offset may or may not be committed.
    ///
    /// # Errors
    /// As [`PullConsumer::commit_offset`].
    pub async fn commit(&self) -> Result<(), CallError> {
        self.consumer.commit_offset(&self.queue, self.next_offset()).await
    }
}

impl Stream for MessageStream {
    type Item = Result<ReceivedMessage, PullError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = &mut *self;
        loop {
            if let Some(message) = this.buffered.pop_front() {
                return Poll::Ready(Some(Ok(message)));
            }
            if this.end_offset.is_some_and(|end_offset| this.pull_offset >= end_offset) {
                return Poll::Ready(None);
            }
            let pulling = this.pulling.get_or_insert_with(|| {
                Box::pin(pull(
                    this.consumer.clone(),
                    this.queue.clone(),
                    this.pull_offset,
                    this.end_offset,
                    this.failed,
                ))
            });
            let pulled = ready!(pulling.as_mut().poll(cx));
            this.pulling = None;
            this.failed = pulled.is_err();
            match pulled {
                Ok(Some((messages, next_offset))) => {
                    this.buffered = messages;
                    this.pull_offset = next_offset;
                }
                Ok(None) => return Poll::Ready(None),
                Err(error) => return Poll::Ready(Some(Err(error))),
            }
        }
    }
}

impl fmt::Debug for MessageStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let next_offset = self.next_offset();
        f.debug_struct("MessageStream")
            .field("queue", &self.queue)
            .field("next_offset", &next_offset)
            .finish_non_exhaustive()
    }
}

/// Pulls until messages arrive, `end_offset` is reached, or the client shuts down. With an
/// `end_offset`, it also returns at the queue's end. Pauses first if the last pull `failed`.
pub(super) async fn pull(
    consumer: PullConsumer,
    queue: MessageQueue,
    offset: i64,
    end_offset: Option<i64>,
    failed: bool,
) -> Pulled {
    let mut closing = consumer.closing();
    tokio::select! {
        biased;
        // `wait_for` cannot fail: the consumer keeps the client alive, which owns the watch's
        // sender.
        _ = closing.wait_for(Option::is_some) => Ok(None),
        pulled = async {
            if failed {
                tokio::time::sleep(ERROR_PAUSE).await;
            }
            until_found(&consumer, &queue, offset, end_offset).await
        } => pulled.map(Some),
    }
}

async fn until_found(
    consumer: &PullConsumer,
    queue: &MessageQueue,
    mut offset: i64,
    end_offset: Option<i64>,
) -> Result<(VecDeque<ReceivedMessage>, i64), PullError> {
    // A stream with an end offset uses no long poll. If its last messages do not match the filter,
    // the broker would hold the pull and delay the end.
    let wait = if end_offset.is_some() { Duration::ZERO } else { PULL_WAIT };
    loop {
        let started = Instant::now();
        let mut pulled = consumer.pull(queue, offset, PULL_BATCH, wait).await?;
        if let Some(end_offset) = end_offset.filter(|end_offset| pulled.next_offset >= *end_offset) {
            pulled.messages.retain(|message| message.queue_offset() < end_offset);
            return Ok((pulled.messages.into(), end_offset));
        }
        if !pulled.messages.is_empty() {
            return Ok((pulled.messages.into(), pulled.next_offset));
        }
        if pulled.next_offset == offset {
            tokio::time::sleep_until(started + EMPTY_PULL_MIN).await;
            if end_offset.is_some() {
                return Ok((VecDeque::new(), offset));
            }
        }
        offset = pulled.next_offset;
    }
}
