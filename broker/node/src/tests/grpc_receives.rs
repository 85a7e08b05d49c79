//! ReceiveMessage as gRPC clients see it: long polls, filters, FIFO order, attempts and bad input.

use ledgermq_broker::handler::pop::moves::move_expired_to_retry_topic;
use ledgermq_grpc::pb::{self, Code, FilterType, ReceiveMessageRequest};
use ledgermq_grpc::time::duration;
use ledgermq_protocol::pop::RequestMode;
use ledgermq_protocol::subscription_group::SubscriptionGroupConfig;
use ledgermq_state::tables::GroupQueue;

use super::fixture::*;
use super::grpc_client::{GrpcClient, Headers};
use super::grpc_consumer::*;
use super::grpc_producer::{Telemetry, producer_settings};
use super::pops::set_mode;

fn fifo_group() -> SubscriptionGroupConfig {
    SubscriptionGroupConfig { consume_message_orderly: true, ..group() }
}

/// The Node client names only queue 0, so a receive must take messages from all queues. A consumer
/// group needs neither to exist nor to have sent its settings.
#[tokio::test]
async fn a_long_poll_at_any_member_gets_the_next_message_of_any_queue() {
    let (cluster, mut producer) = with_messages(3, 1, SubscriptionGroupConfig::new("other")).await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    assert_eq!(shown(&receive(&cluster.grpc(follower).await, waiting(32)).await), [("m0", 1)]);
    for node in [leader, follower] {
        let client = cluster.grpc(node).await;
        let (status, _) = try_receive(&client, at_once(32)).await;
        assert_eq!(status, pb::Status::new(Code::MessageNotFound, "no new message"));
        let send = async {
            await_parked(&cluster, 1).await;
            producer.produce("T", 3, "late", "red").await;
        };
        let (messages, ()) = tokio::join!(receive(&client, waiting(32)), send);
        assert_eq!(shown(&messages), [("late", 1)]);
        let fields = system(&messages[0]);
        assert_eq!((fields.tag(), fields.queue_id, fields.body_digest.is_some()), ("red", 3, true));
        assert_eq!(messages[0].topic, named("T"));
    }
    cluster.stop().await;
}

/// A cancelled long poll must stop waiting. Otherwise it would take the next message and hide it
/// from all consumers.
#[tokio::test]
async fn a_cancelled_poll_takes_nothing() {
    let (cluster, mut producer) = with_messages(1, 1, group()).await;
    let client = cluster.grpc(0).await;
    assert_eq!(receive(&client, at_once(1)).await.len(), 1);
    tokio::select! {
        messages = receive(&client, waiting(1)) => panic!("{messages:?}"),
        () = await_parked(&cluster, 1) => {}
    }
    await_parked(&cluster, 0).await;
    producer.produce("T", 0, "next", "").await;
    assert_eq!(shown(&receive(&client, waiting(1)).await), [("next", 1)]);
    cluster.stop().await;
}

/// A receive must compare the tags themselves, because gRPC clients do not filter again. The tags
/// `Aa` and `BB` have the same hash.
#[tokio::test]
async fn filters_are_exact() {
    let (cluster, mut producer) = with_messages(1, 0, group()).await;
    for (body, tag) in [("one", "Aa"), ("two", "BB"), ("three", "c"), ("four", "")] {
        producer.produce("T", 0, body, tag).await;
    }
    cluster.await_applied().await;
    let client = cluster.grpc(0).await;
    for (name, filter_expression, expected) in [
        ("tags", filter(FilterType::Tag, "Aa || c"), &["one", "three"][..]),
        ("untyped", filter(FilterType::Unspecified, "BB"), &["two"]),
        ("all", filter(FilterType::Tag, "*"), &["one", "two", "three", "four"]),
        ("sql", filter(FilterType::Sql, "TAGS IS NULL OR TAGS = 'BB'"), &["two", "four"]),
    ] {
        let messages = receive(&client, ReceiveMessageRequest { group: named(name), filter_expression, ..waiting(32) });
        let expected: Vec<_> = expected.iter().map(|body| (*body, 1)).collect();
        assert_eq!(shown(&messages.await), expected, "{name}");
    }
    assert_eq!(held(&cluster).await.len(), 9, "a message that does not match is not handed out");
    cluster.stop().await;
}

