//! Tests cluster layouts (several groups, a single node, several name servers) and the graceful
//! stop of a leader.

use std::process::Command;
use std::time::{Duration, Instant};

use ledgermq_tests::checker::{Expect, check};
use ledgermq_tests::cluster::{Cluster, PATIENCE, await_that, report, signal};
use ledgermq_tests::history::{Event, History, monotonic_ns};
use ledgermq_tests::load::{self, Load, Plan};
use ledgermq_tests::peer::{Library, Peer};
use ledgermq_tests::{program, replicas};
use rustix::process::Signal;

/// Number of messages that must be acknowledged before and after each kill, stop or restart of a
/// process.
const BETWEEN: u64 = 500;

fn plan(topic: &str) -> Plan {
    Plan { topic: topic.into(), producers: 4, size: 1024 }
}

fn failures(history: &History) -> Vec<&Event> {
    history.events.iter().filter(|e| matches!(e, Event::Fail { .. } | Event::Info { .. })).take(3).collect()
}

/// Three Raft groups must be led by three different nodes. The group of a dead node must be taken
/// over, and handed back after the node returns. A `ledgermq drill` over all groups must lose
/// nothing and leave the replicas equal.
#[test]
#[ignore = "drill: a series of faults"]
fn three_groups_are_led_by_three_nodes_and_a_node_that_comes_back_leads_again() {
    const SPREAD: [(u64, usize); 3] = [(1, 1), (2, 1), (3, 1)];
    let mut cluster = Cluster::legacy(&["--groups", "3"]).alone().start().unwrap();
    cluster.await_led(&SPREAD).unwrap();
    let first = cluster.led().unwrap();
    cluster.kill(1).unwrap();
    cluster.await_led(&[(1, 0)]).unwrap();
    cluster.restart(1).unwrap();
    let back = Instant::now();
    cluster.await_led(&SPREAD).unwrap();
    report(&format!("leaders spread again {} ms after the restart", back.elapsed().as_millis()));
    assert_eq!(cluster.led().unwrap(), first);

    let mut drill = Command::new(program::ledgermq().unwrap());
    drill.args(["drill", "failover", "--json", "--messages", "6000", "--dir"]).arg(cluster.dir());
    let output = program::output(&mut drill).unwrap();
    let verdict: serde_json::Value = serde_json::from_slice(&output.stdout).expect("the drill's JSON");
    assert!(output.status.success(), "{verdict}: {}", program::words(&output));
    let led = |strike: usize| verdict["silences"][strike]["led"].as_array().map_or(0, Vec::len);
    assert!(led(0) >= 1 && led(1) >= 1 && led(2) == 3, "{verdict}");
    let mut accounts = cluster.command().unwrap();
    accounts.args(["admin", "offset", "show", "-n", cluster.namesrv()]);
    let accounts = program::words(&program::output(&mut accounts).unwrap());
    let row = accounts.lines().find(|row| row.starts_with("ledgermq-drill-offsets "));
    let deleted_unread = row.and_then(|row| row.split_whitespace().last());
    assert_eq!(deleted_unread, Some("0"), "the drill leaves a loss behind: {accounts}");
    replicas::judge(&mut cluster).unwrap();
}

/// A single-node cluster must warn that it is for development only, and keep acknowledged messages
/// across a kill.
#[test]
fn a_single_node_serves_alone_and_says_that_it_is_for_development() {
    let mut cluster = Cluster::builder().nodes(1, "a single node is the subject").start().unwrap();
    let warns = || Ok(std::fs::read_to_string(cluster.dir().join("dev.log"))?.contains("for development only"));
    await_that("dev warns", PATIENCE, warns).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let load = Load::start(cluster.namesrv(), dir.path(), &plan("alone")).unwrap();
    load.await_acked(BETWEEN).unwrap();
    cluster.kill(1).unwrap();
    cluster.restart(1).unwrap();
    load.await_acked(BETWEEN).unwrap();
    let history = load::history(&cluster, "alone", &load.stop().unwrap()).unwrap();
    let result = check(&history, &Expect::default());
    assert!(result.clean(), "{result}");
    cluster.stop().unwrap();
}

/// Stopping the leader with SIGTERM under load must not fail any send, of the test's clients or of
/// an official one. The process must exit by itself once no client needs it.
#[test]
#[ignore = "drill: a series of faults"]
fn no_send_fails_when_a_leader_is_told_to_stop() {
    let mut cluster = Cluster::legacy(&[]).alone().start().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let load = Load::start(cluster.namesrv(), dir.path(), &plan("drained")).unwrap();
    let options = [
        ("namesrv", cluster.namesrv()),
        ("group", "java-drained"),
        ("topic", "drained-java"),
        ("mode", "sync"),
        ("poll-ms", "2000"),
        ("pause-ms", "1"),
        ("timeout-ms", "3000"),
    ];
    let mut java = Peer::start(Library::Java5, "Produce", "java", dir.path(), &options).unwrap();
    java.await_history("messages", PATIENCE, |h| h.acked() > 200).unwrap();
    for _ in 0..2 {
        load.await_acked(BETWEEN).unwrap();
        let leader = cluster.await_leader(None).unwrap();
        let from = monotonic_ns();
        signal(leader.pid, Signal::TERM).unwrap();
        let next = cluster.await_leader(Some(leader.id)).unwrap();
        load.await_acked(BETWEEN).unwrap();
        cluster.await_end(&leader).unwrap();
        let until = monotonic_ns();
        let acked = java.history().unwrap().acked();
        java.await_history("messages after the stop", PATIENCE, |h| h.acked() > acked + 200).unwrap();
        report(&format!(
            "node {} led after node {}, which left after {} ms; longest silence of the Java producer {} ms",
            next.id,
            leader.id,
            (until - from) / 1_000_000,
            java.history().unwrap().longest_silence(from, until) / 1_000_000
        ));
        let log = cluster.log(leader.id).unwrap();
        assert!(log.contains("everything is durable"), "node {} did not shut down cleanly", leader.id);
        cluster.restart(leader.id).unwrap();
    }
    for (topic, files) in [("drained", load.stop().unwrap()), ("drained-java", vec![java.stop().unwrap()])] {
        let history = load::history(&cluster, topic, &files).unwrap();
        let result = check(&history, &Expect::default());
        assert!(result.clean(), "{result}");
        assert_eq!(result.sends, result.acked, "{topic}: a send failed: {:?}", failures(&history));
    }
    replicas::judge(&mut cluster).unwrap();
}

