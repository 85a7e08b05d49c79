//! Secrets in a config: each comes from the config itself, a file or an environment variable.

use std::io;
use std::path::{Path, PathBuf};

use ledgermq_protocol::base64;
use ring::rand::{SecureRandom, SystemRandom};
use thiserror::Error;

use crate::encoding::Text;

pub use ledgermq_protocol::acl::Password as Secret;

/// The environment variable that holds the cluster secret.
pub const CLUSTER_SECRET_VARIABLE: &str = "LEDGERMQ_CLUSTER_SECRET";
/// The environment variable that holds the password of the cluster's first Super user.
pub const FIRST_PASSWORD_VARIABLE: &str = "LEDGERMQ_FIRST_PASSWORD";

/// Minimum length in bytes of the cluster secret, and of a key that encrypts passwords. A shorter
/// one could be guessed offline, by testing against a node's certificate or a backup.
pub const KEY_LEN_MIN: usize = 24;

/// Maximum size of a file with secrets.
const FILE_BYTES_MAX: u64 = 64 << 10;

/// The reason why a secret cannot be used. No message contains the secret.
#[derive(Debug, Error)]
pub enum SecretError {
    /// The config sets a secret twice: directly, and by naming a file.
    #[error("config keys {key} and {key}_file are both set: remove one")]
    Twice {
        /// The config key that holds the secret directly, such as `cluster_secret`.
        key: &'static str,
    },
    /// A secret's file cannot be read or written, or has the wrong contents.
    #[error("cannot use the secret in {path}: {error}")]
    File {
        /// The path of the secret's file.
        path: PathBuf,
        /// Why the secret's file cannot be used.
        error: io::Error,
    },
    /// The cluster secret, or a key that encrypts passwords, is too short.
    #[error("{name} has fewer than {KEY_LEN_MIN} bytes: make one with `openssl rand -base64 32`")]
    TooShort {
        /// Which key is too short: the cluster secret, or a line of the key file.
        name: String,
    },
    /// The config sets `acl.first_user`, but gives that user no password.
    #[error(
        "config key acl.first_user needs a password: set acl.first_password, acl.first_password_file or \
         {FIRST_PASSWORD_VARIABLE}"
    )]
    NoFirstPassword,
}

impl SecretError {
    pub(crate) fn file(path: &Path, error: io::Error) -> Self {
        Self::File { path: path.to_owned(), error }
    }

    pub(crate) fn contents(path: &Path, problem: &str) -> Self {
        Self::file(path, io::Error::new(io::ErrorKind::InvalidData, problem))
    }
}

/// Returns the cluster secret: from `cluster_secret`, `cluster_secret_file` or else
/// [`CLUSTER_SECRET_VARIABLE`].
///
/// # Errors
/// Fails if both config keys are set, if the file is unreadable, or if the secret is too short.
pub fn cluster_secret(value: Option<&Secret>, file: Option<&Path>) -> Result<Option<Secret>, SecretError> {
    let secret = match (value, file) {
        (Some(_), Some(_)) => return Err(SecretError::Twice { key: "cluster_secret" }),
        (Some(value), None) => Some(value.clone()),
        (None, Some(path)) => Some(read(path)?),
        (None, None) => from_environment(CLUSTER_SECRET_VARIABLE),
    };
    match secret {
        Some(secret) if secret.expose().len() < KEY_LEN_MIN => {
            Err(SecretError::TooShort { name: "the cluster secret".to_owned() })
        }
        secret => Ok(secret),
    }
}

/// Reads a secret from an environment variable. An empty value counts as unset, because Docker
/// Compose passes unset variables on as empty.
pub(crate) fn from_environment(variable: &str) -> Option<Secret> {
    std::env::var(variable).ok().filter(|text| !text.is_empty()).map(Secret::new)
}

/// Reads a file that holds a secret. Line breaks at its end are not part of the secret. Any other
/// invisible character is, and causes a warning.
///
/// # Errors
/// Fails if the file is unreadable, empty, too large, or neither UTF-8 nor UTF-16.
pub fn read(path: &Path) -> Result<Secret, SecretError> {
    let text = read_text(path)?;
    let contents = text.verbatim();
    let secret = contents.trim_end_matches(['\r', '\n']);
    if secret.is_empty() {
        return Err(SecretError::contents(path, "the file is empty"));
    }
    check_decoding(path, &text, secret)?;
    warn_of_invisible(path, secret);
    Ok(Secret::new(secret))
}