/// Compressed bodies from a Remoting producer must reach a gRPC consumer decompressed, also through
/// a follower.
#[tokio::test]
async fn compressed_bodies_arrive_plain() {
    let (cluster, mut producer) = with_messages(3, 0, group()).await;
    let plain = vec![b'a'; 100_000];
    let compressed = compressed_request(&plain);
    for request in [compressed.clone(), send_request("T", 0, &plain, ""), compressed] {
        assert_eq!(producer.ask(request).await.code, 0);
    }
    cluster.await_applied().await;
    let messages = receive(&cluster.grpc(cluster.follower().await).await, waiting(32)).await;
    assert_eq!(messages.len(), 3);
    for message in &messages {
        assert!(message.body == plain && system(message).body_encoding() == pb::Encoding::Identity);
        assert_eq!(system(message).body_digest.as_ref().unwrap().checksum, "1AF6D6F2F682F76F80E606AEAAEE1680");
    }
    cluster.stop().await;
}

/// A FIFO queue must deliver nothing while a message is unacknowledged. Only a receive with the
/// same attempt id gets that message again, because the first response may have been lost.
#[tokio::test]
async fn a_fifo_queue_waits_for_the_acknowledgement() {
    let (cluster, _producer) = with_messages(3, 3, fifo_group()).await;
    let (one, other) = (cluster.grpc(cluster.leader().await).await, cluster.grpc(cluster.follower().await).await);
    let attempt = |id: &str, request| ReceiveMessageRequest { attempt_id: Some(id.into()), ..request };
    assert_eq!(shown(&receive(&one, attempt("a", at_once(1))).await), [("m0", 1)]);
    assert_eq!(receive(&other, attempt("b", at_once(1))).await, []);
    assert_eq!(receive(&one, at_once(1)).await, []);
    let mut last = receive(&other, attempt("a", at_once(1))).await;
    assert_eq!(shown(&last), [("m0", 1)]);
    for (waiter, next) in [(&one, "m1"), (&other, "m2")] {
        let acknowledge = async {
            await_parked(&cluster, 1).await;
            assert_eq!(ack(&one, handle(&last[0])).await, Code::Ok);
        };
        last = tokio::join!(receive(waiter, attempt(next, waiting(1))), acknowledge).0;
        assert_eq!(shown(&last), [(next, 1)]);
    }
    cluster.stop().await;
}

/// Forwarding a message to the dead-letter topic twice must succeed and store only one copy,
/// because clients repeat the call until it succeeds.
#[tokio::test]
async fn a_message_that_is_given_up_unblocks_its_fifo_queue() {
    let (cluster, _producer) = with_messages(3, 2, fifo_group()).await;
    let client = cluster.grpc(cluster.follower().await).await;
    let first = receive(&client, at_once(1)).await.remove(0);
    let forward = async {
        await_parked(&cluster, 1).await;
        tokio::join!(give_up(&client, handle(&first)), give_up(&client, handle(&first)))
    };
    let (next, codes) = tokio::join!(receive(&client, waiting(1)), forward);
    assert_eq!((shown(&next), codes), (vec![("m1", 1)], (Code::Ok, Code::Ok)));
    assert_eq!(give_up(&client, handle(&first)).await, Code::Ok);
    let dead = receive(&client, ReceiveMessageRequest { message_queue: queue("%DLQ%g", 0), ..waiting(32) }).await;
    assert_eq!(shown(&dead), [("m0", 1)]);
    let origin = pb::DeadLetterQueue { topic: "T".into(), message_id: system(&first).message_id.clone() };
    assert_eq!(system(&dead[0]).dead_letter_queue, Some(origin));
    cluster.stop().await;
}

