//! gRPC calls at a node that has no replica of their Raft group, with a real name server.

use std::time::{Duration, Instant};

use ledgermq_bootstrap::config::BrokerConfig;
use ledgermq_dledger::log::meta::LEVEL;
use ledgermq_grpc::message_group::queue_index;
use ledgermq_grpc::pb::receive_message_response::Content;
use ledgermq_grpc::pb::{self, Code, Permission};
use ledgermq_grpc::time::duration;
use ledgermq_namesrv::{Namesrv, NamesrvConfig};
use ledgermq_protocol::extension::{code, field as ext};
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_security::Secret;
use tempfile::TempDir;
use uuid::Uuid;

use super::fixture::*;
use super::grpc_client::{GrpcClient, Headers, connect};
use super::grpc_producer::{message, try_send, typed_topic};
use super::grpc_routes::{addresses, assigned, await_route, checked, create_fifo_group, route};
use super::guards::PASSWORD;
use super::patience::{Pace, take_clock_over};
use super::system_topics::create_topic;
use crate::BrokerNode;

/// Two Raft groups with one node each. Clients connect to `near`, and only `far` has the topic T.
pub(super) struct Apart {
    namesrv: Namesrv,
    pub(super) near: BrokerNode,
    pub(super) far: BrokerNode,
    configs: [BrokerConfig; 2],
    _dir: TempDir,
}

impl Apart {
    pub(super) async fn start(is_secured: bool) -> Self {
        let cluster_secret = is_secured.then(|| Secret::new(CLUSTER_SECRET));
        let config = NamesrvConfig {
            listen: free_addresses(1)[0],
            cluster_secret: cluster_secret.clone(),
            ready_min_ms: 0,
            ready_max_ms: 0,
            expiry_ms: 120_000,
            ..NamesrvConfig::default()
        };
        let namesrv = Namesrv::start(config).await.unwrap();
        let (dir, cluster_id) = (tempfile::tempdir().unwrap(), Uuid::new_v4());
        let mut configs = ["near", "far"].map(|name| BrokerConfig {
            namesrv: vec![namesrv.local_addr().to_string()],
            cluster_secret: cluster_secret.clone(),
            ..born_group(&dir.path().join(name), cluster_id, name, 1, LEVEL).remove(0)
        });
        if is_secured {
            secure(&mut configs[0]);
            configs[0].acl.ordering_group = Some("near".to_owned());
        }
        let near = BrokerNode::start(configs[0].clone()).await.unwrap();
        let far = BrokerNode::start(configs[1].clone()).await.unwrap();
        let apart = Self { namesrv, near, far, configs, _dir: dir };
        await_that("both groups are ready for gRPC", || {
            [&apart.near, &apart.far].iter().all(|node| {
                let replica = &node.replicas[0];
                replica.tables().grpc().is_some_and(|grpc| !grpc.members.is_empty())
                    && (!is_secured || replica.guard.table().is_some())
            })
        })
        .await;
        let pace = Pace::default();
        pace.follow(apart.near.replicas.iter().chain(&apart.far.replicas));
        take_clock_over(pace);
        apart.admin(1).await.change(create_topic("T")).await;
        await_route(&mut apart.client(ADMIN, ADMIN_PASSWORD).await, |_| true).await;
        apart
    }

    pub(super) async fn admin(&self, node: usize) -> Client {
        Client::connect(self.configs[node].groups[0].listen).await.signing_as(ADMIN, ADMIN_PASSWORD)
    }

    pub(super) async fn client(&self, user: &str, password: &str) -> GrpcClient {
        connect(self.configs[0].grpc_listen().unwrap(), Headers::of(user).signing_as(user, password)).await
    }

    pub(super) async fn far_client(&self) -> GrpcClient {
        connect(self.configs[1].grpc_listen().unwrap(), Headers::of("far")).await
    }

    /// Starts a long poll, and waits until it is parked at the node that hosts the topic.
    async fn park(&self, client: &GrpcClient) -> tokio::task::JoinHandle<Result<Vec<pb::Message>, Code>> {
        let mut client = client.clone();
        let polling = tokio::spawn(async move { receive(&mut client, "far").await });
        await_that("the poll is parked", || self.far.replicas[0].clients.pops.len() == 1).await;
        polling
    }

    pub(super) async fn stop(self) {
        self.near.stop().await.unwrap();
        self.far.stop().await.unwrap();
        self.namesrv.shutdown().await;
    }
}

