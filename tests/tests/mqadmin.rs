//! Runs RocketMQ's `mqadmin` against a real cluster and checks the values that it prints.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ledgermq_tests::cluster::{Cluster, GROUP, NODES, PATIENCE};
use ledgermq_tests::history::{Event, History, monotonic_ns};
use ledgermq_tests::java::{NEWEST, PREVIOUS};
use ledgermq_tests::mqadmin::{Mqadmin, rows, value};
use ledgermq_tests::peer::{Library, Peer};
use ledgermq_tests::program;
use ledgermq_tests::stage::{Stage, fault};

const CLUSTER: &str = "DefaultCluster";

/// Bodies of the messages that the tests query.
const BODIES: [&str; 3] = ["first words", "second words", "third words"];

fn start(release: &str, dir: &Path) -> (Cluster, Mqadmin) {
    let shape = Cluster::builder().groups(1, "the expected tables have the rows of one broker name");
    let cluster = shape.without_users("the producers and consumers beside mqadmin do not sign").start().unwrap();
    cluster.await_leader(None).unwrap();
    let mqadmin = Mqadmin::start_of(release, cluster.namesrv(), dir).unwrap();
    (cluster, mqadmin)
}

/// Creates a topic with four queues and waits until it has a route.
fn create(mqadmin: &mut Mqadmin, topic: &str) -> String {
    create_with(mqadmin, topic, "4")
}

fn create_with(mqadmin: &mut Mqadmin, topic: &str, queues: &str) -> String {
    let printed = mqadmin.run(&["updateTopic", "-c", CLUSTER, "-t", topic, "-r", queues, "-w", queues]).unwrap();
    mqadmin.run_until(&["topicRoute", "-t", topic], "routable", |printed| printed.contains(GROUP)).unwrap();
    printed
}

/// Sends a message to queue 2 and returns its unique id.
fn send(mqadmin: &mut Mqadmin, topic: &str, body: &str) -> String {
    let words = ["sendMessage", "-t", topic, "-p", body, "-b", GROUP, "-i", "2", "-k", "key-1", "-c", "tag-a"];
    // Repeat the `mqadmin` send only if it timed out before its request was written, so that no
    // message is stored twice. A busy machine can cause that, because the timeout is fixed at 3 s.
    let is_unsent = |printed: &str| printed.contains("invokeSync call the addr") || printed.contains("call timeout");
    let printed = mqadmin.run_until(&words, "sent", |printed| !is_unsent(printed)).unwrap();
    let [row] = &rows(&printed, GROUP)[..] else { panic!("{printed}") };
    assert_eq!(row[1..3], ["2", "SEND_OK"], "{printed}");
    row[3].to_owned()
}

/// Sends the three `BODIES`. Returns their unique ids, and a time between the first and the second
/// send, in ms since 1970.
fn send_all(mqadmin: &mut Mqadmin, topic: &str) -> ([String; 3], String) {
    let first = send(mqadmin, topic, BODIES[0]);
    // Wait until the millisecond of the first message's store time has passed.
    std::thread::sleep(Duration::from_millis(5));
    let between = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis().to_string();
    let [second, third] = [BODIES[1], BODIES[2]].map(|body| send(mqadmin, topic, body));
    ([first, second, third], between)
}

fn number(text: &str) -> f64 {
    text.parse().unwrap_or_else(|_| panic!("{text:?} is not a number"))
}

/// Operators must be able to create, use, inspect and delete a topic with RocketMQ's own `mqadmin`.
#[test]
fn a_cluster_its_topics_and_messages_as_mqadmin_prints_them() {
    check_topics_and_messages(NEWEST);
}

/// The `mqadmin` of the release before the newest must print the same values.
#[test]
#[ignore = "release: repeats two tests with another release"]
fn the_previous_mqadmin_prints_the_same() {
    check_topics_and_messages(PREVIOUS);
    check_groups_and_clients(PREVIOUS);
}

fn check_topics_and_messages(release: &str) {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, mut mqadmin) = start(release, dir.path());
    let leader = cluster.leader().unwrap().address().to_owned();
    let topic = "mqadmin-topic";

    let printed = create(&mut mqadmin, topic);
    assert!(printed.contains(&format!("create topic to {leader} success.")), "{printed}");
    let config = format!("TopicConfig [topicName={topic}, readQueueNums=4, writeQueueNums=4, perm=RW-");
    assert!(printed.contains(&config), "{printed}");
    let printed = mqadmin.run(&["topicList"]).unwrap();
    assert!(printed.lines().any(|line| line == topic) && printed.lines().any(|line| line == "TBW102"), "{printed}");
    let printed = mqadmin.run(&["topicRoute", "-t", topic]).unwrap();
    let route: String = printed.split_whitespace().collect();
    for part in [
        format!("\"brokerName\":\"{GROUP}\""),
        format!("0:\"{leader}\"").replace("0:", "\"brokerAddrs\":{0:"),
        "\"perm\":6,\"readQueueNums\":4,\"topicSysFlag\":0,\"writeQueueNums\":4".to_owned(),
    ] {
        assert!(route.contains(&part), "{part} in {route}");
    }

    let (ids, between) = send_all(&mut mqadmin, topic);
    let second = messages(&mut mqadmin, topic, &ids, &between);
    by_id(&mut mqadmin, topic, &second);
    figures(&cluster, &mut mqadmin, topic, &leader);
    let looked_for = [value(&second, "OffsetID").unwrap(), &ids[1], &between];
    by_applications(&cluster, &mut mqadmin, dir.path(), topic, looked_for);
    a_reset_to_a_message(&cluster, &mut mqadmin, topic, &ids[1]);

    queue_commands(&mut mqadmin, topic);
    settings(&mut mqadmin, topic, &leader);
    lists_and_files(&mut mqadmin, dir.path(), &leader);

    let printed = mqadmin.run(&["deleteTopic", "-c", CLUSTER, "-t", topic]).unwrap();
    for place in [format!("cluster [{CLUSTER}]"), "NameServer".to_owned()] {
        assert!(printed.contains(&format!("delete topic [{topic}] from {place} success.")), "{printed}");
    }
    let printed = mqadmin.run(&["topicList"]).unwrap();
    assert!(!printed.contains(topic), "{printed}");
    let printed = mqadmin.print(&["topicStatus", "-t", topic]).unwrap();
    assert!(printed.contains("No topic route info in name server for the topic"), "{printed}");
    // The recreated topic must be empty, although the old messages are still in the log.
    create(&mut mqadmin, topic);
    let printed = mqadmin.run(&["topicStatus", "-t", topic]).unwrap();
    assert_eq!(rows(&printed, GROUP)[2], [GROUP, "2", "0", "0"], "{printed}");
    replicas(&cluster, &mut mqadmin);
}

