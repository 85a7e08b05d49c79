//! Reads one account of a `plain_acl.yml`.
//!
//! RocketMQ 4 and 5 take different spellings, and this reader takes those of both. Anything else
//! gets a note. It grants nothing, but it still restricts the topics and groups that it names.

use std::collections::BTreeMap;

use ledgermq_protocol::names::retry_topic_group;

use super::yaml::{Field, Map, Node};
use super::{Permissions, PlainAccount, actions_of, split_line};
use crate::secret::Secret;
use crate::words::Action;

const KEYS: [&str; 8] = [
    "accessKey",
    "secretKey",
    "whiteRemoteAddress",
    "admin",
    "defaultTopicPerm",
    "defaultGroupPerm",
    "topicPerms",
    "groupPerms",
];

/// Reads an account, and adds notes on it. The error names the key that is missing or has the wrong
/// type.
pub(super) fn read(map: &Map, notes: &mut Vec<String>) -> Result<PlainAccount, &'static str> {
    let keys = Keys::sort(map, notes);
    let access_key = keys.credential("accessKey", notes)?;
    let secret_key = Some(Secret::new(keys.credential("secretKey", notes)?));
    let white_remote_address = keys.text("whiteRemoteAddress")?.filter(|addresses| !addresses.is_empty());
    if let Some(addresses) = &white_remote_address {
        notes.push(format!("whiteRemoteAddress is dropped. Clients at {addresses} now need the password and rights."));
    }
    let admin = Some(is_admin(&keys.text("admin")?.unwrap_or_default(), notes));

    let mut topics = Rules::read(keys.text("defaultTopicPerm")?, &keys.lines("topicPerms")?, notes);
    let mut groups = Rules::read(keys.text("defaultGroupPerm")?, &keys.lines("groupPerms")?, notes);
    // ACL 1.0 keeps a group's permission under the name of its retry topic, and reads topicPerms
    // last.
    for (topic, word) in topics.named.extract_if(.., |(topic, _)| retry_topic_group(topic).is_some()) {
        groups.named.extend(retry_topic_group(&topic).filter(|it| !it.is_empty()).map(|it| (it.to_owned(), word)));
    }
    for (key, field) in keys.unknown {
        let mut note = unknown_key_note(key, field);
        let lines: Vec<&str> = field.value.texts().into_iter().filter(|line| line.contains('=')).collect();
        if !lines.is_empty() {
            note += " Its lines still restrict the names that they list.";
        }
        notes.push(note);
        let [is_for_topics, is_for_groups] = ["topic", "group"].map(|kind| key.to_ascii_lowercase().contains(kind));
        for (rules, applies) in
            [(&mut topics, is_for_topics || !is_for_groups), (&mut groups, is_for_groups || !is_for_topics)]
        {
            if applies {
                rules.restrict(&lines);
            }
        }
    }
    Ok(PlainAccount {
        access_key,
        secret_key,
        white_remote_address,
        admin,
        topics: topics.into(),
        groups: groups.into(),
    })
}

/// Returns the note on a key that RocketMQ does not know.
pub(super) fn unknown_key_note(key: &str, field: &Field) -> String {
    // A slip such as `{secretKey:abc}` turns a password into a key without a value.
    let is_name = !matches!(field.value, Node::Null) && key.chars().all(|c| c.is_alphabetic() || "_-".contains(c));
    let name = if is_name { format!(" {key}") } else { String::new() };
    format!("the key{name} in line {} is unknown, and grants nothing.", field.line)
}

/// The keys of an account.
struct Keys<'a> {
    known: BTreeMap<&'static str, &'a Node>,
    unknown: Vec<(&'a str, &'a Field)>,
}

impl<'a> Keys<'a> {
    /// Matches the keys as RocketMQ 4 does, which ignores their case, `_` and `-`.
    fn sort(map: &'a Map, notes: &mut Vec<String>) -> Self {
        let mut keys = Keys { known: BTreeMap::new(), unknown: Vec::new() };
        for (written, field) in map {
            let letters = written.replace(['_', '-'], "").to_ascii_lowercase();
            let letters = if letters == "isadmin" { "admin" } else { &letters };
            match KEYS.into_iter().find(|key| key.eq_ignore_ascii_case(letters)) {
                Some(key) if key == written => {
                    keys.known.insert(key, &field.value);
                }
                // RocketMQ 4 picks one of two spellings by chance, so a second one is not trusted.
                Some(key) if !map.contains_key(key) && !keys.known.contains_key(key) => {
                    notes.push(format!("{written} in line {} is read as {key}, as in RocketMQ 4.", field.line));
                    keys.known.insert(key, &field.value);
                }
                _ => keys.unknown.push((written, field)),
            }
        }
        keys
    }

