//! Transactional messages against a fake broker: each decision reaches the broker, directly or in
//! answer to a check.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::{Bytes, BytesMut};
use ledgermq_client::{Client, ConfigError, Decision, Message, ProducerConfig, ReceivedMessage, SendError};
use ledgermq_protocol::message::properties;
use ledgermq_protocol::message::record;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::send::SendMessage;
use ledgermq_protocol::remoting::headers::transaction::{CheckTransactionState, EndTransaction};
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use parking_lot::Mutex;

use crate::fake::{Fake, Reply, Routes, answer, client, is_send, namesrv, stored};

/// Encodes the record of a message from a producer group.
fn record_of(group: &str, id: &str, sys_flag: i32, body: &[u8]) -> Bytes {
    record_with(&format!("PGROUP\u{1}{group}\u{2}UNIQ_KEY\u{1}{id}\u{2}"), 5, sys_flag, body)
}

pub(crate) fn record_with(properties: &str, born_timestamp_ms: i64, sys_flag: i32, body: &[u8]) -> Bytes {
    let message = record::Message {
        topic: "TopicTest",
        queue_id: 0,
        flag: 0,
        sys_flag,
        born_timestamp_ms,
        born_host: "127.0.0.1:1".parse().unwrap(),
        store_host: "127.0.0.1:2".parse().unwrap(),
        reconsume_times: 0,
        prepared_transaction_offset: 0,
        body,
        properties,
    };
    let mut record = BytesMut::new();
    record::encode(&message, &mut record).unwrap();
    record.freeze()
}

/// Builds a transaction check for a message from a producer group.
fn question(group: &str, id: &str) -> RemotingCommand {
    let header = CheckTransactionState {
        queue_offset: 5,
        physical_offset: 300,
        msg_id: Some(id.into()),
        transaction_id: Some(id.into()),
        offset_msg_id: None,
        topic: Some("TopicTest".into()),
        broker_name: Some("broker-a".into()),
    };
    RemotingCommand::oneway(RequestCode::CHECK_TRANSACTION_STATE, 0)
        .with_header(&header)
        .with_body(record_of(group, id, 0, b"theirs"))
}

/// Starts a broker that stores every message and answers decisions with `code`, a name server that
/// routes to it, and a client.
async fn with_broker(code: i32) -> (Fake, Fake, Client) {
    let broker =
        Fake::start(move |request| Reply::Answer(if is_send(request) { stored(request, 7) } else { answer(code) }))
            .await;
    let namesrv = namesrv(&Routes::new(&broker.addr, &[], false)).await;
    let client = client(&[&namesrv]);
    (broker, namesrv, client)
}

/// Each decision reaches the broker and refers to the right half message.
#[tokio::test]
async fn decisions_get_to_the_broker() {
    let (broker, _namesrv, client) = with_broker(ResponseCode::SUCCESS).await;
    let panics = AtomicBool::new(true);
    let remember = move |message: ReceivedMessage| {
        assert!(!panics.swap(false, Ordering::Relaxed), "the first time");
        async move {
            assert_eq!(&*message.body().unwrap(), b"theirs");
            Decision::Rollback
        }
    };
    let producer = client.transaction_producer(ProducerConfig::new("PG"), remember).unwrap();
    let message = Message::new("TopicTest", "ours");
    let (receipt, decision) = producer.send(&message, async { Decision::Commit }).await.unwrap();
    assert_eq!((receipt.queue_offset, decision), (7, Decision::Commit));
    producer.send(&message, async { Decision::Open }).await.unwrap();
    let requests = broker.until(3).await;
    let half = SendMessage::from_ext(requests[0].code, &requests[0].ext).unwrap().properties.unwrap();
    assert_eq!((properties::get(half, "TRAN_MSG"), properties::get(half, "PGROUP")), (Some("true"), Some("PG")));
    let ended: EndTransaction = requests[1].header().unwrap();
    assert_eq!((ended.decision, ended.queue_offset, ended.physical_offset), (8, 7, 0));
    assert_eq!((ended.msg_id.as_deref(), ended.from_check), (Some(message.unique_key()), Some(false)));
    assert!(is_send(&requests[2]), "an open decision is not sent");

    broker.lines.tell(0, &question("strangers", "U"));
    broker.lines.tell(0, &question("PG", "U"));
    // Repeat the transaction check, as a broker would: the application's callback panicked on the
    // first one, which got no answer.
    broker.lines.tell(0, &question("PG", "U"));
    let requests = broker.until(4).await;
    let ended: EndTransaction = requests[3].header().unwrap();
    assert_eq!((ended.decision, ended.queue_offset, ended.physical_offset), (12, 5, 300));
    assert_eq!((ended.producer_group.as_str(), ended.from_check), ("PG", Some(true)));

    let second = client.transaction_producer(ProducerConfig::new("PG"), |_| async { Decision::Open });
    assert!(matches!(second, Err(ConfigError::GroupInUse(group)) if group == "PG"));
    drop(producer);
    client.transaction_producer(ProducerConfig::new("PG"), |_| async { Decision::Open }).unwrap();
}