/// Checks that `ledgermq admin` can reset a group's offsets to a message by either id that
/// RocketMQ's tools print.
fn a_reset_to_a_message(cluster: &Cluster, mqadmin: &mut Mqadmin, topic: &str, unique_id: &str) {
    let group = "mqadmin-moved";
    mqadmin.run(&["updateSubGroup", "-c", CLUSTER, "-g", group]).unwrap();
    let printed = mqadmin.run(&["queryMsgByOffset", "-t", topic, "-b", GROUP, "-i", "2", "-o", "1"]).unwrap();
    let reset = |id: &str, how: &str| -> serde_json::Value {
        let mut command = cluster.command().unwrap();
        command.args(["admin", "offset", "reset", "--group", group, "--topic", topic, "--message-id", id]);
        let output = program::output(command.args([how, "--json"])).unwrap();
        assert!(output.status.success(), "{}", program::words(&output));
        let said: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!((&said["queues"][2]["to"], &said["queues"][2]["end"]), (&1.into(), &3.into()), "{id}: {said}");
        said
    };
    reset(unique_id, "--yes");
    let planned = reset(value(&printed, "OffsetID").unwrap(), "--dry-run");
    assert_eq!(planned["queues"][2]["from"], 1, "the first reset already moved the group there: {planned}");
}

/// Queries the messages by offset and key, prints them and consumes them. Returns the output for
/// the second message.
fn messages(mqadmin: &mut Mqadmin, topic: &str, ids: &[String; 3], between: &str) -> String {
    let printed = mqadmin.run(&["topicStatus", "-t", topic]).unwrap();
    let queues = rows(&printed, GROUP);
    assert_eq!(queues.len(), 4, "{printed}");
    assert_eq!(queues[0], [GROUP, "0", "0", "0"], "{printed}");
    assert_eq!(queues[2][..4], [GROUP, "2", "0", "3"], "{printed}");
    assert_eq!(queues[2].len(), 6, "a date and a time: {printed}");
    // mqadmin merges the brokers' queue offsets but not their rates, so the rate is always 0.
    assert_eq!(value(&printed, "Topic Put TPS"), Some("0.0"), "{printed}");

    let by_offset = ["queryMsgByOffset", "-t", topic, "-b", GROUP, "-i", "2", "-o", "1", "-f", "UTF-8"];
    let second = mqadmin.run(&by_offset).unwrap();
    for (name, expected) in [
        ("Topic", topic),
        ("Tags", "[tag-a]"),
        ("Keys", "[key-1]"),
        ("Queue ID", "2"),
        ("Queue Offset", "1"),
        ("Reconsume Times", "0"),
        ("Message Body", BODIES[1]),
    ] {
        assert_eq!(value(&second, name), Some(expected), "{name}: {second}");
    }
    assert!(value(&second, "Properties").unwrap().contains(&ids[1]), "{second}");
    assert!(second.contains("WARN: No Consumer"), "{second}");

    let by_key = query_by_key(mqadmin, &["queryMsgByKey", "-t", topic, "-k", "key-1"]);
    for (offset, id) in ["0", "1", "2"].iter().zip(ids) {
        let [row] = &rows(&by_key, id)[..] else { panic!("{by_key}") };
        assert_eq!(row[..3], [id.as_str(), "2", *offset], "{by_key}");
    }
    for (bound, within) in [("-b", &ids[1..]), ("-e", &ids[..1])] {
        let printed = query_by_key(mqadmin, &["queryMsgByKey", "-t", topic, "-k", "key-1", bound, between]);
        let found: Vec<&String> = ids.iter().filter(|id| printed.contains(id.as_str())).collect();
        assert_eq!(found, within.iter().collect::<Vec<_>>(), "{bound} {between}: {printed}");
    }
    let by_unique_key = query_by_key(mqadmin, &["queryMsgByUniqueKey", "-t", topic, "-i", &ids[1]]);
    for name in ["Topic", "Tags", "Keys", "Queue ID", "Queue Offset", "CommitLog Offset", "Store Timestamp"] {
        assert_eq!(value(&by_unique_key, name), value(&second, name), "{name}: {by_unique_key}");
    }

    let printed = mqadmin.run(&["@search", topic, GROUP, "2", between]).unwrap();
    assert_eq!(printed.trim(), "1 0", "the first one that is not older, and the last one that is not newer");

    let printed = mqadmin.run(&["printMsg", "-t", topic]).unwrap();
    let queue = format!("minOffset=0, maxOffset=3, MessageQueue [topic={topic}, brokerName={GROUP}, queueId=2]");
    assert!(printed.contains(&queue), "{printed}");
    let consumed = mqadmin.run(&["consumeMessage", "-t", topic, "-b", GROUP, "-i", "2"]).unwrap();
    assert!(consumed.contains("Consume ok") && consumed.contains("status=NO_NEW_MSG, offset=3"), "{consumed}");
    for (id, body) in ids.iter().zip(BODIES) {
        for printed in [&printed, &consumed] {
            let line = printed.lines().find(|line| line.starts_with(&format!("MSGID: {id} ")));
            assert!(line.is_some_and(|line| line.ends_with(&format!("BODY: {body}"))), "{id}: {printed}");
        }
    }
    second
}

/// Repeats a query by key until it finds a message. `mqadmin` reports a failed connection or a
/// timeout as an empty result.
fn query_by_key(mqadmin: &mut Mqadmin, words: &[&str]) -> String {
    let is_empty = |printed: &str| printed.contains("query message by key finished, but no message");
    mqadmin.run_until(words, "found", |printed| !is_empty(printed)).unwrap()
}

/// Queries the same message by its offset id, which names the broker that stored it. Retries,
/// because that broker may have just restarted.
fn by_id(mqadmin: &mut Mqadmin, topic: &str, printed: &str) {
    let id = value(printed, "OffsetID").unwrap();
    let is_found = |printed: &str| value(printed, "OffsetID") == Some(id);
    let query = ["queryMsgById", "-t", topic, "-i", id, "-f", "UTF-8"];
    let found = mqadmin.run_until(&query, "found", is_found).unwrap();
    for name in ["Queue Offset", "CommitLog Offset", "Store Timestamp", "Store Host", "Message Body"] {
        assert_eq!(value(&found, name), value(printed, name), "{name}: {found}");
    }
}

