//! Tests `ledgermq admin` against a real cluster: an operator's diagnosis and repair tasks, checked
//! through the JSON output.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use ledgermq_tests::cluster::{Cluster, PATIENCE, POLL};
use ledgermq_tests::program;
use ledgermq_tests::wire::Connection;
use serde_json::Value;

const TOPIC: &str = "admin-orders";
const GROUP: &str = "admin-billing";

/// CONSUMER_SEND_MSG_BACK.
const SEND_BACK: i32 = 36;

fn command(cluster: &Cluster, words: &[&str]) -> Command {
    let mut command = cluster.command().unwrap();
    command.args(words);
    command
}

/// Runs `ledgermq admin …`, expects success, and returns its JSON output.
fn admin(cluster: &Cluster, words: &[&str]) -> Value {
    let words = [&["admin", "--json", "--yes"], words].concat();
    let output = program::run(&mut command(cluster, &words)).unwrap();
    serde_json::from_slice(&output.stdout).unwrap_or_else(|e| panic!("{words:?}: {e}: {}", program::words(&output)))
}

/// Runs `ledgermq admin …`, expects failure, and returns its exit status and output.
fn refused(cluster: &Cluster, words: &[&str]) -> (i32, String) {
    let output = program::output(&mut command(cluster, &[&["admin"], words].concat())).unwrap();
    assert!(!output.status.success(), "{words:?}: {}", program::words(&output));
    (output.status.code().unwrap(), program::words(&output))
}

/// Repeats a command until `done` holds, because brokers learn of clients and topics
/// asynchronously.
fn until(cluster: &Cluster, words: &[&str], done: impl Fn(&Value) -> bool) -> Value {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let said = admin(cluster, words);
        if done(&said) {
            return said;
        }
        assert!(Instant::now() < deadline, "{words:?}: {said}");
        std::thread::sleep(POLL);
    }
}

fn len(list: &Value) -> usize {
    list.as_array().unwrap_or_else(|| panic!("{list} is not a list")).len()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("{value} is not a string"))
}

/// Sends the bodies with one shared key and returns their unique keys.
fn produce(cluster: &Cluster, bodies: &[&str]) -> Vec<String> {
    let words = ["produce", "--topic", TOPIC, "--tag", "paid", "--key", "order-42", "--json"];
    let output = program::run(command(cluster, &words).args(bodies)).unwrap();
    let receipts = output.stdout.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
    let receipts = receipts.map(|line| serde_json::from_slice::<Value>(line).unwrap());
    receipts.map(|receipt| text(&receipt["unique_key"]).to_owned()).collect()
}

/// An operator must be able to manage a cluster without RocketMQ's tools: find messages, reset
/// offsets and undo that, replay dead letters, and delete topics and groups.
#[test]
fn an_operator_finds_what_is_wrong_and_mends_it() {
    let cluster = Cluster::builder().options(&["--namesrvs", "2"]).start().unwrap();
    for broker in cluster.brokers().unwrap() {
        cluster.await_leading(&broker).unwrap();
    }
    // Create the topic, and run `topic create` on it again. Without a queue count it keeps its
    // queues; with a lower count, the removed queues stay readable.
    for (queues, read, write) in [(Some("2"), 2, 2), (Some("1"), 2, 1), (None, 2, 1), (Some("2"), 2, 2)] {
        let mut words = vec!["topic", "create", TOPIC];
        words.extend(queues.into_iter().flat_map(|queues| ["--queues", queues]));
        admin(&cluster, &words);
        until(&cluster, &["topic", "show", TOPIC], |shown| {
            let brokers = shown["brokers"].as_array().unwrap();
            let has_queues = |broker: &&Value| broker["read_queues"] == read && broker["write_queues"] == write;
            brokers.iter().filter(has_queues).count() == 3
        });
    }
    let ids = produce(&cluster, &["one", "two", "three", "four", "five"]);

    messages(&cluster, &ids);
    offsets(&cluster);
    dead_letters(&cluster, &ids[0]);
    cluster_overviews(&cluster);
    refusals(&cluster);

    admin(&cluster, &["subscription", "delete", GROUP, "--with-messages"]);
    admin(&cluster, &["deleteTopic", TOPIC]);
    let is_ours = |topic: &Value| text(topic).contains("admin-");
    until(&cluster, &["topic", "list"], |topics| !topics.as_array().unwrap().iter().any(is_ours));
}

