//! Pull consumer: the caller chooses the queue and the offset, and stores or commits offsets
//! itself.
//!
//! Each pull goes to the current leader of the queue's broker name. Nothing is prefetched or
//! committed automatically. A pull consumer is not a member of its group: brokers do not list it,
//! and it takes no part in rebalancing.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use ledgermq_protocol::json::object_map::MessageQueue;
use ledgermq_protocol::message::record::Records;
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::offset::{
    Boundary, MaxOffset, MinOffset, OffsetResponse, QueryConsumerOffset, SearchOffset, UpdateConsumerOffset,
};
use ledgermq_protocol::remoting::headers::pull::{
    FLAG_SUBSCRIPTION, FLAG_SUSPEND, PullMessage, PullMessageResponse, status,
};
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use parking_lot::Mutex;
use tokio::sync::{OnceCell, watch};
use tokio::time::Instant;
use tracing::warn;

use super::filter::Filter;
use super::start_at::StartAt;
use super::stream::MessageStream;
use super::topic_stream::{Source, TopicStream};
use crate::core::{Ask, Core, refused};
use crate::error::{CallError, ConfigError, PullError, RouteProblem};
use crate::message::ReceivedMessage;
use crate::retry::Attempts;

/// Maximum number of messages that one pull requests.
const PULL_MAX: u32 = 1_024;

/// Maximum time that the broker may hold a pull.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// Settings of a pull consumer.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PullConsumerConfig {
    /// Consumer group whose offsets are read and committed: 1 to 120 characters of `%|a-zA-Z0-9_-`.
    pub group: String,
    /// Which messages to receive. Default: all.
    pub filter: Filter,
    /// Whether each body is checked against the checksum in its record. Default true.
    pub check_bodies: bool,
    /// Whether a damaged message is skipped, with a warning in the log. Otherwise a pull returns
    /// the messages before the damaged one, and the next pull fails until the broker has repaired
    /// it. Default false.
    pub skip_damaged: bool,
}

impl PullConsumerConfig {
    /// Returns the default settings for a group.
    pub fn new(group: impl Into<String>) -> Self {
        Self { group: group.into(), filter: Filter::all(), check_bodies: true, skip_damaged: false }
    }

    /// Sets [`Self::filter`] to tags: `*` for all, else up to 1,024 separated by `||`.
    pub fn with_tags(self, tags: impl Into<String>) -> Self {
        self.with_filter(Filter::Tags(tags.into()))
    }

    /// Sets [`Self::filter`].
    pub fn with_filter(mut self, filter: Filter) -> Self {
        self.filter = filter;
        self
    }

    /// Sets [`Self::check_bodies`].
    pub fn with_check_bodies(mut self, check: bool) -> Self {
        self.check_bodies = check;
        self
    }

    /// Sets [`Self::skip_damaged`].
    pub fn with_skip_damaged(mut self, skip: bool) -> Self {
        self.skip_damaged = skip;
        self
    }
}

/// The outcome of a pull.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum PullStatus {
    /// The broker returned messages. The list can still be empty, because the client drops messages
    /// whose tag only has the same hash as a wanted tag.
    Found,
    /// There is no message at this offset yet.
    NoNewMessage,
    /// None of the scanned messages matched the filter. Continue at `next_offset`.
    NoMatch,
    /// The offset is outside the queue's range. Continue at `next_offset`, which is inside it.
    OffsetOutOfRange,
    /// An operator has reset the group's offset. Discard the messages pulled so far, and continue
    /// at `next_offset`.
    OffsetReset,
}

/// The response to a pull.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PullResult {
    /// The outcome of the pull.
    pub status: PullStatus,
    /// The messages, in queue order.
    pub messages: Vec<ReceivedMessage>,
    /// Offset for the next pull.
    pub next_offset: i64,
    /// First offset of the queue.
    pub min_offset: i64,
    /// The offset that the queue's next message will get. It is only a hint;
    /// [`PullConsumer::max_offset`] returns the exact value.
    pub max_offset: i64,
}

/// Pulls from queues that the caller chooses. Cheap to clone.
///
/// Every call except [`Self::commit_offset`] is read-only and cancel safe: dropping its future
/// loses nothing.
#[derive(Debug, Clone)]
pub struct PullConsumer {
    inner: Arc<Inner>,
}

/// Whether the group's first offset commit has succeeded, by broker name and topic.
type Committed = HashMap<(String, String), Arc<OnceCell<()>>>;

