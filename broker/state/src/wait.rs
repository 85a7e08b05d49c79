//! What a delayed or half message waits for, and how its record states the due time.

use ledgermq_protocol::delay_levels::DelayLevels;
use ledgermq_protocol::message::properties::{self, PropertyError, name};
use ledgermq_protocol::names;
use thiserror::Error;

/// The only queue of the timer topic and of the half topic.
pub const TIMER_QUEUE: u32 = 0;

/// Number of digits reserved in a record for the due time, which the leader fills in when it
/// appends the record. Enough until the year 2286.
const DUE_DIGITS: usize = 13;
const DUE_MAX_MS: u64 = 9_999_999_999_999;
const DUE_BLANK: &str = "0000000000000";

/// When a message is to be delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Delay {
    /// The message is due this many ms after it was stored.
    After(u64),
    /// The message is due at this time, in ms since 1970.
    At(u64),
}

/// What a message waits for before it is delivered to its topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wait {
    /// The message waits for its due time.
    Time(Delay),
    /// The half message waits for its producer to commit or roll back ([`crate::transaction`]). The
    /// broker first asks the producer after this delay.
    Decision(Delay),
}

impl Wait {
    /// Returns the system topic that holds the message while it waits.
    pub fn topic(self) -> &'static str {
        match self {
            Wait::Time(_) => names::TIMER_TOPIC,
            Wait::Decision(_) => names::HALF_TOPIC,
        }
    }

    /// Returns the due time, or the time of the first check, of a message stored at `store_ms`.
    pub(crate) fn due_ms(self, store_ms: u64) -> u64 {
        let (Wait::Time(delay) | Wait::Decision(delay)) = self;
        delay.due_ms(store_ms)
    }
}

/// Why a delay is refused. The text becomes the remark of the response.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum DelayError {
    /// The message property that requests a delay is not an integer.
    #[error("property {property} is not a whole number: {value:?}")]
    NotANumber {
        /// Name of the message property whose value is not a number.
        property: &'static str,
        /// The property's value, cut to 64 characters.
        value: String,
    },
    /// The delay exceeds `delay_max_ms`.
    #[error("property {property} asks for a delay of {ms} ms, the limit (delay_max_ms) is {max_ms}")]
    TooLong {
        /// Name of the message property that requests the delay.
        property: &'static str,
        /// The requested delay in ms.
        ms: u64,
        /// The longest allowed delay in ms (`delay_max_ms`).
        max_ms: u64,
    },
}

impl Delay {
    /// Returns the delay that a message's properties request at `now_ms` (ms since 1970). `None`
    /// means immediate delivery, which includes a time in the past. A delay level takes precedence
    /// over the timer properties.
    ///
    /// # Errors
    /// [`DelayError`] if a value is not a number, or the delay exceeds `max_ms`.
    pub fn asked(given: &str, now_ms: u64, max_ms: u64, levels: &DelayLevels) -> Result<Option<Delay>, DelayError> {
        if let Some(level) = level_asked(given)? {
            return Ok(Some(Delay::After(levels.ms(level))));
        }
        let within = |property, ms: i128| {
            let ms = u64::try_from(ms).unwrap_or(u64::MAX);
            if ms > max_ms { Err(DelayError::TooLong { property, ms, max_ms }) } else { Ok(ms) }
        };
        for (property, unit_ms) in [(name::TIMER_DELAY_SEC, 1_000), (name::TIMER_DELAY_MS, 1)] {
            if let Some(count) = number(given, property)? {
                let ms = i128::from(count) * unit_ms;
                return if ms <= 0 { Ok(None) } else { Ok(Some(Delay::After(within(property, ms)?))) };
            }
        }
        let Some(at_ms) = number(given, name::TIMER_DELIVER_MS)? else { return Ok(None) };
        let ahead_ms = i128::from(at_ms) - i128::from(now_ms);
        if ahead_ms <= 0 {
            return Ok(None);
        }
        Ok(Some(Delay::At(now_ms + within(name::TIMER_DELIVER_MS, ahead_ms)?)))
    }

