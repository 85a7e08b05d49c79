//! Where a value of a config came from.

use std::fmt;
use std::path::PathBuf;

use anyhow::anyhow;

/// The source of one value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    /// No source sets the value.
    Default,
    /// The cluster's birth decided the value.
    Birth,
    /// A name server took the value from the config of its machine's node.
    NodeConfig,
    /// A config file sets the value.
    File {
        /// The config file.
        path: PathBuf,
        /// The line of the key, counted from 1.
        line: usize,
    },
    /// The environment variable with this name.
    Variable(String),
    /// The command-line option with this name.
    Flag(&'static str),
}

impl Origin {
    /// Returns the error for a value from this source.
    pub(crate) fn refuse(&self, problem: impl fmt::Display) -> anyhow::Error {
        match self {
            Origin::File { path, line } => anyhow!("config {} is not valid: line {line}: {problem}", path.display()),
            Origin::Variable(_) | Origin::Flag(_) => anyhow!("{self} is not valid: {problem}"),
            Origin::Default | Origin::Birth | Origin::NodeConfig => anyhow!("the config is not valid: {problem}"),
        }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Origin::Default => f.write_str("default"),
            Origin::Birth => f.write_str("birth"),
            Origin::NodeConfig => f.write_str("node config"),
            Origin::File { path, line } => write!(f, "{} line {line}", path.display()),
            Origin::Variable(name) => write!(f, "variable {name}"),
            Origin::Flag(name) => write!(f, "flag {name}"),
        }
    }
}

/// Whether `key` is `outer`, or lies in the table or list `outer`.
pub(crate) fn lies_in(key: &str, outer: &str) -> bool {
    key.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
}