/// Reads a file that holds one or several secrets.
pub(crate) fn read_text(path: &Path) -> Result<Text, SecretError> {
    Text::read(path, FILE_BYTES_MAX).map_err(|error| SecretError::file(path, error))
}

/// Fails if `secret`, a part of `text`, was saved in a code page.
pub(crate) fn check_decoding(path: &Path, text: &Text, secret: &str) -> Result<(), SecretError> {
    if text.has_garbled(secret) {
        return Err(SecretError::contents(path, "the file is not UTF-8: save it so"));
    }
    Ok(())
}

/// Warns of characters in a secret that its author cannot see. They must stay in the secret:
/// running clusters have derived their keys from it, and other keys could not decrypt the stored
/// passwords.
pub(crate) fn warn_of_invisible(path: &Path, secret: &str) {
    let is_blank = |c: char| c.is_whitespace() || c == '\u{200b}';
    let (finding, remedy) = if secret.starts_with('\u{feff}') {
        ("starts with a byte order mark", "save the file as UTF-8 without BOM")
    } else if secret.starts_with(is_blank) || secret.ends_with(is_blank) {
        ("starts or ends with white space", "remove the white space")
    } else if secret.contains(|c: char| c.is_control() && !c.is_whitespace()) {
        ("has a control character", "type the secret into a new file in UTF-8")
    } else {
        return;
    };
    tracing::warn!(
        "{} {finding}, which counts as part of the secret. Unless the secret is already in use, {remedy}",
        path.display()
    );
}

/// Generates a random secret of 32 letters, digits, '-' and '_'. It starts with a letter, so that
/// no command line takes it for an option.
pub fn draw() -> Secret {
    let mut bytes = [0; 24];
    SystemRandom::new().fill(&mut bytes).expect("the operating system provides random numbers");
    bytes[0] &= 0x7f;
    Secret::new(base64::encode(base64::FOR_URLS, &bytes))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// PowerShell's `>` writes UTF-16, which must give the same secret as UTF-8. A byte order mark
    /// in UTF-8 must stay in the secret, because running clusters have derived their keys from it.
    #[test]
    fn files_from_windows_give_stable_secrets() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let secret_of = |bytes: Vec<u8>| {
            fs::write(&file, bytes).unwrap();
            read(file.path()).unwrap().expose().to_owned()
        };
        let text = "\u{feff}pässword\r\n";
        assert_eq!(secret_of(text.encode_utf16().flat_map(u16::to_le_bytes).collect()), "pässword");
        assert_eq!(secret_of(text.encode_utf16().flat_map(u16::to_be_bytes).collect()), "pässword");
        assert_eq!(secret_of(text.into()), "\u{feff}pässword");
    }

    /// The cluster secret must be the same whether it comes from the config or from a file with a
    /// trailing line break. Otherwise nodes would refuse each other.
    #[test]
    fn a_cluster_secret_comes_from_one_place_and_is_long() {
        let dir = tempfile::tempdir().unwrap();
        let (path, secret) = (dir.path().join("secret"), draw());
        fs::write(&path, format!("{}\r\n", secret.expose())).unwrap();
        assert_eq!(cluster_secret(None, Some(&path)).unwrap().as_ref(), Some(&secret));
        assert_eq!(cluster_secret(Some(&secret), None).unwrap().as_ref(), Some(&secret));
        assert!(matches!(cluster_secret(Some(&secret), Some(&path)), Err(SecretError::Twice { .. })));

        let message = cluster_secret(Some(&Secret::new("hunter2")), None).unwrap_err().to_string();
        assert!(message.contains("fewer than 24") && !message.contains("hunter2"), "{message}");
        for contents in ["\n".to_owned(), "x".repeat(65 << 10)] {
            fs::write(&path, contents).unwrap();
            assert!(matches!(cluster_secret(None, Some(&path)), Err(SecretError::File { .. })));
        }
    }
}
