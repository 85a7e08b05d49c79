//! The keys of the file, and the one spelling of each value.

use std::collections::BTreeMap;

use ledgermq_loader::{plain_setting, units};
use ledgermq_protocol::acl::{MAX_LIST_LEN, Quota};
use ledgermq_protocol::delay_levels::DelayLevels;
use ledgermq_protocol::retention::RETENTION_MS_MIN;
use ledgermq_protocol::topic::QUEUES_PER_TOPIC_MAX;
use toml::Value;

use crate::topics::{MESSAGE_TYPES, Retention};

/// The values of one table, by their keys.
pub(super) type Values = BTreeMap<&'static str, Value>;

/// A key's name, and the values that the key takes.
pub(super) type Key = (&'static str, Form);

/// Maximum length of a password, a certificate name or a path, in bytes.
pub(super) const TEXT_BYTES_MAX: usize = 1_024;

/// The keys of a topic in one Raft group.
pub(super) const COPY: &[Key] = &[
    ("queues", Form::Number { min: 1, max: QUEUES_PER_TOPIC_MAX as i64 }),
    ("type", Form::Word(&MESSAGE_TYPES)),
    ("perm", Form::Number { min: 0, max: 15 }),
    ("order", Form::Switch),
    ("namespace", Form::Namespace),
    ("retention", Form::Retention),
    ("dedup", Form::Switch),
    ("dedup_window_ms", Form::Number { min: 1_000, max: 86_400_000 }),
    ("dedup_window_bytes", Form::Size { min: 64 << 10, max: 256 << 20 }),
];

pub(super) const PLACEMENT: &[Key] = &[("brokers", Form::Texts)];

pub(super) const QUOTA: &[Key] = &[
    ("send_messages", Form::Number { min: 0, max: i64::MAX }),
    ("send_bytes", Form::Size { min: 0, max: i64::MAX }),
    ("read_messages", Form::Number { min: 0, max: i64::MAX }),
    ("read_bytes", Form::Size { min: 0, max: i64::MAX }),
];

pub(super) const CONSUMER_GROUP: &[Key] = &[
    ("tries", Form::Number { min: -1, max: i32::MAX as i64 }),
    ("retry_queues", Form::Number { min: 0, max: QUEUES_PER_TOPIC_MAX as i64 }),
    ("consume", Form::Switch),
    ("broadcast", Form::Switch),
    ("ordered", Form::Switch),
];

pub(super) const USER: &[Key] = &[
    ("type", Form::Word(&["normal", "super"])),
    ("status", Form::Word(&["enabled", "disabled"])),
    ("certificate_names", Form::Texts),
];

pub(super) const PASSWORD: &[Key] = &[("password_file", Form::Text), ("password_env", Form::Text)];

pub(super) const RIGHT: &[Key] = &[
    ("allow", Form::Texts),
    ("deny", Form::Texts),
    ("resource", Form::Text),
    ("from", Form::Texts),
    ("policy", Form::Word(&["custom", "default"])),
];

/// The values that a key takes.
#[derive(Debug, Clone, Copy)]
pub(super) enum Form {
    Number {
        min: i64,
        max: i64,
    },
    /// A number of bytes, or a size with its unit.
    Size {
        min: i64,
        max: i64,
    },
    Switch,
    /// One of these words, in any case.
    Word(&'static [&'static str]),
    Text,
    /// A set of texts.
    Texts,
    Namespace,
    Retention,
    /// A live setting, written as in `broker.toml`.
    Setting,
}

