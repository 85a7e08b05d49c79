//! Settings of consumer groups.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::json::{self, bounded_map, bounded_vec, lenient};
use crate::topic::{DataVersion, MAX_ATTRIBUTES};

/// Maximum number of consumer groups in a decoded table of group settings.
pub const MAX_GROUPS: usize = 1_000_000;
/// Maximum number of topics to which a group can have fixed subscriptions.
pub const MAX_GROUP_TOPICS: usize = 4_096;
/// Maximum number of delays in a consumer group's retry policy.
pub const MAX_RETRY_STEPS: usize = 256;

/// The settings of a consumer group.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SubscriptionGroupConfig {
    /// The consumer group's free-form attributes.
    #[serde(deserialize_with = "bounded_map::<_, _, _, MAX_ATTRIBUTES>")]
    pub attributes: BTreeMap<String, String>,
    /// Id of the broker that consumers should pull from.
    pub broker_id: i64,
    /// Whether the group may consume in broadcast mode.
    pub consume_broadcast_enable: bool,
    /// Whether the group may consume at all.
    pub consume_enable: bool,
    /// RocketMQ's legacy setting that lets a consumer group start at a queue's oldest message.
    pub consume_from_min_enable: bool,
    /// Whether the group consumes in order.
    pub consume_message_orderly: bool,
    /// How long a consumer may take for a message, in minutes.
    pub consume_timeout_minute: i32,
    /// Name of the consumer group.
    pub group_name: String,
    /// The delays between retries.
    #[serde(deserialize_with = "lenient")]
    pub group_retry_policy: GroupRetryPolicy,
    /// The group's system flag.
    pub group_sys_flag: i32,
    /// Whether members are notified when the group's membership changes.
    pub notify_consumer_ids_changed_enable: bool,
    /// Number of retries before a message goes to the dead-letter topic.
    pub retry_max_times: i32,
    /// Number of queues of the retry topic.
    pub retry_queue_nums: i32,
    /// Subscriptions that are fixed by an operator.
    #[serde(deserialize_with = "bounded_vec::<_, _, MAX_GROUP_TOPICS>", skip_serializing_if = "Vec::is_empty")]
    pub subscription_data_set: Vec<SimpleSubscriptionData>,
    /// Id of the broker that slow consumers should pull from.
    pub which_broker_when_consume_slowly: i64,
}

impl Default for SubscriptionGroupConfig {
    fn default() -> Self {
        Self {
            attributes: BTreeMap::new(),
            broker_id: 0,
            consume_broadcast_enable: true,
            consume_enable: true,
            consume_from_min_enable: true,
            consume_message_orderly: false,
            consume_timeout_minute: 15,
            group_name: String::new(),
            group_retry_policy: GroupRetryPolicy::default(),
            group_sys_flag: 0,
            notify_consumer_ids_changed_enable: true,
            retry_max_times: 16,
            retry_queue_nums: 1,
            subscription_data_set: Vec::new(),
            which_broker_when_consume_slowly: 1,
        }
    }
}

impl SubscriptionGroupConfig {
    /// Returns the default settings, which a group gets when it is created on first use.
    pub fn new(group: impl Into<String>) -> Self {
        Self { group_name: group.into(), ..Self::default() }
    }
}

/// The delays between a message's retries.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GroupRetryPolicy {
    /// An explicit list of delays, for the type "CUSTOMIZED".
    #[serde(skip_serializing_if = "Option::is_none")]
    pub customized_retry_policy: Option<CustomizedRetryPolicy>,
    /// Exponentially growing delays, for the type "EXPONENTIAL".
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exponential_retry_policy: Option<ExponentialRetryPolicy>,
    /// Type of the retry policy: "CUSTOMIZED" or "EXPONENTIAL".
    #[serde(rename = "type")]
    pub kind: String,
}

impl Default for GroupRetryPolicy {
    fn default() -> Self {
        Self { customized_retry_policy: None, exponential_retry_policy: None, kind: "CUSTOMIZED".to_owned() }
    }
}

/// A retry policy with an explicit list of delays.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CustomizedRetryPolicy {
    /// The delay before each retry, in milliseconds.
    #[serde(deserialize_with = "bounded_vec::<_, _, MAX_RETRY_STEPS>")]
    pub next: Vec<i64>,
}

/// Delays that grow by a factor.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ExponentialRetryPolicy {
    /// The delay before a message's first retry, in milliseconds.
    pub initial: i64,
    /// The longest delay before a retry, in milliseconds.
    pub max: i64,
    /// Factor by which each delay exceeds the previous one.
    pub multiplier: f64,
}

/// A subscription fixed by an operator.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SimpleSubscriptionData {
    /// The filter expression.
    pub expression: String,
    /// The expression's type: "TAG" or "SQL92".
    pub expression_type: String,
    /// The topic that is subscribed to.
    pub topic: String,
    /// Version of the subscription.
    pub version: i64,
}

/// All consumer groups of a broker: the response body of GET_ALL_SUBSCRIPTIONGROUP_CONFIG.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SubscriptionGroupWrapper {
    /// Version of the broker's table of consumer groups.
    #[serde(deserialize_with = "lenient")]
    pub data_version: DataVersion,
    /// A bit mask of forbidden operations, by group and topic.
    #[serde(deserialize_with = "bounded_map::<_, _, _, MAX_GROUPS>")]
    pub forbidden_table: BTreeMap<String, BTreeMap<String, i32>>,
    /// The settings of each group.
    #[serde(deserialize_with = "bounded_map::<_, _, _, MAX_GROUPS>")]
    pub subscription_group_table: BTreeMap<String, SubscriptionGroupConfig>,
}

/// The body of UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct CreateGroupList {
    /// The settings of the consumer groups to create or update.
    #[serde(deserialize_with = "bounded_vec::<_, _, MAX_CREATED_GROUPS>")]
    pub group_config_list: Vec<SubscriptionGroupConfig>,
}

/// The body of DELETE_SUBSCRIPTION_GROUP_LIST.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct DeleteGroupList {
    /// Whether the groups' committed offsets are deleted too.
    pub clean_offset: bool,
    /// The names of the consumer groups to delete.
    #[serde(deserialize_with = "bounded_vec::<_, _, MAX_CREATED_GROUPS>")]
    pub group_name_list: Vec<String>,
}

/// Maximum number of consumer groups in one [`CreateGroupList`] or [`DeleteGroupList`]. Each group
/// becomes one entry of the Raft log.
pub const MAX_CREATED_GROUPS: usize = crate::topic::MAX_CREATED_TOPICS;

json::body!(SubscriptionGroupConfig, SubscriptionGroupWrapper, CreateGroupList, DeleteGroupList);
