//! The connection to the collector of one signal, over gRPC or HTTP, with or without TLS.
//!
//! The OpenTelemetry SDK's exporter cannot send metrics that were counted elsewhere. So both
//! signals use this connection, and follow the same variables.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::anyhow;
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{Method, StatusCode};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::collector::metrics::v1::metrics_service_client::MetricsServiceClient;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_client::TraceServiceClient;
use prost::Message;
use tokio::runtime::Handle;
use tonic::metadata::MetadataMap;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Extensions};

use super::settings::{Destination, Protocol};

/// The pauses before the repeats of an export. They bridge a collector's restart.
const RETRY_PAUSES: [Duration; 3] =
    [Duration::from_millis(100), Duration::from_millis(200), Duration::from_millis(400)];

/// Maximum number of bytes read from an HTTP response. A collector's response is nearly empty.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// The contents of one request.
pub(super) enum Batch {
    Metrics(ExportMetricsServiceRequest),
    Spans(ExportTraceServiceRequest),
}

/// The collector of one signal. It connects at the first export, and again after each failure.
pub(super) struct Collector {
    to: Destination,
    transport: Transport,
    /// Runs the exports, so that they take no time from the threads that serve clients.
    runtime: Handle,
    is_failing: AtomicBool,
}

enum Transport {
    Grpc(Channel),
    Http(Box<Client<HttpsConnector<HttpConnector>, Full<Bytes>>>),
}

/// Why one attempt failed.
struct Failure {
    reason: anyhow::Error,
    /// Whether the collector could not be reached, so that another attempt may succeed.
    is_transient: bool,
}

impl Collector {
    pub(super) fn new(to: Destination, runtime: &Handle) -> Arc<Collector> {
        let _entered = runtime.enter();
        let connector = |tls| HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http();
        let transport = match to.protocol {
            Protocol::Grpc => {
                let endpoint = Endpoint::from(to.url.clone()).connect_timeout(to.timeout);
                Transport::Grpc(endpoint.connect_with_connector_lazy(connector(to.tls.clone()).enable_http2().build()))
            }
            Protocol::HttpProtobuf => {
                let connector = connector(to.tls.clone()).enable_http1().build();
                Transport::Http(Box::new(Client::builder(TokioExecutor::new()).build(connector)))
            }
        };
        Arc::new(Collector { to, transport, runtime: runtime.clone(), is_failing: AtomicBool::new(false) })
    }

    /// Sends a batch within the timeout, and returns whether the collector took it. The start and
    /// the end of an outage are logged. The caller needs no tokio runtime.
    pub(super) async fn export(self: &Arc<Self>, batch: Batch) -> bool {
        let collector = Arc::clone(self);
        let task = self.runtime.spawn(async move {
            let timeout = collector.to.timeout;
            let sent = tokio::time::timeout(timeout, Box::pin(collector.send_with_retries(&batch))).await;
            sent.unwrap_or_else(|_| Err(anyhow!("no answer within {timeout:?}")))
        });
        // The task is cancelled only when the process ends.
        let Ok(sent) = task.await else { return false };
        let Destination { signal, variable, .. } = &self.to;
        match (&sent, self.is_failing.swap(sent.is_err(), Ordering::Relaxed)) {
            (Err(reason), false) => {
                tracing::warn!(
                    reason = format!("{reason:#}"),
                    "cannot export {signal}: check the collector at {variable}"
                );
            }
            (Ok(()), true) => tracing::info!("the export of {signal} works again"),
            _ => {}
        }
        sent.is_ok()
    }

    async fn send_with_retries(&self, batch: &Batch) -> anyhow::Result<()> {
        let mut pauses = RETRY_PAUSES.into_iter();
        loop {
            let sent = match &self.transport {
                Transport::Grpc(channel) => self.call(channel.clone(), batch).await,
                Transport::Http(client) => self.post(client, batch).await,
            };
            match (sent, pauses.next()) {
                (Err(Failure { is_transient: true, .. }), Some(pause)) => tokio::time::sleep(pause).await,
                (sent, _) => return sent.map_err(|failure| failure.reason),
            }
        }
    }

    async fn call(&self, channel: Channel, batch: &Batch) -> Result<(), Failure> {
        let headers = MetadataMap::from_headers(self.to.headers.clone());
        let request = tonic::Request::from_parts(headers, Extensions::new(), ());
        let answer = match batch {
            Batch::Metrics(it) => {
                MetricsServiceClient::new(channel).export(request.map(|()| it.clone())).await.map(drop)
            }
            Batch::Spans(it) => TraceServiceClient::new(channel).export(request.map(|()| it.clone())).await.map(drop),
        };
        answer.map_err(|status| Failure {
            is_transient: matches!(
                status.code(),
                Code::Unavailable | Code::Cancelled | Code::Aborted | Code::DeadlineExceeded
            ),
            reason: anyhow!("{:?}: {}", status.code(), status.message()),
        })
    }

    async fn post(
        &self,
        client: &Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
        batch: &Batch,
    ) -> Result<(), Failure> {
        let mut request = hyper::Request::new(Full::from(match batch {
            Batch::Metrics(it) => it.encode_to_vec(),
            Batch::Spans(it) => it.encode_to_vec(),
        }));
        *request.method_mut() = Method::POST;
        *request.uri_mut() = self.to.url.clone();
        *request.headers_mut() = self.to.headers.clone();
        request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/x-protobuf"));
        let response = client.request(request).await;
        let (head, body) = response.map_err(|error| Failure { reason: error.into(), is_transient: true })?.into_parts();
        // Read the body, so that the connection can carry the next export. The status alone counts.
        let _ = Limited::new(body, RESPONSE_BYTES_MAX).collect().await;
        if head.status.is_success() {
            return Ok(());
        }
        let outages = [StatusCode::BAD_GATEWAY, StatusCode::SERVICE_UNAVAILABLE, StatusCode::GATEWAY_TIMEOUT];
        Err(Failure { reason: anyhow!("HTTP status {}", head.status), is_transient: outages.contains(&head.status) })
    }
}
