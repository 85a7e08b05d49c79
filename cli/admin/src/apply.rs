//! One file that describes a cluster's settings, topics, consumer groups and users (docs/apply.md).
//!
//! ```text
//! file ── Description ──┬── Plan ── execute
//! cluster ── State ─────┴── export ── file
//! ```
//! The file and the cluster are both reduced to the same keys with values in one spelling. A
//! difference is then a key whose two values are not equal.

mod consumer_group;
mod description;
mod error;
mod execution;
mod export;
mod guards;
mod keys;
mod plan;
mod reader;
mod room;
mod setting;
mod state;
mod step;
mod topic;
mod user;

pub use self::description::Description;
pub use self::error::{ApplyError, Mistake};
pub use self::execution::Progress;
pub use self::export::export;
pub use self::guards::Effects;
pub use self::plan::{Options, Plan};
pub use self::step::{Action, Difference, KeyChange, Kind};

#[cfg(test)]
mod tests;
