//! A second certificate, for the clients that reach a server by a public host name.

use super::*;

/// Issues the certificate `tls.external_cert`, and returns the config that has it.
fn with_external(site: &Site, public: &Authority, host: &str) -> TlsConfig {
    let issued = public.issue("public", &[host]).unwrap();
    let (cert, key) = (site.file("external.pem", &issued.cert_pem), site.file("external.key", &issued.key_pem));
    TlsConfig { external_cert: Some(cert), external_key: Some(key), ..site.config() }
}

/// Whether a client that trusts only `authority` accepts the server as `host`.
async fn is_accepted(acceptor: &Acceptor, authority: &Authority, host: &'static str) -> bool {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(authority.cert_pem().as_bytes()).unwrap()).unwrap();
    let builder = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions().unwrap();
    let connector = TlsConnector::from(Arc::new(builder.with_root_certificates(roots).with_no_client_auth()));
    let (near, far) = socket_pair().await;
    tokio::join!(acceptor.accept(far), connector.connect(ServerName::try_from(host).unwrap(), near)).1.is_ok()
}

#[tokio::test]
async fn a_client_gets_the_certificate_of_the_host_that_it_asks_for() {
    let (site, public) = (Site::new(), Authority::generate("public").unwrap());
    site.install(&site.servers.issue("server", &["127.0.0.1", "node.cluster.local"]).unwrap());
    let acceptor = Acceptor::new(&with_external(&site, &public, "*.mq.example.com"), None).unwrap();
    assert!(is_accepted(&acceptor, &public, "node-0.mq.example.com").await);
    assert!(is_accepted(&acceptor, &site.servers, "node.cluster.local").await);
    assert!(is_accepted(&acceptor, &site.servers, "127.0.0.1").await, "a client sends no SNI for an address");

    with_external(&site, &public, "renewed.example.com");
    acceptor.reload();
    assert!(is_accepted(&acceptor, &public, "renewed.example.com").await);
    assert!(!is_accepted(&acceptor, &public, "node-0.mq.example.com").await);
}

/// The alert on the expiry must cover the public certificate, which lasts only weeks.
#[test]
fn the_earlier_expiry_counts() {
    let site = Site::new();
    let config = with_external(&site, &site.servers, "mq.example.com");
    let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
    params.not_after = rcgen::date_time_ymd(2000, 1, 1);
    site.file("external.pem", &params.self_signed(&key).unwrap().pem());
    site.file("external.key", &key.serialize_pem());
    assert_eq!(Acceptor::new(&config, None).unwrap().certificate_expiry_seconds(), Some(946_684_800));
}

#[test]
fn an_incomplete_external_certificate_is_explained() {
    let site = Site::new();
    let config = with_external(&site, &site.servers, "mq.example.com");
    for (config, words) in [
        (TlsConfig { external_key: None, ..config.clone() }, "set both"),
        (TlsConfig { cert: None, key: None, ..config.clone() }, "tls.external_cert is set"),
        (TlsConfig { external_key: config.key.clone(), ..config.clone() }, "the key in tls.external_key"),
    ] {
        let error = Acceptor::new(&config, None).unwrap_err().to_string();
        assert!(error.contains(words), "{error}");
    }
}