/// Checks the broker's statistics after three messages were stored and read several times.
fn figures(cluster: &Cluster, mqadmin: &mut Mqadmin, topic: &str, leader: &str) {
    let printed = mqadmin.run(&["clusterList"]).unwrap();
    let members = rows(&printed, CLUSTER);
    assert_eq!(members.len() as u64, NODES, "{printed}");
    let mut addresses: Vec<String> = members.iter().map(|row| row[3].to_owned()).collect();
    let mut expected: Vec<String> = cluster.nodes().unwrap().iter().map(|node| node.address().to_owned()).collect();
    addresses.sort();
    expected.sort();
    assert_eq!(addresses, expected, "{printed}");
    for row in &members {
        assert_eq!((row[1], row[2] == "0"), (GROUP, row[3] == leader), "{printed}");
        assert!(row[4].starts_with("LedgerMQ-") && row[row.len() - 1] == "true", "{printed}");
        let (hours, space) = (number(row[row.len() - 3]), number(row[row.len() - 2]));
        assert!((0.0..1.0).contains(&hours) && space > 0.0 && space < 1.0, "{printed}");
    }

    let printed = mqadmin.run(&["brokerStatus", "-b", leader]).unwrap();
    assert_eq!(value(&printed, "msgPutTotalTodayNow"), Some("3"), "{printed}");
    assert_eq!(value(&printed, "brokerActive"), Some("true"), "{printed}");
    assert_eq!(value(&printed, "ledgermq.role"), Some("leader"), "{printed}");
    let rates: Vec<f64> = value(&printed, "putTps").unwrap().split(' ').map(number).collect();
    assert!(rates.len() == 3 && rates[2] > 0.0, "over ten minutes: {printed}");
    // Seven messages were read so far: one by queryMsgByOffset, three by printMsg and three by
    // consumeMessage.
    assert_eq!(value(&printed, "msgGetTotalTodayNow"), Some("7"), "{printed}");

    let printed = mqadmin.run(&["statsAll", "-t", topic]).unwrap();
    let [row] = &rows(&printed, topic)[..] else { panic!("{printed}") };
    assert_eq!((row[1], row[3], row[4]), ("0", "3", "NO_CONSUMER"), "{printed}");
    assert!(number(row[2]) > 0.0, "{printed}");
}

/// Checks the commands that inspect queues (queue 2 holds three messages), clean up, and measure
/// send latency.
fn queue_commands(mqadmin: &mut Mqadmin, topic: &str) {
    let by_queue = ["printMsgByQueue", "-t", topic, "-a", GROUP, "-i", "2", "-p", "true", "-d", "true", "-f", "true"];
    let printed = mqadmin.run(&by_queue).unwrap();
    assert_eq!(printed.lines().filter(|line| line.starts_with("MSGID: ")).count(), 3, "{printed}");
    assert!(printed.contains("Tag: tag-a") && printed.trim_end().ends_with("Count: 3"), "{printed}");
    let printed = mqadmin.run(&["queryCq", "-t", topic, "-q", "2", "-i", "1", "-c", "9"]).unwrap();
    assert!(printed.contains("max: 3, min: 0"), "{printed}");
    assert_eq!(printed.matches("ConsumeQueueData{physicOffset=").count(), 2, "{printed}");
    assert_eq!(mqadmin.run(&["topicClusterList", "-t", topic]).unwrap().trim(), CLUSTER);
    let printed = mqadmin.run(&["allocateMQ", "-t", topic, "-i", "10.0.0.1,10.0.0.2"]).unwrap();
    assert_eq!(printed.matches("\"queueId\":").count(), 4, "{printed}");
    for command in ["cleanExpiredCQ", "cleanUnusedTopic", "deleteExpiredCommitLog"] {
        assert_eq!(mqadmin.run(&[command, "-c", CLUSTER]).unwrap(), "success", "{command}");
    }

    let printed = mqadmin.run(&["checkMsgSendRT", "-t", topic, "-a", "4"]).unwrap();
    let sent: Vec<_> = rows(&printed, GROUP).into_iter().map(|row| row[2]).collect();
    assert_eq!(sent, ["true"; 4], "{printed}");
    // The commands `sendMsgStatus` and `clusterRT` send to a topic that is named after the broker.
    let printed = mqadmin.run(&["sendMsgStatus", "-b", GROUP, "-c", "2"]).unwrap();
    assert_eq!(printed.matches("sendStatus=SEND_OK").count(), 2, "{printed}");
    let printed = mqadmin.print(&["@lines", "2", "clusterRT", "-c", CLUSTER, "-a", "3"]).unwrap();
    let [row] = &rows(&printed, CLUSTER)[..] else { panic!("{printed}") };
    assert_eq!((row[1], row[3], row[4]), (GROUP, "3", "0"), "{printed}");
}

