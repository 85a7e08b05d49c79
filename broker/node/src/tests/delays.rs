//! Delayed messages as clients see them: delivery, recall, and retries of messages that are sent
//! back.

use std::ops::ControlFlow;

use ledgermq_dledger::{Fault, Outcome};
use ledgermq_protocol::message::id::offset_id;
use ledgermq_protocol::message::properties;
use ledgermq_protocol::message::record::RecordRef;
use ledgermq_protocol::message::sys_flag;
use ledgermq_protocol::names;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::send::{ConsumerSendMsgBack, RecallMessage};
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::command::{Command, CommitOffsets, OffsetCommit, TimerRef};
use ledgermq_state::stamp::Answer;
use ledgermq_state::tables::TimerPlace;

use super::fixture::*;
use super::transactions::{end_request, half_request, place};
use super::*;

/// Pull flags: wait for a message, and take the subscription from the header.
const WAITING_PULL: i32 = 4 | 2;

pub(super) fn recall_request(topic: &str, handle: &str) -> RemotingCommand {
    let header = RecallMessage { topic: topic.into(), recall_handle: handle.into(), producer_group: Some("PG".into()) };
    RemotingCommand::request(RequestCode::RECALL_MESSAGE, 0).with_header(&header)
}

pub(super) fn back_request(
    group: &str,
    physical_offset: i64,
    delay_level: i32,
    times_max: Option<i32>,
) -> RemotingCommand {
    let header = ConsumerSendMsgBack {
        group: group.into(),
        physical_offset,
        delay_level,
        origin_msg_id: None,
        origin_topic: None,
        max_reconsume_times: times_max,
    };
    RemotingCommand::request(RequestCode::CONSUMER_SEND_MSG_BACK, 0).with_header(&header)
}

fn property<'a>(record: &RecordRef<'a>, name: &str) -> Option<&'a str> {
    properties::get(record.properties(), name)
}

/// With every kind of delay, a message arrives no earlier than it is due and with all its
/// properties. Its topic is created if needed.
#[tokio::test]
async fn a_delayed_message_comes_when_it_is_due() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.leader_client().await;
    let replica = &cluster.nodes[0].replicas[0];
    let at = wall_clock_ms() + 600_000;
    let cases = [
        ("DELAY\u{1}1\u{2}".to_owned(), Some(1_000)),
        ("TIMER_DELAY_SEC\u{1}1\u{2}".to_owned(), Some(1_000)),
        ("TIMER_DELAY_MS\u{1}321\u{2}".to_owned(), Some(321)),
        (format!("TIMER_DELIVER_MS\u{1}{at}\u{2}"), None),
    ];
    let mut dues = Vec::new();
    for (n, (delay, ms)) in cases.iter().enumerate() {
        let before = wall_clock_ms();
        let given = format!("KEYS\u{1}k{n}\u{2}TAGS\u{1}A\u{2}{delay}UNIQ_KEY\u{1}U{n}\u{2}");
        let answer = client.ask(send_request(&format!("T{n}"), 2, b"later", &given)).await;
        assert_eq!(answer.code, 0, "{delay}: {answer:?}");
        assert_eq!(answer.ext.get("queueId"), Some("2"), "of its own topic");
        assert_eq!(field(&answer, "queueOffset"), n as i64, "of the timer topic");
        assert!(answer.ext.get("recallHandle").is_some());
        dues.push(ms.map_or(at..=at, |ms| before + ms..=wall_clock_ms() + ms));
    }
    for (n, (delay, ms)) in cases.iter().enumerate() {
        if ms.is_none() {
            cluster.set_clocks(at - wall_clock_ms() - 700).await;
        }
        let pull = pull_header("g", &format!("T{n}"), 2, 0, WAITING_PULL);
        let answer = client.ask(pull_request(&pull)).await;
        let [record] = records(&answer)[..] else { panic!("{delay}: {answer:?}") };
        assert_eq!((record.body(), record.flag(), record.queue_offset()), (&b"later"[..], 7, 0));
        let due: i64 = property(&record, "TIMER_OUT_MS").unwrap().parse().unwrap();
        assert!(dues[n].contains(&due), "{delay} is due at {due}, not within {:?}", dues[n]);
        assert!(record.store_timestamp_ms() >= due, "{delay} comes early");
        assert_eq!(property(&record, "UNIQ_KEY"), Some(&*format!("U{n}")));
        assert_eq!(property(&record, "REAL_TOPIC"), Some(&*format!("T{n}")));
        assert_eq!((property(&record, "KEYS"), property(&record, "TAGS")), (Some(&*format!("k{n}")), Some("A")));
    }
    // A delivery time in the past means immediate delivery, so the message is stored directly in
    // its topic and not first in the timer topic.
    let given = format!("TIMER_DELIVER_MS\u{1}{}\u{2}", replica.log.time_ms() - 2);
    let answer = client.ask(send_request("Now", 0, b"now", &given)).await;
    assert_eq!((answer.code, field(&answer, "queueOffset"), answer.ext.get("recallHandle")), (0, 0, None));
    assert_eq!(bodies(&client.ask(pull_request(&pull_header("g", "Now", 0, 0, WAITING_PULL))).await), ["now"]);
    // Clients must not be able to read the internal topic that holds pending delayed messages.
    let hidden = client.ask(pull_request(&pull_header("g", names::TIMER_TOPIC, 0, 0, WAITING_PULL))).await;
    assert_eq!(hidden.code, ResponseCode::NO_PERMISSION, "{hidden:?}");
    replica.log.read_barrier().await.unwrap();
    let tables = replica.tables();
    assert_eq!(tables.waiting().timers, 0);
    assert_eq!(tables.topic(names::TIMER_TOPIC).unwrap().next_offset(0), 4);
    cluster.stop().await;
}