async fn send(client: &mut GrpcClient, body: &'static str) -> Result<(), Code> {
    let system = pb::SystemProperties { message_id: body.replace(' ', "-"), ..Default::default() };
    let topic = Some(pb::Resource::named("T"));
    let message = pb::Message { topic, system_properties: Some(system), body: body.into(), ..Default::default() };
    checked(client.send_message(pb::SendMessageRequest { messages: vec![message] }).await.unwrap().into_inner().status)
}

async fn receive(client: &mut GrpcClient, broker: &str) -> Result<Vec<pb::Message>, Code> {
    let broker = Some(pb::Broker { name: broker.to_owned(), ..Default::default() });
    let request = pb::ReceiveMessageRequest {
        group: Some(pb::Resource::named("g")),
        message_queue: Some(pb::MessageQueue { topic: Some(pb::Resource::named("T")), broker, ..Default::default() }),
        batch_size: 8,
        invisible_duration: Some(duration(600_000)),
        long_polling_timeout: Some(duration(HELD_MS)),
        ..Default::default()
    };
    let (mut frames, mut messages) = (client.receive_message(request).await.unwrap().into_inner(), Vec::new());
    while let Some(frame) = frames.message().await.unwrap() {
        match frame.content.unwrap() {
            Content::Status(status) => checked(Some(status))?,
            Content::Message(message) => messages.push(message),
            Content::DeliveryTimestamp(_) => {}
        }
    }
    Ok(messages)
}

async fn ack(client: &mut GrpcClient, receipt_handle: &str) -> Result<(), Code> {
    let entries = vec![pb::AckMessageEntry { receipt_handle: receipt_handle.to_owned(), ..Default::default() }];
    let (group, topic) = (Some(pb::Resource::named("g")), Some(pb::Resource::named("T")));
    checked(client.ack_message(pb::AckMessageRequest { group, topic, entries }).await.unwrap().into_inner().status)
}

/// A node must serve the calls for a Raft group of which it has no replica, because some clients
/// send all calls to their access point.
#[tokio::test]
async fn a_node_without_a_replica_serves_the_calls_of_a_group() {
    let apart = Apart::start(false).await;
    let mut client = apart.client("nobody", "").await;
    let queues = route(&mut client, "T").await.unwrap();
    assert_eq!((queues.len(), queues[0].broker.as_ref().unwrap().name.as_str()), (2, "far"));
    assert_eq!(addresses(&queues[0]), [apart.configs[1].grpc_listen().unwrap().to_string()]);
    apart.admin(1).await.change(create_fifo_group("fifo")).await;
    assert_eq!(assigned(&mut client, "fifo").await, Ok(vec![0, 1]));

    // A poll whose client has left must not take the next message.
    apart.park(&client).await.abort();
    await_that("the poll is cancelled", || apart.far.replicas[0].clients.pops.is_empty()).await;
    let polling = apart.park(&client).await;
    assert_eq!(send(&mut client, "passed on").await, Ok(()));
    let messages = polling.await.unwrap().unwrap();
    let system = messages[0].system_properties.as_ref().unwrap();
    assert_eq!((&messages[0].body[..], system.delivery_attempt()), (&b"passed on"[..], 1));

    let receipt = system.receipt_handle();
    for other_group in ["near", "unknown"] {
        assert_eq!(ack(&mut client, &receipt.replacen("far", other_group, 1)).await, Err(Code::InvalidReceiptHandle));
    }
    assert_eq!(receive(&mut client, "unknown").await, Err(Code::BadRequest));
    assert_eq!(ack(&mut client, receipt).await, Ok(()));
    await_that("the message is settled", || apart.far.replicas[0].tables().handed_out_count() == 0).await;

    let garbage = RemotingCommand::request(code::LEDGER_GRPC_CALL, 0).with_body(&b"\xff"[..]);
    assert_eq!(apart.admin(1).await.ask(garbage).await.code, ResponseCode::INVALID_PARAMETER);
    apart.stop().await;
}

