//! Certificates and keys that common tools write and rustls refuses. Each error must name the right
//! file, and say in words what to do.

use ledgermq_protocol::base64;
use rustls::sign::{CertifiedKey, SingleCertAndKey};

use super::*;

/// Returns `der` with its first `from` replaced by `to`, which has the same length.
fn patched(der: &[u8], from: &[u8], to: &[u8]) -> Vec<u8> {
    let at = der.windows(from.len()).position(|bytes| bytes == from).unwrap();
    [&der[..at], to, &der[at + from.len()..]].concat()
}

fn as_version_1(issued: &Issued) -> Vec<u8> {
    let der = CertificateDer::from_pem_slice(issued.cert_pem.as_bytes()).unwrap();
    patched(&der, b"\xa0\x03\x02\x01\x02", b"\xa0\x03\x02\x01\x00")
}

fn pem(label: &str, der: &[u8]) -> String {
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", base64::encode(base64::STANDARD, der))
}

/// RocketMQ's TLS guide makes version 1 certificates and encrypted keys.
#[test]
fn a_server_names_the_unusable_file_and_the_remedy() {
    let site = Site::new();
    let server = site.servers.issue("server", &["127.0.0.1"]).unwrap();
    let key = PrivateKeyDer::from_pem_slice(server.key_pem.as_bytes()).unwrap();
    // The identifiers of the curves P-256 and P-192 differ only in their last byte.
    let other_curve = patched(key.secret_der(), b"\x3d\x03\x01\x07", b"\x3d\x03\x01\x01");
    for (name, text, words) in [
        ("server.pem", pem("CERTIFICATE", &as_version_1(&server)), "X.509 version 1"),
        ("server.key", pem("PRIVATE KEY", &other_curve), "P-256 or P-384"),
        ("server.key", pem("ENCRYPTED PRIVATE KEY", key.secret_der()), "openssl pkey"),
    ] {
        site.install(&server);
        site.file(name, &text);
        let error = Acceptor::new(&site.config(), None).unwrap_err().to_string();
        assert!(error.contains(name) && error.contains(words), "{error}");
    }
}

/// The log line on a refused client is the only place where an operator can learn the cause.
#[tokio::test]
async fn a_refused_client_certificate_is_explained() {
    let site = Site::new();
    let acceptor = Acceptor::new(&site.config(), None).unwrap();
    let (user, stranger) = (site.users.issue("orders", &[]).unwrap(), site.servers.issue("orders", &[]).unwrap());
    let der = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
    for (certificate, key_pem, words) in [
        (as_version_1(&user).into(), &user.key_pem, "X.509 version 1"),
        (der(&site.users.cert_pem()), &site.users.key_pem(), "basicConstraints=CA:FALSE"),
        (der(&stranger.cert_pem), &stranger.key_pem, "no trusted CA"),
    ] {
        let key = PrivateKeyDer::from_pem_slice(key_pem.as_bytes()).unwrap();
        let own = CertifiedKey::new(vec![certificate], provider().key_provider.load_private_key(key).unwrap());
        let mut client = site.client(&TLS13, None);
        client.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(own));
        let error = meet(&acceptor, client).await.err().unwrap().to_string();
        assert!(error.contains(words), "{error}");
    }
}
