//! The names of the environment variables that set config keys.
//!
//! A name is a prefix and the key in upper case, with `_` in place of each dot and bracket.

use toml::Value;

use crate::shape::{ANY_NAME, Shape, join};
use crate::{broker_shape, namesrv_shape};

const PREFIX: &str = "LEDGERMQ_";

/// The variable that names a node's config file.
pub(crate) const CONFIG_VARIABLE: &str = "LEDGERMQ_CONFIG";

/// The variables of the command-line tools. `LEDGERMQ_TLS_CERT` names a client's certificate, so it
/// must not set a server's `tls.cert`.
const OF_TOOLS: [&str; 10] = [
    CONFIG_VARIABLE,
    "LEDGERMQ_CREDENTIALS",
    "LEDGERMQ_PASSWORD",
    "LEDGERMQ_PASSWORD_FILE",
    "LEDGERMQ_TLS",
    "LEDGERMQ_TLS_CA",
    "LEDGERMQ_TLS_CERT",
    "LEDGERMQ_TLS_KEY",
    "LEDGERMQ_TLS_SERVER_NAME",
    "LEDGERMQ_USER",
];

/// The variables that apply only if no other source sets their key. Released configs rely on that.
const FALLBACKS: [(&str, &str); 4] = [
    ("LEDGERMQ_CLUSTER_SECRET", "cluster_secret"),
    ("LEDGERMQ_FIRST_PASSWORD", "acl.first_password"),
    ("LEDGERMQ_GRPC_LISTEN", "grpc.listen"),
    ("LEDGERMQ_GRPC_EXTERNAL_LISTEN", "grpc.external_listen"),
];

/// Minimum similarity of a misspelt variable to the right one, 0 to 1. Scripts use the same prefix
/// for variables of their own, and those must not cause warnings.
const SIMILARITY_MIN: f64 = 0.72;

/// The server that reads the variables.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Server {
    Broker,
    Namesrv,
}

/// The key that a variable sets.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Target<'a> {
    pub(crate) key: String,
    pub(crate) shape: &'a Shape,
    /// Whether the variable applies only if the key has no value yet.
    pub(crate) is_fallback: bool,
}

impl Server {
    pub(crate) fn shape(self) -> Shape {
        match self {
            Server::Broker => broker_shape(),
            Server::Namesrv => namesrv_shape(),
        }
    }

    /// The prefix that addresses this server alone. A broker also takes the plain [`PREFIX`].
    pub(crate) fn own_prefix(self) -> &'static str {
        match self {
            Server::Broker => "LEDGERMQ_BROKER_",
            Server::Namesrv => "LEDGERMQ_NAMESRV_",
        }
    }

    /// Returns the name of the variable for a key.
    pub(crate) fn variable(self, key: &str) -> String {
        let name = in_capitals(key);
        let plain = format!("{PREFIX}{name}");
        let is_free = self == Server::Broker && !OF_TOOLS.contains(&plain.as_str());
        if is_free { plain } else { format!("{}{name}", self.own_prefix()) }
    }

    /// Finds the key that the variable `name` sets. `known` holds the values so far. They tell
    /// whether a listener is named `a-b` or `a_b`.
    pub(crate) fn target<'a>(self, shape: &'a Shape, name: &str, known: Option<&Value>) -> Option<Target<'a>> {
        let fallback = FALLBACKS.iter().find(|(variable, _)| *variable == name).map(|(_, key)| in_capitals(key));
        let plain = name.strip_prefix(PREFIX).filter(|_| self == Server::Broker && !OF_TOOLS.contains(&name));
        let rest = fallback.as_deref().or(name.strip_prefix(self.own_prefix())).or(plain)?;
        let (key, shape) = find(shape, "", rest, known)?;
        Some(Target { key, shape, is_fallback: fallback.is_some() })
    }
}

fn in_capitals(key: &str) -> String {
    key.replace(']', "").replace(['.', '[', '-'], "_").to_uppercase()
}