/// With the default of 16 retries, a gRPC consumer must get the 17 deliveries that its settings
/// promise. Remoting consumers get only 16.
#[tokio::test]
async fn a_message_becomes_a_dead_letter_after_its_last_attempt() {
    let (cluster, _producer) = with_messages(1, 1, group()).await;
    let client = cluster.grpc(0).await;
    for attempt in 1..=17 {
        let messages = receive(&client, waiting(1)).await;
        assert_eq!(shown(&messages), [("m0", attempt)]);
        assert_eq!(change(&client, handle(&messages[0]), 0).await.0, Code::Ok);
    }
    tokio::select! {
        messages = receive(&client, waiting(1)) => panic!("{messages:?}"),
        () = await_that("the message has left its queue", || held_at(&cluster, 0).is_empty()) => {}
    }
    let dead = receive(&client, ReceiveMessageRequest { message_queue: queue("%DLQ%g", 0), ..waiting(32) }).await;
    assert_eq!(shown(&dead), [("m0", 1)]);
    cluster.stop().await;
}

/// Each invalid receive request must fail with the code that clients expect, and must pop no
/// message.
#[tokio::test]
async fn bad_requests_are_refused() {
    let (cluster, _producer) = with_messages(1, 1, group()).await;
    let client = cluster.grpc(0).await;
    let changed = |change: &dyn Fn(&mut ReceiveMessageRequest)| {
        let mut request = at_once(1);
        change(&mut request);
        request
    };
    let filtered = |kind, text: &str| changed(&|request| request.filter_expression = filter(kind, text));
    for (request, code) in [
        (changed(&|request| request.group = None), Code::IllegalConsumerGroup),
        (changed(&|request| request.message_queue = None), Code::IllegalTopic),
        (changed(&|request| request.message_queue = queue("TBW102", 0)), Code::IllegalTopic),
        (changed(&|request| request.message_queue = queue("missing", 0)), Code::TopicNotFound),
        (changed(&|request| request.message_queue.as_mut().unwrap().broker = None), Code::BadRequest),
        (changed(&|request| request.invisible_duration = None), Code::IllegalInvisibleTime),
        (changed(&|request| request.invisible_duration = Some(duration(9_999))), Code::IllegalInvisibleTime),
        (changed(&|request| request.invisible_duration = Some(duration(i64::MAX))), Code::IllegalInvisibleTime),
        (changed(&|request| request.long_polling_timeout = Some(duration(-1))), Code::IllegalPollingTime),
        (changed(&|request| request.attempt_id = Some("a".repeat(256))), Code::BadRequest),
        (filtered(FilterType::Tag, "||"), Code::IllegalFilterExpression),
        (filtered(FilterType::Tag, &"a".repeat(70_000)), Code::IllegalFilterExpression),
        (filtered(FilterType::Sql, "a >"), Code::IllegalFilterExpression),
        (filtered(FilterType::Sql, " "), Code::IllegalFilterExpression),
    ] {
        let (status, _) = try_receive(&client, request).await;
        assert_eq!(status.code(), code, "{status:?}");
    }
    assert_eq!(shown(&receive(&client, at_once(i32::MAX)).await), [("m0", 1)]);
    cluster.stop().await;
}

/// A valid receipt must be useless to a user without the right to consume, at the leader and at a
/// follower.
#[tokio::test]
async fn consuming_needs_the_right_on_topic_and_group() {
    let cluster = Cluster::start_secured(3).await;
    cluster.add_user("reader", "a password", &[("Topic:T", "Sub"), ("Group:g", "Sub")]).await;
    cluster.add_user("stranger", "a password", &[("Topic:T", "Sub"), ("Group:h", "Sub")]).await;
    let mut admin = cluster.admin(cluster.leader().await).await;
    for node in [cluster.leader().await, cluster.follower().await] {
        admin.produce("T", 0, "secret", "").await;
        let connect = |user| cluster.grpc_with(node, Headers::of("client").signing_as(user, "a password"));
        let (reader, stranger) = (connect("reader").await, connect("stranger").await);
        assert_eq!(try_receive(&stranger, at_once(1)).await.0.code(), Code::Unauthorized);
        let message = receive(&reader, waiting(1)).await.remove(0);
        assert_eq!(ack(&stranger, handle(&message)).await, Code::Unauthorized);
        assert_eq!(change(&stranger, handle(&message), 0).await.0, Code::Unauthorized);
        assert_eq!(give_up(&stranger, handle(&message)).await, Code::Unauthorized);
        assert_eq!(held(&cluster).await.len(), 1);
        assert_eq!(ack(&reader, handle(&message)).await, Code::Ok);
    }
    cluster.stop().await;
}

