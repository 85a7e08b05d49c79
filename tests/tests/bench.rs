//! Tests `ledgermq bench` against real processes. Its counts must match the brokers'; otherwise its
//! results are meaningless.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use ledgermq_tests::cluster::{Cluster, PATIENCE, await_that};
use ledgermq_tests::program;
use ledgermq_tests::wire::{Connection, code};
use serde_json::Value;

const QUEUES: i64 = 4;

/// Returns the total number of messages in a topic's queues, according to the leaders.
fn stored(cluster: &Cluster, topic: &str) -> Result<i64> {
    let mut sum = 0;
    for broker in cluster.brokers()? {
        let mut connection = Connection::open(&cluster.await_leading(&broker)?)?;
        for queue in 0..QUEUES {
            let fields = [("topic", topic.to_owned()), ("queueId", queue.to_string())];
            sum += connection.call(code::MAX_OFFSET, &fields, &[])?.success("max offset")?.number("offset")?;
        }
    }
    Ok(sum)
}

fn bench(cluster: &Cluster, args: &[&str]) -> Result<Value> {
    let mut command = Command::new(program::ledgermq()?);
    command.arg("bench").args(args).arg("--json").arg("--dir").arg(cluster.dir());
    let output = program::run(&mut command)?;
    serde_json::from_slice(&output.stdout).context("the report is not JSON")
}

/// A bench over gRPC must report as many acknowledged messages as the brokers have stored, and must
/// receive every message.
#[test]
fn a_bench_over_grpc_counts_what_the_brokers_hold() {
    let cluster = Cluster::start().unwrap();
    let queues = QUEUES.to_string();
    let run = |words: &[&str]| {
        let common = ["--grpc", "--topic", "counted", "--queues", &queues, "--no-limits"];
        let report = bench(&cluster, &[words, &common].concat()).unwrap();
        assert_eq!(report["protocol"], "gRPC", "{report}");
        report["rows"].as_array().unwrap().last().unwrap()["totals"]["acknowledged"].as_i64().unwrap()
    };
    let sent: i64 =
        ["1", "32"].map(|batch| run(&["produce", "--count", "320", "--warm-up", "0", "--batch", batch])).iter().sum();
    await_that("all sends are applied", PATIENCE, || Ok(stored(&cluster, "counted")? >= sent)).unwrap();
    assert_eq!(run(&["consume", "--runs", "1"]), stored(&cluster, "counted").unwrap());
    // The exit status confirms that every acknowledged message has reached a reader.
    assert!(run(&["end-to-end", "--rate", "100", "--warm-up", "0", "--duration", "1"]) > 0);
    assert!(cluster.total("ledgermq_grpc_calls_total{call=\"AckMessage\"").unwrap() >= 640);
}

/// A figure "through a follower" must not come from the first member of the route.
#[test]
fn a_bench_via_a_follower_sends_to_the_second_member() {
    let cluster =
        Cluster::builder().groups(1, "node 2 is the second member only in the route of broker-a").start().unwrap();
    let load = ["produce", "--grpc", "--via-follower", "--count", "100", "--warm-up", "0", "--no-limits"];
    bench(&cluster, &load).unwrap();
    let sends = || cluster.sum(2, "ledgermq_grpc_calls_total{call=\"SendMessage\"");
    await_that("node 2 has counted the sends", PATIENCE, || Ok(sends()? >= 100)).unwrap();
}

/// The counts that a bench reports as sent and read must match what the brokers hold.
/// docs/performance.md relies on this.
#[test]
#[ignore = "release: runs benchmarks"]
fn the_counts_of_a_bench_are_those_of_the_brokers() {
    let cluster = Cluster::legacy(&[]).alone().start().unwrap();
    let queues = QUEUES.to_string();
    let mut sent = 0;
    for (batch, count) in [("1", 20_000), ("32", 200_000)] {
        let count_arg = count.to_string();
        let report = bench(
            &cluster,
            &[
                "produce",
                "--topic",
                "counted",
                "--queues",
                &queues,
                "--count",
                &count_arg,
                "--warm-up",
                "0.2",
                "--in-flight",
                "16",
                "--connections",
                "2",
                "--batch",
                batch,
                "--no-limits",
            ],
        )
        .unwrap();
        let row = &report["rows"][0];
        let (window, totals) = (&row["windows"][0], &row["totals"]);
        assert_eq!((&totals["failed"], &totals["unknown"]), (&0.into(), &0.into()), "{report}");
        let acknowledged = totals["acknowledged"].as_i64().unwrap();
        // Sends in flight at the end of the warm-up are acknowledged in the measured window, so the
        // window may hold more than `count` sends.
        assert!(acknowledged - totals["warm_up"].as_i64().unwrap() >= count, "{report}");
        assert_eq!(
            window["messages"].as_i64().unwrap() + totals["warm_up"].as_i64().unwrap(),
            acknowledged,
            "{report}"
        );
        assert!(window["latency"]["p50_us"].as_u64().unwrap() > 0, "{report}");
        // Check that the servers' written log bytes and syncs cover the messages of the measured
        // window. Sends in flight at its start were partly written before it, but they are a small
        // share.
        let servers = &window["servers"];
        assert!(servers["log_bytes_per_message"].as_f64().unwrap() > 512.0, "{report}");
        assert!(servers["syncs_per_message"].as_f64().unwrap() > 0.0, "{report}");
        sent += acknowledged;
        assert_eq!(stored(&cluster, "counted").unwrap(), sent, "{report}");
    }
    let report = bench(&cluster, &["consume", "--topic", "counted", "--runs", "1", "--no-limits"]).unwrap();
    assert_eq!(report["rows"][0]["windows"][0]["messages"].as_i64(), Some(sent), "{report}");

    let report = bench(
        &cluster,
        &["end-to-end", "--rate", "400", "--warm-up", "0.2", "--duration", "1", "--queues", &queues, "--no-limits"],
    )
    .unwrap();
    let (send, read) = (&report["rows"][0], &report["rows"][1]);
    assert_eq!(send["totals"]["acknowledged"], read["totals"]["acknowledged"], "{report}");
    let calls = send["windows"][0]["messages"].as_i64().unwrap();
    // Allow the number of sends to deviate from the requested rate: a stall at either edge of the
    // measured window shifts sends into or out of it.
    let off_max = cluster.stretch(Duration::from_millis(250)).as_secs_f64() * 400.0;
    assert!(calls.abs_diff(400) as f64 <= off_max, "400 messages a second were asked for: {report}");

    let fan_out = ["end-to-end", "--consumer-groups", "3", "--warm-up", "0", "--duration", "0.5", "--no-limits"];
    let report = bench(&cluster, &fan_out).unwrap();
    let [sends, deliveries] = [0, 1].map(|row| report["rows"][row]["totals"]["acknowledged"].as_u64().unwrap());
    assert!(sends > 0 && deliveries == 3 * sends, "{report}");

    // The delay benchmark succeeds only if each message arrived once and none early, so its exit
    // status is the check.
    let report = bench(
        &cluster,
        &[
            "delay",
            "--messages",
            "2000",
            "--due-ms",
            "3000",
            "--spread-ms",
            "1000",
            "--topic",
            "delayed",
            "--queues",
            &queues,
        ],
    )
    .unwrap();
    assert_eq!((&report["early"], &report["lost"], &report["failed"]), (&0.into(), &0.into(), &0.into()), "{report}");
    assert!(report["waiting"].as_i64().unwrap() > 0, "{report}");
    assert_eq!(stored(&cluster, "delayed").unwrap(), 2_000, "{report}");
}
