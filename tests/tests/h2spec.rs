//! Runs h2spec, a conformance suite for HTTP/2 servers, against the gRPC port of a node.

use std::net::SocketAddr;

use ledgermq_tests::cluster::{Cluster, report};
use ledgermq_tests::{go, program};

/// The method that all cases call.
///
/// h2spec makes no gRPC calls, so the node answers each case as soon as it has the headers. For any
/// other method, the node then resets the stream, and must ignore later frames of that stream. Six
/// cases would pass only when their faulty frame arrives in the same read as the headers. A
/// telemetry stream stays open after its response, so the node checks every frame.
const PATH: &str = "/apache.rocketmq.v2.MessagingService/Telemetry";

/// Number of cases in the pinned release of h2spec.
const CASES: usize = 146;

/// The cases that the node does not pass on purpose. docs/internals/http2.md lists them too.
const EXCLUDED: [&str; 1] = [
    // Enlarges HPACK's dynamic table after the node has turned it off. The node tolerates the 4 KiB
    // with which every connection starts. A refusal could lock out a client that earlier releases
    // serve.
    "hpack/6.3/1",
];

#[test]
#[ignore = "release: builds h2spec, and waits for the timeout of an excluded case"]
fn the_grpc_port_passes_h2spec() {
    let cluster = Cluster::legacy(&["--nodes", "1"]).start().unwrap();
    let address: SocketAddr = cluster.leader().unwrap().grpc.unwrap().parse().unwrap();
    for tls in ["-tls=false", "-tls=true"] {
        let mut h2spec = go::h2spec().unwrap();
        h2spec.args(["-port", &address.port().to_string(), "-path", PATH, tls]);
        let results = String::from_utf8(program::run(&mut h2spec).unwrap().stdout).unwrap();
        assert_eq!(results.lines().count(), CASES, "{results}");
        // A skipped case has checked nothing, so it counts as failed.
        let failures: Vec<_> = results.lines().filter(|line| !line.ends_with("\tpassed")).collect();
        let failed: Vec<_> = failures.iter().map(|line| line.split_once('\t').unwrap().0).collect();
        assert_eq!(failed, EXCLUDED, "with {tls}:\n{}", failures.join("\n"));
        report(&format!("drill: h2spec {tls} passes {} of {CASES} cases", CASES - failed.len()));
    }
}
