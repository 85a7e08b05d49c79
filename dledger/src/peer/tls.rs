//! TLS for peer connections: which certificates are trusted, and which replicas a peer may claim to
//! be.
//!
//! Both sides present a certificate signed by a CA of the cluster, over TLS 1.3 only. The
//! certificate must name the host of the node's peer address, as recorded in the group's log. The
//! dialer verifies the host that it dials. The acceptor accepts a replica only from a certificate
//! that names that replica's host (`handshake.rs`). So a compromised node can speak for its own
//! replicas and no others.
//!
//! The files are reloaded while the node runs ([`PeerTls::follow`]). Established connections keep
//! the keys that they started with.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::version::TLS13;
use rustls::{AlertDescription, ClientConfig, InvalidMessage, RootCertStore, ServerConfig};

use super::LocalNode;
use crate::peer::expiry;
use crate::peer::expiry::CertificateExpiry;

/// Interval at which the TLS certificate files are checked for changes.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);

/// Maximum size of a PEM file, in bytes: enough for a bundle of several hundred certificates.
const FILE_MAX: u64 = 1 << 20;

/// The paths of a node's certificate files, all in PEM format, and whether peers must use TLS.
#[derive(Debug, Clone)]
pub struct PeerTlsFiles {
    /// This node's certificate, followed by any intermediates. It must name the host of the node's
    /// peer address and allow both server and client use.
    pub cert: PathBuf,
    /// Private key of this node's certificate: PKCS#8, PKCS#1 or SEC 1.
    pub key: PathBuf,
    /// The cluster's CA certificate. During a CA rotation, both the old and the new one.
    pub ca: PathBuf,
    /// Whether plaintext connections are refused. If not, a peer that refuses TLS is dialled in
    /// plaintext, and any peer may dial in plaintext. Setting the flag closes the open plaintext
    /// connections.
    pub required: Arc<AtomicBool>,
    /// Turns the bytes of a file into PEM text, so that the application chooses the encodings that
    /// it takes. [`std::convert::identity`] takes plain ASCII.
    pub decode: fn(Vec<u8>) -> Vec<u8>,
}

/// Why certificates cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PeerTlsError {
    /// A certificate or key file for TLS between peers cannot be read.
    #[error("cannot read peer_tls.{key} {path}: {reason}; name a readable PEM file", path = .path.display())]
    Read {
        /// The config key that names the file.
        key: &'static str,
        /// Path of the PEM file that cannot be read.
        path: PathBuf,
        /// Why the PEM file cannot be read.
        reason: String,
    },
    /// Certificate and key do not belong together, or the key is of an unknown kind.
    #[error("peer_tls.cert {cert} and peer_tls.key {key} cannot be used together: {reason}", cert = .cert.display(), key = .key.display())]
    Pair {
        /// The certificate's file.
        cert: PathBuf,
        /// The key's file.
        key: PathBuf,
        /// Why the certificate and the key cannot be used together.
        reason: String,
    },
    /// The peers would refuse this certificate.
    #[error("peer_tls.cert {cert} fails verification against peer_tls.ca {ca}: {reason}; peers would refuse it, so \
        have the CA sign a new certificate", cert = .cert.display(), ca = .ca.display())]
    Certificate {
        /// The certificate's file.
        cert: PathBuf,
        /// The CA's file.
        ca: PathBuf,
        /// Why the verification failed.
        reason: String,
    },
    /// The certificate does not name this node's host.
    #[error("peer_tls.cert {cert} does not name the host of this node's peer address {address}; peers would refuse \
        it, so have the CA sign a certificate for that host", cert = .cert.display())]
    Host {
        /// The certificate's file.
        cert: PathBuf,
        /// This node's peer address.
        address: String,
    },
}

/// Contents of the certificate, private key and CA files.
#[derive(Clone, PartialEq, Eq)]
struct Contents {
    cert: Vec<u8>,
    key: Vec<u8>,
    ca: Vec<u8>,
}

/// The TLS configuration for new connections.
#[derive(Clone)]
pub(crate) struct Keys {
    pub(crate) client: Arc<ClientConfig>,
    pub(crate) server: Arc<ServerConfig>,
    certificate: CertificateDer<'static>,
    end_unix_seconds: u64,
}

/// A node's certificates, as last read.
pub(crate) struct PeerTls {
    files: PeerTlsFiles,
    keys: Mutex<Keys>,
    /// The file contents from which `keys` was built.
    used: Mutex<Contents>,
    expiry: CertificateExpiry,
}

impl std::fmt::Debug for PeerTls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PeerTls").field("files", &self.files).finish_non_exhaustive()
    }
}

impl PeerTls {
    /// Whether plaintext connections are refused at this moment.
    pub(crate) fn is_required(&self) -> bool {
        self.files.required.load(Ordering::Relaxed)
    }

