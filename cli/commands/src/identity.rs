//! The identity with which a command connects to a cluster: the user that signs its requests, and
//! its TLS settings.
//!
//! A process has one identity: one user and one set of TLS settings. A command sets it once, before
//! it connects, and then builds every client from [`client_config`]. This way no connection is
//! accidentally left unsigned or unencrypted.
//!
//! Each user or TLS setting comes from the first of these sources that has it:
//!
//! 1. the command-line options,
//! 2. the credentials file named by `--credentials`,
//! 3. the `LEDGERMQ_*` environment variables,
//! 4. the credentials file named by the variable `LEDGERMQ_CREDENTIALS`,
//! 5. `credentials.toml` in the folder of a local cluster.

mod advice;
mod file;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use anyhow::{Context, Result, anyhow, bail};
use clap::Args;
use ledgermq_client::{AccessKey, ClientConfig, RequestSigner, Tls};
use ledgermq_protocol::acl::Password;
use ledgermq_protocol::remoting::signature::SigningKey;
use ledgermq_security::encoding::Text;
use ledgermq_security::secret;

pub use self::advice::{advice, with_advice};
pub(crate) use self::file::{CredentialsFile, FILE_NAME};
use crate::terminal::note;

/// The user and TLS options that take a value. `ledgermq admin` needs this list to find its
/// subcommand on the command line.
pub(crate) const OPTIONS_WITH_VALUE: [&str; 7] =
    ["--user", "--password-file", "--credentials", "--tls-ca", "--tls-cert", "--tls-key", "--tls-server-name"];

/// The files in which Linux distributions keep the trusted CA certificates.
const SYSTEM_AUTHORITIES: [&str; 3] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/cert.pem"];

/// Maximum size of a PEM file: far more than a system's list of CA certificates.
const PEM_BYTES_MAX: u64 = 16 << 20;

/// Heading in `--help` for the user and TLS options.
const HEADING: &str = "User and TLS";

/// The user and the TLS settings with which this process connects to a cluster. Set once, before
/// the first connection.
static IDENTITY: OnceLock<Identity> = OnceLock::new();

// The `LEDGERMQ_*` environment variables are not read through clap. The file given with
// `--credentials` must override them, and clap's `--help` would print their values. No option takes
// a password directly, because every user of a machine can see command lines.
#[derive(Debug, Clone, Default, Args)]
#[allow(missing_docs, reason = "clap would show the text as the help of each command")]
pub struct IdentityArgs {
    /// Sign requests as this user [env: LEDGERMQ_USER]
    #[arg(long, global = true, value_name = "NAME", help_heading = HEADING)]
    user: Option<String>,
    /// File with the user's password. The variable LEDGERMQ_PASSWORD can hold the password instead
    /// [env: LEDGERMQ_PASSWORD_FILE]
    #[arg(long, global = true, value_name = "FILE", help_heading = HEADING)]
    password_file: Option<PathBuf>,
    /// TOML file with `user` and `password`, and optionally `tls_ca`, `tls_cert` and `tls_key`
    /// [env: LEDGERMQ_CREDENTIALS]
    #[arg(long, global = true, value_name = "FILE", help_heading = HEADING)]
    credentials: Option<PathBuf>,
    #[command(flatten)]
    tls: TlsArgs,
}

