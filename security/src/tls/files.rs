//! PEM files, and the TLS settings that are rebuilt from them when they change.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use super::TlsError;
use super::provider::provider;
use super::reasons::in_words;
use crate::encoding::Text;

/// Maximum size of a PEM file in bytes: enough for a bundle of several hundred certificates.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The contents of a PEM file, with the config key and the path that its errors name.
#[derive(PartialEq, Eq)]
pub(super) struct Pem {
    key: &'static str,
    path: PathBuf,
    bytes: Vec<u8>,
}

impl Pem {
    /// Reads the PEM file at `path`. `key` is the config key that names the file, for error
    /// messages.
    pub(super) fn read(key: &'static str, path: &Path) -> Result<Self, TlsError> {
        let pem = Self { key, path: path.to_owned(), bytes: Vec::new() };
        let text = Text::read(path, FILE_BYTES_MAX);
        let text = text.map_err(|error| pem.error(format!("{error}; name a readable PEM file")))?;
        Ok(Self { bytes: text.decoded().into_bytes(), ..pem })
    }

    /// Wraps PEM text that was generated in memory rather than read from a file. `key` is the
    /// config key from which it was derived, for error messages.
    pub(super) fn made_from(key: &'static str, text: String) -> Self {
        Self { key, path: PathBuf::new(), bytes: text.into_bytes() }
    }

    /// Returns an error that names this file.
    pub(super) fn error(&self, reason: impl ToString) -> TlsError {
        TlsError::File { key: self.key, path: self.path.clone(), reason: reason.to_string() }
    }

    /// Returns the file's certificates, of which there is at least one.
    pub(super) fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        // The parser's error is not shown, because it can quote a line of a private key.
        let all = CertificateDer::pem_slice_iter(&self.bytes).collect::<Result<Vec<_>, _>>().ok();
        all.filter(|all| !all.is_empty()).ok_or_else(|| self.error("it holds no complete certificate in PEM format"))
    }

    /// Returns the file's certificates as trusted CAs.
    pub(super) fn roots(&self) -> Result<Arc<RootCertStore>, TlsError> {
        let mut roots = RootCertStore::empty();
        for certificate in self.certificates()? {
            roots.add(certificate).map_err(|error| self.error(in_words(&error)))?;
        }
        Ok(Arc::new(roots))
    }

    /// Pairs the file's certificates with the private key in `key`.
    pub(super) fn with_key(&self, key: &Pem) -> Result<Arc<CertifiedKey>, TlsError> {
        let private = PrivateKeyDer::from_pem_slice(&key.bytes).map_err(|_| {
            key.error(
                "it holds no unencrypted private key in PEM format (PKCS#8, PKCS#1 or SEC 1); `openssl pkey` \
                 decrypts a key",
            )
        })?;
        // Try the key alone first, so that its error does not blame the certificate's file.
        provider().key_provider.load_private_key(private.clone_key()).map_err(|_| {
            key.error(
                "the key is damaged or has an unsupported type, such as P-521 or RSA-PSS; use RSA with 2048 to 4096 \
                 bits, ECDSA with P-256 or P-384, or Ed25519",
            )
        })?;
        let pair = CertifiedKey::from_der(self.certificates()?, private, &provider()).map_err(|error| {
            self.error(format!("{}; name a certificate for the key in {}", in_words(&error), key.key))
        })?;
        Ok(Arc::new(pair))
    }
}

/// TLS settings that are rebuilt when their files change. The last good value stays in use while
/// the files are unusable.
pub(super) struct Reloadable<Files, Value> {
    state: Mutex<State<Files, Value>>,
}

struct State<Files, Value> {
    value: Arc<Value>,
    /// The contents of the PEM files from which `value` was built, to detect changes.
    files: Files,
    /// The error of the last reload, and the number of reloads in a row that had it.
    failure: Option<(TlsError, u64)>,
}

impl<Files: PartialEq, Value> Reloadable<Files, Value> {
    /// Builds the initial TLS settings from `files`.
    pub(super) fn new(files: Files, build: impl FnOnce(&Files) -> Result<Value, TlsError>) -> Result<Self, TlsError> {
        Ok(Self { state: Mutex::new(State { value: Arc::new(build(&files)?), files, failure: None }) })
    }

    /// Returns the TLS settings from the last usable files, for a new connection.
    pub(super) fn current(&self) -> Arc<Value> {
        Arc::clone(&self.state.lock().value)
    }

    /// Whether the last reload found the files unusable.
    pub(super) fn has_failed(&self) -> bool {
        self.state.lock().failure.is_some()
    }

    /// Rebuilds the TLS settings if the file contents in `read` have changed. `table` is the name
    /// of the files' config table, for log lines.
    pub(super) fn reload(
        &self,
        table: &str,
        read: Result<Files, TlsError>,
        build: impl FnOnce(&Files) -> Result<Value, TlsError>,
    ) {
        if read.as_ref().is_ok_and(|files| *files == self.state.lock().files) {
            self.state.lock().failure = None;
            return;
        }
        let built = read.and_then(|files| Ok(State { value: Arc::new(build(&files)?), files, failure: None }));
        let mut state = self.state.lock();
        match built {
            Ok(built) => {
                *state = built;
                tracing::info!(table, "new connections use the new certificates");
            }
            Err(error) => {
                let repeats = state.failure.take().filter(|(last, _)| *last == error).map_or(1, |(_, n)| n + 1);
                // Warn only when the same reload error occurs a second time. A single failure is
                // normal while certificate and key are replaced one after the other.
                if repeats == 2 {
                    tracing::warn!(%error, "the new certificates cannot be used, so the old ones stay in use");
                }
                state.failure = Some((error, repeats));
            }
        }
    }
}
