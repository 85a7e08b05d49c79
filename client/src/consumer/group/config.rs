//! Settings of a group consumer.

use std::time::Duration;

use crate::consumer::member::HandOverHook;
use crate::consumer::member::config::{PushConsumerConfig, Subscription};
use crate::consumer::member::setters::member_setters;
use crate::consumer::start_at::StartAt;
use crate::error::ConfigError;

/// Upper limit of the `poll_max` setting.
const POLL_MAX: usize = 100_000;

/// Settings of a group consumer. All members of a group must have the same group name and
/// subscriptions, and be of the same kind: group consumers do not receive the messages that push
/// consumers send back for retry.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupConsumerConfig {
    /// Consumer group name: 1 to 120 characters of `%|a-zA-Z0-9_-`. A client can join a group only
    /// once.
    pub group: String,
    /// Topics to consume, with their filters; 1 to 4,095 different topics. A topic that does not
    /// exist yet is consumed once it is created.
    pub subscriptions: Vec<Subscription>,
    /// Where to start in a queue without a committed offset. Default: at the end.
    pub start_at: StartAt,
    /// Maximum number of messages that one poll returns. Default 32; 1 to 100,000.
    pub poll_max: usize,
    /// Whether offsets are committed automatically: every [`Self::commit_interval`], when a queue
    /// moves, and at shutdown. A message counts as consumed once the next poll starts. If false,
    /// only [`commit`](crate::GroupConsumer::commit) commits offsets. Default true.
    pub auto_commit: bool,
    /// How often offsets are committed. Default 5 s; 10 ms to 1 h.
    pub commit_interval: Duration,
    /// Maximum number of buffered messages per queue, polled or not. Pulling pauses at this limit,
    /// but one pull response may exceed it. Default 1,000; 1 to 100,000.
    pub buffer_messages_max: usize,
    /// Maximum bytes of buffered messages per queue. One pull response may exceed it. Default 8
    /// MiB; 1 byte to 1 GiB.
    pub buffer_bytes_max: usize,
    /// Maximum bytes of buffered messages over all queues. Each queue gets an equal share, which
    /// one pull response may exceed. Default 256 MiB; 1 byte or more.
    pub buffer_bytes_total_max: usize,
    /// Maximum number of messages per pull. Default 32; 1 to 1,024.
    pub pull_batch: u32,
    /// How long a broker holds a pull while it waits for a message. Default 15 s; 0 to 60 s.
    pub pull_wait: Duration,
    /// Interval between periodic rebalances. Changes that brokers or name servers report trigger a
    /// rebalance immediately. Default 20 s; 100 ms to 1 h.
    pub rebalance_interval: Duration,
    /// Time that the caller gets to finish the last poll's messages when their queue moves to
    /// another member. In other respects it works like [`PushConsumerConfig::hand_over_wait`].
    /// Default 3 s; 0 to 30 s.
    pub hand_over_wait: Duration,
    /// Hook that runs in its own task for each queue that this member releases, as
    /// [`PushConsumerConfig::before_hand_over`]. Default none.
    pub before_hand_over: Option<HandOverHook>,
    /// Whether a damaged message is skipped, with a warning in the log. Otherwise its queue is
    /// blocked until the broker has repaired the message. Default false.
    pub skip_damaged: bool,
}

impl GroupConsumerConfig {
    /// Returns the default settings for a group, without subscriptions.
    pub fn new(group: impl Into<String>) -> Self {
        let member = PushConsumerConfig::new(group);
        Self {
            group: member.group,
            subscriptions: member.subscriptions,
            start_at: member.start_at,
            poll_max: 32,
            auto_commit: true,
            commit_interval: member.commit_interval,
            buffer_messages_max: member.buffer_messages_max,
            buffer_bytes_max: member.buffer_bytes_max,
            buffer_bytes_total_max: member.buffer_bytes_total_max,
            pull_batch: member.pull_batch,
            pull_wait: member.pull_wait,
            rebalance_interval: member.rebalance_interval,
            hand_over_wait: member.hand_over_wait,
            before_hand_over: member.before_hand_over,
            skip_damaged: member.skip_damaged,
        }
    }

    member_setters!();

    /// Sets [`Self::poll_max`].
    pub fn with_poll_max(mut self, messages: usize) -> Self {
        self.poll_max = messages;
        self
    }

    /// Sets [`Self::auto_commit`].
    pub fn with_auto_commit(mut self, auto_commit: bool) -> Self {
        self.auto_commit = auto_commit;
        self
    }

    /// Validates `poll_max` and converts this config to a push consumer's config, which all kinds
    /// of group member use internally. The other fields are validated on joining the group.
    pub(super) fn into_member(self) -> Result<PushConsumerConfig, ConfigError> {
        if !(1..=POLL_MAX).contains(&self.poll_max) {
            let value = self.poll_max.to_string();
            return Err(ConfigError::Value { key: "poll_max", value, mend: "give 1 to 100,000" });
        }
        Ok(PushConsumerConfig {
            subscriptions: self.subscriptions,
            start_at: self.start_at,
            commit_interval: self.commit_interval,
            buffer_messages_max: self.buffer_messages_max,
            buffer_bytes_max: self.buffer_bytes_max,
            buffer_bytes_total_max: self.buffer_bytes_total_max,
            pull_batch: self.pull_batch,
            pull_wait: self.pull_wait,
            rebalance_interval: self.rebalance_interval,
            hand_over_wait: self.hand_over_wait,
            before_hand_over: self.before_hand_over,
            skip_damaged: self.skip_damaged,
            // Let pulls run far ahead of the first unconsumed offset. Polls consume in order, so no
            // old message stays unfinished and holds back the commit.
            span_max: 1_000_000,
            ..PushConsumerConfig::new(self.group)
        })
    }
}
