//! The states of a consumer group's dead letters. A letter is open until an operator delivers it
//! again or discards it. Either step *closes* the letter, which stays stored.

use std::ops::Range;

use serde::{Deserialize, Serialize};

/// Maximum number of ranges in one [`Closing`].
pub const CLOSING_RANGES_MAX: usize = 1_024;

/// The state of one dead letter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LetterState {
    /// The letter is not handled yet.
    Open,
    /// The consumer group has got the message again.
    Delivered,
    /// An operator has decided that the consumer group need not get the message.
    Discarded,
}

/// The states of the retained letters in one queue.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LetterQueue {
    /// The queue's id.
    pub queue: u32,
    /// The offsets of all retained letters, ascending and without overlap, each with their state.
    pub runs: Vec<(Range<u64>, LetterState)>,
}

impl LetterQueue {
    /// Returns the state of the letter at an offset. A letter behind the last run is new.
    pub fn state_at(&self, offset: u64) -> LetterState {
        let at = self.runs.partition_point(|(offsets, _)| offsets.end <= offset);
        self.runs.get(at).map_or(LetterState::Open, |(_, state)| *state)
    }

    /// Returns the offsets of the letters in one state.
    pub fn offsets_in(&self, wanted: LetterState) -> impl Iterator<Item = Range<u64>> {
        self.runs.iter().filter(move |(_, state)| *state == wanted).map(|(offsets, _)| offsets.clone())
    }
}

/// The body of [`LEDGER_CLOSE_LETTERS`](crate::extension::code::LEDGER_CLOSE_LETTERS).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Closing {
    /// The consumer group that has given the messages up.
    pub group: String,
    /// The id of the queue in the group's dead-letter topic.
    pub queue: u32,
    /// The offsets of the letters, in at most [`CLOSING_RANGES_MAX`] ranges.
    pub offsets: Vec<Range<u64>>,
    /// Whether the letters are discarded. Otherwise they are delivered.
    pub is_discarded: bool,
}

crate::json::body!(Closing);