impl Form {
    /// Returns a key's value in its one spelling, or what was expected.
    pub(super) fn check(self, key: &str, value: Value) -> Result<Value, String> {
        match (self, value) {
            (Form::Size { .. }, Value::String(text)) => self.check(key, number(units::bytes(&text)?)),
            (Form::Number { min, max } | Form::Size { min, max }, value) => match value {
                Value::Integer(number) if (min..=max).contains(&number) => Ok(value),
                _ => Err(format!("expected a whole number from {min} to {max}")),
            },
            (Form::Switch, value @ Value::Boolean(_)) => Ok(value),
            (Form::Switch, _) => Err("expected true or false".to_owned()),
            (Form::Word(words), value) => {
                let word = value.as_str().map(str::to_lowercase).filter(|word| words.contains(&word.as_str()));
                word.map(Value::String).ok_or_else(|| format!("expected one of {words:?}"))
            }
            (Form::Text, value) if is_text(&value) => Ok(value),
            (Form::Text, _) => Err(format!("expected 1 to {TEXT_BYTES_MAX} bytes in quotes")),
            (Form::Texts, Value::Array(items)) if items.len() <= MAX_LIST_LEN && items.iter().all(is_text) => {
                Ok(set_of(items.iter().filter_map(Value::as_str)))
            }
            (Form::Texts, _) => Err(format!("expected a list of up to {MAX_LIST_LEN} texts, such as [\"a\", \"b\"]")),
            (Form::Namespace, Value::String(text)) if is_namespace(&text) => Ok(text.into()),
            (Form::Namespace, _) => Err("expected up to 255 bytes in quotes, without a comma".to_owned()),
            (Form::Retention, value) => Ok(retention_value(retention(&value)?)),
            (Form::Setting, Value::String(text)) => setting(key, &text),
            (Form::Setting, value) => setting(key, &value.to_string()),
        }
    }
}

fn is_text(value: &Value) -> bool {
    value.as_str().is_some_and(|text| (1..=TEXT_BYTES_MAX).contains(&text.len()) && !text.contains(char::is_control))
}

fn is_namespace(text: &str) -> bool {
    text.len() <= 255 && text.trim() == text && !text.contains(',')
}

fn setting(key: &str, text: &str) -> Result<Value, String> {
    let (_, plain) = plain_setting(key, text).map_err(|error| error.to_string())?;
    if key == "delay_levels" && !plain.is_empty() {
        plain.parse::<DelayLevels>().map_err(|error| error.to_string())?;
    }
    Ok(setting_value(&plain))
}

/// Returns the value for a setting's stored text. An empty text stands for that of `broker.toml`.
pub(super) fn setting_value(text: &str) -> Value {
    text.parse().map(Value::Integer).or_else(|_| text.parse().map(Value::Boolean)).unwrap_or_else(|_| text.into())
}

/// Parses a retention. Unlike the command line, the file takes ms, which `mqadmin` may have set.
pub(super) fn retention(value: &Value) -> Result<Retention, &'static str> {
    let text = value.as_str().unwrap_or_default();
    match text.strip_suffix("ms").and_then(|digits| units::number(digits).ok()) {
        Some(ms) if ms >= RETENTION_MS_MIN => Ok(Retention::Ms(ms)),
        _ => text.parse(),
    }
}

/// Writes a retention with the largest unit that divides it.
pub(super) fn retention_value(retention: Retention) -> Value {
    const UNITS_MS: [(&str, u64); 4] = [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000)];
    match retention {
        Retention::OfGroup => "default".into(),
        Retention::Forever => "forever".into(),
        Retention::Ms(ms) => {
            let (unit, unit_ms) = UNITS_MS.into_iter().find(|(_, it)| ms.is_multiple_of(*it)).unwrap_or(("ms", 1));
            format!("{}{unit}", ms / unit_ms).into()
        }
    }
}

/// Returns the limits of a quota. 0 means no limit.
pub(super) fn quota_values(quota: Option<&Quota>) -> Values {
    let (send, read) = quota.map(|quota| (quota.send, quota.read)).unwrap_or_default();
    let limits = [
        ("send_messages", send.messages_per_second),
        ("send_bytes", send.bytes_per_second),
        ("read_messages", read.messages_per_second),
        ("read_bytes", read.bytes_per_second),
    ];
    limits.into_iter().map(|(key, limit)| (key, number(limit.unwrap_or(0)))).collect()
}

fn number(number: u64) -> Value {
    Value::Integer(number.try_into().unwrap_or(i64::MAX))
}

/// Returns a sorted list without repeats.
pub(super) fn set_of<T: AsRef<str>>(texts: impl IntoIterator<Item = T>) -> Value {
    let set: std::collections::BTreeSet<String> = texts.into_iter().map(|text| text.as_ref().to_owned()).collect();
    Value::Array(set.into_iter().map(Value::String).collect())
}

/// Returns the texts of a list.
pub(super) fn texts_of(list: &Value) -> Vec<String> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect()
}

/// Returns a number that its key's form has limited to 32 bits.
pub(super) fn small(value: &Value) -> Option<i32> {
    value.as_integer()?.try_into().ok()
}
