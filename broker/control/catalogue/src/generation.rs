//! Tells the messages of a deleted topic from those of its next generation, without a wall clock.
//!
//! ```text
//! ordering group   grants a lease --- records the deletion --- waits out the lease --- answers
//! another group    |-- old messages, under the lease --| border |-- messages that are spared --
//! ```
//! A leader holds a *lease* while it knows that no deletion waits for it. Without a lease, it
//! writes a *border* into its log before the first use of an item. A deletion is answered only when
//! each Raft group has carried it out, or has lost its lease. So each message before the border was
//! sent before that answer.
//!
//! Without the ordering group, a deletion goes to each group directly. The group then opens a
//! *window* of a lease's length, and refuses a deletion that arrives later.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::plant::{self, Bug};

/// Time for which a leader may rely on an answer of the ordering group, counted from its question.
/// A leader asks once a second.
pub const LEASE: Duration = Duration::from_secs(3);

/// Time for which a deletion waits for a silent Raft group. Two clocks may run at different rates.
pub const LEASE_WAIT: Duration = Duration::from_millis(3_300);

/// A moment in one leadership of a Raft group. A window begins there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Window {
    /// The leader's Raft term.
    pub term: u64,
    /// The leader's monotonic time.
    pub uptime_ms: u64,
}

impl Window {
    /// Whether the window is still open at the moment `now`.
    pub fn is_open_at(self, now: Window) -> bool {
        self.term == now.term && Duration::from_millis(now.uptime_ms.saturating_sub(self.uptime_ms)) < LEASE
    }
}

/// What a Raft group's log says about the uses of an item.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Border {
    /// Each use had a lease.
    None,
    /// The first use without a lease follows this Raft index.
    At(u64),
    /// The group has had no lease in the catalogue's present history.
    Unknown,
    /// The group's format level has no borders.
    Unsupported,
}

/// What a deletion takes from one Raft group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Doomed {
    /// The item, with all that it holds.
    All,
    /// What the item has got before this Raft index.
    Before(u64),
    /// Nothing that the item holds, because any of it may belong to the next generation.
    Nothing,
    /// The item, unless its store times say that it has been used since. Level 3 has this rule.
    UnlessUsedSince,
}

impl Doomed {
    /// Decides by the item's border.
    pub(crate) fn of(border: Border) -> Self {
        match border {
            Border::At(_) if plant::on(Bug::DeletionCancelled) => Doomed::Nothing,
            Border::At(_) if plant::on(Bug::BorderIgnored) => Doomed::All,
            Border::None => Doomed::All,
            Border::At(index) => Doomed::Before(index),
            Border::Unknown => Doomed::Nothing,
            Border::Unsupported => Doomed::UnlessUsedSince,
        }
    }
}