#[derive(Debug)]
struct Inner {
    core: Arc<Core>,
    config: PullConsumerConfig,
    /// The tags that the filter accepts; `None` for all.
    tags: Option<Vec<String>>,
    committed: Mutex<Committed>,
}

impl PullConsumer {
    pub(crate) fn new(core: Arc<Core>, config: PullConsumerConfig) -> Result<Self, ConfigError> {
        names::check_group(&config.group)?;
        let tags = config.filter.tags("filter")?;
        Ok(Self { inner: Arc::new(Inner { core, config, tags, committed: Mutex::default() }) })
    }

    /// Creates a consumer for querying a group's offsets. Validating the group name is left to the
    /// brokers.
    pub(crate) fn of_group(core: Arc<Core>, group: &str) -> Self {
        let config = PullConsumerConfig::new(group);
        Self { inner: Arc::new(Inner { core, config, tags: None, committed: Mutex::default() }) }
    }

    /// Returns the readable queues of `topic`, sorted.
    ///
    /// # Errors
    /// [`CallError`] when the route is unavailable.
    pub async fn queues(&self, topic: &str) -> Result<Vec<MessageQueue>, CallError> {
        let route = self.inner.core.route(topic, &self.inner.core.attempts()).await?;
        if route.read_queues().is_empty() {
            return Err(CallError::NoRoute(RouteProblem::NoQueue { topic: topic.to_owned(), to: "read" }));
        }
        Ok(route.read_queues().to_vec())
    }

    /// Pulls up to `max` messages (1 to 1,024), starting at `offset`. Brokers may return fewer. If
    /// there are none, the broker holds the request until one arrives, for up to `wait` (at most 60
    /// s). A retried request is held only as long as the deadline allows.
    ///
    /// # Errors
    /// [`PullError`] after all retries. The call is safe to repeat.
    pub async fn pull(
        &self,
        queue: &MessageQueue,
        offset: i64,
        max: u32,
        wait: Duration,
    ) -> Result<PullResult, PullError> {
        let core = &self.inner.core;
        let _running = core.run();
        let wait = wait.min(WAIT_MAX);
        let mut attempts = Attempts::new(wait + core.config.deadline, core.config.attempts_max);
        let mut header = PullMessage {
            consumer_group: self.inner.config.group.clone(),
            topic: queue.topic.clone(),
            queue_id: queue.queue_id,
            queue_offset: offset,
            max_msg_nums: max.clamp(1, PULL_MAX) as i32,
            sys_flag: FLAG_SUBSCRIPTION,
            commit_offset: 0,
            suspend_timeout_ms: 0,
            subscription: Some(self.inner.config.filter.expression().to_owned()),
            sub_version: 0,
            expression_type: Some(self.inner.config.filter.expression_type().to_owned()),
            max_msg_bytes: None,
        };
        // The route itself is not needed: fetching it records the leader's address for the request.
        core.route(&queue.topic, &attempts).await?;
        let answer_time = core.config.attempt_timeout.min(core.config.deadline / 2);
        let (addr, answer) = loop {
            // The broker must answer this long poll before the call's deadline, or it would appear
            // to be dead. So shorten the wait to the time that is left.
            let left = attempts.deadline().saturating_duration_since(Instant::now());
            let hold = wait.min(left.saturating_sub(answer_time));
            header.sys_flag = if hold.is_zero() { FLAG_SUBSCRIPTION } else { FLAG_SUBSCRIPTION | FLAG_SUSPEND };
            header.suspend_timeout_ms = hold.as_millis() as i64;
            let request = RemotingCommand::request(RequestCode::PULL_MESSAGE, 0).with_header(&header);
            let timeout = hold + core.config.attempt_timeout;
            let ask = Ask { broker_name: &queue.broker_name, topic: Some(&queue.topic), timeout, is_read: true };
            let failed = match core.attempt(&ask, request, &attempts).await {
                Ok((addr, answer)) if retries(answer.code) => refused(addr, answer),
                Ok(answered) => break answered,
                Err(failed) => failed,
            };
            core.pause(&mut attempts, failed).await.map_err(as_read_error)?;
        };
        let pulled = self.inner.read_pull(queue, offset, addr, answer)?;
        core.counters.received(pulled.messages.len());
        Ok(pulled)
    }

