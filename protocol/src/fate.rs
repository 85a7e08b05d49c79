//! The fate of one message for each consumer group: the bodies of
//! [`LEDGER_MESSAGE_FATE`](crate::extension::code::LEDGER_MESSAGE_FATE).
//!
//! ```text
//! original ──fails──► delayed retry ──► %RETRY%group ──no try left──► %DLQ%group
//! ```
//! A group's offset passes a message that has failed, and the message lives on as a copy. The
//! original and each copy are a [`Station`]. Any Raft group can store a copy, so each one tells its
//! own stations. [`decide`] chooses the station that counts.

use serde::{Deserialize, Serialize};

use crate::account::Cause;
use crate::message::properties::{self, name};
use crate::{json, names};

/// Maximum number of consumer groups in one [`FateQuery`].
pub const GROUPS_MAX: usize = 64;

/// The body of the request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct FateQuery {
    /// Tells which copies stem from the message.
    pub trail: Trail,
    /// The place of the message, if the asked Raft group stores it.
    pub place: Option<Place>,
    /// The consumer groups to look at. A query without any asks for [`FateReport::readers`].
    pub groups: Vec<String>,
}

/// The place of a message in its Raft group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    /// The message's topic.
    pub topic: String,
    /// The id of its queue.
    pub queue: u32,
    /// Its offset in that queue.
    pub offset: u64,
}

/// The body of the response.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct FateReport {
    /// The consumer groups that have an account in the trail's topic, or subscribe to it.
    pub readers: Vec<String>,
    /// The stations of the message for the consumer groups of the query, oldest first.
    pub stations: Vec<Station>,
    /// The query's consumer groups whose connected members subscribe only to other topics.
    pub unsubscribed: Vec<String>,
}

/// The original or a copy of a message, with its fate for one consumer group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct Station {
    /// Name of the consumer group.
    pub group: String,
    /// Why the record was stored.
    pub kind: StationKind,
    /// The id that names this record alone.
    pub offset_id: String,
    /// Store time of the record, in ms since 1970.
    pub stored_ms: u64,
    /// Number of failed deliveries before the record was stored.
    pub tries: u32,
    /// Whether the broker holds the record for a further delivery: it is delayed, or popped and not
    /// acknowledged.
    pub is_held: bool,
    /// What has become of this record.
    pub fate: Fate,
}

/// The reasons for which a record was stored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StationKind {
    /// A producer has sent the message.
    #[default]
    Original,
    /// A delivery has failed, and the next one is not due yet.
    Delayed,
    /// A delivery has failed, and the message has come again.
    Retry,
    /// The group has given the message up.
    DeadLetter,
    /// An operator has delivered the message again.
    Replay,
}

/// Where a message is for one consumer group. Times are in ms since 1970.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "name", rename_all = "snake_case", rename_all_fields = "camelCase")]
#[non_exhaustive]
pub enum Fate {
    /// The message waits in its queue, or a pulling consumer has not committed it yet.
    Queued {
        /// Number of unconsumed messages before it.
        ahead: u64,
    },
    /// The message waits, and no member of the group is connected.
    Unattended,
    /// The message waits, and the connected members subscribe only to other topics.
    Unsubscribed,
    /// The message waits, because an operator has stopped all deliveries to the group.
    Disabled,
    /// The message was popped once, and is not acknowledged.
    InFlight {
        /// The time at which the message comes again.
        due_ms: u64,
    },
    /// A delivery has ended without success.
    Retrying {
        /// Number of deliveries so far. A consumer may still work on the last one.
        tries: u32,
        /// The time from which on the message can come again.
        due_ms: u64,
    },
    /// The group has given the message up.
    Dead,
    /// The group has committed or acknowledged the message.
    Passed {
        /// Whether a reset may have skipped the message without leaving a record.
        may_be_skipped: bool,
    },
    /// The group has passed the message, but a failure cannot be looked up. The message has neither
    /// an id nor a key of its own, or its copies may be deleted with their topic.
    Untraceable,
    /// No filter of the members matches the message.
    Filtered {
        /// The first few of those filters.
        filters: Vec<String>,
    },
    /// A reset has skipped the message, or its copy was deleted unread.
    Missed {
        /// The cause in the account's record.
        cause: Cause,
        /// The time in that record.
        at_ms: u64,
    },
    /// The members keep their offsets themselves, so no broker knows.
    Broadcast,
    /// A fate that only a later release knows.
    #[default]
    #[serde(other)]
    Unknown,
}

