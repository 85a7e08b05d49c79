//! A cluster's private CA, which no other cluster trusts. Its key stays in the folder `tls`, so
//! that certificates can be renewed.

use std::path::Path;

use anyhow::{Context, Result};
use ledgermq_security::tls::Authority;
use ledgermq_security::whole_file::{self, Readers};

/// Paths of the CA's certificate and key inside the cluster's folder.
pub const AUTHORITY: &str = "tls/ca.pem";
const AUTHORITY_KEY: &str = "tls/ca-key.pem";

/// The CA's name is fixed, so that new certificates verify against the CA certificate written
/// earlier.
const AUTHORITY_NAME: &str = "ledgermq dev";

/// Creates the CA of the cluster in `dir`.
pub fn create_authority(dir: &Path) -> Result<()> {
    let folder = dir.join("tls");
    std::fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
    let authority = Authority::generate(AUTHORITY_NAME)?;
    write_private(&dir.join(AUTHORITY_KEY), &authority.key_pem())?;
    write_private(&dir.join(AUTHORITY), &authority.cert_pem())
}

/// Writes a new key and a certificate for these hosts, signed by the CA of the cluster in `dir`.
pub fn sign(dir: &Path, hosts: &[String], cert: &Path, key: &Path) -> Result<()> {
    let ca_key = dir.join(AUTHORITY_KEY);
    let text = std::fs::read_to_string(&ca_key).with_context(|| {
        format!("cannot read {}: only a cluster that was created with --tls or --secure has a CA", ca_key.display())
    })?;
    let authority = Authority::from_key_pem(AUTHORITY_NAME, &text)
        .with_context(|| format!("{} is not a valid private key in PEM format", ca_key.display()))?;
    let issued = authority.issue("ledgermq", &Vec::from_iter(hosts.iter().map(String::as_str)))?;
    write_private(key, &issued.key_pem)?;
    write_private(cert, &issued.cert_pem)
}

/// Replaces a file atomically and makes it readable only by its owner. The file is synced, because
/// it may hold the cluster secret, without which the stored passwords cannot be decrypted.
pub fn write_private(path: &Path, text: &str) -> Result<()> {
    whole_file::replace(path, text, Readers::Owner).with_context(|| format!("cannot write {}", path.display()))
}