    /// Returns the messages of a queue from `offset` on, as a [`Stream`](futures_core::Stream). It
    /// pulls 32 at a time, once the previous batch is used up.
    pub fn stream(&self, queue: &MessageQueue, offset: i64) -> MessageStream {
        MessageStream::new(self.clone(), queue.clone(), offset)
    }

    /// Returns all queues of `topic` as one stream, starting at `start_at`. The group's committed
    /// offsets are ignored. Queues that are added to the topic later join the stream.
    ///
    /// # Errors
    /// [`CallError`] when the queues or their offsets are unavailable.
    pub async fn topic_stream(&self, topic: &str, start_at: StartAt) -> Result<TopicStream, CallError> {
        TopicStream::of_topic(self.clone(), Source { topic: topic.to_owned(), start_at, resumes: false }).await
    }

    /// Like [`Self::topic_stream`], but each queue starts at the group's committed offset.
    /// `start_at` applies to queues without one.
    ///
    /// # Errors
    /// As [`Self::topic_stream`].
    pub async fn resume_topic_stream(&self, topic: &str, start_at: StartAt) -> Result<TopicStream, CallError> {
        TopicStream::of_topic(self.clone(), Source { topic: topic.to_owned(), start_at, resumes: true }).await
    }

    /// Reads the given queues as one stream, each from its given offset.
    pub fn stream_of_queues(&self, starts: impl IntoIterator<Item = (MessageQueue, i64)>) -> TopicStream {
        TopicStream::of_queues(self.clone(), starts)
    }

    /// Resolves `start_at` to an offset in a queue.
    ///
    /// # Errors
    /// [`CallError`] after all retries.
    pub async fn start_offset(&self, queue: &MessageQueue, start_at: StartAt) -> Result<i64, CallError> {
        match start_at {
            StartAt::Begin => self.min_offset(queue).await,
            StartAt::End => self.max_offset(queue).await,
            StartAt::Time(timestamp_ms) => self.offset_at(queue, timestamp_ms).await,
        }
    }

    /// Returns a watch that signals the client's shutdown.
    pub(super) fn closing(&self) -> watch::Receiver<Option<Instant>> {
        self.inner.core.closing()
    }

    /// Returns the group's committed offset, or `None` if it has none for the queue.
    ///
    /// # Errors
    /// [`CallError`] after all retries.
    pub async fn committed_offset(&self, queue: &MessageQueue) -> Result<Option<i64>, CallError> {
        self.query_offset(queue, Some(false)).await
    }

    /// Like [`Self::committed_offset`], but if the group has no offset and the queue is still new,
    /// the broker may return 0 instead of "none".
    pub(crate) async fn group_offset(&self, queue: &MessageQueue) -> Result<Option<i64>, CallError> {
        self.query_offset(queue, None).await
    }

