//! Parses and formats times for operators. Times are always shown in UTC, as in the brokers' logs.

use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Result, bail};

const DAY_S: i64 = 86_400;

/// Days in the calendar's 400-year cycle. This module starts years on 1 March, so that a leap day
/// is the last day of its year.
const CYCLE_DAYS: i64 = 146_097;

/// Days from 1 March 0000 to 1 January 1970.
const DAYS_TO_1970: i64 = 719_468;

/// Description of the formats that `--time` and similar options accept.
pub(super) const FORMS: &str =
    "ms since 1970, a time ago (90s, 10m, 2h, 3d), or a time in UTC (2026-12-18 or 2026-12-18T16:00:00)";

/// Returns this machine's time in ms since 1970.
pub fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as i64)
}

/// Parses a time in one of the accepted formats into ms since 1970.
pub(crate) fn parse(text: &str, now_ms: i64) -> Result<i64> {
    match number(text).or_else(|| ago_ms(text).map(|ago_ms| now_ms - ago_ms)).or_else(|| utc_ms(text)) {
        Some(ms) => Ok(ms),
        None => bail!("invalid time {text:?}: use {FORMS}"),
    }
}

/// Formats a time as UTC date and time, or as "-" if it is not set.
pub(super) fn written(ms: i64) -> String {
    if ms <= 0 {
        return "-".to_owned();
    }
    let seconds = ms.div_euclid(1_000);
    let (year, month, day) = date(seconds.div_euclid(DAY_S));
    let second = seconds.rem_euclid(DAY_S);
    format!("{year}-{month:02}-{day:02} {:02}:{:02}:{:02}", second / 3_600, second / 60 % 60, second % 60)
}

/// Parses digits only. Accepting a sign would turn a typo into a time before 1970.
fn number(text: &str) -> Option<i64> {
    text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse().ok())?
}

/// Parses a duration such as 90s or 3d into ms.
pub(crate) fn ago_ms(text: &str) -> Option<i64> {
    let unit_s = match text.chars().last()? {
        's' => 1,
        'm' => 60,
        'h' => 3_600,
        'd' => DAY_S,
        _ => return None,
    };
    number(&text[..text.len() - 1])?.checked_mul(unit_s * 1_000)
}

fn utc_ms(text: &str) -> Option<i64> {
    let text = text.strip_suffix('Z').unwrap_or(text);
    let (day, time) = text.split_once(['T', ' ']).unwrap_or((text, "00:00:00"));
    let [year, month, day] = numbers(day, '-')?[..] else { return None };
    let (hour, minute, second) = match numbers(time, ':')?[..] {
        [hour, minute] => (hour, minute, 0),
        [hour, minute, second] => (hour, minute, second),
        _ => return None,
    };
    if !(1..=9_999).contains(&year) || !(1..=12).contains(&month) || hour > 23 || minute > 59 || second > 59 {
        return None;
    }
    let days = days(year, month, day);
    // Convert the days back to a date and compare, to reject dates such as 30 February.
    (date(days) == (year, month, day)).then_some(((days * 24 + hour) * 60 + minute) * 60_000 + second * 1_000)
}

fn numbers(text: &str, between: char) -> Option<Vec<i64>> {
    text.split(between).map(number).collect()
}

/// Converts a date to days since 1 January 1970.
fn days(year: i64, month: i64, day: i64) -> i64 {
    let year = if month <= 2 { year - 1 } else { year };
    let (cycle, year) = (year.div_euclid(400), year.rem_euclid(400));
    let day_of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    cycle * CYCLE_DAYS + year * 365 + year / 4 - year / 100 + day_of_year - DAYS_TO_1970
}

/// Converts days since 1 January 1970 to year, month and day.
fn date(days: i64) -> (i64, i64, i64) {
    let (cycle, day) = ((days + DAYS_TO_1970).div_euclid(CYCLE_DAYS), (days + DAYS_TO_1970).rem_euclid(CYCLE_DAYS));
    let year = (day - day / 1_460 + day / 36_524 - day / 146_096) / 365;
    let day_of_year = day - (365 * year + year / 4 - year / 100);
    let month = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * month + 2) / 5 + 1;
    let month = if month < 10 { month + 3 } else { month - 9 };
    (cycle * 400 + year + i64::from(month <= 2), month, day)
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
        ] {
            assert_eq!(parse(text, NOW).unwrap(), ms, "{text}");
        }
        for text in ["", "m", "-5", "yesterday", "2023-02-29", "2023-13-01", "2023-11-14T24:00", "é", "99999999999999d"]
        {
            assert!(parse(text, NOW).is_err(), "{text}");
        }
    }

    #[test]
    fn what_is_written_is_read_back() {
        assert_eq!(written(0), "-");
        assert_eq!(written(1_709_251_199_999), "2024-02-29 23:59:59");
        for day in (0..40_000).step_by(37) {
            let ms = (day * DAY_S + 3_661) * 1_000;
            assert_eq!(parse(&written(ms), 0).unwrap(), ms, "{}", written(ms));
        }
    }
}
