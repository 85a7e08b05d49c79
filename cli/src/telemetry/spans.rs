//! Passes the SDK's batches of finished spans to a collector.

use std::fmt;
use std::sync::Arc;

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::transform::common::tonic::ResourceAttributesWithSchema;
use opentelemetry_proto::transform::trace::tonic::group_spans_by_resource_and_scope;
use opentelemetry_sdk::error::{OTelSdkError, OTelSdkResult};
use opentelemetry_sdk::trace::{SpanData, SpanExporter};

use super::collector::{Batch, Collector};

/// The exporter of one process's spans.
pub(super) struct Exporter {
    pub(super) collector: Arc<Collector>,
    /// The attributes that describe the process.
    pub(super) resource: ResourceAttributesWithSchema,
}

impl SpanExporter for Exporter {
    async fn export(&self, spans: Vec<SpanData>) -> OTelSdkResult {
        let resource_spans = group_spans_by_resource_and_scope(spans, &self.resource);
        let is_sent = self.collector.export(Batch::Spans(ExportTraceServiceRequest { resource_spans })).await;
        if is_sent { Ok(()) } else { Err(OTelSdkError::InternalFailure("the collector took no spans".into())) }
    }
}

impl fmt::Debug for Exporter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Exporter").finish_non_exhaustive()
    }
}