    async fn query_offset(&self, queue: &MessageQueue, zero_if_none: Option<bool>) -> Result<Option<i64>, CallError> {
        let header = QueryConsumerOffset {
            consumer_group: self.inner.config.group.clone(),
            topic: queue.topic.clone(),
            queue_id: queue.queue_id,
            set_zero_if_not_found: zero_if_none,
        };
        let request = RemotingCommand::request(RequestCode::QUERY_CONSUMER_OFFSET, 0).with_header(&header);
        match self.offset(queue, &request).await {
            Ok(offset) => Ok(Some(offset)),
            Err(CallError::Refused { code: ResponseCode::QUERY_NOT_FOUND, .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Commits the group's offset, which is that of the next message to consume. Returns once the
    /// broker has it. If this future is dropped, the offset may or may not be committed.
    ///
    /// # Errors
    /// [`CallError`] after all retries.
    pub async fn commit_offset(&self, queue: &MessageQueue, offset: i64) -> Result<(), CallError> {
        let place = (queue.broker_name.clone(), queue.topic.clone());
        let committed = Arc::clone(self.inner.committed.lock().entry(place).or_default());
        let mut is_first = false;
        let first = || {
            is_first = true;
            self.commit(queue, offset)
        };
        // Let the group's first commit for a topic run alone: Apache's broker loses one of two
        // concurrent first commits.
        committed.get_or_try_init(first).await?;
        if is_first { Ok(()) } else { self.commit(queue, offset).await }
    }

    async fn commit(&self, queue: &MessageQueue, offset: i64) -> Result<(), CallError> {
        let header = UpdateConsumerOffset {
            consumer_group: self.inner.config.group.clone(),
            topic: queue.topic.clone(),
            queue_id: queue.queue_id,
            commit_offset: offset,
        };
        let request = RemotingCommand::request(RequestCode::UPDATE_CONSUMER_OFFSET, 0).with_header(&header);
        let core = &self.inner.core;
        let _running = core.run();
        let mut attempts = core.attempts();
        // The route itself is not needed: fetching it records the leader's address for the request.
        core.route(&queue.topic, &attempts).await?;
        let timeout = core.config.attempt_timeout;
        let ask = Ask { broker_name: &queue.broker_name, topic: Some(&queue.topic), timeout, is_read: false };
        // Also retry "group does not exist": after a group's first pull, the broker creates the
        // group in the background.
        let retries = |code| retries(code) || code == ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST;
        let (addr, answer) = core.call(&ask, &request, &mut attempts, retries).await?;
        success(addr, answer, &attempts).map(|_| ())
    }

    /// Returns the first offset of the queue.
    ///
    /// # Errors
    /// [`CallError`] after all retries.
    pub async fn min_offset(&self, queue: &MessageQueue) -> Result<i64, CallError> {
        let header = MinOffset { topic: queue.topic.clone(), queue_id: queue.queue_id };
        self.offset(queue, &RemotingCommand::request(RequestCode::GET_MIN_OFFSET, 0).with_header(&header)).await
    }

    /// Returns the offset that the queue's next message will get. Every message acknowledged before
    /// this call is below it. On Apache's brokers the value lags by a few milliseconds; there, only
    /// send receipts are exact.
    ///
    /// # Errors
    /// [`CallError`] after all retries.
    pub async fn max_offset(&self, queue: &MessageQueue) -> Result<i64, CallError> {
        let header = MaxOffset { topic: queue.topic.clone(), queue_id: queue.queue_id, committed: Some(true) };
        self.offset(queue, &RemotingCommand::request(RequestCode::GET_MAX_OFFSET, 0).with_header(&header)).await
    }

    /// Returns the offset of the first message stored at or after `timestamp_ms` (since 1970).
    ///
    /// # Errors
    /// [`CallError`] after all retries.
    pub async fn offset_at(&self, queue: &MessageQueue, timestamp_ms: i64) -> Result<i64, CallError> {
        let (topic, queue_id) = (queue.topic.clone(), queue.queue_id);
        let header = SearchOffset { topic, queue_id, timestamp_ms, boundary: Boundary::Lower };
        let request = RemotingCommand::request(RequestCode::SEARCH_OFFSET_BY_TIMESTAMP, 0).with_header(&header);
        self.offset(queue, &request).await
    }

    async fn offset(&self, queue: &MessageQueue, request: &RemotingCommand) -> Result<i64, CallError> {
        let _running = self.inner.core.run();
        let mut attempts = self.inner.core.attempts();
        let timeout = self.inner.core.config.attempt_timeout;
        let (addr, answer) = self.call(queue, request, &mut attempts, timeout).await?;
        let (addr, answer) = success(addr, answer, &attempts).map_err(as_read_error)?;
        let header: OffsetResponse =
            answer.header().map_err(|error| CallError::Malformed { addr, why: error.to_string() })?;
        Ok(header.offset)
    }

    async fn call(
        &self,
        queue: &MessageQueue,
        request: &RemotingCommand,
        attempts: &mut Attempts,
        timeout: Duration,
    ) -> Result<(String, RemotingCommand), CallError> {
        // The route itself is not needed: fetching it records the leader's address for the request.
        self.inner.core.route(&queue.topic, attempts).await?;
        let ask = Ask { broker_name: &queue.broker_name, topic: Some(&queue.topic), timeout, is_read: true };
        self.inner.core.call(&ask, request, attempts, retries).await.map_err(as_read_error)
    }
}

/// Clears `outcome_unknown` in the error of a read-only request, which cannot have changed
/// anything.
fn as_read_error(mut error: CallError) -> CallError {
    if let CallError::Refused { outcome_unknown, .. } | CallError::GaveUp { outcome_unknown, .. } = &mut error {
        *outcome_unknown = false;
    }
    error
}

fn retries(code: i32) -> bool {
    matches!(
        code,
        ResponseCode::SYSTEM_ERROR
            | ResponseCode::SYSTEM_BUSY
            | ResponseCode::SUBSCRIPTION_NOT_LATEST
            | ResponseCode::FLOW_CONTROL
            | ResponseCode::GO_AWAY
    )
}

fn success(addr: String, answer: RemotingCommand, attempts: &Attempts) -> Result<(String, RemotingCommand), CallError> {
    if answer.code == ResponseCode::SUCCESS {
        return Ok((addr, answer));
    }
    let remark = answer.remark.unwrap_or_default();
    Err(CallError::Refused { addr, code: answer.code, remark, outcome_unknown: attempts.outcome_unknown() })
}

impl Inner {
    fn read_pull(
        &self,
        queue: &MessageQueue,
        offset: i64,
        addr: String,
        answer: RemotingCommand,
    ) -> Result<PullResult, PullError> {
        let status = match answer.code {
            ResponseCode::SUCCESS => PullStatus::Found,
            ResponseCode::PULL_NOT_FOUND => PullStatus::NoNewMessage,
            ResponseCode::PULL_RETRY_IMMEDIATELY => PullStatus::NoMatch,
            ResponseCode::PULL_OFFSET_MOVED if answer.remark.as_deref() == Some(status::OFFSET_RESET) => {
                PullStatus::OffsetReset
            }
            ResponseCode::PULL_OFFSET_MOVED => PullStatus::OffsetOutOfRange,
            code => {
                let remark = answer.remark.unwrap_or_default();
                return Err(CallError::Refused { addr, code, remark, outcome_unknown: false }.into());
            }
        };
        let header: PullMessageResponse =
            answer.header().map_err(|error| CallError::Malformed { addr: addr.clone(), why: error.to_string() })?;
        let scanned = header.next_begin_offset.saturating_sub(offset).clamp(0, PULL_MAX.into()) as usize;
        // A filter may have dropped most of the scanned messages, so the body limits the guess.
        let mut messages = Vec::with_capacity(scanned.min(answer.body.len() / size_of::<ReceivedMessage>()));
        let stopped_at = match status {
            PullStatus::Found => self.read_records(queue, offset, &addr, &answer, &mut messages)?,
            _ => None,
        };
        Ok(PullResult {
            status,
            messages,
            next_offset: stopped_at.unwrap_or(header.next_begin_offset),
            min_offset: header.min_offset,
            max_offset: header.max_offset,
        })
    }

    /// Appends the matching messages of a pull response to `messages`. If a damaged record ends the
    /// response early, returns the offset for the next pull.
    fn read_records(
        &self,
        queue: &MessageQueue,
        offset: i64,
        addr: &str,
        answer: &RemotingCommand,
        messages: &mut Vec<ReceivedMessage>,
    ) -> Result<Option<i64>, PullError> {
        let MessageQueue { topic, broker_name, queue_id } = queue;
        let skipped = |offset: i64, error: PullError| {
            warn!(topic, broker_name, queue = queue_id, offset, %error, "a damaged message is skipped");
        };
        let mut next_offset = offset;
        for (index, record) in Records::new(&answer.body).enumerate() {
            let record = match record {
                Ok(record) => record,
                // Return the intact messages. The next pull starts at the damaged record.
                Err(_) if index > 0 => return Ok(Some(next_offset)),
                Err(error) => {
                    let error = PullError::Record { addr: addr.to_owned(), index, error };
                    if !self.config.skip_damaged {
                        return Err(error);
                    }
                    // Skip the damaged record, whose own queue offset is unreadable. Advancing the
                    // pull offset by just one cannot skip an intact message.
                    skipped(offset, error);
                    return Ok(Some(offset.saturating_add(1)));
                }
            };
            let queue_offset = record.queue_offset();
            next_offset = queue_offset.saturating_add(1);
            if self.config.check_bodies && !record.body_is_intact() {
                let error = PullError::Checksum { addr: addr.to_owned(), queue_offset };
                if !self.config.skip_damaged {
                    return if index > 0 { Ok(Some(queue_offset)) } else { Err(error) };
                }
                skipped(queue_offset, error);
                continue;
            }
            let message = ReceivedMessage::new(&record, &answer.body);
            // The broker compares only hashes, so drop messages whose tag merely has the same hash.
            let has_one_of = |tags: &[String]| message.tag().is_some_and(|tag| tags.iter().any(|it| it == tag));
            if self.tags.as_deref().is_none_or(has_one_of) {
                messages.push(message);
            }
        }
        Ok(None)
    }
}
