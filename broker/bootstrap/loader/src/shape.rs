//! The keys of a config and the kinds of their values.
//!
//! A shape is derived from the config's Rust type, so a new field needs no entry in any list.

use std::any::type_name;
use std::net::SocketAddr;
use std::path::PathBuf;

use ledgermq_security::Secret;
use serde::de::DeserializeOwned;

use crate::probe::{Request, probe};

/// The deepest nesting of tables and lists. Only a recursive type would exceed it.
const DEPTH_MAX: usize = 8;

/// Stands for the name of a map's entry in [`Shape::keys`].
pub(crate) const ANY_NAME: &str = "NAME";

/// The kind of a value in a config.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Shape {
    /// A table with fixed keys.
    Table(Vec<Field>),
    /// A table whose keys are names that the operator chooses.
    Map(Box<Shape>),
    /// A list of values of one kind.
    List(Box<Shape>),
    /// One of some words.
    Choice(&'static [&'static str]),
    /// `true` or `false`.
    Switch,
    /// A number without a unit.
    Number,
    /// A number of milliseconds, which may be written with a unit.
    Millis,
    /// A number of bytes, which may be written with a unit.
    Bytes,
    /// An IP address with a port.
    Address,
    /// The path of a file or folder.
    Path,
    /// A text that must never be shown.
    Secret,
    /// Any text.
    Text,
    /// A value that the loader passes on unchecked.
    Any,
}

/// One key of a table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Field {
    pub(crate) name: &'static str,
    pub(crate) shape: Shape,
    /// Whether the field is an `Option`, and thus may have no value at all.
    pub(crate) is_optional: bool,
}

impl Shape {
    /// Returns the shape of a type that derives `Deserialize` without `flatten` or `untagged`.
    pub(crate) fn of<T: DeserializeOwned>() -> Shape {
        field::<T>(&[]).shape
    }

    /// Returns the union of two tables. For a key of both, the kind in `self` applies.
    pub(crate) fn and(self, other: Shape) -> Shape {
        match (self, other) {
            (Shape::Table(mut fields), Shape::Table(others)) => {
                for other in others {
                    match fields.iter_mut().find(|field| field.name == other.name) {
                        Some(field) => field.shape = field.shape.clone().and(other.shape),
                        None => fields.push(other),
                    }
                }
                Shape::Table(fields)
            }
            (first, _) => first,
        }
    }

    /// Returns the full name and the kind of each key that is no table. A list of tables appears
    /// with its first item, as in `groups[0].name`, and a map with the entry [`ANY_NAME`].
    pub(crate) fn keys(&self) -> Vec<(String, &Shape)> {
        let mut keys = Vec::new();
        self.collect_keys(String::new(), &mut keys);
        keys
    }

    fn collect_keys<'a>(&'a self, key: String, keys: &mut Vec<(String, &'a Shape)>) {
        match self {
            Shape::Table(fields) => fields.iter().for_each(|it| it.shape.collect_keys(join(&key, it.name), keys)),
            Shape::Map(entry) => entry.collect_keys(join(&key, ANY_NAME), keys),
            Shape::List(item) if item.is_table() => item.collect_keys(format!("{key}[0]"), keys),
            _ => keys.push((key, self)),
        }
    }

    pub(crate) fn is_table(&self) -> bool {
        matches!(self, Shape::Table(_) | Shape::Map(_))
    }
}

/// Returns the full name of the key `name` in the table `table`, which is empty for the top level.
pub(crate) fn join(table: &str, name: &str) -> String {
    if table.is_empty() { name.to_owned() } else { format!("{table}.{name}") }
}

/// Describes the part of `T` to which `path` leads.
fn field<T: DeserializeOwned>(path: &[&'static str]) -> Field {
    assert!(path.len() <= DEPTH_MAX, "the config type {} is recursive", type_name::<T>());
    let below = |name| field::<T>(&[path, &[name]].concat());
    let (name, seen) = (path.last().copied().unwrap_or_default(), probe::<T>(path));
    let shape = match seen.request {
        Request::Struct(names) => Shape::Table(names.iter().copied().map(below).collect()),
        Request::Map => Shape::Map(Box::new(below(ANY_NAME).shape)),
        Request::List => Shape::List(Box::new(below("0").shape)),
        Request::Enum(words) => Shape::Choice(words),
        Request::Bool => Shape::Switch,
        Request::Unsigned if name.ends_with("_ms") => Shape::Millis,
        Request::Unsigned if name.split('_').any(|word| word == "bytes") => Shape::Bytes,
        Request::Unsigned => Shape::Number,
        Request::Text if seen.type_name.contains(type_name::<Secret>()) => Shape::Secret,
        Request::Text if seen.type_name.contains(type_name::<SocketAddr>()) => Shape::Address,
        Request::Text if seen.type_name.contains(type_name::<PathBuf>()) => Shape::Path,
        Request::Text => Shape::Text,
        Request::Other => Shape::Any,
    };
    Field { name, shape, is_optional: seen.is_optional }
}