/// Delayed messages arrive soon after they are due. A timer that oversleeps would delay all of
/// them, whereas a busy machine delays only some.
#[tokio::test]
async fn a_delayed_message_comes_soon_after_its_time() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.leader_client().await;
    let (mut lates, deadline) = (Vec::new(), Instant::now() + PATIENCE);
    while lates.iter().filter(|late| **late < 500).count() < 3 {
        assert!(Instant::now() < deadline, "messages come {lates:?} ms late");
        assert_eq!(client.ask(send_request("T", 0, b"m", "TIMER_DELAY_MS\u{1}200\u{2}")).await.code, 0);
        let answer = client.ask(pull_request(&pull_header("g", "T", 0, lates.len() as i64, WAITING_PULL))).await;
        let [record] = records(&answer)[..] else { panic!("{answer:?}") };
        let due: i64 = property(&record, "TIMER_OUT_MS").unwrap().parse().unwrap();
        lates.push(record.store_timestamp_ms() - due);
    }
    cluster.stop().await;
}

/// A new message that is due before the timer's next wake-up must wake the timer.
#[tokio::test]
async fn a_later_message_with_an_earlier_time_is_not_held_up() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.leader_client().await;
    for (body, ms) in [("far", 600_000), ("near", 300_000), ("nearer", 300)] {
        let answer = client.ask(send_request("T", 0, body.as_bytes(), &format!("TIMER_DELAY_MS\u{1}{ms}\u{2}"))).await;
        assert_eq!(answer.code, 0, "{answer:?}");
    }
    for (offset, body, ahead_ms) in [(0, "nearer", 0), (1, "near", 300_000)] {
        cluster.set_clocks(ahead_ms).await;
        let answer = client.ask(pull_request(&pull_header("g", "T", 0, offset, WAITING_PULL))).await;
        assert_eq!(bodies(&answer)[0], body);
    }
    cluster.stop().await;
}