/// Stopping the leader must not fail sends of clients with default settings, which keep an address
/// for up to 30 s. The old process forwards their sends until they have switched.
#[test]
#[ignore = "release: waits for the timers of official clients"]
fn no_send_of_an_official_client_with_its_defaults_fails_when_a_leader_is_told_to_stop() {
    let mut cluster = Cluster::legacy(&[]).alone().start().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let start = |library: Library| {
        let topic = format!("lingering-{}", library.name());
        let options = [
            ("namesrv", cluster.namesrv()),
            ("group", topic.as_str()),
            ("topic", topic.as_str()),
            ("mode", "sync"),
            ("pause-ms", "2"),
            ("timeout-ms", "3000"),
        ];
        let peer = Peer::start(library, "Produce", library.name(), dir.path(), &options).unwrap();
        (library, topic, peer)
    };
    let mut peers = [Library::Java5, Library::Java4, Library::Go].map(start);
    for (_, _, peer) in &mut peers {
        peer.await_history("messages", PATIENCE, |h| h.acked() > 200).unwrap();
    }
    let leader = cluster.await_leader(None).unwrap();
    let from = monotonic_ns();
    signal(leader.pid, Signal::TERM).unwrap();
    cluster.await_leader(Some(leader.id)).unwrap();
    cluster.await_end(&leader).unwrap();
    let until = monotonic_ns();
    let mut told = Vec::new();
    for (library, _, peer) in &mut peers {
        let acked = peer.history().unwrap().acked();
        peer.await_history("messages after the stop", PATIENCE, |h| h.acked() > acked + 200).unwrap();
        let silence = peer.history().unwrap().longest_silence(from, until);
        told.push(format!("{} {} ms", library.name(), silence / 1_000_000));
    }
    report(&format!("the node left after {} ms; longest silences: {}", (until - from) / 1_000_000, told.join(", ")));
    assert!(cluster.log(leader.id).unwrap().contains("everything is durable"), "the node did not shut down cleanly");
    cluster.restart(leader.id).unwrap();
    for (library, topic, peer) in peers {
        let history = load::history(&cluster, &topic, &[peer.stop().unwrap()]).unwrap();
        let result = check(&history, &Expect::default());
        assert!(result.clean(), "{result}");
        assert_eq!(result.sends, result.acked, "{}: a send failed: {:?}", library.name(), failures(&history));
    }
    replicas::judge(&mut cluster).unwrap();
}

/// Running clients must continue when one name server dies, and then all. After the name servers
/// return, clients must find a new leader.
#[test]
#[ignore = "drill: a series of faults"]
fn clients_go_on_while_name_servers_die_and_come_back() {
    let mut cluster = Cluster::legacy(&["--namesrvs", "3"]).alone().start().unwrap();
    assert_eq!(cluster.namesrv().split(';').count(), 3, "{}", cluster.namesrv());
    let dir = tempfile::tempdir().unwrap();
    let load = Load::start(cluster.namesrv(), dir.path(), &plan("names")).unwrap();
    let options = [
        ("namesrv", cluster.namesrv()),
        ("group", "java-names"),
        ("topic", "names-java"),
        ("mode", "sync"),
        ("poll-ms", "500"),
        ("pause-ms", "1"),
        ("timeout-ms", "3000"),
    ];
    let mut java = Peer::start(Library::Java5, "Produce", "java", dir.path(), &options).unwrap();
    let go_on = |what: &str, load: &Load, java: &mut Peer| {
        load.await_acked(BETWEEN).unwrap();
        let acked = java.history().unwrap().acked();
        java.await_history(what, PATIENCE, |h| h.acked() > acked + 300).unwrap();
    };
    go_on("messages", &load, &mut java);
    cluster.kill_namesrv(1).unwrap();
    go_on("messages without one name server", &load, &mut java);
    cluster.kill_namesrv(2).unwrap();
    cluster.kill_namesrv(3).unwrap();
    // Run without any name server for longer than the intervals of the clients' route polls and the
    // brokers' heartbeats.
    let without = Instant::now();
    while without.elapsed() < Duration::from_secs(3) {
        go_on("messages without any name server", &load, &mut java);
    }
    let quiet = java.history().unwrap();
    assert!(failures(&quiet).is_empty(), "sends failed although only name servers died: {:?}", failures(&quiet));
    for n in 1..=3 {
        cluster.restart_namesrv(n).unwrap();
    }
    go_on("messages with all name servers back", &load, &mut java);
    let leader = cluster.await_leader(None).unwrap();
    cluster.kill(leader.id).unwrap();
    go_on("messages after the death of a leader", &load, &mut java);
    cluster.restart(leader.id).unwrap();
    for (topic, files) in [("names", load.stop().unwrap()), ("names-java", vec![java.stop().unwrap()])] {
        let history = load::history(&cluster, topic, &files).unwrap();
        let result = check(&history, &Expect::default());
        assert!(result.clean(), "{topic}: {result}");
    }
    replicas::judge(&mut cluster).unwrap();
}
