//! The request modes (pull or POP) that were set for a group and topic.

use std::sync::Arc;

use super::TopicKey;

/// A topic together with a consumer group that reads it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct GroupTopic {
    /// The consumer group that reads the topic.
    pub group: Arc<str>,
    /// The topic's name and the Raft index that created it.
    pub topic: TopicKey,
}

/// How a group consumes a topic. Without a stored mode it pulls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupMode {
    /// Whether the consumers pop. Otherwise each one pulls from its assigned queues.
    pub pops: bool,
    /// Number of other clients with which a POP client shares its queues; 0 means all.
    pub shared_by: u32,
}
