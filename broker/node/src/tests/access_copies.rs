//! The access table across restarts and between groups: no node returns to an older table, and all
//! groups reach the same one.

use bytes::BytesMut;
use ledgermq_broker_control::ordering::{Exchange, Peers};
use ledgermq_dledger::log::meta::LEVEL;
use ledgermq_dledger::{FAULT_TIME_MAX, Fault};
use ledgermq_protocol::acl::MoveOrdering;
use ledgermq_protocol::extension::code;
use ledgermq_protocol::json::Body;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::frame;
use ledgermq_protocol::remoting::request_code::RequestCode;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use ledgermq_protocol::route::{BrokerData, ClusterInfo};
use ledgermq_security::{AccessTable, Mode, Secret};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use uuid::Uuid;

use super::fixture::*;
use super::*;
use crate::security::Security;

const PASSWORD: &str = "the password of orders";

fn table(node: &BrokerNode) -> Option<Arc<AccessTable>> {
    node.replicas[0].guard.table()
}

/// Whether the node's Raft log has committed the access table that is in force on the node.
fn has_committed(node: &BrokerNode) -> bool {
    table(node).map(|table| table.encode()) == node.replicas[0].tables().access().map(|set| set.table.clone())
}

async fn start(config: &BrokerConfig) -> BrokerNode {
    BrokerNode::start(config.clone()).await.unwrap()
}

async fn admin(config: &BrokerConfig) -> Client {
    Client::connect(config.groups[0].listen).await.signing_as(ADMIN, ADMIN_PASSWORD)
}

/// Returns the code with which a node responds to an unauthenticated client.
async fn stranger_gets(config: &BrokerConfig) -> i32 {
    let mut stranger = Client::connect(config.groups[0].listen).await;
    stranger.ask(RemotingCommand::request(RequestCode::GET_ALL_TOPIC_CONFIG, 0)).await.code
}

/// A node that replays its log must never put an older access table into force. The log of a
/// cluster that was switched to `enforce` begins with tables in which access control is off.
#[tokio::test]
async fn a_replayed_log_brings_no_older_table_back() {
    let give_keys = |config: &mut BrokerConfig| config.cluster_secret = Some(Secret::new(CLUSTER_SECRET));
    let mut cluster = Cluster::start_with(3, give_keys).await;
    cluster.admin(0).await.change(create_user_request(ADMIN, ADMIN_PASSWORD, "Super")).await;
    cluster.set_mode("enforce").await;
    let enforcing = table(&cluster.nodes[0]);
    await_that("all have applied it", || cluster.nodes.iter().all(has_committed)).await;
    for node in cluster.nodes.drain(..) {
        node.stop().await.unwrap();
    }

    // Restart only one node, so that it cannot fetch the access table from the others.
    let config = &cluster.configs[0];
    std::fs::remove_dir_all(config.data_dir.join("broker-a/gen-0")).unwrap();
    let rebuilding = start(config).await;
    assert_eq!(table(&rebuilding), enforcing);
    assert_eq!(stranger_gets(config).await, ResponseCode::NO_PERMISSION);
    await_that("the state is rebuilt", || has_committed(&rebuilding)).await;
    rebuilding.stop().await.unwrap();

    // Damage the saved access table. Without that file, a follower cannot tell whether the table in
    // its log is the newest, and must refuse clients.
    std::fs::write(config.data_dir.join("access.table"), "damaged").unwrap();
    let waiting = start(config).await;
    assert!(waiting.replicas[0].tables().access().is_some() && table(&waiting).is_none());
    assert_eq!(stranger_gets(config).await, ResponseCode::SERVICE_NOT_AVAILABLE);
    let other = start(&cluster.configs[1]).await;
    await_that("it has a table again", || table(&waiting).is_some()).await;
    assert_eq!(table(&waiting), enforcing);

    // Create a user while the third node is down. That node must know the user as soon as it has
    // started.
    admin(config).await.change(create_user_request("orders", PASSWORD, "Normal")).await;
    cluster.nodes = vec![waiting, other, start(&cluster.configs[2]).await];
    assert!(table(&cluster.nodes[2]).unwrap().has_user("orders"));
    cluster.stop().await;
}

/// Two groups with one node each, and a mock name server that lists both.
struct TwoGroups {
    a: BrokerConfig,
    b: BrokerConfig,
    _dir: TempDir,
}

impl TwoGroups {
    /// Creates both Raft groups. Only the config of `a` enables access control and names a first
    /// user.
    async fn born() -> Self {
        let (dir, cluster_id) = (tempfile::tempdir().unwrap(), Uuid::new_v4());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let [mut a, b] = ["broker-a", "broker-b"].map(|name| BrokerConfig {
            namesrv: vec![listener.local_addr().unwrap().to_string()],
            cluster_secret: Some(Secret::new(CLUSTER_SECRET)),
            ..born_group(&dir.path().join(name), cluster_id, name, 1, LEVEL).remove(0)
        });
        secure(&mut a);
        serve_listing(listener, &[&a, &b]);
        Self { a, b, _dir: dir }
    }

