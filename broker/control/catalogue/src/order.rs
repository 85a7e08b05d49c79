//! An operator's change of settings, consumer groups or topics.

use std::collections::BTreeMap;

use ledgermq_protocol::retention::RETENTION_MS;
use ledgermq_protocol::subscription_group::{GroupRetryPolicy, SubscriptionGroupConfig};
use ledgermq_protocol::topic::TopicConfig;
use serde::{Deserialize, Serialize};

use crate::entry::{Entry, Value, keeping_readable};
use crate::item::Item;

/// The body of LEDGER_CATALOGUE_ORDER.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Order {
    /// Changes live settings in all Raft groups.
    Settings {
        /// The new values, by their keys in `broker.toml`. An empty value restores the file's.
        values: BTreeMap<String, String>,
        /// Whether a new `retention_ms` leaves the pause after a restore in force. A file's later
        /// orders may still lengthen the topics' retention.
        #[serde(default, rename = "keepsPause", skip_serializing_if = "std::ops::Not::not")]
        keeps_pause: bool,
    },
    /// Changes live settings in one Raft group. Release 0.3.0 refuses it.
    SettingsIn {
        /// The broker name.
        group: String,
        /// As for all groups.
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
        /// Whether the operator has chosen the groups. Otherwise a group that misses the order
        /// differs unasked.
        #[serde(default, rename = "namesGroups", skip_serializing_if = "std::ops::Not::not")]
        names_groups: bool,
    },
    /// Takes back a topic's creation or change that a Raft group has refused. It deletes nothing:
    /// a group that has the topic reports it again. Only the tools of release 0.3.0 send it.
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
    /// Orders of the other kinds, which share one plan. Release 0.3.0 refuses it.
    Several(Vec<Order>),
}

impl Order {
    /// Returns the orders that this one consists of.
    pub fn parts(&self) -> &[Order] {
        if let Order::Several(orders) = self { orders } else { std::slice::from_ref(self) }
    }

    /// Returns the items that the order changes.
    pub fn items(&self) -> Vec<Item> {
        match self {
            Order::Settings { values, .. } | Order::SettingsIn { values, .. } => {
                values.keys().cloned().map(Item::Setting).collect()
            }
            Order::PutConsumerGroup { group, .. } | Order::DeleteConsumerGroup { group } => {
                vec![Item::ConsumerGroup(group.clone())]
            }
            Order::PutTopic { topic, .. } | Order::WithdrawTopic { topic, .. } | Order::DeleteTopic { topic, .. } => {
                vec![Item::Topic(topic.clone())]
            }
            Order::Several(orders) => orders.iter().flat_map(Order::items).collect(),
        }
    }

    /// Whether the order changes anything in a Raft group.
    pub fn concerns(&self, name: &str) -> bool {
        match self {
            Order::Settings { .. } | Order::PutConsumerGroup { .. } | Order::DeleteConsumerGroup { .. } => true,
            Order::SettingsIn { group, .. } | Order::WithdrawTopic { group, .. } => group == name,
            Order::PutTopic { groups, .. } => groups.contains_key(name),
            Order::DeleteTopic { groups, .. } => groups.is_empty() || groups.iter().any(|group| group == name),
            Order::Several(orders) => orders.iter().any(|order| order.concerns(name)),
        }
    }

    /// Whether the order deletes a topic or a consumer group.
    pub fn deletes(&self) -> bool {
        self.parts().iter().any(|order| matches!(order, Order::DeleteTopic { .. } | Order::DeleteConsumerGroup { .. }))
    }

    /// Whether one Raft group's report brings the order to all others, if the catalogue has missed
    /// it. A deletion must first wait out the leases, and a topic has no value for the cluster.
    pub fn travels_by_report(&self) -> bool {
        self.parts().iter().all(|order| matches!(order, Order::Settings { .. } | Order::PutConsumerGroup { .. }))
    }