#[derive(Debug, Clone, Default, Args)]
#[allow(missing_docs, reason = "clap would show the text as the help of each command")]
pub struct TlsArgs {
    /// Use TLS, and trust the system's certificate authorities. The other TLS options also turn TLS
    /// on [env: LEDGERMQ_TLS=true]
    #[arg(long, global = true, help_heading = HEADING)]
    tls: bool,
    /// Trust only the CA certificates in this PEM file [env: LEDGERMQ_TLS_CA]
    #[arg(long, global = true, value_name = "FILE", help_heading = HEADING)]
    tls_ca: Option<PathBuf>,
    /// PEM file with the client certificate to present to the servers [env: LEDGERMQ_TLS_CERT]
    #[arg(long, global = true, value_name = "FILE", help_heading = HEADING)]
    tls_cert: Option<PathBuf>,
    /// PEM file with the key of the client certificate [env: LEDGERMQ_TLS_KEY]
    #[arg(long, global = true, value_name = "FILE", help_heading = HEADING)]
    tls_key: Option<PathBuf>,
    /// Expect this name in the servers' certificates, instead of their addresses
    /// [env: LEDGERMQ_TLS_SERVER_NAME]
    #[arg(long, global = true, value_name = "NAME", help_heading = HEADING)]
    tls_server_name: Option<String>,
    /// Connect without TLS, even if a credentials file or an environment variable turns it on
    /// [env: LEDGERMQ_TLS=false]
    #[arg(long, global = true, help_heading = HEADING)]
    #[arg(conflicts_with_all = ["tls", "tls_ca", "tls_cert", "tls_key", "tls_server_name"])]
    no_tls: bool,
}

impl TlsArgs {
    /// Sets the TLS settings of a process that has no user of its own. They come from the options,
    /// from the environment, and else from `authority`, a CA file that turns TLS on. Returns the
    /// options that give a child process the same settings.
    pub fn adopt(&self, authority: Option<PathBuf>) -> Result<Vec<OsString>> {
        let variable =
            |name: &str| std::env::var_os(name).filter(|it| !it.is_empty() && name.starts_with("LEDGERMQ_TLS"));
        let fallback = CredentialsFile { tls_ca: authority, ..CredentialsFile::default() };
        adopt(vec![self.settings(), settings_of_environment(variable)?, fallback])?;
        let Some(own) = IDENTITY.get().filter(|it| it.tls.is_some()).map(|it| &it.settings) else {
            return Ok(Vec::new());
        };
        let ca = own.tls_ca.clone().or_else(system_authorities);
        let mut options = vec![OsString::from("--tls")];
        for (name, path) in [("--tls-ca", &ca), ("--tls-cert", &own.tls_cert), ("--tls-key", &own.tls_key)] {
            if let Some(path) = path {
                options.extend([name.into(), std::path::absolute(path)?.into()]);
            }
        }
        options.extend(own.tls_server_name.iter().flat_map(|name| ["--tls-server-name".into(), name.into()]));
        Ok(options)
    }

    fn settings(&self) -> CredentialsFile {
        CredentialsFile {
            tls: (self.tls || self.no_tls).then_some(self.tls),
            tls_ca: self.tls_ca.clone(),
            tls_cert: self.tls_cert.clone(),
            tls_key: self.tls_key.clone(),
            tls_server_name: self.tls_server_name.clone(),
            ..CredentialsFile::default()
        }
    }
}

impl IdentityArgs {
    /// Sets the user and the TLS settings with which this process connects. If the cluster is
    /// local, `dir` is its folder, which may hold a credentials file.
    pub fn adopt(&self, dir: Option<&Path>) -> Result<()> {
        adopt(self.sources(dir, |name| std::env::var_os(name))?)
    }

    /// Returns the user and TLS settings from each source (options, credentials files,
    /// environment), in order of decreasing precedence.
    fn sources(&self, dir: Option<&Path>, variable: impl Fn(&str) -> Option<OsString>) -> Result<Vec<CredentialsFile>> {
        let variable = |name: &str| variable(name).filter(|value| !value.is_empty());
        let named_file = |path: Option<PathBuf>| path.map(|path| CredentialsFile::read(&path)).transpose();
        let sources = [
            Some(self.settings()?),
            named_file(self.credentials.clone())?,
            Some(settings_of_environment(variable)?),
            named_file(variable("LEDGERMQ_CREDENTIALS").map(PathBuf::from))?,
            dir.map(CredentialsFile::of_cluster).transpose()?.flatten(),
        ];
        if let [None, None, Some(user), Some(other), _] = sources.each_ref().map(|it| it.as_ref()?.user.as_deref())
            && user != other
        {
            note(format_args!(
                "warning: LEDGERMQ_USER names the user {user}, and overrides the user {other} of \
                 LEDGERMQ_CREDENTIALS. Unset one of the two variables"
            ));
        }
        Ok(sources.into_iter().flatten().collect())
    }