/// A recalled message is never delivered. Recalling a delivered or unknown message fails with
/// RocketMQ's code.
#[tokio::test]
async fn a_recalled_message_never_comes() {
    let cluster = Cluster::start(3).await;
    let mut client = cluster.client(cluster.follower().await).await;
    let mut handles = Vec::new();
    for (body, ms) in [("kept", 600_000), ("recalled", 300_000), ("early", 1)] {
        let answer = client.ask(send_request("T", 0, body.as_bytes(), &format!("TIMER_DELAY_MS\u{1}{ms}\u{2}"))).await;
        assert_eq!(answer.code, 0, "{answer:?}");
        let key = answer.ext.get("transactionId").unwrap().to_owned();
        handles.push((answer.ext.get("recallHandle").unwrap().to_owned(), key));
    }
    let (handle, key) = &handles[1];
    let answer = client.ask(recall_request("T", handle)).await;
    assert_eq!((answer.code, answer.ext.get("msgId")), (0, Some(key.as_str())), "{answer:?}");
    let answer = client.ask(recall_request("T", handle)).await;
    assert_eq!(answer.code, ResponseCode::ILLEGAL_OPERATION, "twice: {answer:?}");
    cluster.set_clocks(600_000).await;
    let mut leader = cluster.leader_client().await;
    for (offset, body) in [(0, "early"), (1, "kept")] {
        let answer = leader.ask(pull_request(&pull_header("g", "T", 0, offset, WAITING_PULL))).await;
        assert_eq!(bodies(&answer)[0], body);
    }
    for (topic, handle, code) in [
        ("T", handles[2].0.as_str(), ResponseCode::ILLEGAL_OPERATION),
        ("T", "no handle", ResponseCode::ILLEGAL_OPERATION),
        ("Nowhere", handles[0].0.as_str(), ResponseCode::TOPIC_NOT_EXIST),
    ] {
        let answer = client.ask(recall_request(topic, handle)).await;
        assert_eq!(answer.code, code, "{answer:?}");
    }
    let tables = cluster.nodes[cluster.leader().await].replicas[0].tables();
    assert_eq!(tables.topic("T").unwrap().next_offset(0), 2);
    cluster.stop().await;
}

/// A position from another log may lead to another message here. A copy of that message would lose
/// the one that has failed.
#[tokio::test]
async fn a_message_that_is_given_back_with_a_stale_position_is_found_by_its_id() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.leader_client().await;
    client.beat("c1", "g", "T", "*", 1).await;
    client.group_exists(&cluster, "g").await;
    let [failed_id, other_id, absent_id] = ["A", "B", "C"].map(|digit| digit.repeat(32));
    for (body, id) in [("failed", &failed_id), ("other", &other_id)] {
        let sent = client.ask(send_request("T", 0, body.as_bytes(), &format!("UNIQ_KEY\u{1}{id}\u{2}"))).await;
        assert_eq!(sent.code, 0, "{sent:?}");
    }
    let answer = client.ask(pull_request(&pull_header("g", "T", 0, 1, WAITING_PULL))).await;
    let other = records(&answer)[0].physical_offset();
    let (own_offset_id, foreign_offset_id) =
        (offset_id(records(&answer)[0].store_host(), other), offset_id(([192, 0, 2, 1], 1).into(), other));
    let cases = [
        (other, &*failed_id, Some("failed")),
        (other + 1, &failed_id, Some("failed")),
        (other, &absent_id, None),
        (other, &foreign_offset_id, None),
        (other, &own_offset_id, Some("other")),
        (other, "no id", Some("other")),
    ];
    let mut next = 0;
    for (position, id, copied) in cases {
        let request = back_request("g", position, -1, None).with_ext("originMsgId", id).with_ext("originTopic", "T");
        assert_eq!(client.ask(request).await.code == 0, copied.is_some(), "{id}");
        if let Some(body) = copied {
            let answer = client.ask(pull_request(&pull_header("g2", "%DLQ%g", 0, next, WAITING_PULL))).await;
            assert_eq!(bodies(&answer), [body], "{id}");
            next += 1;
        }
    }
    cluster.stop().await;
}