/// A producer ignores checks of a transaction that it is still running. Otherwise it would find no
/// result and roll back its own slow transaction.
#[tokio::test]
async fn nothing_is_answered_while_the_work_runs() {
    let (broker, _namesrv, client) = with_broker(ResponseCode::SUCCESS).await;
    let asked: Arc<Mutex<Vec<String>>> = Arc::default();
    let noted = Arc::clone(&asked);
    let remember = move |message: ReceivedMessage| {
        noted.lock().push(message.id().into_owned());
        async { Decision::Rollback }
    };
    let producer = client.transaction_producer(ProducerConfig::new("PG"), remember).unwrap();
    let message = Message::new("TopicTest", "ours");
    let work = async {
        broker.lines.tell(0, &question("PG", message.unique_key()));
        broker.lines.tell(0, &question("PG", "U"));
        // Wait until the broker has received the half message and the answer to the check of the
        // unrelated message "U".
        broker.until(2).await;
        Decision::Commit
    };
    let (_, decision) = producer.send(&message, work).await.unwrap();
    assert_eq!((decision, asked.lock().as_slice()), (Decision::Commit, &["U".to_owned()][..]));
    let ended: EndTransaction = broker.until(3).await[2].header().unwrap();
    assert_eq!((ended.decision, ended.msg_id.as_deref()), (8, Some(message.unique_key())));

    // Now that the local transaction has finished, a transaction check reaches the application's
    // callback.
    broker.lines.tell(0, &question("PG", message.unique_key()));
    broker.until(4).await;
    assert_eq!(asked.lock().len(), 2);
}

/// A refused commit is reported to the caller, because the message may have been rolled back
/// already.
#[tokio::test]
async fn a_decision_that_is_refused_is_told() {
    let (_broker, _namesrv, client) = with_broker(ResponseCode::SYSTEM_ERROR).await;
    let producer = client.transaction_producer(ProducerConfig::new("PG"), |_| async { Decision::Open }).unwrap();
    let sent = producer.send(&Message::new("TopicTest", "ours"), async { Decision::Commit }).await;
    let error = sent.unwrap_err();
    assert!(matches!(error, SendError::DecisionRefused { decision: Decision::Commit, .. }), "{error}");
    assert!(error.outcome_unknown() && !error.retry_is_safe());
}

/// A transaction check that hangs does not block other checks.
#[tokio::test]
async fn no_question_waits_for_another() {
    let (broker, _namesrv, client) = with_broker(ResponseCode::SUCCESS).await;
    let remember = |message: ReceivedMessage| async move {
        if message.id() == "hangs" {
            std::future::pending::<()>().await;
        }
        Decision::Commit
    };
    let producer = client.transaction_producer(ProducerConfig::new("PG"), remember).unwrap();
    producer.send(&Message::new("TopicTest", "ours"), async { Decision::Open }).await.unwrap();
    broker.lines.tell(0, &question("PG", "hangs"));
    broker.lines.tell(0, &question("PG", "U"));
    // The three requests are the half message, the search for a committed copy, and the decision.
    let ended: EndTransaction = broker.until(3).await[2].header().unwrap();
    assert_eq!((ended.decision, ended.msg_id.as_deref()), (8, Some("U")));
}

/// Answers a search by unique key with a committed message that has this body, or with "not found".
fn search_result(request: &RemotingCommand, committed_body: Option<&[u8]>) -> Reply {
    let id = request.ext.get("key").unwrap();
    Reply::Answer(match committed_body {
        Some(body) => answer(ResponseCode::SUCCESS).with_body(record_of("PG", id, 8, body)),
        None => answer(ResponseCode::QUERY_NOT_FOUND),
    })
}

/// Answers a search by unique key with a committed message like the one in [`question`], but with
/// this extra property and creation time.
fn found_with(request: &RemotingCommand, property: &str, born_timestamp_ms: i64) -> Reply {
    let id = request.ext.get("key").unwrap();
    let properties = format!("{property}\u{1}1\u{2}UNIQ_KEY\u{1}{id}\u{2}PGROUP\u{1}PG\u{2}");
    Reply::Answer(answer(ResponseCode::SUCCESS).with_body(record_with(&properties, born_timestamp_ms, 8, b"theirs")))
}

