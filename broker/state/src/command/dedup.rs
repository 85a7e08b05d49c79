//! Topic attributes that turn on deduplication and set how long message ids are remembered.
//!
//! These are topic settings, not node config, so that all replicas forget the same ids at the same
//! log position.

use std::ops::RangeInclusive;

use super::settings::{SettingsError, TopicSettings};

/// Topic attribute that turns deduplication on when set to "true".
pub const DEDUP: &str = "dedup";
/// Topic attribute: time in ms for which a message id is remembered, counted from the store time.
/// Default 10 minutes.
pub const DEDUP_WINDOW_MS: &str = "dedup.window.ms";
/// Topic attribute: maximum memory for remembered ids on each replica, at [`DEDUP_ID_BYTES`] per
/// message. Default 64 MiB.
pub const DEDUP_WINDOW_BYTES: &str = "dedup.window.bytes";

/// Approximate memory per remembered message id in bytes, as counted against the limit.
pub const DEDUP_ID_BYTES: u64 = 128;

const WINDOW_MS: RangeInclusive<u64> = 1_000..=86_400_000;
const WINDOW_MS_DEFAULT: u64 = 600_000;
const WINDOW_BYTES: RangeInclusive<u64> = 64 << 10..=256 << 20;
const WINDOW_BYTES_DEFAULT: u64 = 64 << 20;

/// Limits on how long and how many message ids a topic remembers for deduplication.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DedupLimits {
    /// Time in ms for which a message id is remembered for deduplication, counted from the store
    /// time.
    pub window_ms: u64,
    /// Maximum memory for the message ids that a topic remembers for deduplication, in bytes.
    pub window_bytes: u64,
}

impl DedupLimits {
    /// Returns the maximum number of message ids that the topic remembers for deduplication.
    pub fn ids_max(&self) -> usize {
        (self.window_bytes / DEDUP_ID_BYTES) as usize
    }
}

impl TopicSettings {
    /// Returns the limits of the topic's deduplication window, or `None` if deduplication is off.
    ///
    /// # Errors
    /// [`SettingsError::Value`] for an invalid attribute value. Old log entries may hold such
    /// values from before the attributes were defined; apply then treats deduplication as off.
    pub fn dedup(&self) -> Result<Option<DedupLimits>, SettingsError> {
        let is_on = match self.attributes.get(DEDUP).map(String::as_str) {
            None | Some("false") => false,
            Some("true") => true,
            Some(value) => {
                let allowed = "true and false".to_owned();
                return Err(SettingsError::Value { name: DEDUP, value: value.to_owned(), allowed });
            }
        };
        let limits = DedupLimits {
            window_ms: self.number(DEDUP_WINDOW_MS, WINDOW_MS, WINDOW_MS_DEFAULT)?,
            window_bytes: self.number(DEDUP_WINDOW_BYTES, WINDOW_BYTES, WINDOW_BYTES_DEFAULT)?,
        };
        Ok(is_on.then_some(limits))
    }

    fn number(&self, name: &'static str, range: RangeInclusive<u64>, default: u64) -> Result<u64, SettingsError> {
        let Some(value) = self.attributes.get(name) else { return Ok(default) };
        let number = value.parse().ok().filter(|number| range.contains(number));
        number.ok_or_else(|| {
            let allowed = format!("{} to {}", range.start(), range.end());
            SettingsError::Value { name, value: value.clone(), allowed }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(attributes: &[(&str, &str)]) -> Result<Option<DedupLimits>, SettingsError> {
        let attributes = attributes.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        TopicSettings { attributes, ..TopicSettings::plain(1) }.dedup()
    }

    /// A mistyped value of a deduplication attribute must be rejected. Otherwise the topic would
    /// appear to deduplicate while it stores duplicates.
    #[test]
    fn attributes_turn_it_on_within_bounds() {
        assert_eq!(with(&[]), Ok(None));
        assert_eq!(with(&[(DEDUP, "false")]), Ok(None));
        let limits = with(&[(DEDUP, "true")]).unwrap().unwrap();
        assert_eq!((limits.window_ms, limits.ids_max()), (600_000, 524_288));
        let limits =
            with(&[(DEDUP, "true"), (DEDUP_WINDOW_MS, "1000"), (DEDUP_WINDOW_BYTES, "65536")]).unwrap().unwrap();
        assert_eq!((limits.window_ms, limits.ids_max()), (1_000, 512));
        for (name, value) in
            [(DEDUP, "yes"), (DEDUP_WINDOW_MS, "999"), (DEDUP_WINDOW_MS, "1h"), (DEDUP_WINDOW_BYTES, "-1")]
        {
            let error = with(&[(name, value)]).unwrap_err().to_string();
            assert!(error.contains(name) && error.contains(value), "{error}");
        }
    }
}
