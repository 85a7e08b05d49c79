//! Purges, the retention of single topics, and the forecast for a Raft group's retention.

use ledgermq_bootstrap::config::StoreConfig;
use ledgermq_broker::handler::admin::broker_config;
use ledgermq_protocol::extension::code;
use ledgermq_protocol::json::Body;
use ledgermq_protocol::loss::{self, Purpose, WithLosses};
use ledgermq_protocol::message::id::parse_offset_id;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::pull::FLAG_SUBSCRIPTION;
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::retention::{Cutoff, Forecast, ForecastQuery, OldMessages, OldMessagesQuery, Purge};
use ledgermq_state::command::Command;

use super::fixture::*;
use super::*;
use crate::restored::{self, Pause, Restored};

pub(super) fn request(code: i32, fields: &[(&str, &str)]) -> RemotingCommand {
    fields.iter().fold(RemotingCommand::request(code, 0), |request, (name, value)| request.with_ext(name, value))
}

fn with_body(code: i32, body: &impl Body) -> RemotingCommand {
    RemotingCommand::request(code, 0).with_body(body.to_json())
}

pub(super) fn put_topic(topic: &str, attributes: &str) -> RemotingCommand {
    let queues = [("readQueueNums", "2"), ("writeQueueNums", "2"), ("perm", "6")];
    request(RequestCode::UPDATE_AND_CREATE_TOPIC, &queues).with_ext("topic", topic).with_ext("attributes", attributes)
}

fn count_request(topic: &str, cutoff: Cutoff) -> RemotingCommand {
    with_body(code::LEDGER_OLD_MESSAGES, &OldMessagesQuery { topic: topic.to_owned(), cutoff })
}

pub(super) async fn old_messages(client: &mut Client, cutoff: Cutoff) -> OldMessages {
    let answer = client.ask(count_request("T", cutoff)).await;
    assert_eq!(answer.code, 0, "{answer:?}");
    OldMessages::from_json(&answer.body).unwrap()
}

pub(super) async fn purge(client: &mut Client, purge: &Purge) -> i32 {
    client.ask(with_body(code::LEDGER_PURGE_TOPIC, purge)).await.code
}

pub(super) async fn pull(client: &mut Client, topic: &str, offset: i64) -> RemotingCommand {
    client.ask(pull_request(&pull_header("g", topic, 0, offset, FLAG_SUBSCRIPTION))).await
}

fn first_offset(replica: &Replica, topic: &str) -> u64 {
    replica.tables().topic(topic).unwrap().min_offset(0)
}

/// A purge must delete exactly what it has counted, and no replica may find those messages again.
#[tokio::test]
async fn a_purge_deletes_what_was_counted() {
    let cluster = Cluster::start(3).await;
    let mut client = cluster.leader_client().await;
    let mut positions = Vec::new();
    for body in ["a", "b", "c"] {
        let answer = client.ask(send_request("T", 0, body.as_bytes(), "KEYS\u{1}k\u{2}")).await;
        positions.push(parse_offset_id(answer.ext.get("msgId").unwrap()).unwrap().1.to_string());
    }
    client.beat("c", "g", "T", "*", 1).await;
    client.group_exists(&cluster, "g").await;
    let pop = RemotingCommand::request(RequestCode::POP_MESSAGE, 0).with_header(&pop_header(1, 600_000, 0));
    assert_eq!(bodies(&client.ask(pop).await), ["a"]);

    let old = old_messages(&mut client, Cutoff::All).await;
    assert_eq!((old.messages, &old.unread), (3, &[("g".to_owned(), 3)].into()));
    assert_eq!(client.ask(send_request("T", 0, b"later", "KEYS\u{1}k\u{2}")).await.code, 0);
    assert_eq!([purge(&mut client, &old.purge).await, purge(&mut client, &old.purge).await], [0, 0]);
    cluster.await_applied().await;
    let times = [("beginTimestamp", "0"), ("endTimestamp", "9000000000000"), ("maxNum", "9")];
    let query = request(RequestCode::QUERY_MESSAGE, &times).with_ext("topic", "T").with_ext("key", "k");
    for node in 0..3 {
        let mut client = cluster.client(node).await;
        let moved = pull(&mut client, "T", 0).await;
        assert_eq!((moved.code, field(&moved, "nextBeginOffset")), (ResponseCode::PULL_OFFSET_MOVED, 3));
        assert_eq!(bodies(&client.ask(query.clone()).await), ["later"]);
        let viewed = client.ask(request(RequestCode::VIEW_MESSAGE_BY_ID, &[("offset", &positions[2])])).await;
        assert_eq!(viewed.code, ResponseCode::SYSTEM_ERROR);
        assert_eq!(cluster.nodes[node].replicas[0].tables().handed_out_count(), 0);
    }
    // A consumer that fails on a deleted message must not lose it.
    let send_back = [("group", "g"), ("delayLevel", "-1"), ("offset", &positions[0]), ("unitMode", "false")];
    assert_eq!(client.ask(request(RequestCode::CONSUMER_SEND_MSG_BACK, &send_back)).await.code, 0);
    cluster.stop().await;
}

