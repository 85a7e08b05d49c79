//! Builds the tree of a YAML text as SnakeYAML does, with which RocketMQ reads YAML 1.1.
//!
//! The loader of yaml-rust2 follows YAML 1.2. It knows no merge keys, refuses a repeated key, and
//! forgets how a number was written. So this file uses only that crate's parser.

use std::collections::BTreeMap;
use std::str::Chars;

use thiserror::Error;
use yaml_rust2::parser::{Event, Parser};
use yaml_rust2::scanner::TScalarStyle;

/// Maximum nesting of lists and maps. It bounds the recursion, and equals SnakeYAML's limit.
const DEPTH_MAX: usize = 50;

/// Maximum memory for the copies that anchors and aliases make. A few lines of aliases could
/// otherwise fill the memory.
const COPIED_BYTES_MAX: usize = 64 << 20;

/// The characters that end a line in YAML 1.1, but not in YAML 1.2.
const LINE_SEPARATORS: [char; 3] = ['\u{85}', '\u{2028}', '\u{2029}'];

/// The reason why a text gives no tree. No message quotes the text.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum YamlError {
    /// The text is not YAML.
    #[error("line {line} is not valid YAML")]
    Syntax {
        /// The number of the line, counted from 1.
        line: usize,
    },
    /// The tree would be too deep or too large.
    #[error("line {line} nests too deeply, or repeats too much by aliases: write its values out")]
    TooComplex {
        /// The number of the line, counted from 1.
        line: usize,
    },
}

/// One value, with its aliases and merge keys resolved.
pub(super) enum Node {
    Null,
    Scalar {
        text: String,
        /// Whether the value has no quotes and no tag `!!str`, so that YAML guesses its type.
        is_bare: bool,
    },
    List(Vec<Node>),
    Map(Map),
}

pub(super) type Map = BTreeMap<String, Field>;

/// The value of a key, and the key's line.
pub(super) struct Field {
    pub(super) line: usize,
    pub(super) value: Node,
}

impl Node {
    /// Returns a scalar as it was written, even a number.
    pub(super) fn text(&self) -> Option<&str> {
        match self {
            Node::Scalar { text, .. } => Some(text),
            _ => None,
        }
    }

    /// Returns the texts of a scalar, or of the scalars in a list.
    pub(super) fn texts(&self) -> Vec<&str> {
        match self {
            Node::List(items) => items.iter().filter_map(Node::text).collect(),
            other => Vec::from_iter(other.text()),
        }
    }

    /// Whether YAML 1.1 may take this scalar for a boolean, number or date that prints differently,
    /// as 010 prints as 8.
    pub(super) fn may_print_differently(&self) -> bool {
        let Node::Scalar { text, is_bare: true } = self else { return false };
        let digits = text.strip_prefix('-').unwrap_or(text);
        let is_decimal = !digits.starts_with('0') && digits.bytes().all(|byte| byte.is_ascii_digit());
        if is_decimal || text == "true" || text == "false" {
            return false;
        }
        let lower = text.to_ascii_lowercase();
        let unsigned = lower.trim_start_matches(['+', '-']);
        let (number, signs) = match unsigned.strip_prefix("0x").or_else(|| unsigned.strip_prefix("0b")) {
            Some(number) => (number, "_abcdef"),
            None => (unsigned, "_.:+- etz"),
        };
        let is_number = unsigned.starts_with(|c: char| c.is_ascii_digit() || c == '.')
            && number.chars().all(|c| c.is_ascii_digit() || signs.contains(c));
        is_number || ["true", "false", "yes", "no", "on", "off", ".inf", ".nan"].contains(&unsigned)
    }
}

/// Returns the first document of `text`. Adds a note on each line that may not mean what it seems
/// to.
pub(super) fn load(text: &str, notes: &mut Vec<String>) -> Result<Node, YamlError> {
    if let Some(at) = text.find(LINE_SEPARATORS) {
        let line = text[..at].matches('\n').count() + 1;
        notes.push(format!("line {line} has an invisible line separator. It ends the line, as in RocketMQ."));
    }
    let text = text.replace(LINE_SEPARATORS, "\n");
    let parser = Parser::new_from_str(&text);
    let mut loader = Loader { parser, line: 1, anchors: BTreeMap::new(), copied_bytes: 0, notes };
    let mut first = None;
    loop {
        match loader.next_event()? {
            Event::StreamEnd => return Ok(first.unwrap_or(Node::Null)),
            Event::StreamStart | Event::DocumentStart | Event::DocumentEnd => {}
            event => {
                let (line, document) = (loader.line, loader.node(event, 0, Repeat::LastCounts)?);
                if first.is_none() {
                    first = Some(document);
                } else if !matches!(document, Node::Null) {
                    loader.notes.push(format!("line {line} starts another YAML document, which is ignored."));
                }
            }
        }
    }
}

/// The rule for a key that a map repeats.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Repeat {
    LastCounts,
    /// SnakeYAML's rule for a map that is written directly after a merge key.
    FirstCounts,
}