    fn settings(&self) -> Result<CredentialsFile> {
        Ok(CredentialsFile {
            user: self.user.clone(),
            password: self.password_file.as_deref().map(secret::read).transpose()?,
            ..self.tls.settings()
        })
    }
}

fn settings_of_environment(variable: impl Fn(&str) -> Option<OsString>) -> Result<CredentialsFile> {
    let path = |name: &str| variable(name).map(PathBuf::from);
    let text = |name: &str| {
        variable(name).map(|value| value.into_string().map_err(|_| anyhow!("{name} is not UTF-8"))).transpose()
    };
    let password = match text("LEDGERMQ_PASSWORD")? {
        Some(password) => Some(Password::new(password)),
        None => path("LEDGERMQ_PASSWORD_FILE").as_deref().map(secret::read).transpose()?,
    };
    let tls = match text("LEDGERMQ_TLS")?.as_deref() {
        None => None,
        Some("true" | "1") => Some(true),
        Some("false" | "0") => Some(false),
        Some(other) => bail!("LEDGERMQ_TLS is {other:?}: write true or false"),
    };
    Ok(CredentialsFile {
        user: text("LEDGERMQ_USER")?,
        password,
        tls,
        tls_ca: path("LEDGERMQ_TLS_CA"),
        tls_cert: path("LEDGERMQ_TLS_CERT"),
        tls_key: path("LEDGERMQ_TLS_KEY"),
        tls_server_name: text("LEDGERMQ_TLS_SERVER_NAME")?,
    })
}

/// Sets this process's user and TLS settings from the credentials file of the local cluster in
/// `dir`, if it has one. Environment variables are ignored, because they may be meant for another
/// cluster.
pub fn adopt_local(dir: &Path) -> Result<()> {
    adopt(Vec::from_iter(CredentialsFile::of_cluster(dir)?))
}

/// Sets this process's user and TLS settings by merging `sources`. Only the first call takes
/// effect, so a command that runs another command keeps its own settings.
fn adopt(sources: Vec<CredentialsFile>) -> Result<()> {
    let identity = Identity::new(sources)?;
    IDENTITY.get_or_init(|| identity);
    Ok(())
}

/// Returns a client config with this process's user and TLS settings. Each item of `namesrvs` may
/// be a list joined by `;`.
pub fn client_config<A: Into<String>>(namesrvs: impl IntoIterator<Item = A>) -> ClientConfig {
    let mut config = ClientConfig::new(namesrvs);
    config.signer = IDENTITY.get().and_then(|identity| identity.signer.clone());
    config.tls = tls().cloned();
    config
}

/// Returns a client config for another cluster. It gets its user and its TLS settings only from
/// `credentials`, so that this process's password never goes to that cluster.
pub(crate) fn foreign_config(namesrvs: &[String], credentials: Option<&Path>) -> Result<ClientConfig> {
    let Identity { signer, tls, .. } =
        Identity::new(Vec::from_iter(credentials.map(CredentialsFile::read).transpose()?))?;
    let mut config = ClientConfig::new(namesrvs);
    (config.signer, config.tls) = (signer, tls);
    Ok(config)
}

/// Returns the name of the user that signs this process's requests.
pub(crate) fn user() -> Option<&'static str> {
    IDENTITY.get()?.settings.user.as_deref()
}

/// Returns the name and the key of the user that signs this process's gRPC calls.
pub fn signing_key() -> Option<(&'static str, SigningKey)> {
    Some((user()?, SigningKey::new(IDENTITY.get()?.settings.password.as_ref()?.expose())))
}

/// Returns the TLS settings for this process's connections, or `None` if they are unencrypted.
pub fn tls() -> Option<&'static Tls> {
    IDENTITY.get()?.tls.as_ref()
}

