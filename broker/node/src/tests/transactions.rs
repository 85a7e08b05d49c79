//! Transactional messages as clients and operators see them: commit, rollback, checks and parking.

use ledgermq_bootstrap::config::BrokerConfig;
use ledgermq_broker::reading::lane::Lane;
use ledgermq_protocol::extension::code;
use ledgermq_protocol::message::id::parse_offset_id;
use ledgermq_protocol::message::record::RecordRef;
use ledgermq_protocol::message::{properties, sys_flag};
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::pull::ViewMessage;
use ledgermq_protocol::remoting::headers::transaction::{
    CheckTransactionState, EndTransaction, ResumeCheckHalfMessage,
};
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use serde_json::{Value, json};

use super::fixture::*;
use super::measures::{figure, page};
use super::tools::problems;
use super::*;

/// Pull flags: wait for a message, and take the subscription from the header.
const WAITING_PULL: i32 = 4 | 2;

/// The interval between transaction checks. A test advances the clock from one check to the next.
const STEP_MS: i64 = 300_000;

fn check_at_each_step(config: &mut BrokerConfig) {
    config.transaction_timeout_ms = STEP_MS as u64;
    config.transaction_check_interval_ms = STEP_MS as u64;
}

/// Builds the send of a half message as the Java client does.
pub(super) fn half_request(key: &str, more: &str) -> RemotingCommand {
    let given = format!("TRAN_MSG\u{1}true\u{2}PGROUP\u{1}PG\u{2}UNIQ_KEY\u{1}{key}\u{2}KEYS\u{1}k\u{2}{more}");
    let header = ledgermq_protocol::remoting::headers::send::SendMessage {
        sys_flag: sys_flag::TRANSACTION_PREPARED,
        ..send_header("T", 2, &given)
    };
    request_with(RequestCode::SEND_MESSAGE_V2, &header, key.as_bytes())
}

pub(super) fn end_request(physical_offset: i64, queue_offset: i64, decision: i32) -> RemotingCommand {
    let header = EndTransaction {
        producer_group: "PG".into(),
        queue_offset,
        physical_offset,
        decision,
        msg_id: None,
        from_check: Some(false),
        transaction_id: None,
        topic: None,
    };
    RemotingCommand::request(RequestCode::END_TRANSACTION, 0).with_header(&header)
}

/// Returns the physical offset and the queue offset from the response to a half message.
pub(super) fn place(answer: &RemotingCommand) -> (i64, i64) {
    assert_eq!(answer.code, 0, "{answer:?}");
    (parse_offset_id(answer.ext.get("msgId").unwrap()).unwrap().1, field(answer, "queueOffset"))
}

fn property<'a>(record: &RecordRef<'a>, name: &str) -> Option<&'a str> {
    properties::get(record.properties(), name)
}

