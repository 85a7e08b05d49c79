//! Offset resets, as the group's consumers and the admin tool see them.

use ledgermq_protocol::extension::code;
use ledgermq_protocol::heartbeat::{ConsumerData, HeartbeatData, MessageModel, SubscriptionData};
use ledgermq_protocol::json::Body;
use ledgermq_protocol::json::object_map::{MessageQueue, QueueMap};
use ledgermq_protocol::remoting::command::{Language, RemotingCommand};
use ledgermq_protocol::remoting::headers::admin::{CloneGroupOffset, QueryCorrectionOffset, ResetOffset};
use ledgermq_protocol::remoting::headers::pull::{FLAG_COMMIT_OFFSET, FLAG_SUBSCRIPTION, FLAG_SUSPEND, PullMessage};
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::stats::{CorrectionOffsets, ResetOffsetBody};

use super::fixture::*;

fn wanted(timestamp_ms: i64) -> ResetOffset {
    ResetOffset { topic: "T".into(), group: "g".into(), timestamp_ms, force: Some(true), queue_id: None, offset: None }
}

fn to_offset(queue: i32, offset: i64) -> ResetOffset {
    ResetOffset { queue_id: Some(queue), offset: Some(offset), ..wanted(0) }
}

async fn ask_reset(client: &mut Client, wanted: &ResetOffset) -> RemotingCommand {
    client.ask(RemotingCommand::request(RequestCode::INVOKE_BROKER_TO_RESET_OFFSET, 0).with_header(wanted)).await
}

/// Resets offsets, and returns each queue in the response with its new offset.
async fn reset(client: &mut Client, wanted: &ResetOffset) -> Vec<(i32, i64)> {
    let answer = ask_reset(client, wanted).await;
    assert_eq!(answer.code, 0, "{answer:?}");
    let table: QueueMap<i64> = ResetOffsetBody::from_json(&answer.body).unwrap().offset_table;
    table.into_iter().map(|(MessageQueue { queue_id, .. }, offset)| (queue_id, offset)).collect()
}

/// Starts a cluster with `count` messages in queue 0 of T. Also returns a consumer of group g and a
/// client for admin requests.
async fn with_messages(members: usize, count: usize) -> (Cluster, Client, Client) {
    let cluster = Cluster::start(members).await;
    let mut consumer = cluster.leader_client().await;
    for n in 0..count {
        consumer.produce("T", 0, &format!("m{n}"), "").await;
    }
    consumer.beat("c", "g", "T", "*", 1).await;
    consumer.group_exists(&cluster, "g").await;
    let tool = cluster.leader_client().await;
    (cluster, consumer, tool)
}

fn pull(offset: i64, more: i32) -> RemotingCommand {
    pull_request(&pull_header("g", "T", 0, offset, FLAG_SUBSCRIPTION | more))
}

async fn committed(client: &mut Client) -> i64 {
    field(&client.offset("g", "T", 0).await, "offset")
}

fn told(answer: &RemotingCommand) -> (i32, i64, &str) {
    (answer.code, field(answer, "nextBeginOffset"), answer.remark.as_deref().unwrap_or_default())
}

const MOVED: i32 = ResponseCode::PULL_OFFSET_MOVED;