/// A message that is sent back is redelivered after its delay, with its original topic and id and a
/// higher retry count. After the last retry it becomes a dead letter.
#[tokio::test]
async fn a_message_that_is_given_back_comes_again_and_ends_as_a_dead_letter() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.leader_client().await;
    client.beat("c1", "g", "T", "*", 1).await;
    client.group_exists(&cluster, "g").await;
    let answer = client.ask(send_request("T", 0, b"poison", "KEYS\u{1}k\u{2}UNIQ_KEY\u{1}U\u{2}TAGS\u{1}A\u{2}")).await;
    let first_id = answer.ext.get("msgId").unwrap().to_owned();
    let answer = client.ask(pull_request(&pull_header("g", "T", 0, 0, WAITING_PULL))).await;
    let mut offset = records(&answer)[0].physical_offset();
    for (tries, level) in [(1, 1), (2, 1)] {
        let answer = client.ask(back_request("g", offset, level, Some(2))).await;
        assert_eq!(answer.code, 0, "{answer:?}");
        let pull = pull_header("g", "%RETRY%g", 0, i64::from(tries) - 1, WAITING_PULL);
        let answer = client.ask(pull_request(&pull)).await;
        let [record] = records(&answer)[..] else { panic!("{answer:?}") };
        assert_eq!((record.body(), record.reconsume_times()), (&b"poison"[..], tries));
        for (name, value) in [
            ("RETRY_TOPIC", "T"),
            ("ORIGIN_MESSAGE_ID", first_id.as_str()),
            ("UNIQ_KEY", "U"),
            ("KEYS", "k"),
            ("TAGS", "A"),
            ("DELAY", "1"),
            ("WAIT", "false"),
        ] {
            assert_eq!(property(&record, name), Some(value), "{name}");
        }
        offset = record.physical_offset();
    }
    let answer = client.ask(back_request("g", offset, 0, Some(2))).await;
    assert_eq!(answer.code, 0, "{answer:?}");
    let answer = client.ask(pull_request(&pull_header("g2", "%DLQ%g", 0, 0, WAITING_PULL))).await;
    let [record] = records(&answer)[..] else { panic!("{answer:?}") };
    assert_eq!((record.body(), record.reconsume_times()), (&b"poison"[..], 3));
    assert_eq!((property(&record, "RETRY_TOPIC"), property(&record, "DELAY")), (Some("T"), None));
    // Delay level -1 sends the message straight to the dead-letter topic, whatever its retry count.
    let answer = client.ask(back_request("g", offset, -1, None)).await;
    assert_eq!(answer.code, 0, "{answer:?}");
    let answer = client.ask(pull_request(&pull_header("g2", "%DLQ%g", 0, 1, WAITING_PULL))).await;
    assert_eq!(bodies(&answer), ["poison"]);

    let answer = client.ask(back_request("g", 3, 0, None)).await;
    assert_eq!(answer.code, ResponseCode::SYSTEM_ERROR, "{answer:?}");
    assert!(answer.remark.unwrap().contains("look message by offset failed"));
    let answer = client.ask(back_request("nobody", offset, 0, None)).await;
    assert_eq!(answer.code, ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST, "{answer:?}");
    cluster.stop().await;
}

/// A leader that no quorum confirms may lack messages, so it must not respond to a send-back that
/// the message is gone.
#[tokio::test]
async fn only_a_confirmed_leader_says_that_a_message_is_gone() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let mut client = cluster.client(leader).await;
    client.beat("c1", "g", "T", "*", 1).await;
    client.group_exists(&cluster, "g").await;
    let faults = &cluster.nodes[leader].replicas[0].faults;
    assert!(faults.play(Fault::Deaf, PATIENCE));
    let answer = client.ask(back_request("g", 3, 0, None)).await;
    assert_eq!(answer.code, ResponseCode::SERVICE_NOT_AVAILABLE, "{answer:?}");
    faults.end();
    cluster.stop().await;
}

/// If a consumer sends a message back with delay level 0, the broker chooses the delay: ten seconds
/// for the first retry, and more for each further one.
#[tokio::test]
async fn the_broker_chooses_growing_delays() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.leader_client().await;
    client.beat("c1", "g", "T", "*", 1).await;
    client.group_exists(&cluster, "g").await;
    client.produce("T", 0, "x", "").await;
    let mut header = send_header("T", 0, "");
    header.reconsume_times = Some(4);
    assert_eq!(client.ask(request_with(RequestCode::SEND_MESSAGE_V2, &header, b"y")).await.code, 0);
    let replica = &cluster.nodes[0].replicas[0];
    cluster.await_applied().await;
    let answer = client.ask(pull_request(&pull_header("g", "T", 0, 0, WAITING_PULL))).await;
    let offsets: Vec<i64> = records(&answer).iter().map(RecordRef::physical_offset).collect();
    let before = wall_clock_ms();
    for offset in offsets {
        assert_eq!(client.ask(back_request("g", offset, 0, None)).await.code, 0);
    }
    cluster.await_applied().await;
    let mut dues = Vec::new();
    let visit = &mut |timer: TimerRef, _: TimerPlace| {
        dues.push(timer.due_ms as i64 - before);
        ControlFlow::Continue(())
    };
    replica.applied.waiting.rows.each_due(TimerRef::default(), visit).unwrap();
    let took = wall_clock_ms() - before;
    let is_after = |due: i64, ms: i64| (ms..=ms + took).contains(&due);
    // The two retries must have delay levels 3 (10 s) and 7 (3 min).
    assert!(dues.len() == 2 && is_after(dues[0], 10_000) && is_after(dues[1], 180_000), "{dues:?}");
    cluster.stop().await;
}

