//! Tracks the expiry of the peer certificate in use. Established connections hide an expired
//! certificate until they break.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;

const DAY_SECONDS: u64 = 86_400;

/// Time before the expiry at which warnings start.
const WARN_AHEAD_SECONDS: u64 = 21 * DAY_SECONDS;

/// The expiry time of a node's peer certificate. Clones see renewals.
#[derive(Debug, Clone, Default)]
pub struct CertificateExpiry {
    unix_seconds: Arc<AtomicU64>,
    is_renewal_refused: Arc<AtomicBool>,
}

impl CertificateExpiry {
    /// Returns the last second since 1970 in which the certificate and its intermediates are valid.
    pub fn unix_seconds(&self) -> u64 {
        self.unix_seconds.load(Ordering::Relaxed)
    }

    /// Whether the files have changed but are unusable, so that the older certificate stays in use.
    pub fn is_renewal_refused(&self) -> bool {
        self.is_renewal_refused.load(Ordering::Relaxed)
    }

    pub(crate) fn set_renewal_refused(&self, is_refused: bool) {
        self.is_renewal_refused.store(is_refused, Ordering::Relaxed);
    }

    pub(crate) fn set(&self, unix_seconds: u64) {
        self.unix_seconds.store(unix_seconds, Ordering::Relaxed);
    }

    /// Whether a warning is due: once a day when the expiry is near or past. Times are seconds
    /// since 1970.
    pub(crate) fn is_warning_due(&self, now_seconds: u64, warned_seconds: u64) -> bool {
        now_seconds + WARN_AHEAD_SECONDS >= self.unix_seconds() && now_seconds.abs_diff(warned_seconds) >= DAY_SECONDS
    }
}

/// Returns the earliest expiry in a valid chain, in seconds since 1970.
pub(crate) fn end_of(chain: &[CertificateDer<'_>], verifier: &dyn ClientCertVerifier) -> u64 {
    // rustls 0.23 reveals a certificate's expiry only in the error that it returns for an expired
    // one (`check_validity` of rustls-webpki 0.103). So verify the chain at a time far in the
    // future, then at each reported expiry, until it passes.
    let mut end = UnixTime::since_unix_epoch(Duration::MAX);
    for _ in chain {
        if let Err(rustls::Error::InvalidCertificate(CertificateError::ExpiredContext { not_after, .. })) =
            verifier.verify_client_cert(&chain[0], &chain[1..], end)
        {
            end = not_after;
        }
    }
    end.as_secs()
}