    fn text(&self, key: &'static str) -> Result<Option<String>, &'static str> {
        match self.known.get(key) {
            None | Some(Node::Null) => Ok(None),
            Some(node) => Ok(Some(node.text().ok_or(key)?.to_owned())),
        }
    }

    fn lines(&self, key: &'static str) -> Result<Vec<&'a str>, &'static str> {
        match self.known.get(key).copied() {
            None | Some(Node::Null) => Ok(Vec::new()),
            Some(Node::List(lines)) => lines.iter().map(|line| line.text().ok_or(key)).collect(),
            Some(node) if node.text() == Some("") => Ok(Vec::new()),
            Some(_) => Err(key),
        }
    }

    /// Returns the account's name or password.
    fn credential(&self, key: &'static str, notes: &mut Vec<String>) -> Result<String, &'static str> {
        if self.known.get(key).is_some_and(|node| node.may_print_differently()) {
            notes.push(format!(
                "{key} is taken as written, as in RocketMQ 5. RocketMQ 4 may have read a number, date or boolean, \
                 such as 8 for 010. Write the clients' value in quotes."
            ));
        }
        self.text(key)?.ok_or(key)
    }
}

fn is_admin(word: &str, notes: &mut Vec<String>) -> bool {
    let lower = word.to_ascii_lowercase();
    // Only RocketMQ 4 takes a single letter or digit.
    let is_admin = ["true", "yes", "on", "y", "1"].contains(&lower.as_str()) || word == "T";
    if is_admin {
        notes.push("the account becomes a Super user, whom no permission restricts.".to_owned());
    } else if !["false", "no", "off", "n", "f", "0", ""].contains(&lower.as_str()) {
        notes.push("admin is neither true nor false, so the account becomes a Normal user.".to_owned());
    }
    is_admin
}

/// An account's permissions on topics, or on groups.
struct Rules {
    default: Option<String>,
    /// Names with their permissions. The last permission of a name counts.
    named: Vec<(String, String)>,
}

impl Rules {
    fn read(default: Option<String>, lines: &[&str], notes: &mut Vec<String>) -> Self {
        let (mut named, mut denied) = (Vec::new(), Vec::new());
        for line in lines {
            if !is_well_formed(line) {
                notes.push(format!("{line:?} does not have the form name=PERMISSION. Each name in it is denied."));
                denied.push(*line);
            } else if let Some((name, word)) = split_line(line) {
                named.push((name.to_owned(), word.to_owned()));
            } else {
                notes.push(format!("{line:?} is dropped, because ACL 1.0 matches only exact names."));
            }
        }
        let words = default.iter().chain(named.iter().map(|(_, word)| word));
        let unknown = words.filter(|word| actions_of(word).is_none());
        notes.extend(unknown.map(|word| format!("{word:?} is not a permission. It denies, as in ACL 1.0.")));
        let mut rules = Rules { default, named };
        rules.restrict(&denied);
        rules
    }

    /// Takes away each action that `lines` do not allow on a name that they mention.
    fn restrict(&mut self, lines: &[&str]) {
        let mut words: BTreeMap<String, String> = self.named.iter().cloned().collect();
        let limits = lines.iter().flat_map(|line| match split_line(line).filter(|_| is_well_formed(line)) {
            Some(limit) => vec![limit],
            None => names_in(line).map(|name| (name, "DENY")).collect(),
        });
        for (name, limit) in limits {
            let before = words.get(name).or(self.default.as_ref()).and_then(|word| actions_of(word));
            let (before, limit) = (before.unwrap_or_default(), actions_of(limit).unwrap_or_default());
            let left: Vec<Action> = before.iter().copied().filter(|action| limit.contains(action)).collect();
            let word = match left[..] {
                _ if left.len() == before.len() => continue,
                [Action::Pub] => "PUB",
                [Action::Sub] => "SUB",
                _ => "DENY",
            };
            words.insert(name.to_owned(), word.to_owned());
            self.named.push((name.to_owned(), word.to_owned()));
        }
    }
}

impl From<Rules> for Permissions {
    fn from(Rules { default, named }: Rules) -> Self {
        Permissions { named: Some(named.iter().map(|(name, word)| format!("{name}={word}")).collect()), default }
    }
}

/// Whether a line has one name and one permission. A name with an invisible character matches
/// nothing, although it seems to.
fn is_well_formed(line: &str) -> bool {
    let parts: Vec<&str> = line.split('=').filter(|part| !part.is_empty()).collect();
    let is_invisible = |c: char| c.is_whitespace() || c.is_control() || matches!(c, '\u{200b}' | '\u{feff}');
    matches!(parts[..], [name, _] if !super::trim(name).contains(is_invisible))
}

/// Returns the words of a malformed line that may name a topic or a group.
fn names_in(line: &str) -> impl Iterator<Item = &str> {
    let words = line.split(|c: char| !c.is_ascii_alphanumeric() && !"_-%|.".contains(c));
    words.filter(|word| word.contains(|c: char| c.is_ascii_alphanumeric()) && actions_of(word).is_none())
}
