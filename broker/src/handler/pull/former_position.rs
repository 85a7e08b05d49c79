//! Keeps a consumer from using a deleted topic's offset in a new topic of the same name.
//!
//! ```text
//! an offset within the group's former position, and ahead of the group's offset:
//!   a pull, unless its consumer is trusted        --> PULL_OFFSET_MOVED to the group's offset
//!   a commit, unless its consumer has got so far  --> ignored
//! a pull at any other offset                      --> its consumer is trusted from then on
//! ```
//! Trust belongs to one consumer, because another member of its group may still have an old offset.

use ledgermq_broker_clients::trusted_readers::QueueReader;
use ledgermq_state::tables::{FormerPosition, Topic};

use crate::connection::responder::Responder;
use crate::replica::Replica;

/// A consumer in a queue in which its group has a former position.
pub(super) struct Returner<'a> {
    replica: &'a Replica,
    topic: &'a Topic,
    reader: QueueReader<'a>,
    former: FormerPosition,
}

impl<'a> Returner<'a> {
    /// Returns `None` if the group has no former position, as nearly all groups have none.
    pub(super) fn of(
        replica: &'a Replica,
        responder: &Responder,
        (group, topic, queue): (&'a str, &'a Topic, u32),
    ) -> Option<Self> {
        let former = replica.tables().former_position(group, topic.name(), queue)?;
        let reader = QueueReader { client: responder.client(), group, incarnation: topic.incarnation(), queue };
        Some(Returner { replica, topic, reader, former })
    }

    /// Returns the offset to which a pull must go back. Any other pull earns trust.
    pub(super) fn judge_pull(&self, offset: u64) -> Option<u64> {
        if self.may_skip(offset) && self.reached().is_none() {
            return Some(self.group_offset());
        }
        self.note_reached(offset);
        None
    }

    /// Whether a commit must be ignored. Trust alone is not enough: a lite pull consumer that was
    /// sent back still commits its old offset, until its application takes a new message.
    pub(super) fn is_stale_commit(&self, offset: u64) -> bool {
        self.may_skip(offset) && self.reached().is_none_or(|reached| reached < offset)
    }

    /// Records that the consumer has pulled at `offset`, or has got the messages before it.
    pub(super) fn note_reached(&self, offset: u64) {
        self.replica.clients.trusted_readers.note(self.reader, offset);
    }

    fn reached(&self) -> Option<u64> {
        self.replica.clients.trusted_readers.reached(self.reader)
    }

    /// Whether `offset` may come from the deleted topic, and would then skip messages.
    fn may_skip(&self, offset: u64) -> bool {
        self.former.includes(offset) && offset > self.group_offset()
    }

    /// Returns the offset of the first message that the group has not consumed in the new topic.
    fn group_offset(&self) -> u64 {
        let QueueReader { group, queue, .. } = self.reader;
        let committed = self.replica.tables().offset(group, self.topic.key(), queue);
        committed.unwrap_or(0).max(self.topic.min_offset(queue))
    }
}