    /// Whether the order ends a Raft group's pause after a restore, by choosing its `retention_ms`.
    pub fn ends_pause_in(&self, group: &str) -> bool {
        match self {
            Order::Settings { values, keeps_pause: false } | Order::SettingsIn { values, .. } => {
                self.concerns(group) && values.contains_key("retention_ms")
            }
            Order::Several(orders) => orders.iter().any(|order| order.ends_pause_in(group)),
            _ => false,
        }
    }
}

impl Entry {
    /// Whether a Raft group has the result of the entry's last `order`, or will get it. That fails
    /// for a group that the order has missed while the ordering group was down. `is_heard` says
    /// that the group has reported all its changes.
    pub fn is_bound_for(&self, order: &Order, group: &str, is_heard: bool) -> bool {
        match order {
            _ if !order.concerns(group) => false,
            Order::PutTopic { groups, .. } => {
                let own = self.topic_in(group);
                groups.get(group).map(|wanted| keeping_readable(wanted, own)).as_ref() == own
            }
            Order::DeleteTopic { .. } | Order::DeleteConsumerGroup { .. } => {
                self.deletion_in(group).is_some() || (is_heard && self.value_in(group).is_none())
            }
            Order::SettingsIn { values, .. } => {
                let text = if let Some(Value::Setting(text)) = self.value_in(group) { text.as_str() } else { "" };
                values.values().any(|value| value == text)
            }
            _ => true,
        }
    }
}

/// Returns the settings that turn a Raft group's `own` copy of a topic into `wanted`. RocketMQ's
/// request keeps an attribute unless it names the removal.
pub fn with_removals(wanted: &TopicConfig, own: Option<&TopicConfig>) -> TopicConfig {
    let has_retention = |copy: &TopicConfig| copy.attributes.contains_key(RETENTION_MS);
    let mut request = wanted.clone();
    if own.is_some_and(has_retention) && !has_retention(wanted) {
        request.attributes.insert(format!("-{RETENTION_MS}"), String::new());
    }
    request
}

/// Changes to the settings of a consumer group. What is not set stays as it is.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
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
    /// Time for which a consumer may work on a message. Release 0.3.0 ignores this and the rest.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_minutes: Option<i32>,
    /// The delays between retries.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_policy: Option<GroupRetryPolicy>,
    /// Attributes to set.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub attributes: BTreeMap<String, String>,
}

impl ConsumerGroupChange {
    /// Returns the change that gives a new consumer group the settings of `config`. It names only
    /// those that differ from the defaults.
    pub fn towards(config: &SubscriptionGroupConfig) -> Self {
        fn unusual<T: PartialEq + Clone>(value: &T, default: &T) -> Option<T> {
            (value != default).then(|| value.clone())
        }
        let default = SubscriptionGroupConfig::default();
        Self {
            tries: unusual(&config.retry_max_times, &default.retry_max_times),
            retry_queues: unusual(&config.retry_queue_nums, &default.retry_queue_nums),
            consume: unusual(&config.consume_enable, &default.consume_enable),
            broadcast: unusual(&config.consume_broadcast_enable, &default.consume_broadcast_enable),
            ordered: unusual(&config.consume_message_orderly, &default.consume_message_orderly),
            timeout_minutes: unusual(&config.consume_timeout_minute, &default.consume_timeout_minute),
            retry_policy: unusual(&config.group_retry_policy, &default.group_retry_policy),
            attributes: config.attributes.clone(),
        }
    }

    /// Changes the settings that are named.
    pub fn apply(&self, config: &mut SubscriptionGroupConfig) {
        config.retry_max_times = self.tries.unwrap_or(config.retry_max_times);
        config.retry_queue_nums = self.retry_queues.unwrap_or(config.retry_queue_nums);
        config.consume_enable = self.consume.unwrap_or(config.consume_enable);
        config.consume_broadcast_enable = self.broadcast.unwrap_or(config.consume_broadcast_enable);
        config.consume_message_orderly = self.ordered.unwrap_or(config.consume_message_orderly);
        config.consume_timeout_minute = self.timeout_minutes.unwrap_or(config.consume_timeout_minute);
        if let Some(policy) = &self.retry_policy {
            config.group_retry_policy = policy.clone();
        }
        config.attributes.extend(self.attributes.clone());
    }
}
