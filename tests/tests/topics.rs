//! Tests the commands that put a topic into Raft groups, and take it out, on three Raft groups.

use std::collections::BTreeSet;
use std::process::{Command, Stdio};

use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_tests::cluster::{Cluster, PATIENCE, await_that, claim_ports, cluster_info_by};
use ledgermq_tests::program;
use ledgermq_tests::wire::{Connection, send_fields};
use serde_json::{Value, json};

const ALL: [&str; 3] = ["broker-a", "broker-b", "broker-c"];

/// A cluster with three Raft groups.
struct Scene(Cluster);

impl Scene {
    fn start(options: &[&str]) -> Scene {
        let cluster = Cluster::builder().options(options).start().unwrap();
        for broker in ALL {
            cluster.await_leading(broker).unwrap();
        }
        Scene(cluster)
    }

    fn command(&self, line: &str) -> Command {
        let mut command = self.0.command().unwrap();
        command.args(line.split(' ')).stdin(Stdio::null());
        command
    }

    /// Runs a command, checks its exit status and that it says all `parts`, and returns its words.
    #[track_caller]
    fn expect(&self, line: &str, status: i32, parts: &[&str]) -> String {
        let output = program::output(&mut self.command(line)).unwrap();
        let words = program::words(&output);
        assert_eq!(output.status.code(), Some(status), "{line}: {words}");
        assert!(parts.iter().all(|part| words.contains(part)), "{line}: {words}");
        words
    }

    /// Runs a command on a terminal, where a person types `answer`. Returns what the person sees.
    fn on_terminal(&self, line: &str, answer: &str) -> String {
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("echo {answer} | script -qec '\"$PROGRAM\" {line}' /dev/null")]);
        shell.env("PROGRAM", program::ledgermq().unwrap()).envs(self.0.environment());
        program::words(&program::output(&mut shell).unwrap())
    }

    fn json(&self, line: &str) -> Value {
        serde_json::from_slice(&program::run(self.command(line).arg("--json")).unwrap().stdout).unwrap()
    }

    /// Waits until a topic's route has exactly these Raft groups, and returns their rows.
    #[track_caller]
    fn await_groups(&self, topic: &str, wanted: &[&str]) -> Vec<Value> {
        let mut rows = Vec::new();
        let waited = await_that("the route has the groups", PATIENCE, || {
            rows = self.json(&format!("admin topic show {topic}"))["brokers"].as_array().unwrap().clone();
            rows.sort_by_key(|row| row["broker_name"].to_string());
            Ok(rows.iter().map(|row| &row["broker_name"]).eq(wanted))
        });
        assert!(waited.is_ok(), "{topic} is not in {wanted:?}: {rows:?}");
        rows
    }

    fn await_unlisted(&self, broker: &str) {
        let is_unlisted =
            || Ok(cluster_info_by(self.0.namesrv(), Connection::open)?["brokerAddrTable"][broker].is_null());
        await_that("the name server has forgotten the group", PATIENCE, is_unlisted).unwrap();
    }

    fn call(&self, broker: &str, code: i32, fields: &[(&str, String)], body: &[u8]) -> ledgermq_tests::wire::Answer {
        Connection::open(&self.0.await_leading(broker).unwrap()).unwrap().call(code, fields, body).unwrap()
    }

    /// Stores a message in queue 0 of a Raft group, and returns the response code.
    fn send(&self, broker: &str, topic: &str, properties: &str) -> i32 {
        self.call(broker, RequestCode::SEND_MESSAGE_V2, &send_fields("p", topic, 0, properties), b"m").code
    }

    /// Returns a consumer group's stored offset in a queue.
    fn offset(&self, broker: &str, topic: &str, queue: u32) -> Option<i64> {
        let fields = [("consumerGroup", "g"), ("topic", topic), ("setZeroIfNotFound", "false")];
        let mut fields = fields.map(|(name, value)| (name, value.to_owned())).to_vec();
        fields.push(("queueId", queue.to_string()));
        self.call(broker, RequestCode::QUERY_CONSUMER_OFFSET, &fields, &[]).number("offset").ok()
    }
}

