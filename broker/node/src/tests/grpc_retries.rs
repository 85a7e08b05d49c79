//! The messages in `%RETRY%group`, as gRPC consumers receive them.

use ledgermq_grpc::pb::{self, Code, FilterType, ReceiveMessageRequest};
use ledgermq_protocol::remoting::headers::send::SendMessage;
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::subscription_group::SubscriptionGroupConfig;

use super::fixture::*;
use super::grpc_client::Headers;
use super::grpc_consumer::*;
use super::grpc_receipts::stop_leader;
use super::system_topics::create_topic;

const RETRIES: &str = "%RETRY%g";

/// Stores a message of `topic` in the retry topic of g, after `tries` failed deliveries.
pub(super) async fn put_back(client: &mut Client, topic: &str, body: &str, tries: i32) {
    let properties = format!("RETRY_TOPIC\u{1}{topic}\u{2}");
    let header = SendMessage { reconsume_times: Some(tries), ..send_header(RETRIES, 0, &properties) };
    assert_eq!(client.ask(request_with(RequestCode::SEND_MESSAGE_V2, &header, body.as_bytes())).await.code, 0);
}

fn of_topic(topic: &str, request: ReceiveMessageRequest) -> ReceiveMessageRequest {
    ReceiveMessageRequest { message_queue: queue(topic, 0), ..request }
}

async fn handed_out_count(cluster: &Cluster) -> usize {
    cluster.await_applied().await;
    cluster.nodes[0].replicas[0].tables().handed_out_count()
}

/// A retry message must end a waiting poll at any member, whatever the poll's filter. It must show
/// its first topic and its earlier attempts.
#[tokio::test]
async fn a_retry_message_wakes_a_poll_at_any_member() {
    let (cluster, mut producer) = with_messages(3, 0, group()).await;
    producer.change(create_topic("T")).await;
    for node in [cluster.leader().await, cluster.follower().await] {
        let client = cluster.grpc(node).await;
        let filtered = ReceiveMessageRequest { filter_expression: filter(FilterType::Tag, "red"), ..waiting(32) };
        let send = async {
            await_parked(&cluster, 1).await;
            put_back(&mut producer, "T", "again", 3).await;
        };
        let (messages, ()) = tokio::join!(receive(&client, filtered), send);
        assert_eq!((shown(&messages), &messages[0].topic), (vec![("again", 4)], &named("T")));
        assert_eq!(ack(&client, handle(&messages[0])).await, Code::Ok);
        assert_eq!(handed_out_count(&cluster).await, 0);
    }
    cluster.stop().await;
}

/// A receive must get only the retry messages of its topic. The messages of a topic that nobody
/// receives must neither block the others nor be lost with the leader.
#[tokio::test]
async fn each_topic_gets_its_own_retry_messages() {
    let (mut cluster, mut producer) = with_messages(3, 0, group()).await;
    for topic in ["T", "U"] {
        producer.change(create_topic(topic)).await;
    }
    for n in 0..40 {
        put_back(&mut producer, "U", &format!("u{n}"), 0).await;
    }
    put_back(&mut producer, "T", "t", 0).await;
    let client = cluster.grpc(cluster.leader().await).await;
    let of_t = receive(&client, waiting(32)).await;
    assert_eq!((shown(&of_t), receive(&client, at_once(32)).await), (vec![("t", 1)], vec![]));

    stop_leader(&mut cluster).await;
    let client = cluster.grpc(cluster.follower().await).await;
    assert_eq!(ack(&client, handle(&of_t[0])).await, Code::Ok);
    let mut of_u = receive(&client, of_topic("U", waiting(32))).await;
    of_u.extend(receive(&client, of_topic("U", waiting(32))).await);
    let bodies: Vec<String> = (0..40).map(|n| format!("u{n}")).collect();
    assert_eq!(shown(&of_u), bodies.iter().map(|body| (body.as_str(), 1)).collect::<Vec<_>>());
    assert_eq!((receive(&client, at_once(32)).await, handed_out_count(&cluster).await), (vec![], 40));
    cluster.stop().await;
}

/// A retry message and a message of its first topic can have the same queue and offset. Each
/// receipt must settle only its own message, also in one call.
#[tokio::test]
async fn receipts_tell_the_two_topics_apart() {
    let (cluster, mut producer) = with_messages(1, 2, group()).await;
    let client = cluster.grpc(0).await;
    let own = receive(&client, at_once(2)).await;
    let mut retried = Vec::new();
    for body in ["r0", "r1"] {
        put_back(&mut producer, "T", body, 0).await;
        retried.extend(receive(&client, waiting(1)).await);
    }
    assert_eq!(ack(&client, handle(&retried[0])).await, Code::Ok);
    assert_eq!((held(&cluster).await.len(), handed_out_count(&cluster).await), (2, 3));
    let mixed = ack_request(&[handle(&own[0]), "forged", handle(&retried[1]), handle(&own[1])]);
    let entries = client.clone().ack_message(mixed).await.unwrap().into_inner().entries;
    let codes: Vec<Code> = entries.into_iter().map(|entry| code_of(entry.status)).collect();
    assert_eq!(codes, [Code::Ok, Code::InvalidReceiptHandle, Code::Ok, Code::Ok]);
    assert_eq!(handed_out_count(&cluster).await, 0);
    cluster.stop().await;
}

