//! The position at which a consumer or a stream starts to read a queue.

use ledgermq_protocol::heartbeat::ConsumeFromWhere;

/// Where a group starts in a queue for which it has no offset yet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum StartAt {
    /// Start at the end of the queue, so that only new messages are consumed. In clustering mode,
    /// brokers still start a group at the first message of a new queue, so that no message of a new
    /// topic is missed.
    #[default]
    End,
    /// Start at the queue's first message.
    Begin,
    /// Start at the first message stored at or after this time, in ms since 1970.
    Time(i64),
}

impl StartAt {
    pub(super) fn on_the_wire(self) -> ConsumeFromWhere {
        match self {
            Self::End => ConsumeFromWhere::LastOffset,
            Self::Begin => ConsumeFromWhere::FirstOffset,
            Self::Time(_) => ConsumeFromWhere::Timestamp,
        }
    }
}