impl Fate {
    /// Whether the group has consumed the message, as far as the brokers know.
    pub fn is_consumed(&self) -> bool {
        matches!(self, Fate::Passed { .. } | Fate::Untraceable)
    }
}

/// Returns the fate of a message from its stations for one consumer group. A held record counts
/// first, because it comes again. Otherwise the newest copy counts, and the original comes last.
pub fn decide<'a>(stations: impl IntoIterator<Item = &'a Station>) -> Option<&'a Fate> {
    let rank = |station: &&Station| (station.is_held, station.kind != StationKind::Original, station.stored_ms);
    stations.into_iter().max_by_key(rank).map(|station| &station.fate)
}

/// The facts that an original message shares with its retries and dead letters.
///
/// An id is not enough. A producer may send one id twice, and a batch may have no ids at all. So
/// the offset id of the original decides, which a copy carries in ORIGIN_MESSAGE_ID.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Trail {
    /// The topic of the original.
    pub topic: String,
    /// No copy was stored before this time, in ms since 1970.
    pub from_ms: u64,
    id: String,
    /// The offset id of the original, if the message tells it.
    origin: Option<String>,
    /// The first key of a message without an id.
    key: Option<String>,
    has_id: bool,
}

impl Trail {
    /// Returns the trail of an original or of a copy. `property` reads the message's properties.
    pub fn of<'a>(topic: &str, offset_id: String, property: impl Fn(&str) -> Option<&'a str>) -> Trail {
        let (own_id, named) = (property(name::UNIQ_KEY), property(name::ORIGIN_MESSAGE_ID));
        let (id, is_copy) = (own_id.unwrap_or(&offset_id).to_owned(), names::is_group_topic(topic));
        let origin = match named {
            // A client that stores the copy itself names the original by its id.
            _ if is_copy => named.filter(|named| *named != id).map(str::to_owned),
            // An application has forwarded a retry, and the copies keep that old origin.
            Some(_) => None,
            None => Some(offset_id),
        };
        let first_topic = property(name::RETRY_TOPIC).or_else(|| property(name::DLQ_ORIGIN_TOPIC));
        let key = property(name::KEYS).and_then(|keys| properties::keys(keys).next());
        Trail {
            topic: first_topic.filter(|_| is_copy).unwrap_or(topic).to_owned(),
            from_ms: 0,
            id,
            origin,
            key: key.filter(|_| own_id.is_none()).map(str::to_owned),
            has_id: own_id.is_some(),
        }
    }

    /// Returns the words under which the key index lists the copies.
    pub fn keys(&self) -> Vec<&str> {
        [self.id.as_str()].into_iter().chain(self.key.as_deref()).collect()
    }

    /// Whether the key index lists each retry and dead letter under one of the [`Self::keys`].
    pub fn is_indexed(&self) -> bool {
        self.has_id || self.key.is_some()
    }

    /// Whether two trails stem from one message.
    pub fn meets(&self, other: &Trail) -> bool {
        let origins = self.origin.as_ref().zip(other.origin.as_ref());
        self.topic == other.topic && origins.map_or(self.id == other.id, |(own, other)| own == other)
    }
}

json::body!(FateQuery);

#[cfg(test)]
mod tests {
    use super::*;

    /// An older tool must still read a report that has a fate of a later release.
    #[test]
    fn a_fate_of_a_later_release_is_unknown() {
        let station: Station = serde_json::from_str(r#"{"fate":{"name":"compacted","atMs":1}}"#).unwrap();
        assert_eq!(station.fate, Fate::Unknown);
    }

    /// The clock of another Raft group must not put a copy before its original.
    #[test]
    fn a_held_record_counts_before_the_newest_copy() {
        let station = |kind, stored_ms, fate| Station { kind, stored_ms, fate, ..Station::default() };
        let mut stations = [
            station(StationKind::Original, 9, Fate::Untraceable),
            station(StationKind::DeadLetter, 2, Fate::Dead),
            station(StationKind::Retry, 1, Fate::Unattended),
        ];
        assert_eq!(decide(&stations), Some(&Fate::Dead));
        stations[2].is_held = true;
        assert_eq!(decide(&stations), Some(&Fate::Unattended));
    }
}
