//! Errors for a config that cannot be used.

use std::path::PathBuf;

use ledgermq_security::SecretError;
use ledgermq_security::tls::TlsError;
use thiserror::Error;

/// Why a config cannot be used. Each message names the key and says how to fix it.
#[derive(Debug, Error)]
pub enum ConfigError {
    /// The file is not valid TOML, or has an unknown key, a missing key or a wrong type.
    #[error("config {path} is not valid: {reason}; correct or remove the setting concerned")]
    Parse {
        /// Path of the invalid config file.
        path: PathBuf,
        /// The TOML parser's error message, with the position in the file.
        reason: String,
    },
    /// A required key is missing.
    #[error("config key {key} is missing: {mend}")]
    Missing {
        /// The missing config key.
        key: &'static str,
        /// What the operator should write.
        mend: &'static str,
    },
    /// The identity file of a seeded node cannot be read or written.
    #[error(
        "cannot use the identity file {path}: {reason}; check the disk and the rights of the folder, or empty the \
         data folder and let this node replace its former self"
    )]
    Identity {
        /// Path of the identity file.
        path: PathBuf,
        /// The error from the operating system or the parser.
        reason: String,
    },
    /// A seeded node has no identity file, and therefore no groups.
    #[error(
        "this node is in no cluster yet, because {data_dir} has no identity.toml: mount its disk, or start the node \
         and read in its log what it waits for"
    )]
    Unborn {
        /// The node's data folder.
        data_dir: PathBuf,
    },
    /// A value in the config is out of range.
    #[error("config key {key} is {value}: {mend}")]
    Value {
        /// The config key whose value is invalid.
        key: String,
        /// The config key's invalid value.
        value: String,
        /// How to fix the value, for example the allowed range.
        mend: String,
    },
    /// Two config keys contradict each other.
    #[error("config keys {first} and {second} contradict each other: {mend}")]
    Conflict {
        /// The first of two config keys that contradict each other.
        first: String,
        /// The second of two config keys that contradict each other.
        second: String,
        /// Advice on how to resolve the conflict between the two config keys.
        mend: String,
    },
    /// A secret is missing, too short or unreadable.
    #[error(transparent)]
    Secret(#[from] SecretError),
    /// The settings or files for TLS cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
}

/// Formats a TOML error as one line with its position, without the source excerpt that the parser
/// appends. The parser's error keeps the whole file, which may hold a secret.
pub(super) fn one_line(error: &toml::de::Error) -> String {
    let text = error.to_string();
    let place = text.lines().next().unwrap_or_default();
    let message = error.message().replace('\n', " ");
    if place == message { message } else { format!("{place}: {message}") }
}
