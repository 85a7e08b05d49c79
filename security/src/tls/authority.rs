//! A private certificate authority (CA), for the nodes' own certificates, local clusters and tests.

use std::time::{SystemTime, UNIX_EPOCH};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, IsCa, KeyPair, KeyUsagePurpose,
};

use super::TlsError;

/// A private certificate authority (CA) with its key, which can issue certificates.
pub struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
}

/// A certificate and its private key.
pub struct Issued {
    /// The certificate, in PEM format.
    pub cert_pem: String,
    /// The private key, as PKCS#8 in PEM format.
    pub key_pem: String,
}

impl Authority {
    /// Creates a certificate authority (CA) with a new random key.
    ///
    /// # Errors
    /// [`TlsError::Make`] if the key or the certificate cannot be generated.
    pub fn generate(name: &str) -> Result<Self, TlsError> {
        Self::with_key(name, new_key()?)
    }

    /// Restores a CA from its name and [its key](Self::key_pem). Its new certificates verify
    /// against the CA certificate that was written earlier.
    ///
    /// # Errors
    /// [`TlsError::Make`] if the text is not a key.
    pub fn from_key_pem(name: &str, key_pem: &str) -> Result<Self, TlsError> {
        Self::with_key(name, KeyPair::from_pem(key_pem)?)
    }

    pub(super) fn with_key(name: &str, key: KeyPair) -> Result<Self, TlsError> {
        let mut params = named(name, &[])?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        Ok(Self { issuer: CertifiedIssuer::self_signed(params, key)? })
    }

    /// Returns the CA's certificate in PEM format.
    pub fn cert_pem(&self) -> String {
        self.issuer.pem()
    }

    /// Returns the CA's private key in PEM format.
    pub fn key_pem(&self) -> String {
        self.issuer.key().serialize_pem()
    }

    /// Signs a certificate with a new key, for a server, a user or a node. `hosts` are DNS names
    /// or IP addresses. The certificate is valid from 1975 to 4096, so clocks do not matter.
    ///
    /// # Errors
    /// [`TlsError::Make`] if a host is not ASCII.
    pub fn issue(&self, common_name: &str, hosts: &[&str]) -> Result<Issued, TlsError> {
        self.sign(named(common_name, hosts)?)
    }

    /// Works like [`Self::issue`], but the certificate expires at `end`.
    ///
    /// # Errors
    /// [`TlsError::Make`] if a host is not ASCII.
    pub fn issue_until(&self, common_name: &str, hosts: &[&str], end: SystemTime) -> Result<Issued, TlsError> {
        let mut params = named(common_name, hosts)?;
        params.not_after = rcgen::date_time_ymd(1970, 1, 1) + end.duration_since(UNIX_EPOCH).unwrap_or_default();
        self.sign(params)
    }

    fn sign(&self, mut params: CertificateParams) -> Result<Issued, TlsError> {
        // Strict verifiers, such as Python's, refuse a certificate without the Authority Key
        // Identifier extension.
        params.use_authority_key_identifier_extension = true;
        let key = new_key()?;
        Ok(Issued { cert_pem: params.signed_by(&key, &self.issuer)?.pem(), key_pem: key.serialize_pem() })
    }
}

fn named(common_name: &str, hosts: &[&str]) -> Result<CertificateParams, TlsError> {
    let mut params = CertificateParams::new(hosts.iter().map(|host| (*host).to_owned()).collect::<Vec<_>>())?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    Ok(params)
}

/// Makes a key on the curve P-256. The library's default is P-384, whose handshakes are slower.
fn new_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}