/// A change must not put a topic into further Raft groups. Added queues must have the topic's type
/// and permission, or sends to them fail. A deduplicating topic must stay in its one group.
#[test]
fn a_topic_keeps_its_groups_and_its_settings_spread_with_it() {
    let scene = Scene::start(&[]);
    scene.expect("admin topic create Audit --broker broker-b --type delay --namespace prod", 0, &[]);
    scene.expect("admin topic create Audit --queues 3", 0, &["Audit has 3 queues on broker-b"]);
    let fields = [("topic", "Audit"), ("readQueueNums", "3"), ("writeQueueNums", "3"), ("perm", "4")];
    let fields = fields.map(|(name, value)| (name, value.to_owned()));
    assert_eq!(scene.call("broker-b", RequestCode::UPDATE_AND_CREATE_TOPIC, &fields, &[]).code, 0);
    scene.await_groups("Audit", &["broker-b"]);
    scene.expect("admin topic create Audit --broker broker-a", 0, &[]);
    scene.await_groups("Audit", &ALL[..2]);
    scene.expect("admin topic create Audit", 0, &["Audit has 3 queues on every broker name"]);
    for row in scene.await_groups("Audit", &ALL) {
        assert_eq!((&row["write_queues"], &row["perm"]), (&json!(3), &json!(4)), "{row}");
        assert_eq!(row["attributes"], json!({"message.type": "DELAY", "namespace": "prod"}));
    }
    scene.expect("admin topic show Audit", 0, &["TYPE", "delay", "on broker-c: namespace=prod"]);

    scene.expect("admin topic create Once --dedup --broker broker-c", 0, &[]);
    for options in ["", " --queues 16", " --dedup --dedup-window-ms 5000"] {
        scene.expect(&format!("admin topic create Once{options}"), 0, &["on broker-c"]);
    }
    scene.expect("admin topic create Once --broker broker-a", 1, &["in broker-c only"]);
    scene.expect("admin topic create Small --broker broker-a", 0, &[]);
    scene.expect("admin topic spread Small Once", 1, &["in broker-c only"]);
    scene.expect("admin topic spread Small Typo", 1, &["topic Typo does not exist"]);
    scene.expect("admin topic spread --all", 1, &["Add --yes to spread Small"]);
    scene.expect("admin topic spread --all --dry-run", 0, &["Small would get queues on broker-b, broker-c"]);
    scene.await_groups("Small", &["broker-a"]);
    assert_eq!(scene.json("admin topic spread --all --yes")["topic"], "Small");
    scene.await_groups("Small", &ALL);
    scene.await_groups("Once", &["broker-c"]);
}

/// A typo must not create in silence, and `create` must not change in silence. Scripts go on.
#[test]
fn a_result_says_what_was_created_or_changed_and_a_person_is_asked() {
    let scene = Scene::start(&[]);
    scene.expect("admin topic create T --retention 2h", 0, &["T is created"]);
    scene.expect("admin consumer-group set g", 0, &["g is created"]);
    // The command asks no question about a removal that the cluster would refuse.
    let seen = scene.on_terminal("admin node remove node-1", "n");
    assert!(seen.contains("add a node first") && !seen.contains("[y/N]"), "{seen}");
    scene.0.add_node().unwrap();
    let is_asked = || Ok(scene.on_terminal("admin node remove node-1", "n").contains("[y/N]"));
    await_that("the new node counts", PATIENCE, is_asked).unwrap();
    for (line, question) in [
        ("admin topic create T --type delay", "T exists: change it (type normal -> delay)?"),
        ("admin topic set Typo --queues 1", "Typo does not exist: create it?"),
        ("admin subscription set typo --consume false", "typo does not exist: create it?"),
        ("admin dlq replay --consumer-group g", "dead letters to g again?"),
        ("admin node remove node-1", "and remove it?"),
    ] {
        let seen = scene.on_terminal(line, "n");
        assert!(seen.contains(question) && seen.contains("nothing was changed"), "{line}: {seen}");
    }
    for line in ["admin topic set T --queues 9", "admin topic create T --queues 10 --yes"] {
        let seen = scene.on_terminal(line, "n");
        assert!(seen.contains("T is changed: queues") && !seen.contains("[y/N]"), "{line}: {seen}");
    }
    scene.expect("admin topic create T --type delay --retention 3h", 0, &["type normal -> delay; retention 2h -> 3h"]);
    scene.expect("admin subscription set g --consume false", 0, &["g is changed: consume true -> false"]);
    scene.expect("admin config auto_create_topics=false --broker broker-a", 0, &["auto_create_topics true -> false"]);
    scene.expect("admin quota set Topic:T --send-messages 5", 0, &["the quota of Topic:T is created"]);
    scene.expect("admin quota set Topic:T --send-messages 7", 0, &["send-messages 5 -> 7"]);
    scene.expect("admin quota remove Topic:T", 0, &["send-messages 7 -> none"]);
    scene.await_groups("T", &ALL);
    scene.expect("admin topic show T", 0, &["retention.ms=10800000 (3h)"]);
    assert_eq!(scene.json("admin topic list --no-system"), json!(["T"]));
}