    /// Returns the due time of a message stored at `store_ms`.
    pub fn due_ms(self, store_ms: u64) -> u64 {
        let due_ms = match self {
            Delay::After(ms) => store_ms.saturating_add(ms),
            Delay::At(ms) => ms,
        };
        due_ms.min(DUE_MAX_MS)
    }
}

/// Returns the delay level that a message's properties request, which is 1 or higher.
///
/// # Errors
/// [`DelayError`] if the level is not a number.
pub fn level_asked(given: &str) -> Result<Option<i64>, DelayError> {
    Ok(number(given, name::DELAY)?.filter(|level| *level > 0))
}

/// Returns when the broker took a delayed message for `topic`, by the broker's clock, if the stored
/// properties tell. A delay level tells nothing, because its duration may have changed since.
pub fn sent_ms(topic: &str, stored: &str) -> Option<u64> {
    // A retry keeps the delay properties of its original.
    if names::is_group_topic(topic) || level_asked(stored) != Ok(None) {
        return None;
    }
    let due_ms: u64 = properties::get(stored, name::TIMER_OUT_MS)?.parse().ok()?;
    match Delay::asked(stored, due_ms, u64::MAX, &DelayLevels::default()).ok()?? {
        Delay::After(ms) => due_ms.checked_sub(ms),
        Delay::At(_) => None,
    }
}

fn number(given: &str, property: &'static str) -> Result<Option<i64>, DelayError> {
    let Some(value) = properties::get(given, property) else { return Ok(None) };
    let not_a_number = || DelayError::NotANumber { property, value: value.chars().take(64).collect() };
    value.parse().map(Some).map_err(|_| not_a_number())
}

/// Adds the properties that a delayed or half message needs: its real topic and queue, and a
/// placeholder for the due time.
///
/// # Errors
/// [`PropertyError`] if the properties become too long.
pub fn make_wait(all: &mut String, topic: &str, queue: u32) -> Result<(), PropertyError> {
    properties::set(all, name::REAL_TOPIC, topic)?;
    properties::set(all, name::REAL_QID, &queue.to_string())?;
    // This property must come last, because `write_due` patches the end of the record.
    properties::set(all, name::TIMER_OUT_MS, DUE_BLANK)
}

