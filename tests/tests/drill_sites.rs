//! Runs the drills for two sites on the cluster of `ledgermq dev --sites 2`.

use ledgermq_tests::checker::BROKEN_PROMISE;
use ledgermq_tests::cluster::{Cluster, report};
use ledgermq_tests::program;
use serde_json::Value;

fn start() -> Cluster {
    Cluster::builder().options(&["--sites", "2"]).alone().start().unwrap()
}

/// Runs a drill that must be green, and returns its report.
fn drill(cluster: &Cluster, name: &str) -> Value {
    let mut command = program::tied(&program::ledgermq().unwrap()).unwrap();
    command.args(["drill", name, "--json", "--rate", "200", "--queues", "2", "--keys", "12"]);
    let output = program::output(command.arg("--dir").arg(cluster.dir())).unwrap();
    let words = program::words(&output);
    let result: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("no report: {words}"));
    assert!(result["anomalies"].as_object().unwrap().is_empty(), "{BROKEN_PROMISE}: {words}");
    assert!(output.status.success(), "{words}");
    result
}

/// Checks that `site` is active, and that `admin site` has nothing to warn about.
fn check_active(cluster: &Cluster, site: &str) {
    let mut command = cluster.command().unwrap();
    let output = program::output(command.args(["admin", "site", "--json", "-n", cluster.namesrv()])).unwrap();
    let words = program::words(&output);
    let sites: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("no JSON: {words}"));
    assert!(sites["active"] == site && sites["findings"].as_array().unwrap().is_empty(), "{words}");
    let is_whole = |group: &Value| group["voters"].as_array().unwrap().len() == 3 && group["lag_ms"].is_u64();
    assert_eq!(sites["groups"].as_array().unwrap().iter().filter(|group| is_whole(group)).count(), 3, "{words}");
}

#[test]
#[ignore = "drill: six nodes and two switches, for a minute"]
fn a_switch_and_the_way_back_lose_nothing() {
    let cluster = start();
    check_active(&cluster, "a");
    let result = drill(&cluster, "switch");
    check_active(&cluster, "a");
    let pauses = Vec::from_iter(
        result["faults"].as_array().unwrap().iter().map(|it| format!("{:.0}", it["silence_ms"].as_f64().unwrap())),
    );
    assert_eq!(pauses.len(), 2, "{result}");
    report(&format!("drill: switch, {} acknowledged, pauses of {} ms", result["acknowledged"], pauses.join(" and ")));
}

/// The second run shows that the first one has left a whole cluster.
#[test]
#[ignore = "drill: six nodes and two fail-overs, for two minutes"]
fn each_message_of_a_lost_site_is_in_the_new_site_or_in_a_file() {
    let cluster = start();
    for survivor in ["b", "a"] {
        let result = drill(&cluster, "lose-site");
        assert!(result["saved"].as_u64().unwrap() > 0, "{result}");
        check_active(&cluster, survivor);
        let mut health = cluster.command().unwrap();
        let health =
            program::words(&program::output(health.args(["admin", "health", "-n", cluster.namesrv()])).unwrap());
        assert!(!health.contains("by the topic's deletion"), "the drill leaves a loss behind: {health}");
        report(&format!(
            "drill: lose-site, {} acknowledged, {} only in files",
            result["acknowledged"], result["saved"]
        ));
    }
}
