//! Receipt handles as gRPC clients see them: at any member, under a new leader, renewed, expired
//! and forged.

use ledgermq_grpc::pb::{self, Code, ReceiveMessageRequest};
use ledgermq_grpc::time::duration;
use ledgermq_protocol::subscription_group::SubscriptionGroupConfig;

use super::fixture::*;
use super::grpc_client::Headers;
use super::grpc_consumer::*;
use super::grpc_passing::Apart;
use super::grpc_port::await_figure;
use super::grpc_producer::{Telemetry, add_topic, message, send};
use super::grpc_telemetry::consumer_settings;
use super::guards::PASSWORD;

/// Returns a push consumer's receive request, with automatic renewal and the shortest invisible
/// time.
fn renewed(batch_size: i32) -> ReceiveMessageRequest {
    ReceiveMessageRequest { auto_renew: true, invisible_duration: Some(duration(10_000)), ..at_once(batch_size) }
}

/// Stops the leader's node, and waits for the next leader.
pub(super) async fn stop_leader(cluster: &mut Cluster) {
    let leader = cluster.leader().await;
    cluster.configs.remove(leader);
    cluster.nodes.remove(leader).stop().await.unwrap();
    let leader = cluster.leader().await;
    await_that("the next leader takes requests", || cluster.nodes[leader].replicas[0].takes_requests()).await;
}

/// A receipt handle must not depend on in-memory state of the node that issued it.
#[tokio::test]
async fn receipts_outlive_the_node_that_made_them() {
    let (mut cluster, _producer) = with_messages(3, 3, group()).await;
    let messages = receive(&cluster.grpc(cluster.leader().await).await, at_once(3)).await;
    stop_leader(&mut cluster).await;
    let (leader, follower) = (cluster.grpc(cluster.leader().await).await, cluster.grpc(cluster.follower().await).await);
    assert_eq!(ack(&follower, handle(&messages[0])).await, Code::Ok);
    assert_eq!(ack(&leader, handle(&messages[0])).await, Code::Ok, "a repeated acknowledgement succeeds");
    assert_eq!(give_up(&leader, handle(&messages[1])).await, Code::Ok);
    let (code, changed) = change(&follower, handle(&messages[2]), LONG_MS).await;
    assert_eq!((code, held(&cluster).await.len()), (Code::Ok, 1));
    assert_eq!(ack(&leader, &changed).await, Code::Ok);
    assert_eq!(held(&cluster).await, []);
    cluster.stop().await;
}

/// A slow consumer must learn that its receipt has expired, and must not affect the next delivery.
#[tokio::test]
async fn expired_and_replaced_receipts_are_refused() {
    let (cluster, _producer) = with_messages(1, 1, group()).await;
    let client = cluster.grpc(0).await;
    let first = receive(&client, at_once(1)).await.remove(0);
    cluster.set_clocks(5_000).await;
    let (code, second) = change(&client, handle(&first), 60_000).await;
    assert_eq!(code, Code::Ok);
    let is_refused = async |handle: &str| {
        let before = held(&cluster).await;
        let status = client.clone().ack_message(ack_request(&[handle])).await.unwrap().into_inner().status;
        assert_eq!(status, Some(pb::Status::new(Code::InvalidReceiptHandle, "receipt handle is expired")));
        assert_eq!(change(&client, handle, 0).await, (Code::InvalidReceiptHandle, handle.to_owned()));
        assert_eq!(held(&cluster).await, before);
    };
    is_refused(handle(&first)).await;
    cluster.set_clocks(120_000).await;
    is_refused(&second).await;
    assert_eq!(shown(&receive(&client, waiting(1)).await), [("m0", 2)]);
    is_refused(&second).await;
    assert_eq!((give_up(&client, &second).await, held(&cluster).await.len()), (Code::Ok, 1));
    cluster.stop().await;
}

