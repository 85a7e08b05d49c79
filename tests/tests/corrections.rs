//! Resets, recalls and resends on three Raft groups: each must account for all messages that it
//! concerns.

use ledgermq_tests::cluster::{Cluster, PATIENCE, await_that};
use ledgermq_tests::program;
use ledgermq_tests::wire::{Answer, Connection, send_fields};
use serde_json::{Value, json};

const SEND: i32 = 310;
const MAX_OFFSET: i32 = 30;
const SEND_BACK: i32 = 36;
const RECALL: i32 = 370;
const POP: i32 = 200_050;

/// The code of a recall that has not reached all Raft groups in time, as on a busy machine.
const UNFINISHED: i32 = 1;

fn admin(cluster: &Cluster, line: &str) -> Value {
    let words: Vec<&str> = ["--json", "--yes"].into_iter().chain(line.split(' ')).collect();
    let output = program::run(&mut cluster.admin(&words).unwrap()).unwrap();
    serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{line}: {error}"))
}

fn send(leader: &mut Connection, properties: &str) -> Answer {
    let properties = properties.replace('=', "\u{1}").replace(';', "\u{2}");
    leader.call(SEND, &send_fields("p", "Bills", 0, &properties), b"m").unwrap().success("send").unwrap()
}

#[test]
fn resets_recalls_and_resends_account_for_every_message() {
    let cluster = Cluster::start().unwrap();
    let leader_of = |broker: &String| Connection::open(&cluster.await_leading(broker).unwrap()).unwrap();
    let mut leaders: Vec<Connection> = cluster.brokers().unwrap().iter().map(leader_of).collect();
    admin(&cluster, "topic create Bills --queues 1");
    resets(&cluster, &mut leaders);
    recalls(&cluster, &mut leaders);
    resends(&cluster, &mut leaders[0]);
    replays(&cluster, &mut leaders);
}

/// The preview, the undo command and a clone must account for the unacknowledged popped messages of
/// every Raft group.
fn resets(cluster: &Cluster, leaders: &mut [Connection]) {
    admin(cluster, "subscription set billing");
    admin(cluster, "subscription set audit");
    let pop = json!({
        "consumerGroup": "billing", "topic": "Bills", "queueId": "0", "maxMsgNums": "1", "invisibleTime": "600000",
        "pollTime": "2000", "bornTime": "0", "initMode": "0",
    });
    let pop: Vec<_> = pop.as_object().unwrap().iter().map(|(k, v)| (k.as_str(), v.as_str().unwrap().into())).collect();
    for (n, leader) in leaders.iter_mut().enumerate() {
        send(leader, &format!("UNIQ_KEY=POPPED{n};"));
        await_that("a pop gets the message", PATIENCE, || Ok(leader.call(POP, &pop, &[])?.code == 0)).unwrap();
    }
    let shown = admin(cluster, "message show POPPED0 -t Bills");
    let [leg] = &shown["groups"].as_array().unwrap()[..] else { panic!("{shown}") };
    assert_eq!(json!([leg["group"], leg["consumed"], leg["tries"]]), json!(["billing", false, 1]));
    admin(cluster, "offset clone --from billing -g audit -t Bills");
    assert_eq!(admin(cluster, "offset show -g audit")["lag"], 3);

    send(&mut leaders[0], "");
    let reset = admin(cluster, "offset reset -g billing -t Bills --time now");
    let counts = ["skipped", "unacknowledged_skipped", "unacknowledged_kept"].map(|name| &reset[name]);
    assert_eq!(counts, [4, 3, 0], "{reset}");
    assert_eq!(admin(cluster, "offset show -g billing")["lag"], 0);
    let undo = reset["undo"].as_str().unwrap();
    admin(cluster, &format!("offset set {}", &undo[undo.find("--group").unwrap()..]));
    assert_eq!(admin(cluster, "offset show -g billing")["lag"], 4);
}

/// A recall must drop the copies in all Raft groups, whichever nodes lead those groups.
fn recalls(cluster: &Cluster, leaders: &mut [Connection]) {
    let sent: Vec<_> = leaders.iter_mut().map(|leader| send(leader, "UNIQ_KEY=LATER;TIMER_DELAY_SEC=3600;")).collect();
    let recall = |leader: &mut Connection, sent: &Answer| {
        let handle = sent.fields["recallHandle"].as_str().unwrap().to_owned();
        let (fields, mut code) = ([("topic", "Bills".to_owned()), ("recallHandle", handle)], UNFINISHED);
        await_that("the recall ends", PATIENCE, || {
            code = leader.call(RECALL, &fields, &[])?.code;
            Ok(code != UNFINISHED)
        })
        .unwrap();
        code
    };
    assert_eq!(recall(&mut leaders[0], &sent[0]), 0);
    await_that("no copy waits", PATIENCE, || Ok(cluster.total("ledgermq_delayed_messages{")? == 0)).unwrap();
    let codes: Vec<_> = leaders.iter_mut().zip(&sent).map(|(leader, sent)| recall(leader, sent)).collect();
    assert_eq!(codes, [604, 0, 0], "each handle has one successful recall");
}

/// A resend must stay in the message's topic, although a forwarded message names an earlier one.
fn resends(cluster: &Cluster, leader: &mut Connection) {
    send(leader, "UNIQ_KEY=FORWARDED;RETRY_TOPIC=Orders;");
    let resent = admin(cluster, "message resend FORWARDED -t Bills");
    let shown = admin(cluster, &format!("message show {} -t Bills", resent[0]["sent_as"].as_str().unwrap()));
    assert_eq!(shown["topic"], "Bills");
}

/// A replay must leave a Raft group that no longer has the topic, because no gRPC consumer polls
/// there.
fn replays(cluster: &Cluster, leaders: &mut [Connection]) {
    let [a, b, c] = leaders else { panic!("the cluster has three Raft groups") };
    admin(cluster, "subscription set workers");
    admin(cluster, "config auto_create_topics=false");
    let sent = send(c, "UNIQ_KEY=DEAD;");
    let id = sent.fields["msgId"].as_str().unwrap();
    let position = i64::from_str_radix(&id[id.len() - 16..], 16).unwrap();
    let fields = [("offset", position.to_string()), ("group", "workers".to_owned()), ("delayLevel", "-1".to_owned())];
    c.call(SEND_BACK, &fields, &[]).unwrap().success("send back").unwrap();
    admin(cluster, "topic leave Bills --broker broker-c --discard-unread");
    let is_replayed = || Ok(admin(cluster, "dlq replay -g workers")["replayed"] == 1);
    await_that("the dead letter is replayed", PATIENCE, is_replayed).unwrap();
    let queue = [("topic", "%RETRY%workers".to_owned()), ("queueId", "0".to_owned())];
    let copies = |leader: &mut Connection| leader.call(MAX_OFFSET, &queue, &[])?.number("offset");
    await_that("the copy is with the topic", PATIENCE, || Ok(copies(a)? + copies(b)? > 0)).unwrap();
}
