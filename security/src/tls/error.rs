//! The error of setting up TLS.

use std::path::PathBuf;

/// The reason why TLS cannot be set up. No error text contains a private key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TlsError {
    /// The settings in the config's `[tls]` table contradict each other.
    #[error("{0}")]
    Config(&'static str),
    /// A certificate or key file cannot be read, or its contents cannot be used.
    #[error("cannot use {key} {path}: {reason}", path = .path.display())]
    File {
        /// The config key that names the unusable certificate or key file.
        key: &'static str,
        /// The path of the unusable certificate or key file.
        path: PathBuf,
        /// The file's fault, and its remedy.
        reason: String,
    },
    /// A private key or certificate cannot be generated.
    #[error("cannot make a certificate: {0}")]
    Make(String),
}

impl From<rcgen::Error> for TlsError {
    fn from(error: rcgen::Error) -> Self {
        TlsError::Make(error.to_string())
    }
}