/// A forged receipt must be refused with INVALID_RECEIPT_HANDLE. After any other code, push
/// consumers repeat the call endlessly.
#[tokio::test]
async fn forged_receipts_are_refused_one_by_one() {
    let (cluster, _producer) = with_messages(1, 2, group()).await;
    let mut client = cluster.grpc(0).await;
    let real = handle(&receive(&client, at_once(2)).await[0]).to_owned();
    let of_other_group = receive(&client, ReceiveMessageRequest { group: named("h"), ..waiting(1) }).await.remove(0);
    let neighbour = real.replacen(":0-0-", ":0-1-", 1);
    assert_ne!(neighbour, real);
    for forged in ["", "0 1 2 3 0 broker-a 0 0", &neighbour, handle(&of_other_group)] {
        assert_eq!(ack(&client, forged).await, Code::InvalidReceiptHandle, "{forged}");
        assert_eq!(change(&client, forged, 0).await, (Code::InvalidReceiptHandle, forged.to_owned()));
        assert_eq!(give_up(&client, forged).await, Code::InvalidReceiptHandle, "{forged}");
    }
    for invisible_ms in [-1, 43_200_001] {
        assert_eq!(change(&client, &real, invisible_ms).await, (Code::IllegalInvisibleTime, real.clone()));
    }
    for count in [0, 2_049] {
        let response = client.ack_message(ack_request(&vec![""; count])).await.unwrap().into_inner();
        assert_eq!(code_of(response.status), Code::BadRequest);
    }
    assert_eq!(held(&cluster).await.len(), 3);

    let mixed = client.ack_message(ack_request(&[&neighbour, &real, ""])).await.unwrap().into_inner();
    assert_eq!((code_of(mixed.status), &mixed.entries[1].receipt_handle), (Code::MultipleResults, &real));
    let codes: Vec<_> = mixed.entries.into_iter().map(|entry| code_of(entry.status)).collect();
    assert_eq!(codes, [Code::InvalidReceiptHandle, Code::Ok, Code::InvalidReceiptHandle]);
    assert_eq!(held(&cluster).await.len(), 2);
    cluster.stop().await;
}

/// A push consumer's first receipt handle must stay valid while the node renews the invisible time.
/// Renewals must continue under a new leader, and must end with the consumer's connection.
#[tokio::test]
async fn renewals_keep_the_first_handle_valid_under_a_new_leader() {
    let (mut cluster, _producer) = with_messages(3, 2, group()).await;
    let follower = cluster.follower().await;
    let address = cluster.grpc_address(follower);
    let (slow, dead) = (cluster.grpc(follower).await, cluster.grpc_with(follower, Headers::of("dead")).await);
    assert_eq!(shown(&receive(&dead, renewed(1)).await), [("m0", 1)]);
    drop(dead);
    let message = receive(&slow, renewed(1)).await.remove(0);
    let before = held(&cluster).await;
    stop_leader(&mut cluster).await;
    let at_change = held(&cluster).await[1].1;
    await_that("the message is renewed", || held_at(&cluster, 0)[1].1.visible_ms > at_change.visible_ms).await;
    let after = held(&cluster).await;
    assert_eq!((after[0], after[1].1.popped_ms), (before[0], before[1].1.popped_ms));

    cluster.set_clocks(120_000).await;
    let other = usize::from(cluster.grpc_address(0) == address);
    assert_eq!(ack(&cluster.grpc(other).await, handle(&message)).await, Code::Ok);
    assert_eq!(held(&cluster).await, before[..1]);
    cluster.stop().await;
}

/// nginx gives each call a connection of its own. A consumer must keep its messages, and another
/// user with the same client id must not end the consumer's session.
#[tokio::test]
async fn renewals_outlast_the_connection_of_the_receive() {
    let cluster = Cluster::start_secured(1).await;
    add_topic(&cluster, "T", "NORMAL").await;
    cluster.add_user("other", PASSWORD, &[("Group:g", "Sub")]).await;
    let connect = async |user, password| cluster.grpc_with(0, Headers::of("c").signing_as(user, password)).await;
    let settings = consumer_settings("g", pb::FilterType::Tag, "*");
    let stream = Telemetry::start(&connect(ADMIN, ADMIN_PASSWORD).await, settings).await;
    send(&connect(ADMIN, ADMIN_PASSWORD).await, message("T", "m", |_| {})).await;
    let request = ReceiveMessageRequest { long_polling_timeout: None, ..renewed(1) };
    assert_eq!(receive(&connect(ADMIN, ADMIN_PASSWORD).await, request).await.len(), 1);
    let termination = pb::NotifyClientTerminationRequest { group: named("g") };
    connect("other", PASSWORD).await.notify_client_termination(termination).await.unwrap();
    await_figure(&cluster, "ledgermq_grpc_connections", |connections| connections == 1).await;
    let before = held(&cluster).await[0].1;
    await_that("the message is renewed", || held_at(&cluster, 0)[0].1.visible_ms > before.visible_ms).await;
    drop(stream);
    cluster.stop().await;
}

/// Other consumers must not wait a minute for the messages of a consumer that has shut down.
#[tokio::test]
async fn a_terminated_consumer_gives_its_messages_back() {
    let (cluster, _producer) = with_messages(1, 2, group()).await;
    let (mut leaving, staying) = (cluster.grpc_with(0, Headers::of("leaving")).await, cluster.grpc(0).await);
    for client in [&leaving, &staying] {
        assert_eq!(receive(client, ReceiveMessageRequest { invisible_duration: None, ..renewed(1) }).await.len(), 1);
    }
    let termination = pb::NotifyClientTerminationRequest { group: named("g") };
    assert_eq!(code_of(leaving.notify_client_termination(termination).await.unwrap().into_inner().status), Code::Ok);
    drop(leaving);
    assert_eq!(shown(&receive(&staying, waiting(2)).await), [("m0", 2)]);
    cluster.stop().await;
}

