//! gRPC members of one consumer group that want different tags, while one of them is away.

use std::time::{Duration, Instant};

use ledgermq_broker::replica::Replica;
use ledgermq_grpc::pb::settings::PubSub;
use ledgermq_grpc::pb::{self, ClientType, FilterType};
use ledgermq_state::command::Command;

use super::fixture::*;
use super::grpc_client::{GrpcClient, Headers};
use super::grpc_consumer::*;
use super::grpc_producer::{Telemetry, add_topic};
use super::grpc_receipts::stop_leader;

/// Connects a simple consumer of g that announces its subscription to T.
pub(super) async fn member(cluster: &Cluster, node: usize, tag: &str) -> Telemetry {
    let client = cluster.grpc_with(node, Headers::of(&format!("wants-{}", tag.len()))).await;
    let subscriptions = vec![pb::SubscriptionEntry { topic: named("T"), expression: filter(FilterType::Tag, tag) }];
    let pub_sub =
        Some(PubSub::Subscription(pb::Subscription { group: named("g"), subscriptions, ..Default::default() }));
    let settings = pb::Settings { client_type: Some(ClientType::SimpleConsumer.into()), pub_sub, ..Default::default() };
    Telemetry::start(&client, settings).await.0
}

pub(super) async fn leading(cluster: &Cluster) -> &Replica {
    &cluster.nodes[cluster.leader().await].replicas[0]
}

pub(super) async fn await_members(cluster: &Cluster, count: usize) {
    let consumers = &leading(cluster).await.clients.consumers;
    await_that("the leader knows the members", || consumers.client_ids("g").len() == count).await;
}

pub(super) async fn await_stored(cluster: &Cluster) {
    let is_stored = || cluster.nodes.iter().all(|node| !node.replicas[0].tables().all_member_filters().is_empty());
    await_that("the filters are stored", is_stored).await;
}

/// Stores one message for each tag in queue 0 of T. The body is the tag.
pub(super) async fn produce(cluster: &Cluster, tags: &[&str]) {
    let mut producer = cluster.leader_client().await;
    for tag in tags {
        producer.produce("T", 0, tag, tag).await;
    }
    cluster.await_applied().await;
}

async fn received(client: &GrpcClient, tag: &str) -> Vec<String> {
    let request = pb::ReceiveMessageRequest { filter_expression: filter(FilterType::Tag, tag), ..at_once(32) };
    shown(&receive(client, request).await).into_iter().map(|(body, _)| body.to_owned()).collect()
}

/// The cohorts alone must protect a member that restarts, because a Raft group below level 3 stores
/// no filters. That holds even while the consumer group has no member at all.
#[tokio::test]
async fn a_member_that_restarts_keeps_its_messages_below_level_3() {
    let cluster = Cluster::start_at_level(1, 2).await;
    add_topic(&cluster, "T", "NORMAL").await;
    let client = cluster.grpc(0).await;
    let mut members = vec![member(&cluster, 0, "paid").await, member(&cluster, 0, "refunded").await];
    await_members(&cluster, 2).await;
    for left in [1, 0] {
        members.truncate(left);
        await_members(&cluster, left).await;
        produce(&cluster, &["paid", "unwanted", "refunded", "paid"]).await;
        assert_eq!(received(&client, "paid").await, ["paid"]);
        assert_eq!(received(&client, "refunded").await, ["refunded"]);
        assert_eq!(received(&client, "paid").await, ["paid"]);
    }
    cluster.stop().await;
}

/// A new leader must respect the filters of members that died with the old leader's node. Their
/// receives may come minutes before their subscriptions.
#[tokio::test]
async fn a_new_leader_awaits_members_that_it_has_never_met() {
    let (mut cluster, _) = with_messages(3, 0, group()).await;
    add_topic(&cluster, "T", "NORMAL").await;
    let leader = cluster.leader().await;
    let members = (member(&cluster, leader, "paid").await, member(&cluster, leader, "refunded").await);
    await_stored(&cluster).await;
    drop(members);
    stop_leader(&mut cluster).await;

    produce(&cluster, &["paid", "refunded", "paid"]).await;
    let client = cluster.grpc(cluster.follower().await).await;
    assert_eq!(received(&client, "paid").await, ["paid"]);
    assert_eq!(received(&client, "refunded").await, ["refunded"]);

    // The wait for a member that stays away must end, or the others would never get past its tag.
    let _paid = member(&cluster, cluster.follower().await, "paid").await;
    await_members(&cluster, 1).await;
    produce(&cluster, &["refunded", "paid"]).await;
    assert_eq!(received(&client, "paid").await, ["paid"]);
    let (replica, start) = (leading(&cluster).await, Instant::now());
    let changes = [30, 60, 90, 121].map(|s| replica.changed_member_filters(start + Duration::from_secs(s)));
    let [deletion] = changes.concat().try_into().unwrap();
    assert_eq!(deletion.filters, []);
    replica.log.call(Command::SetMemberFilters(deletion)).await;
    cluster.await_applied().await;
    assert_eq!(received(&client, "paid").await, ["paid"]);
    cluster.stop().await;
}

/// The leader drops an absent cohort that a wider one covers. When the wider one leaves too, the
/// first member to return must still leave it its messages.
#[tokio::test]
async fn a_wide_member_keeps_its_messages_while_all_members_restart() {
    let (cluster, _) = with_messages(1, 0, group()).await;
    add_topic(&cluster, "T", "NORMAL").await;
    let mut members = vec![member(&cluster, 0, "*").await, member(&cluster, 0, "paid").await];
    await_stored(&cluster).await;
    for left in [1, 0] {
        members.truncate(left);
        await_members(&cluster, left).await;
    }
    produce(&cluster, &["paid", "refunded"]).await;
    let client = cluster.grpc(0).await;
    assert_eq!(received(&client, "paid").await, ["paid"]);
    assert_eq!(received(&client, "*").await, ["refunded"]);
    cluster.stop().await;
}
