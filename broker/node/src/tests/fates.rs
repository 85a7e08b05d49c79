//! The fate of a message for the consumer group g, with pulling and with popping members.

use ledgermq_grpc::pb::Code;
use ledgermq_protocol::account::Cause;
use ledgermq_protocol::extension::code;
use ledgermq_protocol::fate::{self, Fate, FateQuery, FateReport, GROUPS_MAX, Place, Trail};
use ledgermq_protocol::json::Body;
use ledgermq_protocol::message::id::offset_id;
use ledgermq_protocol::message::properties;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::subscription_group::SubscriptionGroupConfig;
use serde_json::{Value, json};

use super::cohorts::member;
use super::fixture::*;
use super::grpc_consumer::*;

const PASSED: Fate = Fate::Passed { may_be_skipped: false };
const HOUR_MS: i64 = 3_600_000;

/// A node whose topic T has three messages with the tag C and the ids ID0 to ID2.
struct Scene {
    cluster: Cluster,
    client: Client,
    /// The log position and the trail of each message.
    messages: Vec<(i64, Trail)>,
}

impl Scene {
    async fn new() -> Scene {
        let (cluster, mut client) =
            with_messages(1, 0, SubscriptionGroupConfig { retry_max_times: 9, ..group() }).await;
        let mut messages = Vec::new();
        for n in 0..3 {
            let all = format!("UNIQ_KEY\u{1}ID{n}\u{2}TAGS\u{1}C\u{2}");
            let sent = client.ask(send_request("T", 0, b"m", &all)).await;
            let id = sent.ext.get("msgId").unwrap();
            let (host, position) = ledgermq_protocol::message::id::parse_offset_id(id).unwrap();
            messages.push((position, Trail::of("T", offset_id(host, position), |name| properties::get(&all, name))));
        }
        cluster.await_applied().await;
        Scene { cluster, client, messages }
    }

    async fn ask(&mut self, offset: u64, groups: Vec<String>) -> RemotingCommand {
        let trail = self.messages.get(offset as usize).map(|(_, trail)| trail.clone()).unwrap_or_default();
        let query = FateQuery { trail, place: Some(Place { topic: "T".into(), queue: 0, offset }), groups };
        self.client.ask(RemotingCommand::request(code::LEDGER_MESSAGE_FATE, 0).with_body(query.to_json())).await
    }

    /// Returns a message's fate. LEDGER_CONSUMED_BY must agree with it.
    async fn fate(&mut self, offset: u64) -> Fate {
        let answer = self.ask(offset, vec!["g".into()]).await;
        let report: FateReport = serde_json::from_slice(&answer.body).unwrap_or_else(|_| panic!("{answer:?}"));
        let fate = fate::decide(&report.stations).unwrap().clone();
        let verdicts = self.call(code::LEDGER_CONSUMED_BY, json!({"topic": "T", "queue": 0, "offset": offset})).await;
        assert_eq!(verdicts["g"] == true, fate.is_consumed(), "{fate:?}");
        fate
    }

    async fn call(&mut self, code: i32, body: Value) -> Value {
        let answer = self.client.ask(RemotingCommand::request(code, 0).with_body(body.to_string().into_bytes())).await;
        serde_json::from_slice(&answer.body).unwrap_or_else(|_| panic!("{answer:?}"))
    }

    async fn commit(&mut self, offset: i64) {
        self.client.change(update_request("g", "T", 0, offset)).await;
    }

    async fn send_back(&mut self, offset: usize, delay_level: i32) {
        let request = RemotingCommand::request(RequestCode::CONSUMER_SEND_MSG_BACK, 0).with_ext("group", "g");
        let request = request.with_ext("offset", &self.messages[offset].0.to_string());
        self.client.change(request.with_ext("delayLevel", &delay_level.to_string())).await;
    }
}

