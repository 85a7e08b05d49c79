//! The export to OpenTelemetry, against a small collector.

use std::collections::BTreeSet;
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use ledgermq_tests::cluster::{Cluster, PATIENCE, await_that};
use ledgermq_tests::program;
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::{KeyValue, any_value};
use opentelemetry_proto::tonic::metrics::v1::{metric, number_data_point};
use prost::Message;

use super::produce;

/// Everything that the collector has received, as one line for each series or span.
type Received = Arc<Mutex<BTreeSet<String>>>;

fn words(attributes: &[KeyValue]) -> String {
    let word = |pair: &KeyValue| match pair.value.as_ref().and_then(|it| it.value.as_ref()) {
        Some(any_value::Value::StringValue(text)) => format!(" {}={text}", pair.key),
        Some(any_value::Value::IntValue(number)) => format!(" {}={number}", pair.key),
        other => format!(" {}={other:?}", pair.key),
    };
    attributes.iter().map(word).collect()
}

fn metric_lines(request: ExportMetricsServiceRequest) -> Vec<String> {
    let mut lines = Vec::new();
    for of_process in request.resource_metrics {
        let process = words(&of_process.resource.unwrap().attributes);
        for metric in of_process.scope_metrics.into_iter().flat_map(|scope| scope.metrics) {
            let (kind, points) = match metric.data.unwrap() {
                metric::Data::Gauge(gauge) => ("gauge", gauge.data_points),
                metric::Data::Sum(sum) => ("sum", sum.data_points),
                metric::Data::Histogram(histogram) => {
                    let filled = histogram.data_points.iter().filter(|point| point.count > 0);
                    let whole = filled.filter(|point| point.bucket_counts.iter().sum::<u64>() == point.count);
                    lines.extend(whole.map(|_| format!("histogram {} {}{process} ", metric.name, metric.unit)));
                    continue;
                }
                other => panic!("{other:?}"),
            };
            for point in points {
                let Some(number_data_point::Value::AsDouble(value)) = point.value else { panic!("{point:?}") };
                lines.push(format!("{kind} {} {value}{}{process} ", metric.name, words(&point.attributes)));
            }
        }
    }
    lines
}

fn span_lines(request: ExportTraceServiceRequest) -> Vec<String> {
    let spans = request.resource_spans.into_iter().flat_map(|it| it.scope_spans).flat_map(|it| it.spans);
    spans.map(|span| format!("span {}{} ", span.name, words(&span.attributes))).collect()
}

/// Answers the exports on one connection. An export without the configured header is ignored.
async fn serve(socket: tokio::net::TcpStream, received: Received) -> Result<(), h2::Error> {
    let mut connection = h2::server::handshake(socket).await?;
    while let Some((mut request, mut respond)) = connection.accept().await.transpose()? {
        let received = Arc::clone(&received);
        tokio::spawn(async move {
            let mut body = Vec::new();
            while let Some(chunk) = request.body_mut().data().await.transpose()? {
                request.body_mut().flow_control().release_capacity(chunk.len())?;
                body.extend(chunk);
            }
            // A gRPC message follows a flag and four bytes of length.
            let lines = if request.uri().path().contains("MetricsService") {
                metric_lines(Message::decode(&body[5..]).unwrap())
            } else {
                span_lines(Message::decode(&body[5..]).unwrap())
            };
            if request.headers().get("tenant").is_some_and(|tenant| tenant == "a b") {
                received.lock().unwrap().extend(lines);
            }
            let head = http::Response::builder().header("content-type", "application/grpc").body(()).unwrap();
            let mut answer = respond.send_response(head, false)?;
            answer.send_data(Bytes::from_static(&[0; 5]), false)?;
            answer.send_trailers([("grpc-status".parse().unwrap(), 0.into())].into_iter().collect())
        });
    }
    Ok(())
}

/// Starts to answer on `listener`, until the returned runtime is dropped.
fn collect(listener: TcpListener, received: &Received) -> tokio::runtime::Runtime {
    let (runtime, received) = (tokio::runtime::Runtime::new().unwrap(), Arc::clone(received));
    listener.set_nonblocking(true).unwrap();
    runtime.spawn(async move {
        let listener = tokio::net::TcpListener::from_std(listener).unwrap();
        while let Ok((socket, _)) = listener.accept().await {
            tokio::spawn(serve(socket, Arc::clone(&received)));
        }
    });
    runtime
}

fn exporting_to(collector: SocketAddr) -> Cluster {
    let endpoint = format!("http://{collector}");
    Cluster::start_with_variables(&["--groups", "1"], |_| {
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

    let received = Received::default();
    let collector = collect(listener, &received);
    let has = |parts: &[&str]| received.lock().unwrap().iter().any(|line| parts.iter().all(|it| line.contains(it)));
    let gets = |parts: &[&str]| await_that(&parts.join(" and "), PATIENCE, || Ok(has(parts))).unwrap();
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
