//! The sends and recalls of gRPC producers, and the messages that Remoting consumers then get.

use std::io::Read;

use flate2::Compression;
use flate2::read::{GzEncoder, ZlibDecoder};
use ledgermq_broker::replica::wall_clock_ms;
use ledgermq_grpc::message_group::queue_index;
use ledgermq_grpc::pb::{self, Code, MessageType};
use ledgermq_grpc::time::timestamp;
use ledgermq_protocol::extension::{Forwarded, field};
use ledgermq_protocol::message::record::MAX_BODY_LEN;
use ledgermq_protocol::message::{properties, sys_flag};
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::response_code::ResponseCode;

use super::fixture::*;
use super::grpc_client::{GrpcClient, Headers};
use super::grpc_consumer::named;
use super::grpc_passing::Apart;
use super::grpc_producer::*;
use super::grpc_routes::await_route;
use super::guards::PASSWORD;

/// Pull flags: wait for a message, and take the subscription from the header.
const WAITING_PULL: i32 = 4 | 2;

/// Pulls from the start of a queue, as soon as the queue has a message.
async fn pulled(client: &mut Client, topic: &str, queue: usize) -> RemotingCommand {
    client.ask(pull_request(&pull_header("g", topic, queue as i32, 0, WAITING_PULL))).await
}

fn ordered(topic: &str, id: &str, message_group: &str) -> pb::Message {
    message(topic, id, |it| it.message_group = Some(message_group.into()))
}

fn delayed(id: &str, delay_ms: i64) -> pb::Message {
    message("T", id, |it| it.delivery_timestamp = Some(timestamp(wall_clock_ms() + delay_ms)))
}

async fn recall(client: &GrpcClient, topic: &str, handle: &str) -> Result<String, pb::Status> {
    let request = pb::RecallMessageRequest { topic: named(topic), recall_handle: handle.into() };
    let response = client.clone().recall_message(request).await.unwrap().into_inner();
    let status = response.status.unwrap();
    if status.is_ok() { Ok(response.message_id) } else { Err(status) }
}

/// A Remoting consumer must get every field of a message that was sent by gRPC to a follower, and
/// must be able to decompress its body.
#[tokio::test]
async fn a_remoting_consumer_gets_what_a_grpc_producer_has_sent() {
    let cluster = Cluster::start(3).await;
    add_topic(&cluster, "T", "FIFO").await;
    let producer = cluster.grpc(cluster.follower().await).await;
    let mut sent = message("T", "ID", |it| {
        (it.tag, it.keys, it.message_group) = (Some("paid".into()), vec!["a".into(), "b".into()], Some("order".into()));
        it.born_timestamp = Some(timestamp(1_700_000_000_123));
        it.set_body_encoding(pb::Encoding::Gzip);
    });
    let mut packed = Vec::new();
    GzEncoder::new(&b"the body"[..], Compression::fast()).read_to_end(&mut packed).unwrap();
    (sent.body, sent.user_properties) = (packed.into(), [("color".into(), "red".into())].into());
    let entry = send(&producer, sent).await;
    assert_eq!((entry.message_id.as_str(), entry.offset), ("ID", 0));
    assert!(entry.transaction_id.is_empty() && entry.recall_handle.is_empty());

    let answer = pulled(&mut cluster.leader_client().await, "T", queue_index("order", 2)).await;
    let [record] = records(&answer)[..] else { panic!("{answer:?}") };
    let values =
        ["UNIQ_KEY", "TAGS", "KEYS", "__SHARDINGKEY", "color"].map(|it| properties::get(record.properties(), it));
    assert_eq!(values, ["ID", "paid", "a b", "order", "red"].map(Some));
    assert_eq!(record.born_timestamp_ms(), 1_700_000_000_123);
    assert_eq!(sys_flag::compression(record.sys_flag()), Ok(Some(sys_flag::Compression::Zlib)));
    let mut body = String::new();
    ZlibDecoder::new(record.body()).read_to_string(&mut body).unwrap();
    assert_eq!(body, "the body");
    cluster.stop().await;
}

