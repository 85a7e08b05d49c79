//! Test fixture: three Raft groups that lie unevenly on three nodes, with a real name server.
//!
//! | Raft group | Nodes |
//! |---|---|
//! | `broker-a` | 0 |
//! | `broker-b` | 0 and 1 |
//! | `broker-c` | 2 |

use std::sync::Arc;

use ledgermq_bootstrap::config::BrokerConfig;
use ledgermq_broker::replica::Replica;
use ledgermq_dledger::log::meta::LEVEL;
use ledgermq_grpc::pb;
use ledgermq_namesrv::{Namesrv, NamesrvConfig};
use ledgermq_protocol::remoting::command::RemotingCommand;
use tempfile::TempDir;
use uuid::Uuid;

use super::fixture::*;
use super::grpc_client::{GrpcClient, Headers, connect};
use super::grpc_producer::typed_topic;
use super::grpc_routes::await_route;
use super::patience::{Pace, take_clock_over};
use crate::BrokerNode;

pub(super) const BROKERS: [&str; 3] = ["broker-a", "broker-b", "broker-c"];

/// A running cluster in which each Raft group has the topic T, with two queues.
pub(super) struct Spread {
    namesrv: Namesrv,
    nodes: Vec<BrokerNode>,
    configs: Vec<BrokerConfig>,
    dir: TempDir,
}

impl Spread {
    /// Starts the cluster, and waits until each node has the whole route of T.
    pub(super) async fn start(message_type: &str) -> Self {
        let listen = free_addresses(1)[0];
        let config =
            NamesrvConfig { listen, ready_min_ms: 0, ready_max_ms: 0, expiry_ms: 120_000, ..NamesrvConfig::default() };
        let namesrv = Namesrv::start(config).await.unwrap();
        let (dir, cluster_id) = (tempfile::tempdir().unwrap(), Uuid::new_v4());
        let mut configs = born_group(dir.path(), cluster_id, "broker-b", 2, LEVEL);
        let mut alone = born_group(dir.path(), cluster_id, "broker-a", 1, LEVEL).remove(0).groups.remove(0);
        alone.members[0].raft = configs[0].raft_listen.to_string();
        configs[0].groups.insert(0, alone);
        configs.extend(born_group(&dir.path().join("apart"), cluster_id, "broker-c", 1, LEVEL));
        let mut nodes = Vec::new();
        for config in &mut configs {
            config.namesrv = vec![namesrv.local_addr().to_string()];
            nodes.push(BrokerNode::start(config.clone()).await.unwrap());
        }
        let spread = Self { namesrv, nodes, configs, dir };
        let is_ready = |replica: &Arc<Replica>| replica.tables().grpc().is_some_and(|grpc| !grpc.members.is_empty());
        await_that("all Raft groups are ready for gRPC", || spread.replicas().all(is_ready)).await;
        let pace = Pace::default();
        pace.follow(spread.replicas());
        take_clock_over(pace);
        spread.change_all(typed_topic("T", message_type)).await;
        for node in 0..spread.nodes.len() {
            await_route(&mut spread.grpc(node).await, |queues| queues.len() == 2 * BROKERS.len()).await;
        }
        spread
    }

    pub(super) fn replicas(&self) -> impl Iterator<Item = &Arc<Replica>> {
        self.nodes.iter().flat_map(|node| &node.replicas)
    }

    pub(super) fn leader(&self, broker: &str) -> &Arc<Replica> {
        self.replicas().find(|it| it.identity().broker_name == broker && it.serves()).expect("a leader")
    }

    /// Connects a Remoting client to the leader of a Raft group.
    pub(super) async fn client(&self, broker: &str) -> Client {
        Client::connect(self.leader(broker).identity().store_host.get()).await
    }

    pub(super) async fn namesrv_client(&self) -> Client {
        Client::connect(self.namesrv.local_addr()).await
    }

    pub(super) async fn grpc(&self, node: usize) -> GrpcClient {
        connect(self.configs[node].grpc_listen().unwrap(), Headers::of("client")).await
    }

    /// Starts a further node that has no replica, and connects to it.
    pub(super) async fn start_empty_node(&self) -> (BrokerNode, GrpcClient) {
        let spare = born_group(&self.dir.path().join("empty"), self.configs[0].cluster_id, "spare", 1, LEVEL).remove(0);
        let config = BrokerConfig { namesrv: self.configs[0].namesrv.clone(), ..without_groups(spare) };
        let node = BrokerNode::start(config.clone()).await.unwrap();
        (node, connect(config.grpc_listen().unwrap(), Headers::of("client")).await)
    }

    /// Makes a change in each Raft group, and waits until it is applied.
    pub(super) async fn change_all(&self, request: RemotingCommand) {
        for broker in BROKERS {
            self.client(broker).await.change(request.clone()).await;
            self.leader(broker).log.read_barrier().await.unwrap();
        }
    }

    /// Stores `count` messages with this body in a queue of T, and waits until they are applied.
    pub(super) async fn store(&self, (broker, queue): (&str, i32), body: &str, count: usize) {
        let stored = || self.leader(broker).tables().topic("T").unwrap().next_offset(queue.unsigned_abs());
        let (wanted, mut client) = (stored() + count as u64, self.client(broker).await);
        client.send_together(vec![send_request("T", queue, body.as_bytes(), ""); count]).await;
        await_that("the messages are applied", || stored() >= wanted).await;
    }

    /// Stores two messages with the body `old` in a queue of T. The queue's first offset then moves
    /// past one of them, as after retention. Real retention would need a full segment.
    pub(super) async fn age(&self, (broker, queue): (&str, i32)) {
        self.store((broker, queue), "old", 2).await;
        self.leader(broker).tables().topic("T").unwrap().set_first_offsets(queue.unsigned_abs(), 1, 1);
    }

    /// Returns the number of replicas that have a consumer group.
    pub(super) fn replicas_with_group(&self, group: &str) -> usize {
        self.replicas().filter(|replica| replica.tables().group(group).is_some()).count()
    }

    /// Returns the number of requests that wait for messages at each leader.
    pub(super) fn parked(&self) -> [usize; 3] {
        BROKERS.map(|broker| self.leader(broker).clients.pops.len())
    }

    /// Returns the number of popped, unacknowledged messages in all Raft groups.
    pub(super) fn handed_out(&self) -> usize {
        BROKERS.iter().map(|broker| self.leader(broker).tables().handed_out_count()).sum()
    }

    /// Stops the running node with the highest number.
    pub(super) async fn stop_last(&mut self) {
        self.nodes.pop().unwrap().stop().await.unwrap();
    }

    /// Starts the node that [`Self::stop_last`] has stopped, and waits until `broker` has a leader.
    pub(super) async fn restart_last(&mut self, broker: &str) {
        self.nodes.push(BrokerNode::start(self.configs[self.nodes.len()].clone()).await.unwrap());
        let leads = |replica: &Arc<Replica>| replica.identity().broker_name == broker && replica.serves();
        await_that("the Raft group has a leader", || self.replicas().any(leads)).await;
        self.leader(broker).log.read_barrier().await.unwrap();
    }

    pub(super) async fn stop(mut self) {
        while !self.nodes.is_empty() {
            self.stop_last().await;
        }
        self.namesrv.shutdown().await;
    }
}

/// Returns the same receive for another Raft group.
pub(super) fn naming(broker: &str, mut request: pb::ReceiveMessageRequest) -> pb::ReceiveMessageRequest {
    request.message_queue.as_mut().unwrap().broker.as_mut().unwrap().name = broker.to_owned();
    request
}
