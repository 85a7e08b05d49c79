//! Pulls as a consumer sees them.

use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::pull::{FLAG_SUBSCRIPTION, FLAG_SUSPEND, PullMessage};
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;

use super::fixture::*;
use super::*;

/// Each position of a pull's offset relative to the queue has its own response code and next
/// offset. A wrong one makes the client loop, skip messages or reset its offset.
#[tokio::test]
async fn the_table_of_results() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.leader_client().await;
    for (n, tag) in ["A", "B", "A", "B"].into_iter().enumerate() {
        client.produce("T", 0, &format!("m{n}"), tag).await;
    }
    cluster.nodes[0].replicas[0].log.read_barrier().await.unwrap();
    let found = ResponseCode::SUCCESS;
    let (not_found, retry, moved) =
        (ResponseCode::PULL_NOT_FOUND, ResponseCode::PULL_RETRY_IMMEDIATELY, ResponseCode::PULL_OFFSET_MOVED);
    // Input: queue, offset, tags. Expected: code, next offset, bodies.
    type Case<'a> = (i32, i64, &'a str, i32, i64, &'a [&'a str]);
    let cases: [Case<'_>; 10] = [
        (0, 0, "*", found, 4, &["m0", "m1", "m2", "m3"]),
        (0, 3, "", found, 4, &["m3"]),
        (0, 0, "A", found, 4, &["m0", "m2"]),
        (0, 0, "A || B", found, 4, &["m0", "m1", "m2", "m3"]),
        (0, 1, "C", retry, 4, &[]),
        (0, 4, "*", not_found, 4, &[]),
        (0, 5, "*", moved, 0, &[]),
        (0, -1, "*", moved, 0, &[]),
        (1, 0, "*", not_found, 0, &[]),
        (1, 9, "*", moved, 0, &[]),
    ];
    for (queue, offset, expression, code, next, expected) in cases {
        let pull = PullMessage {
            subscription: Some(expression.into()),
            ..pull_header("g", "T", queue, offset, FLAG_SUBSCRIPTION)
        };
        let answer = client.ask(pull_request(&pull)).await;
        assert_eq!(answer.code, code, "offset {offset} of queue {queue}: {answer:?}");
        assert_eq!(field(&answer, "nextBeginOffset"), next, "offset {offset} of queue {queue}");
        assert_eq!(field(&answer, "minOffset"), 0);
        assert_eq!(field(&answer, "maxOffset"), if queue == 0 { 4 } else { 0 });
        assert_eq!(field(&answer, "suggestWhichBrokerId"), 0);
        assert_eq!(bodies(&answer), expected);
    }
    // An offset beyond the end is corrected to the committed one. Continuing at the end would skip
    // messages stored after a data loss or a recreation of the topic.
    client.group_exists(&cluster, "g").await;
    assert_eq!(client.ask(update_request("g", "T", 0, 3)).await.code, 0);
    let beyond = client.ask(pull_request(&pull_header("g", "T", 0, 5, FLAG_SUBSCRIPTION))).await;
    assert_eq!((beyond.code, field(&beyond, "nextBeginOffset")), (moved, 3));
    let few = PullMessage { max_msg_nums: 2, ..pull_header("g", "T", 0, 1, FLAG_SUBSCRIPTION) };
    let answer = client.ask(RemotingCommand::request(RequestCode::LITE_PULL_MESSAGE, 0).with_header(&few)).await;
    assert_eq!((bodies(&answer), field(&answer, "nextBeginOffset")), (vec!["m1".to_owned(), "m2".to_owned()], 3));
    let small = PullMessage { max_msg_bytes: Some(1), ..pull_header("g", "T", 0, 0, FLAG_SUBSCRIPTION) };
    assert_eq!(bodies(&client.ask(pull_request(&small)).await), ["m0"], "at least one message");
    cluster.stop().await;
}

/// Invalid pulls are refused with the right code and a remark, before the queue is read.
#[tokio::test]
async fn bad_pulls_are_refused_by_name() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.leader_client().await;
    client.produce("T", 0, "m", "").await;
    cluster.nodes[0].replicas[0].log.read_barrier().await.unwrap();
    client.beat("c", "g", "T", "A", 10).await;
    let plain = |topic: &str, queue| pull_header("g", topic, queue, 0, 0);
    let cases = [
        (PullMessage { consumer_group: "a b".into(), ..plain("T", 0) }, ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST),
        (plain("Nope", 0), ResponseCode::TOPIC_NOT_EXIST),
        (plain("T", 4), ResponseCode::INVALID_PARAMETER),
        (plain("T", -1), ResponseCode::INVALID_PARAMETER),
        (PullMessage { consumer_group: "other".into(), ..plain("T", 0) }, ResponseCode::SUBSCRIPTION_NOT_EXIST),
        (plain("SELF_TEST_TOPIC", 0), ResponseCode::SUBSCRIPTION_NOT_EXIST),
        (PullMessage { sub_version: 11, ..plain("T", 0) }, ResponseCode::SUBSCRIPTION_NOT_LATEST),
        (
            PullMessage { subscription: Some("||".into()), sys_flag: FLAG_SUBSCRIPTION, ..plain("T", 0) },
            ResponseCode::SUBSCRIPTION_PARSE_FAILED,
        ),
        (
            PullMessage { expression_type: Some("SQL92".into()), sys_flag: FLAG_SUBSCRIPTION, ..plain("T", 0) },
            ResponseCode::SUBSCRIPTION_PARSE_FAILED,
        ),
        (PullMessage { sub_version: 10, ..plain("T", 0) }, ResponseCode::PULL_RETRY_IMMEDIATELY),
    ];
    for (pull, code) in cases {
        let answer = client.ask(pull_request(&pull)).await;
        assert_eq!(answer.code, code, "{pull:?}: {answer:?}");
        assert!(answer.remark.is_some_and(|remark| !remark.is_empty()));
    }
    cluster.stop().await;
}

