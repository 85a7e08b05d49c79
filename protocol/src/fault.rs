//! The request body of [`LEDGER_PLAY_FAULT`](crate::extension::code::LEDGER_PLAY_FAULT).

use serde::{Deserialize, Serialize};

/// A request to simulate a fault for some time.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct FaultRequest {
    /// `mute`, `deaf`, `slow-disk`, `bad-disk`, `full-disk` or `clock`. `none` ends all faults.
    pub fault: String,
    /// Duration of the fault in ms.
    #[serde(default)]
    pub for_ms: u64,
    /// For `slow-disk`: the delay in ms added to each write to the log.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub delay_ms: u64,
    /// For `clock`: how many ms the clock is set ahead.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub ahead_ms: i64,
}

fn is_zero<N: Default + PartialEq>(number: &N) -> bool {
    *number == N::default()
}
