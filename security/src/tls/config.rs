//! The config keys for TLS, which brokers and name servers share.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::TlsError;

/// The TLS settings for clients. TLS uses the same ports as plain text. The certificate and key
/// files can be replaced while the process runs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsConfig {
    /// The connections that clients may open: `"permissive"` (TLS and plain text), `"required"`
    /// (only TLS) or `"off"` (only plain text). Connections between nodes do not depend on it.
    /// Default `"permissive"` if `cert` is set, otherwise `"off"`. If neither key is set, a node's
    /// gRPC port also accepts TLS, with a certificate that clients cannot verify.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<TlsMode>,
    /// Path of the PEM file with the server's certificate, followed by any intermediate
    /// certificates. It should name every host at which clients reach this process. Default: unset,
    /// so clients cannot use TLS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cert: Option<PathBuf>,
    /// Path of the PEM file with the unencrypted private key of `cert`. Required with `cert`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<PathBuf>,
    /// Path of the PEM file with a second certificate, such as one of a public CA, followed by any
    /// intermediate certificates. A client gets it if the client asks for one of its host names
    /// (SNI). All other clients get `cert`. Default: unset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external_cert: Option<PathBuf>,
    /// Path of the PEM file with the unencrypted private key of `external_cert`. Required with
    /// `external_cert`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external_key: Option<PathBuf>,
    /// Path of the PEM file with the CA certificates that sign the clients' certificates. They must
    /// be unrelated to `peer_tls.ca`. Default: unset, so clients are not asked for a certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_ca: Option<PathBuf>,
    /// Whether clients that use TLS must present a certificate: `"off"`, `"optional"` or
    /// `"required"`. `"required"` also needs `mode = "required"`. Default `"optional"` if
    /// `client_ca` is set, otherwise `"off"`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_certificates: Option<ClientCertificates>,
}

/// Whether clients may connect with TLS, in plain text, or both.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TlsMode {
    /// Clients may connect only in plain text.
    #[default]
    Off,
    /// Clients may connect with TLS or in plain text.
    Permissive,
    /// Clients may connect only with TLS.
    Required,
}

/// Whether clients that use TLS must present a certificate.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ClientCertificates {
    /// The server does not ask clients for a certificate.
    #[default]
    Off,
    /// A client may present a certificate, which must then be valid.
    Optional,
    /// Every client must present a valid certificate.
    Required,
}

/// The PEM files for mutual TLS between nodes. They can be replaced while the node runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PeerTlsConfig {
    /// Path of the PEM file with this node's certificate, followed by any intermediate
    /// certificates. A node's certificate must name the host (DNS name or IP address) of its Raft
    /// address, as its Raft groups have recorded it. It must allow both server and client
    /// authentication. Required.
    pub cert: PathBuf,
    /// Path of the PEM file with the private key of this node's certificate. Required.
    pub key: PathBuf,
    /// Path of the PEM file with the CA certificate that signs all nodes' certificates. Any holder
    /// of a certificate from this CA counts as a node and has all rights. While a CA is being
    /// replaced, the file holds both the old and the new one. Required.
    pub ca: PathBuf,
    /// Whether a node also exchanges Raft traffic in plain text, with nodes that lack `peer_tls`.
    /// Set the key only while you switch `peer_tls` on or off node by node. The mode "enforce"
    /// refuses plain text anyway. Default false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_plain: bool,
}

impl TlsConfig {
    /// Whether the `[tls]` table has no settings. An empty table is left out of written configs,
    /// because earlier releases refuse it.
    pub fn is_unset(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the configured TLS mode. The default is permissive if a certificate is set, and
    /// otherwise off.
    pub fn mode(&self) -> TlsMode {
        self.mode.unwrap_or(if self.cert.is_some() { TlsMode::Permissive } else { TlsMode::Off })
    }

    /// Returns whether clients must present a certificate. The default is optional if `client_ca`
    /// is set, and otherwise off.
    pub fn client_certificates(&self) -> ClientCertificates {
        let default = if self.client_ca.is_some() { ClientCertificates::Optional } else { ClientCertificates::Off };
        self.client_certificates.unwrap_or(default)
    }

    /// Checks that the `[tls]` settings are consistent. Reads no file.
    ///
    /// # Errors
    /// [`TlsError::Config`], which says how to fix the table.
    pub fn validate(&self) -> Result<(), TlsError> {
        let certificates = self.client_certificates();
        let problem = if self.cert.is_some() != self.key.is_some() {
            "only one of tls.cert and tls.key is set: set both"
        } else if self.external_cert.is_some() != self.external_key.is_some() {
            "only one of tls.external_cert and tls.external_key is set: set both"
        } else if self.cert.is_none() && self.external_cert.is_some() {
            "tls.external_cert is set, but the other clients have no certificate: set tls.cert and tls.key"
        } else if self.cert.is_none() && self.mode() != TlsMode::Off {
            "tls.mode asks for TLS, but the server has no certificate: set tls.cert and tls.key"
        } else if self.cert.is_none() && self.client_ca.is_some() {
            "tls.client_ca is set, but the server has no certificate: set tls.cert and tls.key"
        } else if certificates != ClientCertificates::Off && self.client_ca.is_none() {
            "tls.client_certificates asks for certificates, but no CA can verify them: set tls.client_ca"
        } else if certificates == ClientCertificates::Required && self.mode() != TlsMode::Required {
            "tls.client_certificates is \"required\", but clients could avoid it with plain text: set tls.mode = \
             \"required\""
        } else {
            return Ok(());
        };
        Err(TlsError::Config(problem))
    }
}
