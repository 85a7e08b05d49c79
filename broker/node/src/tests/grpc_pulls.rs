//! PullMessage and the offset calls, as gRPC clients see them at a follower.

use ledgermq_grpc::pb::pull_message_response::Content;
use ledgermq_grpc::pb::{self, Code, FilterType, PullMessageRequest, QueryOffsetPolicy};
use ledgermq_grpc::time::{duration, timestamp};
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::admin::ResetOffset;
use ledgermq_protocol::remoting::request_code::RequestCode;

use super::fixture::*;
use super::grpc_client::GrpcClient;
use super::grpc_consumer::*;

/// Returns the request for a pull of queue 0 that does not wait.
fn from(offset: i64) -> PullMessageRequest {
    let (group, message_queue, long_polling_timeout) = (named("g"), queue("T", 0), Some(duration(0)));
    PullMessageRequest { group, message_queue, offset, batch_size: 32, filter_expression: None, long_polling_timeout }
}

/// Returns the code of a pull, its bodies separated by blanks, and the next offset.
async fn pull(client: &GrpcClient, request: PullMessageRequest) -> (Code, String, Option<i64>) {
    let mut stream = client.clone().pull_message(request).await.unwrap().into_inner();
    let (mut code, mut bodies, mut next_offset) = (None, Vec::new(), None);
    while let Some(frame) = stream.message().await.unwrap() {
        match (frame.content.unwrap(), code, next_offset) {
            (Content::Status(status), None, None) => code = Some(status.code()),
            (Content::Message(message), Some(_), None) if system(&message).body_digest.is_some() => {
                bodies.push(String::from_utf8(message.body.to_vec()).unwrap());
            }
            (Content::NextOffset(offset), Some(_), None) => next_offset = Some(offset),
            unexpected => panic!("{unexpected:?}"),
        }
    }
    (code.unwrap(), bodies.join(" "), next_offset)
}

async fn update(client: &GrpcClient, message_queue: Option<pb::MessageQueue>, offset: i64) -> Code {
    let request = pb::UpdateOffsetRequest { group: named("g"), message_queue, offset };
    code_of(client.clone().update_offset(request).await.unwrap().into_inner().status)
}

async fn committed(client: &GrpcClient, topic: &str) -> (Code, i64) {
    let request = pb::GetOffsetRequest { group: named("g"), message_queue: queue(topic, 0) };
    let response = client.clone().get_offset(request).await.unwrap().into_inner();
    (code_of(response.status), response.offset)
}

/// Every pull must tell the consumer where to continue, also without messages or at a wrong offset.
#[tokio::test]
async fn a_pull_names_the_next_offset() {
    let (cluster, mut producer) = with_messages(3, 2, group()).await;
    producer.produce("T", 0, "wanted", "Aa").await;
    producer.produce("T", 0, "same-hash", "BB").await;
    cluster.await_applied().await;
    let client = cluster.grpc(cluster.follower().await).await;
    let filtered = |kind, text| PullMessageRequest { filter_expression: filter(kind, text), ..from(0) };
    for (request, (code, bodies, next_offset)) in [
        (PullMessageRequest { batch_size: 2, ..from(1) }, (Code::Ok, "m1 wanted", Some(3))),
        (filtered(FilterType::Tag, "Aa"), (Code::Ok, "wanted", Some(4))),
        (filtered(FilterType::Sql, "TAGS = 'none'"), (Code::Ok, "", Some(4))),
        (from(4), (Code::Ok, "", Some(4))),
        (from(-1), (Code::IllegalOffset, "", Some(0))),
        (from(50), (Code::IllegalOffset, "", Some(0))),
        (filtered(FilterType::Sql, "a >"), (Code::IllegalFilterExpression, "", None)),
        (PullMessageRequest { message_queue: queue("T", 9), ..from(0) }, (Code::BadRequest, "", None)),
        (PullMessageRequest { message_queue: queue("missing", 0), ..from(0) }, (Code::TopicNotFound, "", None)),
    ] {
        assert_eq!(pull(&client, request.clone()).await, (code, bodies.to_owned(), next_offset), "{request:?}");
    }
    let leader = &cluster.nodes[cluster.leader().await].replicas[0];
    let send = async {
        await_that("the pull is parked", || !leader.clients.pulls.is_empty()).await;
        producer.produce("T", 0, "late", "").await;
    };
    let (pulled, ()) = tokio::join!(pull(&client, PullMessageRequest { long_polling_timeout: None, ..from(4) }), send);
    assert_eq!(pulled, (Code::Ok, "late".to_owned(), Some(5)));
    cluster.stop().await;
}

