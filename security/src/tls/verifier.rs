//! The check of a server's certificate that ignores the server's host name.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use super::provider::provider;

/// A verifier of servers' TLS certificates that ignores the host name.
#[derive(Debug)]
pub(super) struct AnyHost {
    /// The trusted CAs, one of which must have signed the server's certificate. `None` accepts
    /// every certificate.
    roots: Option<Arc<RootCertStore>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl AnyHost {
    /// Returns a verifier that accepts any certificate signed by the nodes' CAs, whatever its host
    /// name. All nodes have the same rights, so a host name would prove nothing more. A node's
    /// client address also often differs from its Raft address.
    pub(super) fn signed_by(roots: Arc<RootCertStore>) -> Arc<Self> {
        Arc::new(Self { roots: Some(roots), algorithms: provider().signature_verification_algorithms })
    }

    /// Returns a verifier that accepts every server certificate. A connection that uses it must
    /// carry no secret.
    pub(super) fn unverified() -> Arc<Self> {
        Arc::new(Self { roots: None, algorithms: provider().signature_verification_algorithms })
    }
}

impl ServerCertVerifier for AnyHost {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some(roots) = &self.roots {
            let parsed = ParsedCertificate::try_from(certificate)?;
            verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, self.algorithms.all)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
