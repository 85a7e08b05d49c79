//! Merges the sources of a config, and remembers the origin of each value.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::mem::discriminant;
use std::path::{Path, PathBuf};

use anyhow::{Result, anyhow};
use toml::{Table, Value};

use crate::file::Document;
use crate::origin::{Origin, lies_in};
use crate::reader::Reader;
use crate::shape::Shape;
use crate::variables::{self, Server};

/// The values that the operator gave, in the form that the config types expect. The type does not
/// implement `Debug`, because the values include secrets.
pub struct Sources {
    pub(crate) shape: Shape,
    /// The server whose variables apply. `None` for a file alone.
    pub(crate) server: Option<Server>,
    path: Option<PathBuf>,
    /// Always a table.
    pub(crate) values: Value,
    /// The origin of each key, table and list item, by its full name.
    pub(crate) origins: BTreeMap<String, Origin>,
    /// The keys that a variable has set only because no other source did.
    fallbacks: BTreeSet<String>,
    pub(crate) warnings: Vec<String>,
}

impl Sources {
    /// Reads a node's config from its file, if it has one, and from the environment.
    pub(crate) fn broker(path: Option<&Path>) -> Result<Sources> {
        Sources::of(Server::Broker, path, std::env::vars_os()).map(Sources::logged)
    }

    /// Reads a name server's config from its file, if it has one, and from the environment.
    pub fn namesrv(path: Option<&Path>) -> Result<Sources> {
        Sources::of(Server::Namesrv, path, std::env::vars_os()).map(Sources::logged)
    }

    /// Reads a file without the environment. A command that rewrites the file must use this, or it
    /// would store the values of variables.
    pub fn file(path: &Path, shape: Shape) -> Result<Sources> {
        Sources::of_file(Some(path), shape).map(Sources::logged)
    }

    pub(crate) fn of(
        server: Server,
        path: Option<&Path>,
        environment: impl IntoIterator<Item = (OsString, OsString)>,
    ) -> Result<Sources> {
        let mut sources = Sources { server: Some(server), ..Sources::of_file(path, server.shape())? };
        // Docker Compose passes unset variables on as empty.
        let set = environment.into_iter().filter(|(_, text)| !text.as_encoded_bytes().trim_ascii().is_empty());
        let set = set.filter_map(|(name, text)| Some((name.into_string().ok()?, text)));
        sources.read_variables(server, &set.collect())?;
        Ok(sources)
    }

    fn of_file(path: Option<&Path>, shape: Shape) -> Result<Sources> {
        let (mut table, mut origins, mut warnings) = (Table::new(), BTreeMap::new(), Vec::new());
        if let Some(path) = path {
            let Document { table: written, lines } = Document::read(path)?;
            let origin_of = &|key: &str| Origin::File { path: path.to_owned(), line: *lines.get(key).unwrap_or(&1) };
            let mut reader = Reader { root: &shape, origin_of, origins: &mut origins, warnings: &mut warnings };
            table = reader.table("", "", &shape, written)?;
        }
        let (path, fallbacks) = (path.map(Path::to_owned), BTreeSet::new());
        Ok(Sources { shape, server: None, path, values: table.into(), origins, fallbacks, warnings })
    }

    fn read_variables(&mut self, server: Server, set: &BTreeMap<String, OsString>) -> Result<()> {
        let root = self.shape.clone();
        let mut order: Vec<_> = set.iter().filter_map(|it| Some((server.target(&root, it.0, None)?, it))).collect();
        // A whole table comes before its keys, so that the variable for one key wins.
        order.sort_by_key(|(target, (name, _))| {
            (target.is_fallback, target.key.len(), name.starts_with(server.own_prefix()))
        });
        for (_, (name, text)) in order {
            let Some(target) = server.target(&root, name, Some(&self.values)) else { continue };
            let (key, origin) = (target.key, Origin::Variable(name.clone()));
            if let Some((other, stronger)) = self.given(&key).filter(|_| target.is_fallback) {
                self.warnings.push(format!("the variable {name} has no effect, because {stronger} sets {other}"));
                continue;
            }
            let text = text.to_str().ok_or_else(|| origin.refuse("the value is not UTF-8"))?;
            let (origin_of, mut origins) = (&|_: &str| origin.clone(), BTreeMap::new());
            let mut reader = Reader { root: &root, origin_of, origins: &mut origins, warnings: &mut self.warnings };
            let value = reader.value(&key, &key, target.shape, variables::value(target.shape, text))?;
            self.set(&key, value, origin);
            self.origins.extend(origins);
            self.fallbacks.extend(target.is_fallback.then_some(key));
        }
        if server == Server::Broker && set.contains_key("LEDGERMQ_TLS_CERT") && !self.has("tls.cert") {
            let right = server.variable("tls.cert");
            self.warnings.push(format!("the variable LEDGERMQ_TLS_CERT is for the tools: a node reads {right}"));
        }
        // RocketMQ's broker reads this variable. A node without seeds would silently use loopback.
        let knows_namesrvs = self.has("namesrv") || self.has("seeds");
        if server == Server::Broker && set.contains_key("NAMESRV_ADDR") && !knows_namesrvs {
            let right = server.variable("namesrv");
            self.warnings.push(format!("the variable NAMESRV_ADDR is for the tools: a node reads {right}"));
        }
        self.warnings.extend(variables::misspelt(set.keys().map(String::as_str)));
        Ok(())
    }