struct Loader<'a> {
    parser: Parser<Chars<'a>>,
    /// The line of the latest event.
    line: usize,
    anchors: BTreeMap<usize, Node>,
    copied_bytes: usize,
    notes: &'a mut Vec<String>,
}

impl Loader<'_> {
    fn next_event(&mut self) -> Result<Event, YamlError> {
        let (event, at) =
            self.parser.next_token().map_err(|error| YamlError::Syntax { line: error.marker().line() })?;
        self.line = at.line();
        Ok(event)
    }

    /// Reads the value that starts with `event`.
    fn node(&mut self, event: Event, depth: usize, repeat: Repeat) -> Result<Node, YamlError> {
        let (syntax, too_complex) = (YamlError::Syntax { line: self.line }, YamlError::TooComplex { line: self.line });
        if depth > DEPTH_MAX {
            return Err(too_complex);
        }
        let (anchor, node) = match event {
            Event::Alias(anchor) => {
                return copy(self.anchors.get(&anchor).ok_or(syntax)?, depth, &mut self.copied_bytes)
                    .ok_or(too_complex);
            }
            Event::Scalar(text, style, anchor, tag) => {
                if tag.as_ref().is_some_and(|tag| tag.suffix != "str") {
                    let line = self.line;
                    self.notes.push(format!("line {line} has a YAML tag, which is ignored. Quote a value with a `!`."));
                }
                let is_bare = style == TScalarStyle::Plain && tag.is_none_or(|tag| tag.suffix != "str");
                let is_null = is_bare && ["", "~", "null", "Null", "NULL"].contains(&text.as_str());
                (anchor, if is_null { Node::Null } else { Node::Scalar { text, is_bare } })
            }
            Event::SequenceStart(anchor, _) => (anchor, Node::List(self.list(depth + 1, repeat)?)),
            Event::MappingStart(anchor, _) => (anchor, Node::Map(self.map(depth + 1, repeat)?)),
            _ => return Err(syntax),
        };
        // The parser numbers anchors from 1.
        if anchor > 0 {
            self.anchors.insert(anchor, copy(&node, depth, &mut self.copied_bytes).ok_or(too_complex)?);
        }
        Ok(node)
    }

    fn list(&mut self, depth: usize, repeat: Repeat) -> Result<Vec<Node>, YamlError> {
        let mut items = Vec::new();
        loop {
            match self.next_event()? {
                Event::SequenceEnd => return Ok(items),
                event => items.push(self.node(event, depth, repeat)?),
            }
        }
    }

    /// Reads a map. Its own keys override merged ones, and an earlier merge overrides a later one.
    fn map(&mut self, depth: usize, repeat: Repeat) -> Result<Map, YamlError> {
        let (mut own, mut merged) = (Map::new(), Vec::new());
        loop {
            let event = self.next_event()?;
            if event == Event::MappingEnd {
                break;
            }
            let (line, key) = (self.line, self.node(event, depth, Repeat::LastCounts)?);
            let event = self.next_event()?;
            if matches!(&key, Node::Scalar { text, is_bare: true } if text == "<<") {
                match self.node(event, depth, Repeat::FirstCounts)? {
                    Node::List(maps) => merged.extend(maps.into_iter().map(|map| (line, map))),
                    map => merged.push((line, map)),
                }
                continue;
            }
            let key = key.text().unwrap_or_default().to_owned();
            let mut field = Field { line, value: self.node(event, depth, Repeat::LastCounts)? };
            if let Some(earlier) = own.remove(&key) {
                let earlier_line = earlier.line;
                if repeat == Repeat::FirstCounts {
                    field = earlier;
                }
                self.notes.push(format!(
                    "line {line} repeats the key of line {earlier_line}. Only line {} counts, as in RocketMQ.",
                    field.line
                ));
            }
            own.insert(key, field);
        }
        for (line, node) in merged {
            let Node::Map(map) = node else { return Err(YamlError::Syntax { line }) };
            for (key, field) in map {
                own.entry(key).or_insert(field);
            }
        }
        Ok(own)
    }
}

/// Copies a value to the nesting `depth`. Returns `None` if the copy exceeds a limit.
fn copy(node: &Node, depth: usize, copied_bytes: &mut usize) -> Option<Node> {
    *copied_bytes += size_of::<Field>() + node.text().map_or(0, str::len);
    if depth > DEPTH_MAX || *copied_bytes > COPIED_BYTES_MAX {
        return None;
    }
    Some(match node {
        Node::Null => Node::Null,
        Node::Scalar { text, is_bare } => Node::Scalar { text: text.clone(), is_bare: *is_bare },
        Node::List(items) => {
            Node::List(items.iter().map(|item| copy(item, depth + 1, copied_bytes)).collect::<Option<_>>()?)
        }
        Node::Map(map) => {
            let mut copied = Map::new();
            for (key, Field { line, value }) in map {
                *copied_bytes += key.len();
                copied.insert(key.clone(), Field { line: *line, value: copy(value, depth + 1, copied_bytes)? });
            }
            Node::Map(copied)
        }
    })
}
