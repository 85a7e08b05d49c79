//! Reads a file, and collects all its mistakes with their lines. It never asks a cluster.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;

use ipnet::IpNet;
use ledgermq_bootstrap::config::LIVE_KEYS;
use ledgermq_loader::spelling::nearest;
use ledgermq_protocol::acl::{EntryInfo, MAX_ENTRIES, Password};
use ledgermq_protocol::names;
use ledgermq_security::encoding::Text;
use ledgermq_security::{Decision, PolicyType, secret};
use toml::de::{DeTable, DeValue};
use toml::{Spanned, Value};

use super::description::{Description, Rights, Table, Topic, User, canonical};
use super::error::{ApplyError, Mistake};
use super::keys::{self, Form, Key, TEXT_BYTES_MAX, Values, texts_of};
use crate::rights;

/// Maximum size of a file. 10,000 topics with several keys each take about 1 MiB.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// Maximum length of a user's name, in bytes.
const USER_NAME_BYTES_MAX: usize = 128;

const SECTIONS: [&str; 4] = ["settings", "topics", "consumer_groups", "users"];

type Node<'a> = Spanned<DeValue<'a>>;

impl Description {
    /// Reads and checks a file, with the passwords that it refers to.
    pub fn read(path: &Path) -> Result<Description, ApplyError> {
        let unreadable = |source| ApplyError::Unreadable { path: path.to_owned(), source };
        let text = Text::read(path, FILE_BYTES_MAX).map_err(unreadable)?;
        Description::parse(path, &text, &|name| std::env::var(name).ok())
    }

    pub(super) fn parse(
        path: &Path,
        text: &Text,
        variable: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Description, ApplyError> {
        let source = text.decoded();
        let line_ends = memchr::memchr_iter(b'\n', source.as_bytes()).collect();
        let folder = path.parent().unwrap_or(Path::new(""));
        let mut reader = Reader { text, folder, variable, line_ends, mistakes: Vec::new() };
        let mut description = Description { path: path.to_owned(), ..Description::default() };
        match DeTable::parse(&source) {
            Ok(root) => reader.sections(root.get_ref(), &mut description),
            // The full text of the error would quote the line, which may have a password.
            Err(error) => reader.complain(reader.line_at(error.span().unwrap_or_default().start), error.message()),
        }
        description.refuse(reader.mistakes)?;
        Ok(description)
    }
}

struct Reader<'a> {
    text: &'a Text,
    /// The folder to which a `password_file` is relative.
    folder: &'a Path,
    variable: &'a dyn Fn(&str) -> Option<String>,
    /// The byte offset of each line's end.
    line_ends: Vec<usize>,
    mistakes: Vec<Mistake>,
}

