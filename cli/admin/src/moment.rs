//! Parses and formats times for operators. Times are always shown in UTC, as in the brokers' logs.

use std::fmt;
use std::str::FromStr;
use std::time::{SystemTime, UNIX_EPOCH};

use time::{Date, Month, Time, UtcDateTime, UtcOffset};

use crate::error::{Error, Result};

const DAY_S: i64 = 86_400;

/// The start of the year 2000. No broker has stored a message before it.
const PLAUSIBLE_MS_MIN: i64 = 946_684_800_000;

/// A time from another machine's clock may be this far ahead without a warning.
const CLOCK_SLACK_MS: i64 = 5_000;

/// No time zone is further ahead of UTC.
const ZONE_AHEAD_MS_MAX: i64 = 14 * 3_600_000;

/// Description of the formats that `--time` and similar options accept.
const FORMS: &str = "ms since 1970, a time ago (90s, 10m, 2h, 3d), a time in UTC (2026-12-18 or \
    2026-12-18T16:00:00), or a time with its UTC offset (2026-12-18T18:00:00+02:00)";

/// A time that an operator has written, as it was understood. Tools show it before they act.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reading {
    /// The time in ms since 1970.
    pub ms: i64,
    /// Why the operator has probably meant another time.
    pub doubt: Option<Doubt>,
    /// The spelling that the operator has probably meant. Only a doubtful time has this.
    pub spelling: Option<Spelling>,
}

/// Why a time is probably a mistake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Doubt {
    /// The time is before the year 2000.
    Early,
    /// The time has not come yet.
    Future,
}

/// The probable spelling of a doubtful time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Spelling {
    /// The digits were no milliseconds. This text says what they probably stand for.
    OfDigits(String),
    /// The time was probably local. The text has an example offset, because the zone is unknown.
    WithOffset(String),
}

impl Reading {
    /// Reads a time that should be in the past. The time is that of [`parse`].
    pub fn of_past(text: &str, now_ms: i64) -> Result<Reading> {
        Reading::new(text, now_ms, now_ms.saturating_add(CLOCK_SLACK_MS))
    }

    /// Reads a due time, which may be in the future.
    pub fn of_due(text: &str, now_ms: i64) -> Result<Reading> {
        const TEN_YEARS_MS: i64 = 3_650 * DAY_S * 1_000;
        Reading::new(text, now_ms, now_ms.saturating_add(TEN_YEARS_MS))
    }

    fn new(text: &str, now_ms: i64, plausible_ms_max: i64) -> Result<Reading> {
        let ms = parse(text, now_ms)?;
        // Scripts write 0 for "from the start".
        if text == "0" || (PLAUSIBLE_MS_MIN..=plausible_ms_max).contains(&ms) {
            return Ok(Reading { ms, doubt: None, spelling: None });
        }
        let doubt = if ms < PLAUSIBLE_MS_MIN { Doubt::Early } else { Doubt::Future };
        let is_plausible = |meant: &String| {
            parse(meant, now_ms).is_ok_and(|ms| (PLAUSIBLE_MS_MIN..=plausible_ms_max + ZONE_AHEAD_MS_MAX).contains(&ms))
        };
        let may_be_local = doubt == Doubt::Future && ms - now_ms <= ZONE_AHEAD_MS_MAX;
        let spelling = if number::<i64>(text).is_some() {
            meant_by_digits(text).filter(is_plausible).map(Spelling::OfDigits)
        } else if may_be_local && split_offset(text).is_none() {
            Some(Spelling::WithOffset(format!("{}+08:00", written(ms).replace(' ', "T"))))
        } else {
            None
        };
        Ok(Reading { ms, doubt: Some(doubt), spelling })
    }

    /// Returns the date and the time of day, with the zone.
    pub fn in_utc(&self) -> String {
        // `written` takes 0 for a time that is not set.
        format!("{} UTC", written(self.ms.max(1)))
    }

    /// Returns the doubt with the probable spelling, as one text.
    pub fn warning(&self) -> Option<String> {
        let doubt = match self.doubt? {
            Doubt::Early => format!("{} is before any message", self.in_utc()),
            Doubt::Future => format!("{} is in the future", self.in_utc()),
        };
        Some(match &self.spelling {
            Some(Spelling::OfDigits(meant)) => format!("{doubt}. Digits are ms since 1970: did you mean {meant}?"),
            Some(Spelling::WithOffset(example)) => format!("{doubt}. A local time needs its offset, as in {example}"),
            None => doubt,
        })
    }
}

impl fmt::Display for Reading {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({} ms)", self.in_utc(), self.ms)
    }
}