/// A committed message is delivered once, in the same form as in RocketMQ. Rolled-back and
/// undecided messages are invisible.
#[tokio::test]
async fn a_half_message_is_seen_once_its_producer_says_so() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.leader_client().await;
    let answer = client.ask(half_request("U0", "DELAY\u{1}18\u{2}")).await;
    let (physical_offset, queue_offset) = place(&answer);
    assert_eq!((answer.ext.get("transactionId"), answer.ext.get("queueId")), (Some("U0"), Some("2")));
    assert_eq!((queue_offset, answer.ext.get("recallHandle")), (0, None));
    let (rolled_back, second) = place(&client.ask(half_request("U1", "")).await);
    assert_eq!(second, 1);
    let (open, third) = place(&client.ask(half_request("U2", "")).await);

    // Commit or roll back right after the send, when the half message may be committed in Raft but
    // not applied yet.
    for (request, code) in [
        (end_request(physical_offset, 7, sys_flag::TRANSACTION_COMMIT), ResponseCode::SYSTEM_ERROR),
        (end_request(physical_offset + 1, 0, sys_flag::TRANSACTION_COMMIT), ResponseCode::SYSTEM_ERROR),
        (end_request(physical_offset, 0, 5), ResponseCode::INVALID_PARAMETER),
        (end_request(open, third, 0), 0),
        (end_request(rolled_back, second, sys_flag::TRANSACTION_ROLLBACK), 0),
        (end_request(rolled_back, second, sys_flag::TRANSACTION_COMMIT), ResponseCode::SYSTEM_ERROR),
        (end_request(physical_offset, 0, sys_flag::TRANSACTION_COMMIT), 0),
        (end_request(physical_offset, 0, sys_flag::TRANSACTION_COMMIT), ResponseCode::SYSTEM_ERROR),
    ] {
        let answer = client.ask(request.clone()).await;
        assert_eq!(answer.code, code, "{request:?}: {answer:?}");
    }
    let answer = client.ask(pull_request(&pull_header("g", "T", 2, 0, WAITING_PULL))).await;
    let [record] = records(&answer)[..] else { panic!("{answer:?}") };
    assert_eq!((record.body(), record.flag(), record.queue_offset()), (&b"U0"[..], 7, 0));
    assert_eq!(record.sys_flag() & sys_flag::TRANSACTION_MASK, sys_flag::TRANSACTION_COMMIT);
    assert_eq!(record.prepared_transaction_offset(), physical_offset);
    for (name, value) in [
        ("TRAN_MSG", Some("true")),
        ("PGROUP", Some("PG")),
        ("UNIQ_KEY", Some("U0")),
        ("__transactionId__", Some("U0")),
        ("KEYS", Some("k")),
        ("REAL_TOPIC", None),
        ("REAL_QID", None),
        ("TIMER_OUT_MS", None),
        ("TRANSACTION_CHECK_TIMES", None),
    ] {
        assert_eq!(property(&record, name), value, "{name}");
    }
    let replica = &cluster.nodes[0].replicas[0];
    replica.log.read_barrier().await.unwrap();
    assert_eq!(replica.tables().topic("T").unwrap().next_offset(2), 1);
    assert_eq!(replica.tables().waiting().halves, 1);
    cluster.stop().await;
}

/// A message that a consumer itself sends to its retry topic still has the original's transaction
/// flags. It must not become a half message, which no producer would commit.
#[tokio::test]
async fn a_committed_message_can_be_given_back() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.leader_client().await;
    client.beat("c1", "g", "T", "*", 1).await;
    client.group_exists(&cluster, "g").await;
    let header = ledgermq_protocol::remoting::headers::send::SendMessage {
        sys_flag: sys_flag::TRANSACTION_PREPARED,
        reconsume_times: Some(1),
        ..send_header("%RETRY%g", 0, "TRAN_MSG\u{1}true\u{2}PGROUP\u{1}PG\u{2}DELAY\u{1}1\u{2}")
    };
    let answer = client.ask(request_with(RequestCode::SEND_MESSAGE_V2, &header, b"again")).await;
    assert_eq!(answer.code, 0, "{answer:?}");
    cluster.await_applied().await;
    assert_eq!(cluster.nodes[0].replicas[0].tables().waiting().halves, 0);
    let pulled = client.ask(pull_request(&pull_header("g", "%RETRY%g", 0, 0, WAITING_PULL))).await;
    assert_eq!(bodies(&pulled), ["again"]);
    cluster.stop().await;
}

