//! Limits the frames that cause work without advancing a call.
//!
//! Each such frame costs a client credit. Time and responses earn credit, because honest clients
//! send a few pings, resets and window updates for each response. A connection without credit is
//! closed.

use super::frame::{Error, ErrorCode, require};

/// The credit of a new connection, and the most that a connection can save. It covers a client
/// that cancels all its calls several times in a row.
const CREDIT_MAX: i64 = 10_000;

/// The credit that a client earns with each complete response, and with each large DATA frame of a
/// response.
const REWARD: i64 = 8;

/// A DATA frame with fewer bytes costs credit, unless the frame ends a request or a chunk.
pub(super) const SMALL_DATA_BYTES: usize = 256;

/// The cost of a frame that takes constant time.
pub(super) const CHEAP: i64 = 1;

/// The cost of a frame that visits every stream, or that expands to oversized headers.
pub(super) const COSTLY: i64 = 16;

/// The credit of one connection.
pub(super) struct Credit {
    left: i64,
    now_ms: u64,
}

impl Credit {
    pub(super) fn new() -> Self {
        Self { left: CREDIT_MAX, now_ms: 0 }
    }

    /// Adds one credit for each millisecond since the previous call.
    pub(super) fn set_time(&mut self, now_ms: u64) {
        self.add(now_ms.saturating_sub(self.now_ms).min(CREDIT_MAX as u64) as i64);
        self.now_ms = now_ms;
    }

    pub(super) fn reward(&mut self) {
        self.add(REWARD);
    }

    pub(super) fn spend(&mut self, cost: i64) {
        self.left -= cost;
    }

    pub(super) fn check(&self) -> Result<(), Error> {
        require(self.left >= 0, ErrorCode::EnhanceYourCalm, "too many frames that advance no call")
    }

    fn add(&mut self, credit: i64) {
        self.left = CREDIT_MAX.min(self.left + credit);
    }
}