/// Guesses by their count what ASCII digits stand for, if they are no milliseconds.
fn meant_by_digits(digits: &str) -> Option<String> {
    let date = || format!("{}-{}-{}", &digits[..4], &digits[4..6], &digits[6..8]);
    match digits.len() {
        // A time ago without its unit.
        1..=4 => Some(format!("{digits}m")),
        8 => Some(date()),
        // Seconds, as of `date +%s`.
        10 => Some(format!("{digits}000")),
        12 => Some(format!("{}T{}:{}", date(), &digits[8..10], &digits[10..])),
        14 => Some(format!("{}T{}:{}:{}", date(), &digits[8..10], &digits[10..12], &digits[12..])),
        // Microseconds and nanoseconds.
        16 | 19 => Some(digits[..13].to_owned()),
        _ => None,
    }
}

/// Returns this machine's time in ms since 1970.
pub fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as i64)
}

/// Parses a time in one of the accepted formats into ms since 1970. An earlier time becomes 0,
/// because brokers take a negative time for "now": a reset to it would skip every message.
pub fn parse(text: &str, now_ms: i64) -> Result<i64> {
    match number(text).or_else(|| ago_ms(text).map(|ago_ms| now_ms - ago_ms)).or_else(|| date_ms(text)) {
        Some(ms) => Ok(ms.max(0)),
        None => Err(Error::NotTime { text: text.to_owned(), forms: FORMS }),
    }
}

/// Formats a time as UTC date and time, or as "-" if it is not set. A client can claim a time after
/// the year 9999, where the calendar ends. Such a time is shown in ms.
pub fn written(ms: i64) -> String {
    if ms <= 0 {
        return "-".to_owned();
    }
    let Ok(at) = UtcDateTime::from_unix_timestamp(ms / 1_000) else { return ms.to_string() };
    format!("{} {:02}:{:02}:{:02}", at.date(), at.hour(), at.minute(), at.second())
}

/// Parses digits only. Accepting a sign would turn a typo into a time before 1970.
fn number<N: FromStr>(text: &str) -> Option<N> {
    text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse().ok())?
}

/// Parses a duration such as 90s or 3d into ms.
pub fn ago_ms(text: &str) -> Option<i64> {
    let unit_s = match text.chars().last()? {
        's' => 1,
        'm' => 60,
        'h' => 3_600,
        'd' => DAY_S,
        _ => return None,
    };
    number::<i64>(&text[..text.len() - 1])?.checked_mul(unit_s * 1_000)
}

/// Parses a date with an optional time of day and an optional offset.
///
/// The parser of the crate `time` stays off. It takes long to compile, and its standard formats
/// refuse forms that users may write here, such as `2026-1-5 9:30`.
fn date_ms(text: &str) -> Option<i64> {
    let (text, offset) = split_offset(text).unwrap_or((text.strip_suffix('Z').unwrap_or(text), UtcOffset::UTC));
    let (date, time) = text.split_once(['T', ' ']).unwrap_or((text, "00:00"));
    let [year, month, day] = date.split('-').collect::<Vec<_>>()[..] else { return None };
    let (year, month) = (number(year).filter(|year| *year > 0)?, Month::try_from(number::<u8>(month)?).ok()?);
    let date = Date::from_calendar_date(year, month, number(day)?).ok()?;
    Some(date.with_time(time_of_day(time)?).assume_offset(offset).unix_timestamp() * 1_000)
}

/// Splits an offset such as `+02:00` from the end of `text`.
fn split_offset(text: &str) -> Option<(&str, UtcOffset)> {
    let (text, offset) = text.split_at_checked(text.len().checked_sub("+02:00".len())?)?;
    let (hours, minutes) = offset.strip_prefix(['+', '-'])?.split_once(':').filter(|(hours, _)| hours.len() == 2)?;
    let east = UtcOffset::from_hms(number(hours).filter(|hours| *hours < 24)?, number(minutes)?, 0).ok()?;
    Some((text, if offset.starts_with('-') { -east } else { east }))
}

