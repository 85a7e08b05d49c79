//! What a consumer group has not consumed yet, and what an offset reset does to its popped,
//! unacknowledged messages.
//!
//! A pop moves the group's offset past a message before that message is consumed. So the offset of
//! a popping group does not mean "consumed up to here".

use super::{GroupQueue, QueuePops, Tables, TopicKey};
use crate::command::ACCOUNT_LEVEL;

/// The format level from which a reset can keep popped, unacknowledged messages.
const KEEPING_LEVEL: u32 = 3;

/// Whether a reset from the offset `from` to the offset `to` keeps the popped, unacknowledged
/// messages before `to`. The messages from `to` on come again in any case.
/// `is_skip` says that the reset can only mean a skip.
pub fn reset_keeps_pops(level: u32, from: Option<u64>, to: u64, is_skip: bool) -> bool {
    let skips = is_skip && level >= ACCOUNT_LEVEL;
    level >= KEEPING_LEVEL && !skips && from.is_some_and(|from| to <= from)
}

impl Tables {
    /// Returns the offset of the first message in a queue that a group has not consumed: its first
    /// unacknowledged message, or else its offset. Returns `None` if the group has no offset.
    pub fn first_unconsumed(&self, group: &str, topic: &TopicKey, queue: u32) -> Option<u64> {
        // Apply publishes a pop's messages before its offset. So this order of reads misses none.
        let offset = self.offset(group, topic, queue)?;
        let key = GroupQueue { group: group.into(), topic: topic.clone(), queue };
        let first_popped = self.with_pops(|pops| pops.queue(&key)?.iter().next().map(|(first, _)| first));
        Some(first_popped.map_or(offset, |first| first.min(offset)))
    }

    /// Returns the number of a group's popped, unacknowledged messages before the offset `end`.
    pub fn unacknowledged_before(&self, key: &GroupQueue, end: u64) -> u64 {
        self.with_pops(|pops| {
            let popped = pops.queue(key).into_iter().flat_map(QueuePops::iter);
            popped.take_while(|(offset, _)| *offset < end).count() as u64
        })
    }
}
