//! Tests `ledgermq consume` against a real cluster: where it starts, what it prints, and what its
//! group commits.

use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::process::{Command, Stdio};

use ledgermq_client::{Client, Message, MessageQueue, NewTopic, Producer, ProducerConfig};
use ledgermq_tests::cluster::{Cluster, GROUP, PATIENCE, await_that, signal};
use ledgermq_tests::program;
use rustix::process::Signal;
use serde_json::Value;
use tokio::runtime::Runtime;

const TOPIC: &str = "consumed";

/// Test fixture: a topic with two queues in each Raft group.
struct Stage {
    producer: Producer,
    runtime: Runtime,
    cluster: Cluster,
}

impl Stage {
    fn new() -> Stage {
        let cluster = Cluster::start().unwrap();
        cluster.await_leading(GROUP).unwrap();
        let runtime = Runtime::new().unwrap();
        let client = Client::new(cluster.client_config().with_deadline(PATIENCE)).unwrap();
        let producer = runtime.block_on(async {
            client.admin().create_topic(&NewTopic::new(TOPIC, 2)).await.unwrap();
            client.producer(ProducerConfig::new("senders")).unwrap()
        });
        Stage { producer, runtime, cluster }
    }

    fn send(&self, queue_id: i32, message: &Message) {
        let queue = MessageQueue { broker_name: GROUP.to_owned(), queue_id, topic: TOPIC.to_owned() };
        self.runtime.block_on(self.producer.send_to(message, &queue)).unwrap();
    }

    /// Builds the `consume` command, with the name server in `NAMESRV_ADDR`.
    fn consume(&self, words: &[&str]) -> Command {
        let mut command = program::tied(&program::ledgermq().unwrap()).unwrap();
        command.envs(self.cluster.environment()).args(["consume", "-t", TOPIC, "--json"]).args(words);
        command
    }

