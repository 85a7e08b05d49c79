//! The system topics that every Raft group has, and the reserved names that clients and operators
//! may still use.

use ledgermq_protocol::names;

use crate::command::{PutTopic, TopicSettings, perm};

/// Number of queues of the template topic for automatic creation (as in RocketMQ), and of the
/// cluster's topic.
const TEMPLATE_QUEUES: u32 = 8;

/// Prefix of the topic to which clients with `accessChannel=CLOUD` send their traces. The region's
/// name follows it.
const CLOUD_TRACE_PREFIX: &str = "rmq_sys_TRACE_DATA_";

/// The default topic of RocketMQ's benchmark scripts.
const BENCHMARK_TOPIC: &str = "BenchmarkTest";

/// Whether a topic has a reserved name, but is created, used and deleted like any other topic.
pub fn is_open(topic: &str) -> bool {
    topic.starts_with(CLOUD_TRACE_PREFIX) || topic == BENCHMARK_TOPIC
}

/// Returns the topics that a new Raft group is created with.
pub fn initial_topics(cluster: &str, broker_name: &str) -> Vec<PutTopic> {
    let (plain, template) = (perm::READ | perm::WRITE, perm::READ | perm::WRITE | perm::INHERIT);
    let reply_topic = names::reply_topic(cluster);
    let mut topics: Vec<PutTopic> = Vec::new();
    for (name, queues, perm) in [
        (names::AUTO_CREATE_TOPIC, TEMPLATE_QUEUES, template),
        // RocketMQ's name server refuses a first registration with exactly one topic, and this
        // topic prevents that case. The auto-creation template cannot prevent it, because the
        // template may be left out.
        ("SELF_TEST_TOPIC", 1, plain),
        // The trace and reply topics must exist in advance, because clients need a route before
        // they send to them.
        (names::TRACE_TOPIC, 1, plain),
        (reply_topic.as_str(), 1, plain),
        // `createTopic` and RocketMQ's proxy find the leaders by the routes of the topics named
        // after the cluster and the broker.
        (cluster, TEMPLATE_QUEUES, template),
        (broker_name, 1, template),
    ] {
        // Skip a topic named after the cluster or broker if that name is not a valid topic name, or
        // is already in the list.
        if names::check_topic(name).is_ok() && topics.iter().all(|put| put.topic != name) {
            let settings = TopicSettings { perm, ..TopicSettings::plain(queues) };
            topics.push(PutTopic { topic: name.to_owned(), settings, replace: false });
        }
    }
    topics
}