    fn logged(self) -> Sources {
        self.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        self
    }

    /// Returns the values that were given.
    pub(crate) fn table(&self) -> &Table {
        self.values.as_table().expect("the top level is a table")
    }

    /// Returns the path of the config file.
    pub fn path(&self) -> Option<&Path> {
        self.path.as_deref()
    }

    /// Whether a source sets the key, which is given by its full name.
    pub fn has(&self, key: &str) -> bool {
        self.origins.contains_key(key)
    }

    /// Sets a key from a command-line option, which overrides the file and the environment.
    pub fn set_flag(&mut self, key: &str, value: impl Into<Value>, flag: &'static str) {
        self.set(key, value.into(), Origin::Flag(flag));
    }

    /// Sets a key unless the operator has set it. A value that is no default also replaces the
    /// value of a fallback variable, such as `LEDGERMQ_GRPC_LISTEN`.
    pub fn set_if_unset(&mut self, key: &str, value: impl Into<Value>, origin: Origin) {
        let is_default = matches!(origin, Origin::Default | Origin::Birth);
        if self.given(key).is_none_or(|(given, _)| !is_default && self.fallbacks.contains(&given)) {
            self.set(key, value.into(), origin);
        }
    }

    /// Returns the key that has a value, `key` or its twin, with its origin.
    fn given(&self, key: &str) -> Option<(String, Origin)> {
        [key.to_owned(), twin(key)].into_iter().find_map(|key| Some((key.clone(), self.origins.get(&key)?.clone())))
    }

    fn set(&mut self, key: &str, value: Value, origin: Origin) {
        let twin = twin(key);
        // Twins from one source contradict each other. They both stay, so that validation fails.
        let drops_twin = self.origins.get(&twin).is_some_and(|other| discriminant(other) != discriminant(&origin));
        if drops_twin {
            let (table, name) = twin.rsplit_once('.').unwrap_or(("", &twin));
            if let Some(table) = place(&mut self.values, table).as_table_mut() {
                table.remove(name);
            }
        }
        self.origins.retain(|known, _| !(lies_in(known, key) || drops_twin && *known == twin));
        self.fallbacks.remove(key);
        *place(&mut self.values, key) = value;
        for (end, _) in key.match_indices(['.', '[']).chain([(key.len(), "")]) {
            self.origins.entry(key[..end].to_owned()).or_insert_with(|| origin.clone());
        }
    }

    /// Returns the error for a config that lacks a required key.
    pub(crate) fn lacks(&self, key: &str) -> anyhow::Error {
        let variable = self.server.map(|server| server.variable(key));
        match (&self.path, variable) {
            (Some(path), None) => anyhow!("config {} lacks the key {key}: add it", path.display()),
            (Some(path), Some(name)) => anyhow!("config {} lacks the key {key}: add it, or set {name}", path.display()),
            (None, name) => {
                anyhow!(
                    "the config lacks the key {key}: set {}, or name a file with --config",
                    name.unwrap_or_default()
                )
            }
        }
    }
}

/// Returns the other way to give a secret: `cluster_secret_file` for `cluster_secret`, and back.
fn twin(key: &str) -> String {
    key.strip_suffix("_file").map_or_else(|| format!("{key}_file"), str::to_owned)
}

/// Returns the value with the full name `key`. Missing tables and list items are created empty.
pub(crate) fn place<'a>(mut value: &'a mut Value, key: &str) -> &'a mut Value {
    for step in key.split(['.', '[']).filter(|step| !step.is_empty()) {
        let item = step.strip_suffix(']').and_then(|number| number.parse::<u8>().ok()).map(usize::from);
        match item {
            Some(_) if !value.is_array() => *value = Value::Array(Vec::new()),
            None if !value.is_table() => *value = Table::new().into(),
            _ => {}
        }
        value = match (value, item) {
            (Value::Array(items), Some(n)) => {
                items.resize(items.len().max(n + 1), Table::new().into());
                &mut items[n]
            }
            (Value::Table(table), _) => table.entry(step).or_insert_with(|| Table::new().into()),
            _ => unreachable!("the value has just become a list or a table"),
        };
    }
    value
}
