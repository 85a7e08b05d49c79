//! `[grpc]`: the port for RocketMQ 5's gRPC clients.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use super::validate::check_host_port;
use super::{BrokerConfig, ConfigError};

/// The port number of RocketMQ's gRPC proxy.
pub const GRPC_PORT: u16 = 8081;

/// The port for gRPC clients. One port serves all groups of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct GrpcConfig {
    /// Whether this node serves gRPC clients. The port opens once all Raft groups of the node have
    /// reached level 2 of the data format. Default true.
    #[serde(skip_serializing_if = "Clone::clone")]
    pub enabled: bool,
    /// Address (`ip:port`) on which this node accepts gRPC clients, in plain text or with TLS.
    /// Default: the IP address of the first Raft group's `listen`, with port 8081. If another
    /// process has the default address, the node logs a warning and runs without gRPC.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub listen: Option<SocketAddr>,
    /// Address (`host:port`) that routes give to gRPC clients for this node. Default: the value of
    /// `grpc.listen`, with a wildcard IP address replaced by the first Raft group's advertised IP
    /// address. Prefer an IP address: with a host name, routes list only the leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub advertise: Option<String>,
    /// Address (`ip:port`) of a second port, for gRPC clients that cannot reach `grpc.advertise`,
    /// for example behind a load balancer or outside a container network. Routes on this port
    /// repeat the addresses that the client was configured with. Default: unset.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub external_listen: Option<SocketAddr>,
}

impl Default for GrpcConfig {
    fn default() -> Self {
        Self { enabled: true, listen: None, advertise: None, external_listen: None }
    }
}

impl GrpcConfig {
    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the addresses that the config names for gRPC clients, each with its config key.
    pub(super) fn binds(&self) -> impl Iterator<Item = (String, SocketAddr)> {
        let named = [("grpc.listen", self.listen), ("grpc.external_listen", self.external_listen)];
        named.into_iter().filter(|_| self.enabled).filter_map(|(key, address)| Some((key.to_owned(), address?)))
    }

    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        self.advertise.iter().try_for_each(|address| check_host_port("grpc.advertise", address))
    }
}

impl BrokerConfig {
    /// Returns the address on which the node accepts gRPC clients, unless gRPC is turned off.
    pub fn grpc_listen(&self) -> Option<SocketAddr> {
        let default = SocketAddr::new(self.first_listener()?.listen.ip(), GRPC_PORT);
        self.grpc.enabled.then(|| self.grpc.listen.unwrap_or(default))
    }
}

#[cfg(test)]
mod tests {
    use crate::config::tests::{GOOD, parse};

    fn with(lines: &str) -> String {
        GOOD.replacen("node_id = 1", &format!("node_id = 1\n{lines}"), 1)
    }

    /// Rewriting a config must not add a `[grpc]` table, because older releases refuse unknown
    /// keys.
    #[test]
    fn the_table_is_written_only_if_set() {
        assert!(!toml::to_string(&parse(GOOD).unwrap()).unwrap().contains("grpc"));
        for lines in ["grpc.enabled = false", "grpc.listen = \"127.0.0.1:1\"\ngrpc.advertise = \"host:2\""] {
            let config = parse(&with(lines)).unwrap();
            assert_eq!(parse(&toml::to_string(&config).unwrap()).unwrap(), config);
        }
    }

    #[test]
    fn the_addresses_follow_those_of_the_first_group() {
        let addresses = |text: &str| parse(text).unwrap().grpc_listen().map(|listen| listen.to_string());
        assert_eq!(addresses(GOOD).unwrap(), "127.0.0.1:8081");
        let wildcard = "listen = \"0.0.0.0:10911\"\nadvertise = \"broker-1:10911\"";
        let open = with("insecure = true").replacen("listen = \"127.0.0.1:10911\"", wildcard, 1);
        assert_eq!(addresses(&open).unwrap(), "0.0.0.0:8081");
        assert_eq!(addresses(&with("grpc.enabled = false")), None);
    }

    #[test]
    fn each_bad_key_is_named() {
        for (line, words) in [
            ("grpc.advertise = \"host\"", ["grpc.advertise", "host:port"]),
            ("grpc.listen = \"127.0.0.1:10911\"", ["grpc.listen", "groups[0].listen"]),
            ("grpc.listen = \"0.0.0.0:1\"", ["grpc.listen", "insecure"]),
            ("grpc.external_listen = \"0.0.0.0:1\"", ["grpc.external_listen", "insecure"]),
            ("grpc.port = 1", ["port", "advertise"]),
        ] {
            let error = parse(&with(line)).unwrap_err();
            assert!(words.iter().all(|word| error.contains(word)), "{error}");
        }
    }
}
