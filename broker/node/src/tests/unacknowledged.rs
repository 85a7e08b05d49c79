//! What the offset tools make of a popping group that has unacknowledged messages.

use ledgermq_grpc::pb::Code;
use ledgermq_protocol::extension::code;
use ledgermq_protocol::json::Body;
use ledgermq_protocol::remoting::command::{Language, RemotingCommand};
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::stats::{AllConsumerOffsets, ConsumeStats};
use serde_json::{Value, json};

use super::fixture::*;
use super::grpc_consumer::*;

/// Starts a cluster with seven messages. The group g has popped six, and has acknowledged all of
/// them except the offsets 1 and 2.
async fn with_failures(level: u32) -> (Cluster, Client) {
    let cluster = Cluster::start_at_level(1, level).await;
    let mut client = cluster.leader_client().await;
    for _ in 0..7 {
        client.produce("T", 0, "m", "").await;
    }
    cluster.await_applied().await;
    let consumer = cluster.grpc(0).await;
    let messages = receive(&consumer, waiting(6)).await;
    for offset in [0, 3, 4, 5] {
        assert_eq!(ack(&consumer, handle(&messages[offset])).await, Code::Ok);
    }
    cluster.await_applied().await;
    (cluster, client)
}

async fn ask_json(client: &mut Client, code: i32, body: Value) -> Value {
    let answer = client.ask(RemotingCommand::request(code, 0).with_body(body.to_string().into_bytes())).await;
    serde_json::from_slice(&answer.body).unwrap_or_else(|_| panic!("{answer:?}"))
}

/// Resets the group g to the offset `to`. The preview must count the unacknowledged messages that
/// the reset then drops or keeps.
async fn check_reset(level: u32, to: u64, dropped: usize, kept: usize) {
    let (cluster, mut client) = with_failures(level).await;
    for dry_run in [true, false] {
        let reset = json!({"topic": "T", "group": "g", "queue": {"id": 0, "offset": to}, "dryRun": dry_run});
        let expected =
            json!({"queue": 0, "from": 6, "to": to, "end": 7, "firstUnconsumed": 1, "dropped": dropped, "kept": kept});
        assert_eq!(ask_json(&mut client, code::LEDGER_RESET_OFFSETS, reset).await["queues"], json!([expected]));
    }
    assert_eq!(held(&cluster).await.len(), kept);
    cluster.stop().await;
}

#[tokio::test]
async fn a_reset_backwards_counts_the_messages_that_it_keeps() {
    check_reset(3, 2, 0, 1).await;
}

#[tokio::test]
async fn a_reset_that_repeats_no_acknowledged_message_is_a_skip() {
    check_reset(4, 6, 2, 0).await;
}

#[tokio::test]
async fn a_reset_to_an_acknowledged_message_is_a_replay() {
    check_reset(4, 3, 0, 2).await;
}

/// `mqadmin -f false` promises to skip nothing, also if its time is a moment ago.
#[tokio::test]
async fn an_unforced_reset_by_time_keeps_the_unacknowledged_messages() {
    let (cluster, mut client) = with_failures(4).await;
    receive(&cluster.grpc(0).await, waiting(1)).await;
    let time_ms = (cluster.nodes[0].replicas[0].log.time_ms() + 1).to_string();
    for (force, kept) in [("false", 3), ("true", 0)] {
        let fields = [("topic", "T"), ("group", "g"), ("timestamp", &time_ms), ("isForce", force)];
        client.change(super::trims::request(RequestCode::INVOKE_BROKER_TO_RESET_OFFSET, &fields)).await;
        assert_eq!(held(&cluster).await.len(), kept, "{force}");
    }
    cluster.stop().await;
}

/// A member of release 0.3.0 would keep the messages.
#[tokio::test]
async fn a_reset_below_level_4_skips_only_by_moving_forward() {
    check_reset(3, 6, 0, 2).await;
}

#[tokio::test]
async fn a_reset_forwards_counts_the_messages_that_it_drops() {
    check_reset(3, 7, 2, 0).await;
}

#[tokio::test]
async fn a_reset_below_level_3_counts_the_messages_that_it_drops() {
    check_reset(2, 4, 2, 0).await;
}

/// No tool may take an unacknowledged message for consumed. A clone or an export of the offsets
/// would lose that message.
#[tokio::test]
async fn no_tool_takes_an_unacknowledged_message_for_consumed() {
    let (cluster, mut client) = with_failures(3).await;
    for (offset, is_consumed) in [true, false, false, true, true, true, false].into_iter().enumerate() {
        let place = json!({"topic": "T", "queue": 0, "offset": offset});
        assert_eq!(ask_json(&mut client, code::LEDGER_CONSUMED_BY, place).await, json!({"g": is_consumed}));
    }
    // LedgerMQ's tools compute the exact lag from the offset, and RocketMQ's tools copy it.
    for (language, expected) in [(Language::Rust, 4), (Language::Java, 1)] {
        let request = RemotingCommand::request(RequestCode::GET_CONSUME_STATS, 0).with_ext("consumerGroup", "g");
        let stats = ConsumeStats::from_json(&client.ask(RemotingCommand { language, ..request }).await.body).unwrap();
        assert_eq!(stats.offset_table.values().next().unwrap().consumer_offset, expected);
    }
    let all = client.ask(RemotingCommand::request(RequestCode::GET_ALL_CONSUMER_OFFSET, 0)).await;
    assert_eq!(AllConsumerOffsets::from_json(&all.body).unwrap().offset_table["T@g"].0[&0], 1);
    let clone = RemotingCommand::request(RequestCode::CLONE_GROUP_OFFSET, 0);
    client.change(clone.with_ext("srcGroup", "g").with_ext("destGroup", "copy").with_ext("topic", "T")).await;
    assert_eq!(field(&client.offset("copy", "T", 0).await, "offset"), 1);
    cluster.stop().await;
}
