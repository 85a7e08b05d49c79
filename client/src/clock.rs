//! The wall clock, in the unit of the protocol's timestamps.

use std::time::{SystemTime, UNIX_EPOCH};

/// Returns the time in ms since 1970.
pub(crate) fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as i64)
}
