//! Prometheus metrics of the gRPC port.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use ledgermq_grpc::pb::Code;
use parking_lot::Mutex;

use super::rpc::{RPCS, Rpc};

/// The metric label for a call that was cancelled, or whose connection closed, before the response.
pub(super) const CANCELLED: &str = "CANCELLED";

/// The counters of a node's gRPC port.
#[derive(Debug)]
pub struct Metrics {
    /// The number of calls by method and outcome.
    calls: Mutex<BTreeMap<(&'static str, &'static str), u64>>,
    pub(super) connections: AtomicUsize,
    pub(super) open_calls: AtomicUsize,
}

impl Default for Metrics {
    fn default() -> Self {
        let calls = RPCS.iter().map(|rpc| ((rpc.name, Code::Ok.as_str_name()), 0)).collect();
        Self { calls: Mutex::new(calls), connections: AtomicUsize::new(0), open_calls: AtomicUsize::new(0) }
    }
}

impl Metrics {
    /// Counts a call. `outcome` is the name of a code, or [`CANCELLED`].
    pub(super) fn count(&self, rpc: &Rpc, outcome: &'static str) {
        *self.calls.lock().entry((rpc.name, outcome)).or_default() += 1;
    }

    /// Adds the metrics of the gRPC port.
    pub fn add(&self, metrics: &mut ledgermq_net::metrics::Metrics) {
        let help = "Number of gRPC calls that clients have made to this node, by method (label call) and RocketMQ \
            status code (label code). The code CANCELLED means that the client left before the response.";
        let family = metrics.add("ledgermq_grpc_calls_total", help);
        let calls = self.calls.lock().clone();
        for ((call, code), count) in calls {
            family.put(&[("call", call), ("code", code)], count);
        }
        for (name, help, gauge) in [
            (
                "ledgermq_grpc_connections",
                "Number of open connections to this node's gRPC port. They count towards limits.connections_max.",
                &self.connections,
            ),
            (
                "ledgermq_grpc_open_calls",
                "Number of gRPC calls that are open on this node, including long polls and telemetry streams.",
                &self.open_calls,
            ),
        ] {
            metrics.add_single(name, help, gauge.load(Relaxed));
        }
    }
}

/// Guard that adds one to a gauge until it is dropped.
pub(super) struct Counted<'a>(&'a AtomicUsize);

impl<'a> Counted<'a> {
    pub(super) fn new(gauge: &'a AtomicUsize) -> Self {
        gauge.fetch_add(1, Relaxed);
        Self(gauge)
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}