/// A pulling consumer commits past a message that has failed. That must not count as consumed.
#[tokio::test]
async fn a_committed_message_may_be_in_a_retry_or_dead() {
    let mut scene = Scene::new().await;
    assert_eq!(scene.fate(0).await, Fate::Unattended);
    scene.send_back(0, 18).await;
    scene.send_back(1, -1).await;
    scene.commit(3).await;
    assert!(matches!(scene.fate(0).await, Fate::Retrying { tries: 1, .. }));
    assert_eq!([scene.fate(1).await, scene.fate(2).await], [Fate::Dead, PASSED]);
    let delete = RemotingCommand::request(RequestCode::DELETE_TOPIC_IN_BROKER, 0).with_ext("topic", "%DLQ%g");
    scene.client.change(delete).await;
    assert_eq!(scene.fate(1).await, Fate::Untraceable);
    scene.cluster.stop().await;
}

/// A popping consumer's failures leave no copy, and its replay passes through an intake.
#[tokio::test]
async fn a_popped_message_tells_its_tries() {
    let mut scene = Scene::new().await;
    let consumer = scene.cluster.grpc(0).await;
    let first = receive(&consumer, waiting(1)).await;
    let (_, receipt) = change(&consumer, handle(&first[0]), HOUR_MS).await;
    let due_ms = held(&scene.cluster).await[0].1.visible_ms;
    assert_eq!(scene.fate(0).await, Fate::InFlight { due_ms });

    change(&consumer, &receipt, 0).await;
    await_that("the message is visible", || {
        held_at(&scene.cluster, 0)[0].1.visible_ms <= scene.cluster.nodes[0].replicas[0].log.clock_ms()
    })
    .await;
    let second = receive(&consumer, waiting(1)).await;
    assert!(matches!(scene.fate(0).await, Fate::Retrying { tries: 2, .. }));
    assert_eq!(give_up(&consumer, handle(&second[0])).await, Code::Ok);
    assert_eq!(scene.fate(0).await, Fate::Dead);

    let replay = send_request("%RETRY%g", 0, b"m", "UNIQ_KEY\u{1}ID0\u{2}RETRY_TOPIC\u{1}T\u{2}");
    scene.client.change(replay).await;
    assert_eq!(scene.fate(0).await, Fate::Unattended);
    // The replay comes among the topic's two other messages.
    for _ in 0..3 {
        assert_eq!(ack(&consumer, handle(&receive(&consumer, waiting(1)).await[0])).await, Code::Ok);
    }
    assert_eq!(scene.fate(0).await, PASSED);
    scene.cluster.stop().await;
}

/// A message is unwanted only if every member's filter rejects it.
#[tokio::test]
async fn the_filters_of_all_members_count() {
    let mut scene = Scene::new().await;
    let _members = [member(&scene.cluster, "a", &[("T", "A")]).await, member(&scene.cluster, "b", &[("T", "B")]).await];
    assert_eq!(scene.fate(2).await, Fate::Filtered { filters: vec!["A".into(), "B".into()] });
    let _third = member(&scene.cluster, "c", &[("T", "C")]).await;
    assert_eq!(scene.fate(2).await, Fate::Queued { ahead: 2 });
    scene.cluster.stop().await;
}

#[tokio::test]
async fn a_skip_and_a_changed_subscription_are_named() {
    let mut scene = Scene::new().await;
    scene.commit(1).await;
    let reset = json!({"topic": "T", "group": "g", "queue": {"id": 0, "offset": 2}, "dryRun": false});
    scene.call(code::LEDGER_RESET_OFFSETS, reset).await;
    let _member = member(&scene.cluster, "a", &[("Other", "*")]).await;
    assert!(matches!(scene.fate(1).await, Fate::Missed { cause: Cause::Reset, .. }));
    assert_eq!([scene.fate(0).await, scene.fate(2).await], [PASSED, Fate::Unsubscribed]);
    scene.cluster.stop().await;
}

#[tokio::test]
async fn a_bad_query_is_refused() {
    let mut scene = Scene::new().await;
    assert_eq!(scene.ask(u64::MAX, vec!["g".into()]).await.code, ResponseCode::QUERY_NOT_FOUND);
    assert_eq!(scene.ask(0, vec!["g".into(); GROUPS_MAX + 1]).await.code, ResponseCode::INVALID_PARAMETER);
    scene.cluster.stop().await;
}
