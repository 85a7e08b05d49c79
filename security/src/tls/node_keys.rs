//! The keys with which brokers and name servers prove to each other that they belong to the
//! cluster.
//!
//! The keys come from the files of `peer_tls`, or else from the cluster secret. Every node derives
//! the same CA from that secret, and signs a certificate for itself at each start.

use std::fmt;
use std::sync::Arc;

use rcgen::{KeyPair, PKCS_ED25519};
use ring::hkdf;
use rustls::client::Resumption;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::sign::SingleCertAndKey;
use rustls::version::TLS13;
use rustls::{ClientConfig, RootCertStore, ServerConfig};

use super::files::{Pem, Reloadable};
use super::provider::provider;
use super::reasons::in_words;
use super::verifier::AnyHost;
use super::{Authority, PeerTlsConfig, TlsError};

/// The application protocol (ALPN) by which a node asks for mutual TLS.
pub(super) const NODE_PROTOCOL: &[u8] = b"ledgermq-node";

/// The byte that the accepting side sends once it has verified the connecting node. In TLS 1.3 the
/// connecting side finishes its handshake first. Without this byte it could send requests into a
/// connection that is being refused.
pub(super) const WELCOME: &[u8] = &[1];

/// The name of the CA that nodes derive from the cluster secret, and the salt for its key. Nodes
/// with different values here cannot connect by mutual TLS.
const AUTHORITY_NAME: &str = "ledgermq cluster secret 1";

/// The bytes that precede the 32 bytes of an Ed25519 key in PKCS#8 (RFC 8410, section 7).
const ED25519_PKCS8_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// The keys for mutual TLS between nodes: this node's certificate and private key, and the CAs that
/// sign the other nodes' certificates. Clones share their state.
#[derive(Clone)]
pub struct NodeKeys {
    /// The paths of the `peer_tls` files, for reloading them. `None` if the keys are derived from
    /// the cluster secret.
    paths: Option<Arc<PeerTlsConfig>>,
    configs: Arc<Reloadable<NodeFiles, NodeConfigs>>,
}

#[derive(PartialEq, Eq)]
struct NodeFiles {
    cert: Pem,
    key: Pem,
    ca: Pem,
}

/// The TLS settings for new connections between nodes.
pub(super) struct NodeConfigs {
    pub(super) client: Arc<ClientConfig>,
    pub(super) server: Arc<ServerConfig>,
    pub(super) roots: Arc<RootCertStore>,
    /// This node's certificate, followed by its intermediates.
    pub(super) chain: Vec<CertificateDer<'static>>,
}

impl NodeKeys {
    /// Loads the files of `peer_tls`, or else derives keys from the cluster secret. Returns `None`
    /// if the config has neither.
    ///
    /// # Errors
    /// [`TlsError`], which names the file and how to fix it.
    pub fn new(peer_tls: Option<&PeerTlsConfig>, cluster_secret: Option<&[u8]>) -> Result<Option<Self>, TlsError> {
        let files = match (peer_tls, cluster_secret) {
            (Some(paths), _) => NodeFiles::read(paths)?,
            (None, Some(secret)) => NodeFiles::derive(secret)?,
            (None, None) => return Ok(None),
        };
        let configs = Arc::new(Reloadable::new(files, NodeConfigs::build)?);
        Ok(Some(Self { paths: peer_tls.cloned().map(Arc::new), configs }))
    }

    /// Returns the TLS client and server settings for the Raft port, if the keys are derived from
    /// the cluster secret. Returns `None` if `peer_tls` is configured: the Raft transport then
    /// reads the certificate files itself, and also checks host names.
    pub fn for_raft(&self) -> Option<(Arc<ClientConfig>, Arc<ServerConfig>)> {
        let configs = self.current();
        self.paths.is_none().then(|| (Arc::clone(&configs.client), Arc::clone(&configs.server)))
    }

    pub(super) fn current(&self) -> Arc<NodeConfigs> {
        self.configs.current()
    }

    pub(super) fn has_reload_failed(&self) -> bool {
        self.configs.has_failed()
    }

    /// Reads the `peer_tls` files again, with blocking I/O. Does nothing if the keys are derived
    /// from the cluster secret.
    pub(super) fn reload(&self) {
        if let Some(paths) = &self.paths {
            self.configs.reload("peer_tls", NodeFiles::read(paths), NodeConfigs::build);
        }
    }
}

impl fmt::Debug for NodeKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeKeys").field("paths", &self.paths).finish_non_exhaustive()
    }
}

impl NodeFiles {
    fn read(paths: &PeerTlsConfig) -> Result<Self, TlsError> {
        Ok(Self {
            cert: Pem::read("peer_tls.cert", &paths.cert)?,
            key: Pem::read("peer_tls.key", &paths.key)?,
            ca: Pem::read("peer_tls.ca", &paths.ca)?,
        })
    }

    /// Derives the CA from the cluster secret, and signs a new certificate for this node. Anybody
    /// who connects sees that certificate and can test guesses of the secret against it, so the
    /// secret must be random.
    fn derive(secret: &[u8]) -> Result<Self, TlsError> {
        let mut seed = [0; 32];
        let extracted = hkdf::Salt::new(hkdf::HKDF_SHA256, AUTHORITY_NAME.as_bytes()).extract(secret);
        let expanded = extracted.expand(&[b"node authority"], hkdf::HKDF_SHA256).and_then(|key| key.fill(&mut seed));
        expanded.expect("SHA-256 yields 32 bytes");
        let pkcs8 = PrivatePkcs8KeyDer::from([ED25519_PKCS8_PREFIX, &seed].concat());
        let key = KeyPair::from_pkcs8_der_and_sign_algo(&pkcs8, &PKCS_ED25519)?;
        let authority = Authority::with_key(AUTHORITY_NAME, key)?;
        let issued = authority.issue("ledgermq node", &[])?;
        let pem = |text| Pem::made_from("cluster_secret", text);
        Ok(Self { cert: pem(issued.cert_pem), key: pem(issued.key_pem), ca: pem(authority.cert_pem()) })
    }
}

impl NodeConfigs {
    fn build(files: &NodeFiles) -> Result<Self, TlsError> {
        let (chain, roots) = (files.cert.certificates()?, files.ca.roots()?);
        let own = Arc::new(SingleCertAndKey::from(files.cert.with_key(&files.key)?));
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider()).build();
        let verifier = verifier.map_err(|error| files.ca.error(error))?;
        verifier.verify_client_cert(&chain[0], &chain[1..], UnixTime::now()).map_err(|error| {
            let reason = in_words(&error);
            files.cert.error(format!("it fails verification against peer_tls.ca, so peers would refuse it: {reason}"))
        })?;

        let mut server = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])
            .expect("the provider supports TLS 1.3")
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(own.clone());
        server.alpn_protocols = vec![NODE_PROTOCOL.to_vec()];
        // Disable TLS session resumption, which would skip a fresh check of the other node's
        // certificate.
        server.send_tls13_tickets = 0;
        let mut client = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])
            .expect("the provider supports TLS 1.3")
            .dangerous()
            .with_custom_certificate_verifier(AnyHost::signed_by(Arc::clone(&roots)))
            .with_client_cert_resolver(own);
        client.alpn_protocols = vec![NODE_PROTOCOL.to_vec()];
        client.resumption = Resumption::disabled();
        Ok(Self { client: Arc::new(client), server: Arc::new(server), roots, chain })
    }
}
