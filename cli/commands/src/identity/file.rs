//! The credentials file, which holds a user, its password and the TLS settings.
//!
//! ```toml
//! user = "orders"
//! password = "..."
//! tls_ca = "tls/ca.pem"    # optional; paths are relative to this file
//! ```

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, ensure};
use ledgermq_protocol::acl::Password;
use ledgermq_security::encoding::Text;
use ledgermq_security::whole_file;
use serde::{Deserialize, Serialize};

/// Name of the credentials file inside the folder of a local cluster.
pub(crate) const FILE_NAME: &str = "credentials.toml";

/// Maximum size of a credentials file.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The contents of a credentials file. Options and environment variables give the same settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct CredentialsFile {
    /// The user that signs the requests.
    pub(crate) user: Option<String>,
    /// The user's password.
    pub(crate) password: Option<Password>,
    /// Whether connections use TLS. By default they do if another TLS setting is present.
    pub(crate) tls: Option<bool>,
    /// PEM file with the CA certificates to trust, instead of the system's.
    pub(crate) tls_ca: Option<PathBuf>,
    /// PEM file of the client certificate.
    pub(crate) tls_cert: Option<PathBuf>,
    /// PEM file of the client certificate's key.
    pub(crate) tls_key: Option<PathBuf>,
    /// The name to expect in the servers' certificates, instead of their addresses.
    pub(crate) tls_server_name: Option<String>,
}

impl CredentialsFile {
    /// Returns the credentials of a user, without TLS settings.
    pub(crate) fn new(user: impl Into<String>, password: Password) -> CredentialsFile {
        CredentialsFile { user: Some(user.into()), password: Some(password), ..CredentialsFile::default() }
    }

    /// Reads a credentials file, and resolves the paths in it.
    pub(crate) fn read(path: &Path) -> Result<CredentialsFile> {
        let saved = Text::read(path, FILE_BYTES_MAX).with_context(|| format!("cannot read {}", path.display()))?;
        let text = saved.decoded();
        // Do not pass on the TOML parser's error: it quotes the faulty line or value, which may be
        // the password.
        let mut file: CredentialsFile = toml::from_str(&text).map_err(|error| {
            let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
            anyhow!(
                "line {} of {} is wrong. A credentials file has lines such as user = \"orders\", with the keys user, \
                 password, tls, tls_ca, tls_cert, tls_key and tls_server_name",
                before.matches('\n').count() + 1,
                path.display()
            )
        })?;
        let values = toml::to_string(&file).context("cannot encode the credentials")?;
        ensure!(!saved.has_garbled(&values), "a value in {} is not UTF-8: save the file so", path.display());
        let folder = path.parent().unwrap_or(Path::new(""));
        for named in [&mut file.tls_ca, &mut file.tls_cert, &mut file.tls_key].into_iter().flatten() {
            *named = folder.join(&*named);
        }
        Ok(file)
    }

    /// Reads the credentials file of the local cluster in `dir`. Returns `None` if there is none,
    /// as in a cluster without users.
    pub(crate) fn of_cluster(dir: &Path) -> Result<Option<CredentialsFile>> {
        let path = dir.join(FILE_NAME);
        let exists = path.try_exists().with_context(|| format!("cannot read {}", path.display()))?;
        exists.then(|| CredentialsFile::read(&path)).transpose()
    }

    /// Writes a new file that only its owner can read. An existing file is never replaced, because
    /// it may hold the only copy of a password.
    pub(crate) fn create(&self, path: &Path) -> Result<()> {
        let text = toml::to_string(self).context("cannot encode the credentials")?;
        whole_file::create_private(path, &text).map_err(|error| match error.kind() {
            ErrorKind::AlreadyExists => anyhow!("{} exists already: choose another file", path.display()),
            _ => anyhow!(error).context(format!("cannot write {}", path.display())),
        })
    }

    /// Fills each unset field from `weaker`, a source of credentials with lower precedence. The
    /// password in `weaker` is not taken if `weaker` names a different user.
    pub(super) fn or(self, weaker: CredentialsFile) -> CredentialsFile {
        let is_other_user = self.user.is_some() && weaker.user.is_some() && self.user != weaker.user;
        CredentialsFile {
            tls: self.wants_tls().or(weaker.wants_tls()),
            user: self.user.or(weaker.user),
            password: self.password.or(weaker.password.filter(|_| !is_other_user)),
            tls_ca: self.tls_ca.or(weaker.tls_ca),
            tls_cert: self.tls_cert.or(weaker.tls_cert),
            tls_key: self.tls_key.or(weaker.tls_key),
            tls_server_name: self.tls_server_name.or(weaker.tls_server_name),
        }
    }

    /// Whether these settings turn TLS on or off. `None` if they say nothing about it.
    fn wants_tls(&self) -> Option<bool> {
        let has_file = [&self.tls_ca, &self.tls_cert, &self.tls_key].iter().any(|path| path.is_some());
        self.tls.or((has_file || self.tls_server_name.is_some()).then_some(true))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use ledgermq_security::secret;

    use super::*;

    /// A credentials file must be readable only by its owner, and must never be overwritten, which
    /// would lose its password.
    #[test]
    fn a_new_file_is_private_and_replaces_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(FILE_NAME);
        let file = CredentialsFile { tls_ca: Some("ca.pem".into()), ..CredentialsFile::new("orders", secret::draw()) };
        file.create(&path).unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        CredentialsFile::new("other", secret::draw()).create(&path).unwrap_err();
        let resolved = CredentialsFile { tls_ca: Some(dir.path().join("ca.pem")), ..file };
        assert_eq!(CredentialsFile::of_cluster(dir.path()).unwrap(), Some(resolved));
    }

    /// A comment in a code page must do no harm. A password in a code page must be refused, because
    /// its requests would fail with no hint of the cause.
    #[test]
    fn a_code_page_is_taken_only_in_comments() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |bytes: &[u8]| {
            std::fs::write(&file, bytes).unwrap();
            CredentialsFile::read(file.path())
        };
        let expected = CredentialsFile::new("a", Password::new("b"));
        assert_eq!(read(b"# f\xfcr a\r\nuser = 'a'\r\npassword = 'b'\r\n\x1a").unwrap(), expected);
        assert!(read(b"user = 'a'\npassword = 'gr\xfcn'").unwrap_err().to_string().contains("not UTF-8"));
    }

    /// Errors and debug output end up in logs, so they must not quote a password.
    #[test]
    fn no_text_shows_the_password() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for line in ["password = 271828", "password = \"271828", "pasword = \"271828\"", "271828"] {
            std::fs::write(&file, format!("user = \"orders\"\n{line}")).unwrap();
            let error = format!("{:?}", CredentialsFile::read(file.path()).unwrap_err());
            assert!(error.starts_with("line 2 of ") && !error.contains("271828"), "{error}");
        }
        assert!(!format!("{:?}", CredentialsFile::new("orders", Password::new("271828"))).contains("271828"));
    }
}
