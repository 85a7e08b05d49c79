//! Tests a cluster whose nodes connect over TLS: it must survive leader deaths and certificate
//! renewal under load.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use ledgermq_tests::checker::{Expect, check};
use ledgermq_tests::cluster::{Cluster, NODES, PATIENCE, await_that};
use ledgermq_tests::load::{self, Load, Plan};
use ledgermq_tests::{program, replicas};

/// Messages that must be acknowledged before and after each fault.
const BETWEEN_FAULTS: u64 = 500;

/// The line that a node logs when it has loaded new certificates.
const RELOAD_LINE: &str = "new peer connections use the new certificates";

fn plan(topic: &str) -> Plan {
    Plan { topic: topic.into(), producers: 6, size: 1024 }
}

fn renew(dir: &Path) -> Result<()> {
    let output = Command::new(program::ledgermq()?).args(["dev", "renew-tls", "--dir"]).arg(dir).output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// Returns how often a node has logged that it loaded new certificates, across restarts.
fn reload_count(cluster: &Cluster, node: u64) -> Result<usize> {
    Ok(cluster.log(node)?.matches(RELOAD_LINE).count())
}

/// Renews the certificates and waits until each node has loaded them.
fn renew_and_await(cluster: &Cluster) -> Result<()> {
    let before = (1..=NODES).map(|node| reload_count(cluster, node)).collect::<Result<Vec<_>>>()?;
    renew(cluster.dir())?;
    for (node, before) in (1..=NODES).zip(before) {
        let what = format!("node {node} loads its new certificates");
        await_that(&what, PATIENCE, || Ok(reload_count(cluster, node)? != before))?;
    }
    Ok(())
}

/// Replication over TLS must not lose, reorder or stall when connections break and are reopened.
#[test]
#[ignore = "drill: a rare combination"]
fn nothing_acknowledged_is_lost_when_leaders_are_killed_over_tls() {
    let mut cluster = Cluster::legacy(&["--tls"]).start().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let load = Load::start_patient(cluster.namesrv(), dir.path(), &plan("tls-leaders")).unwrap();
    for _ in 0..5 {
        load.await_acked(BETWEEN_FAULTS).unwrap();
        let leader = cluster.await_leader(None).unwrap();
        cluster.kill(leader.id).unwrap();
        load.await_acked(BETWEEN_FAULTS).unwrap();
        cluster.restart(leader.id).unwrap();
    }
    load.await_acked(BETWEEN_FAULTS).unwrap();
    let history = load::history(&cluster, "tls-leaders", &load.stop().unwrap()).unwrap();
    let result = check(&history, &Expect::default());
    assert!(result.clean(), "{result}");
    replicas::judge(&mut cluster).unwrap();
}

/// Certificates must be renewable without a restart. No send may fail during the renewal, and a
/// restarted node must connect with the new certificates.
#[test]
#[ignore = "drill: a rare combination"]
fn certificates_are_replaced_under_load_without_a_failed_send() {
    let mut cluster = Cluster::legacy(&["--tls"]).start().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let load = Load::start_patient(cluster.namesrv(), dir.path(), &plan("tls-renewed")).unwrap();
    for _ in 0..2 {
        load.await_acked(BETWEEN_FAULTS).unwrap();
        renew_and_await(&cluster).unwrap();
        load.await_acked(BETWEEN_FAULTS).unwrap();
        // Restart a follower, so that its connections are reopened in both directions.
        let follower = cluster.follower().unwrap();
        cluster.kill(follower.id).unwrap();
        load.await_acked(BETWEEN_FAULTS).unwrap();
        cluster.restart(follower.id).unwrap();
        load.await_acked(BETWEEN_FAULTS).unwrap();
    }
    let history = load::history(&cluster, "tls-renewed", &load.stop().unwrap()).unwrap();
    let result = check(&history, &Expect::default());
    assert!(result.clean(), "{result}");
    assert_eq!(result.sends, result.acked, "a send failed");
    replicas::judge(&mut cluster).unwrap();
}

/// The Raft port must take the same files as the other ports, or a node would pass
/// `--check-config` and then fail to start.
#[test]
fn a_certificate_saved_on_windows_is_loaded() {
    let cluster = Cluster::builder().without_users("--tls excludes --secure").options(&["--tls"]).start().unwrap();
    let ca = cluster.dir().join("tls/ca.pem");
    let text = format!("\u{feff}{}", std::fs::read_to_string(&ca).unwrap().replace('\n', "\r\n"));
    std::fs::write(&ca, text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()).unwrap();
    await_that("the node loads the file", PATIENCE, || Ok(reload_count(&cluster, 1)? > 0)).unwrap();
}

/// A failed renewal logs one line, and then the old certificate expires. So the metrics must show
/// the failure for as long as it lasts.
#[test]
fn the_metrics_show_a_failed_renewal() {
    let cluster = Cluster::builder().without_users("--tls excludes --secure").options(&["--tls"]).start().unwrap();
    let await_metrics = |value: u64| {
        for name in ["ledgermq_tls_certificate_reload_failed", "ledgermq_peer_certificate_reload_failed"] {
            await_that(name, PATIENCE, || Ok(cluster.figure(1, name)? == value)).unwrap();
        }
    };
    await_metrics(0);
    let ca = cluster.dir().join("tls/ca.pem");
    let intact = std::fs::read(&ca).unwrap();
    std::fs::write(&ca, "no certificate").unwrap();
    await_metrics(1);
    std::fs::write(&ca, intact).unwrap();
    await_metrics(0);
}