/// A silent or dead producer must not leave a half message undecided. The broker asks that
/// producer, then another one of its group, and finally parks the message for an operator.
#[tokio::test]
async fn producers_are_asked_until_the_message_is_parked() {
    let cluster = Cluster::start_with(1, |config| {
        check_at_each_step(config);
        config.transaction_check_max = 2;
    })
    .await;
    let replica = Arc::clone(&cluster.nodes[0].replicas[0]);
    let (mut one, mut two) = (cluster.leader_client().await, cluster.leader_client().await);
    let sent = one.ask(half_request("U0", "")).await;
    let (physical_offset, queue_offset) = place(&sent);
    // A message with an immunity time is not checked before that time.
    place(&one.ask(half_request("patient", "CHECK_IMMUNITY_TIME_IN_SECONDS\u{1}3600\u{2}")).await);
    cluster.set_clocks(STEP_MS).await;
    let asked = one.called(RequestCode::CHECK_TRANSACTION_STATE).await;
    assert!(asked.is_oneway());
    let header: CheckTransactionState = asked.header().unwrap();
    assert_eq!((header.physical_offset, header.queue_offset), (physical_offset, queue_offset));
    assert_eq!((header.msg_id.as_deref(), header.transaction_id.as_deref()), (Some("U0"), Some("U0")));
    assert_eq!(header.offset_msg_id.as_deref(), sent.ext.get("msgId"));
    let [record] = records(&asked)[..] else { panic!("{asked:?}") };
    assert_eq!((record.topic(), record.queue_id(), record.body()), ("T", 2, &b"U0"[..]));
    assert_eq!((record.physical_offset(), record.queue_offset()), (physical_offset, queue_offset));
    assert_eq!((property(&record, "PGROUP"), property(&record, "TRANSACTION_CHECK_TIMES")), (Some("PG"), Some("1")));

    // The second producer registers by sending a message, and gets the checks once the first is
    // gone.
    let (committed, second) = place(&two.ask(half_request("U1", "")).await);
    assert_eq!(two.ask(end_request(committed, second, sys_flag::TRANSACTION_COMMIT)).await.code, 0);
    drop(one);
    await_that("the first producer is gone", || {
        replica.clients.producers.connections("PG").unwrap().connection_set.len() == 1
    })
    .await;
    cluster.set_clocks(2 * STEP_MS).await;
    let asked = two.called(RequestCode::CHECK_TRANSACTION_STATE).await;
    assert_eq!(asked.ext.get("msgId"), Some("U0"));
    cluster.set_clocks(3 * STEP_MS).await;
    await_that("a half message is parked", || replica.tables().waiting().parked > 0).await;
    assert_eq!(replica.tables().waiting().halves, 2);

    let ours = |code, body: Value| RemotingCommand::request(code, 0).with_body(body.to_string().into_bytes());
    let listed = two.ask(ours(code::LEDGER_HALF_MESSAGES, json!({"max": 9, "parked": true}))).await;
    let listed: Value = serde_json::from_slice(&listed.body).unwrap();
    let [parked] = &listed["messages"].as_array().unwrap()[..] else { panic!("{listed}") };
    assert_eq!((&parked["topic"], &parked["checks"], &parked["nextCheckMs"]), (&json!("T"), &json!(2), &Value::Null));
    let id = parked["id"].as_str().unwrap().to_owned();
    assert_eq!(Some(&*id), sent.ext.get("msgId"), "the id that the producer was told");

    // RocketMQ's tools look the message up before they resume it.
    let view = ViewMessage { physical_offset, topic: None };
    let viewed = two.ask(RemotingCommand::request(RequestCode::VIEW_MESSAGE_BY_ID, 0).with_header(&view)).await;
    assert_eq!(records(&viewed).len(), 1);
    let resume = ResumeCheckHalfMessage { topic: Some("T".into()), msg_id: id.clone() };
    let resume = RemotingCommand::request(RequestCode::RESUME_CHECK_HALF_MESSAGE, 0).with_header(&resume);
    assert_eq!(two.ask(resume).await.code, 0);
    let asked = two.called(RequestCode::CHECK_TRANSACTION_STATE).await;
    assert_eq!((asked.ext.get("msgId"), replica.tables().waiting().parked), (Some("U0"), 0));

    let decide =
        |id: &str, decision: &str| ours(code::LEDGER_DECIDE_HALF_MESSAGE, json!({"id": id, "decision": decision}));
    assert_eq!(two.ask(decide(&id, "commit")).await.code, 0);
    assert_eq!(two.ask(decide(&id, "rollback")).await.code, ResponseCode::QUERY_NOT_FOUND);
    assert_eq!(two.ask(decide(&id, "forget")).await.code, ResponseCode::INVALID_PARAMETER);
    replica.log.read_barrier().await.unwrap();
    let pulled = two.ask(pull_request(&pull_header("g", "T", 2, 0, WAITING_PULL))).await;
    assert_eq!(bodies(&pulled), ["U1", "U0"]);
    assert_eq!(replica.tables().waiting().halves, 1, "the patient one");
    drop(replica);
    cluster.stop().await;
}

