//! Deleting and recreating topics and groups.

use ledgermq_protocol::json::Body;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::group::UnregisterClient;
use ledgermq_protocol::remoting::headers::pull::{FLAG_SUBSCRIPTION, FLAG_SUSPEND, PullMessage};
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::stats::ConsumeStats;
use serde_json::json;

use super::fixture::*;

pub(super) fn delete_topic(topic: &str) -> RemotingCommand {
    RemotingCommand::request(RequestCode::DELETE_TOPIC_IN_BROKER, 0).with_ext("topic", topic)
}

pub(super) fn delete_group(group: &str, clean: bool) -> RemotingCommand {
    let request = RemotingCommand::request(RequestCode::DELETE_SUBSCRIPTIONGROUP, 0);
    request.with_ext("groupName", group).with_ext("cleanOffset", if clean { "true" } else { "false" })
}

pub(super) fn delete_topics(topics: &[&str]) -> RemotingCommand {
    let body = json!({"topicList": topics}).to_string();
    RemotingCommand::request(RequestCode::DELETE_TOPIC_IN_BROKER_LIST, 0).with_body(body)
}

fn delete_groups(groups: &[&str], clean: bool) -> RemotingCommand {
    let body = json!({"groupNameList": groups, "cleanOffset": clean}).to_string();
    RemotingCommand::request(RequestCode::DELETE_SUBSCRIPTION_GROUP_LIST, 0).with_body(body)
}

async fn queues_with_stats(client: &mut Client, group: &str) -> usize {
    let request = RemotingCommand::request(RequestCode::GET_CONSUME_STATS, 0).with_ext("consumerGroup", group);
    ConsumeStats::from_json(&client.ask(request).await.body).unwrap().offset_table.len()
}

/// After a deletion is acknowledged, the topic's messages and offsets are gone, and a recreated
/// topic starts empty. A waiting pull is answered at once.
#[tokio::test]
async fn a_deleted_topic_is_gone_with_everything() {
    let cluster = Cluster::start(3).await;
    let mut client = cluster.leader_client().await;
    assert_eq!(client.produce("T", 0, "old", "").await, 0);
    client.beat("c", "g", "T", "*", 1).await;
    client.group_exists(&cluster, "g").await;
    assert_eq!(client.ask(update_request("g", "T", 0, 1)).await.code, 0);
    assert_eq!(queues_with_stats(&mut client, "g").await, 4);
    let mut waiting = cluster.leader_client().await;
    let pull = pull_header("g", "T", 0, 1, FLAG_SUBSCRIPTION | FLAG_SUSPEND);
    let opaque = waiting.send(pull_request(&pull)).await;
    let leader = cluster.leader().await;
    await_that("the pull waits", || !cluster.nodes[leader].replicas[0].clients.pulls.is_empty()).await;

    assert_eq!(client.ask(delete_topic("T")).await.code, 0);
    let answer = waiting.answer(opaque).await;
    assert_eq!(answer.code, ResponseCode::TOPIC_NOT_EXIST, "{answer:?}");
    assert_eq!(queues_with_stats(&mut client, "g").await, 0);
    assert_eq!(client.ask(delete_topic("T")).await.code, 0, "to repeat it is no error");
    assert_eq!(client.produce("T", 0, "new", "").await, 0);
    let pull = pull_header("g", "T", 0, 0, FLAG_SUBSCRIPTION | FLAG_SUSPEND);
    assert_eq!(bodies(&client.ask(pull_request(&pull)).await), ["new"]);
    assert_eq!(queues_with_stats(&mut client, "g").await, 0);

    for topic in ["TBW102", "broker-a", "TestCluster", "a b", ""] {
        let answer = client.ask(delete_topic(topic)).await;
        assert_eq!(answer.code, ResponseCode::INVALID_PARAMETER, "{topic}: {answer:?}");
    }
    cluster.stop().await;
}

/// The new queue is as long as the old one, so the consumer's old offset looks right.
#[tokio::test]
async fn a_running_consumer_reads_a_recreated_topic_from_its_first_message() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.leader_client().await;
    let pull = |offset| pull_request(&pull_header("g", "T", 0, offset, FLAG_SUBSCRIPTION));
    client.produce("T", 0, "old", "").await;
    assert_eq!(bodies(&client.ask(pull(0)).await), ["old"]);
    assert_eq!(client.ask(delete_topic("T")).await.code, 0);
    assert_eq!(client.ask(pull(1)).await.code, ResponseCode::TOPIC_NOT_EXIST);
    for body in ["first", "second"] {
        client.produce("T", 0, body, "").await;
    }
    cluster.await_applied().await;
    let answer = client.ask(pull(1)).await;
    assert_eq!((answer.code, field(&answer, "nextBeginOffset")), (ResponseCode::PULL_OFFSET_MOVED, 0));
    assert_eq!(bodies(&client.ask(pull(0)).await), ["first", "second"]);
    assert_eq!(bodies(&client.ask(pull(1)).await), ["second"], "the consumer is sent back once");
    cluster.stop().await;
}

