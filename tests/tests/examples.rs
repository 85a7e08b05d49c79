//! Runs the examples of the libraries as a reader would. The client's examples run against our
//! cluster and against Apache RocketMQ.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use ledgermq_tests::alone::build_dir;
use ledgermq_tests::cluster::{Cluster, claim_ports, report};
use ledgermq_tests::peer::START_PATIENCE;
use ledgermq_tests::program;
use ledgermq_tests::rocketmq::{Release, Rocketmq};

/// Placeholder in expected output for the number of queues: two per broker name.
const QUEUES: &str = "{queues}";

/// Each example, with the text that it prints on success.
const EXAMPLES: [(&str, &[&str]); 11] = [
    ("admin", &["the group would get {queues} messages again", "the group gets {queues} messages again"]),
    ("batch", &["stored 10 messages", "read 10 messages again"]),
    ("delayed_and_recalled", &["recalled the reminder of order 41", "came: order 42: remind the customer"]),
    ("group_consumer", &["archived 100 messages", "read 100 messages again"]),
    ("ordered", &["order 42: created, paid, packed, shipped"]),
    ("produce", &["stored in queue", "stored 100 more"]),
    ("push_consumer", &["consumed 100 messages"]),
    ("request_reply", &["umbrella: 12.50", "lantern: 12.50"]),
    ("sql_filter", &["an order of 150 from CH\nan order of 250 from NO"]),
    ("stream", &["read 100 messages"]),
    ("transaction", &["order 41: Rollback", "order 42: Commit", "consumers get: order 42 paid"]),
];

/// Timeout of one example, in seconds.
const TIME_MAX: &str = "60";

/// Returns the command that runs an example, with a timeout.
fn example(name: &str) -> Result<Command> {
    let path = build_dir()?.join("examples").join(name);
    ensure!(path.try_exists()?, "{} is missing: build it by `cargo build --workspace --examples`", path.display());
    let mut command = Command::new("timeout");
    command.arg(TIME_MAX).arg(path).env_remove("NAMESRV");
    Ok(command)
}

/// Runs one example and checks its output. The first example gets the name server as an argument,
/// the others through `NAMESRV`.
fn run(number: usize, name: &str, words: &[&str], namesrv: &str, brokers: usize) -> Result<()> {
    let mut command = example(name)?;
    if number == 0 {
        command.args(["--namesrv", namesrv])
    } else {
        command.env("NAMESRV", namesrv)
    };
    let started = Instant::now();
    let said = program::words(&program::run(&mut command)?);
    report(&format!("{name}, {:.1} s:\n{said}\n", started.elapsed().as_secs_f64()));
    for words in words.iter().map(|words| words.replace(QUEUES, &(2 * brokers).to_string())) {
        ensure!(said.contains(&words), "it does not say {words:?} but {said:?}");
    }
    Ok(())
}

/// Runs all examples in turn against a cluster with `brokers` broker names.
///
/// An example that times out is run again until `warm_up` is over. Each run uses new topic and
/// group names.
fn run_all(namesrv: &str, brokers: usize, warm_up: Duration) {
    let warm = Instant::now() + warm_up;
    for (number, (name, words)) in EXAMPLES.into_iter().enumerate() {
        while let Err(error) = run(number, name, words, namesrv, brokers) {
            assert!(error.to_string().contains("TimedOut") && Instant::now() < warm, "{name}: {error:#}");
            report(&format!("{name} is run again: {error:#}"));
        }
    }
}

/// Every example must exit successfully by itself and print what it did.
#[test]
fn every_example_does_what_it_says() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../client/examples");
    let mut there: Vec<String> = Vec::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_some_and(|extension| extension == "rs") {
            there.push(path.file_stem().unwrap().to_str().unwrap().to_owned());
        }
    }
    there.sort();
    assert_eq!(there, EXAMPLES.map(|(name, _)| name), "each example is run here");

    let cluster = Cluster::builder().without_users("the examples do not sign their requests").start().unwrap();
    run_all(cluster.namesrv(), 3, Duration::ZERO);
}

/// Every example must also work against Apache RocketMQ.
#[test]
#[ignore = "release: starts Apache's brokers"]
fn every_example_does_so_with_apache_rocketmq() {
    let rocketmq = Rocketmq::start(Release::Five).unwrap();
    // Allow a long warm-up: on a busy machine, RocketMQ's new JVM loads classes for longer than the
    // examples wait for a response.
    run_all(rocketmq.namesrv(), 1, START_PATIENCE);
}

/// The example of `dledger` must count on under a new leader, and the old leader must catch up.
#[test]
fn the_replicated_counter_survives_the_stop_of_its_leader() {
    let (first_port, _ports) = claim_ports().unwrap();
    let said = program::words(&program::run(example("counter").unwrap().arg(first_port.to_string())).unwrap());
    report(&said);
    let values: Vec<_> = said.lines().filter_map(|line| line.strip_prefix("the counter is ")).collect();
    assert_eq!(values, ["40 on 3 nodes", "42 on 2 nodes", "42 on 3 nodes"], "{said}");
    let leaders: Vec<_> = said.lines().filter_map(|line| Some(line.split_once(" leads")?.0)).collect();
    let [first, second] = leaders[..] else { panic!("{said}") };
    assert!(first != second && said.contains(&format!("stopped the leader, {first}")), "{said}");
}
