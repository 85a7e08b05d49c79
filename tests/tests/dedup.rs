//! Tests a deduplicating topic with official clients and tools, while responses are lost and
//! leaders die.

use std::collections::BTreeMap;

use ledgermq_tests::checker::{BROKEN_PROMISE, Expect, check};
use ledgermq_tests::cluster::{Cluster, PATIENCE, await_that, report};
use ledgermq_tests::drill;
use ledgermq_tests::history::{Event, History, monotonic_ns};
use ledgermq_tests::load::{self, Load, Plan};
use ledgermq_tests::lossy::Lossy;
use ledgermq_tests::mqadmin::Mqadmin;
use ledgermq_tests::peer::Library;
use ledgermq_tests::replicas;
use ledgermq_tests::stage::Stage;

/// Number of messages that the Java 5 client sends per leader kill, in the short version of the
/// test.
const SENDS: usize = 4_000;
const SENDS_LONG: usize = 20_000;

/// Number of messages that each client library other than Java 5 sends before the first leader
/// kill, and again after the last. It is high enough that some responses get lost.
const PHASE: usize = 100;

/// One acknowledgement in this many is lost (5 %).
const LOST_ONE_IN: u64 = 20;

const TOPIC: &str = "once";

/// Creates the topic with `mqadmin` on a whole cluster of three groups, and checks that it exists
/// in only one. Returns that group's broker name.
fn create(mqadmin: &mut Mqadmin) -> String {
    let everywhere = ["updateTopic", "-c", "DefaultCluster", "-t", TOPIC, "-r", "4", "-w", "4"];
    let mut printed = String::new();
    // Wait until the name server is ready: right after its start it does not yet report topics as
    // unknown.
    await_that("the name server is ready", PATIENCE, || {
        printed = mqadmin.print(&[&everywhere[..], &["-a", "+dedup=true"]].concat())?;
        Ok(!printed.contains("no name server responded"))
    })
    .unwrap();
    assert_eq!(printed.matches("success").count(), 1, "{printed}");
    assert!(printed.contains("it may exist in one Raft group only, and broker-"), "{printed}");
    // A tool that is unaware of deduplication must not spread the topic to other groups.
    let printed = mqadmin.print(&everywhere).unwrap();
    assert!(printed.contains("stores each message once, in broker-"), "{printed}");
    let route = mqadmin.run(&["topicRoute", "-t", TOPIC]).unwrap();
    let homes: Vec<&str> =
        ["broker-a", "broker-b", "broker-c"].into_iter().filter(|name| route.contains(name)).collect();
    assert_eq!(homes.len(), 1, "{route}");
    homes[0].to_owned()
}

/// A retry must not store a message twice. All clients lose 5 % of their responses and resend, with
/// about sixteen messages in flight, while leaders die and other topics are busy. Each message must
/// be stored once, at its acknowledged position.
#[test]
#[ignore = "drill: waits for the timers of official clients"]
fn each_message_is_stored_once_though_answers_are_lost_and_leaders_die() {
    let kills = drill::rounds(1).unwrap();
    let mut stage = Stage::over(Library::Java5, Cluster::legacy(&["--groups", "3"]).start().unwrap()).unwrap();
    for broker in stage.cluster.brokers().unwrap() {
        stage.cluster.await_leading(&broker).unwrap();
    }
    let dir = tempfile::tempdir().unwrap();
    let home = create(&mut Mqadmin::start(stage.cluster.namesrv(), dir.path()).unwrap());
    let beside = Plan { topic: "beside".into(), producers: 2, size: 1024 };
    let beside = Load::start(stage.cluster.namesrv(), dir.path(), &beside).unwrap();
    let lossy = Lossy::start(&stage.cluster, LOST_ONE_IN).unwrap();

    let sends = if drill::long() { SENDS_LONG } else { SENDS };
    let count = sends * kills;
    let count_text = count.to_string();
    let calls = [("retries", "2"), ("timeout-ms", "500"), ("poll-ms", "1000"), ("namesrv", lossy.namesrv())];
    // The producers of the other client libraries send slowly and endlessly, so that each is still
    // sending when a leader dies.
    let paced = [&calls[..], &[("pause-ms", "50")]].concat();
    let mut others = Vec::new();
    for library in [Library::Go, Library::Java4] {
        stage.play_on(library);
        others.push(stage.produce(&stage.name("stubborn"), TOPIC, "stubborn", &paced).unwrap());
    }
    for other in &mut others {
        other.await_count("messages", PHASE, History::acked).unwrap();
    }
    stage.play_on(Library::Java5);
    let options = [&calls[..], &[("count", count_text.as_str())]].concat();
    let mut peer = stage.produce("stubborn", TOPIC, "stubborn", &options).unwrap();
    let mut killed = 0;
    for kill in 0..kills {
        lossy.await_acks(sends * kill + sends / 2, PATIENCE).unwrap();
        // The route can lack a leader, because a restarted node takes its Raft group back.
        let address = stage.cluster.await_leading(&home).unwrap();
        let nodes = stage.cluster.nodes().unwrap();
        let leader = nodes.iter().find(|node| node.groups.get(&home) == Some(&address)).unwrap().id;
        killed = monotonic_ns();
        stage.cluster.kill(leader).unwrap();
        lossy.await_acks(lossy.acks() + sends / 10, PATIENCE).unwrap();
        stage.cluster.restart(leader).unwrap();
    }
    let mut files = Vec::new();
    for mut other in others {
        other.await_count("messages after a kill", PHASE, |h| h.acked_after(killed)).unwrap();
        files.push(other.stop().unwrap());
    }
    // Add the acknowledgements of the other client libraries to those expected for Java 5, because
    // the proxy counts all of them.
    let count = count + History::read(&files).unwrap().acked();
    lossy.await_acks(count, PATIENCE).unwrap();
    peer.await_done().unwrap();
    beside.stop().unwrap();

    files.push(peer.stop().unwrap());
    let mut history = History::read(&files).unwrap();
    history.events.extend(load::drain_of(&stage.cluster, std::slice::from_ref(&home), TOPIC).unwrap());
    let mut stored: BTreeMap<&str, usize> = BTreeMap::new();
    for event in &history.events {
        if let Event::Final { id, .. } = event {
            *stored.entry(id).or_default() += 1;
        }
    }
    let twice = stored.values().filter(|count| **count > 1).count();
    report(&format!(
        "drill: dedup, {count} messages, {} answers lost, {kills} leaders killed: {} stored, {twice} of them twice",
        lossy.lost(),
        stored.len()
    ));
    assert_eq!(twice, 0, "{BROKEN_PROMISE}: messages are stored twice");
    // Compare acknowledged sends, not stored messages: sends that were in flight when a producer
    // was stopped may or may not be stored.
    assert_eq!(history.acked(), count);
    assert!(lossy.lost() * LOST_ONE_IN >= count as u64, "{} answers were lost", lossy.lost());
    let result = check(&history, &Expect::default());
    assert!(result.clean(), "{result}");
    replicas::judge(&mut stage.cluster).unwrap();
}