    /// Reads and checks the files. Call [`PeerTls::check_host`] once the node knows its address.
    ///
    /// # Errors
    /// [`PeerTlsError`], which names the file and how to fix it.
    pub(crate) fn load(files: PeerTlsFiles) -> Result<PeerTls, PeerTlsError> {
        let contents = read(&files)?;
        let keys = make(&files, &contents)?;
        let expiry = CertificateExpiry::default();
        expiry.set(keys.end_unix_seconds);
        Ok(PeerTls { files, keys: Mutex::new(keys), used: Mutex::new(contents), expiry })
    }

    /// Checks that the certificate in use names this node's host.
    ///
    /// # Errors
    /// [`PeerTlsError::Host`] if the certificate does not name this node's host.
    pub(crate) fn check_host(&self, local: &LocalNode) -> Result<(), PeerTlsError> {
        self.of_own_host(self.keys(), local).map(drop)
    }

    /// Returns `keys` if the certificate names this node's host, as given either in the config or
    /// in the logged membership. Both are accepted, because either may be stale while a node moves.
    fn of_own_host(&self, keys: Keys, local: &LocalNode) -> Result<Keys, PeerTlsError> {
        let groups = local.groups.lock().clone();
        let logged = groups.iter().filter_map(|group| Some(&group.membership.members.get(&group.raft_id)?.peer));
        if logged.chain([&local.address]).any(|address| names(&keys.certificate, address).is_ok()) {
            return Ok(keys);
        }
        Err(PeerTlsError::Host { cert: self.files.cert.clone(), address: local.address.clone() })
    }

    /// Returns the expiry of the certificate in use.
    pub(crate) fn expiry(&self) -> CertificateExpiry {
        self.expiry.clone()
    }

    /// Returns the TLS configuration for a new connection.
    pub(crate) fn keys(&self) -> Keys {
        self.keys.lock().clone()
    }

    /// Watches the files until the runtime ends, and switches new connections to changed
    /// certificates. Also warns of an approaching expiry.
    pub(crate) async fn follow(self: Arc<PeerTls>, local: Arc<LocalNode>) {
        let (mut seen, mut warned_seconds) = (None, 0);
        loop {
            let now_seconds = UnixTime::now().as_secs();
            if self.expiry.is_warning_due(now_seconds, warned_seconds) {
                warned_seconds = now_seconds;
                let hours_left = self.expiry.unix_seconds().saturating_sub(now_seconds) / 3_600;
                let cert = self.files.cert.display();
                tracing::warn!(%cert, hours_left, "peers refuse this node once its certificate has expired: renew it");
            }
            tokio::time::sleep(RELOAD_INTERVAL).await;
            let (this, local) = (Arc::clone(&self), Arc::clone(&local));
            let looked = tokio::task::spawn_blocking(move || this.look(&local, seen)).await;
            seen = looked.unwrap_or_default();
            self.expiry.set_renewal_refused(seen.is_some());
        }
    }

    /// Reloads the certificate, key and CA files if they have changed. An error is logged only if
    /// two consecutive checks find it, because the files may be half replaced. Returns the error
    /// and whether it has been logged, to be passed as `seen` to the next call.
    pub(crate) fn look(&self, local: &LocalNode, seen: Option<(PeerTlsError, bool)>) -> Option<(PeerTlsError, bool)> {
        let error = match read(&self.files) {
            Ok(contents) if contents == *self.used.lock() => return None,
            Ok(contents) => match make(&self.files, &contents).and_then(|keys| self.of_own_host(keys, local)) {
                Ok(keys) => {
                    self.expiry.set(keys.end_unix_seconds);
                    *self.keys.lock() = keys;
                    *self.used.lock() = contents;
                    tracing::info!(cert = %self.files.cert.display(), "new peer connections use the new certificates");
                    return None;
                }
                Err(error) => error,
            },
            Err(error) => error,
        };
        match seen {
            Some((before, told)) if before == error => {
                if !told {
                    tracing::warn!(%error, "the new certificates cannot be used, so peer connections keep using the \
                        old ones");
                }
                Some((error, true))
            }
            _ => Some((error, false)),
        }
    }
}

fn read(files: &PeerTlsFiles) -> Result<Contents, PeerTlsError> {
    let read = |key: &'static str, path: &Path| {
        let error = |reason: String| PeerTlsError::Read { key, path: path.to_owned(), reason };
        let size = std::fs::metadata(path).map_err(|found| error(found.to_string()))?.len();
        if size > FILE_MAX {
            return Err(error(format!("the file has {size} bytes, more than the limit of {FILE_MAX}")));
        }
        std::fs::read(path).map(files.decode).map_err(|found| error(found.to_string()))
    };
    Ok(Contents { cert: read("cert", &files.cert)?, key: read("key", &files.key)?, ca: read("ca", &files.ca)? })
}

fn certificates(key: &'static str, path: &Path, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, PeerTlsError> {
    let error = |reason: String| PeerTlsError::Read { key, path: path.to_owned(), reason };
    let all: Vec<_> =
        CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>().map_err(|found| error(found.to_string()))?;
    if all.is_empty() { Err(error("there is no certificate in it".to_owned())) } else { Ok(all) }
}

