//! Settings of topics and subscription groups, as kept in the log and the store. The protocol crate
//! defines their JSON forms.

use std::collections::BTreeMap;

pub use ledgermq_protocol::topic::{MESSAGE_TYPE, QUEUES_PER_TOPIC_MAX};
use prost::Message;
use thiserror::Error;

/// Maximum number of attributes of one topic or group.
pub const ATTRIBUTES_MAX: usize = 64;
/// Longest name of an attribute in bytes.
pub const ATTRIBUTE_NAME_LEN_MAX: usize = 128;
/// Longest value of an attribute in bytes.
pub const ATTRIBUTE_VALUE_LEN_MAX: usize = 1024;
/// Longest retry policy (JSON) in bytes.
pub const RETRY_POLICY_LEN_MAX: usize = 4096;

/// Bits of a topic's permission.
pub mod perm {
    /// The topic may serve as a template for automatically created topics.
    pub const INHERIT: u32 = 1;
    /// Producers may send to the topic.
    pub const WRITE: u32 = 2;
    /// Consumers may read from the topic.
    pub const READ: u32 = 4;
    /// RocketMQ's legacy priority permission; kept for clients that set it.
    pub const PRIORITY: u32 = 8;
    /// All permission bits that exist.
    pub const ALL: u32 = 15;
}

/// Settings of a topic.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TopicSettings {
    /// Number of queues that consumers may read.
    #[prost(uint32, tag = "1")]
    pub read_queues: u32,
    /// Number of queues that producers may send to.
    #[prost(uint32, tag = "2")]
    pub write_queues: u32,
    /// The topic's permissions, as a combination of the bits in [`perm`].
    #[prost(uint32, tag = "3")]
    pub perm: u32,
    /// RocketMQ's `topicSysFlag`; stored but not interpreted.
    #[prost(int32, tag = "4")]
    pub sys_flag: i32,
    /// RocketMQ's `order`: the topic's route is fixed by an entry in the name server's key-value
    /// config.
    #[prost(bool, tag = "5")]
    pub order: bool,
    /// RocketMQ's `topicFilterType` MULTI_TAG (legacy).
    #[prost(bool, tag = "6")]
    pub multi_tag: bool,
    /// The topic's attributes, for example `message.type` = `FIFO`.
    #[prost(btree_map = "string, string", tag = "7")]
    pub attributes: BTreeMap<String, String>,
}

/// Settings of a subscription group; the names are those of RocketMQ's `SubscriptionGroupConfig`.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct GroupSettings {
    /// Whether the subscription group may consume at all.
    #[prost(bool, tag = "1")]
    pub consume_enable: bool,
    /// RocketMQ's `consumeFromMinEnable`; stored but has no effect.
    #[prost(bool, tag = "2")]
    pub consume_from_min_enable: bool,
    /// Whether consumers of the group may broadcast.
    #[prost(bool, tag = "3")]
    pub consume_broadcast_enable: bool,
    /// Whether the consumer group gets popped messages in queue order.
    #[prost(bool, tag = "4")]
    pub consume_message_orderly: bool,
    /// Number of queues of the group's retry topic.
    #[prost(int32, tag = "5")]
    pub retry_queues: i32,
    /// Number of redeliveries before a message becomes a dead letter.
    #[prost(int32, tag = "6")]
    pub retry_max_times: i32,
    /// RocketMQ's `groupRetryPolicy` as JSON; empty for the default.
    #[prost(string, tag = "7")]
    pub retry_policy: String,
    /// RocketMQ's `brokerId` setting of a subscription group; stored but has no effect.
    #[prost(int64, tag = "8")]
    pub broker_id: i64,
    /// Id of the broker that is suggested to a consumer that lags far behind.
    #[prost(int64, tag = "9")]
    pub which_broker_when_consume_slowly: i64,
    /// Whether consumers are notified when the group's members change.
    #[prost(bool, tag = "10")]
    pub notify_consumer_ids_changed: bool,
    /// RocketMQ's `groupSysFlag`; stored but not interpreted.
    #[prost(int32, tag = "11")]
    pub sys_flag: i32,
    /// Minutes for which a gRPC push consumer may keep a message. The default sets no such limit.
    #[prost(int32, tag = "12")]
    pub consume_timeout_minutes: i32,
    /// The subscription group's attributes, by name.
    #[prost(btree_map = "string, string", tag = "13")]
    pub attributes: BTreeMap<String, String>,
}

