//! Tests of requests that are addressed to another broker name.

use ledgermq_protocol::remoting::command::{Language, RemotingCommand};
use ledgermq_protocol::remoting::headers::send::SendMessage;
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;

use super::batches::batch_request;
use super::fixture::*;

fn send_for(broker_name: &str, language: Language, code: i32, properties: &str) -> RemotingCommand {
    let header = SendMessage { broker_name: Some(broker_name), ..send_header("T", 0, properties) };
    RemotingCommand { language, ..request_with(code, &header, b"m") }
}

/// A request that names another broker must be refused. Otherwise a broker that takes over an
/// address would store the other broker's messages, offsets and decisions.
#[tokio::test]
async fn a_request_for_another_broker_changes_nothing() {
    const SEND: i32 = RequestCode::SEND_MESSAGE_V2;
    let cluster = Cluster::start(3).await;
    let for_b = |code| RemotingCommand::request(code, 0).with_ext("bname", "broker-b");
    let mut stored = 0;
    for node in [cluster.leader().await, cluster.follower().await] {
        let mut client = cluster.client(node).await;
        for request in [
            send_for("broker-b", Language::Rust, SEND, ""),
            send_for("broker-b", Language::Java, SEND, ""),
            send_for("broker-b", Language::Go, RequestCode::SEND_MESSAGE, ""),
            send_for("broker-b", Language::Java, SEND, "TRAN_MSG\u{1}true\u{2}"),
            RemotingCommand { language: Language::Go, ..batch_request(SEND, &["m"]).with_ext("n", "broker-b") },
            update_request("g", "T", 0, 0).with_ext("bname", "broker-b"),
            for_b(RequestCode::CONSUMER_SEND_MSG_BACK),
            for_b(RequestCode::END_TRANSACTION),
            for_b(RequestCode::ACK_MESSAGE),
        ] {
            let answer = client.ask(request).await;
            assert_eq!(answer.code, ResponseCode::SERVICE_NOT_AVAILABLE, "{answer:?}");
            assert!(answer.remark.unwrap().contains("for broker broker-b, but has reached broker-a"));
        }
        for request in [
            send_for("broker-a", Language::Rust, SEND, ""),
            send_for("", Language::Go, SEND, ""),
            send_for("__syslo__global__", Language::Go, SEND, ""),
        ] {
            assert_eq!(field(&client.ask(request).await, "queueOffset"), stored);
            stored += 1;
        }
    }
    cluster.stop().await;
}