fn messages(cluster: &Cluster, ids: &[String]) {
    let shown = admin(cluster, &["message", "show", &ids[1], "--topic", TOPIC]);
    assert_eq!((text(&shown["body"]), text(&shown["tag"]), text(&shown["keys"][0])), ("two", "paid", "order-42"));
    let by_offset_id = admin(cluster, &["message", "show", text(&shown["offset_id"]), "-t", TOPIC, "--body", "hex"]);
    assert_eq!((&by_offset_id["id"], text(&by_offset_id["body"])), (&shown["id"], "74776f"));
    assert_eq!(len(&admin(cluster, &["message", "find", "order-42", "-t", TOPIC, "--from", "1h"])), 5);
    assert_eq!(len(&admin(cluster, &["message", "find", "order-42", "-t", TOPIC, "--to", "1h"])), 0);
    assert_eq!(len(&admin(cluster, &["message", "print", "-t", TOPIC, "--max", "3"])), 3);
    let printed = admin(cluster, &["message", "print", "-t", TOPIC, "--time", "1h"]);
    // Sort, because messages stored in the same millisecond on different brokers have no defined
    // order.
    let mut bodies: Vec<&str> = printed.as_array().unwrap().iter().map(|message| text(&message["body"])).collect();
    bodies.sort_unstable();
    assert_eq!(bodies, ["five", "four", "one", "three", "two"]);
    let (queue, offset) = (shown["queue"].to_string(), shown["queue_offset"].to_string());
    let of_queue = ["--broker", text(&shown["broker_name"]), "--queue", &queue, "--offset", &offset, "--max", "1"];
    let printed = admin(cluster, &[&["message", "print", "-t", TOPIC], &of_queue[..]].concat());
    assert_eq!((len(&printed), &printed[0]["id"]), (1, &shown["id"]));
    let (status, words) = refused(cluster, &["message", "show", "nothing", "-t", TOPIC]);
    assert!(status == 1 && words.contains("has no message with the ID nothing"), "{words}");

    let sent = admin(cluster, &["message", "resend", &ids[4], "-t", TOPIC]);
    let again = admin(cluster, &["message", "show", text(&sent[0]["sent_as"]), "-t", TOPIC]);
    assert_eq!((text(&again["body"]), text(&again["tag"])), ("five", "paid"));
    let status = admin(cluster, &["topicStatus", TOPIC]);
    let stored = status["queues"].as_array().unwrap().iter().map(|queue| queue["max_offset"].as_i64().unwrap());
    assert_eq!((len(&status["queues"]), stored.sum::<i64>()), (6, 6));
}

/// Resets the offsets of a group that has consumed all six messages, undoes the reset, and clones
/// the offsets.
fn offsets(cluster: &Cluster) {
    program::run(&mut command(cluster, &["consume", "--topic", TOPIC, "--group", GROUP])).unwrap();
    let lag = |group: &str| admin(cluster, &["consumerProgress", "-g", group, "-t", TOPIC])["lag"].clone();
    assert_eq!(lag(GROUP), 0);
    let to_first = ["offset", "reset", "-g", GROUP, "-t", TOPIC, "--time", "first"];
    let (status, words) = refused(cluster, &to_first);
    assert!(status == 1 && words.contains("--yes"), "{words}");
    assert_eq!(lag(GROUP), 0, "the reset was not confirmed");
    let reset = admin(cluster, &to_first);
    assert_eq!((&reset["again"], lag(GROUP)), (&6.into(), 6.into()), "{reset}");
    let all = admin(cluster, &["offset", "show"]);
    let own = all.as_array().unwrap().iter().find(|it| it["group"] == GROUP).unwrap();
    assert_eq!((&own["lag"], &own["topics"]), (&6.into(), &1.into()), "{all}");

    // Run the printed undo command through a shell, as an operator would.
    let program = program::ledgermq().unwrap();
    let undo = text(&reset["undo"]).replacen("ledgermq", program.to_str().unwrap(), 1);
    program::run(Command::new("sh").args(["-c", &format!("{undo} --yes")]).envs(cluster.environment())).unwrap();
    assert_eq!(lag(GROUP), 0);

    admin(cluster, &["subscription", "set", "admin-audit", "--tries", "3"]);
    let clone = ["offset", "clone", "--from", GROUP, "-g", "admin-audit", "-t", TOPIC];
    admin(cluster, &clone);
    assert_eq!(lag("admin-audit"), 0);
    let groups = admin(cluster, &["subscription", "list", "-g", "admin-audit"]);
    assert_eq!((&groups[0]["tries"], len(&groups[0]["brokers"])), (&3.into(), 3), "{groups}");
    admin(cluster, &["subscription", "delete", "admin-audit", "--with-messages"]);
}

