//! Simple queries to a running cluster: HTTP health probes and the current leaders.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result};
use ledgermq_client::Client;
use ledgermq_net::http::client::{self, Socket};
use ledgermq_protocol::route::LEADER_ID;
use ledgermq_security::tls::connect_unverified;
use tokio::net::{TcpStream, ToSocketAddrs};

use crate::identity;

/// Timeout of an HTTP probe.
const HTTP_TIMEOUT: Duration = Duration::from_secs(2);

/// The HTTP status with which a node that requires TLS refuses an unencrypted request.
const UPGRADE_REQUIRED: u16 = 426;

/// Timeout for querying the leaders from a name server.
const LEADERS_TIMEOUT: Duration = Duration::from_secs(1);

/// Whether `GET path` is answered with 200.
pub async fn http_ok(address: SocketAddr, path: &str) -> bool {
    http_text(address, path).await.is_some()
}

/// Whether a node has opened its logs and ports. It checks the body, because `/healthz` also
/// returns 200 during the start.
pub async fn has_started(address: SocketAddr) -> bool {
    http_text(address, "/healthz").await.is_some_and(|text| text == ledgermq_net::http::STARTED)
}

/// Returns the body of `GET path` if the status is 200. `address` may contain a host name.
pub async fn http_text(address: impl ToSocketAddrs + Display, path: &str) -> Option<String> {
    http_get(address, path).await.ok().and_then(|(status, body)| (status == 200).then_some(body))
}

/// Returns the status and body of `GET path`. A response that is not HTTP gives an `InvalidData`
/// error.
///
/// If the node requires TLS, the HTTP request is repeated with this process's TLS settings. If
/// there are none, the node's certificate is not verified. That is acceptable because the request
/// holds no secret.
pub(crate) async fn http_get(address: impl ToSocketAddrs + Display, path: &str) -> std::io::Result<(u16, String)> {
    let host = address.to_string();
    let ask = async {
        let answer = client::get(Box::new(TcpStream::connect(&address).await?), &host, path).await?;
        if answer.0 != UPGRADE_REQUIRED {
            return Ok(answer);
        }
        let socket = TcpStream::connect(&address).await?;
        let secured: Box<dyn Socket> = match identity::tls() {
            Some(tls) => Box::new(tls.connect(&host, socket).await?),
            None => Box::new(connect_unverified(socket).await?),
        };
        client::get(secured, &host, path).await
    };
    tokio::time::timeout(HTTP_TIMEOUT, Box::pin(ask)).await?
}

/// Queries the current leaders from a name server, reusing one connection.
pub struct LeaderProbe {
    client: Client,
}

impl LeaderProbe {
    /// Creates a probe for the name servers in `namesrv`, joined by `;`. It connects on first use.
    pub fn new(namesrv: &str) -> Result<LeaderProbe> {
        let config = identity::client_config([namesrv])
            .with_deadline(LEADERS_TIMEOUT)
            .with_attempt_timeout(LEADERS_TIMEOUT)
            .with_attempts_max(1)
            .with_route_watch(false);
        Ok(LeaderProbe { client: Client::new(config)? })
    }

    /// Returns the leader's address for each broker name that has a leader.
    pub async fn leaders(&self) -> Result<BTreeMap<String, String>> {
        let cluster = self.client.admin().cluster().await.context("cannot get the leaders from the name server")?;
        let leader = |addresses: &BTreeMap<i64, String>| addresses.get(&LEADER_ID).cloned();
        Ok(cluster
            .broker_addr_table
            .into_iter()
            .filter_map(|(name, broker)| Some((name, leader(&broker.broker_addrs)?)))
            .collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpSocket};

    async fn answer(with: &'static [u8]) -> bool {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = tokio::spawn(async move {
            let (mut socket, _) = listener.accept().await.unwrap();
            let mut request = [0; 256];
            let _ = socket.read(&mut request).await.unwrap();
            socket.write_all(with).await.unwrap();
        });
        let ok = has_started(address).await;
        server.await.unwrap();
        ok
    }

    /// A node must count as started only if it responds with 200 and the body of a started node.
    #[tokio::test]
    async fn only_a_200_of_a_started_node_counts() {
        assert!(answer(b"HTTP/1.1 200 OK\r\n\r\nok\n").await);
        assert!(!answer(b"HTTP/1.1 503 Service Unavailable\r\n\r\nok\n").await);
        assert!(!answer(b"HTTP/1.1 200 OK\r\n\r\nstarting\n").await);
        assert!(!answer(b"").await);
        // Keep the port bound without listening, so that connections fail and no other test can
        // take the port.
        let nobody = TcpSocket::new_v4().unwrap();
        nobody.bind(([127, 0, 0, 1], 0).into()).unwrap();
        assert!(!http_ok(nobody.local_addr().unwrap(), "/healthz").await);
    }
}
