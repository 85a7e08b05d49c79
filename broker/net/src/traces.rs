//! The spans that a node offers for export: sampled requests, elections, hand-overs and snapshots.
//!
//! They are `tracing` spans of the level `trace`, with the target [`TARGET`]. Without a subscriber
//! for that target, no span is created, and a request costs one atomic load.

use std::sync::atomic::{AtomicU64, Ordering};

use ledgermq_protocol::extension;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::request_code::RequestCode;
use tracing::Span;
use tracing::field::Empty;

pub use ledgermq_dledger::TRACES_TARGET as TARGET;

/// A request gets a span if a random 32-bit number is below this value.
static SAMPLED_BELOW: AtomicU64 = AtomicU64::new(0);

/// Sets the share of this process's requests that get a span, from 0 to 1. It starts at 0.
pub fn sample_requests(share: f64) {
    SAMPLED_BELOW.store((share * (1_u64 << 32) as f64) as u64, Ordering::Relaxed);
}

/// The span of a request, from its arrival to its response. Most requests have none.
#[derive(Debug)]
pub struct RequestSpan(Option<Box<Span>>);

impl RequestSpan {
    /// Starts a span if the request is drawn for the sample.
    pub fn draw(request: &RemotingCommand, client: std::net::SocketAddr) -> Self {
        let below = SAMPLED_BELOW.load(Ordering::Relaxed);
        if below == 0 || u64::from(rand::random::<u32>()) >= below {
            return Self(None);
        }
        let name = RequestCode::name(request.code).or_else(|| extension::code::name(request.code));
        Self(Some(Box::new(tracing::trace_span!(
            target: TARGET,
            parent: None,
            "request",
            otel.name = name.unwrap_or("UNKNOWN"),
            otel.kind = "server",
            client.address = %client.ip(),
            request.code = request.code,
            request.body_bytes = request.body.len() as i64,
            response.code = Empty,
        ))))
    }

    /// Records the code of the response.
    pub fn answered(&self, code: i32) {
        if let Some(span) = &self.0 {
            span.record("response.code", code);
        }
    }
}