/// A consumer group that has switched from Remoting to gRPC may still have the mode PULL. Its
/// failed messages must not move to the retry topic, where they would get all attempts again.
#[tokio::test]
async fn a_failed_message_comes_again_in_the_mode_pull() {
    let (cluster, mut tool) = with_messages(1, 1, group()).await;
    tool.change(set_mode("T", RequestMode::Pull)).await;
    let (client, replica) = (cluster.grpc(0).await, &cluster.nodes[0].replicas[0]);
    assert_eq!(change(&client, handle(&receive(&client, at_once(1)).await[0]), 0).await.0, Code::Ok);
    let is_visible = || held_at(&cluster, 0).iter().all(|(_, held)| held.visible_ms <= replica.log.clock_ms());
    await_that("the message is visible", is_visible).await;
    move_expired_to_retry_topic(replica).await;
    assert_eq!(shown(&receive(&client, waiting(1)).await), [("m0", 2)]);
    cluster.stop().await;
}

/// One message must not wake all idle consumers of a follower. It must still reach the last waiting
/// consumer if those that waited before it have left.
#[tokio::test]
async fn a_message_wakes_one_consumer_of_a_follower() {
    const POLLS: usize = 8;
    let (cluster, mut producer) = with_messages(3, 1, group()).await;
    let (client, leader) = (cluster.grpc(cluster.follower().await).await, cluster.leader().await);
    assert_eq!(shown(&receive(&client, waiting(1)).await), [("m0", 1)]);
    let poll = |client: GrpcClient| tokio::spawn(async move { receive(&client, waiting(1)).await });
    let leaving: Vec<_> = (1..POLLS).map(|_| poll(client.clone())).collect();
    await_parked(&cluster, POLLS - 1).await;
    let staying = poll(client.clone());
    await_parked(&cluster, POLLS).await;

    let replica = &cluster.nodes[leader].replicas[0];
    let topic = replica.tables().topic("T").unwrap().key().clone();
    replica.clients.pops.wake_group(&GroupQueue { group: "g".into(), topic, queue: 0 }, 1);
    assert_eq!(replica.clients.pops.len(), POLLS - 1);

    leaving.iter().for_each(|poll| poll.abort());
    // Send one message for each poll, because an aborted poll can still take a message until the
    // follower has cancelled it.
    for _ in 0..POLLS {
        producer.produce("T", 0, "m1", "").await;
    }
    assert_eq!(shown(&staying.await.unwrap()), [("m1", 1)]);
    cluster.stop().await;
}

/// A request with overlong lists must be refused before its call waits. A waiting call is charged
/// only for its encoded bytes, and a decoded list is many times as large.
#[tokio::test]
async fn long_lists_are_refused_before_a_call_waits() {
    let (cluster, _) = with_messages(1, 1, group()).await;
    let mut client = cluster.grpc(0).await;
    let endpoints = Some(pb::Endpoints { addresses: vec![pb::Address::default(); 100_000], ..Default::default() });
    let (mut with_addresses, mut with_types) = (queue("T", 0).unwrap(), queue("T", 0).unwrap());
    with_addresses.broker.as_mut().unwrap().endpoints.clone_from(&endpoints);
    with_types.accept_message_types = vec![1; 100_000];
    for queue in [with_addresses, with_types] {
        let (status, _) =
            try_receive(&client, ReceiveMessageRequest { message_queue: Some(queue), ..at_once(1) }).await;
        assert_eq!(status.code(), Code::BadRequest);
    }
    let route = pb::QueryRouteRequest { topic: named("T"), endpoints: endpoints.clone() };
    assert_eq!(code_of(client.query_route(route).await.unwrap().into_inner().status), Code::BadRequest);
    let assignment = pb::QueryAssignmentRequest { topic: named("T"), group: named("g"), endpoints: endpoints.clone() };
    assert_eq!(code_of(client.query_assignment(assignment).await.unwrap().into_inner().status), Code::BadRequest);
    let settings = pb::Settings { access_point: endpoints, ..producer_settings(&["T"]) };
    assert_eq!(Telemetry::open(&client).await.offer(settings).await, Err(Code::BadRequest));
    cluster.stop().await;
}
