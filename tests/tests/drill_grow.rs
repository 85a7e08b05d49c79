//! Runs `ledgermq drill grow` on a cluster with users, alone and beside the official Java clients.

use ledgermq_tests::checker::BROKEN_PROMISE;
use ledgermq_tests::cluster::{Builder, Cluster, report};
use ledgermq_tests::full_load::FullLoad;
use ledgermq_tests::peer::Library;
use ledgermq_tests::stage::Stage;
use ledgermq_tests::user::User;
use ledgermq_tests::witness::Witness;
use ledgermq_tests::{program, replicas};
use serde_json::Value;

use crate::transactions::ASKING_SOON;

fn shape() -> Builder<'static> {
    Cluster::builder()
        .groups(6, "each of the six nodes of the grown cluster leads a group")
        .options(&["--zones", "3"])
        .alone()
}

/// Runs the drill, and returns a summary of its report.
fn grow(cluster: &Cluster, options: &[&str]) -> String {
    let mut command = program::tied(&program::ledgermq().unwrap()).unwrap();
    command.args(["drill", "grow", "--json", "--rate", "200", "--queues", "2", "--keys", "24"]).args(options);
    let output = program::output(command.arg("--dir").arg(cluster.dir())).unwrap();
    let words = program::words(&output);
    let result: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("no report: {words}"));
    assert!(result["anomalies"].as_object().unwrap().is_empty(), "{BROKEN_PROMISE}: {words}");
    assert!(output.status.success(), "{words}");
    let nodes = cluster.nodes().unwrap();
    assert!(nodes.len() == 3 && nodes.iter().all(|node| node.groups.len() == 6), "{nodes:?}");
    format!("{} acknowledged, 0 lost", result["acknowledged"])
}

/// The official clients must follow their groups to new nodes without a loss, over both protocols.
#[test]
#[ignore = "release: six nodes and seven Java programs, for minutes"]
fn a_cluster_grows_and_shrinks_under_the_official_clients() {
    let cluster = shape().options(&ASKING_SOON).start().unwrap();
    let user = User::read(&cluster.credentials()).unwrap();
    let access_points: Vec<String> = cluster.nodes().unwrap().into_iter().filter_map(|node| node.grpc).collect();
    let mut stage = Stage::over(Library::Java5, cluster).unwrap();
    stage.play_as(user);
    let witness = Witness::start(&stage.cluster, &access_points).unwrap();
    let mut load = FullLoad::start(&stage).unwrap();

    let summary = grow(&stage.cluster, &[]);

    load.await_progress().unwrap();
    let totals = witness.finish(&stage.cluster).unwrap();
    let judged = load.judge(&stage).unwrap();
    replicas::judge(&mut stage.cluster).unwrap();
    report(&format!(
        "drill: grow, {summary}; Java over Remoting: {}; Java over gRPC: {} acknowledged, {} sends failed, 0 lost",
        judged.summary, totals.acknowledged, totals.failed_sends
    ));
}

/// Each step of a move must survive the death of the node that has ordered the move.
#[test]
#[ignore = "release: six nodes and many restarts, for minutes"]
fn a_cluster_grows_and_shrinks_while_its_balancer_is_killed() {
    let mut cluster = shape().start().unwrap();
    let summary = grow(&cluster, &["--kill-balancer"]);
    replicas::judge(&mut cluster).unwrap();
    report(&format!("drill: grow with the balancer killed at each step, {summary}"));
}
