//! The things that the catalogue's rows describe, and the keys of those rows.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Key of the note that a Raft group writes once it has the cluster's settings and consumer groups.
pub const JOINED: &str = "joined";

/// One thing that each Raft group stores for itself. A later variant may depend on an earlier one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Item {
    /// A live setting, by its key in `broker.toml`.
    Setting(String),
    /// The settings of a consumer group.
    ConsumerGroup(String),
    /// The queues, permission and attributes of a topic.
    Topic(String),
    /// Whether a consumer group pulls or pops a topic.
    Mode {
        /// The topic.
        topic: String,
        /// The consumer group.
        group: String,
    },
}

impl Item {
    /// Returns the key of the item's row. No valid name contains a slash.
    pub fn key(&self) -> String {
        match self {
            Item::Setting(key) => format!("setting/{key}"),
            Item::ConsumerGroup(group) => format!("consumers/{group}"),
            Item::Topic(topic) => format!("topic/{topic}"),
            Item::Mode { topic, group } => format!("{}{group}", Self::modes_of(topic)),
        }
    }

    /// Returns the prefix of the keys of a topic's request modes.
    pub fn modes_of(topic: &str) -> String {
        format!("mode/{topic}/")
    }

    /// Whether the item is a setting that says when a Raft group deletes messages.
    pub fn is_retention_setting(&self) -> bool {
        matches!(self, Item::Setting(key) if key.starts_with("retention_"))
    }

    /// Returns the item with this key, or `None` for any other row.
    pub fn of_key(key: &str) -> Option<Self> {
        let (kind, name) = key.split_once('/')?;
        match kind {
            "setting" => Some(Item::Setting(name.to_owned())),
            "consumers" => Some(Item::ConsumerGroup(name.to_owned())),
            "topic" => Some(Item::Topic(name.to_owned())),
            "mode" => {
                name.split_once('/').map(|(topic, group)| Item::Mode { topic: topic.into(), group: group.into() })
            }
            _ => None,
        }
    }
}

impl fmt::Display for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Item::Setting(key) => write!(f, "the setting {key}"),
            Item::ConsumerGroup(group) => write!(f, "consumer group {group}"),
            Item::Topic(topic) => write!(f, "topic {topic}"),
            Item::Mode { topic, group } => write!(f, "the request mode of consumer group {group} for topic {topic}"),
        }
    }
}
