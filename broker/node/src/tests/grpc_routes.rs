//! QueryRoute and QueryAssignment: the queues of a topic, and the addresses that each client gets.

use std::time::{Duration, Instant};

use ledgermq_grpc::header;
use ledgermq_grpc::pb::{self, Code, MessageType, Permission};
use ledgermq_protocol::json::Body;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::topic::CreateTopic;
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::subscription_group::SubscriptionGroupConfig;
use ledgermq_protocol::topic::TopicConfig;

use super::deletion::delete_topic;
use super::fixture::*;
use super::grpc_client::{GrpcClient, Headers, connect};
use super::guards::{PASSWORD, two_users};
use super::system_topics::create_topic;
use crate::BrokerNode;

pub(super) async fn route(client: &mut GrpcClient, topic: &str) -> Result<Vec<pb::MessageQueue>, Code> {
    route_from(client, topic, None).await
}

async fn route_from(
    client: &mut GrpcClient,
    topic: &str,
    endpoints: Option<pb::Endpoints>,
) -> Result<Vec<pb::MessageQueue>, Code> {
    let request = pb::QueryRouteRequest { topic: Some(pb::Resource::named(topic)), endpoints };
    let response = client.query_route(request).await.unwrap().into_inner();
    checked(response.status).map(|()| response.message_queues)
}

/// Returns the queue ids that a member of a consumer group is assigned in the topic T.
pub(super) async fn assigned(client: &mut GrpcClient, group: &str) -> Result<Vec<i32>, Code> {
    let (topic, group) = (Some(pb::Resource::named("T")), Some(pb::Resource::named(group)));
    let request = pb::QueryAssignmentRequest { topic, group, endpoints: None };
    let response = client.query_assignment(request).await.unwrap().into_inner();
    checked(response.status).map(|()| response.assignments.into_iter().map(|it| it.message_queue.unwrap().id).collect())
}

pub(super) fn checked(status: Option<pb::Status>) -> Result<(), Code> {
    match status.unwrap().code() {
        Code::Ok => Ok(()),
        code => Err(code),
    }
}

pub(super) fn addresses(queue: &pb::MessageQueue) -> Vec<String> {
    let endpoints = queue.broker.as_ref().unwrap().endpoints.as_ref().unwrap();
    endpoints.addresses.iter().map(|address| format!("{}:{}", address.host, address.port)).collect()
}