/// A cutoff must spare the message of its own millisecond, and all later ones.
#[tokio::test]
async fn a_time_selects_the_messages_before_it() {
    let cluster = Cluster::start(1).await;
    let (mut client, replica) = (cluster.leader_client().await, &cluster.nodes[0].replicas[0]);
    for _ in 0..9 {
        client.produce("T", 0, "m", "").await;
        let stored_ms = replica.log.time_ms();
        await_that("the next message gets a later time", || replica.log.time_ms() > stored_ms).await;
    }
    assert_eq!(old_messages(&mut client, Cutoff::All).await.messages, 9);
    let pulled = pull(&mut client, "T", 0).await;
    let times_ms: Vec<_> = records(&pulled).iter().map(|record| record.store_timestamp_ms() as u64).collect();
    assert_eq!(times_ms.len(), 9);
    for cutoff_ms in times_ms.iter().flat_map(|ms| [*ms, ms + 1]).chain([0, u64::MAX]) {
        let older = times_ms.iter().filter(|ms| **ms < cutoff_ms).count() as u64;
        let old = old_messages(&mut client, Cutoff::BeforeMs(cutoff_ms)).await;
        assert_eq!((old.messages, old.purge.first_offsets[0]), (older, older));
    }
    assert_eq!(old_messages(&mut client, Cutoff::OlderThanMs(u64::MAX)).await.messages, 0);
    cluster.stop().await;
}

#[tokio::test]
async fn a_purge_of_other_messages_is_refused() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.leader_client().await;
    client.produce("T", 0, "m", "").await;
    let planned = old_messages(&mut client, Cutoff::All).await.purge;
    let beyond = Purge { first_offsets: vec![2], ..planned.clone() };
    assert_eq!(purge(&mut client, &beyond).await, ResponseCode::INVALID_PARAMETER);
    let timers = Purge { topic: "rmq_sys_wheel_timer".to_owned(), ..planned.clone() };
    assert_eq!(purge(&mut client, &timers).await, ResponseCode::INVALID_PARAMETER);
    assert_eq!(client.ask(request(RequestCode::DELETE_TOPIC_IN_BROKER, &[("topic", "T")])).await.code, 0);
    client.produce("T", 0, "of the next topic", "").await;
    assert_eq!(purge(&mut client, &planned).await, ResponseCode::TOPIC_NOT_EXIST);
    assert_eq!(first_offset(&cluster.nodes[0].replicas[0], "T"), 0);
    cluster.stop().await;
}

/// Only a topic with `retention.ms` may lose messages, and only after its `reserve.time`.
#[tokio::test]
async fn a_retention_deletes_in_its_topic_alone() {
    let cluster = Cluster::start(3).await;
    let mut client = cluster.leader_client().await;
    let topics = [
        ("Plain", ""),
        ("Old", "+reserve.time=0"),
        ("Reserved", "+retention.ms=1000,+reserve.time=1"),
        ("Forever", "+retention.ms=-1"),
        ("Short", "+retention.ms=1000"),
    ];
    for (topic, attributes) in topics {
        assert_eq!(client.ask(put_topic(topic, attributes)).await.code, 0);
        client.produce(topic, 0, "m", "").await;
    }
    // This request needs no right to delete.
    assert_eq!(client.ask(put_topic("Reserved", "-reserve.time")).await.code, ResponseCode::INVALID_PARAMETER);
    for node in &cluster.nodes {
        await_that("the message expires", || {
            node.replicas[0].tables().topic("Short").is_some_and(|it| it.min_offset(0) == 1)
        })
        .await;
        assert_eq!(topics.map(|(topic, _)| first_offset(&node.replicas[0], topic)), [0, 0, 0, 0, 1]);
    }
    // PULL_OFFSET_MOVED would make some push consumers pause, and miss each further trim too.
    let late = pull(&mut client, "Short", 0).await;
    assert_eq!((late.code, field(&late, "nextBeginOffset")), (ResponseCode::PULL_RETRY_IMMEDIATELY, 1));
    cluster.stop().await;
}

