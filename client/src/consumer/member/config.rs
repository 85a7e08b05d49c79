//! Settings of a push consumer. Every other kind of group member also runs on these settings.

use std::time::Duration;

use ledgermq_protocol::heartbeat::MessageModel;
use ledgermq_protocol::names;

use crate::config::range;
use crate::consumer::filter::Filter;
use crate::consumer::member::HandOverHook;
use crate::consumer::member::setters::member_setters;
use crate::consumer::start_at::StartAt;
use crate::error::ConfigError;

/// Maximum number of topics per consumer: the brokers' limit minus one, which is reserved for the
/// retry topic.
const SUBSCRIPTIONS_MAX: usize = 4_095;

/// Name of the `subscriptions` field in config errors.
pub(in crate::consumer) const SUBSCRIPTIONS: &str = "subscriptions";

/// A topic and its message filter.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Subscription {
    /// Name of the topic.
    pub topic: String,
    /// Which of the topic's messages to receive.
    pub filter: Filter,
}

/// How the members of a group divide the work.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ConsumeMode {
    /// The members share the queues: each message goes to one member. The brokers store the group's
    /// offsets.
    #[default]
    Clustering,
    /// Each member gets every message. Offsets are kept only in memory, so a restarted consumer
    /// starts where [`StartAt`] says.
    Broadcasting,
}

/// Settings of a push consumer. All members of a group must have the same group, subscriptions and
/// mode.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PushConsumerConfig {
    /// Consumer group name: 1 to 120 characters of `%|a-zA-Z0-9_-`. A client can join a group only
    /// once.
    pub group: String,
    /// Topics to consume, with their filters; 1 to 4,095 different topics. A topic that does not
    /// exist yet is consumed once it is created.
    pub subscriptions: Vec<Subscription>,
    /// How members divide the work. Default clustering.
    pub mode: ConsumeMode,
    /// Where to start in a queue without a committed offset. Default: at the end.
    pub start_at: StartAt,
    /// Maximum number of concurrent listener calls, over all queues. Default 64; 1 to 65,536.
    pub concurrency: usize,
    /// Whether the messages of a queue are delivered strictly in order: one at a time, with a retry
    /// before any later message. Default false.
    ///
    /// In clustering mode the member also locks each queue at its broker, which must support queue
    /// locks. Two members then never consume one queue at the same time, even while queues move. A
    /// member that cannot renew a lock for 30 s delivers no further message of that queue. A
    /// listener that is already running is not interrupted.
    pub ordered: bool,
    /// Maximum number of concurrent listener calls per queue, unless [`Self::ordered`] is set. With
    /// 1, a queue's messages are delivered one at a time and in order, except for retries after
    /// [`Verdict::Later`](crate::Verdict::Later). Default 16; 1 to 65,536.
    pub concurrency_per_queue: usize,
    /// Maximum number of buffered messages per queue, waiting or being processed. Pulling pauses at
    /// this limit, but one pull response may exceed it. Default 1,000; 1 to 100,000.
    pub buffer_messages_max: usize,
    /// Maximum bytes of buffered messages per queue. One pull response may exceed it. Default 8
    /// MiB; 1 byte to 1 GiB.
    pub buffer_bytes_max: usize,
    /// Maximum bytes of buffered messages over all queues. Each queue gets an equal share, which
    /// one pull response may exceed. Default 256 MiB; 1 byte or more.
    pub buffer_bytes_total_max: usize,
    /// Maximum distance, in offsets, that pulling may run ahead of the first unconsumed message.
    /// That many messages may be redelivered when a member dies, or when a queue moves while a
    /// listener takes longer than [`Self::hand_over_wait`]. Default 2,000; 1 to 1,000,000.
    pub span_max: u32,
    /// Maximum number of messages per pull. Default 32; 1 to 1,024.
    pub pull_batch: u32,
    /// How long a broker holds a pull while it waits for a message. Default 15 s; 0 to 60 s.
    pub pull_wait: Duration,
    /// Interval between periodic rebalances. Changes that brokers or name servers report trigger a
    /// rebalance immediately. Default 20 s; 100 ms to 1 h.
    pub rebalance_interval: Duration,
    /// Time that listeners get to finish their messages when their queue moves to another member.
    /// All members should have the same value. Default 3 s; 0 to 30 s.
    ///
    /// The queue's new owner waits up to this time plus half a second. It starts earlier once at
    /// most 32 messages could be delivered twice. It does not wait for a member that has died or
    /// left. Ordered members wait for the queue's lock instead.
    pub hand_over_wait: Duration,
    /// Hook that runs once for each queue that this member releases, also at shutdown. Use it to
    /// flush or drop per-queue state. The hook runs after the final commit, and is cancelled after
    /// half of [`Self::hand_over_wait`]. Listeners get the other half.
    ///
    /// A next owner that also has a hook waits for the whole `hand_over_wait`, so it starts the
    /// queue after this hook has ended. An ordered member keeps the queue's lock until the hook has
    /// ended, unless the lock is lost. Default none.
    pub before_hand_over: Option<HandOverHook>,
    /// How often offsets are committed. Default 5 s; 10 ms to 1 h.
    pub commit_interval: Duration,
    /// Delay before the first local retry of a failed message. It doubles with each further
    /// attempt. Default 1 s; 1 ms to 1 h.
    pub retry_delay_min: Duration,
    /// Maximum delay before a local retry. Default 1 min; from `retry_delay_min` to 1 h.
    pub retry_delay_max: Duration,
    /// Number of attempts that this member makes before it sends a message back to the broker. The
    /// broker later redelivers it to any member, which makes one attempt per redelivery. Default 3,
    /// which takes 3 s with the default delays; 1 to 1,000. Ignored if [`Self::ordered`] is set and
    /// in broadcasting mode: those consumers retry locally without limit.
    pub local_attempts: u32,
    /// Total number of attempts, by all members, before a message goes to the dead-letter queue:
    /// the topic `%DLQ%` followed by the group's name. 1 to 10,000. Default `None`: the group's
    /// settings on the brokers limit the redeliveries, to 16 by default. Ignored by ordered and
    /// broadcasting consumers, which retry locally.
    pub max_attempts: Option<u32>,
    /// Maximum time that a listener may spend on a message. After that it is cancelled at its next
    /// `await`, and the message is sent back to the broker. Ordered and broadcasting consumers
    /// retry it locally instead. Default `None`: no limit; 1 ms to 24 h. A listener that runs for a
    /// minute is always reported in the log.
    pub listener_timeout: Option<Duration>,
    /// Whether a damaged message is skipped, with a warning in the log. Otherwise its queue is
    /// blocked until the broker has repaired the message. Default false.
    pub skip_damaged: bool,
}

