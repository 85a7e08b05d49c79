//! What a running name server shows of itself, for probes and metrics.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ledgermq_security::tls::Acceptor;

use super::Server;

/// The state of a name server at one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Figures {
    /// Whether the wait for the brokers' registrations is over, so that route requests are
    /// answered.
    pub serves_routes: bool,
    /// The registered broker names. There are at most `members_max`.
    pub broker_names: Vec<BrokerName>,
    /// Number of topics with a route.
    pub topics: usize,
    /// Number of connections that count towards `connections_max`.
    pub connections: usize,
    /// The value of `connections_max`.
    pub connections_max: usize,
    /// Number of waiting route watches.
    pub watches: usize,
    /// Number of requests since the start.
    pub requests: u64,
}

/// The registrations of one broker name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerName {
    /// The broker name.
    pub name: String,
    /// Number of registered addresses.
    pub members: usize,
    /// Whether a registered address is listed as the leader.
    pub has_leader: bool,
}

/// A read-only view of a running name server.
#[derive(Clone)]
pub struct Observer(pub(crate) Arc<Server>);

impl std::fmt::Debug for Observer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Observer")
    }
}

impl Observer {
    /// Returns the current state.
    pub fn figures(&self) -> Figures {
        let (server, config) = (&self.0, &self.0.config);
        let table = server.table.read();
        let name = |(name, members): (&str, usize)| BrokerName {
            name: name.to_owned(),
            members,
            has_leader: table.leader_of(name).is_some(),
        };
        Figures {
            serves_routes: table.is_complete(),
            broker_names: table.member_counts().map(name).collect(),
            topics: table.topic_count(),
            connections: config.connections_max - server.admission.free_regular(),
            connections_max: config.connections_max,
            watches: config.watches_max - server.watches.available_permits(),
            requests: server.requests.load(Ordering::Relaxed),
        }
    }

    /// Returns the name server's TLS settings, which its HTTP port shares.
    pub fn tls(&self) -> &Acceptor {
        &self.0.tls
    }
}