/// Pending delayed and half messages survive the deletion of their segment, because they are copied
/// to the log's end. Producers can still refer to them by their original position.
#[tokio::test]
async fn what_waits_is_carried_before_old_messages_go() {
    let cluster = Cluster::start_large_with(1, |config| config.retention_ms = 1_000).await;
    let mut client = cluster.leader_client().await;
    let answer = client.ask(send_request("Later", 0, b"later", "TIMER_DELAY_MS\u{1}600000\u{2}")).await;
    let handle = answer.ext.get("recallHandle").unwrap().to_owned();
    let answer = client.ask(send_request("Later", 0, b"recalled", "TIMER_DELAY_MS\u{1}1200000\u{2}")).await;
    let other = answer.ext.get("recallHandle").unwrap().to_owned();
    let (physical_offset, queue_offset) = place(&client.ask(half_request("half", "")).await);
    // Fill two 64 MiB segments, so that retention can delete the first.
    let body = vec![7; 4 << 20];
    for n in 0..36 {
        let answer = client.ask(send_request("Filler", n % 4, &body, "")).await;
        assert_eq!(answer.code, 0, "{answer:?}");
    }
    let tables = cluster.nodes[0].replicas[0].tables();
    await_that("something is given up", || tables.kept().pos > 0).await;
    assert_eq!((tables.waiting().timers, tables.waiting().halves), (2, 1));
    let commit = end_request(physical_offset, queue_offset, sys_flag::TRANSACTION_COMMIT);
    assert_eq!(client.ask(commit).await.code, 0);
    let answer = client.ask(pull_request(&pull_header("g", "T", 2, 0, WAITING_PULL))).await;
    assert_eq!(bodies(&answer), ["half"]);
    let answer = client.ask(recall_request("Later", &other)).await;
    assert_eq!(answer.code, 0, "it is found where it was carried to: {answer:?}");
    cluster.set_clocks(600_000).await;
    let answer = client.ask(pull_request(&pull_header("g", "Later", 0, 0, WAITING_PULL))).await;
    let [record] = records(&answer)[..] else { panic!("{answer:?}") };
    assert_eq!(record.body(), b"later");
    let due: i64 = property(&record, "TIMER_OUT_MS").unwrap().parse().unwrap();
    assert!(record.store_timestamp_ms() >= due);
    assert_eq!(client.ask(recall_request("Later", &handle)).await.code, ResponseCode::ILLEGAL_OPERATION);
    cluster.stop().await;
}

/// Retention must not treat a segment as old because its last entries are offset commits without a
/// store time. It would delete the segment's recent messages.
#[tokio::test]
async fn young_messages_stay_though_only_commands_followed_them() {
    const SEGMENT: u64 = LARGE_SEGMENT_BYTES;
    let cluster = Cluster::start_large_with(1, |config| config.retention_ms = 3_600_000).await;
    let mut client = cluster.leader_client().await;
    let replica = &cluster.nodes[0].replicas[0];
    let body = vec![7; 4 << 20];
    for segment in 1..3 {
        for n in 0..15 {
            assert_eq!(client.ask(send_request("T", n % 4, &body, "")).await.code, 0);
        }
        let incarnation = replica.tables().topic("T").unwrap().incarnation();
        let group = names::TOOLS_CONSUMER_GROUP;
        let commit = |n| OffsetCommit { group: group.into(), topic: "T".into(), incarnation, queue: 0, offset: n % 2 };
        let commit = Command::CommitOffsets(CommitOffsets { offsets: (0..400_u64).map(commit).collect() });
        while replica.log.handle.reader().published().0 < segment * SEGMENT {
            let waiting: Vec<_> = (0..64).map(|_| replica.log.propose(commit.clone())).collect();
            for answer in waiting {
                assert!(matches!(answer.await, Ok(Outcome::Answered(Answer::Done { .. }))));
            }
        }
    }
    // Force the deletion of the first segment with a size limit. Once that happens, the second
    // segment's age has been checked too.
    let limit = format!("ledgermq.retention_bytes={}\n", 3 * SEGMENT / 2);
    let change = RemotingCommand::request(RequestCode::UPDATE_BROKER_CONFIG, 0).with_body(limit);
    assert_eq!(client.ask(change).await.code, 0);
    await_that("something is given up", || replica.tables().kept().pos > 0).await;
    assert!(replica.tables().kept().pos < 2 * SEGMENT, "{:?}", replica.tables().kept());
    cluster.stop().await;
}