impl PushConsumerConfig {
    /// Returns the default settings for a group, without subscriptions.
    pub fn new(group: impl Into<String>) -> Self {
        Self {
            group: group.into(),
            subscriptions: Vec::new(),
            mode: ConsumeMode::Clustering,
            start_at: StartAt::End,
            concurrency: 64,
            ordered: false,
            concurrency_per_queue: 16,
            buffer_messages_max: 1_000,
            buffer_bytes_max: 8 << 20,
            buffer_bytes_total_max: 256 << 20,
            span_max: 2_000,
            pull_batch: 32,
            pull_wait: Duration::from_secs(15),
            rebalance_interval: Duration::from_secs(20),
            hand_over_wait: Duration::from_secs(3),
            before_hand_over: None,
            commit_interval: Duration::from_secs(5),
            retry_delay_min: Duration::from_secs(1),
            retry_delay_max: Duration::from_secs(60),
            local_attempts: 3,
            max_attempts: None,
            listener_timeout: None,
            skip_damaged: false,
        }
    }

    member_setters!();

    /// Sets [`Self::mode`].
    pub fn with_mode(mut self, mode: ConsumeMode) -> Self {
        self.mode = mode;
        self
    }

    /// Sets [`Self::concurrency`].
    pub fn with_concurrency(mut self, concurrency: usize) -> Self {
        self.concurrency = concurrency;
        self
    }

    /// Sets [`Self::ordered`].
    pub fn with_ordered(mut self, ordered: bool) -> Self {
        self.ordered = ordered;
        self
    }

    /// Sets [`Self::concurrency_per_queue`].
    pub fn with_concurrency_per_queue(mut self, concurrency: usize) -> Self {
        self.concurrency_per_queue = concurrency;
        self
    }

