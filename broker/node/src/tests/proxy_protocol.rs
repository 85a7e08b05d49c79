//! Clients behind a load balancer that sends the PROXY header: their rights follow their own
//! addresses on both protocols, and no other peer can claim an address.

use std::net::SocketAddr;

use ledgermq_grpc::pb::Code;
use ledgermq_protocol::acl::AclInfo;
use ledgermq_protocol::json::Body;
use ledgermq_protocol::remoting::response_code::ResponseCode;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::fixture::*;
use super::grpc_client::{Headers, connect};
use super::grpc_producer::{add_topic, message, try_send};
use super::guards::PASSWORD;

/// Connects to `port` as a load balancer does for the client at the IP address `client`.
async fn connect_for(client: &str, port: SocketAddr) -> TcpStream {
    let mut socket = TcpStream::connect(port).await.unwrap();
    socket.write_all(format!("PROXY TCP4 {client} 10.0.0.1 4000 80\r\n").as_bytes()).await.unwrap();
    socket
}

/// Starts a load balancer for one connection, and returns its address.
async fn balancer(client: &str, port: SocketAddr) -> SocketAddr {
    let (listener, mut far) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), connect_for(client, port).await);
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move { tokio::io::copy_bidirectional(&mut listener.accept().await?.0, &mut far).await });
    address
}

#[tokio::test]
async fn rights_follow_the_address_in_the_proxy_header() {
    let trusted = || serde_json::from_str(r#"["127.0.0.0/8"]"#).unwrap();
    let cluster = Cluster::start_secured_with(3, |config| config.proxy_protocol_from = trusted()).await;
    add_topic(&cluster, "T", "NORMAL").await;
    cluster.add_user("user", PASSWORD, &[("Group:g", "Sub")]).await;
    let allow = allow_request("user", &[("Topic:T", "Pub")]);
    let mut acl = AclInfo::from_json(&allow.body).unwrap();
    acl.policies[0].entries[0].source_ips = vec!["10.1.0.0/16".into()];
    cluster.admin(cluster.leader().await).await.change(allow.with_body(acl.to_json())).await;
    cluster.await_same_table().await;

    // A follower must pass the address on to the leader.
    let node = cluster.follower().await;
    drop(cluster.grpc(node).await);
    for (client, remoting, grpc) in [
        ("10.1.2.3", ResponseCode::SUCCESS, Ok(())),
        ("10.2.2.3", ResponseCode::NO_PERMISSION, Err(Code::Unauthorized)),
    ] {
        let socket = connect_for(client, cluster.configs[node].groups[0].listen).await;
        let answer = Client::over(socket).signing_as("user", PASSWORD).ask(send_request("T", 0, b"m", "")).await;
        assert_eq!(answer.code, remoting, "{client}: {answer:?}");
        let address = balancer(client, cluster.grpc_address(node)).await;
        let producer = connect(address, Headers::of("c").signing_as("user", PASSWORD)).await;
        let sent = try_send(&producer, vec![message("T", "m", |_| {})]).await;
        assert_eq!(sent.map(drop).map_err(|status| status.code()), grpc, "{client}");
    }
    cluster.stop().await;
}

#[tokio::test]
async fn a_proxy_header_from_an_untrusted_peer_closes_the_connection() {
    let trusted = || serde_json::from_str(r#"["10.0.0.1"]"#).unwrap();
    let cluster = Cluster::start_with(1, |config| config.proxy_protocol_from = trusted()).await;
    drop(cluster.grpc(0).await);
    for port in [cluster.configs[0].groups[0].listen, cluster.grpc_address(0)] {
        let (mut socket, mut answer) = (connect_for("10.1.2.3", port).await, Vec::new());
        let _ = tokio::time::timeout(PATIENCE, socket.read_to_end(&mut answer)).await.expect("the node closes it");
        assert_eq!(answer, b"");
    }
    cluster.stop().await;
}