/// Asks for the route of the topic T until `holds` is true of it.
pub(super) async fn await_route(client: &mut GrpcClient, holds: impl Fn(&[pb::MessageQueue]) -> bool) {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let route = route(client, "T").await;
        if route.as_deref().is_ok_and(&holds) {
            return;
        }
        assert!(Instant::now() < deadline, "{route:?}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

pub(super) fn create_fifo_group(name: &str) -> RemotingCommand {
    let config =
        SubscriptionGroupConfig { group_name: name.into(), consume_message_orderly: true, ..Default::default() };
    RemotingCommand::request(RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, 0).with_body(config.to_json())
}

/// A route with all members' addresses must change only when a member gets a new address, because
/// clients then rebuild their sessions. A client that can use only one address must get the current
/// leader's.
#[tokio::test]
async fn a_route_names_all_members_in_a_fixed_order_or_else_the_leader() {
    let mut cluster = Cluster::start(3).await;
    assert_eq!(cluster.leader_client().await.ask(create_topic("T")).await.code, 0);
    let mut all: Vec<_> = (0..3).map(|node| cluster.grpc_address(node).to_string()).collect();
    for node in 0..3 {
        await_route(&mut cluster.grpc(node).await, |queues| addresses(&queues[0]) == all).await;
    }
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    let mut java = cluster.grpc(follower).await;
    let mut rust = cluster.grpc_with(follower, Headers::of("rust").with(header::LANGUAGE, "RUST")).await;
    let before = route(&mut java, "T").await;
    assert_eq!(addresses(&route(&mut rust, "T").await.unwrap()[0]), [all[leader].clone()]);

    cluster.nodes.remove(leader).stop().await.unwrap();
    let successor = cluster.nodes[cluster.leader().await].replicas[0].identity().raft_id as usize - 1;
    assert_eq!(addresses(&route(&mut rust, "T").await.unwrap()[0]), [all[successor].clone()]);
    assert_eq!(route(&mut java, "T").await, before);

    // The new leader must record a member's changed address, and must keep the address of a member
    // that is down.
    let mover = 3 - leader - successor;
    let at = cluster.nodes.iter().position(|node| node.replicas[0].identity().raft_id as usize == mover + 1).unwrap();
    cluster.nodes.remove(at).stop().await.unwrap();
    all[mover] = "127.0.0.9:1".to_owned();
    cluster.configs[mover].grpc.advertise = Some(all[mover].clone());
    cluster.nodes.push(BrokerNode::start(cluster.configs[mover].clone()).await.unwrap());
    let mut java = connect(cluster.grpc_address(successor), Headers::of("java")).await;
    await_route(&mut java, |queues| addresses(&queues[0]) == all).await;

    cluster.configs[leader].grpc.enabled = false;
    cluster.nodes.push(BrokerNode::start(cluster.configs[leader].clone()).await.unwrap());
    all.remove(leader);
    await_route(&mut java, |queues| addresses(&queues[0]) == all).await;
    cluster.stop().await;
}

/// A route must follow its topic's settings. The Node.js client uses only queue 0, and all clients
/// refuse to send a message type that the route lacks.
#[tokio::test]
async fn a_route_follows_the_settings_of_its_topic() {
    use MessageType::{Delay, Fifo, Normal, Transaction};
    use Permission::{Read, ReadWrite, Write};
    let cluster = Cluster::start(1).await;
    let (mut admin, mut client) = (cluster.leader_client().await, cluster.grpc(0).await);
    assert_eq!(route(&mut client, "T").await, Err(Code::TopicNotFound));
    assert_eq!(route(&mut client, "TBW102").await, Err(Code::IllegalTopic));
    assert_eq!(admin.ask(create_fifo_group("fifo")).await.code, 0);
    for ((read, write, perm, kind), permissions, types, fifo_queues) in [
        ((2, 2, 6, "UNSPECIFIED"), &[ReadWrite, ReadWrite][..], &[Normal][..], Ok(vec![0, 1])),
        ((3, 1, 6, "FIFO"), &[ReadWrite, Read, Read], &[Fifo], Ok(vec![0, 1, 2])),
        ((1, 2, 6, "MIXED"), &[ReadWrite, Write], &[Normal, Fifo, Delay, Transaction], Ok(vec![0])),
        ((2, 2, 2, "DELAY"), &[Write, Write], &[Delay], Err(Code::Forbidden)),
        ((2, 2, 0, "DELAY"), &[Permission::None], &[Delay], Err(Code::Forbidden)),
    ] {
        let config = TopicConfig { read_queue_nums: read, ..TopicConfig::new("T", write, perm) };
        let request = RemotingCommand::request(RequestCode::UPDATE_AND_CREATE_TOPIC, 0);
        let request = request.with_header(&CreateTopic::from(&config));
        assert_eq!(admin.ask(request.with_ext("attributes", &format!("+message.type={kind}"))).await.code, 0);
        let queues = route(&mut client, "T").await.unwrap();
        assert_eq!(queues.iter().map(pb::MessageQueue::permission).collect::<Vec<_>>(), permissions);
        for (id, queue) in (0..).zip(&queues) {
            let broker = queue.broker.as_ref().unwrap();
            assert_eq!((queue.id, broker.id, broker.name.as_str()), (id, 0, "broker-a"));
            assert_eq!(queue.accept_message_types().collect::<Vec<_>>(), types);
        }
        assert_eq!(assigned(&mut client, "fifo").await, fifo_queues);
        assert_eq!(assigned(&mut client, "plain").await, fifo_queues.map(|_| vec![-1]));
    }
    assert_eq!(admin.ask(delete_topic("T")).await.code, 0);
    assert_eq!(route(&mut client, "T").await, Err(Code::TopicNotFound));
    cluster.stop().await;
}

/// Routes on the external port must repeat the client's access point, because a client behind a
/// port mapping cannot reach the advertised addresses.
#[tokio::test]
async fn a_route_at_the_external_port_repeats_the_access_point() {
    let external = free_addresses(1)[0];
    let cluster = Cluster::start_with(1, |config| config.grpc.external_listen = Some(external)).await;
    assert_eq!(cluster.leader_client().await.ask(create_topic("T")).await.code, 0);
    let mut client = connect(external, Headers::of("outside")).await;
    let access_point = |count| pb::Endpoints {
        scheme: pb::AddressScheme::DomainName.into(),
        addresses: vec![pb::Address { host: "mq.example".into(), port: 443 }; count],
    };
    let queues = route_from(&mut client, "T", Some(access_point(1))).await.unwrap();
    assert_eq!(addresses(&queues[1]), ["mq.example:443"]);
    for bad in [None, Some(access_point(0)), Some(access_point(17))] {
        assert_eq!(route_from(&mut client, "T", bad).await, Err(Code::IllegalAccessPoint));
    }
    cluster.stop().await;
}

/// A user without rights must not even learn which topics exist.
#[tokio::test]
async fn routes_and_assignments_need_rights() {
    let cluster = two_users(1).await;
    assert_eq!(cluster.admin(0).await.ask(create_topic("T")).await.code, 0);
    let mut owner = cluster.grpc_with(0, Headers::of("owner").signing_as("owner", PASSWORD)).await;
    let mut other = cluster.grpc_with(0, Headers::of("other").signing_as("other", PASSWORD)).await;
    assert_eq!(route(&mut owner, "T").await.unwrap().len(), 2);
    assert_eq!(assigned(&mut owner, "g").await, Ok(vec![-1]));
    assert_eq!(assigned(&mut owner, "own").await, Err(Code::Unauthorized));
    assert_eq!(assigned(&mut other, "own").await, Err(Code::Unauthorized));
    for topic in ["T", "Missing"] {
        assert_eq!(route(&mut other, topic).await, Err(Code::Unauthorized));
    }
    cluster.stop().await;
}