fn make(files: &PeerTlsFiles, contents: &Contents) -> Result<Keys, PeerTlsError> {
    let chain = certificates("cert", &files.cert, &contents.cert)?;
    let bad_ca = |reason: String| PeerTlsError::Read { key: "ca", path: files.ca.clone(), reason };
    let mut roots = RootCertStore::empty();
    for root in certificates("ca", &files.ca, &contents.ca)? {
        roots.add(root).map_err(|error| bad_ca(error.to_string()))?;
    }
    let roots = Arc::new(roots);
    let key = || {
        PrivateKeyDer::from_pem_slice(&contents.key).map_err(|error| PeerTlsError::Read {
            key: "key",
            path: files.key.clone(),
            reason: error.to_string(),
        })
    };
    let pair = |error: rustls::Error| PeerTlsError::Pair {
        cert: files.cert.clone(),
        key: files.key.clone(),
        reason: error.to_string(),
    };
    let refused = |reason: String| PeerTlsError::Certificate { cert: files.cert.clone(), ca: files.ca.clone(), reason };

    #[expect(deprecated, reason = "ring has no post-quantum key exchange; Cargo.toml says why it stays")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider))
        .build()
        .map_err(|error| bad_ca(error.to_string()))?;
    // Verify this node's certificate in both roles: peers check it as a client certificate when
    // this node dials, and as a server certificate when they dial.
    let (now, algorithms) = (UnixTime::now(), provider.signature_verification_algorithms.all);
    verifier
        .verify_client_cert(&chain[0], &chain[1..], now)
        .and_then(|_| ParsedCertificate::try_from(&chain[0]))
        .and_then(|parsed| verify_server_cert_signed_by_trust_anchor(&parsed, &roots, &chain[1..], now, algorithms))
        .map_err(|error| refused(error.to_string()))?;
    let (certificate, end_unix_seconds) = (chain[0].clone(), expiry::end_of(&chain, &*verifier));

    let mut server = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&[&TLS13])
        .map_err(pair)?
        .with_client_cert_verifier(verifier)
        .with_single_cert(chain.clone(), key()?)
        .map_err(pair)?;
    // Disable session resumption, which would rely on an earlier check of the certificate.
    server.send_tls13_tickets = 0;
    let mut client = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&TLS13])
        .map_err(pair)?
        .with_root_certificates(roots)
        .with_client_auth_cert(chain, key()?)
        .map_err(pair)?;
    client.resumption = Resumption::disabled();
    Ok(Keys { client: Arc::new(client), server: Arc::new(server), certificate, end_unix_seconds })
}

/// Returns the host of `host:port` as a name to match against a certificate.
pub(crate) fn host_of(address: &str) -> Result<ServerName<'static>, String> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    ServerName::try_from(host.to_owned()).map_err(|_| format!("{address:?} has no host that a certificate could name"))
}

/// Checks that a certificate names the host of `address`.
///
/// # Errors
/// Fails with a text that describes how the certificate and the host differ.
pub(crate) fn names(certificate: &CertificateDer<'_>, address: &str) -> Result<(), String> {
    let host = host_of(address)?;
    let checked = ParsedCertificate::try_from(certificate).and_then(|parsed| verify_server_name(&parsed, &host));
    checked.map_err(|_| format!("its certificate does not name the host of {address}"))
}

/// Returns the TLS error that has caused `error`, if there is one.
pub(crate) fn cause_of(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

/// Converts a TLS error into a text that says how to fix it. Other errors pass through unchanged.
pub(crate) fn explain(error: io::Error, local: &LocalNode) -> io::Error {
    let Some(tls) = cause_of(&error) else { return error };
    let words = match tls {
        _ if local.tls.is_none() => {
            format!("TLS with the peer failed ({tls}): set the same cluster_secret on all nodes")
        }
        rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            "the peer does not speak TLS: set peer_tls on all nodes or on none".to_owned()
        }
        rustls::Error::AlertReceived(AlertDescription::CertificateRequired) => {
            "the peer wants a certificate and got none".to_owned()
        }
        rustls::Error::AlertReceived(alert) => format!(
            "the peer does not accept this node over TLS ({alert:?}): peer_tls.cert here must be signed by the CA that is \
             peer_tls.ca there, be valid now, and allow use by clients and servers"
        ),
        rustls::Error::InvalidCertificate(reason) => format!(
            "the peer's certificate is not accepted: {reason}; it must be signed by the CA that is peer_tls.ca here, be valid \
             now, and name the host of the peer's address"
        ),
        rustls::Error::NoCertificatesPresented => "the peer shows no certificate".to_owned(),
        other => format!("TLS with the peer failed: {other}"),
    };
    io::Error::new(io::ErrorKind::PermissionDenied, words)
}
