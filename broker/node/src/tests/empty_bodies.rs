//! Messages without a body, which RocketMQ stores and old Java consumers cannot read.

use ledgermq_dledger::Outcome;
use ledgermq_protocol::message::sys_flag;
use ledgermq_protocol::remoting::command::{Language, RemotingCommand};
use ledgermq_protocol::remoting::headers::pull::{FLAG_SUBSCRIPTION, FLAG_SUSPEND};
use ledgermq_protocol::remoting::headers::send::SendMessage;
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_state::apply::harness;
use ledgermq_state::stamp::Answer;

use super::batches::batch_request;
use super::fixture::*;
use super::grpc_consumer::{at_once, group, receive, with_messages};

pub(super) const JAVA_5_3_1: (Language, i32) = (Language::Java, 475);

/// The output of Java's `Deflater` for empty input.
pub(super) const EMPTY_ZLIB_STREAM: &[u8] = b"\x78\x9C\x03\0\0\0\0\x01";

async fn pull_as(client: &mut Client, (language, version): (Language, i32), topic: &str) -> RemotingCommand {
    let pull = pull_request(&pull_header("g", topic, 0, 0, FLAG_SUBSCRIPTION | FLAG_SUSPEND));
    client.ask(RemotingCommand { language, version, ..pull }).await
}

/// Every kind of send must store an empty body, and consumers of both protocols must get it.
#[tokio::test]
async fn every_kind_of_send_stores_an_empty_body() {
    let (cluster, mut client) = with_messages(1, 0, group()).await;
    let empty = |sys_flag, properties| {
        request_with(RequestCode::SEND_MESSAGE_V2, &SendMessage { sys_flag, ..send_header("T", 0, properties) }, b"")
    };
    for request in [
        empty(0, ""),
        empty(0, "DELAY\u{1}18\u{2}"),
        empty(sys_flag::TRANSACTION_PREPARED, "TRAN_MSG\u{1}true\u{2}"),
        empty(sys_flag::COMPRESSED, ""),
        batch_request(RequestCode::SEND_BATCH_MESSAGE, &["a", "", "c"]),
    ] {
        let answer = client.ask(request).await;
        assert_eq!(answer.code, ResponseCode::SUCCESS, "{answer:?}");
    }
    cluster.await_applied().await;
    let expected = ["", "", "a", "", "c"];
    assert_eq!(bodies(&pull_as(&mut client, (Language::Go, 317), "T").await), expected);
    let received = receive(&cluster.grpc(0).await, at_once(8)).await;
    assert!(received.iter().map(|message| &message.body[..]).eq(expected.map(str::as_bytes)), "{received:?}");
    cluster.stop().await;
}

/// Java consumers up to 5.3.1 must be able to read an empty body, also from the retry and
/// dead-letter topics.
#[tokio::test]
async fn old_java_clients_can_read_a_stored_empty_body() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.leader_client().await;
    let item = harness::send("T", 0, &["1", "", "3"], "KEYS\u{1}k\u{2}", harness::from_template(1));
    let outcome = cluster.nodes[0].replicas[0].log.call_item(item).await;
    assert!(matches!(outcome, Outcome::Answered(Answer::Sent(_))), "{outcome:?}");

    let as_stored = pull_as(&mut client, (Language::Go, 317), "T").await;
    assert_eq!(bodies(&as_stored), ["1", "", "3"]);
    assert_eq!(pull_as(&mut client, (Language::Java, 477), "T").await.body, as_stored.body);
    let readable = pull_as(&mut client, JAVA_5_3_1, "T").await;
    let (stored, shown) = (records(&as_stored), records(&readable));
    assert_eq!((shown[0].bytes(), shown[2].bytes()), (stored[0].bytes(), stored[2].bytes()));
    assert_eq!((shown[1].body(), shown[1].sys_flag()), (EMPTY_ZLIB_STREAM, sys_flag::COMPRESSED));
    assert!(shown[1].body_is_intact());
    let [was, is] = [&stored[1], &shown[1]]
        .map(|it| (it.queue_offset(), it.physical_offset(), it.store_timestamp_ms(), it.topic(), it.properties()));
    assert_eq!(is, was);

    client.beat("c", "g", "T", "*", 1).await;
    client.group_exists(&cluster, "g").await;
    let give_back = RemotingCommand::request(RequestCode::CONSUMER_SEND_MSG_BACK, 0)
        .with_ext("group", "g")
        .with_ext("offset", &shown[1].physical_offset().to_string())
        .with_ext("delayLevel", "-1");
    assert_eq!(client.ask(give_back).await.code, 0);
    client.produce("%RETRY%g", 0, "", "").await;
    for topic in ["%DLQ%g", "%RETRY%g"] {
        assert_eq!(records(&pull_as(&mut client, JAVA_5_3_1, topic).await)[0].body(), EMPTY_ZLIB_STREAM, "{topic}");
    }
    cluster.stop().await;
}