impl Reader<'_> {
    fn sections(&mut self, root: &DeTable<'_>, description: &mut Description) {
        for (name, node) in root {
            let line = self.line_of(name);
            match name.get_ref().as_ref() {
                "settings" => {
                    description.settings = self.table(line, node, &[&LIVE_KEYS.map(|key| (key, Form::Setting))], &[]);
                }
                "topics" => description.topics = Some(self.named(node, Self::topic)),
                "consumer_groups" => description.consumer_groups = Some(self.named(node, Self::consumer_group)),
                "users" => description.users = Some(self.named(node, Self::user)),
                unknown => self.complain_of_key(line, unknown, SECTIONS.to_vec()),
            }
        }
    }

    /// Reads a table of tables. `read` gets the name and the line of each.
    fn named<T>(
        &mut self,
        node: &Node<'_>,
        read: impl Fn(&mut Self, &str, usize, &Node<'_>) -> T,
    ) -> BTreeMap<String, T> {
        let mut named = BTreeMap::new();
        for (name, node) in self.entries(node).into_iter().flatten() {
            let line = self.line_of(name);
            named.insert(name.get_ref().to_string(), read(self, name.get_ref(), line, node));
        }
        named
    }

    fn topic(&mut self, name: &str, line: usize, node: &Node<'_>) -> Topic {
        if let Err(error) = names::check_topic(name) {
            self.complain(line, error.to_string());
        } else if names::is_system_topic(name) || names::is_group_topic(name) {
            self.complain(line, format!("topic {name} belongs to the system"));
        }
        let mut table = self.table(line, node, &[keys::COPY, keys::PLACEMENT, keys::QUOTA], &["on"]);
        let brokers = table.values.remove("brokers").as_ref().map(texts_of);
        if brokers.as_ref().is_some_and(Vec::is_empty) {
            self.mistakes.push(table.mistake("brokers", "brokers is empty: name a Raft group, or leave the key out"));
        }
        let copy = |reader: &mut Self, _: &str, line, node: &Node<'_>| reader.table(line, node, &[keys::COPY], &[]);
        let on = node.get_ref().get("on").map(|on| self.named(on, copy)).unwrap_or_default();
        Topic { quota: take_quota(&mut table), table, brokers, on }
    }

    fn consumer_group(&mut self, name: &str, line: usize, node: &Node<'_>) -> Table {
        if let Err(error) = names::check_group(name) {
            self.complain(line, error.to_string());
        } else if names::is_system_group(name) {
            self.complain(line, format!("consumer group {name} belongs to the system"));
        }
        self.table(line, node, &[keys::CONSUMER_GROUP], &[])
    }

    fn user(&mut self, name: &str, line: usize, node: &Node<'_>) -> User {
        let is_printable = !name.contains(char::is_control) && !self.text.has_garbled(name);
        if name.trim().is_empty() || name.len() > USER_NAME_BYTES_MAX || !is_printable {
            self.complain(line, format!("a user's name must have 1 to {USER_NAME_BYTES_MAX} printable bytes in UTF-8"));
        }
        let mut table = self.table(line, node, &[keys::USER, keys::PASSWORD, keys::QUOTA], &["rights"]);
        let mut take = |key| table.values.remove(key).and_then(|value| value.as_str().map(str::to_owned));
        let (file, variable) = (take("password_file"), take("password_env"));
        let password = self.password(file.as_deref(), variable.as_deref()).unwrap_or_else(|text| {
            self.mistakes.push(table.mistake(if file.is_some() { "password_file" } else { "password_env" }, text));
            None
        });
        let rights = node.get_ref().get("rights").map(|list| self.rights(list));
        User { quota: take_quota(&mut table), table, password, variable, rights }
    }

    fn password(&self, file: Option<&str>, variable: Option<&str>) -> Result<Option<Password>, String> {
        let password = match (file, variable) {
            (Some(_), Some(_)) => return Err("password_file and password_env are both set: remove one".to_owned()),
            (Some(file), None) => Some(secret::read(&self.folder.join(file)).map_err(|error| error.to_string())?),
            // Docker Compose passes an unset variable on as empty.
            (None, Some(name)) => (self.variable)(name).filter(|text| !text.is_empty()).map(Password::new),
            (None, None) => None,
        };
        match password.as_ref().map(Password::expose) {
            Some(text) if text.trim().is_empty() || text.len() > TEXT_BYTES_MAX => {
                Err(format!("the password is blank, or has more than {TEXT_BYTES_MAX} bytes"))
            }
            _ => Ok(password),
        }
    }

    fn rights(&mut self, list: &Node<'_>) -> Rights {
        let mut rights = Rights::new();
        let Some(nodes) = list.get_ref().as_array().filter(|nodes| nodes.len() <= MAX_ENTRIES) else {
            self.complain(self.line_of(list), format!("rights: expected a list of up to {MAX_ENTRIES} tables"));
            return rights;
        };
        for node in nodes {
            let mistakes_before = self.mistakes.len();
            let table = self.table(self.line_of(node), node, &[keys::RIGHT], &[]);
            match right(&table) {
                Ok((policy, entry)) => {
                    if let Some(twice) = rights.insert((policy, entry.resource.clone()), entry) {
                        self.complain(table.line, format!("the user has a right on {} already", twice.resource));
                    }
                }
                Err(mistake) if self.mistakes.len() == mistakes_before => self.mistakes.push(mistake),
                // A key that was wrong would be reported again as missing.
                Err(_) => {}
            }
        }
        rights
    }

    /// Reads the `known` keys of a table. The caller reads the `nested` ones.
    fn table(&mut self, line: usize, node: &Node<'_>, known: &[&[Key]], nested: &[&'static str]) -> Table {
        let mut table = Table { line, ..Table::default() };
        let known = known.iter().copied().flatten();
        for (name, node) in self.entries(node).into_iter().flatten() {
            let (line, name): (usize, &str) = (self.line_of(name), name.get_ref());
            if let Some(&(key, form)) = known.clone().find(|(key, _)| *key == name) {
                table.lines.insert(key, line);
                match self.value(node.get_ref()).and_then(|value| form.check(key, value)) {
                    Ok(value) => _ = table.values.insert(key, value),
                    Err(why) if why.starts_with(key) => self.complain(line, why),
                    Err(why) => self.complain(line, format!("{key}: {why}")),
                }
            } else if !nested.contains(&name) {
                self.complain_of_key(line, name, known.clone().map(|key| key.0).chain(nested.to_vec()).collect());
            }
        }
        table
    }

    fn value(&self, value: &DeValue<'_>) -> Result<Value, String> {
        match value {
            DeValue::String(text) if self.text.has_garbled(text) => Err("the file is not UTF-8: save it so".to_owned()),
            DeValue::String(text) => Ok(text.as_ref().into()),
            DeValue::Boolean(switch) => Ok((*switch).into()),
            DeValue::Integer(digits) => i64::from_str_radix(digits.as_str(), digits.radix())
                .map(Value::Integer)
                .map_err(|_| "the number is too large".to_owned()),
            DeValue::Array(items) => {
                items.iter().map(|item| self.value(item.get_ref())).collect::<Result<_, _>>().map(Value::Array)
            }
            other => Err(format!("this key takes no {}", other.type_str())),
        }
    }

    fn entries<'n, 'i>(&mut self, node: &'n Node<'i>) -> Option<&'n DeTable<'i>> {
        let table = node.get_ref().as_table();
        if table.is_none() {
            self.complain(self.line_of(node), format!("expected a table, found {}", node.get_ref().type_str()));
        }
        table
    }

    fn complain_of_key(&mut self, line: usize, unknown: &str, known: Vec<&str>) {
        // The search for a similar key takes long for a long text.
        let unknown = format!("{unknown:.64}");
        let advice = match nearest(&unknown, known.iter().copied()) {
            Some(meant) => format!("did you mean {meant}?"),
            None => format!("the keys here are {}", known.join(", ")),
        };
        self.complain(line, format!("unknown key {unknown}: {advice}"));
    }

    fn complain(&mut self, line: usize, text: impl Into<String>) {
        self.mistakes.push(Mistake { line, text: text.into() });
    }

    fn line_of<T>(&self, spanned: &Spanned<T>) -> usize {
        self.line_at(spanned.span().start)
    }

    fn line_at(&self, byte_offset: usize) -> usize {
        self.line_ends.partition_point(|end| *end < byte_offset) + 1
    }
}

