//! Builds a config type from its sources, and adds the origin of the faulty value to each error.

use anyhow::{Context, Result, anyhow};
use serde::de::DeserializeOwned;
use toml::{Table, Value};

use crate::file::spans;
use crate::origin::{Origin, lies_in};
use crate::shape::join;
use crate::sources::Sources;

impl Sources {
    /// Builds a config from all values that were given.
    pub fn parse<T: DeserializeOwned>(&self) -> Result<T> {
        self.parse_table(self.table().clone())
    }

    /// Builds a config from a table that was made from [`Sources::table`].
    pub(crate) fn parse_table<T: DeserializeOwned>(&self, table: Table) -> Result<T> {
        // Only an error from a text has a position, which tells the key and the list item.
        let text = toml::to_string(&Value::Table(table)).context("cannot encode the config")?;
        toml::from_str(&text).map_err(|error| {
            let is_faulty = |span| error.span() == Some(span);
            let faulty = spans(&text).into_iter().rfind(|it| is_faulty(it.name.clone()) || is_faulty(it.value.clone()));
            let (key, message) = (faulty.map(|span| span.key).unwrap_or_default(), error.message());
            let origin = self.nearest_origin(&key).unwrap_or(&Origin::Default);
            if let Some(missing) = message.strip_prefix("missing field `") {
                self.lacks(&join(&key, missing.trim_end_matches('`')))
            } else if message.starts_with("unknown field") {
                origin.refuse(format!("the key {key} does not belong into this kind of config: remove it"))
            } else {
                origin.refuse(format!("{key}: {message}"))
            }
        })
    }

    /// Adds to a validation error the origins of the keys and values that it names.
    pub fn locate(&self, error: impl Into<anyhow::Error>) -> anyhow::Error {
        let error = error.into();
        let text = format!("{error:#}");
        let words: Vec<&str> = text.split(' ').map(|word| word.trim_matches([',', ':', ';', '`', '"'])).collect();
        let mut keys: Vec<String> = Vec::new();
        for (n, word) in words.iter().enumerate() {
            // A key such as `cluster` is also an ordinary word, so it counts only in these phrases.
            let is_announced = matches!(words[..n], [.., "config", "key" | "keys"] | [.., "config", "keys", _, "and"]);
            if is_announced || (word.contains('.') && self.has(word)) {
                keys.push((*word).to_owned());
            }
        }
        if keys.is_empty() {
            // Errors about a file or an address name only the value.
            let paths_and_addresses = words.iter().filter(|word| word.contains(['/', ':', '.']));
            paths_and_addresses.for_each(|word| collect_keys_with("", &self.values, word, &mut keys));
        }
        let mut places: Vec<String> = Vec::new();
        for key in keys {
            let origin = self.nearest_origin(&key).filter(|origin| **origin != Origin::Default);
            let place = origin.map(|origin| format!("{key}: {origin}"));
            places.extend(place.filter(|place| !places.contains(place)));
        }
        if places.is_empty() { error } else { anyhow!("{text} ({})", places.join("; ")) }
    }

    /// Returns the origin of a key, or else of the innermost table around it.
    fn nearest_origin(&self, key: &str) -> Option<&Origin> {
        self.origins.iter().rfind(|(outer, _)| lies_in(key, outer)).map(|(_, origin)| origin)
    }
}

/// Collects the keys in `value` whose text is `wanted`.
fn collect_keys_with(key: &str, value: &Value, wanted: &str, keys: &mut Vec<String>) {
    match value {
        Value::Table(table) => {
            table.iter().for_each(|(name, it)| collect_keys_with(&join(key, name), it, wanted, keys))
        }
        Value::String(text) if text == wanted => keys.push(key.to_owned()),
        _ => {}
    }
}