/// Routes must reflect `wipeWritePerm`, with which operators drain a Raft group. While the name
/// servers are down, known routes must stay in use, and an unknown topic must not count as deleted.
#[tokio::test]
async fn routes_follow_the_name_server_and_outlast_it() {
    let apart = Apart::start(false).await;
    let mut client = apart.client("nobody", "").await;
    assert_eq!(route(&mut client, "Missing").await, Err(Code::TopicNotFound));
    let mut tool = Client::connect(apart.namesrv.local_addr()).await;
    for (request_code, permission) in [
        (RequestCode::WIPE_WRITE_PERM_OF_BROKER, Permission::Read),
        (RequestCode::ADD_WRITE_PERM_OF_BROKER, Permission::ReadWrite),
    ] {
        tool.change(RemotingCommand::request(request_code, 0).with_ext("brokerName", "far")).await;
        await_route(&mut client, |queues| queues[0].permission() == permission).await;
    }

    let before = route(&mut client, "T").await;
    let Apart { namesrv, near, far, _dir, .. } = apart;
    namesrv.shutdown().await;
    assert_eq!(route(&mut client, "Missing").await, Err(Code::HaNotAvailable));
    // Create a topic on the near node, so that its next route query tries the name server again
    // instead of using the cache.
    Client::connect(near.replicas[0].identity().store_host.get()).await.change(create_topic("Near")).await;
    assert_eq!(route(&mut client, "T").await, before);
    assert_eq!(route(&mut client, "Near").await.unwrap().len(), 2);
    assert_eq!(send(&mut client, "without a name server").await, Ok(()));

    far.stop().await.unwrap();
    let deadline = Instant::now() + PATIENCE;
    // Repeat the send: one that hits the closing connection has an unknown outcome, and so fails
    // with another code.
    while send(&mut client, "to a dead group").await != Err(Code::HaNotAvailable) {
        assert!(Instant::now() < deadline, "the group does not count as unreachable");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    near.stop().await.unwrap();
}

/// A gRPC call that is forwarded to another node must keep its user's rights, and must not get
/// those of the forwarding node.
#[tokio::test]
async fn a_call_is_passed_on_with_the_rights_of_its_user() {
    let apart = Apart::start(true).await;
    let mut admin = apart.admin(0).await;
    for (user, rights) in [("sender", &[("Topic:T", "Pub")][..]), ("reader", &[("Topic:T", "Sub"), ("Group:g", "Sub")])]
    {
        admin.change(create_user_request(user, PASSWORD, "Normal")).await;
        admin.change(allow_request(user, rights)).await;
    }
    let table = |node: &BrokerNode| node.replicas[0].guard.table();
    await_that("both nodes know the users", || table(&apart.near) == table(&apart.far)).await;
    let (mut sender, mut reader) = (apart.client("sender", PASSWORD).await, apart.client("reader", PASSWORD).await);

    assert_eq!(receive(&mut sender, "far").await, Err(Code::Unauthorized));
    assert_eq!(send(&mut reader, "refused").await, Err(Code::Unauthorized));
    let polling = apart.park(&reader).await;
    assert_eq!(send(&mut sender, "allowed").await, Ok(()));
    let messages = polling.await.unwrap().unwrap();
    let receipt = messages[0].system_properties.as_ref().unwrap().receipt_handle();
    assert_eq!(ack(&mut sender, receipt).await, Err(Code::Unauthorized));
    assert_eq!(ack(&mut reader, receipt).await, Ok(()));

    let as_node = RemotingCommand::request(code::LEDGER_GRPC_CALL, 0).with_ext(ext::FORWARDED_USER, "reader");
    assert_eq!(apart.admin(1).await.ask(as_node).await.code, ResponseCode::NO_PERMISSION);
    apart.stop().await;
}

/// A FIFO message group must keep its queue during another Raft group's outage. Otherwise its later
/// messages could overtake its earlier ones.
#[tokio::test]
async fn message_groups_keep_their_queues_when_the_name_server_drops_a_group() {
    let apart = Apart::start(false).await;
    for node in 0..2 {
        apart.admin(node).await.change(typed_topic("T", "FIFO")).await;
    }
    let mut client = apart.client("nobody", "").await;
    await_route(&mut client, |queues| queues.len() == 4).await;
    let Apart { namesrv, near, far, _dir, .. } = apart;
    far.stop().await.unwrap();
    let forget = RemotingCommand::request(RequestCode::DELETE_TOPIC_IN_NAMESRV, 0).with_ext("topic", "T");
    Client::connect(namesrv.local_addr()).await.change(forget).await;
    await_route(&mut client, |queues| queues.len() == 2).await;

    // A message group's hash selects one of four queues. The first two are on the node `far`.
    let mut counts = [0; 4];
    for message_group in (0..20).map(|n| format!("order-{n}")) {
        let index = queue_index(&message_group, 4);
        let sent = try_send(&client, vec![message("T", "m", |it| it.message_group = Some(message_group))]).await;
        assert_eq!(sent.ok().map(|entries| entries[0].offset), (index >= 2).then_some(counts[index]));
        counts[index] += 1;
    }
    near.stop().await.unwrap();
    namesrv.shutdown().await;
}
