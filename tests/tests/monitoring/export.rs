//! The export to OpenTelemetry, against a small collector.

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;

use ledgermq_security::tls::Authority;
use ledgermq_tests::cluster::{Cluster, PATIENCE, await_that};
use ledgermq_tests::program;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use tokio_rustls::TlsAcceptor;

use super::collector::Collector;
use super::produce;

const METRICS_BY_GRPC: &str = "path=/opentelemetry.proto.collector.metrics.v1.MetricsService/Export ";

fn exporting_to(collector: SocketAddr) -> Cluster {
    let endpoint = format!("http://{collector}");
    Cluster::builder()
        .variables(|_| {
            [
                ("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint.as_str()),
                ("OTEL_EXPORTER_OTLP_HEADERS", "tenant=a%20b"),
                ("OTEL_EXPORTER_OTLP_TIMEOUT", "2000"),
                ("OTEL_RESOURCE_ATTRIBUTES", "cluster=test"),
                ("OTEL_METRIC_EXPORT_INTERVAL", "500"),
                ("OTEL_BSP_SCHEDULE_DELAY", "200"),
                ("OTEL_TRACES_SAMPLER_ARG", "1"),
            ]
            .map(|(name, value)| (name, value.to_owned()))
            .into()
        })
        .start()
        .unwrap()
}

/// A collector that hangs must not disturb the cluster. Once it answers, it must get the metrics of
/// both kinds of server, and the spans of requests, hand-overs and elections.
#[test]
fn a_collector_gets_metrics_and_spans_and_may_hang() {
    // The port accepts connections, but nothing answers on them yet.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut cluster = exporting_to(listener.local_addr().unwrap());
    let warns = || Ok(cluster.log(1)?.contains("cannot export metrics"));
    await_that("the node warns of the collector", PATIENCE, warns).unwrap();
    produce(&cluster, "Orders");
    assert_eq!(cluster.log(1).unwrap().matches("cannot export metrics").count(), 1, "one warning for one outage");

    let collector = Collector::start(listener, None);
    let has = |parts: &[&str]| collector.has(&[parts, &[" tenant=a b "]].concat());
    let gets = |parts: &[&str]| collector.gets(&[parts, &[" tenant=a b "]].concat());
    let (node, namesrv) = (" service.name=ledgermq ", " service.name=ledgermq-namesrv ");
    gets(&["sum ledgermq_topic_stored_messages_total 1 broker_name=broker-a topic=Orders", node, " cluster=test "]);
    gets(&["histogram ledgermq_fdatasync_seconds s", node]);
    gets(&["gauge ledgermq_namesrv_members 3 broker_name=broker-a", namesrv]);
    assert!(!has(&["microseconds"]), "superseded names are not exported");

    // Spans are lost while an export fails, so repeat each event until its span arrives.
    let repeat = |event: &dyn Fn(), spans: &[&[&str]]| {
        let arrived = || spans.iter().all(|parts| has(parts));
        let happen = || {
            event();
            Ok(await_that("the spans", PATIENCE / 20, || Ok(arrived())).is_ok())
        };
        await_that(&format!("{spans:?}"), PATIENCE, happen).unwrap();
    };
    repeat(
        &|| produce(&cluster, "Orders"),
        &[&["span SEND_MESSAGE", " response.code=0 ", " client.address=127.0.0.1 "]],
    );
    let transfer = || drop(program::output(&mut cluster.admin(&["raft", "transfer", "-g", "broker-a"]).unwrap()));
    repeat(&transfer, &[&["span hand-over", " broker_name=broker-a "], &["span election", " reason=handed_over "]]);

    drop(collector);
    cluster.stop().unwrap();
}

/// Starts a collector, and returns it with its URL.
fn collector(tls: Option<TlsAcceptor>) -> (Collector, String) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("{}://{}", if tls.is_some() { "https" } else { "http" }, listener.local_addr().unwrap());
    (Collector::start(listener, tls), url)
}

