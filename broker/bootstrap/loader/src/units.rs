//! Numbers, durations and sizes that are written as text, such as `72h` and `64MiB`.
//!
//! Each error is the advice that follows the key and its value in a message.

use bytesize::ByteSize;

/// The largest number that TOML can hold.
const NUMBER_MAX: u64 = i64::MAX as u64;

/// Parses a whole number. Underscores may group its digits, as in TOML.
pub fn number(text: &str) -> Result<u64, String> {
    let parsed = text.replace('_', "").parse().ok().filter(|number| *number <= NUMBER_MAX);
    parsed.ok_or_else(|| "expected a whole number of 0 or higher".to_owned())
}

/// Parses a number of milliseconds, or a duration such as `500ms` or `1h 30m`.
pub(crate) fn millis(text: &str) -> Result<u64, String> {
    if let Ok(plain) = number(text) {
        return Ok(plain);
    }
    if text.split(|letter: char| !letter.is_ascii_alphabetic()).any(|unit| unit == "M") {
        return Err("the unit M could mean minutes or months: write m for minutes, or d for days".to_owned());
    }
    let duration = humantime::parse_duration(&text.to_lowercase())
        .map_err(|_| "expected a number of milliseconds, or a duration such as \"500ms\", \"30s\" or \"72h\"")?;
    // Rounding could give 0, which turns several features off.
    if !duration.subsec_nanos().is_multiple_of(1_000_000) {
        return Err("expected a whole number of milliseconds".to_owned());
    }
    let millis = u64::try_from(duration.as_millis()).ok().filter(|millis| *millis <= NUMBER_MAX);
    millis.ok_or_else(|| "the duration is too long".to_owned())
}

/// Parses a number of bytes, or a size such as `64MiB` (powers of 1024) or `1GB` (powers of 1000).
pub fn bytes(text: &str) -> Result<u64, String> {
    if let Ok(plain) = number(text) {
        return Ok(plain);
    }
    let digits = text.trim_end_matches(|letter: char| letter.is_ascii_alphabetic());
    let unit = text[digits.len()..].to_uppercase();
    if ["K", "M", "G", "T", "P"].contains(&unit.as_str()) {
        return Err(format!("the unit {unit} is ambiguous: write {unit}iB (powers of 1024) or {unit}B (of 1000)"));
    }
    if unit.is_empty() && digits.contains('.') {
        return Err("a fraction needs a unit, as in \"1.5GiB\"".to_owned());
    }
    let ByteSize(bytes) =
        text.parse().map_err(|_| "expected a number of bytes, or a size such as \"64MiB\" or \"1GB\"")?;
    if bytes == 0 && digits.contains(|digit| matches!(digit, '1'..='9')) {
        return Err("the size is less than one byte".to_owned());
    }
    if bytes > NUMBER_MAX { Err("the size is too large".to_owned()) } else { Ok(bytes) }
}

/// Writes milliseconds with the largest unit that divides them.
pub(crate) fn millis_with_unit(millis: u64) -> Option<String> {
    with_unit(millis, &[("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000)])
}

/// Writes bytes with the largest binary unit that divides them.
pub fn bytes_with_unit(bytes: u64) -> Option<String> {
    with_unit(bytes, &[("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)])
}

fn with_unit(number: u64, units: &[(&str, u64)]) -> Option<String> {
    let (unit, size) = units.iter().find(|(_, size)| number > 0 && number.is_multiple_of(*size))?;
    Some(format!("{}{unit}", number / size))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_give_exact_numbers() {
        for (text, wanted) in [("0", 0), ("1_000", 1_000), ("500ms", 500), ("72H", 259_200_000), ("1m 30s", 90_000)] {
            assert_eq!(millis(text), Ok(wanted), "{text}");
        }
        for (text, wanted) in
            [("7", 7), ("64MiB", 64 << 20), ("1GB", 1_000_000_000), ("1.5 gib", 3 << 29), ("2Ki", 2_048)]
        {
            assert_eq!(bytes(text), Ok(wanted), "{text}");
        }
        assert_eq!(millis_with_unit(259_200_000).as_deref(), Some("3d"));
        assert_eq!(bytes_with_unit(96 << 20).as_deref(), Some("96MiB"));
    }

    /// A guess could delete messages early, or turn a limit off.
    #[test]
    fn doubtful_values_are_refused() {
        for text in ["", "5M", "500us", "-1", "-1s", "1.5", "1,000", "64MiB", "999999999999y", "h"] {
            assert!(millis(text).is_err(), "{text}");
        }
        for text in ["", "64M", "1g", "0.1B", "-1MiB", "1,5GB", "1.5", "72h", "99999EiB", "MiB"] {
            assert!(bytes(text).is_err(), "{text}");
        }
    }
}