/// A message must stay for the whole retention, however often its topic is searched.
#[tokio::test]
async fn no_message_expires_early() {
    let cluster = Cluster::start(1).await;
    let (mut client, replica) = (cluster.leader_client().await, &cluster.nodes[0].replicas[0]);
    assert_eq!(client.ask(put_topic("T", "+retention.ms=3000")).await.code, 0);
    let sent_ms = replica.log.time_ms();
    client.produce("T", 0, "m", "").await;
    await_that("the message expires", || first_offset(replica, "T") == 1).await;
    assert!(replica.log.time_ms() >= sent_ms + 3_000);
    cluster.stop().await;
}

/// The pause after a restore must protect the topics' messages too.
#[tokio::test]
async fn a_paused_group_lets_no_message_expire() {
    let cluster = Cluster::start(1).await;
    let (mut client, replica) = (cluster.leader_client().await, &cluster.nodes[0].replicas[0]);
    let until_ms = replica.log.time_ms() + 4_000;
    replica.log.call(Command::PutTopic(replica.config().pause_retention(until_ms).unwrap())).await;
    assert_eq!(client.ask(put_topic("T", "+retention.ms=1000")).await.code, 0);
    client.produce("T", 0, "m", "").await;
    await_that("the message expires", || first_offset(replica, "T") == 1).await;
    assert!(replica.log.time_ms() >= until_ms);
    cluster.stop().await;
}

/// A seed that starts late finds its mark when the operator has ended the pause already.
#[tokio::test]
async fn a_late_replica_does_not_renew_an_ended_pause() {
    let (cluster, dir) = (Cluster::start(1).await, tempfile::tempdir().unwrap());
    let (_client, replica) = (cluster.leader_client().await, &cluster.nodes[0].replicas[0]);
    let new_mark = || {
        restored::mark(dir.path(), Pause::UntilChosen).unwrap();
        Restored::find(dir.path(), 0).unwrap()
    };
    let (first, late) = (new_mark(), new_mark());
    assert!(first.settle(replica).await && replica.config().rules().awaits_choice());
    let marked_ms = wall_clock_ms().unsigned_abs();
    await_that("the clock moves on", || replica.log.time_ms() > marked_ms).await;
    broker_config::end_pause(replica).await.unwrap();
    assert!(late.settle(replica).await && !replica.config().rules().awaits_choice());

    let ended_ms = replica.config().pause_ended_ms().unwrap();
    await_that("the clock moves on", || wall_clock_ms().unsigned_abs() > ended_ms).await;
    assert!(new_mark().settle(replica).await && replica.config().rules().awaits_choice(), "a later restore pauses");
    cluster.stop().await;
}

/// An operator who raises `retention_ms` after a restore wants to keep messages, and must learn
/// that the topics' own retention then sets in.
#[tokio::test]
async fn a_forecast_counts_what_the_end_of_a_pause_deletes() {
    let cluster = Cluster::start(1).await;
    let (mut client, replica) = (cluster.leader_client().await, &cluster.nodes[0].replicas[0]);
    replica.log.call(Command::PutTopic(replica.config().pause_retention(u64::MAX).unwrap())).await;
    assert_eq!(client.ask(put_topic("T", "+retention.ms=1000")).await.code, 0);
    client.produce("T", 0, "m", "").await;
    let stored_ms = replica.log.time_ms();
    await_that("the message is old", || replica.log.time_ms() > stored_ms + 1_000).await;
    let query = ForecastQuery { values: [("retention_ms".to_owned(), "0".to_owned())].into() };
    let answer = client.ask(with_body(code::LEDGER_RETENTION_FORECAST, &query)).await;
    assert_eq!(Forecast::from_json(&answer.body).unwrap().expired, [("T".to_owned(), 1)].into());
    cluster.stop().await;
}

/// A leader of an older release would ignore a retention, and its followers would stop at a trim.
#[tokio::test]
async fn a_retention_and_a_purge_need_their_level() {
    let cluster = Cluster::start_at_level(1, 2).await;
    let mut client = cluster.leader_client().await;
    client.produce("T", 0, "m", "").await;
    for refused in [put_topic("T", "+retention.ms=1000"), count_request("T", Cutoff::All)] {
        assert!(client.ask(refused).await.remark.unwrap().contains("upgrade finish"));
    }
    cluster.stop().await;
}

