//! The transaction id of a gRPC producer: a handle that names one half message.

use crate::replica::handles::{Handles, Kind};

/// The fields of a transaction id. The id is valid only for the topic of its message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TransactionId<'a> {
    /// Log position at which the half message was first stored.
    pub physical_offset: i64,
    /// Offset of the half message in the half topic.
    pub queue_offset: i64,
    /// The unique key of the half message.
    pub unique_key: &'a str,
}

impl<'a> TransactionId<'a> {
    /// Signs the fields, and returns the transaction id that the producer gets.
    pub fn seal(&self, handles: &Handles, topic: &str) -> String {
        let Self { physical_offset, queue_offset, unique_key } = self;
        handles.seal(Kind::Transaction, &[topic], &format!("{physical_offset}:{queue_offset}:{unique_key}"))
    }

    /// Parses the payload of a transaction id whose MAC is verified.
    pub fn parse(payload: &'a str) -> Option<Self> {
        let (physical_offset, rest) = payload.split_once(':')?;
        let (queue_offset, unique_key) = rest.split_once(':')?;
        Some(Self {
            physical_offset: physical_offset.parse().ok()?,
            queue_offset: queue_offset.parse().ok()?,
            unique_key,
        })
    }
}
