//! Topics with reserved names.

use ledgermq_dledger::Outcome;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::topic::CreateTopic;
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::topic::TopicConfig;
use ledgermq_state::command::{Command, DeleteTopic};
use ledgermq_state::stamp::Answer;

use super::deletion::delete_topic;
use super::fixture::*;
use crate::BrokerNode;

const NAMED_TOPICS: [&str; 2] = ["TestCluster", "broker-a"];

/// Topics named after the cluster and the broker must exist, also in clusters created by LedgerMQ
/// 0.1.0. RocketMQ's `createTopic` finds the brokers by the route of the topic named after the
/// cluster.
#[tokio::test]
async fn topics_are_named_after_the_cluster_and_the_broker() {
    let mut cluster = Cluster::start(1).await;
    let queues_and_perms = |cluster: &Cluster| {
        let tables = cluster.nodes[0].replicas[0].tables();
        NAMED_TOPICS.map(|name| tables.topic(name).map(|it| (it.settings().write_queues, it.settings().perm)))
    };
    let expected = [Some((8, 7)), Some((1, 7))];
    cluster.nodes[0].replicas[0].log.read_barrier().await.unwrap();
    assert_eq!(queues_and_perms(&cluster), expected);

    for topic in NAMED_TOPICS {
        let delete = Command::DeleteTopic(DeleteTopic { topic: topic.to_owned() });
        let outcome = cluster.nodes[0].replicas[0].log.call(delete).await;
        assert!(matches!(outcome, Outcome::Answered(Answer::Done { .. })), "{outcome:?}");
    }
    cluster.nodes.remove(0).stop().await.unwrap();
    cluster.nodes.push(BrokerNode::start(cluster.configs[0].clone()).await.unwrap());
    cluster.leader().await;
    cluster.nodes[0].replicas[0].log.read_barrier().await.unwrap();
    await_that("the leader adds the missing topics", || queues_and_perms(&cluster) == expected).await;
    cluster.stop().await;
}

pub(super) fn create_topic(topic: &str) -> RemotingCommand {
    let header = CreateTopic::from(&TopicConfig::new(topic, 2, 6));
    RemotingCommand::request(RequestCode::UPDATE_AND_CREATE_TOPIC, 0).with_header(&header)
}

/// The trace topics of clients with `accessChannel=CLOUD` and the topic of RocketMQ's benchmark
/// scripts behave like ordinary topics.
#[tokio::test]
async fn cloud_traces_and_the_benchmark_have_ordinary_topics() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.leader_client().await;
    for topic in ["rmq_sys_TRACE_DATA_DefaultRegion", "BenchmarkTest"] {
        assert_eq!(client.produce(topic, 0, "made by a send", "").await, 0);
        assert_eq!(client.ask(delete_topic(topic)).await.code, 0);
        assert_eq!(client.ask(create_topic(topic)).await.code, 0);
        assert_eq!(client.produce(topic, 0, "made by an operator", "").await, 0);
    }
    assert_eq!(client.ask(create_topic("rmq_sys_wheel_timer")).await.code, ResponseCode::INVALID_PARAMETER);
    cluster.stop().await;
}
