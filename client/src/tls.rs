//! TLS for connections to brokers and name servers. They serve it on the same ports as plain text.

use std::fmt;
use std::io;
use std::sync::Arc;

use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::error::{ConfigError, HANDSHAKE_FAILED};

/// TLS settings, including the trusted authorities, for all connections of a client. Two values are
/// equal if one is a clone of the other.
#[derive(Clone)]
pub struct Tls {
    config: Arc<ClientConfig>,
    /// The name that servers' certificates must contain. `None` means the host of the address being
    /// connected to.
    server_name: Option<ServerName<'static>>,
}

impl Tls {
    /// Trusts servers whose certificate is signed by one of the PEM-encoded `authorities`, and
    /// names the host or IP address being connected to. For other rules, create the value
    /// [from](Self::from) a [`rustls`] config instead. The cryptography is that of `ring`.
    ///
    /// # Errors
    /// [`ConfigError::Tls`] when `authorities` contains no certificate, or an invalid one.
    #[cfg(feature = "ring")]
    #[allow(deprecated, reason = "the feature `ring` promises this provider")]
    pub fn trusting(authorities: impl AsRef<[u8]>) -> Result<Self, ConfigError> {
        Self::trusting_with(rustls::crypto::ring::default_provider(), authorities)
    }

    /// Like `trusting`, with the cryptography of `provider`, such as
    /// `rustls::crypto::aws_lc_rs::default_provider()`. The default provider of the process is
    /// neither read nor changed.
    ///
    /// # Errors
    /// [`ConfigError::Tls`] when `authorities` contains no certificate or an invalid one, or when
    /// `provider` supports neither TLS 1.2 nor 1.3.
    pub fn trusting_with(
        provider: impl Into<Arc<CryptoProvider>>,
        authorities: impl AsRef<[u8]>,
    ) -> Result<Self, ConfigError> {
        let bad = |error: &dyn fmt::Display| ConfigError::Tls(error.to_string());
        let mut roots = RootCertStore::empty();
        for authority in CertificateDer::pem_slice_iter(authorities.as_ref()) {
            let authority = authority.map_err(|error| bad(&error))?;
            roots.add(authority).map_err(|error| bad(&error))?;
        }
        if roots.is_empty() {
            return Err(bad(&"the PEM text of the authorities contains no certificate"));
        }
        let builder = ClientConfig::builder_with_provider(provider.into()).with_safe_default_protocol_versions();
        let config = builder.map_err(|error| bad(&error))?.with_root_certificates(roots).with_no_client_auth();
        Ok(Arc::new(config).into())
    }

    /// Sets the client certificate for mutual TLS. `chain` and `key` are PEM-encoded, and the chain
    /// starts with the client's own certificate. LedgerMQ can map the certificate to a user, whose
    /// requests then need no signature.
    ///
    /// # Errors
    /// [`ConfigError::Tls`] when the certificate or the key is missing or invalid, or when they do
    /// not belong together.
    pub fn with_client_certificate(
        mut self,
        chain: impl AsRef<[u8]>,
        key: impl AsRef<[u8]>,
    ) -> Result<Self, ConfigError> {
        let bad = |why: &str| ConfigError::Tls(why.to_owned());
        let chain = CertificateDer::pem_slice_iter(chain.as_ref()).collect::<Result<Vec<_>, _>>().ok();
        let chain = chain.filter(|chain| !chain.is_empty());
        let chain = chain.ok_or_else(|| bad("the PEM text of the client certificate contains no certificate"))?;
        // Do not pass on the PEM parser's error, which may quote a part of the private key.
        let key = PrivateKeyDer::from_pem_slice(key.as_ref())
            .map_err(|_| bad("the PEM text of the client's key contains no unencrypted private key"))?;
        let certified = CertifiedKey::from_der(chain, key, self.config.crypto_provider()).map_err(|error| {
            bad(&format!("the client certificate does not work with its key: {}", in_words(&error)))
        })?;
        let config = Arc::make_mut(&mut self.config);
        config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(certified));
        // Use a new TLS session cache. Clones of a config share theirs, so a resumed session could
        // carry another clone's client identity.
        config.resumption = Resumption::default();
        Ok(self)
    }

    /// Requires this host name or IP address in the certificates of all servers, regardless of the
    /// address being connected to.
    ///
    /// # Errors
    /// [`ConfigError::Tls`] when `name` is not a valid host name or IP address.
    pub fn with_server_name(mut self, name: &str) -> Result<Self, ConfigError> {
        self.server_name = Some(server_name(name).map_err(|error| ConfigError::Tls(error.to_string()))?);
        Ok(self)
    }

    /// Performs the TLS handshake with the server at `addr` ("host:port"). A client does this for
    /// its own connections. Call this method only to reach another port of the cluster, such as a
    /// node's HTTP port.
    ///
    /// # Errors
    /// Fails if the server does not speak TLS, or if its certificate is not trusted.
    pub async fn connect(
        &self,
        addr: &str,
        socket: TcpStream,
    ) -> io::Result<impl AsyncRead + AsyncWrite + Send + Unpin + use<>> {
        let host = addr.rsplit_once(':').map_or(addr, |(host, _)| host);
        let name = match &self.server_name {
            Some(name) => name.clone(),
            None => server_name(host.trim_start_matches('[').trim_end_matches(']'))?,
        };
        let connected = TlsConnector::from(Arc::clone(&self.config)).connect(name, socket).await;
        connected.map_err(|error| io::Error::new(error.kind(), format!("{HANDSHAKE_FAILED}: {}", in_words(&error))))
    }
}

/// Explains the usual faults of a certificate or a key. rustls prints only their names in its
/// source code, and has no variants of its own for some.
fn in_words(error: &dyn fmt::Display) -> String {
    const WORDS: [(&str, &str); 5] = [
        ("CaUsedAsEndEntity", "the certificate is marked as a CA: have it issued anew with basicConstraints=CA:FALSE"),
        ("UnsupportedCertVersion", "the certificate has X.509 version 1: have it issued anew as version 3"),
        ("UnknownIssuer", "no trusted CA has signed the server's certificate: trust the CA that has"),
        ("KeyMismatch", "the certificate belongs to another key"),
        ("failed to parse private key", "the key must be RSA with 2048 to 4096 bits, P-256, P-384 or Ed25519"),
    ];
    let text = error.to_string();
    WORDS.iter().find(|(name, _)| text.contains(name)).map_or(text, |(_, words)| (*words).to_owned())
}

fn server_name(host: &str) -> io::Result<ServerName<'static>> {
    let wrong = |_| {
        io::Error::new(
            io::ErrorKind::InvalidInput,
            format!("{host:?} is not a valid host name or IP address for a certificate"),
        )
    };
    ServerName::try_from(host.to_owned()).map_err(wrong)
}

impl From<Arc<ClientConfig>> for Tls {
    fn from(config: Arc<ClientConfig>) -> Self {
        Self { config, server_name: None }
    }
}

impl PartialEq for Tls {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.config, &other.config) && self.server_name == other.server_name
    }
}

impl Eq for Tls {}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").field("server_name", &self.server_name).finish_non_exhaustive()
    }
}