/// The response to a batch must have one entry for each message, which clients check. A refused
/// batch must store none of its messages.
#[tokio::test]
async fn a_batch_is_stored_whole_and_gets_one_entry_for_each_message() {
    let cluster = Cluster::start_with(1, |config| config.message_max_bytes = 4_096).await;
    add_topic(&cluster, "T", "MIXED").await;
    let producer = cluster.grpc(0).await;
    let first = || ordered("T", "refused", "order");
    let large = || pb::Message { body: vec![1; 3_000].into(), ..first() };
    for (second, code) in [
        (ordered("T", "m", "other"), Code::BadRequest),
        (delayed("m", 60_000), Code::BadRequest),
        (ordered("U", "m", "order"), Code::MessageCorrupted),
        (ordered("T", "", "order"), Code::MessageBodyEmpty),
    ] {
        assert_eq!(refusal(&producer, vec![first(), second]).await, code);
    }
    assert_eq!(refusal(&producer, vec![large(), large()]).await, Code::MessageBodyTooLarge);
    assert_eq!(refusal(&producer, Vec::new()).await, Code::MessageCorrupted);

    let batch = ["m0", "m1", "m2"].map(|id| ordered("T", id, "order"));
    let entries = try_send(&producer, batch.to_vec()).await.unwrap();
    let entries: Vec<_> = entries.iter().map(|entry| (entry.message_id.as_str(), entry.offset)).collect();
    assert_eq!(entries, [("m0", 0), ("m1", 1), ("m2", 2)]);
    let answer = pulled(&mut cluster.leader_client().await, "T", queue_index("order", 2)).await;
    assert_eq!(bodies(&answer), ["m0", "m1", "m2"]);
    cluster.stop().await;
}

/// A topic accepts only messages of its type, and a priority selects the queue.
#[tokio::test]
async fn the_type_of_a_topic_is_enforced() {
    type Change = fn(&mut pb::SystemProperties);
    let kinds: [(&str, Change); 5] = [
        ("NORMAL", |_| {}),
        ("FIFO", |it| it.message_group = Some("order".into())),
        ("DELAY", |it| it.delivery_timestamp = Some(timestamp(1))),
        ("TRANSACTION", |it| it.set_message_type(MessageType::Transaction)),
        ("PRIORITY", |it| it.priority = Some(9)),
    ];
    let cluster = Cluster::start(1).await;
    let producer = cluster.grpc(0).await;
    for topic in kinds.map(|(kind, _)| kind).into_iter().chain(["MIXED"]) {
        add_topic(&cluster, topic, topic).await;
        for (kind, change) in kinds {
            let text =
                format!("TopicMessageType validate failed, the expected type is {topic}, but actual type is {kind}");
            let conflict = pb::Status::new(Code::MessagePropertyConflictWithType, text);
            let expected = (topic != kind && topic != "MIXED").then_some(conflict);
            assert_eq!(try_send(&producer, vec![message(topic, kind, change)]).await.err(), expected);
        }
    }
    assert_eq!(bodies(&pulled(&mut cluster.leader_client().await, "PRIORITY", 1).await), ["PRIORITY"]);
    cluster.stop().await;
}

/// Each invalid send must fail with its own code, by which clients choose their exception. A send
/// must never create its topic.
#[tokio::test]
async fn bad_sends_are_refused_with_their_codes() {
    let cluster = Cluster::start_with(1, |config| config.message_max_bytes = 4_096).await;
    add_topic(&cluster, "T", "MIXED").await;
    cluster.leader_client().await.change(typed_topic("ReadOnly", "NORMAL").with_ext("perm", "4")).await;
    let producer = cluster.grpc(0).await;
    let of_size = |bytes| pb::Message { body: vec![1; bytes].into(), ..message("T", "m", |_| {}) };
    send(&producer, of_size(4_096)).await;
    for (message, code) in [
        (of_size(4_097), Code::MessageBodyTooLarge),
        (delayed("m", 7_200_000), Code::IllegalDeliveryTime),
        (message("Missing", "m", |_| {}), Code::TopicNotFound),
        (message("ReadOnly", "m", |_| {}), Code::Forbidden),
        (message("TBW102", "m", |_| {}), Code::IllegalTopic),
        (message("T", "m", |it| it.lite_topic = Some("lite".into())), Code::Unsupported),
        (message("T", "m", |it| it.set_body_encoding(pb::Encoding::Gzip)), Code::MessageCorrupted),
        (pb::Message { system_properties: None, ..of_size(1) }, Code::IllegalMessageId),
    ] {
        assert_eq!(refusal(&producer, vec![message]).await, code);
    }
    assert!(cluster.nodes[0].replicas[0].tables().topic("Missing").is_none());
    cluster.stop().await;
}

