//! A small OpenTelemetry collector, which speaks gRPC and HTTP on one port.

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use anyhow::{Context, Result};
use bytes::Bytes;
use http::request::Parts;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use ledgermq_net::http::client::Socket;
use ledgermq_tests::cluster::{PATIENCE, await_that};
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::{KeyValue, any_value};
use opentelemetry_proto::tonic::metrics::v1::{metric, number_data_point};
use prost::Message;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::TcpStream;
use tokio::runtime::Runtime;
use tokio_rustls::TlsAcceptor;

/// A collector that answers until it is dropped.
pub(super) struct Collector {
    state: Arc<State>,
    _runtime: Runtime,
}

#[derive(Default)]
struct State {
    /// One line for each received series or span. It ends with the path and the header `tenant`.
    lines: Mutex<BTreeSet<String>>,
    /// The number of further HTTP requests that get the status 503.
    outages: AtomicUsize,
}

impl Collector {
    pub(super) fn start(listener: TcpListener, tls: Option<TlsAcceptor>) -> Collector {
        let (runtime, state) = (Runtime::new().unwrap(), Arc::<State>::default());
        listener.set_nonblocking(true).unwrap();
        let shared = Arc::clone(&state);
        runtime.spawn(async move {
            let listener = tokio::net::TcpListener::from_std(listener).unwrap();
            while let Ok((socket, _)) = listener.accept().await {
                tokio::spawn(Box::pin(serve(socket, tls.clone(), Arc::clone(&shared))));
            }
        });
        Collector { state, _runtime: runtime }
    }

    /// Makes the next HTTP requests fail, as behind a proxy during a restart.
    pub(super) fn fail_next(&self, requests: usize) {
        self.state.outages.store(requests, Ordering::Relaxed);
    }

    /// Whether one received line contains all these parts.
    pub(super) fn has(&self, parts: &[&str]) -> bool {
        self.state.lines.lock().unwrap().iter().any(|line| parts.iter().all(|part| line.contains(part)))
    }

    /// Waits until one received line contains all these parts.
    pub(super) fn gets(&self, parts: &[&str]) {
        await_that(&parts.join(" and "), PATIENCE, || Ok(self.has(parts))).unwrap();
    }
}

impl State {
    fn record(&self, head: &Parts, message: &[u8]) -> Result<()> {
        let lines = if head.uri.path().contains("metrics") {
            metric_lines(Message::decode(message)?)
        } else {
            span_lines(Message::decode(message)?)
        };
        let tenant = head.headers.get("tenant").map_or(Ok("none"), |value| value.to_str())?;
        let source = format!("path={} tenant={tenant} ", head.uri.path());
        self.lines.lock().unwrap().extend(lines.into_iter().map(|line| line + &source));
        Ok(())
    }
}

async fn serve(socket: TcpStream, tls: Option<TlsAcceptor>, state: Arc<State>) -> Result<()> {
    let (socket, is_grpc): (Box<dyn Socket>, bool) = match tls {
        Some(tls) => {
            let socket = tls.accept(socket).await?;
            // Real gRPC servers refuse a TLS client that does not ask for HTTP/2.
            let is_grpc = socket.get_ref().1.alpn_protocol() == Some(b"h2");
            (Box::new(socket), is_grpc)
        }
        None => {
            let mut socket = BufReader::new(socket);
            let is_grpc = socket.fill_buf().await?.starts_with(b"PRI");
            (Box::new(socket), is_grpc)
        }
    };
    if is_grpc { serve_grpc(socket, state).await } else { serve_http(socket, state).await }
}

async fn serve_grpc(socket: Box<dyn Socket>, state: Arc<State>) -> Result<()> {
    let mut connection = h2::server::handshake(socket).await?;
    while let Some((request, mut respond)) = connection.accept().await.transpose()? {
        let state = Arc::clone(&state);
        tokio::spawn(async move {
            let ((head, mut chunks), mut body) = (request.into_parts(), Vec::new());
            while let Some(chunk) = chunks.data().await.transpose()? {
                chunks.flow_control().release_capacity(chunk.len())?;
                body.extend(chunk);
            }
            // A gRPC message follows a flag and four bytes of length.
            state.record(&head, body.get(5..).context("no message")?)?;
            let head = http::Response::builder().header("content-type", "application/grpc").body(())?;
            let mut answer = respond.send_response(head, false)?;
            answer.send_data(Bytes::from_static(&[0; 5]), false)?;
            anyhow::Ok(answer.send_trailers([("grpc-status".parse().unwrap(), 0.into())].into_iter().collect())?)
        });
    }
    Ok(())
}

async fn serve_http(socket: Box<dyn Socket>, state: Arc<State>) -> Result<()> {
    let service = hyper::service::service_fn(move |request: http::Request<Incoming>| {
        let state = Arc::clone(&state);
        async move {
            let (head, body) = request.into_parts();
            let body = body.collect().await?.to_bytes();
            anyhow::ensure!(head.method == "POST" && head.headers["content-type"] == "application/x-protobuf");
            let is_down = state.outages.try_update(Ordering::Relaxed, Ordering::Relaxed, |n| n.checked_sub(1)).is_ok();
            if !is_down {
                state.record(&head, &body)?;
            }
            Ok(http::Response::builder().status(if is_down { 503 } else { 200 }).body(Full::<Bytes>::default())?)
        }
    });
    Ok(http1::Builder::new().serve_connection(TokioIo::new(socket), service).await?)
}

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
