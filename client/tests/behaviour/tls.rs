//! TLS connections to fake servers behind a TLS proxy.
#![expect(deprecated, reason = "the client's default provider is ring")]

use std::sync::Arc;
use std::time::Duration;

use ledgermq_client::{Client, ConfigError, Message, ProducerConfig, Tls};
use rcgen::{CertifiedKey, KeyPair, generate_simple_self_signed};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{RootCertStore, ServerConfig};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use crate::fake::{Fake, Reply, Routes, SOON, config, stored};

/// Starts a TLS proxy for `addr`, and returns the proxy's address.
async fn secured(addr: String, identity: &CertifiedKey<KeyPair>) -> String {
    secured_for(addr, identity, WebPkiClientVerifier::no_client_auth()).await
}

/// Starts a TLS proxy like [`secured`], but `clients` decides which client certificates it accepts.
async fn secured_for(addr: String, identity: &CertifiedKey<KeyPair>, clients: Arc<dyn ClientCertVerifier>) -> String {
    let certificate = CertificateDer::clone(identity.cert.der());
    let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(identity.signing_key.serialize_der()));
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let config = config.with_client_cert_verifier(clients).with_single_cert(vec![certificate], key).unwrap();
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let secured = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        loop {
            let (socket, _) = listener.accept().await.unwrap();
            let (acceptor, addr) = (acceptor.clone(), addr.clone());
            tokio::spawn(async move {
                // The handshake fails if the client does not trust the certificate.
                let Ok(mut outside) = acceptor.accept(socket).await else { return };
                let mut inside = TcpStream::connect(addr).await.unwrap();
                let _ = tokio::io::copy_bidirectional(&mut outside, &mut inside).await;
            });
        }
    });
    secured
}

/// All traffic goes through TLS, including large frames, and never to an untrusted server.
#[tokio::test]
async fn everything_goes_through_tls_to_whom_is_trusted() {
    let identity = generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let broker = Fake::start(|request| Reply::Answer(stored(request, 0))).await;
    let routes = Routes::new(&secured(broker.addr.clone(), &identity).await, &[], true);
    let namesrv = crate::fake::namesrv(&routes).await;
    let mut config = config(&[&namesrv]).with_attempt_timeout(SOON).with_deadline(SOON);
    config.namesrvs = vec![secured(namesrv.addr.clone(), &identity).await];

    let trusting = config.clone().with_tls(Tls::trusting(identity.cert.pem()).unwrap());
    let client = Client::new(trusting).unwrap();
    let producer = client.producer(ProducerConfig::new("PG")).unwrap();
    producer.send(&Message::new("TopicTest", vec![b'x'; 3 << 20])).await.unwrap();
    assert_eq!(broker.requests()[0].body.len(), 3 << 20);

    let other = generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let strange = Tls::trusting(other.cert.pem()).unwrap();
    let misnamed = Tls::trusting(identity.cert.pem()).unwrap().with_server_name("broker.example").unwrap();
    for tls in [strange, misnamed] {
        let client = Client::new(config.clone().with_tls(tls).with_deadline(Duration::from_millis(300))).unwrap();
        let producer = client.producer(ProducerConfig::new("PG")).unwrap();
        let error = producer.send(&Message::new("TopicTest", "m")).await.unwrap_err();
        assert!(error.to_string().contains("certificate") && !error.outcome_unknown(), "{error}");
    }
    assert!(matches!(Tls::trusting("no certificate"), Err(ConfigError::Tls(_))));
    let useless = CryptoProvider { cipher_suites: Vec::new(), ..rustls::crypto::ring::default_provider() };
    assert!(Tls::trusting_with(useless, identity.cert.pem()).is_err(), "the given provider is not the one in use");
}

/// A server that requires a client certificate accepts a client that is configured with one, and
/// refuses a client without.
#[tokio::test]
async fn a_client_shows_its_certificate() {
    let [server, own] = ["127.0.0.1", "orders"].map(|name| generate_simple_self_signed([name.to_owned()]).unwrap());
    let mut roots = RootCertStore::empty();
    roots.add(own.cert.der().clone()).unwrap();
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let clients = WebPkiClientVerifier::builder_with_provider(roots.into(), provider).build().unwrap();
    let namesrv = crate::fake::namesrv(&Routes::new("127.0.0.1:1", &[], true)).await;
    let mut config = config(&[&namesrv]).with_attempts_max(1);
    config.namesrvs = vec![secured_for(namesrv.addr.clone(), &server, clients).await];

    let without = Tls::trusting(server.cert.pem()).unwrap();
    let with = |key: &KeyPair| without.clone().with_client_certificate(own.cert.pem(), key.serialize_pem());
    let admin = |tls| Client::new(config.clone().with_tls(tls)).unwrap().admin();
    admin(with(&own.signing_key).unwrap()).cluster().await.unwrap();
    admin(without.clone()).cluster().await.unwrap_err();
    assert!(matches!(with(&server.signing_key), Err(ConfigError::Tls(_))), "the key is another certificate's");
}

/// `openssl req -x509` marks a certificate as a CA, and other tools accept it. The error must say
/// in words why this client does not.
#[tokio::test]
async fn unusable_certificates_and_keys_are_explained() {
    let mut params = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let signing_key = KeyPair::generate().unwrap();
    let identity = CertifiedKey { cert: params.self_signed(&signing_key).unwrap(), signing_key };
    let other = generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let broker = Fake::start(|request| Reply::Answer(stored(request, 0))).await;
    let addr = secured(broker.addr.clone(), &identity).await;
    let tls = Tls::trusting(identity.cert.pem()).unwrap();
    let error = tls.connect(&addr, TcpStream::connect(&addr).await.unwrap()).await.err().unwrap();
    assert!(error.to_string().contains("basicConstraints=CA:FALSE"), "{error}");

    let unknown_type = "-----BEGIN PRIVATE KEY-----\nMAA=\n-----END PRIVATE KEY-----\n".to_owned();
    for (key, words) in [(unknown_type, "P-256"), (other.signing_key.serialize_pem(), "another key")] {
        let error = tls.clone().with_client_certificate(identity.cert.pem(), key).unwrap_err();
        assert!(error.to_string().contains(words), "{error}");
    }
}