    /// Starts both nodes, and waits until both have committed the cluster's first access table.
    async fn start(&self) -> (BrokerNode, BrokerNode) {
        let (a, b) = (start(&self.a).await, start(&self.b).await);
        await_same_table(&a, &b).await;
        (a, b)
    }
}

/// Runs a mock name server that lists the groups of these nodes.
fn serve_listing(listener: TcpListener, configs: &[&BrokerConfig]) {
    let listed = |config: &BrokerConfig| {
        let (group, cluster) = (&config.groups[0], config.cluster.clone());
        let (broker_name, broker_addrs) = (group.name.clone(), [(0, group.advertised())].into());
        (group.name.clone(), BrokerData { broker_addrs, broker_name, cluster, ..BrokerData::default() })
    };
    let listing =
        ClusterInfo { broker_addr_table: configs.iter().copied().map(listed).collect(), ..ClusterInfo::default() };
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            tokio::spawn(list(socket, listing.clone()));
        }
    });
}

/// Acts as a name server: responds to every request with `listing`, until the connection ends or
/// attempts TLS.
async fn list(mut socket: TcpStream, listing: ClusterInfo) -> Option<()> {
    let (mut buffer, mut out) = (BytesMut::new(), BytesMut::new());
    while socket.read_buf(&mut buffer).await.ok()? > 0 {
        while let Some(request) = frame::decode(&mut buffer, &FrameLimits::default()).ok()? {
            frame::encode(&RemotingCommand::response_to(&request, 0).with_body(listing.to_json()), &mut out).unwrap();
        }
        socket.write_all(&out.split()).await.ok()?;
    }
    None
}

async fn await_same_table(a: &BrokerNode, b: &BrokerNode) {
    let agree = || table(a).is_some() && table(a) == table(b) && has_committed(a) && has_committed(b);
    await_that("both groups have committed the same table", agree).await;
}

/// A new Raft group must refuse clients until it has copied the cluster's access table, even if its
/// own config says nothing about users.
#[tokio::test]
async fn a_new_group_serves_only_after_it_has_copied_the_table() {
    let groups = TwoGroups::born().await;
    let b = start(&groups.b).await;
    await_that("the new group has a leader", || b.replicas[0].serves()).await;
    assert_eq!(stranger_gets(&groups.b).await, ResponseCode::SERVICE_NOT_AVAILABLE);
    b.stop().await.unwrap();

    // Start node `a` without a name server, so that it creates the first access table without
    // notifying node `b`.
    let alone = BrokerConfig { namesrv: Vec::new(), ..groups.a.clone() };
    let a = start(&alone).await;
    await_that("there is a table", || table(&a).is_some()).await;
    let b = start(&groups.b).await;
    await_same_table(&a, &b).await;
    assert_eq!(table(&b).unwrap().mode(), Mode::Enforce);
    assert_eq!(stranger_gets(&groups.b).await, ResponseCode::NO_PERMISSION);

    // Node `b` is not a member of node `a`'s Raft group, and must forward this change of users to
    // that group.
    admin(&groups.b).await.change(create_user_request("orders", PASSWORD, "Normal")).await;
    await_same_table(&a, &b).await;
    assert_eq!(table(&b).unwrap().version().to_string(), "1.2@broker-a");
    for node in [a, b] {
        node.stop().await.unwrap();
    }
}

/// A Raft group that lost the responsibility for the access table while it was cut off must adopt
/// its successor's table when it returns, even if its own has more changes. It must not confirm a
/// change that only its own table has.
#[tokio::test]
async fn a_replaced_ordering_group_gives_way_when_it_returns() {
    let mut groups = TwoGroups::born().await;
    groups.a.acl.ordering_group = Some("broker-a".to_owned());
    let (a, b) = groups.start().await;
    let (mut at_a, mut at_b) = (admin(&groups.a).await, admin(&groups.b).await);
    let create = |name| create_user_request(name, PASSWORD, "Normal");
    let move_to = |group: &str| {
        RemotingCommand::request(code::LEDGER_ACL_MOVE, 0).with_body(MoveOrdering { group: group.into() }.to_json())
    };

    assert!(a.replicas[0].faults.play(Fault::Mute, FAULT_TIME_MAX));
    let refused = at_b.ask(create("refused")).await;
    assert_eq!(refused.code, ResponseCode::SERVICE_NOT_AVAILABLE);
    assert!(refused.remark.unwrap().contains("ledgermq admin acl move"));
    assert_eq!(stranger_gets(&groups.b).await, ResponseCode::NO_PERMISSION, "the checks go on");
    for name in ["lost-1", "lost-2", "lost-3"] {
        at_a.change(create(name)).await;
    }
    assert_eq!(at_b.ask(move_to("broker-x")).await.code, ResponseCode::INVALID_PARAMETER);
    at_b.change(move_to("broker-b")).await;
    at_b.change(create("kept")).await;

    a.replicas[0].faults.end();
    at_a.change(create("late")).await;
    await_same_table(&a, &b).await;
    let last = table(&a).unwrap();
    assert_eq!(last.version().to_string(), "2.4@broker-b");
    assert!(last.has_user("kept") && last.has_user("late") && last.user_count() == 3);

    // The responsibility for the access table can also move between two Raft groups that are both
    // running.
    at_b.change(move_to("broker-a")).await;
    await_same_table(&a, &b).await;
    assert_eq!(table(&b).unwrap().version().to_string(), "3.5@broker-a");
    for node in [a, b] {
        node.stop().await.unwrap();
    }
}

