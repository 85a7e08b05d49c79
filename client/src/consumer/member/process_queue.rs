//! The process queue: the buffered messages of one queue, whether waiting, being processed or
//! awaiting a retry. It does no I/O and reads no clock.
//!
//! A message is removed when it is consumed or sent back to its broker. The lowest remaining offset
//! is safe to commit, because every message below it is finished.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use ledgermq_protocol::json::object_map::MessageQueue;
use ledgermq_protocol::names;
use tokio::time::Instant;

use crate::consumer::delivery::{Delivery, Parcel};
use crate::consumer::member::config::PushConsumerConfig;
use crate::message::ReceivedMessage;

/// Maximum number of doublings of the retry delay. After that many, the delay exceeds every allowed
/// `retry_delay_max`.
const DOUBLINGS_MAX: u32 = 30;

/// The buffer limits and retry settings for one queue of a consumer.
#[derive(Debug, Clone, Copy)]
struct Bounds {
    messages_max: usize,
    bytes_max: usize,
    span_max: i64,
    pull_batch: usize,
    /// Whether a message that awaits a retry blocks all later messages.
    ordered: bool,
    retry_delay_min: Duration,
    retry_delay_max: Duration,
    /// Number of local attempts before a message is sent back to the broker; `None` for unlimited.
    local_attempts_max: Option<u32>,
}

/// The buffered messages of one queue, by offset.
#[derive(Debug)]
pub(in crate::consumer) struct ProcessQueue {
    queue: Arc<MessageQueue>,
    /// Whether this is a queue of the group's retry topic.
    is_retry: bool,
    bounds: Bounds,
    /// First offset that has not been pulled yet. Valid only once [`Self::has_begun`] is true.
    next_pull: i64,
    /// Whether the offset at which this queue starts to be consumed is known yet.
    has_begun: bool,
    /// The last committed offset; `None` before the first commit.
    committed: Option<i64>,
    /// Number of seeks so far. The result of a pull that started before a seek is discarded.
    seeks: u64,
    /// All buffered messages, by offset. Each one waits for its first attempt (`ready`), waits for
    /// a retry (`again`), or is being processed.
    unfinished: BTreeMap<i64, Held>,
    /// Offsets not yet passed to a listener, in queue order.
    ready: VecDeque<i64>,
    /// Offsets that await a retry, each with its due time.
    again: BTreeSet<(Instant, i64)>,
    /// Total size of the buffered messages, in bytes.
    bytes: usize,
}

#[derive(Debug)]
struct Held {
    parcel: Arc<Parcel>,
    /// Number of attempts to consume the message before it was pulled this time. It is 0 except for
    /// messages from the retry topic.
    before: u32,
    /// Number of attempts to consume the message since this member pulled it.
    attempts: u32,
}

impl ProcessQueue {
    pub(in crate::consumer) fn new(queue: MessageQueue, config: &PushConsumerConfig) -> Self {
        let bounds = Bounds {
            messages_max: config.buffer_messages_max,
            bytes_max: config.buffer_bytes_max,
            span_max: i64::from(config.span_max),
            pull_batch: config.pull_batch as usize,
            ordered: config.ordered,
            retry_delay_min: config.retry_delay_min,
            retry_delay_max: config.retry_delay_max,
            local_attempts_max: config.local_attempts_max(),
        };
        Self {
            is_retry: names::is_retry_topic(&queue.topic),
            queue: Arc::new(queue),
            bounds,
            next_pull: 0,
            has_begun: false,
            committed: None,
            seeks: 0,
            unfinished: BTreeMap::new(),
            ready: VecDeque::new(),
            again: BTreeSet::new(),
            bytes: 0,
        }
    }

    /// Continues at another offset. The buffer must be empty, because its messages would not match
    /// the new position.
    pub(in crate::consumer) fn jump(&mut self, offset: i64) {
        assert!(self.is_empty(), "the buffer is not empty when the queue jumps to another offset");
        self.next_pull = offset.max(0);
        self.has_begun = true;
        self.committed = None;
    }

