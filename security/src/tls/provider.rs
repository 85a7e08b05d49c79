//! The choice of the cryptography library behind rustls.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

/// Returns the rustls crypto provider that all TLS connections use.
pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
