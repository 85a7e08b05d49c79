//! Turns values as people write them into the values that the config types expect.
//!
//! The reader repairs the spelling of keys, converts units, and checks the kind of each value.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use anyhow::Result;
use toml::{Table, Value};

use crate::origin::Origin;
use crate::shape::{Field, Shape, join};
use crate::spelling::letters;
use crate::{units, unknown};

/// Reads the values of one source.
pub(crate) struct Reader<'a> {
    /// The whole config, in which the reader searches for a key that stands in the wrong table.
    pub(crate) root: &'a Shape,
    /// Returns the origin of a key, given its full name as the source spells it.
    pub(crate) origin_of: &'a dyn Fn(&str) -> Origin,
    /// Receives the origin of each key that was read.
    pub(crate) origins: &'a mut BTreeMap<String, Origin>,
    pub(crate) warnings: &'a mut Vec<String>,
}

impl Reader<'_> {
    /// Reads the value of `key`, which the source spells as `written`.
    pub(crate) fn value(&mut self, key: &str, written: &str, shape: &Shape, value: Value) -> Result<Value> {
        let origin = (self.origin_of)(written);
        self.origins.insert(key.to_owned(), origin.clone());
        match (shape, value) {
            (Shape::Any, value) => Ok(value),
            (_, Value::Table(table)) if shape.is_table() => self.table(key, written, shape, table).map(Value::Table),
            (Shape::List(item), Value::Array(items)) => self.list(key, item, items, |n| format!("{written}[{n}]")),
            (Shape::List(item), Value::String(text)) if !item.is_table() => {
                let items = text.split([',', ';', ' ', '\n']).filter(|item| !item.is_empty()).map(Value::from);
                self.list(key, item, items.collect(), |_| written.to_owned())
            }
            (_, value) => {
                if let Some(doubt) = doubt(shape, &value) {
                    self.warnings.push(format!("{origin}: {key} {doubt}"));
                }
                single(shape, &value).map_err(|advice| match value {
                    // A table or a list may hold a secret too.
                    _ if *shape == Shape::Secret || shape.is_table() => origin.refuse(format!("{key}: {advice}")),
                    Value::String(text) if !matches!(shape, Shape::List(_)) => {
                        origin.refuse(format!("{key} is {text:?}: {advice}"))
                    }
                    Value::Integer(number) => origin.refuse(format!("{key} is {number}: {advice}")),
                    _ => origin.refuse(format!("{key}: {advice}")),
                })
            }
        }
    }

    fn list(&mut self, key: &str, item: &Shape, items: Vec<Value>, written: impl Fn(usize) -> String) -> Result<Value> {
        let read =
            items.into_iter().enumerate().map(|(n, it)| self.value(&format!("{key}[{n}]"), &written(n), item, it));
        read.collect::<Result<_>>().map(Value::Array)
    }

    /// Reads the table `key`, which is empty for the top level.
    pub(crate) fn table(&mut self, key: &str, written: &str, shape: &Shape, table: Table) -> Result<Table> {
        let mut read = Table::new();
        for (spelt, value) in table {
            let written = join(written, &spelt);
            let origin = (self.origin_of)(&written);
            let (name, shape) = match shape {
                Shape::Table(fields) => {
                    let field = find_field(fields, &spelt);
                    let field = field.ok_or_else(|| origin.refuse(unknown::key(self.root, fields, key, &spelt)))?;
                    (field.name, &field.shape)
                }
                Shape::Map(entry) => (spelt.as_str(), &**entry),
                _ => (spelt.as_str(), &Shape::Any),
            };
            let full = join(key, name);
            if let Some(first) = self.origins.get(&full).filter(|_| read.contains_key(name)) {
                return Err(origin.refuse(format!("{full} is also set in {first}, in another spelling: remove one")));
            }
            if name != spelt {
                self.warnings.push(format!("{origin}: the key `{spelt}` is taken as `{name}`"));
            }
            read.insert(name.to_owned(), self.value(&full, &written, shape, value)?);
        }
        Ok(read)
    }
}

/// Finds a key whatever its letter case, and whether `_`, `-` or nothing separates its words.
pub(crate) fn find_field<'a>(fields: &'a [Field], spelt: &str) -> Option<&'a Field> {
    fields.iter().find(|field| letters(field.name) == letters(spelt))
}

/// Reads a value that is neither a table nor a list. The error is advice for the operator.
pub(crate) fn single(shape: &Shape, value: &Value) -> Result<Value, String> {
    let written = match value {
        Value::String(text) => text.trim().to_owned(),
        Value::Integer(number) => number.to_string(),
        Value::Boolean(switch) => switch.to_string(),
        _ => String::new(),
    };
    // The units keep every number within TOML's range.
    let integer = |number: u64| Value::Integer(number as i64);
    match (shape, value) {
        (Shape::Number, _) => units::number(&written).map(integer),
        (Shape::Millis, _) => units::millis(&written).map(integer),
        (Shape::Bytes, _) => units::bytes(&written).map(integer),
        (Shape::Switch, _) => match written.to_lowercase().as_str() {
            "true" | "yes" | "on" | "1" => Ok(true.into()),
            "false" | "no" | "off" | "0" => Ok(false.into()),
            _ => Err("expected true or false".to_owned()),
        },
        (Shape::Choice(words), _) => match words.iter().find(|word| word.eq_ignore_ascii_case(&written)) {
            Some(word) => Ok((*word).into()),
            None => Err(unknown::word(words, &written)),
        },
        (Shape::Address, _) if written.parse::<SocketAddr>().is_ok() => Ok(written.into()),
        (Shape::Address, _) => Err(ADDRESS_ADVICE.to_owned()),
        (Shape::Table(_) | Shape::Map(_), _) => Err("expected a table, such as { key = \"value\" }".to_owned()),
        (Shape::List(item), _) if item.is_table() => Err("expected a list of tables, each below [[…]]".to_owned()),
        (Shape::List(_), _) => Err("expected a list, such as [\"a\", \"b\"]".to_owned()),
        (_, Value::String(text)) if text.contains('\u{fffd}') => Err("the text is not UTF-8: save it so".to_owned()),
        (Shape::Path, Value::String(text)) if is_windows_path(text) => {
            Err("this is a Windows path: write the path that the server sees, with /".to_owned())
        }
        (Shape::Any, _) | (_, Value::String(_)) => Ok(value.clone()),
        _ => Err("expected a text in quotes".to_owned()),
    }
}

const ADDRESS_ADVICE: &str = "expected an IP address and a port, such as \"0.0.0.0:10911\" or \"[::]:10911\"";

/// Whether a path starts with a drive letter, or TOML has read its `\t` or `\n` as an escape.
fn is_windows_path(path: &str) -> bool {
    matches!(path.as_bytes(), [drive, b':', b'\\', ..] if drive.is_ascii_alphabetic())
        || path.contains(char::is_control)
}

/// Describes a value that is valid, but probably not what the operator meant.
fn doubt(shape: &Shape, value: &Value) -> Option<&'static str> {
    match (shape, value.as_str()?) {
        (Shape::Path, path) if path.contains('\\') => Some("has a backslash, which does not separate folders here"),
        (Shape::Path, path) if path.starts_with('~') => Some("starts with ~, which is not the home folder here"),
        (Shape::Secret, text) if text.trim() != text => {
            Some("starts or ends with a space or a line break, which counts as part of the secret")
        }
        _ => None,
    }
}