/// Seconds in the place of milliseconds mean 1970, and a reset to that time repeats all messages.
#[test]
fn every_time_is_shown_as_it_was_read() {
    let scene = Scene::start(&[]);
    scene.expect("admin topic create T --queues 1", 0, &[]);
    scene.await_groups("T", &ALL);
    scene.expect("produce -t T one", 0, &[]);
    scene.expect("consume -t T -g g", 0, &["one"]);
    for line in [
        "admin offset reset -g g -t T --dry-run --time",
        "admin topic purge T --dry-run --before",
        "admin message print -t T --time",
        "admin message find key -t T --from",
        "consume -t T --time",
    ] {
        scene.expect(&format!("{line} 1700000000"), 0, &["is read as 1970-01-20", "did you mean 1700000000000?"]);
    }
    // A script may read both output streams as one.
    for line in ["admin message print -t T --json --time", "consume -t T --json --time"] {
        serde_json::from_str::<Value>(&scene.expect(&format!("{line} 1h"), 0, &["one"])).unwrap();
        scene.expect(&format!("{line} 1700000000"), 0, &["did you mean 1700000000000?"]);
    }
}

/// More queues let a key's new messages overtake its unread ones. An operator must learn that
/// first, but a released command line must not start to fail in a script.
#[test]
fn more_queues_never_break_order_in_silence() {
    let scene = Scene::start(&[]);
    scene.expect("admin topic create Ship --type fifo --queues 2 --broker broker-a", 0, &[]);
    scene.expect("produce -t Ship --order 42 packed", 0, &[]);
    scene.expect("consume -t Ship -g g", 0, &["packed"]);
    scene.expect("produce -t Ship --order 42 shipped paid", 0, &[]);
    let warning = ["moves 67 % of its keys (67 % for gRPC producers)", "offset remove -g g -t Ship"];
    scene.expect("admin topic spread Ship", 1, &[warning[0], warning[1], "Add --yes"]);
    scene.expect("admin topic spread Ship --yes --wait 1s", 1, &["was not changed", warning[1]]);
    scene.await_groups("Ship", &["broker-a"]);

    let mut waiting = scene.command("admin topic spread Ship --yes --wait 5m");
    let mut waiting = waiting.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    scene.expect("consume -t Ship -g g", 0, &["shipped", "paid"]);
    assert!(waiting.wait().unwrap().success());
    scene.await_groups("Ship", &ALL);
    // The consumer group is not running, and must still start at the added queues' first messages.
    assert_eq!([scene.offset("broker-b", "Ship", 0), scene.offset("broker-c", "Ship", 1)], [Some(0); 2]);
    scene.expect("admin topic create Ship --queues 3", 0, &["warning: Ship is ordered", "has 3 queues"]);
    assert_eq!(scene.offset("broker-a", "Ship", 2), Some(0));

    // A topic without a type is ordered by its consumers: by their setting, or by their locks.
    for topic in ["Set", "Locked"] {
        scene.expect(&format!("admin topic create {topic} --queues 1 --broker broker-a"), 0, &[]);
        scene.expect(&format!("produce -t {topic} one"), 0, &[]);
        scene.expect(&format!("consume -t {topic} -g of{topic}"), 0, &["one"]);
        assert_eq!(scene.json(&format!("admin topic spread {topic} --dry-run"))["key_moves"], Value::Null);
    }
    scene.expect("admin subscription set ofSet --ordered true", 0, &[]);
    let queue = json!({"brokerName": "broker-a", "queueId": 0, "topic": "Locked"});
    let lock = json!({"consumerGroup": "ofLocked", "clientId": "c", "mqSet": [queue]}).to_string();
    assert_eq!(scene.call("broker-a", RequestCode::LOCK_BATCH_MQ, &[], lock.as_bytes()).code, 0);
    scene.expect("admin topic spread Set Locked", 1, &["Set is ordered", "Locked is ordered", "67 % of its keys to"]);
}

