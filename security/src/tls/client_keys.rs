//! TLS for clients, from the config's `[tls]` table: the server's certificate, and the CAs that
//! sign the clients' certificates.

use std::path::PathBuf;
use std::sync::Arc;

use rustls::ServerConfig;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};

use super::by_name::CertificateByName;
use super::files::{Pem, Reloadable};
use super::node_keys::NodeConfigs;
use super::provider::provider;
use super::{Authority, ClientCertificates, NodeKeys, TlsConfig, TlsError, TlsMode, certificate};

/// The name of HTTP/2 in a handshake (ALPN). gRPC clients refuse a server that does not confirm it.
const HTTP2_PROTOCOL: &[u8] = b"h2";

/// The certificate, private key and trusted CAs that a server uses for TLS with clients.
pub(super) struct ClientKeys {
    config: TlsConfig,
    configs: Reloadable<ClientFiles, ClientConfigs>,
}

#[derive(PartialEq, Eq)]
struct ClientFiles {
    cert: Pem,
    key: Pem,
    /// `tls.external_cert` and its key.
    external: Option<(Pem, Pem)>,
    client_ca: Option<Pem>,
}

/// The TLS settings for new connections of clients.
pub(super) struct ClientConfigs {
    /// The TLS settings that follow `tls.client_certificates`, so they may ask for or require a
    /// client certificate.
    pub(super) strict: Arc<ServerConfig>,
    /// The TLS settings that never require a client certificate, and otherwise equal `strict`.
    pub(super) lenient: Arc<ServerConfig>,
    /// The settings of `strict`, for a port that speaks HTTP/2.
    pub(super) http2: Arc<ServerConfig>,
    /// The last second since 1970 in which the server's certificates and their intermediates are
    /// valid.
    pub(super) expiry_seconds: Option<u64>,
    /// The server's own certificates.
    pub(super) own: Arc<CertificateByName>,
    /// Verifies client certificates against `tls.client_ca`, if that is set.
    users: Option<Arc<dyn ClientCertVerifier>>,
}

impl ClientKeys {
    /// Loads the certificate and key files of an already validated `[tls]` config. Returns `None`
    /// if TLS for clients is off.
    pub(super) fn load(config: &TlsConfig, nodes: Option<&NodeKeys>) -> Result<Option<Self>, TlsError> {
        if config.mode() == TlsMode::Off {
            return Ok(None);
        }
        let configs = Reloadable::new(ClientFiles::read(config)?, |files| ClientConfigs::build(files, config, nodes))?;
        Ok(Some(Self { config: config.clone(), configs }))
    }

    pub(super) fn current(&self) -> Arc<ClientConfigs> {
        self.configs.current()
    }

    pub(super) fn has_reload_failed(&self) -> bool {
        self.configs.has_failed()
    }

    /// Reads the certificate and key files of `[tls]` again, with blocking I/O.
    pub(super) fn reload(&self, nodes: Option<&NodeKeys>) {
        let read = ClientFiles::read(&self.config);
        self.configs.reload("tls", read, |files| ClientConfigs::build(files, &self.config, nodes));
    }
}

impl ClientFiles {
    fn read(config: &TlsConfig) -> Result<Self, TlsError> {
        let (cert, key) = config.cert.as_ref().zip(config.key.as_ref()).expect("a valid config with TLS names both");
        let read_external = |(cert, key): (&PathBuf, &PathBuf)| {
            Ok::<_, TlsError>((Pem::read("tls.external_cert", cert)?, Pem::read("tls.external_key", key)?))
        };
        Ok(Self {
            cert: Pem::read("tls.cert", cert)?,
            key: Pem::read("tls.key", key)?,
            external: config.external_cert.as_ref().zip(config.external_key.as_ref()).map(read_external).transpose()?,
            client_ca: config.client_ca.as_ref().map(|path| Pem::read("tls.client_ca", path)).transpose()?,
        })
    }
}