/// The leader must tell a forwarding member which limit a send exceeds. That member's gRPC client
/// gets the limit's own code, and no Remoting client may see the field.
#[tokio::test]
async fn the_reason_of_a_refusal_reaches_only_grpc_clients() {
    let cluster = Cluster::start_with(3, |config| config.message_max_bytes = 4_096).await;
    add_topic(&cluster, "T", "MIXED").await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    let producer = cluster.grpc(follower).await;
    let of_size = |bytes| pb::Message { body: vec![1; bytes].into(), ..message("T", "m", |_| {}) };
    assert_eq!(refusal(&producer, vec![of_size(4_097)]).await, Code::MessageBodyTooLarge);
    assert_eq!(refusal(&producer, vec![of_size(MAX_BODY_LEN + 1)]).await, Code::MessageBodyTooLarge);
    assert_eq!(refusal(&producer, vec![delayed("m", 7_200_000)]).await, Code::IllegalDeliveryTime);

    let large = || send_request("T", 0, &[1; 4_097], "");
    for node in [leader, follower] {
        let answer = cluster.client(node).await.ask(large()).await;
        assert_eq!((answer.code, answer.ext.get(field::REASON)), (ResponseCode::MESSAGE_ILLEGAL, None));
    }
    let mut member = cluster.client(leader).await;
    let term = cluster.nodes[leader].replicas[0].role().term;
    let mark = Forwarded { client: member.address(), term, wait_ms: 1_000 }.to_string();
    for (request, reason) in [(large(), "body_too_large"), (send_request("T", 99, b"m", ""), "other")] {
        let answer = member.ask(request.with_ext(field::FORWARDED, &mark)).await;
        assert_eq!(answer.ext.get(field::REASON), Some(reason), "{answer:?}");
    }
    cluster.stop().await;
}

/// Any node must honour a recall handle, once. A handle that is changed or used for another topic
/// must recall nothing.
#[tokio::test]
async fn a_delayed_message_is_recalled_at_any_node() {
    let cluster = Cluster::start(3).await;
    add_topic(&cluster, "T", "DELAY").await;
    let (producer, other) = (cluster.grpc(cluster.leader().await).await, cluster.grpc(cluster.follower().await).await);
    assert_eq!(send(&producer, delayed("past", -1_000)).await.recall_handle, "");
    let handle = send(&producer, delayed("recalled", 600_000)).await.recall_handle;
    send(&producer, delayed("kept", 600_000)).await;

    let invalid = Err(pb::Status::new(Code::InternalServerError, "recall handle is invalid"));
    assert_eq!(recall(&other, "T", &handle.replace("recalled", "kept")).await, invalid);
    assert_eq!(recall(&other, "U", &handle).await, invalid);
    assert_eq!(recall(&other, "T", "").await, invalid);
    assert_eq!(recall(&other, "T", &handle).await.as_deref(), Ok("recalled"));
    assert!(recall(&producer, "T", &handle).await.unwrap_err().message.starts_with("recall failed, timestamp invalid"));
    assert_eq!(cluster.nodes[cluster.leader().await].replicas[0].tables().waiting().timers, 1);
    cluster.stop().await;
}

/// A user without Pub must store nothing, recall nothing, and learn nothing about the topic.
#[tokio::test]
async fn sending_needs_the_right_on_the_topic() {
    let cluster = Cluster::start_secured(3).await;
    add_topic(&cluster, "T", "DELAY").await;
    cluster.add_user("sender", PASSWORD, &[("Topic:T", "Pub")]).await;
    cluster.add_user("reader", PASSWORD, &[("Topic:T", "Sub")]).await;
    let follower = cluster.follower().await;
    let client = |user| cluster.grpc_with(follower, Headers::of(user).signing_as(user, PASSWORD));
    let (sender, reader) = (client("sender").await, client("reader").await);
    let handle = send(&sender, delayed("m", 600_000)).await.recall_handle;
    for message in [delayed("m", 600_000), message("T", "m", |_| {}), message("Missing", "m", |_| {})] {
        assert_eq!(refusal(&reader, vec![message]).await, Code::Unauthorized);
    }
    assert_eq!(recall(&reader, "T", &handle).await.unwrap_err().code(), Code::Unauthorized);
    assert_eq!(recall(&sender, "T", &handle).await.as_deref(), Ok("m"));
    cluster.stop().await;
}

/// All messages of a message group must go to the same queue of the same Raft group, whichever node
/// receives them.
#[tokio::test]
async fn a_message_group_has_one_queue_in_the_whole_cluster() {
    let apart = Apart::start(false).await;
    for node in 0..2 {
        apart.admin(node).await.change(typed_topic("T", "FIFO")).await;
    }
    let mut producers = [apart.client(ADMIN, ADMIN_PASSWORD).await, apart.far_client().await];
    for producer in &mut producers {
        let is_fifo = |queue: &pb::MessageQueue| queue.accept_message_types().eq([MessageType::Fifo]);
        await_route(producer, |queues| queues.len() == 4 && queues.iter().all(is_fifo)).await;
    }
    // The queues are sorted by broker name, so those of `far` come first.
    for (index, (node, queue)) in [(1, 0), (1, 1), (0, 0), (0, 1)].into_iter().enumerate() {
        let group = (0..).map(|n| format!("order-{n}")).find(|group| queue_index(group, 4) == index).unwrap();
        for (offset, producer) in (0..).zip(&producers) {
            assert_eq!(send(producer, ordered("T", &group, &group)).await.offset, offset);
        }
        assert_eq!(bodies(&pulled(&mut apart.admin(node).await, "T", queue).await)[0], group);
    }
    apart.stop().await;
}
