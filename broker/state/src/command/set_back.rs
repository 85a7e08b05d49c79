//! The command that brings the log's time back, after the clocks were ahead.

use prost::Message;

/// The format level that introduced [`SetTimeBack`].
pub const SET_BACK_LEVEL: u32 = 4;

/// Lowers the log's last timestamp, so that new entries get the clock's time again. Stored messages
/// keep their store times ([`crate::tables::StoreTimes`]).
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SetTimeBack {
    /// The leader's time, in ms since 1970. The command changes nothing unless the log is ahead.
    #[prost(uint64, tag = "1")]
    pub to_ms: u64,
}