    /// Discards the buffered messages and continues at `offset`.
    pub(in crate::consumer) fn seek(&mut self, offset: i64) {
        self.unfinished.clear();
        self.ready.clear();
        self.again.clear();
        self.bytes = 0;
        self.seeks += 1;
        self.jump(offset);
    }

    /// Discards the buffered messages and the position. The start offset must be looked up again.
    pub(in crate::consumer) fn restart(&mut self) {
        self.seek(0);
        self.has_begun = false;
    }

    /// Returns the number of seeks so far.
    pub(in crate::consumer) fn seeks(&self) -> u64 {
        self.seeks
    }

    /// Whether the offset at which this queue starts to be consumed is known yet.
    pub(in crate::consumer) fn has_begun(&self) -> bool {
        self.has_begun
    }

    /// Whether the buffer is empty.
    pub(in crate::consumer) fn is_empty(&self) -> bool {
        self.unfinished.is_empty()
    }

    /// Returns the total size of the buffered messages, in bytes.
    pub(in crate::consumer) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the next offset to pull.
    pub(in crate::consumer) fn next_pull(&self) -> i64 {
        self.next_pull
    }

    /// Returns how many messages to pull now; 0 while a buffer limit is reached.
    pub(in crate::consumer) fn room(&self) -> usize {
        let span = self.next_pull - self.lowest_unfinished();
        if self.bytes >= self.bounds.bytes_max || span >= self.bounds.span_max {
            return 0;
        }
        self.bounds.messages_max.saturating_sub(self.unfinished.len()).min(self.bounds.pull_batch)
    }

    /// Adds the messages of a pull. `next_offset` is where the next pull starts.
    pub(in crate::consumer) fn put(&mut self, messages: Vec<ReceivedMessage>, next_offset: i64) {
        for message in messages {
            let offset = message.queue_offset();
            // Offsets below `next_pull` were already pulled. Skip them, in case a broker returns a
            // message twice.
            if offset < self.next_pull {
                continue;
            }
            self.next_pull = offset.saturating_add(1);
            self.bytes += message.weight();
            self.ready.push_back(offset);
            let before = self.tries_before(&message);
            self.unfinished.insert(offset, Held { parcel: Parcel::new(message), before, attempts: 0 });
        }
        self.next_pull = self.next_pull.max(next_offset);
    }

    /// Returns how often listeners have tried a message before it was pulled this time. For a
    /// message from the retry topic, that is all local attempts plus one per earlier redelivery.
    fn tries_before(&self, message: &ReceivedMessage) -> u32 {
        let Some(first) = self.bounds.local_attempts_max.filter(|_| self.is_retry) else { return 0 };
        let times_back = u32::try_from(message.reconsume_times()).unwrap_or(0);
        first.saturating_add(times_back.saturating_sub(1))
    }

    /// Whether a message can be passed to a listener now.
    pub(in crate::consumer) fn can_start(&self, now: Instant) -> bool {
        match self.again.first() {
            Some((due, _)) if *due <= now => true,
            Some(_) if self.bounds.ordered => false,
            _ => !self.ready.is_empty(),
        }
    }

    /// Takes the next message for a listener: a due retry if there is one, otherwise the next in
    /// queue order.
    pub(in crate::consumer) fn start(&mut self, now: Instant) -> Option<Delivery> {
        let offset = match self.again.first() {
            Some(&(due, offset)) if due <= now => {
                self.again.pop_first();
                offset
            }
            Some(_) if self.bounds.ordered => return None,
            _ => self.ready.pop_front()?,
        };
        let held = self.unfinished.get_mut(&offset).expect("a waiting message is in the buffer");
        held.attempts = held.attempts.saturating_add(1);
        let attempt = held.before.saturating_add(held.attempts);
        Some(Delivery { queue: Arc::clone(&self.queue), parcel: Arc::clone(&held.parcel), attempt })
    }