#[tokio::test]
async fn a_retention_beyond_that_of_the_group_is_refused() {
    let cluster = Cluster::start_with(1, |config| config.retention_ms = 60_000).await;
    let mut client = cluster.leader_client().await;
    for longer in ["+retention.ms=60001", "+retention.ms=-1"] {
        assert!(client.ask(put_topic("T", longer)).await.remark.unwrap().contains("raise retention_ms"));
    }
    assert_eq!(client.ask(put_topic("T", "+retention.ms=60000")).await.code, 0);
    cluster.stop().await;
}

#[tokio::test]
async fn a_forecast_counts_no_message_that_a_new_history_saves() {
    let folder = tempfile::tempdir().unwrap();
    let store = StoreConfig::new(folder.path().to_str().unwrap());
    // The log outlasts the topic's retention, so that no history begins during the test.
    let cluster =
        Cluster::start_with(1, |config| (config.store, config.retention_ms) = (Some(store.clone()), 7_200_000)).await;
    let (mut client, replica) = (cluster.leader_client().await, &cluster.nodes[0].replicas[0]);
    for _ in 0..35 {
        client.produce("T", 0, &"x".repeat(SMALL_SEGMENT_BYTES as usize / 10), "").await;
    }
    let stored_ms = replica.log.time_ms();
    await_that("the messages are old", || replica.log.time_ms() > stored_ms + 1_000).await;
    for (retention, is_saved) in [("+retention.ms=3600000", true), ("-retention.ms", false)] {
        assert_eq!(client.ask(put_topic("T", retention)).await.code, 0);
        let query = ForecastQuery { values: [("retention_ms".to_owned(), "1000".to_owned())].into() };
        let answer = client.ask(with_body(code::LEDGER_RETENTION_FORECAST, &query)).await;
        assert_eq!(Forecast::from_json(&answer.body).unwrap() == Forecast::default(), is_saved);
    }
    cluster.stop().await;
}

/// The forecast must name the messages that the change then deletes.
#[tokio::test]
async fn a_forecast_counts_what_a_shorter_log_loses() {
    let cluster = Cluster::start(1).await;
    let (mut client, replica) = (cluster.leader_client().await, &cluster.nodes[0].replicas[0]);
    assert_eq!(client.ask(put_topic("T", "+retention.ms=3600000")).await.code, 0);
    let body = "x".repeat(replica.log.handle.reader().layout().segment_size as usize / 10);
    for _ in 0..35 {
        client.produce("T", 0, &body, "").await;
    }
    client.beat("c", "g", "T", "*", 1).await;
    client.group_exists(&cluster, "g").await;
    assert_eq!(client.ask(update_request("g", "T", 0, 5)).await.code, 0);
    let key = replica.tables().topic("T").unwrap().key().clone();
    await_that("the offset is stored", || replica.tables().offset("g", &key, 0) == Some(5)).await;
    let stored_ms = replica.log.time_ms();
    await_that("the messages are old", || replica.log.time_ms() > stored_ms + 1_000).await;
    let mut forecast = async |value: &str| {
        let query = ForecastQuery { values: [("retention_ms".to_owned(), value.to_owned())].into() };
        Forecast::from_json(&client.ask(with_body(code::LEDGER_RETENTION_FORECAST, &query)).await.body).unwrap()
    };
    assert_eq!(forecast("3600000").await, Forecast::default());
    let Forecast { messages, unconsumed, shortened_topics, .. } = forecast("1000").await;
    assert_eq!((messages, unconsumed, shortened_topics), (27, 22, vec!["T".to_owned()]));
    let query = ForecastQuery { values: [("retention_ms".to_owned(), "1000".to_owned())].into() };
    let answer = client.ask(with_body(code::LEDGER_RETENTION_FORECAST, &query)).await;
    let losses = WithLosses::<Forecast>::from_json(&answer.body).unwrap().losses.unwrap();
    assert_eq!(loss::text(&losses, Purpose::Preview), "22 unread messages of topic T for group g");
    let change = request(RequestCode::UPDATE_BROKER_CONFIG, &[]).with_body(&b"ledgermq.retention_ms=1000"[..]);
    assert_eq!(client.ask(change).await.code, 0);
    await_that("the segments go", || first_offset(replica, "T") == messages).await;
    cluster.stop().await;
}
