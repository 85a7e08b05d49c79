//! The catalogue's entries for settings, consumer groups, topics and request modes, and the rules
//! by which orders and the Raft groups' reports change them (docs/internals/catalogue.md).
//!
//! The crate has no sockets, clock or disk.
//!
//! # Layers
//!
//! A module imports only from its own line and the lines below (`tests/tests/layers.rs` checks it).
//!
//! ```text
//! draft             changes rows by an order or a report, at the leader of the ordering group
//! order, report     what an operator asks of all groups; what one group has changed
//! former            the retentions that a group saves from a replaced history
//! earlier           lets each group choose between its earlier retention and an unasked one
//! entry             the value of one item in each Raft group
//! item, retention   what a row describes, and its key; the choices of a topic's retention
//! ```

#![forbid(unsafe_code)]

mod draft;
mod earlier;
mod entry;
mod former;
mod item;
mod order;
mod report;
mod retention;

pub use draft::{Draft, Rows};
pub use entry::{Entry, Value};
pub use former::Former;
pub use item::{Item, JOINED};
pub use order::{ConsumerGroupChange, Order, Outcome};
pub use report::{Change, GroupRow, Report};
pub use retention::{RetentionNote, RetentionOrder, RetentionReport, UNREPORTED_MAX};