/// A reset is not undone by late commits of a running consumer, and survives a change of leader. A
/// consumer that has picked it up is not notified again.
#[tokio::test]
async fn a_reset_is_not_undone_by_what_was_in_hand() {
    let (mut cluster, mut consumer, mut tool) = with_messages(3, 10).await;
    assert_eq!(consumer.ask(update_request("g", "T", 0, 8)).await.code, 0);
    let held = consumer.send(pull(10, FLAG_SUSPEND)).await;
    let leader = cluster.leader().await;
    while cluster.nodes[leader].replicas[0].clients.pulls.is_empty() {
        tokio::task::yield_now().await;
    }
    assert_eq!(reset(&mut tool, &wanted(0)).await, [(0, 0), (1, 0), (2, 0), (3, 0)]);
    assert_eq!(told(&consumer.answer(held).await), (MOVED, 0, "OFFSET_RESET"), "a held pull is told at once");

    // The consumer finishes its old messages and commits them, in each of the ways that clients
    // commit.
    assert_eq!(consumer.ask(update_request("g", "T", 0, 9)).await.code, 0);
    consumer.send(RemotingCommand { flag: 2, ..update_request("g", "T", 0, 10) }).await;
    let old = PullMessage { commit_offset: 9, ..pull_header("g", "T", 0, 10, FLAG_SUBSCRIPTION | FLAG_COMMIT_OFFSET) };
    assert_eq!(told(&consumer.ask(pull_request(&old)).await).0, MOVED, "it still pulls where it was");
    assert_eq!(committed(&mut tool).await, 0);

    cluster.nodes.remove(leader).stop().await.unwrap();
    cluster.configs.remove(leader);
    let mut consumer = cluster.leader_client().await;
    // This commit must not be mistaken for an admin tool's reset. Go consumers wait for a response
    // as tools do, and the new leader has no heartbeat from this group yet.
    assert_eq!(
        consumer.ask(RemotingCommand { language: Language::Go, ..update_request("g", "T", 0, 10) }).await.code,
        0
    );
    consumer.beat("c", "g", "T", "*", 2).await;
    consumer.send(RemotingCommand { flag: 2, ..update_request("g", "T", 0, 10) }).await;
    assert_eq!(committed(&mut cluster.leader_client().await).await, 0, "the reset outlives its leader");
    // The new leader reports the offset reset once, although the consumer already pulls at the
    // right offset. The next pull succeeds.
    assert_eq!(told(&consumer.ask(pull(0, 0)).await), (MOVED, 0, "OFFSET_RESET"));
    let answer = consumer.ask(pull(0, FLAG_COMMIT_OFFSET)).await;
    assert_eq!((answer.code, bodies(&answer).len()), (0, 10), "{answer:?}");
    assert_eq!(consumer.ask(pull(10, 0)).await.code, ResponseCode::PULL_NOT_FOUND, "taken up: told no more");
    assert_eq!(consumer.ask(update_request("g", "T", 0, 3)).await.code, 0);
    assert_eq!(committed(&mut consumer).await, 3, "and commits count again");
    cluster.stop().await;
}

/// A consumer that starts after the reset gets messages with its first pull. A reset notice would
/// make RocketMQ clients pause for half a minute.
#[tokio::test]
async fn who_begins_after_a_reset_goes_on_there_at_once() {
    let (cluster, mut consumer, mut tool) = with_messages(1, 6).await;
    assert_eq!(consumer.ask(update_request("g", "T", 0, 6)).await.code, 0);
    drop(consumer);
    assert_eq!(reset(&mut tool, &to_offset(0, 2)).await, [(0, 2)]);
    let mut consumer = cluster.leader_client().await;
    consumer.beat("d", "g", "T", "*", 2).await;
    assert_eq!(committed(&mut consumer).await, 2);
    let answer = consumer.ask(pull(2, 0)).await;
    assert_eq!((answer.code, bodies(&answer)), (0, vec!["m2".into(), "m3".into(), "m4".into(), "m5".into()]));
    // Reset forward past unfinished messages, to the very offset at which the consumer happens to
    // pull.
    assert_eq!(reset(&mut tool, &wanted(-1)).await[0], (0, 6));
    assert_eq!(told(&consumer.ask(pull(6, 0)).await), (MOVED, 6, "OFFSET_RESET"), "it must drop what it has in hand");
    assert_eq!(consumer.ask(update_request("g", "T", 0, 4)).await.code, 0);
    assert_eq!(consumer.ask(pull(6, 0)).await.code, ResponseCode::PULL_NOT_FOUND);
    assert_eq!(committed(&mut consumer).await, 6);
    cluster.stop().await;
}

/// A reset by time goes to the first message stored at or after that millisecond, both backwards
/// and forwards.
#[tokio::test]
async fn a_reset_by_time_is_exact() {
    let (cluster, mut consumer, mut tool) = with_messages(1, 12).await;
    let all = consumer.ask(pull(0, 0)).await;
    let stored: Vec<i64> = records(&all).iter().map(|record| record.store_timestamp_ms()).collect();
    assert_eq!(stored.len(), 12);
    for at in stored.iter().flat_map(|at| at - 1..=at + 1).chain(stored.iter().rev().copied()) {
        let first = stored.iter().filter(|stored| **stored < at).count() as i64;
        assert_eq!(reset(&mut tool, &wanted(at)).await, [(0, first), (1, 0), (2, 0), (3, 0)], "{at} of {stored:?}");
    }
    // Without `force`, a reset can only move an offset back.
    reset(&mut tool, &to_offset(0, 3)).await;
    let only_back = |wanted: ResetOffset| ResetOffset { force: Some(false), ..wanted };
    assert_eq!(reset(&mut tool, &only_back(wanted(-1))).await[0], (0, 3));
    assert_eq!(committed(&mut tool).await, 3);
    assert_eq!(reset(&mut tool, &only_back(wanted(0))).await[0], (0, 0));
    cluster.stop().await;
}