/// Why a setting of a topic or subscription group is rejected.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum SettingsError {
    /// A numeric setting is out of range.
    #[error("{setting} is {value}, but must be from {min} to {max}")]
    Range {
        /// Name of the setting that is out of range.
        setting: &'static str,
        /// The setting's rejected value.
        value: i64,
        /// Smallest value that the setting may have.
        min: i64,
        /// Largest value that the setting may have.
        max: i64,
    },
    /// A topic or subscription group has too many attributes, or an attribute is too long or has an
    /// empty name.
    #[error(
        "too many or too long attributes: at most {ATTRIBUTES_MAX} are allowed, with names of 1 to \
         {ATTRIBUTE_NAME_LEN_MAX} bytes and values of at most {ATTRIBUTE_VALUE_LEN_MAX} bytes"
    )]
    Attributes,
    /// A known attribute has an invalid value.
    #[error("attribute {name} is {value:?}; the allowed values are {allowed}")]
    Value {
        /// Name of the attribute whose value is invalid.
        name: &'static str,
        /// The attribute's rejected value.
        value: String,
        /// Description of the values that the attribute may have.
        allowed: String,
    },
}

impl TopicSettings {
    /// Returns the settings of a readable and writable topic with `queues` read and write queues.
    pub fn plain(queues: u32) -> Self {
        TopicSettings {
            read_queues: queues,
            write_queues: queues,
            perm: perm::READ | perm::WRITE,
            ..TopicSettings::default()
        }
    }

    /// Returns the number of queues: the larger of the read and write counts.
    pub fn queues(&self) -> u32 {
        self.read_queues.max(self.write_queues)
    }

    /// Whether producers may send to the topic.
    pub fn writable(&self) -> bool {
        self.perm & perm::WRITE != 0
    }

    /// Whether consumers may read from the topic.
    pub fn readable(&self) -> bool {
        self.perm & perm::READ != 0
    }

    /// Whether the topic has the type FIFO.
    pub fn is_fifo(&self) -> bool {
        self.attributes.get(MESSAGE_TYPE).is_some_and(|kind| kind == "FIFO")
    }

    /// Whether each queue of the topic stands for one priority.
    pub fn has_priorities(&self) -> bool {
        self.attributes.get(MESSAGE_TYPE).is_some_and(|kind| kind == "PRIORITY")
    }

    /// Whether the topic may serve as a template for automatically created topics.
    pub fn inheritable(&self) -> bool {
        self.perm & perm::INHERIT != 0
    }

    /// Checks that the topic's settings are within their allowed ranges.
    ///
    /// # Errors
    /// [`SettingsError`] naming the setting.
    pub fn check(&self) -> Result<(), SettingsError> {
        let most = i64::from(QUEUES_PER_TOPIC_MAX);
        in_range("readQueueNums", i64::from(self.read_queues), 0, most)?;
        in_range("writeQueueNums", i64::from(self.write_queues), 0, most)?;
        in_range("readQueueNums and writeQueueNums", i64::from(self.queues()), 1, most)?;
        in_range("perm", i64::from(self.perm), 0, i64::from(perm::ALL))?;
        check_attributes(&self.attributes)
    }
}

impl GroupSettings {
    /// Returns the default settings of a subscription group.
    pub fn standard() -> Self {
        GroupSettings {
            consume_enable: true,
            consume_from_min_enable: true,
            consume_broadcast_enable: true,
            consume_message_orderly: false,
            retry_queues: 1,
            retry_max_times: 16,
            retry_policy: String::new(),
            broker_id: 0,
            which_broker_when_consume_slowly: 1,
            notify_consumer_ids_changed: true,
            sys_flag: 0,
            consume_timeout_minutes: 15,
            attributes: BTreeMap::new(),
        }
    }

    /// Checks that the group's settings are within their allowed ranges.
    ///
    /// # Errors
    /// [`SettingsError`] naming the setting.
    pub fn check(&self) -> Result<(), SettingsError> {
        in_range("retryQueueNums", i64::from(self.retry_queues), 0, i64::from(QUEUES_PER_TOPIC_MAX))?;
        in_range("groupRetryPolicy (bytes)", self.retry_policy.len() as i64, 0, RETRY_POLICY_LEN_MAX as i64)?;
        check_attributes(&self.attributes)
    }
}

fn check_attributes(attributes: &BTreeMap<String, String>) -> Result<(), SettingsError> {
    let fits = |(name, value): (&String, &String)| {
        (1..=ATTRIBUTE_NAME_LEN_MAX).contains(&name.len()) && value.len() <= ATTRIBUTE_VALUE_LEN_MAX
    };
    if attributes.len() <= ATTRIBUTES_MAX && attributes.iter().all(fits) {
        Ok(())
    } else {
        Err(SettingsError::Attributes)
    }
}

fn in_range(setting: &'static str, value: i64, min: i64, max: i64) -> Result<(), SettingsError> {
    if (min..=max).contains(&value) { Ok(()) } else { Err(SettingsError::Range { setting, value, min, max }) }
}