/// A consumer group can move between Remoting and gRPC, so both must see the same offsets.
#[tokio::test]
async fn offsets_are_shared_with_remoting() {
    let (cluster, mut remoting) = with_messages(3, 3, group()).await;
    let mut client = cluster.grpc(cluster.follower().await).await;
    assert_eq!(committed(&client, "T").await.0, Code::OffsetNotFound);
    assert_eq!(committed(&client, "missing").await.0, Code::TopicNotFound);
    assert_eq!(update(&client, queue("T", 0), 2).await, Code::Ok);
    assert_eq!(field(&remoting.offset("g", "T", 0).await, "offset"), 2);
    assert_eq!(remoting.ask(update_request("g", "T", 0, 1)).await.code, 0);
    for (message_queue, offset, code) in [
        (queue("T", 0), 4, Code::IllegalOffset),
        (queue("T", 0), -1, Code::IllegalOffset),
        (queue("T", -1), 0, Code::BadRequest),
        (queue("missing", 0), 0, Code::TopicNotFound),
    ] {
        assert_eq!(update(&client, message_queue, offset).await, code, "{offset}");
    }
    assert_eq!(committed(&client, "T").await, (Code::Ok, 1));
    for (policy, time_ms, expected) in [
        (QueryOffsetPolicy::Beginning, None, (Code::Ok, 0)),
        (QueryOffsetPolicy::End, None, (Code::Ok, 3)),
        (QueryOffsetPolicy::Timestamp, Some(1), (Code::Ok, 0)),
        (QueryOffsetPolicy::Timestamp, Some(i64::MAX), (Code::Ok, 3)),
        (QueryOffsetPolicy::Timestamp, None, (Code::BadRequest, 0)),
    ] {
        let (message_queue, timestamp) = (queue("T", 0), time_ms.map(timestamp));
        let request = pb::QueryOffsetRequest { message_queue, query_offset_policy: policy.into(), timestamp };
        let response = client.query_offset(request).await.unwrap().into_inner();
        assert_eq!((code_of(response.status), response.offset), expected, "{policy:?} {time_ms:?}");
    }
    cluster.stop().await;
}

/// A gRPC pull consumer must follow an offset reset. A reset completes only with the second pull on
/// the same connection, so all of the consumer's calls must count as one connection.
#[tokio::test]
async fn a_pull_consumer_follows_an_offset_reset() {
    let (cluster, mut operator) = with_messages(3, 2, group()).await;
    for node in [cluster.leader().await, cluster.follower().await] {
        let client = cluster.grpc(node).await;
        assert_eq!(update(&client, queue("T", 0), 2).await, Code::Ok);
        let (topic, group) = ("T".into(), "g".into());
        let reset = ResetOffset { topic, group, timestamp_ms: 0, force: Some(true), queue_id: None, offset: None };
        operator
            .change(RemotingCommand::request(RequestCode::INVOKE_BROKER_TO_RESET_OFFSET, 0).with_header(&reset))
            .await;
        cluster.await_applied().await;
        assert_eq!(pull(&client, from(2)).await, (Code::IllegalOffset, String::new(), Some(0)));
        assert_eq!(pull(&client, from(0)).await, (Code::Ok, "m0 m1".to_owned(), Some(2)));
    }
    cluster.stop().await;
}