/// A topic must leave a Raft group only when nothing there is unread, or the operator accepts the
/// loss.
#[test]
fn a_topic_leaves_a_group_without_losing_messages() {
    let scene = Scene::start(&["--set", "auto_create_topics=false"]);
    scene.expect("admin topic create T --queues 1", 0, &[]);
    assert_eq!(scene.send("broker-c", "T", ""), 0);
    scene.expect("admin topic leave T --broker broker-c --yes", 1, &["1 message of topic T, which no group reads"]);
    scene.expect("consume -t T -g g", 0, &[]);
    // The group has read nothing in broker-a, and must have its account there too.
    assert_eq!(scene.send("broker-a", "T", ""), 0);
    scene.expect("admin topic purge T --broker broker-a --yes", 0, &["1 unread message of topic T for group g"]);
    scene.expect("admin offset note -g g", 0, &["has missed 1 "]);
    scene.expect("admin offset note -g g -t Typo", 1, &["Typo"]);
    assert_eq!(scene.send("broker-c", "T", ""), 0);
    scene.expect("admin topic leave T --broker broker-c --yes", 1, &["nothing was changed", "offset remove -g g -t T"]);
    scene.expect("admin topic leave T --broker broker-c --yes --wait 1s", 1, &["takes no more sends"]);
    assert_ne!(scene.send("broker-c", "T", ""), 0);
    scene.expect("admin topic spread T --broker broker-c", 0, &["T has got queues on broker-c"]);
    assert_eq!(scene.send("broker-c", "T", ""), 0);
    scene.expect("consume -t T -g g", 0, &[]);
    scene.expect("admin topic leave T --broker broker-c", 1, &["Add --yes"]);
    scene.expect("admin topic leave T --broker broker-c --yes", 0, &["T has left broker-c"]);
    scene.await_groups("T", &ALL[..2]);

    assert_eq!(scene.send("broker-b", "T", "TIMER_DELAY_SEC\u{1}3600\u{2}"), 0);
    scene.expect("admin topic leave T --broker broker-b --yes", 1, &["up to 1 delayed or undecided message of"]);
    scene.expect("admin topic leave T --broker broker-b --yes --discard-unread", 0, &["warning: this loses up to 1"]);
    scene.await_groups("T", &ALL[..1]);
    scene.expect("admin topic leave T --broker broker-a --yes", 1, &["only broker-a has topic T"]);
    scene.expect("admin topic leave T --broker broker-b --yes", 1, &["broker-b does not have topic T"]);
}

/// Short-lived producers must not create all topics in the first Raft group.
#[test]
fn automatically_created_topics_spread_over_the_groups() {
    let scene = Scene::start(&[]);
    let home = |n| scene.json(&format!("produce -t New{n} first"))["broker_name"].as_str().unwrap().to_owned();
    assert_eq!((0..3).map(home).collect::<BTreeSet<_>>(), ALL.map(str::to_owned).into());
}

