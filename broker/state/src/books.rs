//! The stored parts of the account (docs/internals/account.md).
//!
//! ```text
//! queue:  p p s s p p d d d d │ w w w w      p passed   s skipped   d deleted unread   w waiting
//!                     ▲       ▲
//!       the group's offset    the first retained message
//! ```
//! A deletion writes only the topic's [`Deletions`], whatever the number of its consumer groups. A
//! group's losses follow from its offset. They are *settled* into the group's [`Book`] before that
//! offset moves. A reader settles a copy.

mod book;
mod deletions;

pub use book::{Book, RECORDS_MAX, Record};
pub use deletions::{DeletedRange, Deletions, PERIODS_MAX};