/// A replayed dead letter must get exactly the attempts of its consumer group, and must then be a
/// dead letter of its first topic again.
#[tokio::test]
async fn a_retry_message_ends_as_a_dead_letter() {
    let (cluster, mut producer) = with_messages(1, 0, SubscriptionGroupConfig { retry_max_times: 1, ..group() }).await;
    producer.change(create_topic("T")).await;
    put_back(&mut producer, "T", "poison", 0).await;
    let client = cluster.grpc(0).await;
    for attempt in 1..=2 {
        let messages = receive(&client, waiting(1)).await;
        assert_eq!(shown(&messages), [("poison", attempt)]);
        assert_eq!(change(&client, handle(&messages[0]), 0).await.0, Code::Ok);
    }
    let has_left = || cluster.nodes[0].replicas[0].tables().handed_out_count() == 0;
    tokio::select! {
        messages = receive(&client, waiting(1)) => panic!("{messages:?}"),
        () = await_that("the message has left the retry topic", has_left) => {}
    }
    let dead = receive(&client, of_topic("%DLQ%g", waiting(32))).await;
    let origin = system(&dead[0]).dead_letter_queue.as_ref().map(|origin| origin.topic.as_str());
    assert_eq!((shown(&dead), origin), (vec![("poison", 1)], Some("T")));
    cluster.stop().await;
}

/// An ordered group must get its retry messages in their order, each only after the one before is
/// acknowledged or given up.
#[tokio::test]
async fn an_ordered_group_gets_retry_messages_in_order() {
    let ordered = SubscriptionGroupConfig { consume_message_orderly: true, ..group() };
    let (cluster, mut producer) = with_messages(1, 0, ordered).await;
    producer.change(create_topic("T")).await;
    for (topic, body) in [("T", "r0"), ("U", "other"), ("T", "r1"), ("T", "r2")] {
        put_back(&mut producer, topic, body, 0).await;
    }
    let client = cluster.grpc(0).await;
    let mut last: Vec<pb::Message> = receive(&client, waiting(1)).await;
    assert_eq!(shown(&last), [("r0", 1)]);
    for (next, gives_up) in [("r1", false), ("r2", true)] {
        let settle = async {
            await_parked(&cluster, 1).await;
            let receipt = handle(&last[0]);
            let code = if gives_up { give_up(&client, receipt).await } else { ack(&client, receipt).await };
            assert_eq!(code, Code::Ok);
        };
        last = tokio::join!(receive(&client, waiting(1)), settle).0;
        assert_eq!(shown(&last), [(next, 1)]);
    }
    cluster.stop().await;
}

/// The receipt of a retry message must be useless without the right on the message's first topic.
#[tokio::test]
async fn a_retry_receipt_needs_the_right_on_the_first_topic() {
    let cluster = Cluster::start_secured(1).await;
    cluster.add_user("reader", "a password", &[("Topic:T", "Sub"), ("Group:g", "Sub")]).await;
    cluster.add_user("stranger", "a password", &[("Group:g", "Sub")]).await;
    let mut admin = cluster.admin(0).await;
    admin.change(create_topic("T")).await;
    put_back(&mut admin, "T", "secret", 0).await;
    let connect = |user| cluster.grpc_with(0, Headers::of("client").signing_as(user, "a password"));
    let (reader, stranger) = (connect("reader").await, connect("stranger").await);
    let message = receive(&reader, waiting(1)).await.remove(0);
    assert_eq!(ack(&stranger, handle(&message)).await, Code::Unauthorized);
    assert_eq!(change(&stranger, handle(&message), 0).await.0, Code::Unauthorized);
    assert_eq!(give_up(&stranger, handle(&message)).await, Code::Unauthorized);
    assert_eq!(give_up(&reader, handle(&message)).await, Code::Ok);
    assert_eq!(handed_out_count(&cluster).await, 0);
    cluster.stop().await;
}

/// While a Remoting member pulls the retry topic, a gRPC consumer must leave its messages alone.
/// Afterwards it must continue at that member's offset.
#[tokio::test]
async fn a_grpc_consumer_takes_over_from_a_remoting_member() {
    let (cluster, mut producer) = with_messages(1, 0, group()).await;
    producer.change(create_topic("T")).await;
    let mut member = cluster.client(0).await;
    member.beat("remoting", "g", RETRIES, "*", 1).await;
    for body in ["consumed", "pending"] {
        put_back(&mut producer, "T", body, 1).await;
    }
    member.change(update_request("g", RETRIES, 0, 1)).await;
    cluster.await_applied().await;
    let client = cluster.grpc(0).await;
    assert_eq!((receive(&client, at_once(32)).await, handed_out_count(&cluster).await), (vec![], 0));
    drop(member);
    let consumers = &cluster.nodes[0].replicas[0].clients.consumers;
    await_that("the member has left", || !consumers.has_remoting_member("g")).await;
    assert_eq!(shown(&receive(&client, waiting(32)).await), [("pending", 2)]);
    cluster.stop().await;
}