/// Exchanges access tables with `node` on behalf of a stopped node with the config `asker`. Returns
/// whether the asker has learned for certain if a table exists.
async fn learns_from(asker: &BrokerConfig, node: &BrokerNode) -> bool {
    let Security { in_force, dialer, .. } = Security::open(asker).unwrap();
    let replica = &node.replicas[0];
    let exchange = Exchange::new(
        in_force,
        Peers::new(asker.cluster.clone(), Default::default(), &[], dialer),
        Arc::clone(&replica.faults),
    );
    exchange.with_one(replica.identity().advertised.clone()).await.is_some()
}

/// A node of another cluster must not get or replace the access table, even if it has the same
/// cluster secret.
#[tokio::test]
async fn a_node_of_another_cluster_gets_no_table() {
    let (cluster, dir) = (Cluster::start_secured(1).await, tempfile::tempdir().unwrap());
    let mut foreign = born(dir.path(), 1).remove(0);
    foreign.cluster_secret = Some(Secret::new(CLUSTER_SECRET));
    assert!(!learns_from(&foreign, &cluster.nodes[0]).await);
    assert!(!foreign.data_dir.join("access.table").try_exists().unwrap());
    cluster.stop().await;
}

/// A state at data format level 1, which cannot store users, does not prove that the cluster has
/// none. Every replay of an upgraded group's log passes through that level.
#[tokio::test]
async fn a_state_at_level_1_does_not_prove_that_there_are_no_users() {
    let dir = tempfile::tempdir().unwrap();
    let mut configs = born_group(dir.path(), Uuid::new_v4(), "broker-a", 3, 1);
    let nodes = [start(&configs[0]).await, start(&configs[1]).await];
    await_that("the group is born", || nodes[0].replicas[0].tables().genesis().is_some()).await;
    for node in nodes {
        node.stop().await.unwrap();
    }
    configs[0].cluster_secret = Some(Secret::new(CLUSTER_SECRET));
    let waiting = start(&configs[0]).await;
    assert_eq!(stranger_gets(&configs[0]).await, ResponseCode::SERVICE_NOT_AVAILABLE);

    // Start a member without a cluster secret. It can still report that there is no access table,
    // which lets the waiting node serve.
    let keyless = start(&configs[1]).await;
    await_that("the node serves", || waiting.replicas[0].guard.is_ready()).await;
    for node in [waiting, keyless] {
        node.stop().await.unwrap();
    }
}

/// A node must not conclude that the cluster has no access table from a failed TLS handshake, or
/// from a peer that is itself waiting for the table. It would then serve every client unchecked.
#[tokio::test]
async fn neither_a_waiting_node_nor_a_failed_handshake_proves_that_there_are_no_users() {
    let dir = tempfile::tempdir().unwrap();
    let mut configs = born(dir.path(), 3);
    for config in &mut configs {
        config.cluster_secret = Some(Secret::new(CLUSTER_SECRET));
    }
    let waiting = start(&configs[0]).await;
    assert!(!learns_from(&configs[1], &waiting).await);
    waiting.stop().await.unwrap();

    let cluster = Cluster::start_secured(1).await;
    configs[2].cluster_secret = Some(Secret::new("a mistyped secret of the tests' cluster"));
    assert!(!learns_from(&configs[2], &cluster.nodes[0]).await);
    cluster.stop().await;
}

/// A Raft group may take over the access table only if it reaches all groups except the one
/// responsible so far. Otherwise its possibly outdated table would replace newer ones.
#[tokio::test]
async fn a_move_must_reach_all_groups_except_the_ordering_group() {
    let (mut groups, dir) = (TwoGroups::born().await, tempfile::tempdir().unwrap());
    groups.a.acl.ordering_group = Some("broker-a".to_owned());
    let (a, b) = groups.start().await;
    b.stop().await.unwrap();
    let absent = born_group(dir.path(), groups.a.cluster_id, "broker-c", 1, LEVEL).remove(0);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    groups.b.namesrv = vec![listener.local_addr().unwrap().to_string()];
    serve_listing(listener, &[&groups.a, &groups.b, &absent]);
    let b = start(&groups.b).await;
    await_that("the group has a leader", || b.replicas[0].serves()).await;
    let body = MoveOrdering { group: "broker-b".into() }.to_json();
    let refused = admin(&groups.b).await.ask(RemotingCommand::request(code::LEDGER_ACL_MOVE, 0).with_body(body)).await;
    assert!(refused.remark.unwrap().contains("except the present ordering group"));
    assert_eq!(table(&b).unwrap().ordering_group(), "broker-a");
    for node in [a, b] {
        node.stop().await.unwrap();
    }
}
