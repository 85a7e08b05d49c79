//! The command that deletes the first messages of one topic's queues.

use ledgermq_protocol::names;
use prost::Message;

use super::error::{CommandError, at_most, well_formed};
use super::settings::QUEUES_PER_TOPIC_MAX;

/// The format level that introduced [`TrimQueues`].
pub const TRIM_LEVEL: u32 = 3;

/// Raises the minimum offsets of a topic's queues. The records stay in the log until their segment
/// is deleted.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TrimQueues {
    /// Name of the topic.
    #[prost(string, tag = "1")]
    pub topic: String,
    /// Raft index that created the topic.
    #[prost(uint64, tag = "2")]
    pub incarnation: u64,
    /// The new minimum offset of each queue, by queue id. An offset below the queue's minimum or
    /// beyond its end changes nothing.
    #[prost(uint64, repeated, tag = "3")]
    pub first_offsets: Vec<u64>,
}

impl TrimQueues {
    pub(super) fn check(&self) -> Result<(), CommandError> {
        names::check_topic(&self.topic)?;
        well_formed("the topic (it holds waiting messages)", !names::is_waiting_topic(&self.topic))?;
        at_most("queues", self.first_offsets.len(), QUEUES_PER_TOPIC_MAX as usize)
    }
}