    /// Sets [`Self::retry_delay_min`] and [`Self::retry_delay_max`].
    pub fn with_retry_delays(mut self, min: Duration, max: Duration) -> Self {
        self.retry_delay_min = min;
        self.retry_delay_max = max;
        self
    }

    /// Sets [`Self::local_attempts`].
    pub fn with_local_attempts(mut self, attempts: u32) -> Self {
        self.local_attempts = attempts;
        self
    }

    /// Sets [`Self::max_attempts`].
    pub fn with_max_attempts(mut self, attempts: u32) -> Self {
        self.max_attempts = Some(attempts);
        self
    }

    /// Sets [`Self::span_max`].
    pub fn with_span_max(mut self, offsets: u32) -> Self {
        self.span_max = offsets;
        self
    }

    /// Sets [`Self::listener_timeout`].
    pub fn with_listener_timeout(mut self, timeout: Duration) -> Self {
        self.listener_timeout = Some(timeout);
        self
    }

    /// Returns the number of local attempts before a message is sent back; `None` if this consumer
    /// always retries locally.
    pub(in crate::consumer) fn local_attempts_max(&self) -> Option<u32> {
        let gives_back = self.mode == ConsumeMode::Clustering && !self.ordered;
        gives_back.then(|| self.local_attempts.min(self.max_attempts.unwrap_or(u32::MAX)))
    }

    /// Converts `max_attempts` to the number that the broker counts: redeliveries before a message
    /// becomes a dead letter.
    pub(in crate::consumer) fn give_backs_max(&self) -> Option<i32> {
        let left = self.max_attempts?.saturating_sub(self.local_attempts_max()?);
        Some(i32::try_from(left).unwrap_or(i32::MAX))
    }

    /// Returns the maximum number of concurrent listener calls per queue.
    pub(in crate::consumer) fn listeners_per_queue(&self) -> usize {
        if self.ordered { 1 } else { self.concurrency_per_queue }
    }

    /// Whether the consumer locks its queues at the brokers.
    pub(in crate::consumer) fn locks(&self) -> bool {
        self.ordered && self.mode == ConsumeMode::Clustering
    }

    pub(in crate::consumer) fn validate(&self) -> Result<(), ConfigError> {
        names::check_group(&self.group)?;
        if self.subscriptions.is_empty() || self.subscriptions.len() > SUBSCRIPTIONS_MAX {
            let value = format!("a list of {}", self.subscriptions.len());
            return Err(ConfigError::Value { key: "subscriptions", value, mend: "give 1 to 4,095 topics" });
        }
        for (n, subscription) in self.subscriptions.iter().enumerate() {
            let value = subscription.topic.clone();
            if let Err(error) = names::check_topic(&value) {
                let value = format!("{value:?} ({error})");
                return Err(ConfigError::Value { key: "subscriptions", value, mend: "give the name of a topic" });
            }
            if self.subscriptions[..n].iter().any(|earlier| earlier.topic == value) {
                return Err(ConfigError::Value { key: "subscriptions", value, mend: "give each topic once" });
            }
            subscription.filter.tags(SUBSCRIPTIONS)?;
        }
        count("concurrency", self.concurrency, 65_536, "give 1 to 65,536")?;
        count("concurrency_per_queue", self.concurrency_per_queue, 65_536, "give 1 to 65,536")?;
        count("buffer_messages_max", self.buffer_messages_max, 100_000, "give 1 to 100,000")?;
        count("buffer_bytes_max", self.buffer_bytes_max, 1 << 30, "give 1 byte to 1 GiB")?;
        count("buffer_bytes_total_max", self.buffer_bytes_total_max, usize::MAX, "give 1 byte or more")?;
        count("span_max", self.span_max as usize, 1_000_000, "give 1 to 1,000,000")?;
        count("pull_batch", self.pull_batch as usize, 1_024, "give 1 to 1,024")?;
        count("local_attempts", self.local_attempts as usize, 1_000, "give 1 to 1,000")?;
        count("max_attempts", self.max_attempts.unwrap_or(1) as usize, 10_000, "give 1 to 10,000")?;
        let (ms, hour) = (Duration::from_millis, Duration::from_secs(3600));
        range("pull_wait", self.pull_wait, Duration::ZERO, ms(60_000), "give 0 to 60 s")?;
        range("rebalance_interval", self.rebalance_interval, ms(100), hour, "give 100 ms to 1 h")?;
        range("hand_over_wait", self.hand_over_wait, Duration::ZERO, ms(30_000), "give 0 to 30 s")?;
        range("commit_interval", self.commit_interval, ms(10), hour, "give 10 ms to 1 h")?;
        range("listener_timeout", self.listener_timeout.unwrap_or(hour), ms(1), hour * 24, "give 1 ms to 24 h")?;
        range("retry_delay_min", self.retry_delay_min, ms(1), hour, "give 1 ms to 1 h")?;
        let mend = "give at least retry_delay_min, and at most 1 h";
        range("retry_delay_max", self.retry_delay_max, self.retry_delay_min, hour, mend)
    }
}