/// The messages of a response that the client has cancelled must become visible again. The node
/// would otherwise renew their invisible time for three hours, because the client's connection
/// stays open.
#[tokio::test]
async fn the_messages_of_a_cancelled_response_are_given_back() {
    let (cluster, mut producer) = with_messages(1, 0, group()).await;
    // The bodies expand to more than a node queues for a client that does not read.
    let large = compressed_request(&vec![b'a'; 8 << 20]);
    for _ in 0..8 {
        assert_eq!(producer.ask(large.clone()).await.code, 0);
    }
    cluster.await_applied().await;
    let mut client = cluster.grpc(0).await;
    let request = ReceiveMessageRequest { invisible_duration: None, ..renewed(8) };
    let mut response = client.receive_message(request).await.unwrap().into_inner();
    assert!(response.message().await.unwrap().is_some());
    let before = held(&cluster).await;
    assert_eq!(before.len(), 8);
    drop(response);
    let is_given_back = || held_at(&cluster, 0).iter().all(|(_, held)| held.visible_ms < before[0].1.visible_ms);
    await_that("the messages are given back", is_given_back).await;
    cluster.stop().await;
}

/// A response that a proxy has dropped must block an ordered queue only until the group's timeout.
#[tokio::test]
async fn the_timeout_of_a_group_ends_the_renewals() {
    let impatient = SubscriptionGroupConfig { consume_timeout_minute: 1, consume_message_orderly: true, ..group() };
    let (cluster, _producer) = with_messages(1, 1, impatient).await;
    let client = cluster.grpc(0).await;
    assert_eq!(shown(&receive(&client, renewed(1)).await), [("m0", 1)]);
    let popped_ms = held(&cluster).await[0].1.popped_ms;
    cluster.set_clocks(120_000).await;
    await_that("the message is renewed", || held_at(&cluster, 0)[0].1.visible_ms > popped_ms + 120_000).await;
    let clock = &cluster.nodes[0].replicas[0].log;
    await_that("the renewals end", || held_at(&cluster, 0)[0].1.visible_ms < clock.time_ms()).await;
    assert_eq!(shown(&receive(&client, waiting(1)).await), [("m0", 2)]);
    cluster.stop().await;
}

/// A node without a replica of the Raft group must serve a push consumer, because the Rust push
/// consumer sends all calls to its access point.
#[tokio::test]
async fn a_node_without_a_replica_serves_a_push_consumer() {
    let apart = Apart::start(false).await;
    let (mut client, mut producer) = (apart.client("nobody", "").await, apart.admin(1).await);
    let mut request = ReceiveMessageRequest { invisible_duration: None, long_polling_timeout: None, ..renewed(1) };
    request.message_queue.as_mut().unwrap().broker.as_mut().unwrap().name = "far".into();
    let mut messages = Vec::new();
    for body in ["retried", "dead", "released"] {
        assert_eq!(producer.ask(compressed_request(body.as_bytes())).await.code, 0);
        messages.extend(receive(&client, request.clone()).await);
    }
    assert_eq!(shown(&messages), [("retried", 1), ("dead", 1), ("released", 1)]);
    assert_eq!(change(&client, handle(&messages[0]), LONG_MS).await.0, Code::Ok);
    assert_eq!(give_up(&client, handle(&messages[1])).await, Code::Ok);
    client.notify_client_termination(pb::NotifyClientTerminationRequest { group: named("g") }).await.unwrap();
    assert_eq!(shown(&receive(&client, ReceiveMessageRequest { batch_size: 3, ..request }).await), [("released", 2)]);
    apart.stop().await;
}

/// A push consumer's retry delay of 0, which the Node.js client asks for, must not make a message
/// use up all its attempts at once.
#[tokio::test]
async fn a_push_consumer_gets_at_least_the_backoff_of_its_group() {
    let (cluster, _producer) = with_messages(1, 3, group()).await;
    let client = cluster.grpc(0).await;
    let messages = [receive(&client, renewed(2)).await, receive(&client, at_once(1)).await].concat();
    for (message, asked_ms) in messages.iter().zip([0, 250, 5]) {
        assert_eq!(change(&client, handle(message), asked_ms).await.0, Code::Ok);
    }
    let delays: Vec<_> = held(&cluster).await.iter().map(|(_, held)| held.visible_ms - held.popped_ms).collect();
    assert_eq!(delays, [1_000, 250, 5]);
    cluster.stop().await;
}
