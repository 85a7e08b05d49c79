//! The VIP port (client port minus 2): it serves like the client port, and never takes a port that
//! another process needs.

use std::net::TcpListener as StdListener;

use ledgermq_bootstrap::config::{ListenerConfig, vip};
use ledgermq_net::http;
use ledgermq_protocol::extension::field as ext;
use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::headers::group::UnregisterClient;
use ledgermq_protocol::remoting::headers::pull::FLAG_SUBSCRIPTION;
use ledgermq_protocol::remoting::request_code::RequestCode;
use tokio::net::TcpStream;

use super::fixture::*;
use super::*;

/// Time to wait for a listener that must not appear.
const QUIET: Duration = Duration::from_millis(300);

/// A client port below the kernel's ephemeral range, so that no other listener of the fixture is
/// near it.
const PORT: u16 = 10_911;

/// Sets the client port of node n to `PORT + 10 * n`, and turns the VIP channel on.
fn with_vip(config: &mut BrokerConfig) {
    config.vip_channel = true;
    let group = &mut config.groups[0];
    let host = group.listen.ip();
    let address = |raft_id: u64| SocketAddr::new(host, PORT + 10 * (raft_id as u16 - 1));
    group.listen = address(group.raft_id);
    for member in &mut group.members {
        member.broker = address(member.raft_id).to_string();
    }
}

fn born_with_vip(dir: &Path, members: usize) -> Vec<BrokerConfig> {
    let mut configs = born(dir, members);
    configs.iter_mut().for_each(with_vip);
    configs
}

fn vip_address(config: &BrokerConfig) -> SocketAddr {
    vip::address_of(config.groups[0].listen).unwrap()
}