    fn printed(&self, words: &[&str]) -> Vec<Value> {
        let output = program::run(&mut self.consume(words)).unwrap();
        String::from_utf8(output.stdout).unwrap().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// Runs `consume` with these arguments and returns the printed message bodies, sorted.
    fn bodies(&self, words: &[&str]) -> Vec<String> {
        let mut bodies: Vec<String> =
            self.printed(words).iter().map(|it| it["body"].as_str().unwrap().into()).collect();
        bodies.sort();
        bodies
    }

    fn admin(&self, words: &[&str]) -> String {
        program::words(&program::run(self.cluster.admin(words).unwrap().arg("--json")).unwrap())
    }
}

/// If `consume` cannot write its output, its consumer group must get every unwritten message again,
/// and none that was written.
#[test]
fn a_group_commits_only_what_was_written() {
    let stage = Stage::new();
    let all = ["a", "b", "c", "d"];
    all.into_iter().for_each(|body| stage.send(0, &Message::new(TOPIC, body)));
    for words in [&["-g", "reader"][..], &["-g", "member", "--follow"]] {
        let full = File::options().write(true).open("/dev/full").unwrap();
        let failed = program::output(stage.consume(words).stdout(full)).unwrap();
        assert_eq!(failed.status.code(), Some(1), "{words:?}");
        assert!(program::words(&failed).contains("cannot write to standard output"), "{}", program::words(&failed));

        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let closed = program::run(stage.consume(words).stdout(writer)).unwrap();
        assert!(!program::words(&closed).contains("standard output"), "{}", program::words(&closed));

        assert_eq!(stage.bodies(&[words, &["--max", "1"]].concat()), all[..1], "{words:?}");
        assert_eq!(stage.bodies(&words[..2]), all[1..], "{words:?}");
        assert!(stage.bodies(&words[..2]).is_empty(), "{words:?}");
    }
}

/// Without a group, `consume` must honour each selection option, print bodies losslessly, and leave
/// no state in the cluster.
#[test]
fn a_reader_chooses_its_place_and_leaves_no_trace() {
    let stage = Stage::new();
    for (queue_id, body) in [(0, "a"), (0, "b"), (1, "c"), (1, "d")] {
        stage.send(queue_id, &Message::new(TOPIC, body).with_property("price", "7"));
    }
    let groups = stage.admin(&["subscription", "list"]);
    assert_eq!(stage.bodies(&[]), ["a", "b", "c", "d"]);
    assert_eq!(stage.bodies(&["--queue", "1"]), ["c", "d"]);
    assert_eq!(stage.bodies(&["--broker", GROUP, "--queue", "0", "--offset", "1"]), ["b"]);
    assert_eq!(stage.bodies(&["--time", "1h"]).len(), 4);
    assert!(stage.bodies(&["--time", "9999-01-01"]).is_empty());
    assert!(stage.bodies(&["--tags", "none"]).is_empty());
    let text = stage.printed(&["--max", "1"]).remove(0);
    assert_eq!((text["properties"]["price"].as_str(), text.get("body_base64")), (Some("7"), None));
    stage.send(1, &Message::new(TOPIC, vec![0xff, 0xfe, 0]));
    assert_eq!(stage.printed(&["--queue", "1", "--offset", "2"])[0]["body_base64"], "//4A");

    let mut follower =
        stage.consume(&["--from", "now", "--follow", "--max", "1"]).stdout(Stdio::piped()).spawn().unwrap();
    let has_ended = || {
        stage.send(0, &Message::new(TOPIC, "new"));
        Ok(follower.try_wait()?.is_some())
    };
    await_that("the follower gets a new message", PATIENCE, has_ended).unwrap();
    let line = BufReader::new(follower.stdout.take().unwrap()).lines().next().unwrap().unwrap();
    assert_eq!(serde_json::from_str::<Value>(&line).unwrap()["body"], "new");
    assert!(follower.wait().unwrap().success());

    for (words, status) in [
        (&["--queue", "2"][..], 1),
        (&["--from", "now"], 2),
        (&["--time", "yesterday"], 2),
        (&["--offset", "1"], 2),
        (&["-g", "readers", "--time", "1h"], 2),
    ] {
        assert_eq!(program::output(&mut stage.consume(words)).unwrap().status.code(), Some(status), "{words:?}");
    }
    assert_eq!(stage.admin(&["subscription", "list"]), groups);
    assert!(!stage.admin(&["topic", "list"]).contains("%RETRY%"));
}

/// An invalid filter must end `consume --follow`, because retrying the pull cannot fix it.
#[test]
fn a_refused_filter_ends_a_follower() {
    let stage = Stage::new();
    stage.send(0, &Message::new(TOPIC, "a"));
    for words in [&[][..], &["-g", "member"]] {
        let mut command = stage.consume(words);
        let mut child = command.args(["--filter-sql", "a >", "--follow"]).stderr(Stdio::piped()).spawn().unwrap();
        await_that("the follower ends", PATIENCE, || Ok(child.try_wait()?.is_some())).unwrap();
        let failed = child.wait_with_output().unwrap();
        assert_eq!(failed.status.code(), Some(1), "{words:?}");
        assert!(program::words(&failed).contains("SUBSCRIPTION_PARSE_FAILED"), "{}", program::words(&failed));
    }
}

/// SIGTERM must end the command even when its output is blocked. The group must receive the
/// half-written message again.
#[test]
fn a_signal_ends_a_command_whose_output_is_blocked() {
    let stage = Stage::new();
    // Send a message larger than a pipe's buffer, so that printing it blocks.
    stage.send(0, &Message::new(TOPIC, vec![b'x'; 256 << 10]));
    for words in [&["-g", "reader"][..], &["-g", "member", "--follow"]] {
        let mut child = stage.consume(words).stdout(Stdio::piped()).spawn().unwrap();
        let mut stdout = child.stdout.take().unwrap();
        stdout.read_exact(&mut [0; 1]).unwrap();
        signal(child.id(), Signal::TERM).unwrap();
        await_that("the command ends", PATIENCE, || Ok(child.try_wait()?.is_some())).unwrap();
        assert_eq!(child.wait().unwrap().code(), Some(1), "{words:?}");
        assert_eq!(stage.bodies(&words[..2]).len(), 1, "{words:?}");
    }
}
