//! The state of pending delayed and half messages.

use std::sync::Arc;

/// The location in the log of a pending delayed or half message's record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimerPlace {
    /// Log position of the delayed or half message's record. It changes when retention copies the
    /// message to the log's end.
    pub pos: u64,
    /// Size of the record in bytes.
    pub size: u32,
}

/// The transaction check state of a half message: its producer group and when a producer is asked
/// next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Half {
    /// Queue offset at which the half message was first stored. Clients identify the message by
    /// this offset and the log position of that first record.
    pub queue_offset: u64,
    /// Number of transaction checks of the half message so far.
    pub checks: u32,
    /// Time of the half message's next transaction check, ms since 1970; 0 while it is parked (no
    /// longer checked).
    pub next_check_ms: u64,
    /// The producer group that is asked whether to commit or roll back the half message.
    pub group: Arc<str>,
}

impl Half {
    /// Whether the message is parked: it has reached the check limit and is no longer checked.
    pub fn is_parked(&self) -> bool {
        self.next_check_ms == 0
    }
}

/// The numbers of pending delayed and half messages.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WaitingCounts {
    /// Number of delayed messages that are not yet delivered.
    pub timers: u64,
    /// Number of undecided half messages, including those that are parked (no longer checked).
    pub halves: u64,
    /// Number of half messages that are parked: kept, but no longer checked with their producer.
    pub parked: u64,
}