/// No pull has met the deletion, and the consumer has committed its old offset in the new topic.
#[tokio::test]
async fn every_member_keeps_a_consumer_group_from_skipping_into_a_recreated_topic() {
    let cluster = Cluster::start(3).await;
    let (mut client, mut at_follower) = (cluster.leader_client().await, cluster.client(cluster.follower().await).await);
    let pull = |group, offset| pull_request(&pull_header(group, "T", 0, offset, FLAG_SUBSCRIPTION));
    client.produce("T", 0, "old", "").await;
    for group in ["running", "restarted"] {
        client.beat(group, group, "T", "*", 1).await;
        client.group_exists(&cluster, group).await;
        assert_eq!(client.ask(update_request(group, "T", 0, 1)).await.code, 0);
    }
    assert_eq!(client.ask(delete_topic("T")).await.code, 0);
    for body in ["first", "second"] {
        client.produce("T", 0, body, "").await;
    }
    cluster.await_applied().await;
    assert_eq!(client.ask(update_request("running", "T", 0, 1)).await.code, 0);
    assert_eq!(at_follower.ask(pull("running", 1)).await.code, ResponseCode::SERVICE_NOT_AVAILABLE);

    let mut consumer = cluster.leader_client().await;
    let answer = consumer.ask(pull("running", 1)).await;
    assert_eq!((answer.code, field(&answer, "nextBeginOffset")), (ResponseCode::PULL_OFFSET_MOVED, 0));
    for group in ["running", "restarted"] {
        assert_eq!(bodies(&consumer.ask(pull(group, 0)).await), ["first", "second"]);
        assert_eq!(bodies(&consumer.ask(pull(group, 1)).await), ["second"], "{group} is not sent back");
    }
    cluster.stop().await;
}

/// Returns a cluster in which group g has consumed the three messages of the deleted topic T. The
/// new topic T has five. Also returns a member of the group.
async fn with_recreated_topic() -> (Cluster, Client) {
    let cluster = Cluster::start(1).await;
    let mut member = cluster.leader_client().await;
    for _ in 0..3 {
        member.produce("T", 0, "old", "").await;
    }
    member.beat("c", "g", "T", "*", 1).await;
    member.group_exists(&cluster, "g").await;
    assert_eq!(member.ask(update_request("g", "T", 0, 3)).await.code, 0);
    assert_eq!(member.ask(delete_topic("T")).await.code, 0);
    for body in ["a", "b", "c", "d", "e"] {
        member.produce("T", 0, body, "").await;
    }
    (cluster, member)
}

fn pull_of_g(offset: i64) -> RemotingCommand {
    pull_request(&pull_header("g", "T", 0, offset, FLAG_SUBSCRIPTION))
}

/// The other member took the queue over while the first one was away.
#[tokio::test]
async fn one_member_in_a_recreated_topic_does_not_vouch_for_another() {
    let (cluster, mut returning) = with_recreated_topic().await;
    let mut other = cluster.leader_client().await;
    other.beat("d", "g", "T", "*", 1).await;
    assert_eq!(bodies(&other.ask(pull_of_g(0)).await).len(), 5);
    assert_eq!(other.ask(update_request("g", "T", 0, 1)).await.code, 0);
    assert_eq!(bodies(&other.ask(pull_of_g(3)).await), ["d", "e"], "this member has walked there");

    for _ in 0..2 {
        assert_eq!(returning.ask(update_request("g", "T", 0, 3)).await.code, 0);
        let answer = returning.ask(pull_of_g(3)).await;
        assert_eq!((answer.code, field(&answer, "nextBeginOffset")), (ResponseCode::PULL_OFFSET_MOVED, 1));
    }
    // The old offset counts only once this member has got the messages before it.
    for (offset, body, committed) in [(1, "b", 1), (2, "c", 3)] {
        let one = PullMessage { max_msg_nums: 1, ..pull_header("g", "T", 0, offset, FLAG_SUBSCRIPTION) };
        assert_eq!(bodies(&returning.ask(pull_request(&one)).await), [body]);
        assert_eq!(returning.ask(update_request("g", "T", 0, 3)).await.code, 0);
        assert_eq!(field(&returning.offset("g", "T", 0).await, "offset"), committed);
    }
    cluster.stop().await;
}

/// An operator may refill a topic, and put the group back where it stood.
#[tokio::test]
async fn a_tool_may_set_a_former_offset_in_a_recreated_topic() {
    let (cluster, mut member) = with_recreated_topic().await;
    assert_eq!(cluster.leader_client().await.ask(update_request("g", "T", 0, 3)).await.code, 0);
    assert_eq!(bodies(&member.ask(pull_of_g(3)).await), ["d", "e"]);
    cluster.stop().await;
}

