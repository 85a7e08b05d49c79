//! TLS settings for connections to servers outside the cluster, such as a collector of metrics.
//!
//! Each file comes with the name of the setting that names it, for error messages.

use std::path::Path;
use std::sync::Arc;

use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, RootCertStore};

use super::TlsError;
use super::files::Pem;
use super::provider::provider;

/// Reads the trusted CAs from a PEM file.
///
/// # Errors
/// [`TlsError::File`] if the file cannot be read, or holds no valid certificate.
pub fn read_roots(setting: &'static str, path: &Path) -> Result<Arc<RootCertStore>, TlsError> {
    Pem::read(setting, path)?.roots()
}

/// Returns settings that verify the server's certificate and host name. `identity` has the PEM
/// files of a client certificate and of its key, in that order.
///
/// # Errors
/// [`TlsError::File`] if a file cannot be read, or the key does not fit the certificate.
pub fn verifying_config(
    roots: Arc<RootCertStore>,
    identity: Option<[(&'static str, &Path); 2]>,
) -> Result<ClientConfig, TlsError> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("the provider supports the default versions")
        .with_root_certificates(roots);
    Ok(match identity.map(|files| files.map(|(setting, path)| Pem::read(setting, path))) {
        Some([certificate, key]) => {
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(certificate?.with_key(&key?)?)))
        }
        None => builder.with_no_client_auth(),
    })
}