/// Starts one node with these variables. Each start has an election, and therefore a span.
fn node_with(variables: &[(&'static str, &str)]) -> Cluster {
    let quick = [("OTEL_METRIC_EXPORT_INTERVAL", "500"), ("OTEL_BSP_SCHEDULE_DELAY", "200")];
    let all = |_| quick.iter().chain(variables).map(|(name, value)| (*name, (*value).to_owned())).collect();
    Cluster::builder()
        .nodes(1, "the tests wait for the exports and the log of the same node")
        .variables(all)
        .start()
        .unwrap()
}

fn await_log(cluster: &Cluster, words: &str) {
    await_that(words, PATIENCE, || Ok(cluster.log(1)?.contains(words))).unwrap();
}

/// An address for one signal must turn on only that signal. The signal's own headers must win.
#[test]
fn one_signal_can_be_exported_alone() {
    let (collector, url) = collector(None);
    let mut cluster = node_with(&[
        ("OTEL_EXPORTER_OTLP_METRICS_ENDPOINT", &url),
        ("OTEL_EXPORTER_OTLP_HEADERS", "tenant=general"),
        ("OTEL_EXPORTER_OTLP_METRICS_HEADERS", "tenant=own"),
    ]);
    collector.gets(&[METRICS_BY_GRPC, " tenant=own "]);
    // A node that stops sends its last spans.
    cluster.stop().unwrap();
    assert!(!collector.has(&["span "]) && !collector.has(&["tenant=general"]));
}

/// `always_off` must stop all spans, also those of elections, and must keep the metrics.
#[test]
fn the_sampler_can_turn_spans_off() {
    let (collector, url) = collector(None);
    let mut cluster = node_with(&[
        ("OTEL_EXPORTER_OTLP_ENDPOINT", &url),
        ("OTEL_TRACES_SAMPLER", "always_off"),
        ("OTEL_TRACES_SAMPLER_ARG", "1"),
    ]);
    produce(&cluster, "Orders");
    collector.gets(&[METRICS_BY_GRPC]);
    cluster.stop().unwrap();
    assert!(!collector.has(&["span "]));
}

/// The settings of another program's sampler must cause a warning, and cost neither signal.
#[test]
fn a_bad_value_is_logged_and_ignored() {
    let (collector, url) = collector(None);
    let cluster = node_with(&[
        ("OTEL_EXPORTER_OTLP_ENDPOINT", &url),
        ("OTEL_TRACES_SAMPLER", "jaeger_remote"),
        ("OTEL_TRACES_SAMPLER_ARG", "pollingIntervalMs=5000,initialSamplingRate=0.25"),
    ]);
    await_log(&cluster, "OTEL_TRACES_SAMPLER_ARG is ignored");
    collector.gets(&[METRICS_BY_GRPC]);
    collector.gets(&["span election"]);
}

/// Both signals must arrive over HTTP, below the path of the address. A short outage must not cost
/// a span.
#[test]
fn both_signals_travel_over_http() {
    let ((metrics, general), (spans, own)) = (collector(None), collector(None));
    spans.fail_next(2);
    let _cluster = node_with(&[
        ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf"),
        ("OTEL_EXPORTER_OTLP_ENDPOINT", &format!("{general}/otlp")),
        ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", &format!("{own}/spans")),
        ("OTEL_EXPORTER_OTLP_HEADERS", "tenant=a"),
    ]);
    metrics.gets(&["gauge ledgermq_commit_index", " path=/otlp/v1/metrics tenant=a "]);
    spans.gets(&["span election", " path=/spans tenant=a "]);
}

/// Returns the TLS of a collector that demands a client certificate of this CA.
#[expect(deprecated, reason = "the tests have only one cryptography provider")]
fn mutual_tls(ca: &Authority) -> TlsAcceptor {
    let certificate = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
    let (own, mut roots) = (ca.issue("collector", &["127.0.0.1"]).unwrap(), rustls::RootCertStore::empty());
    roots.add(certificate(&ca.cert_pem())).unwrap();
    let clients = WebPkiClientVerifier::builder(roots.into()).build().unwrap();
    let key = PrivateKeyDer::from_pem_slice(own.key_pem.as_bytes()).unwrap();
    let builder = rustls::ServerConfig::builder().with_client_cert_verifier(clients);
    let mut config = builder.with_single_cert(vec![certificate(&own.cert_pem)], key).unwrap();
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Arc::new(config).into()
}

/// Both protocols must work over TLS, with a named CA and with the system's CAs. A collector of
/// another CA must get nothing.
#[test]
fn only_a_trusted_collector_gets_exports_over_tls() {
    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str, pem: &str| {
        std::fs::write(dir.path().join(name), pem).unwrap();
        dir.path().join(name).display().to_string()
    };
    let [ca, stranger] = ["ca", "stranger"].map(|name| Authority::generate(name).unwrap());
    let node = ca.issue("node", &["127.0.0.1"]).unwrap();
    let (certificate, key) = (file("node.pem", &node.cert_pem), file("node.key", &node.key_pem));
    for (trusted, is_right) in
        [(file("ca.pem", &ca.cert_pem()), true), (file("other.pem", &stranger.cert_pem()), false)]
    {
        let (collector, url) = collector(Some(mutual_tls(&ca)));
        let cluster = node_with(&[
            ("OTEL_EXPORTER_OTLP_ENDPOINT", &url),
            ("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "http/protobuf"),
            ("OTEL_EXPORTER_OTLP_METRICS_CERTIFICATE", &trusted),
            ("SSL_CERT_FILE", &trusted),
            ("OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE", &certificate),
            ("OTEL_EXPORTER_OTLP_CLIENT_KEY", &key),
        ]);
        if is_right {
            collector.gets(&[METRICS_BY_GRPC]);
            collector.gets(&["span election", " path=/v1/traces "]);
        } else {
            await_log(&cluster, "cannot export metrics");
            await_log(&cluster, "cannot export traces");
            assert_eq!(cluster.log(1).unwrap().matches("invalid peer certificate").count(), 2);
            assert!(!collector.has(&[]));
        }
    }
}