/// Finds the key below `key` that the words in `rest` name.
fn find<'a>(shape: &'a Shape, key: &str, rest: &str, known: Option<&Value>) -> Option<(String, &'a Shape)> {
    let known_at = |name: &str| known.and_then(|known| known.get(name));
    // Each way to cut the words in two: a name, and the words for a key below that name.
    let mut cuts = rest.match_indices('_').map(|(at, _)| (&rest[..at], &rest[at + 1..]));
    match shape {
        Shape::Table(fields) => {
            let named = |name: &str| fields.iter().find(|field| in_capitals(field.name) == name);
            let whole = named(rest).map(|field| (join(key, field.name), &field.shape));
            whole.or_else(|| {
                cuts.find_map(|(name, rest)| {
                    let field = named(name)?;
                    find(&field.shape, &join(key, field.name), rest, known_at(field.name))
                })
            })
        }
        Shape::Map(entry) => {
            let named = |name: &str| {
                let mut names = known.and_then(Value::as_table).into_iter().flat_map(|table| table.keys());
                names.find(|known| in_capitals(known) == name).cloned().unwrap_or_else(|| name.to_lowercase())
            };
            if !entry.is_table() {
                return Some((join(key, &named(rest)), &**entry));
            }
            cuts.find_map(|(name, rest)| find(entry, &join(key, &named(name)), rest, known_at(&named(name))))
        }
        Shape::List(item) if item.is_table() => {
            let (number, rest) = cuts.next()?;
            let n = usize::from(number.parse::<u8>().ok()?);
            find(item, &format!("{key}[{n}]"), rest, known.and_then(|known| known.get(n)))
        }
        _ => None,
    }
}

/// Converts the text of a variable. A table or a list may be written as in TOML.
pub(crate) fn value(shape: &Shape, text: &str) -> Value {
    if *shape == Shape::Secret {
        return text.into();
    }
    // Docker passes on the quotes and the carriage returns of an environment file.
    let text = text.trim();
    let unquoted = |quote| text.strip_prefix(quote)?.strip_suffix(quote);
    let text = unquoted('"').or_else(|| unquoted('\'')).filter(|_| !text.contains("\",")).unwrap_or(text);
    let may_be_toml = shape.is_table() || matches!(shape, Shape::List(_));
    let toml = text.parse::<Value>().ok().filter(|value| may_be_toml && (value.is_table() || value.is_array()));
    toml.unwrap_or_else(|| text.into())
}

/// Returns a warning for each of `names` that nothing reads, but that resembles a known variable.
pub(crate) fn misspelt<'a>(names: impl Iterator<Item = &'a str>) -> Vec<String> {
    let servers = [Server::Broker, Server::Namesrv].map(|server| (server, server.shape()));
    let mut known: Vec<String> = Vec::new();
    for (server, shape) in &servers {
        known.extend(shape.keys().iter().map(|(key, _)| server.variable(key)));
    }
    known.extend(OF_TOOLS.into_iter().chain(FALLBACKS.map(|(name, _)| name)).map(str::to_owned));
    let is_read = |name: &str| {
        OF_TOOLS.contains(&name) || servers.iter().any(|(server, shape)| server.target(shape, name, None).is_some())
    };
    // Kubernetes sets such variables for each service whose name starts with `ledgermq`.
    let is_service_link = |name: &str| name.split('_').any(|word| word == "PORT" || word == "SERVICE");
    let unread = names.filter(|name| !is_read(name) && !is_service_link(name));
    let warning = |name| Some(format!("the variable {name} has no effect: did you mean {}?", meant(name, &known)?));
    unread.filter_map(warning).collect()
}

fn meant<'a>(name: &str, known: &'a [String]) -> Option<&'a str> {
    let words = |name: &str| {
        let name = in_capitals(name).replace("__", "_").replace("_BROKER_", "_");
        name.strip_prefix(PREFIX).map(str::to_owned)
    };
    let wrong = words(name)?;
    let similarity = |right: &str| {
        let right = words(right).unwrap_or_default();
        // Compare with the listener's name that the operator wrote.
        let listener = wrong.split('_').skip_while(|word| *word != "LISTENERS").nth(1).unwrap_or(ANY_NAME);
        let right = right.replace(&format!("LISTENERS_{ANY_NAME}"), &format!("LISTENERS_{listener}"));
        let lacks_a_part = (wrong.contains('_') && right.ends_with(&format!("_{wrong}")))
            || right == format!("{wrong}_MS")
            || wrong == format!("{right}_ADDR");
        strsim::normalized_damerau_levenshtein(&wrong, &right).max(if lacks_a_part { 0.9 } else { 0.0 })
    };
    // Of equally similar names, `max_by` returns the last. The broker's names must win.
    let best = known.iter().rev().map(|right| (similarity(right), right)).max_by(|a, b| a.0.total_cmp(&b.0))?;
    (best.0 >= SIMILARITY_MIN).then_some(best.1.as_str())
}