impl ClientConfigs {
    /// Builds the TLS settings for clients from the files. An expired server certificate is
    /// accepted: many clients do not verify it, and a node that refused to start would cost its
    /// Raft groups a replica.
    fn build(files: &ClientFiles, config: &TlsConfig, nodes: Option<&NodeKeys>) -> Result<Self, TlsError> {
        let own = Arc::new(CertificateByName {
            usual: files.cert.with_key(&files.key)?,
            external: files.external.as_ref().map(|(cert, key)| cert.with_key(key)).transpose()?,
        });
        let shown = own.external.iter().chain([&own.usual]).flat_map(|pair| &pair.cert);
        let server = |certificates| {
            verifier(files.client_ca.as_ref(), certificates).map(|users| server_config(Arc::clone(&own), users))
        };
        let certificates = config.client_certificates();
        let at_most_optional = match certificates {
            ClientCertificates::Required => ClientCertificates::Optional,
            other => other,
        };
        let configs = Self {
            strict: Arc::new(server(certificates)?),
            lenient: Arc::new(server(at_most_optional)?),
            http2: for_http2(server(certificates)?),
            expiry_seconds: shown.filter_map(certificate::expiry_seconds).min(),
            own: Arc::clone(&own),
            users: files.client_ca.as_ref().map(|ca| verifier(Some(ca), ClientCertificates::Required)).transpose()?,
        };
        if let Some((client_ca, nodes)) = files.client_ca.as_ref().zip(nodes) {
            configs.check_unrelated(client_ca, &nodes.current())?;
        }
        // Only warn: clients that use OpenSSL or Java accept such a certificate.
        if files.cert.certificates()?.first().is_some_and(certificate::is_marked_as_ca) {
            tracing::warn!(
                "tls.cert is marked as a CA, so LedgerMQ's tools and the Rust client refuse it: have it issued anew \
                 with basicConstraints=CA:FALSE"
            );
        }
        Ok(configs)
    }

    /// Checks that the clients' CAs are unrelated to the nodes' CAs. A client CA must not be a node
    /// CA, be issued by one, or validate this node's certificate. Otherwise a user's certificate
    /// could pass for a node's.
    fn check_unrelated(&self, client_ca: &Pem, nodes: &NodeConfigs) -> Result<(), TlsError> {
        let is_same = client_ca.roots()?.roots.iter().any(|ours| {
            nodes.roots.roots.iter().any(|theirs| theirs.subject_public_key_info == ours.subject_public_key_info)
        });
        let is_below = client_ca.certificates()?.iter().any(|ours| certificate::names_issuer_in(ours, &nodes.roots));
        if is_same || is_below || self.is_of_a_user(&nodes.chain) {
            return Err(client_ca.error(
                "it is related to peer_tls.ca (the CA of the nodes), so a user's certificate could pass for a \
                 node's; sign the certificates of clients with a separate CA that has another name",
            ));
        }
        Ok(())
    }

    /// Whether `chain`, a certificate followed by its intermediates, is a valid client certificate
    /// under `tls.client_ca`.
    pub(super) fn is_of_a_user(&self, chain: &[CertificateDer<'_>]) -> bool {
        let Some((users, (first, rest))) = self.users.as_ref().zip(chain.split_first()) else { return false };
        users.verify_client_cert(first, rest, UnixTime::now()).is_ok()
    }
}

/// Returns TLS settings for HTTP/2 with a new certificate that no client can verify.
pub(super) fn unverifiable_http2() -> Result<Arc<ServerConfig>, TlsError> {
    let issued = Authority::generate("LedgerMQ without tls.cert")?.issue("LedgerMQ", &["localhost"])?;
    let usual = Pem::made_from("tls.cert", issued.cert_pem).with_key(&Pem::made_from("tls.key", issued.key_pem))?;
    let own = Arc::new(CertificateByName { usual, external: None });
    Ok(for_http2(server_config(own, WebPkiClientVerifier::no_client_auth())))
}

fn server_config(own: Arc<CertificateByName>, users: Arc<dyn ClientCertVerifier>) -> ServerConfig {
    let mut server = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("the provider supports the default versions")
        .with_client_cert_verifier(users)
        .with_cert_resolver(own);
    // Disable TLS session resumption, which would skip a fresh check of the client's certificate.
    server.send_tls13_tickets = 0;
    server.session_storage = Arc::new(NoServerSessionStorage {});
    server
}

fn for_http2(mut server: ServerConfig) -> Arc<ServerConfig> {
    server.alpn_protocols = vec![HTTP2_PROTOCOL.to_vec()];
    Arc::new(server)
}

fn verifier(ca: Option<&Pem>, certificates: ClientCertificates) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    let Some(ca) = ca.filter(|_| certificates != ClientCertificates::Off) else {
        return Ok(WebPkiClientVerifier::no_client_auth());
    };
    let mut builder = WebPkiClientVerifier::builder_with_provider(ca.roots()?, provider());
    if certificates == ClientCertificates::Optional {
        builder = builder.allow_unauthenticated();
    }
    builder.build().map_err(|error| ca.error(error))
}