/// A follower cannot tell a missing topic from one that it has not applied yet.
#[tokio::test]
async fn a_follower_sends_no_consumer_back() {
    let cluster = Cluster::start(3).await;
    let (mut producer, mut consumer) = (cluster.leader_client().await, cluster.client(cluster.follower().await).await);
    let pull = || pull_request(&pull_header("g", "T", 0, 1, FLAG_SUBSCRIPTION));
    assert_eq!(consumer.ask(pull()).await.code, ResponseCode::TOPIC_NOT_EXIST);
    for body in ["first", "second"] {
        producer.produce("T", 0, body, "").await;
    }
    cluster.await_applied().await;
    assert_eq!(bodies(&consumer.ask(pull()).await), ["second"]);
    cluster.stop().await;
}

/// A deleted group keeps its offsets unless `cleanOffset` is set, and its members can recreate it.
#[tokio::test]
async fn a_deleted_group_keeps_its_offsets_if_wanted() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.leader_client().await;
    client.produce("T", 0, "m", "").await;
    client.beat("c", "g", "T", "*", 1).await;
    client.group_exists(&cluster, "g").await;
    assert_eq!(client.ask(update_request("g", "T", 0, 1)).await.code, 0);
    // Unregister first, because a new leader recreates the groups of all connected consumers.
    let leave = UnregisterClient { client_id: "c".into(), producer_group: None, consumer_group: Some("g".into()) };
    let leave = RemotingCommand::request(RequestCode::UNREGISTER_CLIENT, 0).with_header(&leave);
    assert_eq!(client.ask(leave).await.code, 0);
    assert_eq!(client.ask(delete_group("g", false)).await.code, 0);
    let tables = cluster.nodes[0].replicas[0].tables();
    assert!(tables.group("g").is_none());
    assert_eq!(field(&client.offset("g", "T", 0).await, "offset"), 1, "of a group that is not there any more");
    assert_eq!(queues_with_stats(&mut client, "g").await, 4);
    let refused = client.ask(update_request("g", "T", 0, 0)).await;
    assert_eq!(refused.code, ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST);
    client.beat("c", "g", "T", "*", 2).await;
    client.group_exists(&cluster, "g").await;
    assert_eq!(field(&client.offset("g", "T", 0).await, "offset"), 1);
    for clean in [false, true] {
        assert_eq!(client.ask(delete_group("g", clean)).await.code, 0);
    }
    assert_eq!(queues_with_stats(&mut client, "g").await, 0, "they go although the group went before");
    assert_eq!(client.ask(delete_group("nobody", true)).await.code, 0);
    for group in ["TOOLS_CONSUMER", "", "a/b"] {
        assert_eq!(client.ask(delete_group(group, true)).await.code, ResponseCode::INVALID_PARAMETER, "{group}");
    }
    cluster.stop().await;
}

/// A list must delete all its topics and no other. A list with one bad name must delete nothing.
#[tokio::test]
async fn a_list_of_topics_is_deleted_whole_or_refused_whole() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.leader_client().await;
    for topic in ["A", "B", "C"] {
        client.produce(topic, 0, "old", "").await;
    }
    let existing = || ["A", "B", "C"].map(|topic| cluster.nodes[0].replicas[0].tables().topic(topic).is_some());
    for bad in [&[][..], &["A", ""], &["A", "TBW102"], &["A"; 10_001]] {
        assert_ne!(client.ask(delete_topics(bad)).await.code, 0, "{} names", bad.len());
    }
    assert_eq!(existing(), [true; 3]);
    // The list is longer than the commands that one request has in flight.
    let list = [&["A"][..], &["missing"; 300], &["B", "A"]].concat();
    assert_eq!(client.ask(delete_topics(&list)).await.code, 0);
    assert_eq!(existing(), [false, false, true]);
    assert_eq!(client.produce("A", 0, "new", "").await, 0);
    cluster.stop().await;
}

/// A list of groups must be checked before its first deletion, and must obey `cleanOffset`.
#[tokio::test]
async fn a_list_of_groups_is_deleted_whole_or_refused_whole() {
    let cluster = Cluster::start(1).await;
    let mut client = cluster.leader_client().await;
    client.produce("T", 0, "m", "").await;
    for group in ["a", "b", "c"] {
        let create = RemotingCommand::request(RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, 0);
        assert_eq!(client.ask(create.with_body(json!({"groupName": group}).to_string())).await.code, 0);
        assert_eq!(client.ask(update_request(group, "T", 0, 1)).await.code, 0);
    }
    let existing = || ["a", "b", "c"].map(|group| cluster.nodes[0].replicas[0].tables().group(group).is_some());
    for bad in [&[][..], &["a", ""], &["a", "TOOLS_CONSUMER"]] {
        assert_eq!(client.ask(delete_groups(bad, true)).await.code, ResponseCode::INVALID_PARAMETER, "{bad:?}");
    }
    assert_eq!(existing(), [true; 3]);
    for (clean, queues) in [(false, 4), (true, 0)] {
        assert_eq!(client.ask(delete_groups(&["a", "missing", "b"], clean)).await.code, 0);
        assert_eq!(existing(), [false, false, true]);
        assert_eq!(queues_with_stats(&mut client, "b").await, queues);
    }
    assert_eq!(queues_with_stats(&mut client, "c").await, 4);
    cluster.stop().await;
}
