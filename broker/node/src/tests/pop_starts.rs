//! Where a new consumer group starts in a topic that already has messages.

use ledgermq_dledger::{FAULT_TIME_MAX, Fault};
use ledgermq_grpc::pb::FilterType;
use ledgermq_grpc::pb::settings::PubSub;
use ledgermq_protocol::heartbeat::{ConsumeFromWhere, HeartbeatData};
use ledgermq_protocol::json::Body;
use ledgermq_protocol::pop::RequestMode;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::pop::{INIT_LAST, PopMessage};
use ledgermq_protocol::remoting::headers::topic::CreateTopic;
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::topic::TopicConfig;

use super::fixture::*;
use super::grpc_consumer::*;
use super::grpc_producer::{Telemetry, typed_topic};
use super::grpc_routes::{await_route, create_fifo_group};
use super::grpc_telemetry::consumer_settings;
use super::pops::set_mode;
use super::spread::{BROKERS, Spread, naming};

fn queues() -> impl Iterator<Item = (&'static str, i32)> {
    BROKERS.into_iter().flat_map(|broker| [(broker, 0), (broker, 1)])
}

async fn aged() -> Spread {
    let spread = Spread::start("NORMAL").await;
    for queue in queues() {
        spread.age(queue).await;
    }
    spread
}

/// Pops one queue for the group g over Remoting, with the start "last offset".
async fn pop(spread: &Spread, (broker, queue_id): (&str, i32)) -> Vec<String> {
    let header = PopMessage { queue_id, init_mode: Some(INIT_LAST), ..pop_header(32, LONG_MS, 0) };
    let request = RemotingCommand::request(RequestCode::POP_MESSAGE, 0).with_header(&header);
    bodies(&spread.client(broker).await.ask(request).await)
}

/// Sends one message to each queue. The group g must get these, and no older one.
async fn check_started(spread: Spread) {
    for queue in queues() {
        spread.store(queue, "new", 1).await;
    }
    for queue in queues() {
        assert_eq!(pop(&spread, queue).await, ["new"], "{queue:?}");
    }
    spread.stop().await;
}

/// A simple consumer's first receive names one Raft group, but must start its group in all.
#[tokio::test]
async fn a_first_receive_starts_all_raft_groups() {
    let spread = aged().await;
    assert_eq!(receive(&spread.grpc(2).await, naming("broker-c", at_once(1))).await, []);
    check_started(spread).await;
}

/// A push consumer receives only after its next query for assignments, so its settings must start
/// its group.
#[tokio::test]
async fn the_settings_of_a_consumer_start_its_group() {
    let spread = aged().await;
    let settings = consumer_settings("g", FilterType::Tag, "*");
    let stream = Telemetry::start(&spread.grpc(0).await, settings).await;
    await_started(&spread).await;
    drop(stream);
    check_started(spread).await;
}

/// The start creates a consumer group with default settings where it is missing. The client must
/// still learn that its group is ordered in the other Raft groups.
#[tokio::test]
async fn the_start_hides_no_settings_from_a_consumer() {
    let spread = Spread::start("FIFO").await;
    spread.client("broker-b").await.change(create_fifo_group("g")).await;
    await_that("all replicas know the group", || spread.replicas_with_group("g") == 2).await;
    let settings = consumer_settings("g", FilterType::Tag, "*");
    let (stream, answer) = Telemetry::start(&spread.grpc(0).await, settings).await;
    let Some(PubSub::Subscription(subscription)) = answer.pub_sub else { panic!("{answer:?}") };
    assert_eq!(subscription.fifo, Some(true));
    drop(stream);
    spread.stop().await;
}

/// A Remoting consumer pops only after its next rebalance, so its heartbeat must start its group.
#[tokio::test]
async fn the_heartbeat_of_a_popping_consumer_starts_its_group() {
    let spread = aged().await;
    spread.change_all(set_mode("T", RequestMode::Pop)).await;
    spread.change_all(heartbeat_request("client", "g", "T", "*", 1)).await;
    await_started(&spread).await;
    check_started(spread).await;
}

async fn await_started(spread: &Spread) {
    let is_started = |broker| spread.leader(broker).tables().groups_with_offsets().contains(&"g".into());
    await_that("the group has offsets", || BROKERS.into_iter().all(is_started)).await;
}

/// A pop of one queue must start the other queues too. A queue that is added later must start at
/// its first message, because all its messages are younger than the subscription.
#[tokio::test]
async fn a_pop_starts_all_queues_and_an_added_queue_starts_at_its_first_message() {
    let spread = aged().await;
    for broker in BROKERS {
        assert_eq!(pop(&spread, (broker, 0)).await, [""; 0]);
        spread.store((broker, 1), "new", 1).await;
        assert_eq!(pop(&spread, (broker, 1)).await, ["new"]);
    }
    let wider = CreateTopic::from(&TopicConfig::new("T", 3, 6));
    spread.change_all(RemotingCommand::request(RequestCode::UPDATE_AND_CREATE_TOPIC, 0).with_header(&wider)).await;
    spread.age(("broker-b", 2)).await;
    assert_eq!(pop(&spread, ("broker-b", 2)).await, ["old"]);
    spread.stop().await;
}