/// A half message without a producer is never parked. `health` and a gauge must name its producer
/// group instead, until a producer returns.
#[tokio::test]
async fn half_messages_without_a_producer_are_reported() {
    let cluster = Cluster::start_with(1, check_at_each_step).await;
    let (mut operator, mut producer) = (cluster.leader_client().await, cluster.leader_client().await);
    for (group, immunity_s) in [("early", 300), ("early", 500), ("late", 600), ("patient", 3_600)] {
        let given = format!(
            "TRAN_MSG\u{1}true\u{2}PGROUP\u{1}{group}\u{2}CHECK_IMMUNITY_TIME_IN_SECONDS\u{1}{immunity_s}\u{2}"
        );
        place(&producer.ask(send_request("T", 0, b"half", &given)).await);
    }
    drop(producer);
    cluster.await_applied().await;
    let producers = &cluster.nodes[0].replicas[0].clients.producers;
    await_that("the producer is gone", || !producers.is_live("early") && !producers.is_live("late")).await;
    assert_eq!(problems(&mut operator).await, [""; 0]);

    cluster.set_clocks(3 * STEP_MS).await;
    let series = |group: &str| {
        format!("ledgermq_transaction_oldest_unattended_seconds{{broker_name=\"broker-a\",producer_group=\"{group}\"}}")
    };
    let shown = page(&cluster).await;
    assert!(figure(&shown, &series("early")) > 590 && figure(&shown, &series("late")) > 290, "{shown}");
    assert!(!shown.contains(&series("patient")), "{shown}");
    let reported = problems(&mut operator).await;
    assert!(reported.len() == 2 && reported[0].starts_with("producer group early has no producer"), "{reported:?}");

    let mut returned = cluster.leader_client().await;
    place(&returned.ask(send_request("T", 0, b"half", "TRAN_MSG\u{1}true\u{2}PGROUP\u{1}early\u{2}")).await);
    let reported = problems(&mut operator).await;
    assert!(reported.len() == 1 && reported[0].starts_with("producer group late"), "{reported:?}");
    cluster.stop().await;
}

/// The checks of a message must reach each producer in turn. Otherwise one producer that never
/// answers could get them all, and the message would be parked beside a healthy producer.
#[tokio::test]
async fn each_message_is_checked_with_each_producer() {
    let cluster = Cluster::start_with(1, check_at_each_step).await;
    let (mut healthy, mut silent) = (cluster.leader_client().await, cluster.leader_client().await);
    for producer in [&mut healthy, &mut silent] {
        let (physical_offset, queue_offset) = place(&producer.ask(half_request("own", "")).await);
        assert_eq!(
            producer.ask(end_request(physical_offset, queue_offset, sys_flag::TRANSACTION_COMMIT)).await.code,
            0
        );
    }
    let mut sender = cluster.leader_client().await;
    for key in ["U0", "U1"] {
        place(&sender.ask(half_request(key, "")).await);
    }
    drop(sender);
    let producers = &cluster.nodes[0].replicas[0].clients.producers;
    await_that("the sender is gone", || producers.connections("PG").unwrap().connection_set.len() == 2).await;

    let mut asked = Vec::new();
    for round in 1..=2 {
        cluster.set_clocks(round * STEP_MS).await;
        asked.push(healthy.called(RequestCode::CHECK_TRANSACTION_STATE).await.ext.get("msgId").unwrap().to_owned());
        silent.called(RequestCode::CHECK_TRANSACTION_STATE).await;
    }
    asked.sort();
    assert_eq!(asked, ["U0", "U1"]);
    cluster.stop().await;
}

/// Committing a recent half message, or looking up a recent message, must not wait behind clients
/// that read old messages from disk.
#[tokio::test]
async fn a_commit_waits_for_no_reader_of_old_messages() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.leader_client().await;
    let (physical_offset, queue_offset) = place(&client.ask(half_request("U0", "")).await);
    let _blocked = [Lane::Backlog, Lane::LookUp].map(Lane::block);
    let commit = end_request(physical_offset, queue_offset, sys_flag::TRANSACTION_COMMIT);
    let view = ViewMessage { physical_offset, topic: None };
    for request in [commit, RemotingCommand::request(RequestCode::VIEW_MESSAGE_BY_ID, 0).with_header(&view)] {
        let answer = client.ask(request).await;
        assert_eq!(answer.code, 0, "{answer:?}");
    }
    cluster.stop().await;
}