/// A message that the group stops retrying becomes a dead letter. When replayed, it reaches the
/// consumer with its original id and topic.
fn dead_letters(cluster: &Cluster, id: &str) {
    let shown = admin(cluster, &["message", "show", id, "-t", TOPIC]);
    // The undone replay has skipped the message.
    let is_skipped = |group: &Value| group["group"] == GROUP && group["fate"] == "skipped";
    assert!(shown["groups"].as_array().unwrap().iter().any(is_skipped), "{shown}");
    let offset_id = text(&shown["offset_id"]);
    let physical_offset = u64::from_str_radix(&offset_id[offset_id.len() - 16..], 16).unwrap();
    let fields = [
        ("offset", physical_offset.to_string()),
        ("group", GROUP.to_owned()),
        ("delayLevel", "-1".to_owned()),
        ("originMsgId", id.to_owned()),
        ("originTopic", TOPIC.to_owned()),
    ];
    let leader = cluster.await_leading(text(&shown["broker_name"])).unwrap();
    Connection::open(&leader).unwrap().call(SEND_BACK, &fields, &[]).unwrap().success("send back").unwrap();
    let letters = until(cluster, &["dlq", "list", "-g", GROUP], |letters| len(letters) == 1);
    assert_eq!((text(&letters[0]["id"]), text(&letters[0]["first_topic"])), (id, TOPIC));

    let words = ["consume", "--topic", TOPIC, "--group", GROUP, "--follow", "--max", "1", "--json"];
    let mut member =
        command(cluster, &words).stdin(Stdio::null()).stdout(Stdio::piped()).spawn().map(KillOnDrop).unwrap();
    let clients = until(cluster, &["client", "list", "-g", GROUP], |clients| len(clients) == 1);
    assert_eq!((text(&clients[0]["role"]), text(&clients[0]["consumes"][TOPIC])), ("consumer", "*"));
    assert_eq!(admin(cluster, &["dlq", "replay", "-g", GROUP])["replayed"], 1);
    assert_eq!(admin(cluster, &["dlq", "replay", "-g", GROUP])["replayed"], 0, "once");
    assert_eq!(len(&admin(cluster, &["dlq", "list", "-g", GROUP])), 0);
    assert_eq!(len(&admin(cluster, &["dlq", "list", "-g", GROUP, "--all"])), 1);
    let mut line = String::new();
    BufReader::new(member.0.stdout.take().unwrap()).read_line(&mut line).unwrap();
    let got: Value = serde_json::from_str(&line).unwrap();
    assert_eq!((text(&got["id"]), text(&got["topic"]), text(&got["body"])), (id, TOPIC, "one"));
    assert!(member.0.wait().unwrap().success());
}

/// Checks the cluster-wide overviews of groups and name servers.
fn cluster_overviews(cluster: &Cluster) {
    assert!(admin(cluster, &["topicList"]).as_array().unwrap().contains(&TOPIC.into()));
    let views = admin(cluster, &["namesrv"]);
    assert!(len(&views) == 2 && views[1]["broker_names"] == 3 && views[1]["leaders"] == 3, "{views}");
    let brokers = admin(cluster, &["stats"]);
    let stored = brokers.as_array().unwrap().iter().filter(|it| it["figures"]["role"] == "leader");
    assert!(stored.map(|it| it["figures"]["in_today"].as_u64().unwrap()).sum::<u64>() >= 6, "{brokers}");
    let delayed = admin(cluster, &["delayed"]);
    assert!(len(&delayed) == 3 && delayed[0]["waiting"] == 0, "{delayed}");
    let history = admin(cluster, &["raft", "history", "--group", "broker-a"]);
    let terms = history["broker-a"].as_array().unwrap();
    assert!(terms.last().unwrap()["leader"].as_u64().is_some(), "{history}");

    let mut watching = command(cluster, &["admin", "--watch", "1", "cluster"]);
    let mut watching = watching.stdout(Stdio::piped()).spawn().map(KillOnDrop).unwrap();
    let lines = BufReader::new(watching.0.stdout.take().unwrap()).lines().map(Result::unwrap);
    let tables = lines.filter(|line| line.starts_with("CLUSTER ")).take(2).count();
    assert_eq!(tables, 2, "no colours and no clearing where there is no terminal");
}

fn refusals(cluster: &Cluster) {
    let (status, words) = refused(cluster, &["topic", "delete", TOPIC]);
    assert!(status == 1 && words.contains("--yes"), "{words}");
    assert_eq!(refused(cluster, &["--watch", "1", "topic", "create", TOPIC]).0, 1);
    assert_eq!(refused(cluster, &["offset", "reset"]).0, 2);
    let mut completions = Command::new(program::ledgermq().unwrap());
    let completions = program::run(completions.args(["completions", "bash"])).unwrap();
    assert!(program::words(&completions).contains("_ledgermq()"));
}

/// A child process that is killed on drop.
struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