/// Stops broker-c, lets `start` start the group g, and stores a message once broker-c is back.
async fn started_during_an_outage(start: impl AsyncFnOnce(&Spread)) -> Spread {
    let mut spread = aged().await;
    spread.stop_last().await;
    start(&spread).await;
    spread.restart_last("broker-c").await;
    spread.store(("broker-c", 0), "new", 1).await;
    spread.leader("broker-c").tables().topic("T").unwrap().set_first_offsets(0, 1, 1);
    await_route(&mut spread.grpc(2).await, |queues| queues.len() == 2 * BROKERS.len()).await;
    spread
}

/// A Raft group that was down at a consumer group's start must deliver all that it has stored
/// since, and nothing older.
#[tokio::test]
async fn a_raft_group_that_was_down_has_the_same_start() {
    let start = async |spread: &Spread| assert_eq!(pop(spread, ("broker-a", 0)).await, [""; 0]);
    let spread = started_during_an_outage(start).await;
    assert_eq!(pop(&spread, ("broker-c", 0)).await, ["new"]);
    spread.stop().await;
}

/// A push consumer that pulls asks for its offsets, and must be told the same start.
#[tokio::test]
async fn a_pulling_consumer_has_one_start_too() {
    let start_in = async |spread: &Spread, broker| {
        let mut client = spread.client(broker).await;
        client.change(heartbeat_request("client", "g", "T", "*", 1)).await;
        client.offset("g", "T", 0).await.ext.get("offset").and_then(|offset| offset.parse::<u64>().ok())
    };
    let spread = started_during_an_outage(async |spread| assert_eq!(start_in(spread, "broker-a").await, Some(2))).await;
    assert_eq!(start_in(&spread, "broker-c").await, Some(2));
    spread.stop().await;
}

/// All messages of a Raft group that gets the topic later are younger than the consumer group.
#[tokio::test]
async fn a_raft_group_that_gets_the_topic_later_starts_at_its_first_message() {
    let spread = aged().await;
    let delete = RemotingCommand::request(RequestCode::DELETE_TOPIC_IN_BROKER, 0).with_ext("topic", "T");
    spread.client("broker-c").await.change(delete).await;
    assert_eq!(pop(&spread, ("broker-a", 0)).await, [""; 0]);
    spread.client("broker-c").await.change(typed_topic("T", "NORMAL")).await;
    spread.age(("broker-c", 0)).await;
    assert_eq!(pop(&spread, ("broker-c", 0)).await, ["old"]);
    spread.stop().await;
}

/// Asks for an offset of the group g, as a consumer with CONSUME_FROM_TIMESTAMP. `None` makes the
/// client search by its time.
async fn offset_by_time(spread: &Spread, topic: &str, (broker, queue): (&str, i32)) -> Option<u64> {
    let request = heartbeat_request("client", "g", topic, "*", 1);
    let mut heartbeat = HeartbeatData::from_json(&request.body).unwrap();
    heartbeat.consumer_data_set[0].consume_from_where = ConsumeFromWhere::Timestamp;
    let mut client = spread.client(broker).await;
    client.change(request.with_body(heartbeat.to_json())).await;
    client.offset("g", topic, queue).await.ext.get("offset").map(|offset| offset.parse().unwrap())
}

/// A new group must start at its time in all queues, also after its first commit. It must not skip
/// the messages of a queue that was empty at its start, or that it reaches much later.
#[tokio::test]
async fn only_a_new_group_starts_at_its_time() {
    let spread = Spread::start("NORMAL").await;
    for broker in BROKERS {
        spread.store((broker, 0), "old", 1).await;
    }
    // A Raft group that responds late makes the answer 0, so a busy machine needs further tries.
    let searched = async |queue| while offset_by_time(&spread, "T", queue).await.is_some() {};
    tokio::time::timeout(PATIENCE, searched(("broker-a", 0))).await.expect("the client searches");
    spread.client("broker-a").await.change(update_request("g", "T", 0, 1)).await;
    tokio::time::timeout(PATIENCE, searched(("broker-c", 0))).await.expect("the client searches");

    spread.store(("broker-c", 1), "new", 1).await;
    assert_eq!(offset_by_time(&spread, "T", ("broker-c", 1)).await, Some(0));
    let late = spread.leader("broker-c");
    let later_ms = late.log.time_ms() + 100_000;
    assert!(late.faults.play(Fault::ClockOff(120_000), FAULT_TIME_MAX));
    await_that("the clock has moved", || late.log.time_ms() > later_ms).await;
    assert_eq!(offset_by_time(&spread, "T", ("broker-c", 0)).await, Some(0));
    spread.stop().await;
}

/// A group with offsets in one Raft group must get all messages of another one, and its retries.
#[tokio::test]
async fn a_group_that_already_consumes_skips_nothing_by_its_time() {
    let spread = Spread::start("NORMAL").await;
    spread.change_all(create_fifo_group("g")).await;
    spread.client("broker-a").await.change(update_request("g", "T", 0, 0)).await;
    spread.leader("broker-a").log.read_barrier().await.unwrap();
    spread.store(("broker-c", 0), "unread", 1).await;
    spread.client("broker-c").await.produce("%RETRY%g", 0, "retry", "").await;
    for topic in ["T", "%RETRY%g"] {
        assert_eq!(offset_by_time(&spread, topic, ("broker-c", 0)).await, Some(0), "{topic}");
    }
    spread.stop().await;
}
