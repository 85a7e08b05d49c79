//! The choice of the cryptography library behind rustls.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

/// Returns the rustls crypto provider that all TLS connections use.
#[expect(deprecated, reason = "ring has no post-quantum key exchange; Cargo.toml says why it stays")]
pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
