//! The link between a running RocketMQ cluster, the *source*, and LedgerMQ, the *target*
//! (docs/internals/link.md).
//!
//! The crate reaches both sides through the Rust client. Only a relay and its abort change the
//! source. The crate keeps nothing itself: the stage and the progress are in the target's log.
//! Start reading at [`Link::copy`], and then at [`Relay::run`].
//!
//! # Layers
//!
//! A module imports only from its own line and the lines below (`tests/tests/layers.rs` checks it).
//!
//! ```text
//! orders                              what a second process orders while a relay runs
//! relay                               moves running clients
//! promotion, abort, verify, report    the other commands besides the copy
//! users, twin                         the users and their rights; all that a mirror lacks
//! pending, pops, waiting              the messages that wait at the source; their copies
//! mirror                              copies the messages, round by round
//! link, metadata, merge               both sides; their topics; their queues in log order
//! obstacles, settings, read_rate      what is in the way; what to carry over; the source's speed
//! steps, fence, target                changes LedgerMQ; changes RocketMQ; the facts about LedgerMQ
//! side                                reads the queues of either side
//! source, record, error               the facts about RocketMQ; one message; why a command fails
//! ```

#![forbid(unsafe_code)]

mod abort;
mod error;
mod fence;
mod link;
mod merge;
mod metadata;
mod mirror;
mod obstacles;
mod orders;
mod pending;
mod pops;
mod promotion;
mod read_rate;
mod record;
mod relay;
mod report;
mod settings;
mod side;
mod source;
mod steps;
mod target;
mod twin;
mod users;
mod verify;
mod waiting;

pub use error::LinkError;
pub use fence::{Change, Moment};
pub use link::Link;
pub use mirror::CopyOptions;
pub use obstacles::Obstacle;
pub use pending::Moved;
pub use promotion::Promotion;
pub use relay::{Ending, Operator, Relay, RelayAddress};
pub use report::{BrokerReport, CheckError, Report, check};
pub use settings::Carried;
pub use users::users;
pub use verify::Comparison;
