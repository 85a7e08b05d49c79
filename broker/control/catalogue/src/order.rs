//! An operator's change for the whole cluster, and its outcome.

use std::collections::BTreeMap;

use ledgermq_protocol::subscription_group::SubscriptionGroupConfig;
use ledgermq_protocol::topic::TopicConfig;
use serde::{Deserialize, Serialize};

/// The body of LEDGER_CATALOGUE_ORDER. Repeating an order is harmless.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Order {
    /// Changes live settings in all Raft groups.
    Settings {
        /// The new values, by their keys in `broker.toml`. An empty value restores the file's.
        values: BTreeMap<String, String>,
    },
    /// Creates or changes a consumer group in all Raft groups.
    PutConsumerGroup {
        /// The consumer group.
        group: String,
        /// The settings to change.
        change: ConsumerGroupChange,
    },
    /// Deletes a consumer group with its offsets in all Raft groups.
    DeleteConsumerGroup {
        /// The consumer group.
        group: String,
    },
    /// Creates or changes a topic in the named Raft groups. The other groups stay as they are.
    PutTopic {
        /// The topic.
        topic: String,
        /// The topic's complete settings, by broker name.
        groups: BTreeMap<String, TopicConfig>,
        /// If the operator has set the retention that `groups` have: the broker names for which it
        /// is meant. An empty list means all, also those that are not known to have the topic.
        #[serde(default, rename = "retentionFor", skip_serializing_if = "Option::is_none")]
        retention_for: Option<Vec<String>>,
    },
    /// Takes back a topic's creation or change that a Raft group has refused. It deletes nothing:
    /// a group that has the topic reports it again.
    WithdrawTopic {
        /// The topic.
        topic: String,
        /// The broker name that has refused the topic.
        group: String,
        /// The settings that the topic has in that group, if it exists there.
        copy: Option<TopicConfig>,
    },
    /// Deletes a topic with its messages.
    DeleteTopic {
        /// The topic.
        topic: String,
        /// The broker names that lose the topic. An empty list means all.
        groups: Vec<String>,
    },
}

/// Changes to the settings of a consumer group. What is not set stays as it is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ConsumerGroupChange {
    /// Number of retries before a message becomes a dead letter.
    pub tries: Option<i32>,
    /// Number of queues that the group's retry topic has on each broker name.
    pub retry_queues: Option<i32>,
    /// Whether the group may consume messages.
    pub consume: Option<bool>,
    /// Whether the group may use broadcast mode.
    pub broadcast: Option<bool>,
    /// Whether the group consumes each queue in order.
    pub ordered: Option<bool>,
}

impl ConsumerGroupChange {
    /// Changes the settings that are named.
    pub fn apply(&self, config: &mut SubscriptionGroupConfig) {
        config.retry_max_times = self.tries.unwrap_or(config.retry_max_times);
        config.retry_queue_nums = self.retry_queues.unwrap_or(config.retry_queue_nums);
        config.consume_enable = self.consume.unwrap_or(config.consume_enable);
        config.consume_broadcast_enable = self.broadcast.unwrap_or(config.consume_broadcast_enable);
        config.consume_message_orderly = self.ordered.unwrap_or(config.consume_message_orderly);
    }
}

/// What has become of an order. Both lists are empty if it has not reached the catalogue.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Outcome {
    /// The Raft groups that have carried the order out.
    pub done: Vec<String>,
    /// The Raft groups without a leader. They carry the order out when they return.
    pub down: Vec<String>,
}

impl Outcome {
    /// Whether nothing is left to do for a Raft group. Any other group needs RocketMQ's request.
    pub fn covers(&self, group: &str) -> bool {
        self.done.iter().chain(&self.down).any(|name| name == group)
    }
}
