//! Puts rustls's errors into words. Its own texts for them are names from its source code.

use std::io;

use rustls::{AlertDescription, CertificateError, Error, InconsistentKeys};

/// Says what is wrong, and how to fix it.
pub(super) fn in_words(error: &Error) -> String {
    use AlertDescription::{BadCertificate, CertificateUnknown, UnknownCA};

    let words = match (error, webpki_cause(error)) {
        (_, Some(webpki::Error::UnsupportedCertVersion)) => {
            "the certificate has X.509 version 1: have it issued anew as version 3, with a subjectAltName"
        }
        (_, Some(webpki::Error::CaUsedAsEndEntity)) => {
            "the certificate is marked as a CA: have it issued anew with basicConstraints=CA:FALSE"
        }
        (_, Some(webpki::Error::EndEntityUsedAsCa)) => {
            "the certificate's issuer is not marked as a CA: issue that one anew with basicConstraints=CA:TRUE"
        }
        (Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature), _) => {
            "no trusted CA has signed the certificate: check the CA file, and append any intermediate certificates"
        }
        (Error::InvalidCertificate(CertificateError::BadEncoding), _) => "the certificate is damaged: copy it again",
        (
            Error::InvalidCertificate(
                CertificateError::UnsupportedSignatureAlgorithmContext { .. }
                | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
            ),
            _,
        ) => "the certificate has an unsupported signature, such as SHA-1 or P-521: have it signed anew",
        (Error::InconsistentKeys(InconsistentKeys::KeyMismatch), _) => "the certificate belongs to another key",
        (Error::AlertReceived(BadCertificate | CertificateUnknown | UnknownCA), _) => {
            "the other side does not accept this side's certificate: check the CA that it trusts, and the host names"
        }
        _ => return error.to_string(),
    };
    words.to_owned()
}

/// Rewords the error of a handshake. An error that does not come from rustls stays as it is.
pub(super) fn reworded(error: io::Error) -> io::Error {
    match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(cause) => io::Error::new(error.kind(), in_words(cause)),
        None => error,
    }
}

/// Returns the error of the certificate verifier, if rustls has no variant of its own for it.
pub(super) fn webpki_cause(error: &Error) -> Option<&webpki::Error> {
    let Error::InvalidCertificate(CertificateError::Other(other)) = error else { return None };
    other.0.downcast_ref()
}