/// Returns the contents of a credentials file with which `user` can reach the same cluster as this
/// process. It gets this process's CA and expected server name, but not its client certificate.
pub(crate) fn credentials_of(user: &str, password: Password) -> CredentialsFile {
    let own = IDENTITY.get().filter(|identity| identity.tls.is_some()).map(|identity| &identity.settings);
    let tls_ca = own.and_then(|own| std::path::absolute(own.tls_ca.as_ref()?).ok());
    CredentialsFile {
        tls: (own.is_some() && tls_ca.is_none()).then_some(true),
        tls_ca,
        tls_server_name: own.and_then(|own| own.tls_server_name.clone()),
        ..CredentialsFile::new(user, password)
    }
}

#[derive(Debug)]
struct Identity {
    /// The user and TLS settings, merged from options, environment variables and credentials files.
    settings: CredentialsFile,
    signer: Option<RequestSigner>,
    tls: Option<Tls>,
}

impl Identity {
    fn new(sources: Vec<CredentialsFile>) -> Result<Identity> {
        let settings = sources.into_iter().fold(CredentialsFile::default(), CredentialsFile::or);
        let signer = match (&settings.user, &settings.password) {
            (Some(user), Some(password)) => Some(AccessKey::new(user, password.expose()).into()),
            (Some(user), None) => {
                bail!("the user {user} has no password: add --password-file, or set LEDGERMQ_PASSWORD")
            }
            (None, Some(_)) => bail!("a password is given, but no user: add --user, or set LEDGERMQ_USER"),
            (None, None) => None,
        };
        let tls = (settings.tls == Some(true)).then(|| load_tls(&settings)).transpose()?;
        Ok(Identity { settings, signer, tls })
    }
}

fn load_tls(settings: &CredentialsFile) -> Result<Tls> {
    let read = |path: &Path| {
        let text = Text::read(path, PEM_BYTES_MAX).with_context(|| format!("cannot read {}", path.display()));
        text.map(|text| text.decoded())
    };
    let ca = settings.tls_ca.clone().or_else(system_authorities);
    let ca = ca.context("this system has no list of trusted certificate authorities: add --tls-ca")?;
    let mut tls = Tls::trusting(read(&ca)?).with_context(|| format!("cannot use {}", ca.display()))?;
    match (&settings.tls_cert, &settings.tls_key) {
        (Some(cert), Some(key)) => {
            let with_certificate = tls.with_client_certificate(read(cert)?, read(key)?);
            tls = with_certificate.with_context(|| format!("cannot use {} with {}", cert.display(), key.display()))?;
        }
        (None, None) => {}
        _ => bail!("a client certificate needs both --tls-cert and --tls-key"),
    }
    match &settings.tls_server_name {
        Some(name) => Ok(tls.with_server_name(name)?),
        None => Ok(tls),
    }
}