/// Checks topic and broker permissions, broker and name server settings, and the name server's
/// key-value config.
fn settings(mqadmin: &mut Mqadmin, topic: &str, leader: &str) {
    let mut change = |words: &[&str], said: &str, perm: &str| {
        let printed = mqadmin.run(words).unwrap();
        assert!(printed.contains(said), "{said}: {printed}");
        let shown =
            |printed: &str| printed.split_whitespace().collect::<String>().contains(&format!("\"perm\":{perm}"));
        mqadmin.run_until(&["topicRoute", "-t", topic], said, shown).unwrap();
    };
    let success = |from: u32, to: u32| format!("update topic perm from {from} to {to} in {leader} success.");
    change(&["updateTopicPerm", "-c", CLUSTER, "-t", topic, "-p", "4"], &success(6, 4), "4");
    change(&["updateTopicPerm", "-b", leader, "-t", topic, "-p", "6"], &success(4, 6), "6");
    change(&["wipeWritePerm", "-b", GROUP], "OK, ", "4");
    change(&["addWritePerm", "-b", GROUP], "OK, ", "6");

    let reserved = |printed: &str, hours: &str| {
        let shown = rows(printed, "fileReservedTime");
        shown.len() as u64 == NODES && shown.iter().all(|row| row[1..] == ["=", hours])
    };
    let of_all = ["getBrokerConfig", "-c", CLUSTER];
    let printed = mqadmin.run(&of_all).unwrap();
    assert!(reserved(&printed, "72") && printed.contains("ledgermq.limits.idle_ms"), "{printed}");
    let update = |key, value| ["updateBrokerConfig", "-c", CLUSTER, "-k", key, "-v", value];
    let printed = mqadmin.run(&update("fileReservedTime", "48")).unwrap();
    assert!(printed.contains(&format!("update broker config success, {leader}")), "{printed}");
    mqadmin.run_until(&of_all, "changed on every member", |printed| reserved(printed, "48")).unwrap();
    let printed = mqadmin.print(&update("flushDiskType", "ASYNC_FLUSH")).unwrap();
    assert!(printed.contains("reads flush from its broker.toml") && !printed.contains("success"), "{printed}");
    let printed = mqadmin.print(&["getColdDataFlowCtrInfo", "-b", leader]).unwrap();
    assert!(printed.contains("not supported: reads of cold messages"), "{printed}");

    let printed = mqadmin.run(&["getNamesrvConfig"]).unwrap();
    assert_eq!(rows(&printed, "bindAddress"), [["bindAddress", "=", "127.0.0.1"]], "{printed}");
    let printed = mqadmin.print(&["updateNamesrvConfig", "-k", "listenPort", "-v", "1"]).unwrap();
    assert!(printed.contains("reads its config when it starts"), "{printed}");
    mqadmin.run(&["updateKvConfig", "-s", "ORDER_TOPIC_CONFIG", "-k", topic, "-v", "broker-a:4"]).unwrap();
    let order = ["updateOrderConf", "-t", topic, "-m", "get"];
    assert!(mqadmin.run(&order).unwrap().contains("orderConf=[broker-a:4]"));
    mqadmin.run(&["updateOrderConf", "-t", topic, "-m", "put", "-v", "broker-a:2"]).unwrap();
    assert!(mqadmin.run(&order).unwrap().contains("orderConf=[broker-a:2]"));
    mqadmin.run(&["deleteKvConfig", "-s", "ORDER_TOPIC_CONFIG", "-k", topic]).unwrap();
    let printed = mqadmin.print(&order).unwrap();
    assert!(printed.contains("CODE: 22"), "{printed}");
}

