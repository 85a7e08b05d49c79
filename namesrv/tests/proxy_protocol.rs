//! Tests a name server behind a load balancer that sends the PROXY header.

use ledgermq_protocol::remoting::command::RemotingCommand;
use ledgermq_protocol::remoting::request_code::RequestCode;

use crate::peer::{Peer, namesrv_with};

#[tokio::test]
async fn a_proxy_header_is_accepted_only_from_a_trusted_peer() {
    for (network, is_served) in [("127.0.0.1", true), ("10.0.0.0/8", false)] {
        let trusted = toml::Value::from(vec![network]).try_into().unwrap();
        let namesrv = namesrv_with(|config| config.proxy_protocol_from = trusted).await;
        let mut peer = Peer::connect(&namesrv).await;
        peer.write(b"PROXY TCP4 10.1.2.3 10.0.0.1 4000 9876\r\n").await;
        if is_served {
            peer.send(RemotingCommand::request(RequestCode::GET_BROKER_CLUSTER_INFO, 0)).await;
        }
        assert_eq!(peer.receive().await.is_some(), is_served);
    }
}