/// Writes the due time into the placeholder that [`make_wait`] put into the record.
///
/// # Panics
/// Panics if the record does not end with a placeholder for the due time.
pub(crate) fn write_due(record: &mut [u8], due_ms: u64) {
    let end = record.len() - properties::PROPERTY_SEPARATOR.len_utf8();
    let place = &mut record[end - DUE_DIGITS..end];
    assert_eq!(place, DUE_BLANK.as_bytes(), "the record ends with a placeholder for the due time");
    place.copy_from_slice(format!("{due_ms:0DUE_DIGITS$}").as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_700_000_000_000;
    const MAX: u64 = 3_600_000;

    /// A send time that is too early lets a late deletion take an acknowledged message.
    #[test]
    fn only_a_duration_tells_the_time_of_a_send() {
        let sent = |topic, delay: &str| sent_ms(topic, &format!("{delay}\u{2}TIMER_OUT_MS\u{1}9000\u{2}"));
        assert_eq!(sent("T", "TIMER_DELAY_SEC\u{1}2"), Some(7_000));
        assert_eq!(sent("%RETRY%g", "TIMER_DELAY_SEC\u{1}2"), None);
        for delay in ["DELAY\u{1}1", "TIMER_DELIVER_MS\u{1}9000", "TIMER_DELAY_MS\u{1}0", "REAL_TOPIC\u{1}T"] {
            assert_eq!(sent("T", delay), None, "{delay:?}");
        }
    }

    fn asked(property: &str, value: &str) -> Result<Option<Delay>, DelayError> {
        Delay::asked(&format!("A\u{1}b\u{2}{property}\u{1}{value}\u{2}"), NOW, MAX, &DelayLevels::default())
    }

    /// All four properties with which producers request a delay must be read correctly.
    #[test]
    fn what_properties_ask_for() {
        assert_eq!(Delay::asked("A\u{1}b\u{2}", NOW, MAX, &DelayLevels::default()), Ok(None));
        for (level, ms) in [("1", 1_000), ("3", 10_000), ("18", 7_200_000), ("19", 7_200_000), ("1000", 7_200_000)] {
            assert_eq!(
                asked("DELAY", level),
                Ok(Some(Delay::After(ms))),
                "level {level}: never refused for its length"
            );
        }
        assert_eq!((asked("DELAY", "0"), asked("DELAY", "-1")), (Ok(None), Ok(None)));
        assert_eq!(asked("TIMER_DELAY_SEC", "5"), Ok(Some(Delay::After(5_000))));
        assert_eq!(asked("TIMER_DELAY_MS", "5"), Ok(Some(Delay::After(5))));
        assert_eq!(asked("TIMER_DELIVER_MS", &(NOW + 1).to_string()), Ok(Some(Delay::At(NOW + 1))));
        for past in ["0", "-5", &NOW.to_string()] {
            assert_eq!(asked("TIMER_DELIVER_MS", past), Ok(None), "a time that has passed: at once");
        }
        assert_eq!((asked("TIMER_DELAY_SEC", "-1"), asked("TIMER_DELAY_MS", "0")), (Ok(None), Ok(None)));
        let both = "TIMER_DELAY_MS\u{1}5\u{2}DELAY\u{1}2\u{2}";
        assert_eq!(
            Delay::asked(both, NOW, MAX, &DelayLevels::default()),
            Ok(Some(Delay::After(5_000))),
            "a level counts first"
        );
    }

    /// The error for an invalid delay names the property, its value and the limit. No value may
    /// overflow and cause an early delivery.
    #[test]
    fn what_is_refused() {
        let too_long = |property, ms| Err(DelayError::TooLong { property, ms, max_ms: MAX });
        assert_eq!(asked("TIMER_DELAY_SEC", "3601"), too_long("TIMER_DELAY_SEC", 3_601_000));
        assert_eq!(asked("TIMER_DELAY_SEC", &i64::MAX.to_string()), too_long("TIMER_DELAY_SEC", u64::MAX));
        assert_eq!(asked("TIMER_DELAY_MS", "3600001"), too_long("TIMER_DELAY_MS", MAX + 1));
        let at = (NOW + MAX + 1).to_string();
        assert_eq!(asked("TIMER_DELIVER_MS", &at), too_long("TIMER_DELIVER_MS", MAX + 1));
        for property in ["DELAY", "TIMER_DELAY_SEC", "TIMER_DELAY_MS", "TIMER_DELIVER_MS"] {
            for value in ["x", "1.5", " 1", "99999999999999999999"] {
                assert!(
                    matches!(asked(property, value), Err(DelayError::NotANumber { property: of, .. }) if of == property)
                );
            }
        }
    }

    /// The due time can be patched into an already encoded record.
    #[test]
    fn the_due_time_has_its_place() {
        let mut all = "TIMER_OUT_MS\u{1}7\u{2}K\u{1}v".to_owned();
        make_wait(&mut all, "orders", 3).unwrap();
        let mut bytes = all.clone().into_bytes();
        write_due(&mut bytes, Delay::After(5).due_ms(NOW));
        let written = String::from_utf8(bytes).unwrap();
        assert_eq!(properties::get(&written, name::TIMER_OUT_MS), Some("1700000000005"));
        assert_eq!(properties::get(&written, name::REAL_TOPIC), Some("orders"));
        assert_eq!(properties::get(&written, name::REAL_QID), Some("3"));
        assert_eq!((properties::get(&written, "K"), written.len()), (Some("v"), all.len()));
        let mut bytes = all.into_bytes();
        write_due(&mut bytes, Delay::At(7).due_ms(NOW));
        assert!(String::from_utf8(bytes).unwrap().ends_with("TIMER_OUT_MS\u{1}0000000000007\u{2}"));
        assert_eq!(Delay::At(u64::MAX).due_ms(0).to_string().len(), DUE_DIGITS);
    }
}