async fn connect_once_open(address: SocketAddr) -> Client {
    let deadline = Instant::now() + PATIENCE;
    while TcpStream::connect(address).await.is_err() {
        assert!(Instant::now() < deadline, "{address} stays closed");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    Client::connect(address).await
}

/// Java clients up to 4.5.0 send to the VIP port. It must work on leaders and followers, and for
/// named listeners.
#[tokio::test]
async fn each_listener_has_a_vip_port_that_serves_like_it() {
    let cluster = Cluster::start_with(3, |config| {
        with_vip(config);
        let mut listen = config.groups[0].listen;
        listen.set_port(listen.port() + 1_000);
        config.groups[0].listeners.insert("outside".into(), ListenerConfig { listen, advertise: "outside:1".into() });
    })
    .await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    connect_once_open(vip_address(&cluster.configs[leader])).await.produce("T", 0, "m0", "").await;

    let mut inside = connect_once_open(vip_address(&cluster.configs[follower])).await;
    let answer = inside.ask(send_request("T", 0, b"m1", "")).await;
    assert!(answer.code == 0 && answer.ext.contains(ext::LEADER), "{answer:?}");
    let named = cluster.configs[follower].groups[0].listeners["outside"].listen;
    let mut outside = connect_once_open(vip::address_of(named).unwrap()).await;
    let answer = outside.ask(send_request("T", 0, b"m2", "")).await;
    assert!(answer.code == 0 && !answer.ext.contains(ext::LEADER), "{answer:?}");

    cluster.await_applied().await;
    let pull = pull_request(&pull_header("g", "T", 0, 0, FLAG_SUBSCRIPTION));
    assert_eq!(bodies(&cluster.client(leader).await.ask(pull).await), ["m0", "m1", "m2"]);
    let address = vip_address(&cluster.configs[leader]);
    cluster.stop().await;
    StdListener::bind(address).expect("a stopped node has left its VIP port");
}

/// A node must start even if another program, or the node itself, uses its VIP port. Otherwise an
/// upgrade could fail.
#[tokio::test]
async fn a_node_starts_although_its_vip_port_is_in_use() {
    let dir = tempfile::tempdir().unwrap();
    let mut config = born_with_vip(dir.path(), 1).remove(0);
    let address = vip_address(&config);
    vip::reserve(&config).unwrap();
    let other = StdListener::bind(address).unwrap();
    BrokerNode::start(config.clone()).await.unwrap().stop().await.unwrap();
    drop(other);

    vip::reserve(&config).unwrap();
    config.http_listen = address;
    let node = BrokerNode::start(config).await.unwrap();
    assert!(super::measures::get(address, "/healthz").await.ends_with(http::STARTED));
    node.stop().await.unwrap();
}

/// The VIP port stays free if a configured name server needs it, or if `vip_channel` is off.
#[tokio::test]
async fn a_port_that_the_config_keeps_for_others_stays_free() {
    let changes: [fn(&mut BrokerConfig); 2] =
        [|config| config.namesrv = vec![vip_address(config).to_string()], |config| config.vip_channel = false];
    for change in changes {
        let dir = tempfile::tempdir().unwrap();
        let mut config = born_with_vip(dir.path(), 1).remove(0);
        change(&mut config);
        let node = BrokerNode::start(config.clone()).await.unwrap();
        tokio::time::sleep(QUIET).await;
        StdListener::bind(vip_address(&config)).expect("the port is free");
        node.stop().await.unwrap();
    }
}

/// A node must not take a VIP port that another member on its host needs, although its own config
/// does not list that port.
#[tokio::test]
async fn a_member_that_starts_later_gets_its_port() {
    let dir = tempfile::tempdir().unwrap();
    let mut configs = born_with_vip(dir.path(), 2);
    configs[1].http_listen = vip_address(&configs[0]);
    let first = BrokerNode::start(configs[0].clone()).await.unwrap();
    tokio::time::sleep(QUIET).await;
    let second = BrokerNode::start(configs[1].clone()).await.expect("its HTTP port is free");
    first.stop().await.unwrap();
    second.stop().await.unwrap();
}

/// After a restart the VIP port opens at once, even while another node of the same host is down.
#[tokio::test]
async fn a_node_remembers_its_vip_port() {
    let dir = tempfile::tempdir().unwrap();
    let configs = born_with_vip(dir.path(), 2);
    let first = BrokerNode::start(configs[0].clone()).await.unwrap();
    let second = BrokerNode::start(configs[1].clone()).await.unwrap();
    let file = configs[0].data_dir.join("VIP_PORTS");
    await_that("the port is noted", || std::fs::metadata(&file).is_ok_and(|file| file.len() > 0)).await;
    first.stop().await.unwrap();
    second.stop().await.unwrap();

    let alone = BrokerNode::start(configs[0].clone()).await.unwrap();
    TcpStream::connect(vip_address(&configs[0])).await.expect("the port is open at once");
    alone.stop().await.unwrap();
}

/// After a fail-over, one consumer reaches a member at its own and at its stable address. Only a
/// second connection to the same port proves a second client.
#[tokio::test]
async fn one_client_at_two_ports_is_no_twin() {
    let cluster = Cluster::start_with(1, with_vip).await;
    let consumers = &cluster.nodes[0].replicas[0].clients.consumers;
    let usual = cluster.leader_client().await;
    let mut clients = vec![connect_once_open(vip_address(&cluster.configs[0])).await, usual];
    for _ in 0..2 {
        for client in &mut clients {
            client.beat("c", "g", "T", "*", 1).await;
        }
    }
    assert_eq!(consumers.problems(1), [""; 0]);
    assert_eq!(consumers.connections("g").unwrap().connection_set.len(), 1);

    let leaving = UnregisterClient { client_id: "c".into(), consumer_group: Some("g".into()), producer_group: None };
    let request = RemotingCommand::request(RequestCode::UNREGISTER_CLIENT, 0).with_header(&leaving);
    assert_eq!(clients[1].ask(request).await.code, 0);
    assert_eq!(consumers.members("g", &Default::default()).len(), 0);

    clients[1].beat("c", "g", "T", "*", 1).await;
    let mut twin = cluster.leader_client().await;
    twin.beat("c", "g", "T", "*", 1).await;
    clients[1].ask(heartbeat_request("c", "g", "T", "*", 1)).await;
    assert!(consumers.problems(1)[0].contains("two clients"));
    cluster.stop().await;
}