/// A Raft group that is down must get the changes of its topics when it returns.
#[test]
fn changes_reach_a_group_that_is_down() {
    let scene =
        Scene(Cluster::builder().listed("the fourth group must keep its only replica on node 3").start().unwrap());
    let (cluster, birth) = (&scene.0, scene.0.dir().join("d.json"));
    let (node, birth) = (cluster.node(3).unwrap(), birth.display());
    let (port, _ports) = claim_ports().unwrap();
    let config = cluster.dir().join("node-3/broker.toml");
    let member = format!("{},127.0.0.1:{}", node.raft, port + 10);
    scene.expect(&format!("admin group draw -g broker-d --segment-mib 4 --out {birth} --member {member}"), 0, &[]);
    scene.expect(&format!("admin group create --birth {birth} --config {} --yes", config.display()), 0, &[]);
    let restart = || {
        cluster.restart(3).unwrap();
        scene.expect("admin health --wait 2m", 0, &[]);
        await_that("broker-d leads", PATIENCE, || Ok(scene.json("admin cluster").to_string().contains("broker-d")))
            .unwrap();
    };
    cluster.terminate(3).unwrap();
    restart();
    let all = ["broker-a", "broker-b", "broker-c", "broker-d"];
    for topic in ["Changed", "Deleted"] {
        scene.expect(&format!("admin topic create {topic} --queues 1"), 0, &[]);
        scene.await_groups(topic, &all);
    }
    scene.expect("admin topic create Spread --type fifo --broker broker-a", 0, &[]);

    cluster.terminate(3).unwrap();
    for broker in ALL {
        cluster.await_leading(broker).unwrap();
    }
    scene.expect("admin topic create Changed --queues 3", 0, &["broker-d is down"]);
    scene.expect("admin topic spread Spread --yes", 0, &["broker-d is down"]);
    scene.expect("admin topic delete Deleted --yes", 0, &[]);
    // A purge cannot be made up for later, so it must not pass over the group.
    scene.expect("admin topic purge Changed --yes", 1, &["nothing was changed, because broker-d"]);
    restart();
    assert_eq!(scene.await_groups("Changed", &all)[3]["write_queues"], 3);
    assert_eq!(scene.await_groups("Spread", &all)[3]["message_type"], "fifo");
    scene.expect("admin topic show Deleted", 1, &[]);
}

/// A purge must not pass over a Raft group that the catalogue cannot vouch for, whether the group
/// is unlisted and drains, or has only a stale member. The catalogue keeps no dead-letter topic.
#[test]
#[ignore = "drill: waits for the command's timeouts"]
fn a_purge_passes_over_no_group_without_a_leader() {
    let scene = Scene::start(&[]);
    let create_in = |topic: &str, broker: &str| {
        scene.expect(&format!("admin topic create {topic} --queues 1 --broker {broker}"), 0, &[]);
        await_that("a message is stored", PATIENCE, || Ok(scene.send(broker, topic, "") == 0)).unwrap();
    };
    create_in("%DLQ%drained", "broker-a");
    create_in("%DLQ%drained", "broker-c");
    scene.expect("admin balance pause", 0, &[]);
    scene.expect("admin raft remove 2 3 -g broker-a --yes", 0, &[]);
    scene.expect("admin raft remove 1 2 -g broker-c --yes", 0, &[]);
    scene.expect("admin group retire broker-c --drain --no-wait --yes", 0, &[]);
    scene.0.kill(3).unwrap();
    scene.await_unlisted("broker-c");
    scene.expect("admin topic purge %DLQ%drained --yes", 1, &["nothing was changed, because broker-c"]);

    scene.0.restart(3).unwrap();
    scene.0.kill(1).unwrap();
    scene.await_unlisted("broker-a");
    scene.0.await_leading("broker-b").unwrap();
    create_in("%DLQ%late", "broker-b");
    for node in [2, 3] {
        scene.0.kill(node).unwrap();
    }
    scene.0.restart(1).unwrap();
    scene.0.await_leading("broker-a").unwrap();
    scene.expect("admin topic purge %DLQ%late --broker broker-b --yes", 1, &["nothing was changed, because broker-b"]);
}