/// Returns the file with the CA certificates that the system trusts. As in OpenSSL, the variable
/// `SSL_CERT_FILE` overrides the default location.
fn system_authorities() -> Option<PathBuf> {
    let chosen = std::env::var_os("SSL_CERT_FILE").filter(|path| !path.is_empty()).map(PathBuf::from);
    chosen.or_else(|| {
        SYSTEM_AUTHORITIES.into_iter().map(PathBuf::from).find(|path| matches!(path.try_exists(), Ok(true)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates a temporary folder with a password file and a credentials file. The latter names the
    /// user `admin` and turns TLS on.
    fn cluster() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        let authority = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        std::fs::write(dir.path().join("ca.pem"), authority.cert.pem()).unwrap();
        std::fs::write(dir.path().join(FILE_NAME), "user = 'admin'\npassword = 'of admin'\ntls_ca = 'ca.pem'").unwrap();
        std::fs::write(dir.path().join("password"), "of file\n").unwrap();
        dir
    }

    fn sources(args: &IdentityArgs, dir: Option<&Path>, variables: &[(&str, &str)]) -> Vec<CredentialsFile> {
        args.sources(dir, |name| variables.iter().find(|(key, _)| *key == name).map(|(_, value)| value.into())).unwrap()
    }

    /// The user must come from the source with the highest precedence (options, credentials file or
    /// environment). It must never be paired with a password that was given for another user.
    #[test]
    fn the_strongest_source_names_the_user() {
        let dir = cluster();
        let chosen = |args: &IdentityArgs, variables: &[(&str, &str)]| {
            let identity = Identity::new(sources(args, Some(dir.path()), variables));
            let CredentialsFile { user, password, .. } = identity.map_err(|error| error.to_string())?.settings;
            Ok::<_, String>(format!("{}: {}", user.unwrap(), password.unwrap().expose()))
        };
        let none = IdentityArgs::default();
        let billing = [("LEDGERMQ_USER", "billing"), ("LEDGERMQ_PASSWORD", "of variable")];
        assert_eq!(chosen(&none, &[("LEDGERMQ_USER", "")]).unwrap(), "admin: of admin");
        assert_eq!(chosen(&none, &billing).unwrap(), "billing: of variable");
        let file = IdentityArgs { credentials: Some(dir.path().join(FILE_NAME)), ..none.clone() };
        assert_eq!(chosen(&file, &billing).unwrap(), "admin: of admin");
        let orders = IdentityArgs { user: Some("orders".to_owned()), ..file };
        assert_eq!(chosen(&orders, &billing[1..]).unwrap(), "orders: of variable");
        assert!(chosen(&orders, &billing).unwrap_err().starts_with("the user orders has no password"));
        let orders = IdentityArgs { password_file: Some(dir.path().join("password")), ..orders };
        assert_eq!(chosen(&orders, &billing).unwrap(), "orders: of file");
        assert!(Identity::new(sources(&none, None, &billing[1..])).is_err());
    }

    /// If a credentials file turns TLS on, TLS must stay on unless a source with higher precedence,
    /// such as `--no-tls`, explicitly turns it off.
    #[test]
    fn a_file_with_an_authority_turns_tls_on() {
        let dir = cluster();
        let uses_tls = |args: IdentityArgs, dir, variables: &[(&str, &str)]| {
            Identity::new(sources(&args, dir, variables)).map(|identity| identity.tls.is_some())
        };
        let (none, local) = (IdentityArgs::default, Some(dir.path()));
        assert!(!uses_tls(none(), None, &[]).unwrap());
        assert!(uses_tls(none(), local, &[("LEDGERMQ_USER", "orders"), ("LEDGERMQ_PASSWORD", "x")]).unwrap());
        assert!(!uses_tls(none(), local, &[("LEDGERMQ_TLS", "false")]).unwrap());
        assert!(
            uses_tls(
                IdentityArgs { tls: TlsArgs { tls: true, ..TlsArgs::default() }, ..none() },
                local,
                &[("LEDGERMQ_TLS", "false")]
            )
            .unwrap()
        );
        assert!(
            !uses_tls(IdentityArgs { tls: TlsArgs { no_tls: true, ..TlsArgs::default() }, ..none() }, local, &[])
                .unwrap()
        );
        assert!(uses_tls(none(), local, &[("LEDGERMQ_TLS_CERT", "without-a-key.pem")]).is_err());
    }

    /// Notepad's byte order mark must not hide the first certificate of a file.
    #[test]
    fn an_authority_may_start_with_a_byte_order_mark() {
        let dir = cluster();
        let ca = dir.path().join("ca.pem");
        std::fs::write(&ca, format!("\u{feff}{}", std::fs::read_to_string(&ca).unwrap())).unwrap();
        load_tls(&CredentialsFile { tls_ca: Some(ca), ..CredentialsFile::default() }).unwrap();
    }

    /// `OPTIONS_WITH_VALUE` must list every user and TLS option that takes a value.
    /// `ledgermq admin` skips those values when it looks for its subcommand.
    #[test]
    fn all_options_with_a_value_are_listed() {
        let command = IdentityArgs::augment_args(clap::Command::new("any"));
        let with_value = command.get_arguments().filter(|option| option.get_action().takes_values());
        assert!(with_value.map(|option| format!("--{}", option.get_long().unwrap())).eq(OPTIONS_WITH_VALUE));
    }
}
