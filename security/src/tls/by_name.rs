//! Chooses between a server's two certificates, by the host name that a client asks for (SNI).
//!
//! A public CA signs no private host name, so one certificate often cannot serve the clients both
//! inside and outside a network.

use std::sync::Arc;

use rustls::client::verify_server_name;
use rustls::pki_types::ServerName;
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;

/// The certificates `tls.cert` and `tls.external_cert`, with their keys.
#[derive(Debug)]
pub(super) struct CertificateByName {
    pub(super) usual: Arc<CertifiedKey>,
    pub(super) external: Option<Arc<CertifiedKey>>,
}

impl ResolvesServerCert for CertificateByName {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let is_asked_for = |pair: &&Arc<CertifiedKey>| hello.server_name().is_some_and(|host| names_host(pair, host));
        Some(Arc::clone(self.external.as_ref().filter(is_asked_for).unwrap_or(&self.usual)))
    }
}

impl CertificateByName {
    /// Whether one of the certificates is valid for a host name or an IP address.
    pub(super) fn names(&self, host: &str) -> bool {
        self.external.iter().chain([&self.usual]).any(|pair| names_host(pair, host))
    }
}

fn names_host(pair: &CertifiedKey, host: &str) -> bool {
    let certificate = pair.end_entity_cert().and_then(ParsedCertificate::try_from).ok();
    let both = certificate.zip(ServerName::try_from(host).ok());
    both.is_some_and(|(certificate, host)| verify_server_name(&certificate, &host).is_ok())
}