impl ConsumeMode {
    pub(in crate::consumer) fn on_the_wire(self) -> MessageModel {
        match self {
            Self::Clustering => MessageModel::Clustering,
            Self::Broadcasting => MessageModel::Broadcasting,
        }
    }
}

fn count(key: &'static str, value: usize, max: usize, mend: &'static str) -> Result<(), ConfigError> {
    if !(1..=max).contains(&value) {
        return Err(ConfigError::Value { key, value: value.to_string(), mend });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An invalid config is rejected up front, with the name of the invalid field.
    #[test]
    fn bad_values_are_named() {
        let good = || PushConsumerConfig::new("CG").with_subscription("T", "*");
        good().validate().unwrap();
        let bad = [
            ("subscriptions", PushConsumerConfig::new("CG")),
            ("subscriptions", good().with_subscription("T", "a")),
            ("subscriptions", good().with_subscription("bad topic", "*")),
            ("subscriptions", good().with_subscription("U", " || ")),
            ("subscriptions", good().with_filtered("U", Filter::Sql(" ".to_owned()))),
            ("concurrency", good().with_concurrency(0)),
            ("concurrency_per_queue", good().with_concurrency_per_queue(100_000)),
            ("commit_interval", good().with_commit_interval(Duration::ZERO)),
            ("retry_delay_max", good().with_retry_delays(Duration::from_secs(2), Duration::from_secs(1))),
            ("span_max", good().with_span_max(0)),
            ("buffer_messages_max", good().with_buffer_messages_max(0)),
            ("buffer_bytes_max", good().with_buffer_bytes_max(0)),
            ("pull_batch", good().with_pull_batch(0)),
            ("pull_wait", good().with_pull_wait(Duration::MAX)),
            ("rebalance_interval", good().with_rebalance_interval(Duration::ZERO)),
            ("listener_timeout", good().with_listener_timeout(Duration::MAX)),
            ("hand_over_wait", good().with_hand_over_wait(Duration::MAX)),
            ("local_attempts", good().with_local_attempts(0)),
            ("max_attempts", good().with_max_attempts(0)),
        ];
        for (name, config) in bad {
            let error = config.validate().unwrap_err();
            assert!(matches!(error, ConfigError::Value { key, .. } if key == name), "{name}: {error}");
        }
        assert!(matches!(PushConsumerConfig::new("a b").validate(), Err(ConfigError::Group(_))));
    }
    /// `max_attempts` is split exactly into local attempts and redeliveries. Brokers count
    /// redeliveries, while users count attempts.
    #[test]
    fn all_attempts_are_shared_out() {
        let config = || PushConsumerConfig::new("CG").with_subscription("T", "*");
        let shares = |config: PushConsumerConfig| (config.local_attempts_max(), config.give_backs_max());
        assert_eq!(shares(config()), (Some(3), None));
        assert_eq!(shares(config().with_max_attempts(10)), (Some(3), Some(7)));
        assert_eq!(
            shares(config().with_max_attempts(2)),
            (Some(2), Some(0)),
            "local attempts never exceed max_attempts"
        );
        assert_eq!(shares(config().with_max_attempts(10).with_ordered(true)), (None, None));
        assert_eq!(shares(config().with_max_attempts(10).with_mode(ConsumeMode::Broadcasting)), (None, None));
    }
}