/// A duplicate half message of a committed transaction is rolled back, so that consumers get it
/// once. A message that is not a duplicate is still committed.
#[tokio::test]
async fn a_second_half_message_of_a_committed_transaction_is_rolled_back() {
    let broker = Fake::start(|request| match (request.code, request.ext.get("key")) {
        (RequestCode::QUERY_MESSAGE, Some("copy")) => search_result(request, Some(b"theirs")),
        (RequestCode::QUERY_MESSAGE, Some("other-body")) => search_result(request, Some(b"changed")),
        (RequestCode::QUERY_MESSAGE, Some("checked-copy")) => found_with(request, "TRANSACTION_CHECK_TIMES", 5),
        (RequestCode::QUERY_MESSAGE, Some("other-tag")) => found_with(request, "TAGS", 5),
        (RequestCode::QUERY_MESSAGE, Some("other-property")) => found_with(request, "order", 5),
        (RequestCode::QUERY_MESSAGE, Some("earlier-send")) => found_with(request, "CLUSTER", 4),
        (RequestCode::QUERY_MESSAGE, Some("first")) => search_result(request, None),
        (RequestCode::QUERY_MESSAGE, _) => Reply::Answer(answer(ResponseCode::NO_PERMISSION)),
        _ => Reply::Answer(if is_send(request) { stored(request, 7) } else { answer(ResponseCode::SUCCESS) }),
    })
    .await;
    let namesrv = namesrv(&Routes::new(&broker.addr, &[], false)).await;
    let client = client(&[&namesrv]);
    let producer = client.transaction_producer(ProducerConfig::new("PG"), |_| async { Decision::Commit }).unwrap();
    producer.send(&Message::new("TopicTest", "ours"), async { Decision::Open }).await.unwrap();
    for (id, decision) in [
        ("copy", 12),
        ("checked-copy", 12),
        ("other-body", 8),
        ("other-tag", 8),
        ("other-property", 8),
        ("earlier-send", 8),
        ("first", 8),
        ("search-refused", 8),
    ] {
        let before = broker.requests().len();
        broker.lines.tell(0, &question("PG", id));
        let ended: EndTransaction = broker.until(before + 2).await[before + 1].header().unwrap();
        assert_eq!((ended.msg_id.as_deref(), ended.decision), (Some(id), decision));
    }
}

/// If the response to a decision is lost and its retry is refused, the send succeeds only if the
/// topic contains this send's committed message.
#[tokio::test]
async fn a_decision_whose_answer_was_lost_is_judged_by_the_topic() {
    use Decision::{Commit, Rollback};
    for (decision, in_topic, succeeds) in [
        (Commit, "this", true),
        (Commit, "nothing", false),
        (Commit, "earlier send", false),
        (Commit, "other tag", false),
        (Rollback, "nothing", false),
        (Rollback, "this", false),
    ] {
        let (is_first, committed) = (AtomicBool::new(true), Mutex::new(Bytes::new()));
        let broker = Fake::start(move |request| match request.code {
            RequestCode::END_TRANSACTION if is_first.swap(false, Ordering::Relaxed) => Reply::Cut,
            RequestCode::END_TRANSACTION => Reply::Answer(answer(ResponseCode::SYSTEM_ERROR)),
            RequestCode::QUERY_MESSAGE if in_topic == "nothing" => search_result(request, None),
            RequestCode::QUERY_MESSAGE => {
                Reply::Answer(answer(ResponseCode::SUCCESS).with_body(committed.lock().clone()))
            }
            _ => {
                let half = SendMessage::from_ext(request.code, &request.ext).unwrap();
                let born_ms = if in_topic == "earlier send" { 5 } else { half.born_timestamp_ms };
                let mut all = half.properties.unwrap().to_owned();
                properties::push(&mut all, if in_topic == "other tag" { "TAGS" } else { "CLUSTER" }, "a").unwrap();
                *committed.lock() = record_with(&all, born_ms, 8, b"ours");
                Reply::Answer(stored(request, 7))
            }
        })
        .await;
        let namesrv = namesrv(&Routes::new(&broker.addr, &[], false)).await;
        let client = client(&[&namesrv]);
        let producer = client.transaction_producer(ProducerConfig::new("PG"), |_| async { Decision::Open }).unwrap();
        let sent = producer.send(&Message::new("TopicTest", "ours"), async { decision }).await;
        assert_eq!(sent.is_ok(), succeeds, "{decision:?}, in the topic: {in_topic}: {sent:?}");
    }
}