/// A Raft group can get a topic while the ordering group is down, and die before it reports that.
#[test]
#[ignore = "drill: waits for the command's timeouts"]
fn a_purge_names_a_silent_group_that_may_have_the_topic() {
    let scene = Scene::start(&[]);
    scene.expect("admin balance pause", 0, &[]);
    scene.expect("admin raft remove 2 3 -g broker-a --yes", 0, &[]);
    scene.expect("admin raft remove 1 2 -g broker-c --yes", 0, &[]);
    scene.0.kill(1).unwrap();
    scene.await_unlisted("broker-a");
    scene.0.await_leading("broker-b").unwrap();
    scene.expect("admin topic create Late --queues 1 --broker broker-b,broker-c", 0, &[]);
    scene.0.kill(3).unwrap();
    scene.await_unlisted("broker-c");
    scene.0.restart(1).unwrap();
    for broker in ["broker-a", "broker-b"] {
        scene.0.await_leading(broker).unwrap();
    }
    for command in ["purge Late --yes", "create Late --retention 1h --yes"] {
        scene.expect(&format!("admin topic {command}"), 0, &["warning: broker-c does not respond and is left out"]);
    }
    scene.expect("admin topic purge Late --broker broker-c --yes", 1, &["nothing was changed, because broker-c"]);
}

