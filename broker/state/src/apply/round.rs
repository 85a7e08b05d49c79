//! Reports the changes of one apply round, which is a batch of applied entries, to an observer.

use std::sync::Arc;

use ledgermq_dledger::FramePos;

use super::consume_queue::{UNIT_LEN, Unit};
use crate::tables::{GroupQueue, Topic, TopicKey};

/// Notified on the apply thread after each batch of applied entries, once its effects are readable.
/// Must be quick and must not block, because the apply thread waits for it.
pub trait ApplyObserver: Send {
    /// Called after a batch of entries has been applied.
    fn applied(&mut self, round: Round);
}

/// The changes made by one batch of applied entries.
#[derive(Debug, Default)]
pub struct Round {
    /// The last applied frame.
    pub applied: FramePos,
    /// Queues with new messages, ordered by their first new message.
    pub queues: Vec<QueueAdvance>,
    /// Topics that this batch of applied entries created, changed or deleted, in log order.
    pub topics: Vec<TopicKey>,
    /// Topics that this batch of applied entries deleted.
    pub dropped: Vec<TopicKey>,
    /// Subscription groups that were created, changed or deleted, in log order.
    pub groups: Vec<Arc<str>>,
    /// Queues in which a group's offset was reset.
    pub resets: Vec<GroupQueue>,
    /// Queues in which a group's popped, unacknowledged messages have changed. A queue may be
    /// listed more than once.
    pub pops: Vec<GroupQueue>,
    /// Earliest due time of the delayed messages stored by this batch of applied entries, ms since
    /// 1970; `None` if there were none.
    pub timer_due_ms: Option<u64>,
    /// A snapshot has replaced the state: any queue may have grown, and any topic may be gone.
    pub is_snapshot: bool,
}

/// New messages of one queue.
#[derive(Debug)]
pub struct QueueAdvance {
    /// The topic that has received new messages.
    pub topic: Arc<Topic>,
    /// Id of the queue that has received new messages.
    pub queue: u32,
    /// Queue offset of the first new message.
    pub first: u64,
    /// Encoded ConsumeQueue entries of the new messages.
    pub(super) units: Vec<u8>,
}

impl QueueAdvance {
    /// Returns the ConsumeQueue entries of the new messages, starting at offset `first`, for tag
    /// filters.
    pub fn units(&self) -> impl Iterator<Item = Unit> {
        self.units.as_chunks::<UNIT_LEN>().0.iter().map(Unit::decode)
    }

    /// Number of new messages.
    pub fn messages(&self) -> usize {
        self.units.len() / UNIT_LEN
    }

    /// Returns the queue offset after the last new message.
    pub fn next(&self) -> u64 {
        self.first + self.messages() as u64
    }
}
