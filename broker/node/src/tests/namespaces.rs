//! Clients that name a namespace: `setNamespaceV2` over Remoting, and `setNamespace` over gRPC.

use ledgermq_grpc::pb::{self, Code};
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::pull::FLAG_SUBSCRIPTION;
use ledgermq_protocol::remoting::response_code::ResponseCode;

use super::fixture::*;
use super::grpc_consumer::{at_once, receive, try_receive};
use super::grpc_producer::{add_topic, message, refusal, send, typed_topic};
use super::tools::{problems, settings_change};
use crate::BrokerNode;

fn labelled(request: RemotingCommand, namespace: &str) -> RemotingCommand {
    request.with_ext("nsd", "true").with_ext("ns", namespace)
}

fn resource(name: &str, namespace: &str) -> Option<pb::Resource> {
    Some(pb::Resource { name: name.into(), resource_namespace: namespace.into() })
}

fn grpc_message(namespace: &str) -> pb::Message {
    pb::Message { topic: resource("T", namespace), ..message("T", "m", |_| {}) }
}

fn grpc_receive(namespace: &str) -> pb::ReceiveMessageRequest {
    pb::ReceiveMessageRequest { group: resource("g", namespace), ..at_once(8) }
}

/// An application with one namespace works on RocketMQ, and on release 0.1.0. A second namespace on
/// its topic takes its messages, which the operator must learn.
#[tokio::test]
async fn namespaces_are_served_and_a_shared_topic_is_reported() {
    let cluster = Cluster::start(3).await;
    add_topic(&cluster, "T", "NORMAL").await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    let (mut client, mut at_follower) = (cluster.client(leader).await, cluster.client(follower).await);
    assert_eq!(at_follower.ask(labelled(send_request("T", 0, b"m", ""), "prod")).await.code, 0);
    assert_eq!(client.ask(labelled(heartbeat_request("c", "pulls", "T", "*", 1), "prod")).await.code, 0);
    cluster.await_applied().await;
    let pull = pull_request(&pull_header("pulls", "T", 0, 0, FLAG_SUBSCRIPTION));
    assert_eq!(bodies(&client.ask(labelled(pull, "prod")).await), ["m"]);
    for (topic, namespace) in [("T", ""), ("Other", "test"), ("RMQ_SYS_TRACE_TOPIC", "a"), ("RMQ_SYS_TRACE_TOPIC", "b")]
    {
        assert_eq!(client.ask(labelled(send_request(topic, 0, b"m", ""), namespace)).await.code, 0);
    }
    assert_eq!(problems(&mut client).await, [""; 0]);

    assert!(!receive(&cluster.grpc(follower).await, grpc_receive("test")).await.is_empty());
    let reported = problems(&mut client).await;
    let expected = r#"the namespaces "prod" and "test" use topic T, and they get each other's messages"#;
    assert!(reported.len() == 1 && reported[0].starts_with(expected), "{reported:?}");
    cluster.stop().await;
}

/// The owner must outlast its leader. Otherwise a fail-over could lock production out.
#[tokio::test]
async fn a_topic_keeps_its_namespace_and_refuses_the_others() {
    let cluster = Cluster::start(3).await;
    add_topic(&cluster, "T", "NORMAL").await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    cluster.client(leader).await.change(settings_change("ledgermq.one_namespace_per_topic=true")).await;
    let grpc = cluster.grpc(follower).await;
    send(&grpc, grpc_message("prod")).await;
    assert_eq!(refusal(&grpc, vec![grpc_message("test")]).await, Code::Forbidden);
    let has_owner = |node: &BrokerNode| {
        node.replicas[0].tables().topic("T").is_some_and(|it| it.settings().attributes.contains_key("namespace"))
    };
    await_that("all members know the owner", || cluster.nodes.iter().all(has_owner)).await;

    let successor = &cluster.nodes[follower].replicas[0];
    assert!(cluster.nodes[leader].replicas[0].log.handle.transfer_leader(successor.identity().raft_id));
    await_that("the successor leads", || successor.takes_requests()).await;
    let (status, _) = try_receive(&grpc, grpc_receive("test")).await;
    assert!(status.code() == Code::Forbidden && status.message.contains(r#"namespace "prod""#), "{status:?}");
    assert_eq!(receive(&grpc, grpc_receive("prod")).await.len(), 1);

    let mut client = cluster.client(follower).await;
    assert!(problems(&mut client).await[0].contains(r#"only "prod" is served"#));
    client.change(typed_topic("T", "NORMAL").with_ext("attributes", "+namespace=test")).await;
    for (namespace, code) in [("prod", ResponseCode::NO_PERMISSION), ("test", 0), ("", 0)] {
        assert_eq!(client.ask(labelled(send_request("T", 0, b"m", ""), namespace)).await.code, code, "{namespace}");
    }
    cluster.stop().await;
}

/// An application starts with several topics at once, and its sends create them. A topic without an
/// owner would go to another namespace in its other Raft groups.
#[tokio::test]
async fn one_send_to_each_topic_makes_the_owner_of_all() {
    let cluster = Cluster::start_with(1, |config| config.one_namespace_per_topic = true).await;
    let topics = Vec::from_iter((0..8).map(|n| format!("T{n}")));
    let sends = topics.iter().map(|topic| labelled(send_request(topic, 0, b"m", ""), "prod"));
    let mut client = cluster.leader_client().await;
    let last = client.send_together(sends.collect()).await;
    assert_eq!(client.answer(last).await.code, 0);
    let tables = cluster.nodes[0].replicas[0].tables();
    let is_owned =
        |topic: &String| tables.topic(topic).is_some_and(|it| it.settings().attributes.contains_key("namespace"));
    await_that("all topics have an owner", || topics.iter().all(is_owned)).await;
    cluster.stop().await;
}