/// Checks topic type attributes, creating topics and groups from files, and the export commands.
fn lists_and_files(mqadmin: &mut Mqadmin, dir: &Path, leader: &str) {
    let (name, typed) = ("mqadmin-listed", "mqadmin-typed");
    let of_type = ["updateTopic", "-c", CLUSTER, "-t", typed, "-o", "true", "-a", "+message.type=FIFO"];
    let printed = mqadmin.print(&[&of_type[..], &["-r", "4097", "-w", "4"]].concat()).unwrap();
    assert!(printed.contains("readQueueNums is 4097, but must be from 0 to 4096"), "{printed}");
    let printed = mqadmin.run(&[&of_type[..], &["-r", "4", "-w", "4"]].concat()).unwrap();
    assert!(printed.contains("isOrder=true, orderConf=[broker-a:4]"), "{printed}");
    // As in RocketMQ, a broker accepts any message for a topic of any type; only RocketMQ's proxy
    // enforces types.
    send(mqadmin, typed, "neither ordered nor delayed");
    for (command, list) in [
        ("updateTopicList", format!(r#"[{{"topicName":"{name}","readQueueNums":2,"writeQueueNums":2,"perm":6}}]"#)),
        ("updateSubGroupList", format!(r#"[{{"groupName":"{name}","retryMaxTimes":3}}]"#)),
    ] {
        let file = dir.join(command);
        std::fs::write(&file, list).unwrap();
        let printed = mqadmin.run(&[command, "-b", leader, "-f", file.to_str().unwrap()]).unwrap();
        assert!(printed.contains(&format!("config to {leader} success")), "{printed}");
    }
    let printed = mqadmin.run(&["getConsumerConfig", "-g", name]).unwrap();
    assert_eq!(rows(&printed, "retryMaxTimes"), [["retryMaxTimes", "=", "3"]], "{printed}");

    let mut exported = |command: &str, file: &str| -> serde_json::Value {
        let printed = mqadmin.run(&[command, "-c", CLUSTER, "-f", dir.to_str().unwrap()]).unwrap();
        assert!(printed.contains("success"), "{printed}");
        serde_json::from_slice(&std::fs::read(dir.join(file)).unwrap()).unwrap()
    };
    let metadata = exported("exportMetadata", "metadata.json");
    assert_eq!(metadata["topicConfigTable"][name]["writeQueueNums"], 2, "{metadata}");
    assert_eq!(metadata["subscriptionGroupTable"][name]["retryMaxTimes"], 3, "{metadata}");
    assert_eq!(metadata["topicConfigTable"]["TBW102"], serde_json::Value::Null, "system topics are not exported");
    let typed = &metadata["topicConfigTable"][typed];
    assert_eq!((&typed["order"], &typed["attributes"]["message.type"]), (&true.into(), &"FIFO".into()), "{metadata}");
    let configs = exported("exportConfigs", "configs.json");
    assert_eq!(configs["brokerConfigs"][GROUP]["fileReservedTime"], "48", "{configs}");
    assert_eq!(configs["clusterScale"]["slaveBrokerSize"], NODES - 1, "{configs}");
    let metrics = exported("exportMetrics", "metrics.json");
    let of_group = &metrics["evaluateReport"][GROUP];
    assert!(of_group["runtimeQuota"]["topicSize"].as_u64() >= Some(2), "{metrics}");
    assert!(number(of_group["runtimeEnv"]["totalMemKBytes"].as_str().unwrap()) > 0.0, "{metrics}");
}

/// Checks the commands that show followers, their progress and epochs, then moves the leadership
/// with `electMaster`.
fn replicas(cluster: &Cluster, mqadmin: &mut Mqadmin) {
    let (leader, follower) = (cluster.leader().unwrap(), cluster.follower().unwrap());
    let status = ["haStatus", "-b", leader.address()];
    let printed = mqadmin
        .run_until(&status, "in sync", |printed| {
            let row = rows(printed, follower.address()).pop();
            row.is_some_and(|row| row[2] == "0") && rows(printed, "#InSyncSlaveNum") == [["#InSyncSlaveNum", "2"]]
        })
        .unwrap();
    let row = &rows(&printed, follower.address())[0];
    assert_eq!((row[1], row[4]), (rows(&printed, "#MasterCommitLogMaxOffset")[0][1], "OK"), "{printed}");
    let printed = mqadmin.run(&["haStatus", "-b", follower.address()]).unwrap();
    assert_eq!(rows(&printed, "#MasterAddr"), [["#MasterAddr", leader.address()]], "{printed}");

    // Any broker answers controller requests.
    let printed = mqadmin.run(&["getControllerMetaData", "-a", follower.address()]).unwrap();
    assert_eq!(
        rows(&printed, "#ControllerLeaderAddress"),
        [["#ControllerLeaderAddress", leader.address()]],
        "{printed}"
    );
    assert_eq!(rows(&printed, "#Peer:").len() as u64, NODES, "{printed}");
    let printed = mqadmin.run(&["getSyncStateSet", "-a", follower.address(), "-b", GROUP]).unwrap();
    assert_eq!(rows(&printed, "#SyncStateSetNums"), [["#SyncStateSetNums", "3"]], "{printed}");
    let id = follower.id.to_string();
    let elect = ["electMaster", "-a", leader.address(), "-b", &id, "-bn", GROUP, "-c", CLUSTER];
    let printed = mqadmin.run(&elect).unwrap();
    assert_eq!(rows(&printed, "#BrokerMasterAddr"), [["#BrokerMasterAddr", follower.address()]], "{printed}");
    // The former leader is listed again once it has registered as a follower.
    let two_terms_each = |printed: &str| printed.matches("#Epoch: EpochEntry{epoch=").count() as u64 >= 2 * NODES;
    mqadmin.run_until(&["getBrokerEpoch", "-b", GROUP], "known to all members", two_terms_each).unwrap();
}

/// `mqadmin` must show who consumes what, and with how much lag. A group is created, waits while
/// its topic is unreadable, runs, and stops.
#[test]
fn groups_and_clients_as_mqadmin_prints_them() {
    check_groups_and_clients(NEWEST);
}

fn check_groups_and_clients(release: &str) {
    const COUNT: &str = "20";
    let version = format!("V{}", release.replace('.', "_"));
    let dir = tempfile::tempdir().unwrap();
    let (cluster, mut mqadmin) = start(release, dir.path());
    let leader = cluster.leader().unwrap().address().to_owned();
    let (topic, group) = ("mqadmin-consumed", "mqadmin-group");
    create(&mut mqadmin, topic);
    let printed = mqadmin.run(&["updateSubGroup", "-c", CLUSTER, "-g", group, "-r", "7"]).unwrap();
    assert!(printed.contains(&format!("create subscription group to {leader} success.")), "{printed}");
    assert!(printed.contains(&format!("groupName={group}")) && printed.contains("retryMaxTimes=7"), "{printed}");

    let consumer = mqadmin.run(&["@consume", group, topic]).unwrap();
    // Revoke the read permission during the sends. The consumer must resume by itself once it is
    // restored.
    succeed(&mut mqadmin, &["updateTopicPerm", "-c", CLUSTER, "-t", topic, "-p", "2"]);
    let producer = mqadmin.run(&["@produce", "mqadmin-producers", topic, COUNT]).unwrap();
    let printed = mqadmin.print(&["queryMsgByOffset", "-t", topic, "-b", GROUP, "-i", "0", "-o", "0"]).unwrap();
    assert!(printed.contains("CODE: 16") && printed.contains("is forbidden"), "{printed}");
    succeed(&mut mqadmin, &["updateTopicPerm", "-c", CLUSTER, "-t", topic, "-p", "6"]);
    // A producer sends its first heartbeat a second after it starts.
    let words = ["producerConnection", "-g", "mqadmin-producers", "-t", topic];
    let printed = mqadmin.run_until(&words, "connected", |printed| printed.contains("0001")).unwrap();
    let [row] = &rows(&printed, "0001")[..] else { panic!("{printed}") };
    assert_eq!((row[1], row[3], row[4]), (producer.trim(), "JAVA", version.as_str()), "{printed}");
    assert!(row[2].starts_with("127.0.0.1:"), "{printed}");
    let printed = mqadmin.run(&["consumerConnection", "-g", group]).unwrap();
    let [row] = &rows(&printed, consumer.trim())[..] else { panic!("{printed}") };
    assert_eq!((row[2], row[3]), ("JAVA", version.as_str()), "{printed}");
    assert_eq!(rows(&printed, topic), [[topic, "*"]], "{printed}");
    assert_eq!(rows(&printed, &format!("%RETRY%{group}")).len(), 1, "{printed}");
    assert_eq!(value(&printed, "ConsumeType"), Some("CONSUME_PASSIVELY"), "{printed}");
    assert_eq!(value(&printed, "MessageModel"), Some("CLUSTERING"), "{printed}");
    assert_eq!(value(&printed, "ConsumeFromWhere"), Some("CONSUME_FROM_FIRST_OFFSET"), "{printed}");

    let progress = ["consumerProgress", "-g", group];
    let consumed = |printed: &str| {
        let queues = rows(printed, topic);
        let sum = |column: usize| queues.iter().map(|row| number(row[column])).sum::<f64>();
        queues.len() == 4 && (sum(3), sum(4)) == (number(COUNT), number(COUNT))
    };
    let printed = mqadmin.run_until(&progress, "consumed", consumed).unwrap();
    assert_eq!(value(&printed, "Consume Diff Total"), Some("0"), "{printed}");
    assert!(rows(&printed, topic).iter().all(|row| row[1] == GROUP && row[5] == "0" && row.len() == 9), "{printed}");
    assert!(number(value(&printed, "Consume TPS").unwrap()) > 0.0, "{printed}");
    let printed = mqadmin.run(&["producer", "-b", &leader]).unwrap();
    let instance = format!("producer group (mqadmin-producers) instance : clientId={},", producer.trim());
    assert!(printed.contains(&instance), "{printed}");
    let printed = mqadmin.run(&["brokerConsumeStats", "-b", &leader]).unwrap();
    let queues = rows(&printed, topic);
    assert!(queues.len() == 4 && queues.iter().all(|row| row[1] == group && row[6] == "0"), "{printed}");
    // Get the report that `mqadmin startMonitoring` prints every minute.
    let printed = mqadmin.run(&["@monitor"]).unwrap();
    let undone = format!("UndoneMsgs [consumerGroup={group}, topic={topic}, undoneMsgsTotal=0,");
    assert!(printed.contains(&undone) && printed.contains(&format!("running [{}]", consumer.trim())), "{printed}");
    let printed = mqadmin.run(&["consumerProgress"]).unwrap();
    let [row] = &rows(&printed, group)[..] else { panic!("{printed}") };
    assert_eq!(row[1..5], ["1", version.as_str(), "PUSH", "CLUSTERING"], "{printed}");
    assert_eq!(row[6], "0", "{printed}");
    let printed = mqadmin.run(&["statsAll", "-t", topic]).unwrap();
    let [row] = &rows(&printed, topic)[..] else { panic!("{printed}") };
    assert_eq!((row[1], row[2], row[5], row[6]), (group, "0", COUNT, COUNT), "{printed}");
    assert!(number(row[3]) > 0.0 && number(row[4]) > 0.0, "{printed}");
    let first = (0..4).find_map(|queue| {
        let words = ["queryMsgByOffset", "-t", topic, "-b", GROUP, "-i", &queue.to_string(), "-o", "0"];
        Some(mqadmin.run(&words).unwrap()).filter(|printed| !printed.is_empty())
    });
    let printed = first.unwrap();
    let track = format!("MessageTrack [consumerGroup={group}, trackType=CONSUMED, exceptionDesc=null]");
    assert!(printed.contains(&track), "{printed}");

    let offset_id = value(&printed, "OffsetID").unwrap();
    check_client_queries(&mut mqadmin, Library::Java5, topic, (group, consumer.trim()), offset_id);
    for library in [Library::Java4, Library::Go] {
        let (process, group) = (format!("asked-{}", library.name()), format!("asking-{}", library.name()));
        // With this send plan the test client only consumes.
        let options = [("namesrv", cluster.namesrv()), ("group", group.as_str()), ("topic", topic), ("plan", "ms=1*0")];
        let mut peer = Peer::start(library, "Later", &process, dir.path(), &options).unwrap();
        let got = |event: &Event| matches!(event, Event::Mark { what, .. } if what.starts_with("got "));
        peer.await_history("a message", PATIENCE, |history| history.events.iter().any(got)).unwrap();
        let client_id = mqadmin.client_of(&group, &process).unwrap();
        check_client_queries(&mut mqadmin, library, topic, (&group, &client_id), offset_id);
        peer.stop().unwrap();
    }

    // After the stop no client is connected, but the group's offsets remain.
    mqadmin.run(&["@stop"]).unwrap();
    let printed = mqadmin.print(&["consumerConnection", "-g", group]).unwrap();
    assert!(printed.contains("CODE: 206"), "{printed}");
    assert!(consumed(&mqadmin.run(&progress).unwrap()));
    offsets_by_hand(&mut mqadmin, topic, group, &leader);
    // mqadmin deletes the retry topic at every member; followers forward the request.
    let printed = mqadmin.run(&["deleteSubGroup", "-c", CLUSTER, "-g", group, "-r", "true"]).unwrap();
    let deleted = format!("delete subscription group [{group}] from broker [{leader}] in cluster [{CLUSTER}] success.");
    assert!(printed.contains(&deleted), "{printed}");
    let printed = mqadmin.run(&["topicList"]).unwrap();
    assert!(!printed.contains(group) && printed.contains(topic), "{printed}");
}

/// Queries a consumer through the broker, over its own connection: gets its status, and makes it
/// consume one message again.
fn check_client_queries(
    mqadmin: &mut Mqadmin,
    library: Library,
    topic: &str,
    (group, client_id): (&str, &str),
    offset_id: &str,
) {
    check_consumer_status(mqadmin, library, topic, (group, client_id));
    let printed = mqadmin.print(&["consumerStatus", "-g", group, "-i", "nobody"]).unwrap();
    assert!(printed.contains("not online"), "{printed}");
    check_direct_consume(mqadmin, topic, (group, client_id), offset_id);
}

fn check_direct_consume(mqadmin: &mut Mqadmin, topic: &str, (group, client_id): (&str, &str), offset_id: &str) {
    let directly = ["queryMsgById", "-t", topic, "-i", offset_id, "-g", group, "-d", client_id];
    let printed = ask_client(mqadmin, &directly);
    assert!(printed.contains("consumeResult=CR_SUCCESS"), "{printed}");
}

/// Runs a command that queries a client's state. Retries, because the Go client divides by zero
/// while a statistic has only one sample.
fn ask_client(mqadmin: &mut Mqadmin, words: &[&str]) -> String {
    mqadmin.run_until(words, "answered", |printed| !printed.contains("unsupported value: NaN")).unwrap()
}

/// Checks the status that a consumer of a four-queue topic reports.
fn check_consumer_status(mqadmin: &mut Mqadmin, library: Library, topic: &str, (group, client_id): (&str, &str)) {
    // Do not use `run`, which treats "Exception" in the output as a failure: this output lists
    // settings whose names contain that word.
    let status = ["consumerStatus", "-g", group, "-i", client_id];
    let printed = ask_client(mqadmin, &status);
    for part in ["#Consumer Properties#", "#Consumer Subscription#", "#Consumer Offset#", "#Consumer MQ Detail#"] {
        assert!(printed.contains(part), "{part}: {printed}");
    }
    assert_eq!(value(&printed, "PROP_CONSUME_TYPE"), Some("CONSUME_PASSIVELY"), "{printed}");
    assert!(rows(&printed, topic).len() >= 4, "its queues: {printed}");
    // Skip this check for the Go client, which puts raw line feeds into a JSON string in its status
    // report.
    if library != Library::Go {
        let printed = mqadmin.print(&["consumerStatus", "-g", group, "-i", client_id, "-s"]).unwrap();
        assert!(printed.contains("#Consumer jstack#") && printed.contains("ConsumeMessageThread"), "{printed}");
    }
}

/// Changes the offsets of a stopped group: resets one queue, clones all, and skips the backlog.
fn offsets_by_hand(mqadmin: &mut Mqadmin, topic: &str, group: &str, leader: &str) {
    let one_queue = ["resetOffsetByTime", "-g", group, "-t", topic, "-s", "now", "-b", leader, "-q", "1", "-o", "2"];
    let printed = mqadmin.run(&one_queue).unwrap();
    assert!(printed.contains("reset consumer offset to 2"), "{printed}");
    let progress = ["consumerProgress", "-g", group];
    let offsets = |printed: &str| -> Vec<(String, String)> {
        rows(printed, topic).iter().map(|row| (row[2].to_owned(), row[4].to_owned())).collect()
    };
    let printed = mqadmin.run(&progress).unwrap();
    let all = offsets(&printed);
    assert!(all.contains(&("1".to_owned(), "2".to_owned())), "{printed}");
    let clone = "mqadmin-clone";
    mqadmin.run(&["updateSubGroup", "-c", CLUSTER, "-g", clone]).unwrap();
    let printed = mqadmin.run(&["cloneGroupOffset", "-s", group, "-d", clone, "-t", topic]).unwrap();
    assert!(printed.contains("clone group offset success"), "{printed}");
    let printed = mqadmin.run(&["skipAccumulatedMessage", "-g", group, "-t", topic]).unwrap();
    let skipped: f64 = rows(&printed, GROUP).iter().map(|row| number(row[2])).sum();
    assert_eq!(skipped, 20.0, "{printed}");
    let printed = mqadmin.run(&progress).unwrap();
    assert_eq!(value(&printed, "Consume Diff Total"), Some("0"), "{printed}");
}

/// Changes made with `mqadmin` must survive a failover, and queries must work afterwards. Running
/// clients must cope when their topic gains queues, loses some, and becomes read-only. The leader
/// is killed right after the last change, before clients know of the new queues.
#[test]
#[ignore = "release: waits for the timers of official clients"]
fn what_mqadmin_changed_and_sent_outlives_the_leader() {
    /// How long after the leader's death in-flight messages may be redelivered.
    const REDELIVERY: Duration = Duration::from_secs(40);
    let dir = tempfile::tempdir().unwrap();
    let (cluster, mut mqadmin) = start(NEWEST, dir.path());
    let mut stage = Stage::over(Library::Java5, cluster).unwrap();
    let (closed, dropped, widened) = ("mqadmin-closed", "mqadmin-dropped", "mqadmin-widened");
    create(&mut mqadmin, closed);
    create(&mut mqadmin, dropped);
    create_with(&mut mqadmin, widened, "2");
    let (ids, between) = send_all(&mut mqadmin, closed);
    let poll = ("poll-ms", "1000");
    let start_consumer = |stage: &Stage, group: &str| {
        let (group, process) = (stage.name(group), stage.name(&format!("{group}-consumer")));
        let peer = stage.consume(&process, widened, &group, &[poll]).unwrap();
        (stage.library(), group, process, peer)
    };
    let (mut producers, mut consumers, mut asked) = (Vec::new(), Vec::new(), Vec::new());
    // Start the Go client first, because it takes longest to notice the changes.
    for library in [Library::Go, Library::Java4, Library::Java5] {
        stage.play_on(library);
        let paced = [("pause-ms", "20"), ("timeout-ms", "1000"), poll];
        consumers.push(start_consumer(&stage, "widening"));
        producers.push((library, stage.produce(&stage.name("producer"), widened, "sync", &paced).unwrap()));
        // With Go and Java 4, a message delivered by RocketMQ's "consume directly" request lacks
        // its broker name, which the test program `Consume` needs. So use the program `Later` for
        // them.
        if library != Library::Java5 {
            let (group, process) = (stage.name("asking"), stage.name("asked"));
            let peer = stage.later(&process, widened, &group, "ms=1*0", &[]).unwrap();
            asked.push((group, process, peer));
        }
    }
    for (_, _, _, consumer) in &mut consumers {
        consumer.await_history("messages", PATIENCE, |h| h.delivered_ids().len() > 20).unwrap();
    }

    let leader = stage.cluster.await_leader(None).unwrap();
    for order in [
        &["updateTopicPerm", "-c", CLUSTER, "-t", closed, "-p", "4"][..],
        &["deleteTopic", "-c", CLUSTER, "-t", dropped],
        &["updateSubGroup", "-c", CLUSTER, "-g", "mqadmin-retrying", "-r", "7"],
        &["updateTopic", "-c", CLUSTER, "-t", widened, "-r", "4", "-w", "4"],
    ] {
        succeed(&mut mqadmin, order);
    }
    let killed = monotonic_ns();
    stage.cluster.kill(leader.id).unwrap();
    stage.cluster.await_leader(Some(leader.id)).unwrap();

    let printed = mqadmin.run(&["topicStatus", "-t", widened]).unwrap();
    assert_eq!(rows(&printed, GROUP).len(), 4, "{printed}");
    let printed = mqadmin.run(&["getConsumerConfig", "-g", "mqadmin-retrying"]).unwrap();
    assert_eq!(rows(&printed, "retryMaxTimes"), [["retryMaxTimes", "=", "7"]], "{printed}");
    let printed = mqadmin.run(&["topicRoute", "-t", closed]).unwrap();
    assert!(printed.split_whitespace().collect::<String>().contains("\"perm\":4"), "{printed}");
    // The new leader must report the topic's message count too, because every replica counts the
    // stored messages.
    let printed = mqadmin.run(&["statsAll", "-t", closed]).unwrap();
    let [row] = &rows(&printed, closed)[..] else { panic!("{printed}") };
    assert_eq!((row[3], row[4]), ("3", "NO_CONSUMER"), "{printed}");
    let second = messages(&mut mqadmin, closed, &ids, &between);
    stage.cluster.restart(leader.id).unwrap();
    by_id(&mut mqadmin, closed, &second);
    let looked_for = [value(&second, "OffsetID").unwrap(), &ids[1], &between];
    by_applications(&stage.cluster, &mut mqadmin, dir.path(), closed, looked_for);

    // Wait until every producer uses the topic's new last queue. That is slow: the Go client polls
    // routes every 30 s, and all clients rebalance every 20 s.
    for (_, producer) in &mut producers {
        let in_last_queue = |event: &Event| matches!(event, Event::Ok { queue: 3, .. });
        producer.await_history("use of all queues", PATIENCE, |h| h.events.iter().any(in_last_queue)).unwrap();
    }
    let mut files = shrink_under_producers(&mut mqadmin, widened, producers);
    // A new consumer must also get everything, even from queues that are no longer writable.
    stage.play_on(Library::Go);
    consumers.push(start_consumer(&stage, "late"));
    let sent = History::read(&files).unwrap();
    let mut groups = Vec::new();
    let mut faults = vec![fault("the leader was killed", killed, REDELIVERY)];
    // Queue 3 was added just before the old leader was killed, so the new leader stored all its
    // messages.
    let printed = mqadmin.print(&["queryMsgByOffset", "-t", widened, "-b", GROUP, "-i", "3", "-o", "0"]).unwrap();
    let offset_id = value(&printed, "OffsetID").unwrap();
    for (library, group, process, mut consumer) in consumers {
        let all_came = |h: &History| sent.acked_ids().is_subset(&h.delivered_ids());
        consumer.await_history("messages of all queues", PATIENCE + PATIENCE, all_came).unwrap();
        let client_id = mqadmin.client_of(&group, &process).unwrap();
        if library == Library::Java5 {
            faults.push(fault("a consumer was asked to consume a message again", monotonic_ns(), REDELIVERY));
            check_client_queries(&mut mqadmin, library, widened, (&group, &client_id), offset_id);
        } else {
            check_consumer_status(&mut mqadmin, library, widened, (&group, &client_id));
        }
        files.push(consumer.stop().unwrap());
        groups.push(group);
    }
    for (group, process, peer) in asked {
        let client_id = mqadmin.client_of(&group, &process).unwrap();
        check_direct_consume(&mut mqadmin, widened, (&group, &client_id), offset_id);
        peer.stop().unwrap();
    }
    let groups: Vec<&str> = groups.iter().map(String::as_str).collect();
    stage.judge(widened, &groups, &files, faults).unwrap();
    let printed = mqadmin.run(&["topicList"]).unwrap();
    assert!(printed.contains(widened) && !printed.contains(dropped), "{printed}");
    ledgermq_tests::replicas::judge(&mut stage.cluster).unwrap();
}

/// Checks the admin calls of client libraries: creating topics, and finding messages by offset id,
/// unique id, key and time. The Go client can only create and delete topics.
fn by_applications(
    cluster: &Cluster,
    mqadmin: &mut Mqadmin,
    dir: &Path,
    topic: &str,
    [id, unique, between]: [&str; 3],
) {
    let leader = cluster.leader().unwrap();
    let plays: [(Library, &[&str]); 2] =
        [(Library::Java4, &["viewed 1", "unique 1", "found 0 1 2", "since 1"]), (Library::Go, &[])];
    for (library, notes) in plays {
        let name = format!("{}-made", library.name());
        let options = [
            ("namesrv", cluster.namesrv()),
            ("group", name.as_str()),
            ("topic", topic),
            ("create", name.as_str()),
            ("leader", leader.address()),
            ("view", id),
            ("unique", unique),
            ("key", "key-1"),
            ("broker", GROUP),
            ("queue", "2"),
            ("since", between),
        ];
        let mut peer = Peer::start(library, "Admin", &name, dir, &options).unwrap();
        for note in notes {
            peer.await_mark(note, PATIENCE).unwrap();
        }
        let made = |printed: &str| rows(printed, GROUP).len() == 3;
        mqadmin.run_until(&["topicStatus", "-t", &name], "there", made).unwrap();
        peer.stop().unwrap();
        if library == Library::Go {
            mqadmin.run_until(&["topicList"], "without it", |printed| !printed.contains(&name)).unwrap();
        }
    }
}

/// Runs a command and checks that it prints "success".
fn succeed(mqadmin: &mut Mqadmin, order: &[&str]) {
    let printed = mqadmin.run(order).unwrap();
    assert!(printed.contains("success"), "{printed}");
}

/// Reduces a topic from four writable queues to two, then to none, while producers run. They must
/// switch to the remaining queues, then get a clear error. Returns the files with their recorded
/// calls.
fn shrink_under_producers(mqadmin: &mut Mqadmin, topic: &str, mut producers: Vec<(Library, Peer)>) -> Vec<PathBuf> {
    /// Number of consecutive sends to the first two queues that proves that a producer no longer
    /// uses the other two. Round robin over four queues never produces that many.
    const IN_A_ROW: usize = 10;
    succeed(mqadmin, &["updateTopic", "-c", CLUSTER, "-t", topic, "-r", "4", "-w", "2"]);
    let in_two_queues = |history: &History| {
        let queue = |event: &Event| if let Event::Ok { queue, .. } = event { Some(*queue) } else { None };
        let last: Vec<i32> = history.events.iter().rev().filter_map(queue).take(IN_A_ROW).collect();
        last.len() == IN_A_ROW && last.iter().all(|queue| *queue < 2)
    };
    // Do not wait for the Go producer: it learns of the smaller topic half a minute later, and may
    // use the removed queues until then.
    for (_, producer) in producers.iter_mut().filter(|(library, _)| *library != Library::Go) {
        producer.await_history("sends to two queues alone", PATIENCE, in_two_queues).unwrap();
    }
    succeed(mqadmin, &["updateTopicPerm", "-c", CLUSTER, "-t", topic, "-p", "4"]);
    let closed = monotonic_ns();
    // The errors that a producer may get from a topic without writable queues: the broker's remark,
    // and the Java and Go clients' own.
    let words = ["is forbidden", "No route info of this topic", "route info not found"];
    let is_refusal = |event: &Event| match event {
        Event::Fail { t, error, .. } | Event::Info { t, error, .. } => {
            *t > closed && words.iter().any(|word| error.contains(word))
        }
        _ => false,
    };
    let stop = |(_, mut producer): (Library, Peer)| {
        producer.await_history("a clear refusal", PATIENCE, |h| h.events.iter().any(is_refusal)).unwrap();
        // No send may succeed after the topic became read-only, except for one that was in flight.
        assert!(producer.history().unwrap().acked_after(closed) <= 1);
        producer.stop().unwrap()
    };
    producers.into_iter().map(stop).collect()
}

/// A tracing client must find the trace topic, and `mqadmin` must find the trace by message id.
#[test]
fn a_message_trace_is_stored_and_found() {
    let dir = tempfile::tempdir().unwrap();
    let (_cluster, mut mqadmin) = start(NEWEST, dir.path());
    let (topic, group) = ("mqadmin-traced", "mqadmin-tracers");
    create(&mut mqadmin, topic);
    let printed = mqadmin.run(&["topicRoute", "-t", "RMQ_SYS_TRACE_TOPIC"]).unwrap();
    assert!(printed.contains(GROUP), "{printed}");
    let id = mqadmin.run(&["@trace", group, topic]).unwrap().trim().to_owned();
    let by_id = ["queryMsgTraceById", "-i", id.as_str()];
    let printed = mqadmin.run_until(&by_id, "stored", |printed| printed.contains(group)).unwrap();
    let [row] = &rows(&printed, "Pub")[..] else { panic!("{printed}") };
    assert_eq!((row[1], row[row.len() - 1]), (group, "success"), "{printed}");
}
