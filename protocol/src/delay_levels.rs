//! The list of delay levels, written as RocketMQ's `messageDelayLevel`.

use std::str::FromStr;

use thiserror::Error;

/// RocketMQ's default delay levels.
pub const DEFAULT_DELAY_LEVELS: &str = "1s 5s 10s 30s 1m 2m 3m 4m 5m 6m 7m 8m 9m 10m 20m 30m 1h 2h";

/// Maximum length of the list in bytes. A live setting must fit into a topic's attribute.
const TEXT_LEN_MAX: usize = 1_024;

const UNITS_MS: [(char, u64); 4] = [('s', 1_000), ('m', 60_000), ('h', 3_600_000), ('d', 86_400_000)];

/// The delay of each level in ms, starting with level 1. The list is never empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DelayLevels(Vec<u64>);

/// Why a list of delay levels is refused. Positions start at 1, like the levels.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum DelayLevelsError {
    /// The list has no item, or is too long.
    #[error("write at least one delay and at most {TEXT_LEN_MAX} bytes, as in \"1s 5m 2h 1d\"")]
    Length,
    /// An item is no delay.
    #[error("item {position} is {item:?}: write a whole number with s, m, h or d, and put spaces between the items")]
    Unreadable {
        /// The item's position in the list.
        position: usize,
        /// The item, cut to 32 characters.
        item: String,
    },
    /// A level exceeds `delay_max_ms`.
    #[error("item {position} is a delay of {ms} ms, above delay_max_ms ({max_ms}): shorten it, or raise delay_max_ms")]
    TooLong {
        /// The item's position in the list.
        position: usize,
        /// The item's delay in ms.
        ms: u64,
        /// The longest allowed delay in ms.
        max_ms: u64,
    },
}

impl DelayLevels {
    /// Returns the delay of a level in ms. A level above the list counts as the last level.
    pub fn ms(&self, level: i64) -> u64 {
        let at = usize::try_from(level.saturating_sub(1)).unwrap_or(0);
        self.0[at.min(self.0.len() - 1)]
    }

    /// Returns the delays in ms, starting with level 1.
    pub fn all_ms(&self) -> &[u64] {
        &self.0
    }

    /// Whether `level` is above the last level of the list.
    pub fn lacks(&self, level: i64) -> bool {
        level > self.0.len() as i64
    }

    /// Returns the longest delay in ms. The list need not be sorted.
    pub fn longest_ms(&self) -> u64 {
        self.0.iter().copied().max().unwrap_or_default()
    }

    /// Returns the level with the shortest delay of at least `ms`, or else the longest level.
    pub fn level_for(&self, ms: u64) -> i64 {
        let wanted_ms = ms.min(self.longest_ms());
        let long_enough = self.0.iter().zip(1..).filter(|(level_ms, _)| **level_ms >= wanted_ms);
        long_enough.min().map_or(1, |(_, level)| level)
    }

    /// Checks that no level exceeds `max_ms`. The default list is exempt, because a config of an
    /// earlier release may have a lower `delay_max_ms`.
    pub fn check_limit(&self, max_ms: u64) -> Result<(), DelayLevelsError> {
        match self.0.iter().zip(1..).find(|(ms, _)| **ms > max_ms) {
            Some((&ms, position)) if *self != Self::default() => {
                Err(DelayLevelsError::TooLong { position, ms, max_ms })
            }
            _ => Ok(()),
        }
    }
}

impl Default for DelayLevels {
    fn default() -> Self {
        DEFAULT_DELAY_LEVELS.parse().expect("the default list is valid")
    }
}

impl FromStr for DelayLevels {
    type Err = DelayLevelsError;

    fn from_str(text: &str) -> Result<Self, DelayLevelsError> {
        if text.len() > TEXT_LEN_MAX || text.trim().is_empty() {
            return Err(DelayLevelsError::Length);
        }
        let level = |(item, position): (&str, usize)| {
            item_ms(item).ok_or_else(|| DelayLevelsError::Unreadable { position, item: format!("{item:.32}") })
        };
        text.split_whitespace().zip(1..).map(level).collect::<Result<_, _>>().map(Self)
    }
}

fn item_ms(item: &str) -> Option<u64> {
    let (digits, unit_ms) = UNITS_MS.iter().find_map(|(unit, ms)| Some((item.strip_suffix(*unit)?, *ms)))?;
    digits.parse::<u64>().ok()?.checked_mul(unit_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn levels(text: &str) -> Result<DelayLevels, String> {
        text.parse().map_err(|error: DelayLevelsError| error.to_string())
    }

    #[test]
    fn a_level_above_the_list_counts_as_the_last() {
        let default = DelayLevels::default();
        assert_eq!(
            [1, 3, 18, 19, i64::MAX].map(|level| default.ms(level)),
            [1_000, 10_000, 7_200_000, 7_200_000, 7_200_000]
        );
        assert!(default.lacks(19) && !default.lacks(18));
        let longer = levels(&format!("{DEFAULT_DELAY_LEVELS} 1d")).unwrap();
        assert_eq!((longer.ms(19), longer.lacks(19)), (86_400_000, false));
    }

    /// A retry must not come earlier than the consumer asked, even if the list is not sorted.
    #[test]
    fn a_delay_is_rounded_up_to_a_level() {
        let unsorted = levels(" 1m  5s\t1h 30s ").unwrap();
        assert_eq!([0, 5_000, 5_001, 60_000, u64::MAX].map(|ms| unsorted.level_for(ms)), [2, 2, 4, 1, 3]);
    }

    #[test]
    fn a_refusal_names_the_position() {
        for (text, words) in [
            ("1s 5 10s", "item 2 is \"5\""),
            ("1s 5s,10s", "item 2 is \"5s,10s\""),
            ("1s 5s 1.5h", "item 3 is"),
            ("-1s", "item 1 is"),
            ("1s 500ms", "item 2 is"),
            ("1s 1D", "item 2 is"),
            ("1s 999999999999999999d", "item 2 is"),
            ("1s \u{1b}[2J", "item 2 is \"\\u{1b}[2J\""),
            (" ", "at least one delay"),
            (&"1s ".repeat(400), "at most 1024 bytes"),
        ] {
            assert!(levels(text).unwrap_err().contains(words), "{text:?}: {:?}", levels(text));
        }
        let too_long = DelayLevelsError::TooLong { position: 2, ms: 86_400_000, max_ms: 60_000 };
        assert_eq!(levels("1m 1d 2d").unwrap().check_limit(60_000), Err(too_long));
        assert_eq!(DelayLevels::default().check_limit(1_000), Ok(()));
    }
}