/// A purge and a shorter retention must say what they delete, ask, and reach every Raft group.
#[test]
fn a_deletion_of_old_messages_is_counted_and_confirmed() {
    let scene = Scene::start(&[]);
    let kept = |topic: &str| -> i64 {
        let status = scene.json(&format!("admin topic status {topic}"));
        let messages = |queue: &Value| queue["max_offset"].as_i64().unwrap() - queue["min_offset"].as_i64().unwrap();
        status["queues"].as_array().unwrap().iter().map(messages).sum()
    };
    // The catalogue does not keep a dead-letter topic, so its changes take another way.
    let topics = ["Clicks", "%DLQ%g"];
    let fill = |topic| ALL.iter().for_each(|broker| assert_eq!(scene.send(broker, topic, ""), 0));
    for topic in topics {
        scene.expect(&format!("admin topic create {topic} --queues 2"), 0, &[]);
        scene.await_groups(topic, &ALL);
        fill(topic);
        let purge = |options: &str, status, part: &str| {
            scene.expect(&format!("admin topic purge {topic}{options}"), status, &[part]);
        };
        purge("", 1, &format!("Add --yes to purge {topic} of 3 messages"));
        purge(" --dry-run", 0, "would lose 3 messages");
        purge(" --before 1h", 0, "has lost 0 messages");
        purge(" --broker broker-b --yes", 0, "has lost 1 message");
        assert_eq!(kept(topic), 2);
        let purged = scene.json(&format!("admin topic purge {topic} --yes"));
        assert_eq!(purged["brokers"], json!({"broker-a": 1, "broker-b": 0, "broker-c": 1}));
        assert_eq!(kept(topic), 0);

        fill(topic);
        let retain = |value: &str, status, part: &str| {
            scene.expect(&format!("admin topic create {topic} --retention {value}"), status, &[part]);
        };
        retain("30d", 1, "first raise retention_ms");
        retain("72", 2, "such as 90s");
        retain("1h", 0, "has 2 queues");
        await_that("the messages are a second old", PATIENCE, || {
            Ok(scene.json(&format!("admin topic purge {topic} --before 2s --dry-run"))["messages"] == 3)
        })
        .unwrap();
        retain("1s", 1, "the new retention deletes 3 messages");
        assert_eq!(kept(topic), 3);
        retain("1s --yes", 0, "has 2 queues");
        await_that("the messages expire", PATIENCE, || Ok(kept(topic) == 0)).unwrap();
        retain("default", 0, "has 2 queues");
        assert!(scene.await_groups(topic, &ALL).iter().all(|row| row["attributes"] == json!({})));
    }
    scene.expect("admin topic create Read --queues 1 --broker broker-a", 0, &[]);
    assert_eq!(scene.send("broker-a", "Read", ""), 0);
    scene.expect("consume --topic Read --group g --max 1", 0, &[]);
    // RocketMQ's request adds the topic to broker-b, where the consumer group then has no offset.
    ledgermq_tests::load::create_at(&scene.0.await_leading("broker-b").unwrap(), "Read", 1).unwrap();
    assert_eq!([scene.send("broker-a", "Read", ""), scene.send("broker-b", "Read", "")], [0, 0]);
    scene.await_groups("Read", &ALL[..2]);
    scene.expect(
        "admin topic purge Read --broker broker-b --dry-run",
        0,
        &["this loses 1 unread message of topic Read for group g"],
    );
    let warning = "warning: this loses 2 unread messages of topic Read for group g";
    scene.expect("admin topic delete Read", 1, &[warning, "Add --yes"]);
    let warning_of_account = "warning: this loses 1 unread message of topic Read for group g";
    scene.expect("admin subscription delete g", 1, &[warning_of_account, "Add --yes"]);
    scene.expect("admin topic purge Read --yes", 0, &["has lost 3 messages", warning]);
    assert_eq!(scene.json("admin offset show -g g -t Read")["lag"], 0);
    scene.expect("admin subscription set g", 0, &[]);
    scene.expect("admin offset reset -g g -t Read --time first --dry-run", 0, &["consumed again, 0 skipped"]);
    scene.expect("admin topic purge Typo", 1, &["topic Typo does not exist"]);
    scene.expect("admin topic purge TBW102 --yes", 1, &["belongs to the system"]);

    scene.expect("admin topic create Clicks --retention 2h", 0, &[]);
    scene.expect("admin topic create Audit --retention 2h --broker broker-a", 0, &[]);
    scene.expect("admin config retention_ms=1h --yes", 0, &["overrides the longer retention of Clicks in broker-b"]);
    scene.expect("admin topic spread Audit", 0, &["has got queues on broker-b, broker-c"]);
    scene.expect("admin health", 0, &["topic Clicks has a longer retention than its Raft group"]);
    scene.expect("admin config -g broker-c retention_ms=9h --yes", 0, &[]);
    scene.expect("admin topic create Clicks --retention 9h --broker broker-c", 0, &[]);
    scene.expect("admin topic create Clicks --retention 9h --broker broker-b", 1, &["after 3600000 ms"]);
}

/// The record must have what the preview has announced.
#[test]
fn a_purge_records_the_loss_of_a_group_with_offsets_elsewhere() {
    let scene = Scene::start(&[]);
    scene.expect("admin topic create T --queues 1", 0, &[]);
    scene.expect("admin subscription set g", 0, &[]);
    scene.expect("admin offset set -g g -t T broker-a:0=0 --yes", 0, &[]);
    assert_eq!(scene.send("broker-b", "T", ""), 0);
    scene.expect("admin topic purge T --yes", 0, &["1 unread message of topic T for group g"]);
    assert_eq!(scene.json("admin offset show -g g")["accounts"][0]["deleted_unread"], json!({"purge": 1}));
}

/// A service that was down for long is just what a prune selects.
#[test]
fn a_prune_names_the_groups_that_are_still_owed_messages() {
    let scene = Scene::start(&[]);
    scene.expect("admin topic create T --queues 1", 0, &[]);
    scene.expect("consume -t T -g g", 0, &[]);
    assert_eq!(scene.send("broker-a", "T", ""), 0);
    let is_named = || {
        let mut prune = scene.command("admin subscription prune --unused-for 1s --dry-run");
        Ok(program::words(&program::output(&mut prune)?).contains("group g has 1 unread message"))
    };
    await_that("the preview names the group", PATIENCE, is_named).unwrap();
}