    /// Whether a message that has just failed has used up its attempts in this client, and so must
    /// be sent back to the broker.
    pub(in crate::consumer) fn is_to_give_back(&self, offset: i64) -> bool {
        let held = self.unfinished.get(&offset).expect("a message being processed is in the buffer");
        // A message from the retry topic gets one attempt per redelivery.
        self.bounds.local_attempts_max.is_some_and(|tries| held.attempts >= if self.is_retry { 1 } else { tries })
    }

    /// Removes a message that was consumed or sent back to the broker.
    pub(in crate::consumer) fn finish(&mut self, offset: i64) {
        let held = self.unfinished.remove(&offset).expect("a message being processed is in the buffer");
        self.bytes -= held.parcel.message.weight();
    }

    /// Whether any message has been given to the application and is not finished yet.
    pub(in crate::consumer) fn has_given(&self) -> bool {
        self.unfinished.len() > self.ready.len()
    }

    /// Marks all messages that were given to the application as finished. Returns whether there
    /// were any.
    pub(in crate::consumer) fn finish_given(&mut self) -> bool {
        let first_ready = self.ready.front().copied().unwrap_or(self.next_pull);
        let ready = self.unfinished.split_off(&first_ready);
        let given = std::mem::replace(&mut self.unfinished, ready);
        self.bytes -= given.values().map(|held| held.parcel.message.weight()).sum::<usize>();
        !given.is_empty()
    }

    /// Schedules a local retry of the message at `offset`, with a delay that doubles with each
    /// attempt.
    pub(in crate::consumer) fn retry(&mut self, offset: i64, now: Instant) {
        let held = self.unfinished.get(&offset).expect("a message being processed is in the buffer");
        let doublings = held.attempts.saturating_sub(1).min(DOUBLINGS_MAX);
        let delay = self.bounds.retry_delay_min.saturating_mul(1 << doublings).min(self.bounds.retry_delay_max);
        self.retry_at(offset, now + delay);
    }

    /// Schedules a local retry of the message at `offset` for the time `due`.
    pub(in crate::consumer) fn retry_at(&mut self, offset: i64, due: Instant) {
        let held = self.unfinished.get_mut(&offset).expect("a message being processed is in the buffer");
        if held.attempts == 1 {
            // Copy the message, so that a long wait does not keep the whole pull response in
            // memory.
            held.parcel = Parcel::new(held.parcel.message.detached());
        }
        self.again.insert((due, offset));
    }

    /// Schedules a local retry of the message at `offset`, without counting its last attempt.
    pub(in crate::consumer) fn release(&mut self, offset: i64, now: Instant) {
        let held = self.unfinished.get_mut(&offset).expect("a message being processed is in the buffer");
        held.attempts = held.attempts.saturating_sub(1);
        self.again.insert((now + self.bounds.retry_delay_min, offset));
    }

    /// Returns when the next retry is due.
    pub(in crate::consumer) fn next_again(&self) -> Option<Instant> {
        self.again.first().map(|(due, _)| *due)
    }

    /// Returns the next offset to consume. Every message below it is finished.
    fn lowest_unfinished(&self) -> i64 {
        self.unfinished.first_key_value().map_or(self.next_pull, |(offset, _)| *offset)
    }

    /// Returns the offset to commit, unless it is already committed.
    pub(in crate::consumer) fn to_commit(&self) -> Option<i64> {
        let offset = self.lowest_unfinished();
        (self.has_begun && self.committed != Some(offset)).then_some(offset)
    }

    /// Returns the last committed offset.
    pub(in crate::consumer) fn last_committed(&self) -> Option<i64> {
        self.committed
    }

    /// Records that an offset was committed.
    pub(in crate::consumer) fn committed(&mut self, offset: i64) {
        self.committed = Some(offset);
    }
}

#[cfg(test)]
mod tests;