fn take_quota(table: &mut Table) -> Values {
    keys::QUOTA.iter().filter_map(|(key, _)| table.values.remove_entry(key)).collect()
}

fn right(table: &Table) -> Result<(PolicyType, EntryInfo), Mistake> {
    let text = |key| table.values.get(key).and_then(Value::as_str);
    let (key, decision, actions) = match (table.values.get("allow"), table.values.get("deny")) {
        (Some(actions), None) => ("allow", Decision::Allow, texts_of(actions)),
        (None, Some(actions)) => ("deny", Decision::Deny, texts_of(actions)),
        _ => return Err(table.mistake("deny", "a right needs either allow or deny")),
    };
    if actions.is_empty() {
        return Err(table.mistake(key, format!("{key} names no action")));
    }
    for word in &actions {
        rights::action(word).map_err(|error| table.mistake(key, error.to_string()))?;
    }
    let resource = rights::entry_resource(text("resource").unwrap_or_default())
        .map_err(|error| table.mistake("resource", format!("resource: {error}")))?;
    let source_ips = table.values.get("from").map(texts_of).unwrap_or_default();
    if let Some(wrong) = source_ips.iter().find(|it| it.parse::<IpAddr>().is_err() && it.parse::<IpNet>().is_err()) {
        return Err(table.mistake("from", format!("from: {wrong} is neither an IP address nor a network")));
    }
    let policy = text("policy").and_then(PolicyType::from_word).unwrap_or(PolicyType::Custom);
    Ok((policy, canonical(EntryInfo { actions, decision: decision.to_string(), resource, source_ips })))
}