/// Parses `16:00` or `16:00:00`.
fn time_of_day(text: &str) -> Option<Time> {
    match text.split(':').map(number).collect::<Option<Vec<u8>>>()?[..] {
        [hour, minute] => Time::from_hms(hour, minute, 0).ok(),
        [hour, minute, second] => Time::from_hms(hour, minute, second).ok(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each time format must parse exactly, or a reset or search would use the wrong time.
    #[test]
    fn times_are_read_as_they_are_meant() {
        const NOW: i64 = 1_700_000_000_000;
        for (text, ms) in [
            ("0", 0),
            ("1700000000001", 1_700_000_000_001),
            ("90s", NOW - 90_000),
            ("10m", NOW - 600_000),
            ("2h", NOW - 7_200_000),
            ("3d", NOW - 259_200_000),
            ("1970-01-01", 0),
            ("2023-11-14T22:13:20", NOW),
            ("2023-11-14 22:13Z", NOW - 20_000),
            ("2024-02-29", 1_709_164_800_000),
            ("2000-03-01", 951_868_800_000),
            ("2000-03-01Z", 951_868_800_000),
            ("2000-3-1 0:0:7", 951_868_807_000),
            ("1-1-1", 0),
            ("1970-01-01T00:00+08:00", 0),
            ("30000d", 0),
            ("9999-12-31T23:59:59", 253_402_300_799_000),
            ("2023-11-15T00:13:20+02:00", NOW),
            ("2023-11-14 18:43:20-03:30", NOW),
            ("2023-11-14T21:43:20-00:30", NOW),
            ("2023-11-15T06:13+08:00", NOW - 20_000),
            ("1970-01-02+08:00", 16 * 3_600_000),
            ("1970-01-01-05:00", 5 * 3_600_000),
            ("9999-12-31T23:59:59-01:00", 253_402_304_399_000),
        ] {
            assert_eq!(parse(text, NOW).unwrap(), ms, "{text}");
        }
    }

    /// A reset to a misread time skips or repeats a whole backlog.
    #[test]
    fn a_doubtful_time_gets_its_probable_spelling() {
        const NOW: i64 = 1_700_000_000_000;
        let warning = |text| Reading::of_past(text, NOW).unwrap().warning();
        for (text, doubt, end) in [
            ("1699999999", "1970-01-20 16:13:19 UTC is before", "mean 1699999999000?"),
            ("20231102", "1970", "mean 2023-11-02?"),
            ("202311021530", "1976", "mean 2023-11-02T15:30?"),
            ("20231102153007", "future", "mean 2023-11-02T15:30:07?"),
            ("1699999999000123", "future", "mean 1699999999000?"),
            ("30", "1970", "mean 30m?"),
            ("2023-11-15 05:13", "future", "as in 2023-11-15T05:13:00+08:00"),
            ("2023-11-15 05:13+01:00", "future", "future"),
            ("2032-11-14", "future", "future"),
            ("99999999", "1970", "any message"),
            ("9223372036854775807", "future", "future"),
        ] {
            let warning = warning(text).expect(text);
            assert!(warning.contains(doubt) && warning.ends_with(end), "{text}: {warning}");
        }
        for text in ["0", "0s", "2h", "1700000001000", "2023-11-15 05:13+08:00"] {
            assert_eq!(warning(text), None, "{text}");
        }
        assert_eq!(Reading::of_due("2024-01-01", NOW).unwrap().doubt, None);
        assert_eq!(Reading::of_past("0", NOW).unwrap().to_string(), "1970-01-01 00:00:00 UTC (0 ms)");
    }

    #[test]
    fn the_error_for_a_bad_time_shows_a_right_one() {
        const RIGHT: &str = "2026-12-18T18:00:00+02:00";
        assert_eq!(parse(RIGHT, 0).unwrap(), parse("2026-12-18T16:00:00", 0).unwrap());
        let words = ["", "m", "-5", "yesterday", "é", "二〇二三年a", "99999999999999d", "+02:00", "2h+02:00"];
        let dates = ["2023-02-29", "2023-13-01", "2023-11-270", "0-01-01", "10000-01-01", "2023-11-14T24:00"];
        let ends = [":60", "+2", "+0200", "+2:000", "+002:0", "+24:00", "+02:60", "+-2:00", "Z+02:00", "+02:00Z"];
        let ends = ends.map(|end| format!("2023-11-14T22:13{end}"));
        for text in words.into_iter().chain(dates).chain(ends.iter().map(String::as_str)) {
            let error = parse(text, 0).expect_err(text).to_string();
            assert!(error.contains(text) && error.contains(RIGHT), "{error}");
        }
    }

    #[test]
    fn what_is_written_is_read_back() {
        assert_eq!(written(0), "-");
        assert_eq!(written(1_709_251_199_999), "2024-02-29 23:59:59");
        assert_eq!(parse(&written(i64::MAX), 0).unwrap(), i64::MAX);
        for day in (0..40_000).step_by(37) {
            let ms = (day * DAY_S + 3_661) * 1_000;
            assert_eq!(parse(&written(ms), 0).unwrap(), ms, "{}", written(ms));
        }
    }
}
