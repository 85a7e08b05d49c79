//! Reads a TOML file as editors save it, and finds the line of each key.
//!
//! No error quotes a line of the file, because the line may hold a secret.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

use anyhow::{Context, Result, anyhow};
use ledgermq_security::encoding::Text;
use toml::de::{DeTable, DeValue};

use crate::shape::join;

/// Maximum size of a config file.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The contents of a TOML file.
pub(crate) struct Document {
    pub(crate) table: toml::Table,
    /// The line of each key and list item, by its full name as the file spells it.
    pub(crate) lines: BTreeMap<String, usize>,
}

impl Document {
    pub(crate) fn read(path: &Path) -> Result<Document> {
        let text = read_text(path)?;
        let line_at = |offset: usize| text.bytes().take(offset).filter(|byte| *byte == b'\n').count() + 1;
        let table = text.parse().map_err(|error: toml::de::Error| {
            let line = line_at(error.span().map_or(0, |span| span.start));
            let advice = advice(text.lines().nth(line - 1).unwrap_or_default(), error.message());
            anyhow!("config {} is not valid: line {line}: {advice}", path.display())
        })?;
        let lines = spans(&text).into_iter().map(|span| (span.key, line_at(span.name.start))).collect();
        Ok(Document { table, lines })
    }
}

/// Reads the text of a config file.
pub fn read_text(path: &Path) -> Result<String> {
    let text =
        Text::read(path, FILE_BYTES_MAX).with_context(|| format!("cannot read the config {}", path.display()))?;
    Ok(text.decoded())
}

/// Explains a syntax error by the usual slips that the faulty line shows.
fn advice(line: &str, parser_message: &str) -> String {
    let (line, message) = (line.trim_matches([' ', '\t']), parser_message.replace('\n', " "));
    let value = line.split_once('=').map(|(_, value)| value.trim_start());
    let advice = if line.contains(['“', '”', '„', '‘', '’', '«', '»']) {
        "replace the typographic quotes by straight ones (\")"
    } else if line.contains(['\u{a0}', '\u{200b}', '\u{202f}', '\u{3000}', '\u{feff}']) {
        "the line has an invisible character, such as a no-break space: type the line again"
    } else if line.contains(['\u{fffd}', '\0']) {
        "save the file as UTF-8"
    } else if line.starts_with(';') || line.starts_with("//") {
        "start a comment with #"
    } else if message.contains("duplicate") {
        "set each key and each table only once"
    } else if line.contains('\\') {
        "a backslash starts an escape: write paths with /, and put other backslashes between single quotes"
    } else if value.is_some_and(|value| !value.contains(['"', '\''])) {
        "put a text, an address or a value with a unit between quotes, as in retention_ms = \"72h\""
    } else if value.is_none() && !line.starts_with(['[', '{', '"', ']']) {
        "write each setting as key = value"
    } else {
        return message;
    };
    format!("{message}; {advice}")
}

/// The place of one key or list item in a TOML text.
pub(crate) struct Span {
    /// The full name, such as `groups[0].listen`.
    pub(crate) key: String,
    pub(crate) name: Range<usize>,
    pub(crate) value: Range<usize>,
}

/// Returns the places of all keys and list items in a valid TOML text. A table precedes its keys.
pub(crate) fn spans(text: &str) -> Vec<Span> {
    let mut spans = Vec::new();
    if let Ok(table) = DeTable::parse(text) {
        collect_spans("", &DeValue::Table(table.into_inner()), &mut spans);
    }
    spans
}

fn collect_spans(key: &str, value: &DeValue<'_>, spans: &mut Vec<Span>) {
    let inner: Vec<_> = match value {
        DeValue::Table(table) => table.iter().map(|(name, it)| (join(key, name.get_ref()), name.span(), it)).collect(),
        DeValue::Array(items) => {
            items.iter().enumerate().map(|(n, it)| (format!("{key}[{n}]"), it.span(), it)).collect()
        }
        _ => return,
    };
    for (key, name, value) in inner {
        spans.push(Span { key: key.clone(), name, value: value.span() });
        collect_spans(&key, value.get_ref(), spans);
    }
}
