//! Delayed messages: how their due time is determined, and how they are stored until then.
//!
//! ```text
//! handler/send: Delay::asked --> a record of the timer topic, invisible to consumers
//!     --> stamp: due time --> apply: a row
//! node/delay (the leader): moves::due --> TimerItem --> stamp: claimed once
//!     --> one entry: records of the real topics, rows deleted
//! node/retention: moves::before --> messages before the new start of the log are copied to its end in the same way
//! handler/send/recall: the row is deleted and no record is written
//! ```
//! A delay level is only shorthand for a duration; any number of milliseconds works. Due times use
//! the leader's wall clock, which the group checks against its other members. The leader delivers a
//! message only when it is due by that clock, so it is never early. It is delivered once, because
//! the delivering entry also removes it from the pending messages.

pub mod bell;
pub mod moves;
pub mod timer;