/// An impossible reset is refused with the code that tools expect, and changes nothing.
#[tokio::test]
async fn what_cannot_be_reset_is_refused() {
    let (cluster, _consumer, mut tool) = with_messages(1, 3).await;
    for (refused, code) in [
        (ResetOffset { topic: "Nope".into(), ..wanted(0) }, ResponseCode::TOPIC_NOT_EXIST),
        (ResetOffset { group: "nobody".into(), ..wanted(0) }, ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST),
        (to_offset(4, 0), ResponseCode::INVALID_PARAMETER),
        (to_offset(0, 4), ResponseCode::SYSTEM_ERROR),
        (to_offset(0, -2), ResponseCode::SYSTEM_ERROR),
    ] {
        let answer = ask_reset(&mut tool, &refused).await;
        assert_eq!(answer.code, code, "{refused:?}: {answer:?}");
    }
    assert_eq!(cluster.nodes[0].replicas[0].tables().group_offsets("g"), []);
    cluster.stop().await;
}

/// An admin tool's UPDATE_CONSUMER_OFFSET replaces a pending offset reset, but a consumer's commit
/// does not.
#[tokio::test]
async fn a_tool_replaces_a_reset_and_clones_a_group() {
    let (cluster, mut consumer, mut tool) = with_messages(1, 8).await;
    reset(&mut tool, &to_offset(0, 2)).await;
    assert_eq!(consumer.ask(update_request("g", "T", 0, 7)).await.code, 0);
    assert_eq!(committed(&mut tool).await, 2);
    assert_eq!(tool.ask(update_request("g", "T", 0, 5)).await.code, 0);
    assert_eq!(committed(&mut tool).await, 5);
    assert_eq!(told(&consumer.ask(pull(2, 0)).await), (MOVED, 5, "OFFSET_RESET"));

    let clone = |dest: &str, topic: Option<&str>| {
        let header = CloneGroupOffset {
            src_group: "g".into(),
            dest_group: dest.into(),
            topic: topic.map(str::to_owned),
            offline: Some(false),
        };
        RemotingCommand::request(RequestCode::CLONE_GROUP_OFFSET, 0).with_header(&header)
    };
    assert_eq!(tool.ask(clone("new", None)).await.code, 0);
    assert_eq!(field(&tool.offset("new", "T", 0).await, "offset"), 5);
    assert_eq!(tool.ask(super::deletion::delete_group("new", true)).await.code, 0);
    assert_eq!(tool.ask(clone("a b", None)).await.code, ResponseCode::INVALID_PARAMETER);
    consumer.beat("c", "h", "T", "*", 1).await;
    consumer.group_exists(&cluster, "h").await;
    assert_eq!(tool.ask(clone("h", Some("Nope"))).await.code, ResponseCode::TOPIC_NOT_EXIST);
    let offset_of_h = |answer: RemotingCommand| field(&answer, "offset");
    for topic in [None, Some("T")] {
        assert_eq!(tool.ask(clone("h", topic)).await.code, 0);
        assert_eq!(offset_of_h(tool.offset("h", "T", 0).await), 5);
        assert_eq!(tool.ask(update_request("h", "T", 0, 6)).await.code, 0);
    }

    let compare = |filter: Option<&str>| {
        let header = QueryCorrectionOffset {
            topic: "T".into(),
            compare_group: "g".into(),
            filter_groups: filter.map(str::to_owned),
        };
        RemotingCommand::request(RequestCode::QUERY_CORRECTION_OFFSET, 0).with_header(&header)
    };
    for (filter, expected) in [(None, 5), (Some("h"), 5), (Some("g"), i64::MAX)] {
        let answer = tool.ask(compare(filter)).await;
        let offsets = CorrectionOffsets::from_json(&answer.body).unwrap().correction_offsets.0;
        assert_eq!(offsets.into_iter().collect::<Vec<_>>(), [(0, expected)], "{filter:?}");
    }
    cluster.stop().await;
}

