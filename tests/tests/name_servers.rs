//! Tests official clients that start while the first of their two name servers does not respond.

use std::time::Instant;

use anyhow::Result;
use ledgermq_tests::cluster::{Cluster, report, signal};
use ledgermq_tests::peer::{Library, START_PATIENCE};
use ledgermq_tests::stage::Stage;
use rustix::process::Signal;

/// Number of times that a consumer is started. The Java client begins with a random name server.
/// The client's `start` throws if that server is dead, and in release 4 also if that server hangs.
/// All starts of a consumer meet that server once in a million runs.
const STARTS_MAX: usize = 20;

/// The exceptions of those starts.
const START_FAILURES: [&str; 2] = ["RemotingConnectException", "RemotingTimeoutException"];

/// Checks that a new producer can create a topic by its first send, and that a new consumer
/// receives the message. The producer keeps sending, because a call to the faulty name server may
/// fail.
fn new_clients_send_and_consume(stage: &mut Stage, fault: &str) -> Result<()> {
    for library in [Library::Java5, Library::Java4, Library::Go] {
        stage.play_on(library);
        let (topic, began) = (stage.name(fault), Instant::now());
        let mut producer = stage.produce(&format!("{topic}-producer"), &topic, "sync", &[("pause-ms", "100")])?;
        producer.await_history("an acknowledgement", START_PATIENCE, |h| h.acked() > 0)?;
        let sent = began.elapsed();
        let start = |attempt: usize| stage.consume(&format!("{topic}-consumer-{attempt}"), &topic, &topic, &[]);
        let mut consumer = (1..STARTS_MAX).fold(start(0), |started, attempt| match started {
            Err(error) if START_FAILURES.iter().any(|it| format!("{error:#}").contains(it)) => start(attempt),
            started => started,
        })?;
        consumer.await_history("a message", START_PATIENCE, |h| !h.delivered_ids().is_empty())?;
        report(&format!(
            "{topic}: first acknowledgement after {sent:.1?}, first delivery after {:.1?}",
            began.elapsed()
        ));
    }
    Ok(())
}

/// Clients must work through the second name server while the first hangs or is dead. Brokers must
/// not wait for the first before registering a new topic with the second.
#[test]
#[ignore = "release: waits for the timers of official clients"]
fn clients_start_while_the_first_name_server_hangs_or_is_dead() {
    let cluster = Cluster::legacy(&["--namesrvs", "2"]).start().unwrap();
    let mut stage = Stage::over(Library::Java5, cluster).unwrap();
    signal(stage.cluster.namesrv_pids().unwrap()[0], Signal::STOP).unwrap();
    let while_it_hangs = new_clients_send_and_consume(&mut stage, "hanging");
    stage.cluster.kill_namesrv(1).unwrap();
    while_it_hangs.unwrap();
    new_clients_send_and_consume(&mut stage, "dead").unwrap();
}