/// A pull with a newer subscription version is served if the known subscription matches everything,
/// and refused otherwise. A Java consumer sends such pulls when it starts during a heartbeat.
#[tokio::test]
async fn a_newer_pull_is_served_where_nothing_is_held_back() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.leader_client().await;
    client.produce("T", 0, "m", "A").await;
    cluster.nodes[0].replicas[0].log.read_barrier().await.unwrap();
    for (group, expression, expression_type, code) in [
        ("all", "*", "TAG", ResponseCode::SUCCESS),
        ("sql", "*", "SQL92", ResponseCode::SUBSCRIPTION_NOT_LATEST),
        ("tag", "A", "TAG", ResponseCode::SUBSCRIPTION_NOT_LATEST),
    ] {
        client.beat("c", group, "T", expression, 10).await;
        let expression_type = Some(expression_type.to_owned());
        let newer = PullMessage { sub_version: 11, expression_type, ..pull_header(group, "T", 0, 0, 0) };
        let answer = client.ask(pull_request(&newer)).await;
        assert_eq!(answer.code, code, "{group}: {answer:?}");
    }
    cluster.stop().await;
}

/// A parked pull is woken only by a matching message, and does not time out early.
#[tokio::test]
async fn held_pulls_wake_for_their_messages() {
    let cluster = Cluster::start(1).await;
    let mut producer = cluster.leader_client().await;
    let mut consumer = cluster.leader_client().await;
    producer.produce("T", 0, "m0", "A").await;
    cluster.nodes[0].replicas[0].log.read_barrier().await.unwrap();
    let held =
        PullMessage { subscription: Some("B".into()), ..pull_header("g", "T", 0, 1, FLAG_SUBSCRIPTION | FLAG_SUSPEND) };
    let waiting = consumer.send(pull_request(&held)).await;
    let pulls = &cluster.nodes[0].replicas[0].clients.pulls;
    await_that("the pull waits", || !pulls.is_empty()).await;
    producer.produce("T", 0, "m1", "A").await;
    producer.produce("T", 1, "other queue", "B").await;
    cluster.nodes[0].replicas[0].log.read_barrier().await.unwrap();
    assert_eq!(pulls.len(), 1);
    producer.produce("T", 0, "m2", "B").await;
    let answer = consumer.answer(waiting).await;
    assert_eq!((bodies(&answer), field(&answer, "nextBeginOffset")), (vec!["m2".to_owned()], 3));
    assert!(pulls.is_empty());

    let short = PullMessage { queue_offset: 3, suspend_timeout_ms: 100, ..held.clone() };
    let asked = Instant::now();
    let answer = consumer.ask(pull_request(&short)).await;
    assert_eq!((answer.code, field(&answer, "nextBeginOffset")), (ResponseCode::PULL_NOT_FOUND, 3));
    assert!(asked.elapsed() >= Duration::from_millis(100));

    consumer.send(pull_request(&PullMessage { queue_offset: 3, ..held })).await;
    await_that("the pull waits", || !pulls.is_empty()).await;
    drop(consumer);
    await_that("the pull of an ended connection goes", || pulls.is_empty()).await;
    cluster.stop().await;
}

/// A restarted member gets pulls long before the next heartbeat. It must serve them as the other
/// members serve an unknown client: with all tags, which that client compares itself.
#[tokio::test]
async fn a_member_without_a_heartbeat_borrows_the_subscription() {
    let cluster = Cluster::start(3).await;
    let mut at_leader = cluster.leader_client().await;
    for (body, tag) in [("m0", "A"), ("m1", "B")] {
        at_leader.produce("T", 0, body, tag).await;
    }
    let mut at_follower = cluster.client(cluster.follower().await).await;
    let pull = || pull_request(&pull_header("g", "T", 0, 0, 0));
    assert_eq!(at_follower.ask(pull()).await.code, ResponseCode::SUBSCRIPTION_NOT_EXIST);
    at_leader.beat("c", "g", "T", "B", 10).await;
    at_leader.group_exists(&cluster, "g").await;
    cluster.await_applied().await;
    // The leader's answer can come too late on a busy machine.
    let mut answer = at_follower.ask(pull()).await;
    for _ in 0..20 {
        if answer.code == ResponseCode::SUBSCRIPTION_NOT_EXIST {
            answer = at_follower.ask(pull()).await;
        }
    }
    assert_eq!(bodies(&answer), ["m0", "m1"], "{answer:?}");
    cluster.stop().await;
}