/// Broadcasting consumers keep their own offsets, so each of them must be notified of a reset.
#[tokio::test]
async fn members_of_a_broadcasting_group_are_told_directly() {
    let (cluster, mut producer, mut tool) = with_messages(1, 4).await;
    let beat = |client_id: &str| {
        let data = HeartbeatData {
            client_id: client_id.into(),
            consumer_data_set: vec![ConsumerData {
                group_name: "b".into(),
                message_model: MessageModel::Broadcasting,
                subscription_data_set: vec![SubscriptionData::by_tags("T", "*", 1).unwrap()],
                ..ConsumerData::default()
            }],
            ..HeartbeatData::default()
        };
        RemotingCommand::request(RequestCode::HEART_BEAT, 0).with_body(data.to_json())
    };
    let mut members = [cluster.leader_client().await, cluster.leader_client().await];
    for (member, client_id) in members.iter_mut().zip(["x", "y"]) {
        assert_eq!(member.ask(beat(client_id)).await.code, 0);
    }
    let mut in_cpp = cluster.leader_client().await;
    assert_eq!(in_cpp.ask(RemotingCommand { language: Language::Cpp, ..beat("z") }).await.code, 0);
    producer.group_exists(&cluster, "b").await;
    let all = reset(&mut tool, &ResetOffset { group: "b".into(), ..wanted(-1) }).await;
    assert_eq!(all, [(0, 4), (1, 0), (2, 0), (3, 0)]);
    for member in &mut members {
        let notice = member.called(RequestCode::RESET_CONSUMER_CLIENT_OFFSET).await;
        assert!(notice.is_oneway());
        assert_eq!((notice.ext.get("topic"), notice.ext.get("group")), (Some("T"), Some("b")));
        let table = ResetOffsetBody::from_json(&notice.body).unwrap().offset_table;
        assert_eq!(table.into_values().collect::<Vec<_>>(), [4, 0, 0, 0]);
    }
    let notice = in_cpp.called(RequestCode::RESET_CONSUMER_CLIENT_OFFSET).await;
    let list: serde_json::Value =
        serde_json::from_slice(&notice.body).expect("the C++ client reads standard JSON only");
    let first = serde_json::json!({ "brokerName": "broker-a", "offset": 4, "queueId": 0, "topic": "T" });
    assert_eq!(list["offsetTable"][0], first);
    assert_eq!(cluster.nodes[0].replicas[0].tables().group_offsets("b"), [], "nothing that a client would never read");
    cluster.stop().await;
}

/// A dry run of an offset reset reports exactly what the reset would do, and changes nothing.
#[tokio::test]
async fn a_reset_is_tried_first() {
    let (cluster, mut consumer, mut tool) = with_messages(1, 10).await;
    assert_eq!(consumer.ask(update_request("g", "T", 0, 8)).await.code, 0);
    let ask = |what: &str, dry_run: bool| {
        let body = format!(r#"{{"topic":"T","group":"g",{what},"dryRun":{dry_run}}}"#);
        RemotingCommand::request(code::LEDGER_RESET_OFFSETS, 0).with_body(body.into_bytes())
    };
    let first = r#"{"queue":0,"from":8,"to":3,"end":10}"#;
    for (what, queues) in [
        (r#""queue":{"id":0,"offset":3}"#, first.to_owned()),
        (r#""timeMs":-1,"queue":{"id":0,"offset":3}"#, {
            let rest = (1..4).map(|queue| format!(r#"{{"queue":{queue},"from":null,"to":0,"end":0}}"#));
            std::iter::once(first.to_owned()).chain(rest).collect::<Vec<_>>().join(",")
        }),
    ] {
        let answer = tool.ask(ask(what, true)).await;
        let expected = format!(r#"{{"queues":[{queues}]}}"#);
        assert_eq!((answer.code, std::str::from_utf8(&answer.body).unwrap()), (0, &*expected), "{answer:?}");
        assert_eq!(committed(&mut tool).await, 8, "nothing has changed");
    }
    let answer = tool.ask(ask(r#""queue":{"id":0,"offset":3}"#, false)).await;
    assert_eq!(answer.code, 0, "{answer:?}");
    assert_eq!(committed(&mut tool).await, 3);
    for bad in [r#""queue":{"id":0,"offset":11}"#, r#""queue":{"id":9,"offset":0}"#, r#""timeMs":null"#, r#""time":0"#]
    {
        let answer = tool.ask(ask(bad, true)).await;
        assert!(answer.code != 0 && answer.remark.is_some(), "{bad}: {answer:?}");
    }
    cluster.stop().await;
}

/// A pull that waits at a follower must end at once after a reset. Only the leader can complete a
/// reset, so the response names the leader.
#[tokio::test]
async fn a_reset_wakes_the_pulls_at_a_follower() {
    let (cluster, _consumer, mut tool) = with_messages(3, 2).await;
    let follower = cluster.follower().await;
    let replica = &cluster.nodes[follower].replicas[0];
    await_that("the follower knows the group", || replica.tables().group("g").is_some()).await;
    let mut consumer = cluster.client(follower).await;
    let held = consumer.send(pull(2, FLAG_SUSPEND)).await;
    await_that("the pull is parked", || replica.clients.pulls.len() == 1).await;
    assert_eq!(reset(&mut tool, &to_offset(0, 1)).await, [(0, 1)]);
    let answer = consumer.answer(held).await;
    assert_eq!(answer.code, ResponseCode::SERVICE_NOT_AVAILABLE, "{answer:?}");
    assert!(answer.remark.unwrap().contains("the leader is"));
    cluster.stop().await;
}
