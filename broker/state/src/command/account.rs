//! The commands of the account: a deletion or reset with its cause and times, an operator's
//! changes, and the books of a retired Raft group.

use bytes::Bytes;
use ledgermq_protocol::account::Cause;
use ledgermq_protocol::names;
use prost::Message;

use super::error::{CommandError, well_formed};

/// The format level from which a Raft group keeps the account.
pub const ACCOUNT_LEVEL: u32 = 4;

/// Maximum number of bytes that a booking adds to its command.
pub(crate) const BOOKING_LEN_MAX: usize = 64;

/// What the account records about one deletion or reset. Times are in ms since 1970.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Booking {
    /// The number of a [`Cause`].
    #[prost(uint32, tag = "1")]
    pub cause: u32,
    /// The leader's time, which the stamper sets.
    #[prost(uint64, tag = "2")]
    pub at_ms: u64,
    /// No affected message was stored before this time.
    #[prost(uint64, tag = "3")]
    pub stored_from_ms: u64,
    /// No affected message was stored after this time. The stamper replaces 0 by its own time.
    #[prost(uint64, tag = "4")]
    pub stored_to_ms: u64,
    /// Whether a reset also skips the popped, unacknowledged messages before its target.
    #[prost(bool, tag = "5")]
    pub skips_popped: bool,
}

impl Booking {
    /// Returns a booking without times.
    pub fn of(cause: Cause) -> Booking {
        Booking { cause: cause as u32, ..Booking::default() }
    }

    /// Returns the booking with the time of its entry.
    pub(crate) fn at(self, at_ms: u64) -> Booking {
        let stored_to_ms = if self.stored_to_ms == 0 { at_ms } else { self.stored_to_ms };
        Booking { at_ms, stored_to_ms, ..self }
    }
}

/// A command that can delete or skip messages, with its booking. The inner commands keep the
/// encoding that earlier releases read.
#[derive(Clone, PartialEq, Message)]
pub struct Booked {
    /// The cause and the times.
    #[prost(message, required, tag = "1")]
    pub booking: Booking,
    /// The encoded command.
    #[prost(bytes = "bytes", tag = "2")]
    pub command: Bytes,
}

/// Names a consumer group's account in a topic. It includes the closed accounts in deleted topics
/// of that name.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AccountName {
    /// The consumer group.
    #[prost(string, tag = "1")]
    pub group: String,
    /// The topic. An empty name means the sum of the closed accounts that no longer have a name.
    #[prost(string, tag = "2")]
    pub topic: String,
}

/// Stores the closed accounts of a Raft group that is about to be retired. A repeated command
/// replaces its earlier copies.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct InheritBooks {
    /// The broker name that hands the books over.
    #[prost(string, tag = "1")]
    pub from: String,
    /// The books.
    #[prost(message, repeated, tag = "2")]
    pub books: Vec<InheritedBook>,
}

/// One book of an [`InheritBooks`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct InheritedBook {
    /// The consumer group and the topic.
    #[prost(message, required, tag = "1")]
    pub name: AccountName,
    /// The topic's incarnation in the Raft group that hands the book over.
    #[prost(uint64, tag = "2")]
    pub incarnation: u64,
    /// The encoded, closed book.
    #[prost(bytes = "bytes", tag = "3")]
    pub book: Bytes,
}

impl InheritBooks {
    pub(super) fn check(&self) -> Result<(), CommandError> {
        well_formed("the broker's name", names::is_broker_name(&self.from))?;
        self.books.iter().try_for_each(|book| book.name.check())
    }
}

impl AccountName {
    pub(super) fn check(&self) -> Result<(), CommandError> {
        names::check_group(&self.group)?;
        well_formed("the topic's name", self.topic.is_empty() || names::check_topic(&self.topic).is_ok())
    }
}
